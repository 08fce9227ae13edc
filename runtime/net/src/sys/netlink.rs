//! Netlink messages (netlink(7)), written and read by hand.

use std::io;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};

use rustix::buffer::spare_capacity;
use rustix::net::{AddressFamily, Protocol, RecvFlags, SendFlags, SocketFlags, SocketType};
use tokio::io::unix::AsyncFd;

/// Flags of a request.
pub(crate) const REQUEST: u16 = short(libc::NLM_F_REQUEST);
pub(crate) const ACK: u16 = short(libc::NLM_F_ACK);
pub(crate) const DUMP: u16 = short(libc::NLM_F_DUMP);
pub(crate) const CREATE: u16 = short(libc::NLM_F_CREATE);
pub(crate) const EXCL: u16 = short(libc::NLM_F_EXCL);
pub(crate) const REPLACE: u16 = short(libc::NLM_F_REPLACE);
pub(crate) const APPEND: u16 = short(libc::NLM_F_APPEND);

/// Types of answers.
const ERROR: u16 = short(libc::NLMSG_ERROR);
const DONE: u16 = short(libc::NLMSG_DONE);
/// A change interrupted the list (linux/netlink.h: `NLM_F_DUMP_INTR`).
const INTERRUPTED: u16 = 0x10;
/// Maximum number of attempts to read a list from the kernel, if the list changes during each attempt.
const DUMP_TRIES: u32 = 5;

/// Bytes of the header of a message (`nlmsghdr`) and of an attribute (`nlattr`).
pub(crate) const MESSAGE_HEADER: usize = 16;
const ATTRIBUTE_HEADER: usize = 4;
/// The bits of an attribute's type without its flags.
const TYPE_MASK: u16 = short(libc::NLA_TYPE_MASK);

/// Largest answer read at once.
const ANSWER_MAX: usize = 64 << 10;

/// A constant of libc as 16 bits. libc declares message types and flags as `c_int`.
pub(crate) const fn short(number: libc::c_int) -> u16 {
    let [low, high, ..] = number.to_le_bytes();
    u16::from_le_bytes([low, high])
}

/// A message under construction.
pub(crate) struct Message {
    pub(crate) bytes: Vec<u8>,
}

impl Message {
    /// Begins a message of a type with flags and the fixed header of its subsystem.
    pub(crate) fn new(kind: u16, flags: u16, fixed: &[u8]) -> Self {
        let mut bytes = vec![0; MESSAGE_HEADER];
        bytes[4..6].copy_from_slice(&kind.to_ne_bytes());
        bytes[6..8].copy_from_slice(&flags.to_ne_bytes());
        bytes.extend_from_slice(fixed);
        Self { bytes }
    }

    /// Adds an attribute.
    pub(crate) fn put(&mut self, kind: u16, value: &[u8]) -> &mut Self {
        let len = u16::try_from(value.len() + ATTRIBUTE_HEADER).unwrap_or(u16::MAX);
        self.bytes.extend_from_slice(&len.to_ne_bytes());
        self.bytes.extend_from_slice(&kind.to_ne_bytes());
        self.bytes.extend_from_slice(value);
        while !self.bytes.len().is_multiple_of(4) {
            self.bytes.push(0);
        }
        self
    }

    /// Adds a text attribute, which ends with a NUL.
    pub(crate) fn text(&mut self, kind: u16, value: &str) -> &mut Self {
        let mut bytes = value.as_bytes().to_vec();
        bytes.push(0);
        self.put(kind, &bytes)
    }

    /// Adds a number in network order, as nf_tables wants it.
    pub(crate) fn be32(&mut self, kind: u16, value: u32) -> &mut Self {
        self.put(kind, &value.to_be_bytes())
    }

    /// Adds a number in host order, as rtnetlink wants it.
    pub(crate) fn ne32(&mut self, kind: u16, value: u32) -> &mut Self {
        self.put(kind, &value.to_ne_bytes())
    }

    /// Adds an attribute that holds other attributes.
    pub(crate) fn nest(&mut self, kind: u16, inner: impl FnOnce(&mut Self)) -> &mut Self {
        let at = self.bytes.len();
        self.bytes.extend_from_slice(&[0; ATTRIBUTE_HEADER]);
        inner(self);
        let len = u16::try_from(self.bytes.len() - at).unwrap_or(u16::MAX);
        let kind = kind | short(libc::NLA_F_NESTED);
        self.bytes[at..at + 2].copy_from_slice(&len.to_ne_bytes());
        self.bytes[at + 2..at + 4].copy_from_slice(&kind.to_ne_bytes());
        self
    }

    /// Asks for an answer only if the kernel refuses the message.
    fn without_ack(&mut self) {
        let flags = u16::from_ne_bytes([self.bytes[6], self.bytes[7]]) & !ACK;
        self.bytes[6..8].copy_from_slice(&flags.to_ne_bytes());
    }

