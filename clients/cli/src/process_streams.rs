//! Connects this terminal to a process in a container: its input, its output and the size of its terminal.

use std::io::Write;
use std::sync::Arc;

use client::detach_keys::DetachKeys;
use proto::host::{ExecInput, ExecOutput, ExecStart, Size};
use rustix::termios::{
    OptionalActions, SpecialCodeIndex, Termios, isatty, tcgetattr, tcgetwinsize, tcsetattr,
};
use tokio::io::AsyncReadExt;
use tokio::sync::{Notify, mpsc};
use tokio_stream::wrappers::ReceiverStream;

use crate::client::{Fail, RemoteHost};

/// Capacity of the queue of messages to the daemon.
const QUEUE: usize = 16;
/// Size of the kernel's input buffer of a terminal, in bytes.
const TYPED_MAX: u64 = 4096;
/// Size of the buffer for standard input, in bytes.
const INPUT: usize = 8192;

/// A terminal in raw mode. Dropping it restores the previous mode.
struct RawTerminal(Termios);

impl RawTerminal {
    /// Absent if standard input is not a terminal.
    fn enter() -> Option<Self> {
        let stdin = rustix::stdio::stdin();
        let saved = isatty(stdin).then(|| tcgetattr(stdin).ok()).flatten()?;
        let mut raw = saved.clone();
        raw.make_raw();
        tcsetattr(stdin, OptionalActions::Now, &raw).ok()?;
        Some(Self(saved))
    }

    /// Returns the input that was typed before the terminal was in raw mode.
    ///
    /// The kernel stores an end of file (Ctrl-D) as a zero byte. It is converted back, so that it ends the input of the
    /// process.
    fn earlier_input(&self) -> Vec<u8> {
        let stdin = rustix::stdio::stdin();
        let waiting = rustix::io::ioctl_fionread(stdin).unwrap_or(0).min(TYPED_MAX);
        let mut typed = vec![0; usize::try_from(waiting).unwrap_or(0)];
        if typed.is_empty() {
            return typed;
        }
        let read = rustix::io::read(stdin, &mut typed).unwrap_or(0);
        typed.truncate(read);
        let end = self.0.special_codes[SpecialCodeIndex::VEOF];
        typed.iter_mut().filter(|b| **b == 0).for_each(|b| *b = end);
        typed
    }
}

impl Drop for RawTerminal {
    fn drop(&mut self) {
        let _ = tcsetattr(rustix::stdio::stdin(), OptionalActions::Now, &self.0);
    }
}

/// Returns the size of the terminal, or 24 × 80 without one.
fn size() -> Size {
    let size = tcgetwinsize(rustix::stdio::stdout()).ok();
    Size {
        rows: size.map_or(24, |s| s.ws_row.into()),
        cols: size.map_or(80, |s| s.ws_col.into()),
    }
}

/// The streams that this command shows, and the keys that end the connection.
#[derive(Clone)]
pub(crate) struct View {
    pub(crate) stdout: bool,
    pub(crate) stderr: bool,
    /// Keys with which the user leaves the process; absent: all input is for the process. Only a terminal has them.
    pub(crate) detach_keys: Option<DetachKeys>,
}

impl View {
    /// Shows both outputs.
    pub(crate) fn of_all(detach_keys: Option<DetachKeys>) -> Self {
        Self {
            stdout: true,
            stderr: true,
            detach_keys,
        }
    }
}

/// How a connection to a process ended.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The process ended with this exit code.
    Exited(i32),
    /// The user typed the detach keys.
    Detached,
    /// The connection was lost before the process ended. The text is empty, or begins with a colon.
    Lost(String),
}

/// A connection to a process. It begins before this terminal shows anything of it.
pub(crate) struct Connection {
    sender: mpsc::Sender<ExecInput>,
    output: tonic::Streaming<ExecOutput>,
    interactive: bool,
    tty: bool,
}

impl Connection {
    /// Connects to the process that `start` describes, with the size of this terminal. From then on the daemon keeps the output for this
    /// client.
    ///
    /// # Errors
    /// [`Fail`] if the process cannot start or has already ended, or if its node cannot be reached.
    pub(crate) async fn open(host: &mut RemoteHost, start: ExecStart) -> Result<Self, Fail> {
        Self::through(|input| host.exec(input), start).await
    }

