//! The frames on the control socket: a kind, a length and JSON, sometimes with descriptors.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{BorrowedFd, OwnedFd};

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags,
};
use serde::Serialize;
use tokio::io::Interest;
use tokio::net::UnixStream;

/// The kind of a call and of its reply. Replies have the order of the calls. A reader skips kinds that it does not know.
pub(crate) const CALL: u8 = 0;
/// The kind of the event that requests wait for a sleeping pool.
pub(crate) const WANTED_POOL: u8 = 1;
/// The most bytes in a frame. A table with 10,000 certificates has half as many.
const MAX_FRAME: usize = 128 << 20;
/// The most descriptors with one frame: far more than two ports in two address families need.
pub(crate) const MAX_DESCRIPTORS: usize = 32;
const HEADER: usize = 5;
const READ_SIZE: usize = 64 * 1024;

pub(crate) struct ControlFrame {
    pub(crate) kind: u8,
    pub(crate) json: Vec<u8>,
    pub(crate) descriptors: Vec<OwnedFd>,
}

fn too_large(length: usize) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("a message of {length} bytes exceeds the limit of {MAX_FRAME}"),
    )
}

pub(crate) fn encode(kind: u8, message: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut frame = vec![kind; HEADER];
    serde_json::to_writer(&mut frame, message)?;
    let length = frame.len() - HEADER;
    let field = u32::try_from(length)
        .ok()
        .filter(|_| length <= MAX_FRAME)
        .ok_or_else(|| too_large(length))?;
    frame[1..HEADER].copy_from_slice(&field.to_be_bytes());
    Ok(frame)
}

/// Writes a result of [`encode`]. The descriptors travel with its first byte.
pub(crate) async fn write(
    socket: &UnixStream,
    mut frame: &[u8],
    mut descriptors: &[BorrowedFd<'_>],
) -> io::Result<()> {
    while !frame.is_empty() {
        let send = || {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_DESCRIPTORS))];
            let mut extra = SendAncillaryBuffer::new(&mut space);
            if !descriptors.is_empty() && !extra.push(SendAncillaryMessage::ScmRights(descriptors)) {
                return Err(io::Error::other("too many sockets for one message"));
            }
            Ok(rustix::net::sendmsg(
                socket,
                &[IoSlice::new(frame)],
                &mut extra,
                SendFlags::NOSIGNAL,
            )?)
        };
        let sent = socket.async_io(Interest::WRITABLE, send).await?;
        (frame, descriptors) = (&frame[sent..], &[]);
    }
    Ok(())
}

/// The part of a frame that has arrived.
#[derive(Default)]
pub(crate) struct FrameReader {
    bytes: Vec<u8>,
    descriptors: Vec<OwnedFd>,
}

impl FrameReader {
    /// Reads the next frame, and no byte beyond it. A cancelled call loses nothing.
    pub(crate) async fn read(&mut self, socket: &UnixStream) -> io::Result<ControlFrame> {
        loop {
            let length = match self.bytes[..] {
                [_, a, b, c, d, ..] => u32::from_be_bytes([a, b, c, d]) as usize,
                _ => 0,
            };
            if length > MAX_FRAME {
                return Err(too_large(length));
            }
            let missing = HEADER + length - self.bytes.len();
            if missing == 0 {
                let Self {
                    mut bytes,
                    descriptors,
                } = std::mem::take(self);
                let kind = bytes[0];
                bytes.drain(..HEADER);
                return Ok(ControlFrame {
                    kind,
                    json: bytes,
                    descriptors,
                });
            }
            socket
                .async_io(Interest::READABLE, || {
                    self.receive(socket, missing.min(READ_SIZE))
                })
                .await?;
        }
    }

    fn receive(&mut self, socket: &UnixStream, most: usize) -> io::Result<()> {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_DESCRIPTORS))];
        let (mut extra, mut data) = (RecvAncillaryBuffer::new(&mut space), vec![0; most]);
        let received = rustix::net::recvmsg(
            socket,
            &mut [IoSliceMut::new(&mut data)],
            &mut extra,
            RecvFlags::CMSG_CLOEXEC,
        )?;
        for message in extra.drain() {
            if let RecvAncillaryMessage::ScmRights(descriptors) = message {
                self.descriptors.extend(descriptors);
                self.descriptors.truncate(MAX_DESCRIPTORS);
            }
        }
        self.bytes.extend_from_slice(&data[..received.bytes]);
        if received.bytes == 0 {
            Err(io::ErrorKind::UnexpectedEof.into())
        } else {
            Ok(())
        }
    }
}
