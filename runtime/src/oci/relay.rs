//! Accompanies a process in the foreground: passes signals and its terminal on, until it has ended.

use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::termios::{OptionalActions, Termios};

use crate::sys;

/// Size in bytes of the pieces of input and output.
const PIECE: usize = 32 << 10;
/// Time without output after which the command ends, if the process has ended but others keep its terminal open.
const SILENCE: Duration = Duration::from_millis(200);

/// The terminal of the caller, which returns to its old settings at the end.
struct RawTerminal(Termios);

impl RawTerminal {
    /// Lets every key reach the process. `None`: standard input is no terminal.
    fn new() -> Option<Self> {
        let old = rustix::termios::tcgetattr(rustix::stdio::stdin()).ok()?;
        let mut raw = old.clone();
        raw.make_raw();
        rustix::termios::tcsetattr(rustix::stdio::stdin(), OptionalActions::Now, &raw).ok()?;
        Some(Self(old))
    }
}

impl Drop for RawTerminal {
    fn drop(&mut self) {
        let _ = rustix::termios::tcsetattr(rustix::stdio::stdin(), OptionalActions::Now, &self.0);
    }
}

/// Waits for the end of a child process, and returns its exit code. `terminal` is the caller's end of its terminal.
///
/// # Errors
/// A sentence that names what the kernel refused.
pub(super) fn accompany(pid: u32, terminal: Option<OwnedFd>) -> Result<i32, String> {
    let step = |e: std::io::Error| format!("cannot wait for the process: {e}");
    let pid = i32::try_from(pid).map_err(|e| e.to_string())?;
    sys::block_signals().map_err(step)?;
    let signals = sys::oci::signal_descriptor().map_err(step)?;
    let _raw = terminal.as_ref().and_then(|_| RawTerminal::new());
    copy_size(terminal.as_ref());
    let (mut reads_input, mut has_output) = (terminal.is_some(), terminal.is_some());
    loop {
        // The process may have ended before its signal was blocked, so this comes before each wait.
        if let Some((_, status)) = sys::wait(pid, false).map_err(step)? {
            terminal.iter().for_each(drain);
            return Ok(sys::decode(status).0);
        }
        // A closed terminal is always ready, so nothing waits for it any more.
        let open = terminal.as_ref().filter(|_| has_output);
        let mut wanted = vec![PollFd::from_borrowed_fd(signals.as_fd(), PollFlags::IN)];
        wanted.extend(open.map(|terminal| PollFd::new(terminal, PollFlags::IN)));
        if open.is_some() && reads_input {
            wanted.push(PollFd::from_borrowed_fd(rustix::stdio::stdin(), PollFlags::IN));
        }
        if poll(&mut wanted, None).is_err() {
            continue;
        }
        let ready: Vec<bool> = wanted.iter().map(|fd| !fd.revents().is_empty()).collect();
        if ready[0] {
            pass_on(sys::next_signal(), pid, terminal.as_ref());
        }
        let Some(terminal) = open else { continue };
        if ready[1] {
            has_output = copy(terminal, rustix::stdio::stdout());
        }
        if ready.get(2) == Some(&true) {
            reads_input = copy(rustix::stdio::stdin(), terminal);
        }
    }
}

fn pass_on(signal: i32, pid: i32, terminal: Option<&OwnedFd>) {
    match signal {
        libc::SIGCHLD | libc::SIGURG | libc::SIGPIPE | libc::SIGTTIN | libc::SIGTTOU => {}
        libc::SIGWINCH => copy_size(terminal),
        _ => drop(sys::kill(pid, signal)),
    }
}

/// Gives the terminal of the process the size of that of the caller.
fn copy_size(terminal: Option<&OwnedFd>) {
    let size = rustix::termios::tcgetwinsize(rustix::stdio::stdin());
    if let (Some(terminal), Ok(size)) = (terminal, size) {
        let _ = rustix::termios::tcsetwinsize(terminal, size);
    }
}

/// Copies the next piece. Returns whether there may be more.
fn copy(from: impl AsFd, to: impl AsFd) -> bool {
    let mut buffer = vec![0; PIECE];
    let Ok(length @ 1..) = rustix::io::read(from, &mut buffer[..]) else {
        return false;
    };
    let mut rest = &buffer[..length];
    while !rest.is_empty() {
        match rustix::io::write(&to, rest) {
            Ok(written) => rest = &rest[written..],
            Err(rustix::io::Errno::INTR) => {}
            Err(_) => return false,
        }
    }
    true
}

/// Copies the remaining output of a process that has ended.
fn drain(terminal: &OwnedFd) {
    let limit = Timespec::try_from(SILENCE).ok();
    while poll(&mut [PollFd::new(terminal, PollFlags::IN)], limit.as_ref()).is_ok_and(|ready| ready > 0) {
        if !copy(terminal, rustix::stdio::stdout()) {
            return;
        }
    }
}