    /// As [`Self::open`], for a new container beside that of `start`.
    pub(crate) async fn open_debug(host: &mut RemoteHost, start: ExecStart) -> Result<Self, Fail> {
        Self::through(|input| host.debug(input), start).await
    }

    async fn through<F>(
        call: impl FnOnce(ReceiverStream<ExecInput>) -> F,
        mut start: ExecStart,
    ) -> Result<Self, Fail>
    where
        F: Future<Output = Result<tonic::Response<tonic::Streaming<ExecOutput>>, tonic::Status>>,
    {
        start.size = Some(size());
        let (interactive, tty) = (start.stdin, start.tty);
        let (sender, receiver) = mpsc::channel(QUEUE);
        let first = ExecInput {
            start: Some(start),
            ..ExecInput::default()
        };
        sender.send(first).await.map_err(|e| Fail::new(e.to_string()))?;
        let output = call(ReceiverStream::new(receiver)).await?.into_inner();
        Ok(Self {
            sender,
            output,
            interactive,
            tty,
        })
    }

    /// Forwards input, output and terminal size until the process ends or the user leaves it.
    ///
    /// # Errors
    /// [`Fail`] if the output of this command cannot be written.
    pub(crate) async fn forward(mut self, view: View) -> Result<End, Fail> {
        // The previous terminal mode is restored at every return.
        let raw = if self.tty { RawTerminal::enter() } else { None };
        let detached = Arc::new(Notify::new());
        if self.interactive {
            let input = Input {
                sender: self.sender.clone(),
                keys: view.detach_keys.filter(|_| self.tty),
                detached: detached.clone(),
            };
            let typed = raw.as_ref().map(RawTerminal::earlier_input).unwrap_or_default();
            tokio::spawn(input.forward(typed));
        }
        if self.tty {
            let changed = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::window_change())?;
            tokio::spawn(forward_size(changed, self.sender.clone()));
        }
        let mut code = None;
        let why = loop {
            let message = tokio::select! {
                message = self.output.message() => message,
                () = detached.notified() => return Ok(End::Detached),
            };
            match message {
                Ok(Some(message)) => {
                    if view.stdout {
                        std::io::stdout().write_all(&message.stdout)?;
                        std::io::stdout().flush()?;
                    }
                    if view.stderr {
                        std::io::stderr().write_all(&message.stderr)?;
                    }
                    code = message.exit_code.or(code);
                }
                Ok(None) => break String::new(),
                Err(status) => break format!(": {}", status.message()),
            }
        };
        // A connection error after the exit code does not matter.
        Ok(code.map_or(End::Lost(why), End::Exited))
    }
}

/// Standard input on its way to the process.
struct Input {
    sender: mpsc::Sender<ExecInput>,
    keys: Option<DetachKeys>,
    detached: Arc<Notify>,
}

impl Input {
    /// Sends `typed` and then standard input to the process, until the end of the input or the detach keys.
    async fn forward(mut self, typed: Vec<u8>) {
        if !typed.is_empty() && !self.send(&typed).await {
            return;
        }
        let mut stdin = tokio::io::stdin();
        let mut buffer = vec![0u8; INPUT];
        loop {
            match stdin.read(&mut buffer).await {
                Ok(n @ 1..) => {
                    if !self.send(&buffer[..n]).await {
                        return;
                    }
                }
                Ok(_) | Err(_) => {
                    let closed = ExecInput {
                        stdin_closed: true,
                        ..ExecInput::default()
                    };
                    let _ = self.sender.send(closed).await;
                    return;
                }
            }
        }
    }

    /// Sends a piece of the input. Returns false if no more input is needed.
    async fn send(&mut self, piece: &[u8]) -> bool {
        let (stdin, typed) = match &mut self.keys {
            Some(keys) => keys.take(piece),
            None => (piece.to_vec(), false),
        };
        let message = ExecInput {
            stdin,
            ..ExecInput::default()
        };
        let sent = message.stdin.is_empty() || self.sender.send(message).await.is_ok();
        if typed {
            self.detached.notify_one();
        }
        sent && !typed
    }
}

/// Sends each new size of the terminal.
async fn forward_size(mut changed: tokio::signal::unix::Signal, sender: mpsc::Sender<ExecInput>) {
    while changed.recv().await.is_some() {
        let message = ExecInput {
            resize: Some(size()),
            ..ExecInput::default()
        };
        if sender.send(message).await.is_err() {
            return;
        }
    }
}
