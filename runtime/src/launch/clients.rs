//! The clients that are attached to the first process of a container, in its shim.
//!
//! A client copies one end of a socket pair out of the shim with pidfd_getfd(2), and sends its own descriptors through
//! it: one for its input and one for each output stream. So no container needs a socket in the file system, clients can
//! come at any time, and each side notices when the other one is gone.

use std::collections::VecDeque;
use std::io::{IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketFlags, SocketType, sockopt,
};

use crate::logs::LogStream;
use crate::state::state_dir::ShimDoor;

/// Maximum size in bytes of the output that waits for a slow client. Then the program is not read any more, and stops as
/// soon as its pipe is full.
const WAITING_MAX: usize = 1 << 20;
/// Maximum number of output streams of clients. Further clients get no output.
const STREAMS_MAX: usize = 256;
/// Maximum time that the output waits for the first client of a container that was started for one. A client attaches
/// within a second of the start, or never.
const FIRST_CLIENT: Duration = Duration::from_secs(10);
/// Maximum time without progress in which a client reads the last output, if the kernel does not store it.
const LAST_OUTPUT: Duration = Duration::from_secs(2);
/// Maximum size in bytes of one piece of input.
const PIECE: usize = 16 << 10;

/// What a client sends: its input, and which output streams it wants. Each bit stands for a descriptor in the message.
const INPUT: u8 = 1;
const STDOUT: u8 = 2;
const STDERR: u8 = 4;

/// The clients of a container, and the input of its program.
pub(crate) struct Clients {
    /// The socket at which clients arrive, and the end that they copy.
    door: OwnedFd,
    for_clients: OwnedFd,
    /// Output streams of the clients.
    outputs: Vec<ClientOutput>,
    /// Inputs of the clients.
    inputs: Vec<OwnedFd>,
    program: ProgramInput,
    /// The terminal of a program that has ended. It stays open because a late client copies it by the number that [`Clients::door`] has
    /// told.
    last_terminal: Option<OwnedFd>,
    /// Output that waits for the first client. `None`: there was one, or the container was not started for one.
    early: Option<EarlyOutput>,
}

struct ClientOutput {
    fd: OwnedFd,
    stream: LogStream,
    waiting: VecDeque<u8>,
}

struct EarlyOutput {
    /// Standard output and standard error.
    streams: [VecDeque<u8>; 2],
    deadline: Instant,
}

/// Standard input of the program: a pipe or a terminal.
struct ProgramInput {
    /// `None` if the program has no input, or if it is closed.
    fd: Option<OwnedFd>,
    is_terminal: bool,
    /// Whether the input closes when the first client that could write leaves.
    once: bool,
    waiting: VecDeque<u8>,
    /// Whether the input closes after the waiting bytes.
    closes: bool,
}

/// A descriptor of the clients that the shim waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClientEvent {
    /// A client arrives.
    Arrival,
    /// A client can take more output, or is gone.
    Output(usize),
    /// A client sends input, or ends it.
    Input(usize),
    /// The program can take more input.
    Program,
}

