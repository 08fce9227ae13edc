//! System calls that the rustix library does not offer.
#![allow(unsafe_code, reason = "system calls")]

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd};

use rustix::fs::{Mode, OFlags};
use rustix::io::{Errno, Result};
use rustix::process::Pid;

/// Size of the child's stack in bytes.
const STACK: usize = 64 << 10;

/// What the child has opened.
pub(crate) struct ChildFiles {
    /// Its folder in /proc.
    pub(crate) process: OwnedFd,
    pub(crate) network: OwnedFd,
}

/// Runs a child in a new user and network namespace until it ends (clone(2)). It copies neither memory nor descriptors. Its end
/// sends no signal, so only a wait with `__WALL` collects it, which the caller must do.
pub(crate) fn run_child() -> io::Result<(Pid, Result<ChildFiles>)> {
    let mut opened: Result<ChildFiles> = Err(Errno::SRCH);
    let mut stack = Box::<[u128]>::new_uninit_slice(STACK / size_of::<u128>());
    let top = stack.as_mut_ptr_range().end;
    let flags =
        libc::CLONE_VM | libc::CLONE_VFORK | libc::CLONE_FILES | libc::CLONE_NEWUSER | libc::CLONE_NEWNET;
    let blocked = block_signals(u64::MAX);
    // SAFETY: this thread waits until the child ends, so the aligned stack and `opened` live, and only the child uses them. The
    // child allocates nothing, takes no lock and runs no signal handler.
    let pid = unsafe { libc::clone(child, top.cast(), flags, (&raw mut opened).cast()) };
    let pid = Pid::from_raw(pid.max(0)).ok_or_else(io::Error::last_os_error);
    block_signals(blocked);
    Ok((pid?, opened))
}

extern "C" fn child(opened: *mut libc::c_void) -> libc::c_int {
    let flags = OFlags::RDONLY | OFlags::CLOEXEC;
    let files = rustix::fs::open(c"/proc/self", flags, Mode::empty()).and_then(|process| {
        let network = rustix::fs::openat(&process, c"ns/net", flags, Mode::empty())?;
        Ok(ChildFiles { process, network })
    });
    // SAFETY: `run_child` passes a value of this type, and waits.
    unsafe { opened.cast::<Result<ChildFiles>>().write(files) };
    0
}

/// Replaces the set of blocked signals of this thread, and returns the former one (rt_sigprocmask(2)).
fn block_signals(set: u64) -> u64 {
    let mut former = 0_u64;
    // SAFETY: both sets live through the call, and their size is given. With such arguments it cannot fail.
    unsafe {
        libc::syscall(
            libc::SYS_rt_sigprocmask,
            libc::SIG_SETMASK,
            &raw const set,
            &raw mut former,
            size_of::<u64>(),
        )
    };
    former
}

/// Opens the user namespace that owns a namespace (ioctl_nsfs(2)).
pub(crate) fn owner(namespace: BorrowedFd<'_>) -> io::Result<OwnedFd> {
    // SAFETY: the request takes no argument.
    let fd = unsafe { libc::ioctl(namespace.as_raw_fd(), libc::NS_GET_USERNS) };
    if fd < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the descriptor is new, so nobody else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}
