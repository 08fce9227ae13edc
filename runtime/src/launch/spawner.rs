//! The spawner: a small process that forks a shim for each container.
//!
//! A fork of the spawner takes much less CPU time than a new start of the binary, and the large daemon never forks for it. The
//! spawner sees no launch plan, so no shim inherits the secrets of another container. It ends with the process that started it,
//! and the shims continue.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::process::Stdio;

use parking_lot::Mutex;
use rustix::io::Errno;
use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketFlags, SocketType,
};
use tokio::process::Command;

use crate::launch::shim;
use crate::state::state_dir;
use crate::sys;
use crate::sys::arguments::Arguments;

/// The first argument of the spawner.
pub(crate) const ARGUMENT: &str = "__spawner";
/// Maximum number of bytes of a container's ID that `ps` shows for its shim.
const SHOWN_ID_MAX: usize = 128;

/// The connection to the spawner of a runtime. The first container starts the process.
#[derive(Debug, Default)]
pub(crate) struct Spawner {
    requests: Mutex<Option<OwnedFd>>,
}

impl Spawner {
    /// Orders a shim, and returns the connection on which the shim reads its plan and answers. `helper` starts this binary.
    /// With `empty_mounts`, the container begins in a copy of that mount namespace instead of the host's.
    ///
    /// # Errors
    /// The spawner cannot be started.
    pub(crate) fn spawn(
        &self,
        helper: impl FnOnce() -> Command,
        id: &str,
        empty_mounts: Option<BorrowedFd<'_>>,
    ) -> io::Result<UnixStream> {
        let (ours, theirs) = UnixStream::pair()?;
        let given: Vec<_> = [theirs.as_fd()].into_iter().chain(empty_mounts).collect();
        let mut requests = self.requests.lock();
        // A spawner that was killed, or whose queue is full, is replaced.
        if (requests.as_ref()).is_none_or(|socket| send(socket, id, &given).is_err()) {
            send(requests.insert(start(helper())?), id, &given)?;
        }
        Ok(ours)
    }

    /// Lets the process end after the orders that it has. The next container starts a new one.
    pub(crate) fn close(&self) {
        *self.requests.lock() = None;
    }
}

fn start(mut command: Command) -> io::Result<OwnedFd> {
    let (family, kind) = (AddressFamily::UNIX, SocketType::SEQPACKET);
    let (ours, theirs) = rustix::net::socketpair(family, kind, SocketFlags::CLOEXEC, None)?;
    // Each shim writes its own arguments over these.
    command.arg(ARGUMENT).arg(" ".repeat(SHOWN_ID_MAX)).env_clear();
    command.stdin(theirs).stdout(Stdio::null()).stderr(Stdio::null());
    let mut child = command.spawn()?;
    tokio::spawn(async move { child.wait().await });
    Ok(ours)
}

fn send(socket: &OwnedFd, id: &str, given: &[BorrowedFd<'_>]) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(given));
    let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
    rustix::net::sendmsg(socket, &[IoSlice::new(id.as_bytes())], &mut control, flags)?;
    Ok(())
}

/// An order for a shim.
struct ShimOrder {
    /// The beginning of the container's ID.
    id: Vec<u8>,
    caller: UnixStream,
    empty_mounts: Option<OwnedFd>,
}

/// Waits for the next order. `None` if the runtime has closed the connection.
fn receive(socket: BorrowedFd<'_>) -> Option<ShimOrder> {
    let mut id = vec![0; SHOWN_ID_MAX];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let received = loop {
        let buffers = &mut [IoSliceMut::new(&mut id)];
        match rustix::net::recvmsg(socket, buffers, &mut control, RecvFlags::CMSG_CLOEXEC) {
            Err(Errno::INTR) => {}
            result => break result.ok()?,
        }
    };
    id.truncate(received.bytes);
    let RecvAncillaryMessage::ScmRights(mut given) = control.drain().next()? else {
        return None;
    };
    let (caller, empty_mounts) = (given.next()?.into(), given.next());
    Some(ShimOrder {
        id,
        caller,
        empty_mounts,
    })
}

/// Runs the spawner, whose orders arrive on standard input. Returns the exit code in the spawner and in each shim.
pub(crate) fn main() -> i32 {
    // All shims inherit these settings.
    sys::hide();
    // The umask of the daemon must not apply to files of containers.
    sys::umask(0o022);
    let _ = rustix::process::chdir("/");
    for signal in [libc::SIGINT, libc::SIGTERM, libc::SIGHUP, libc::SIGPIPE] {
        sys::ignore(signal);
    }
    // The kernel then removes ended shims by itself.
    sys::ignore(libc::SIGCHLD);
    // The shims inherit the value, and need not read it.
    state_dir::boot_id();
    let Ok(arguments) = Arguments::of_this_process() else {
        return 1;
    };
    let program = std::env::args_os().next().unwrap_or_default();
    while let Some(order) = receive(rustix::stdio::stdin()) {
        match sys::fork() {
            Ok(Some(_)) => {}
            Ok(None) => {
                // A shim that kept the socket would hide the end of the spawner. Standard output is /dev/null.
                if rustix::stdio::dup2_stdin(rustix::stdio::stdout()).is_err() {
                    return 1;
                }
                sys::stop_ignoring(libc::SIGCHLD);
                arguments.replace(&[program.as_encoded_bytes(), shim::ARGUMENT.as_bytes(), &order.id]);
                return shim::main(order.caller, order.empty_mounts);
            }
            Err(e) => {
                let problem = format!("cannot create the shim of the container: {e}");
                shim::answer(&order.caller, Err(&problem.into()));
            }
        }
    }
    0
}