impl Clients {
    /// Prepares the shim for clients. `input` is the standard input of the program; with `terminal`, it is a terminal.
    /// With `awaited`, the output waits for a first client.
    pub(crate) fn new(
        input: Option<OwnedFd>,
        is_terminal: bool,
        once: bool,
        awaited: bool,
    ) -> rustix::io::Result<Self> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let (door, for_clients) =
            rustix::net::socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?;
        Ok(Self {
            door,
            for_clients,
            outputs: Vec::new(),
            inputs: Vec::new(),
            program: ProgramInput {
                fd: input,
                is_terminal,
                once,
                waiting: VecDeque::new(),
                closes: false,
            },
            last_terminal: None,
            early: awaited.then(|| EarlyOutput {
                streams: Default::default(),
                deadline: Instant::now() + FIRST_CLIENT,
            }),
        })
    }

    /// Returns the descriptor numbers that clients need.
    pub(crate) fn door(&self) -> ShimDoor {
        let input = self.program.fd.as_ref();
        ShimDoor {
            socket: self.for_clients.as_raw_fd(),
            terminal: input.filter(|_| self.program.is_terminal).map(AsRawFd::as_raw_fd),
            input: input.is_some(),
        }
    }

    /// Whether a client is so slow that the shim must not read more output of the program.
    pub(crate) fn are_full(&self) -> bool {
        let early = self.early.iter().flat_map(|early| &early.streams);
        let late = self.outputs.iter().map(|output| &output.waiting);
        early.chain(late).any(|waiting| waiting.len() >= WAITING_MAX)
    }

    /// Returns how long the shim may sleep until the output stops waiting for a first client.
    pub(crate) fn patience(&self) -> Option<Duration> {
        let early = self.early.as_ref()?;
        Some(early.deadline.saturating_duration_since(Instant::now()))
    }

    /// Adds the descriptors that the shim must poll. The socket for new clients is the last one: the kernel looks at it
    /// after the output of the program, so a client gets all output that is written after it has attached.
    pub(crate) fn poll<'a>(&'a self, polled: &mut Vec<PollFd<'a>>, events: &mut Vec<ClientEvent>) {
        let mut add = |fd: &'a OwnedFd, flags, event| {
            polled.push(PollFd::new(fd, flags));
            events.push(event);
        };
        for (at, output) in self.outputs.iter().enumerate() {
            // Without flags, the kernel still tells when the client is gone.
            let flags = if output.waiting.is_empty() {
                PollFlags::empty()
            } else {
                PollFlags::OUT
            };
            add(&output.fd, flags, ClientEvent::Output(at));
        }
        if self.program.waiting.is_empty() {
            for (at, input) in self.inputs.iter().enumerate() {
                add(input, PollFlags::IN, ClientEvent::Input(at));
            }
        } else if let Some(program) = &self.program.fd {
            add(program, PollFlags::OUT, ClientEvent::Program);
        }
        add(&self.door, PollFlags::IN, ClientEvent::Arrival);
    }

    /// Handles the events that a poll has found. Call this before output of the program is passed on.
    pub(crate) fn handle(&mut self, events: &[ClientEvent]) {
        let (mut gone, mut ended) = (Vec::new(), Vec::new());
        for event in events {
            match *event {
                ClientEvent::Output(at) => {
                    // Without waiting output, the only event is the end of the client.
                    if self.outputs[at].waiting.is_empty() || !self.outputs[at].flush() {
                        gone.push(at);
                    }
                }
                ClientEvent::Input(at) => {
                    // A piece of another client may wait by now.
                    if self.program.waiting.is_empty() && !self.program.read(&self.inputs[at]) {
                        ended.push(at);
                    }
                }
                ClientEvent::Program => self.program.flush(),
                ClientEvent::Arrival => {}
            }
        }
        // From the end, so that the other positions stay valid.
        gone.into_iter()
            .rev()
            .for_each(|at| drop(self.outputs.remove(at)));
        ended
            .into_iter()
            .rev()
            .for_each(|at| drop(self.inputs.remove(at)));
        if events.contains(&ClientEvent::Arrival) {
            self.receive();
        }
        if self.patience() == Some(Duration::ZERO) {
            // No client came. The log has the whole output.
            self.early = None;
        }
    }

    /// Takes the descriptors of new clients.
    fn receive(&mut self) {
        loop {
            let mut kinds = [0];
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(3))];
            let mut control = RecvAncillaryBuffer::new(&mut space);
            let flags = RecvFlags::DONTWAIT | RecvFlags::CMSG_CLOEXEC;
            let received = rustix::net::recvmsg(
                &self.door,
                &mut [IoSliceMut::new(&mut kinds)],
                &mut control,
                flags,
            );
            if !received.is_ok_and(|message| message.bytes == 1) {
                return;
            }
            let mut given: Vec<OwnedFd> = Vec::new();
            for message in control.drain() {
                if let RecvAncillaryMessage::ScmRights(rights) = message {
                    given.extend(rights);
                }
            }
            self.admit(kinds[0], given);
        }
    }

    fn admit(&mut self, kinds: u8, given: Vec<OwnedFd>) {
        if self.outputs.len() >= STREAMS_MAX || self.inputs.len() >= STREAMS_MAX {
            return;
        }
        let mut early = self.early.take().map(|early| early.streams).unwrap_or_default();
        let [stdout, stderr] = &mut early;
        let streams = [
            (INPUT, None),
            (STDOUT, Some((LogStream::Stdout, stdout))),
            (STDERR, Some((LogStream::Stderr, stderr))),
        ];
        let wanted = streams.into_iter().filter(|(kind, _)| kinds & kind != 0);
        for ((_, output), fd) in wanted.zip(given) {
            let Some((stream, early)) = output else {
                self.program.prepare();
                self.inputs.push(fd);
                continue;
            };
            let waiting = std::mem::take(early);
            let mut output = ClientOutput { fd, stream, waiting };
            if output.flush() {
                self.outputs.push(output);
            }
        }
    }

    /// Sends output of the program to all clients.
    pub(crate) fn write(&mut self, stream: LogStream, bytes: &[u8]) {
        if let Some(early) = &mut self.early {
            early.streams[usize::from(stream == LogStream::Stderr)].extend(bytes);
        }
        self.outputs.retain_mut(|output| {
            if output.stream != stream {
                return true;
            }
            output.waiting.extend(bytes);
            output.flush()
        });
    }

    /// Gives the last output of the program, which has ended, to the clients. A first client may still arrive.
    pub(crate) fn finish(&mut self) {
        self.inputs.clear();
        self.last_terminal = self.program.fd.take().filter(|_| self.program.is_terminal);
        let mut deadline = Instant::now() + LAST_OUTPUT;
        loop {
            self.store();
            let is_awaited = self
                .early
                .iter()
                .flat_map(|early| &early.streams)
                .any(|s| !s.is_empty());
            if !is_awaited && self.outputs.iter().all(|output| output.waiting.is_empty()) {
                return;
            }
            if is_awaited {
                deadline = Instant::now() + LAST_OUTPUT;
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return;
            }
            let (mut polled, mut events) = (Vec::new(), Vec::new());
            self.poll(&mut polled, &mut events);
            let limit = if is_awaited { self.patience() } else { Some(left) };
            // After an error, no descriptor is ready.
            let _ = poll(&mut polled, timespec(limit).as_ref());
            let found = ready_events(&polled, &events);
            self.handle(&found);
        }
    }

    /// Gives the waiting output to the kernel, which keeps it until the clients read it. So the shim need not wait for
    /// them.
    fn store(&mut self) {
        self.outputs.retain_mut(|output| {
            if !output.waiting.is_empty() {
                // Earlier output may have filled the buffer, so it grows by the rest.
                let present = sockopt::socket_send_buffer_size(&output.fd).unwrap_or(0);
                let size = present.saturating_add(output.waiting.len().saturating_mul(2));
                // If this fails, the client has some time to read the output.
                let _ = sockopt::set_socket_send_buffer_size_force(&output.fd, size);
            }
            output.flush()
        });
    }
}