    /// Writes the length and the sequence number into the header.
    fn finish(&mut self, sequence: u32) {
        let len = u32::try_from(self.bytes.len()).unwrap_or(u32::MAX);
        self.bytes[0..4].copy_from_slice(&len.to_ne_bytes());
        self.bytes[8..12].copy_from_slice(&sequence.to_ne_bytes());
    }
}

/// A netlink socket. It stays in the namespace in which its thread was when it opened the socket.
#[derive(Debug)]
pub(crate) struct Socket {
    fd: OwnedFd,
    sequence: u32,
}

impl Socket {
    /// Opens a socket for rtnetlink: links, addresses, routes and neighbours.
    pub(crate) fn route() -> io::Result<Self> {
        Self::open(libc::NETLINK_ROUTE)
    }

    /// Opens a socket for netfilter: nftables and tracked connections.
    pub(crate) fn netfilter() -> io::Result<Self> {
        Self::open(libc::NETLINK_NETFILTER)
    }

    /// Opens a socket for a netlink protocol (`NETLINK_…`).
    pub(crate) fn open(protocol: i32) -> io::Result<Self> {
        let protocol = NonZeroU32::new(protocol.cast_unsigned()).map(Protocol::from_raw);
        let fd = rustix::net::socket_with(
            AddressFamily::NETLINK,
            SocketType::RAW,
            SocketFlags::CLOEXEC,
            protocol,
        )?;
        // A large batch has one answer for each refused message.
        let _ = rustix::net::sockopt::set_socket_recv_buffer_size(&fd, 4 << 20);
        // One batch holds all elements of a table, which is more than the usual limit of a socket.
        // A failure shows when a batch is sent.
        let _ = rustix::net::sockopt::set_socket_send_buffer_size_force(&fd, 4 << 20);
        Ok(Self { fd, sequence: 1 })
    }

    /// Opens a socket that receives the messages of a multicast group (1 to 32) and never blocks.
    pub(crate) fn subscribe(protocol: i32, group: u32) -> io::Result<Self> {
        let socket = Self::open(protocol)?;
        rustix::io::ioctl_fionbio(&socket.fd, true)?;
        let address = rustix::net::netlink::SocketAddrNetlink::new(0, 1 << (group - 1));
        rustix::net::bind(&socket.fd, &address)?;
        Ok(socket)
    }

    /// Registers the socket with the tokio runtime that calls this.
    pub(crate) fn registered(self) -> io::Result<AsyncFd<Self>> {
        // SAFETY: the socket owns the descriptor, never changes it, and closes it when it is dropped.
        let registered = unsafe { AsyncFd::register(self) };
        Ok(registered?)
    }

    /// The types and bodies of the next received messages, one buffer full.
    pub(crate) fn received(&self) -> io::Result<Vec<(u16, Vec<u8>)>> {
        let buffer = self.receive()?;
        let all = messages(&buffer).into_iter();
        Ok(all.map(|(kind, _, body)| (kind, body.to_vec())).collect())
    }

    fn send(&self, bytes: &[u8]) -> io::Result<()> {
        rustix::net::send(&self.fd, bytes, SendFlags::empty())?;
        Ok(())
    }

    fn receive(&self) -> io::Result<Vec<u8>> {
        let mut buffer = Vec::with_capacity(ANSWER_MAX);
        rustix::net::recv(&self.fd, spare_capacity(&mut buffer), RecvFlags::empty())?;
        Ok(buffer)
    }

    /// Sends one request and waits until the kernel has carried it out.
    pub(crate) fn request(&mut self, mut message: Message) -> io::Result<()> {
        self.sequence += 1;
        message.finish(self.sequence);
        self.send(&message.bytes)?;
        self.answer()
    }

    /// Sends messages as one nf_tables batch: either all take effect or none.
    pub(crate) fn batch(&mut self, messages: Vec<Message>) -> io::Result<()> {
        if messages.is_empty() {
            return Ok(());
        }
        // struct nfgenmsg: family, version, and the subsystem in network order.
        let [.., subsystem] = libc::NFNL_SUBSYS_NFTABLES.to_be_bytes();
        let border = |kind| Message::new(short(kind), REQUEST, &[0, 0, 0, subsystem]);
        let (begin, end) = (
            border(libc::NFNL_MSG_BATCH_BEGIN),
            border(libc::NFNL_MSG_BATCH_END),
        );
        let last = messages.len();
        self.send_together([begin].into_iter().chain(messages).chain([end]), last)
    }

    /// Sends two requests, which the kernel carries out without a pause between them, even if it refuses the first.
    pub(crate) fn request_both(&mut self, first: Message, second: Message) -> io::Result<()> {
        self.send_together([first, second], 1)
    }

    /// Sends messages in one system call, and waits for the answer to the one with the index `last`, or for the first refusal.
    fn send_together(&mut self, messages: impl IntoIterator<Item = Message>, last: usize) -> io::Result<()> {
        let mut all = Vec::new();
        for (at, mut message) in messages.into_iter().enumerate() {
            self.sequence += 1;
            // One answer for the last message is enough: the kernel answers every refused message in any case.
            if at < last {
                message.without_ack();
            }
            message.finish(self.sequence);
            all.extend_from_slice(&message.bytes);
        }
        self.send(&all)?;
        self.answer()
    }

