//! The system call that this crate can make only with `unsafe` code.
#![expect(unsafe_code, reason = "rustix has no function for this request of a socket")]

use std::ffi::c_int;
use std::io;
use std::os::fd::AsFd;

use rustix::ioctl::{Getter, Opcode, ioctl};

/// Number of the request TIOCOUTQ, which unix(7) describes as SIOCOUTQ.
const UNREAD: Opcode = 0x5411;

/// Whether the other side of a Unix socket has read everything that was written.
pub(crate) fn is_read(socket: &impl AsFd) -> io::Result<bool> {
    // SAFETY: the kernel answers this request with a `c_int`, and reads no memory of the caller.
    let unread: c_int = unsafe { ioctl(socket, Getter::<UNREAD, c_int>::new()) }?;
    Ok(unread == 0)
}
