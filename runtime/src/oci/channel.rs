//! The messages between the process that creates a container and the first process of the container.

use std::io;
use std::os::fd::OwnedFd;

use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::launch::launch_failure::LaunchFailure;

/// Maximum size of a message in bytes. The longest ones contain the output of a failed hook.
const MESSAGE_MAX: usize = 64 << 10;

/// One end of the connection. The other end notices when all its copies are closed.
pub(super) struct Channel(OwnedFd);

/// What the new process reports.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Report {
    /// The process exists and waits. The PID is that on the host.
    Started {
        pid: i32,
    },
    /// The mounts are complete, and the hooks of the runtime can run.
    Mounted,
    /// The process needs its resource limits, while it has the user of the caller.
    Limited,
    /// Only the program is missing.
    Ready,
    Failed(LaunchFailure),
}

/// The new process may continue.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Continue;

impl Channel {
    pub(super) fn pair() -> io::Result<(Self, Self)> {
        let (a, b) = rustix::net::socketpair(
            AddressFamily::UNIX,
            SocketType::SEQPACKET,
            SocketFlags::CLOEXEC,
            None,
        )?;
        Ok((Self(a), Self(b)))
    }

    pub(super) fn send<T: Serialize>(&self, message: &T) -> io::Result<()> {
        rustix::net::send(&self.0, &serde_json::to_vec(message)?, SendFlags::NOSIGNAL)?;
        Ok(())
    }

    /// Waits for the next message. Fails if the other process has ended.
    pub(super) fn receive<T: DeserializeOwned>(&self) -> io::Result<T> {
        let mut buffer = vec![0; MESSAGE_MAX];
        let (length, _) =
            rustix::io::retry_on_intr(|| rustix::net::recv(&self.0, &mut buffer[..], RecvFlags::empty()))?;
        if length == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(serde_json::from_slice(&buffer[..length])?)
    }
}
