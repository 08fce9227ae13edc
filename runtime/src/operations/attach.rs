//! Attaches a client to the first process of a container. The client gets its input and output directly, not through the
//! log.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd, RawFd};

use rustix::net::{AddressFamily, SocketFlags, SocketType};

use crate::filesystem::terminal::Terminal;
use crate::launch::clients::{ClientEnds, announce};
use crate::operations::container::Runtime;
use crate::operations::error::ResizeError;
use crate::state::process_handle::open_process;
use crate::state::run_record;
use crate::state::state_dir::{RunningProcesses, ShimDoor};
use crate::sys;

/// Standard input and output of a container, for an attached client.
pub(crate) struct ClientStreams {
    /// A pipe, or with an old shim the terminal itself.
    pub(crate) input: Option<File>,
    pub(crate) terminal: Option<OwnedFd>,
    pub(crate) stdout: ClientOutput,
    pub(crate) stderr: Option<ClientOutput>,
}

/// The end of an output stream from which a client reads.
pub(crate) enum ClientOutput {
    Socket(OwnedFd),
    /// From the shim of an earlier version.
    Pipe(File),
}

/// Attaches a client to a running container.
///
/// # Errors
/// An error if the container has ended, or if an earlier version started it without a client.
pub(crate) fn connect(running: &RunningProcesses, with_input: bool) -> io::Result<ClientStreams> {
    let shim = open_process(running.shim, running.shim_start).ok_or(rustix::io::Errno::SRCH)?;
    let Some(door) = &running.door else {
        return take_streams(running, shim.as_fd());
    };
    let copied = sys::pidfd_getfd(shim.as_fd(), door.socket)?;
    let terminal = door
        .terminal
        .map(|number| sys::pidfd_getfd(shim.as_fd(), number))
        .transpose()?;
    let output = || {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        rustix::net::socketpair(AddressFamily::UNIX, SocketType::STREAM, flags, None)
    };
    let (stdout, shim_stdout) = output()?;
    let stderr = terminal.is_none().then(output).transpose()?;
    let input = (door.input && with_input)
        .then(|| rustix::pipe::pipe_with(rustix::pipe::PipeFlags::CLOEXEC))
        .transpose()?;
    let ends = ClientEnds {
        input: input.as_ref().map(|(shim_input, _)| shim_input.as_fd()),
        stdout: shim_stdout.as_fd(),
        stderr: stderr.as_ref().map(|(_, shim_stderr)| shim_stderr.as_fd()),
    };
    announce(&copied, &ends)?;
    Ok(ClientStreams {
        input: input.map(|(_, input)| input.into()),
        terminal,
        stdout: ClientOutput::Socket(stdout),
        stderr: stderr.map(|(stderr, _)| ClientOutput::Socket(stderr)),
    })
}

/// Copies the pipe ends of the only client out of a shim of an earlier version, and tells it so.
fn take_streams(running: &RunningProcesses, shim: BorrowedFd<'_>) -> io::Result<ClientStreams> {
    let descriptors = running.client.ok_or_else(|| {
        io::Error::other("an earlier version of this program has started the container: restart it first")
    })?;
    let get = |number: RawFd| sys::pidfd_getfd(shim, number);
    let (stdout, stderr, taken) = (
        get(descriptors.stdout)?,
        get(descriptors.stderr)?,
        get(descriptors.taken)?,
    );
    let input = descriptors.input.map(get).transpose()?;
    let terminal = match &input {
        Some(input) if descriptors.tty => Some(rustix::io::fcntl_dupfd_cloexec(input, 3)?),
        _ => None,
    };
    rustix::io::write(&taken, &1u64.to_ne_bytes())?;
    Ok(ClientStreams {
        input: input.map(File::from),
        terminal,
        stdout: ClientOutput::Pipe(stdout.into()),
        stderr: Some(ClientOutput::Pipe(stderr.into())),
    })
}

impl Runtime {
    /// Sets the size of the terminal of a container's first process.
    ///
    /// # Errors
    /// [`ResizeError`] if the container is not running or has no terminal.
    pub fn resize(&self, id: &str, rows: u16, cols: u16) -> Result<(), ResizeError> {
        let not_running = || ResizeError::NotRunning { id: id.into() };
        let running = run_record::running(&self.dir(id)).ok_or_else(not_running)?;
        let shim = open_process(running.shim, running.shim_start).ok_or_else(not_running)?;
        let old = running
            .client
            .filter(|client| client.tty)
            .and_then(|client| client.input);
        let number = running.door.map_or(old, |door: ShimDoor| door.terminal);
        let number = number.ok_or_else(|| ResizeError::NoTerminal { id: id.into() })?;
        let terminal = sys::pidfd_getfd(shim.as_fd(), number).map_err(|source| ResizeError::Terminal {
            id: id.into(),
            source,
        })?;
        Terminal::new(terminal).resize(rows, cols);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::os::fd::AsRawFd;

    use super::*;
    use crate::state::state_dir::{self, ClientDescriptors};

    /// This process plays the shim of an earlier version, which has one client and describes its pipes in `client`.
    #[test]
    fn a_client_reaches_a_container_of_an_earlier_version() {
        let me = std::process::id();
        let start = state_dir::start_time(me).expect("this process runs");
        let pipe = || rustix::pipe::pipe().expect("a pipe");
        let ((stdout, out), (stderr, _err), (input, stdin)) = (pipe(), pipe(), pipe());
        let taken = rustix::event::eventfd(0, rustix::event::EventfdFlags::CLOEXEC).expect("an event");
        let mut running = RunningProcesses {
            boot: String::new(),
            pid: me,
            pid_start: start,
            shim: me,
            shim_start: start,
            started_ms: 1,
            client: Some(ClientDescriptors {
                input: Some(stdin.as_raw_fd()),
                tty: false,
                stdout: stdout.as_raw_fd(),
                stderr: stderr.as_raw_fd(),
                taken: taken.as_raw_fd(),
            }),
            door: None,
        };
        let streams = connect(&running, true).expect("it attaches");
        File::from(out).write_all(b"hello").expect("written");
        let ClientOutput::Pipe(mut output) = streams.stdout else {
            panic!("the output is a pipe");
        };
        let mut text = [0; 5];
        output.read_exact(&mut text).expect("read");
        assert_eq!(&text, b"hello");
        streams
            .input
            .expect("an input")
            .write_all(b"typed")
            .expect("written");
        File::from(input).read_exact(&mut text).expect("read");
        assert_eq!(&text, b"typed");
        let mut count = [0; 8];
        rustix::io::read(&taken, &mut count).expect("the shim is told");
        running.client = None;
        let error = connect(&running, true).err().expect("there is no way in");
        assert!(error.to_string().contains("earlier version"), "{error}");
    }
}
