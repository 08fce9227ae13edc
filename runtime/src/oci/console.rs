//! Creates the terminal of a process in a container, and passes its other end to the caller through a socket.

use std::io::{IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags,
};

use super::spec::ConsoleSize;
use crate::filesystem::mounts::{Step, at, folder_fd};
use crate::filesystem::system_mounts::show_console;
use crate::filesystem::terminal::{self, Terminal};

/// Maximum length of the name that comes with a terminal.
const NAME_MAX: usize = 4096;

/// Connects to the socket of a program that waits for a terminal, such as conmon or containerd.
pub(super) fn connect(path: &Path) -> Result<OwnedFd, String> {
    let what = format!("connect to the console socket {}", path.display());
    Ok(UnixStream::connect(path).map_err(at(what))?.into())
}

/// Returns both ends of a connection for a caller that takes the terminal itself.
pub(super) fn pair() -> Result<(OwnedFd, OwnedFd), String> {
    let (a, b) = UnixStream::pair().map_err(at("create a socket"))?;
    Ok((a.into(), b.into()))
}

/// Creates the terminal of the first process in /dev/pts of its new root file system, and shows it as /dev/console.
pub(super) fn create(root: BorrowedFd<'_>, socket: &OwnedFd, size: Option<ConsoleSize>) -> Step {
    let terminals = folder_fd(root, "/dev/pts")?;
    let theirs = hand_over(terminals.as_fd(), socket, size)?;
    show_console(root, theirs.as_fd())?;
    take_on(&theirs)
}

/// Creates a terminal in a devpts file system, and sends the end of the caller through the socket. Returns the end of
/// the process.
pub(super) fn hand_over(
    terminals: BorrowedFd<'_>,
    socket: &OwnedFd,
    size: Option<ConsoleSize>,
) -> Result<OwnedFd, String> {
    let (ours, theirs) = terminal::open_pair(terminals).map_err(at(
        "create a terminal: /dev/pts must be a mount of the type devpts",
    ))?;
    if let Some(ConsoleSize { height, width }) = size.filter(|size| size.height > 0 && size.width > 0) {
        let copy = rustix::io::fcntl_dupfd_cloexec(&ours, 3).map_err(at("set the size of the terminal"))?;
        Terminal::new(copy).resize(height, width);
    }
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    let descriptors = [ours.as_fd()];
    control.push(SendAncillaryMessage::ScmRights(&descriptors));
    rustix::net::sendmsg(
        socket,
        &[IoSlice::new(b"/dev/ptmx")],
        &mut control,
        SendFlags::NOSIGNAL,
    )
    .map_err(at("send the terminal through the console socket"))?;
    Ok(theirs)
}

/// Receives a terminal from [`hand_over`].
pub(super) fn receive(socket: &OwnedFd) -> Result<OwnedFd, String> {
    let mut name = vec![0; NAME_MAX];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    rustix::net::recvmsg(
        socket,
        &mut [IoSliceMut::new(&mut name)],
        &mut control,
        RecvFlags::CMSG_CLOEXEC,
    )
    .map_err(at("receive the terminal"))?;
    let mut descriptors = control.drain().flat_map(|message| match message {
        RecvAncillaryMessage::ScmRights(rights) => rights.collect(),
        _ => Vec::new(),
    });
    descriptors
        .next()
        .ok_or_else(|| "the container has sent no terminal".to_owned())
}

/// Makes a terminal standard input and output of this process, and the controlling terminal of its session.
pub(super) fn take_on(terminal: &OwnedFd) -> Step {
    rustix::stdio::dup2_stdin(terminal)
        .and_then(|()| rustix::stdio::dup2_stdout(terminal))
        .and_then(|()| rustix::stdio::dup2_stderr(terminal))
        .and_then(|()| rustix::process::ioctl_tiocsctty(terminal))
        .map_err(at("use the terminal"))
}