    /// Reads the answer to a request, or the first refusal of a batch.
    fn answer(&mut self) -> io::Result<()> {
        loop {
            let buffer = self.receive()?;
            let Some((_, _, body)) = messages(&buffer).into_iter().find(|(kind, ..)| *kind == ERROR) else {
                continue;
            };
            let result = result_of(body);
            if result.is_err() {
                // The kernel may have refused other messages of the batch as well.
                self.discard_answers();
            }
            return result;
        }
    }

    /// Reads and discards all answers that have already arrived.
    fn discard_answers(&self) {
        let mut buffer = [0u8; 4096];
        while let Ok((1.., _)) = rustix::net::recv(&self.fd, &mut buffer[..], RecvFlags::DONTWAIT) {}
    }

    /// Sends a request that lists objects, and returns the body of each answer.
    ///
    /// An object may be missing in a list that a change interrupted, so the kernel is asked again, [`DUMP_TRIES`] times at most.
    pub(crate) fn dump(&mut self, mut message: Message) -> io::Result<Vec<Vec<u8>>> {
        for _ in 1..DUMP_TRIES {
            let (found, is_interrupted) = self.dump_once(&mut message)?;
            if !is_interrupted {
                return Ok(found);
            }
        }
        Ok(self.dump_once(&mut message)?.0)
    }

    /// Returns the answers, and whether a change interrupted the list.
    fn dump_once(&mut self, message: &mut Message) -> io::Result<(Vec<Vec<u8>>, bool)> {
        self.sequence += 1;
        message.finish(self.sequence);
        self.send(&message.bytes)?;
        let (mut found, mut is_interrupted) = (Vec::new(), false);
        loop {
            let buffer = self.receive()?;
            for (kind, flags, body) in messages(&buffer) {
                is_interrupted |= flags & INTERRUPTED != 0;
                match kind {
                    DONE => return Ok((found, is_interrupted)),
                    ERROR => return result_of(body).map(|()| (found, is_interrupted)),
                    _ => found.push(body.to_vec()),
                }
            }
        }
    }
}

impl AsRawFd for Socket {
    fn as_raw_fd(&self) -> RawFd {
        self.fd.as_raw_fd()
    }
}

/// The result in the body of an error message: a negative error number, or zero for success.
fn result_of(body: &[u8]) -> io::Result<()> {
    let code = body.get(..4).and_then(|b| b.try_into().ok());
    match i32::from_ne_bytes(code.unwrap_or([0; 4])) {
        0 => Ok(()),
        code => Err(io::Error::from_raw_os_error(-code)),
    }
}

/// The type, flags and body of each message in a buffer.
fn messages(mut buffer: &[u8]) -> Vec<(u16, u16, &[u8])> {
    let mut found = Vec::new();
    while buffer.len() >= MESSAGE_HEADER {
        let len = u32::from_ne_bytes(buffer[..4].try_into().unwrap_or([0; 4])) as usize;
        if len < MESSAGE_HEADER || len > buffer.len() {
            break;
        }
        let number = |at: usize| u16::from_ne_bytes([buffer[at], buffer[at + 1]]);
        found.push((number(4), number(6), &buffer[MESSAGE_HEADER..len]));
        buffer = &buffer[len.next_multiple_of(4).min(buffer.len())..];
    }
    found
}

/// The type and value of each attribute. The fixed header of the message must be cut off before.
pub(crate) fn attributes(mut bytes: &[u8]) -> Vec<(u16, &[u8])> {
    let mut found = Vec::new();
    while bytes.len() >= ATTRIBUTE_HEADER {
        let len = usize::from(u16::from_ne_bytes([bytes[0], bytes[1]]));
        let kind = u16::from_ne_bytes([bytes[2], bytes[3]]) & TYPE_MASK;
        if len < ATTRIBUTE_HEADER || len > bytes.len() {
            break;
        }
        found.push((kind, &bytes[ATTRIBUTE_HEADER..len]));
        bytes = &bytes[len.next_multiple_of(4).min(bytes.len())..];
    }
    found
}

/// The value of the first attribute of a type.
pub(crate) fn find(bytes: &[u8], kind: u16) -> Option<Vec<u8>> {
    let found = attributes(bytes).into_iter().find(|(k, _)| *k == kind)?;
    Some(found.1.to_vec())
}

/// An attribute that is an address.
pub(crate) fn address_in(bytes: &[u8], kind: u16) -> Option<IpAddr> {
    let octets = find(bytes, kind)?;
    match octets.len() {
        4 => Some(IpAddr::from(<[u8; 4]>::try_from(octets).ok()?)),
        16 => Some(IpAddr::from(<[u8; 16]>::try_from(octets).ok()?)),
        _ => None,
    }
}

/// An attribute that is a number.
pub(crate) fn number_in(bytes: &[u8], kind: u16) -> Option<u32> {
    Some(u32::from_ne_bytes(find(bytes, kind)?.try_into().ok()?))
}
