//! System calls for containers that other programs configure: ambient capabilities, keyrings, priorities and signals.

use std::ffi::CStr;
use std::io;
use std::os::fd::{FromRawFd, OwnedFd, RawFd};

use super::check;

/// Adds a capability to the ambient set of this process (PR_CAP_AMBIENT_RAISE).
pub(crate) fn raise_ambient(capability: u8) -> io::Result<()> {
    // SAFETY: takes integers and changes this process only.
    check(libc::c_long::from(unsafe {
        libc::prctl(
            libc::PR_CAP_AMBIENT,
            libc::PR_CAP_AMBIENT_RAISE,
            libc::c_ulong::from(capability),
            0,
            0,
        )
    }))?;
    Ok(())
}

/// Gives this process a new session keyring with this name, or joins the one that has it (keyctl(2)).
pub(crate) fn join_keyring(name: &CStr) -> io::Result<()> {
    // SAFETY: the name is a C string that lives through the call.
    check(unsafe {
        libc::syscall(
            libc::SYS_keyctl,
            1, /* KEYCTL_JOIN_SESSION_KEYRING */
            name.as_ptr(),
        )
    })?;
    Ok(())
}

/// Sets the execution domain of this process (personality(2)).
pub(crate) fn set_personality(domain: u64) -> io::Result<()> {
    // SAFETY: takes an integer and changes this process only.
    check(libc::c_long::from(unsafe { libc::personality(domain) }))?;
    Ok(())
}

/// Sets the priority of this process for disks (ioprio_set(2)). `priority` contains the class in its upper bits.
pub(crate) fn set_io_priority(priority: u32) -> io::Result<()> {
    // SAFETY: takes integers; 1 and 0 mean this process.
    check(unsafe { libc::syscall(libc::SYS_ioprio_set, 1, 0, priority) })?;
    Ok(())
}

/// Opens a descriptor from which signals of this process can be read (signalfd(2)). The signals must be blocked.
pub(crate) fn signal_descriptor() -> io::Result<OwnedFd> {
    let all = u64::MAX;
    // SAFETY: the set lives through the call and its size is given.
    let fd = check(unsafe {
        libc::syscall(
            libc::SYS_signalfd4,
            -1,
            std::ptr::from_ref(&all),
            size_of::<u64>(),
            libc::SFD_CLOEXEC,
        )
    })?;
    // SAFETY: a new descriptor that nobody else owns.
    Ok(unsafe { OwnedFd::from_raw_fd(RawFd::try_from(fd).unwrap_or(-1)) })
}
