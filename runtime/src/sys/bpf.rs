//! Loads the eBPF program that controls the access of a cgroup to device files, with bpf(2); see linux/bpf.h.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd};

const PROGRAM_LOAD: libc::c_long = 5;
const PROGRAM_ATTACH: libc::c_long = 8;
/// Type of an eBPF program that checks each access to a device file (`BPF_PROG_TYPE_CGROUP_DEVICE`).
const OF_DEVICES: u32 = 15;
/// Attach point in a cgroup for programs that check device access (`BPF_CGROUP_DEVICE`).
const DEVICES: u32 = 6;
/// Flag that keeps the programs of parent cgroups active too (`BPF_F_ALLOW_MULTI`).
const BESIDE_OTHERS: u32 = 2;

fn call(command: libc::c_long, attributes: &mut [u64]) -> io::Result<i32> {
    // SAFETY: the attributes live through the call and their size is given; what they point to lives as long (see below).
    let result = unsafe {
        libc::syscall(
            libc::SYS_bpf,
            command,
            attributes.as_mut_ptr(),
            size_of_val(attributes),
        )
    };
    if result < 0 {
        return Err(io::Error::last_os_error());
    }
    i32::try_from(result).map_err(io::Error::other)
}

/// Combines two 32-bit numbers into one 64-bit word of the attributes of bpf(2).
fn pair(first: u32, second: u32) -> u64 {
    let ([a, b, c, d], [e, f, g, h]) = (first.to_ne_bytes(), second.to_ne_bytes());
    u64::from_ne_bytes([a, b, c, d, e, f, g, h])
}

/// Loads an eBPF program for device access into the kernel, which verifies it.
pub(crate) fn load(instructions: &[u64]) -> io::Result<OwnedFd> {
    let license = c"Apache-2.0";
    let count = u32::try_from(instructions.len()).map_err(io::Error::other)?;
    // Type, number of instructions, their address, the license; no log.
    let mut attributes = [
        pair(OF_DEVICES, count),
        instructions.as_ptr() as u64,
        license.as_ptr() as u64,
        0,
        0,
        0,
    ];
    let raw = call(PROGRAM_LOAD, &mut attributes)?;
    // SAFETY: a new descriptor that nobody else owns.
    Ok(unsafe { OwnedFd::from_raw_fd(raw) })
}

/// Attaches a loaded eBPF program to a cgroup. The program applies to all processes of the cgroup, as long as the
/// cgroup exists.
pub(crate) fn attach(program: BorrowedFd<'_>, cgroup: BorrowedFd<'_>) -> io::Result<()> {
    let number = |fd: BorrowedFd<'_>| u32::try_from(fd.as_raw_fd()).map_err(io::Error::other);
    let mut attributes = [
        pair(number(cgroup)?, number(program)?),
        pair(DEVICES, BESIDE_OTHERS),
        0,
        0,
    ];
    call(PROGRAM_ATTACH, &mut attributes).map(drop)
}