/// Returns the events whose descriptors a poll has found ready.
pub(crate) fn ready_events(polled: &[PollFd<'_>], events: &[ClientEvent]) -> Vec<ClientEvent> {
    let ready = polled
        .iter()
        .zip(events)
        .filter(|(fd, _)| !fd.revents().is_empty());
    ready.map(|(_, event)| *event).collect()
}

pub(crate) fn timespec(time: Option<Duration>) -> Option<Timespec> {
    time.map(|time| Timespec {
        tv_sec: i64::try_from(time.as_secs()).unwrap_or(i64::MAX),
        tv_nsec: time.subsec_nanos().into(),
    })
}

impl ClientOutput {
    /// Sends as much of the waiting output as the client takes now. Returns false if the client is gone.
    fn flush(&mut self) -> bool {
        while !self.waiting.is_empty() {
            let (first, _) = self.waiting.as_slices();
            match rustix::net::send(&self.fd, first, SendFlags::DONTWAIT | SendFlags::NOSIGNAL) {
                Ok(sent) => drop(self.waiting.drain(..sent)),
                Err(Errno::INTR) => {}
                Err(Errno::AGAIN) => return true,
                Err(_) => return false,
            }
        }
        true
    }
}

impl ProgramInput {
    /// Makes writing to the program return when it does not read. Only containers with clients need this.
    fn prepare(&self) {
        if let Some(fd) = &self.fd {
            let _ = rustix::io::ioctl_fionbio(fd, true);
        }
    }

    /// Passes a piece of input of a client to the program. Returns false at its end.
    fn read(&mut self, input: &OwnedFd) -> bool {
        let mut piece = [0; PIECE];
        match rustix::io::read(input, &mut piece[..]) {
            Ok(n) if n > 0 => {
                // The input of a program that does not want it is lost.
                if self.fd.is_some() {
                    self.waiting.extend(&piece[..n]);
                    self.flush();
                }
                true
            }
            Err(Errno::INTR | Errno::AGAIN) => true,
            Ok(_) | Err(_) => {
                self.closes |= self.once && !self.is_terminal;
                self.flush();
                false
            }
        }
    }

    fn flush(&mut self) {
        while !self.waiting.is_empty() {
            let Some(fd) = &self.fd else { break };
            match rustix::io::write(fd, self.waiting.as_slices().0) {
                Ok(written) => drop(self.waiting.drain(..written)),
                Err(Errno::INTR) => {}
                Err(Errno::AGAIN) => return,
                // The program has closed its input.
                Err(_) => self.fd = None,
            }
        }
        self.waiting.clear();
        if self.closes {
            self.fd = None;
        }
    }
}

/// The descriptors of a client for the shim.
pub(crate) struct ClientEnds<'a> {
    pub(crate) input: Option<BorrowedFd<'a>>,
    pub(crate) stdout: BorrowedFd<'a>,
    pub(crate) stderr: Option<BorrowedFd<'a>>,
}

/// Sends the descriptors of a client to the shim. `door` is a copy of the end for clients.
pub(crate) fn announce(door: &OwnedFd, ends: &ClientEnds<'_>) -> rustix::io::Result<()> {
    let kinds = [
        (INPUT, ends.input),
        (STDOUT, Some(ends.stdout)),
        (STDERR, ends.stderr),
    ];
    let given = kinds.iter().filter_map(|(kind, fd)| fd.map(|fd| (*kind, fd)));
    let (kinds, descriptors): (Vec<u8>, Vec<BorrowedFd<'_>>) = given.unzip();
    let kinds = [kinds.into_iter().fold(0, |all, kind| all | kind)];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(3))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&descriptors));
    let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
    rustix::net::sendmsg(door.as_fd(), &[IoSlice::new(&kinds)], &mut control, flags).map(drop)
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn a_client_that_reads_after_the_end_gets_all_short_lines() {
        assert!(rustix::process::geteuid().is_root(), "this test needs root");
        let (mut client, end) = UnixStream::pair().unwrap();
        let mut clients = Clients::new(None, false, false, false).unwrap();
        clients.outputs.push(ClientOutput {
            fd: end.into(),
            stream: LogStream::Stdout,
            waiting: VecDeque::new(),
        });
        let mut lines = 0;
        while clients.outputs[0].waiting.len() < 1000 {
            clients.write(LogStream::Stdout, b"row\n");
            lines += 1;
        }
        clients.finish();
        drop(clients);
        let mut text = String::new();
        client.read_to_string(&mut text).unwrap();
        assert_eq!(text.lines().count(), lines);
    }
}
