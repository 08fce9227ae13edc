//! One process with its terminal. Browsers connect to it one after the other.

use std::time::Duration;

use axum::extract::ws::{Message, WebSocket};
use proto::host::{ExecInput, ExecOutput};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};

use super::emulator::{Emulator, ScreenFrame, drop_unseen_lines};

/// How long a process waits for its page to come back, for example after a reload.
pub(super) const GRACE: Duration = Duration::from_secs(60);
/// The pause between two pings. A browser that has not answered the last one is gone.
const PING: Duration = Duration::from_secs(20);
/// Longest wait for a browser to take a message.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
/// Shortest pause between two frames: one picture of a monitor.
const FRAME_PAUSE: Duration = Duration::from_millis(16);
/// The time without output after which a flood is over.
const QUIET: Duration = Duration::from_millis(200);
/// Longest time for which the output is read in one go. Other work of the daemon needs the thread.
const WORK_MAX: Duration = Duration::from_millis(20);
/// Bytes of output between two looks at the clock. Eight bytes can stand for 65,535 characters.
const SLICE: usize = 64;
/// Maximum size of the output that waits, in bytes. With more, the program has to wait.
const WAITING_MAX: usize = 256 << 10;
/// Maximum number of frames that a browser has not drawn. A slow or hidden page skips the states between.
const UNDRAWN_MAX: u8 = 4;

/// A message of the browser.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum FromPage {
    Keys(String),
    Size(u16, u16),
    Drawn,
}

/// A message for the browser.
#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
enum ToPage<'a> {
    /// The ID with which the page can come back. A complete frame follows.
    Session(&'a str),
    Frame(ScreenFrame),
    /// The last message, with the reason.
    End(&'a str),
}

/// Sends a message, and returns whether the browser took it.
async fn send(socket: &mut WebSocket, message: &ToPage<'_>) -> bool {
    let text = serde_json::to_string(message).unwrap_or_default();
    matches!(
        timeout(SEND_TIMEOUT, socket.send(Message::text(text))).await,
        Ok(Ok(()))
    )
}

/// Sends the last message, and reads on until the browser has closed the connection.
/// A socket that closes with unread input resets its connection, and the browser then loses what it has not read.
pub(super) async fn end(mut socket: WebSocket, reason: &str) {
    if send(&mut socket, &ToPage::End(reason)).await {
        let closed = async {
            let _ = socket.send(Message::Close(None)).await;
            while let Some(Ok(_)) = socket.recv().await {}
        };
        let _ = timeout(SEND_TIMEOUT, closed).await;
    }
}

/// A connected browser.
struct ConnectedPage {
    socket: WebSocket,
    undrawn: u8,
    has_answered: bool,
}

/// A process and its screen. The process ends with it.
pub(super) struct TerminalSession {
    id: String,
    emulator: Emulator,
    input: mpsc::Sender<ExecInput>,
    /// Output that the emulator has not read yet.
    waiting: Vec<u8>,
    page: Option<ConnectedPage>,
    /// Whether the screen may differ from the last frame.
    is_changed: bool,
    last_output: Instant,
    /// The earliest time of the next frame.
    next_frame: Instant,
    /// With a page the time of the next ping, otherwise the end of the session.
    deadline: Instant,
}

impl TerminalSession {
    pub(super) fn new(id: String, emulator: Emulator, input: mpsc::Sender<ExecInput>) -> Self {
        Self {
            id,
            emulator,
            input,
            waiting: Vec::new(),
            page: None,
            is_changed: false,
            last_output: Instant::now(),
            next_frame: Instant::now(),
            deadline: Instant::now() + GRACE,
        }
    }

    /// Serves the browsers that arrive, until the process ends, the daemon ends the call, or no browser comes back.
    pub(super) async fn run(
        mut self,
        first: WebSocket,
        mut output: tonic::Streaming<ExecOutput>,
        mut arrivals: mpsc::Receiver<WebSocket>,
    ) {
        self.connect(first).await;
        let reason = loop {
            let has_work = !self.waiting.is_empty() || self.wants_frame();
            tokio::select! {
                Some(socket) = arrivals.recv() => self.connect(socket).await,
                message = output.message(), if self.waiting.len() < WAITING_MAX => match message {
                    Ok(Some(ExecOutput { exit_code: Some(code), .. })) => {
                        break format!("The process has ended with exit code {code}.");
                    }
                    Ok(Some(piece)) => self.waiting.extend([piece.stdout, piece.stderr].concat()),
                    Ok(None) => break "The connection to the task was lost.".to_owned(),
                    Err(status) => break format!("The terminal has ended: {}", status.message()),
                },
                message = receive(&mut self.page) => self.take(message),
                () = sleep_until(self.next_frame), if has_work => self.draw().await,
                () = sleep_until(self.deadline) => {
                    if self.page.is_none() {
                        return;
                    }
                    self.ping().await;
                }
            }
        };
        drop((output, arrivals));
        while self.page.is_some() && !self.waiting.is_empty() {
            sleep_until(self.next_frame).await;
            self.draw().await;
        }
        if let Some(frame) = self.emulator.frame(false) {
            self.tell(&ToPage::Frame(frame)).await;
        }
        drop(self.input);
        if let Some(page) = self.page {
            end(page.socket, &reason).await;
        }
    }

    fn wants_frame(&self) -> bool {
        self.is_changed && self.page.as_ref().is_some_and(|page| page.undrawn < UNDRAWN_MAX)
    }

    async fn connect(&mut self, socket: WebSocket) {
        if let Some(page) = self.page.take() {
            tokio::spawn(end(page.socket, "This terminal is now open in another tab."));
        }
        self.page = Some(ConnectedPage {
            socket,
            undrawn: 0,
            has_answered: true,
        });
        self.deadline = Instant::now() + PING;
        self.emulator.forget_sent();
        self.is_changed = true;
        self.tell(&ToPage::Session(&self.id.clone())).await;
    }

    fn disconnect(&mut self) {
        self.page = None;
        self.deadline = Instant::now() + GRACE;
    }

    async fn tell(&mut self, message: &ToPage<'_>) {
        if let Some(page) = &mut self.page
            && !send(&mut page.socket, message).await
        {
            self.disconnect();
        }
    }

    async fn ping(&mut self) {
        self.deadline = Instant::now() + PING;
        let Some(page) = &mut self.page else { return };
        let has_answered = std::mem::take(&mut page.has_answered);
        let ping = timeout(SEND_TIMEOUT, page.socket.send(Message::Ping(Default::default()))).await;
        if !has_answered || !matches!(ping, Ok(Ok(()))) {
            self.disconnect();
        }
    }

    fn take(&mut self, message: Option<Message>) {
        let (Some(page), Some(message)) = (&mut self.page, message) else {
            return self.disconnect();
        };
        page.has_answered = true;
        let Message::Text(text) = message else { return };
        match serde_json::from_str(&text) {
            Ok(FromPage::Keys(keys)) => self.type_in(keys.into()),
            Ok(FromPage::Size(rows, columns)) => {
                self.emulator.resize(rows, columns);
                self.is_changed = true;
                let _ = self.input.try_send(ExecInput {
                    resize: Some(self.emulator.size()),
                    ..ExecInput::default()
                });
            }
            Ok(FromPage::Drawn) => page.undrawn = page.undrawn.saturating_sub(1),
            Err(_) => self.disconnect(),
        }
    }

    /// A program that does not read loses further input once the queue is full, as in any terminal.
    fn type_in(&self, stdin: Vec<u8>) {
        if !stdin.is_empty() {
            let _ = self.input.try_send(ExecInput {
                stdin,
                ..ExecInput::default()
            });
        }
    }

    /// Lets the emulator read waiting output, and sends the result.
    async fn draw(&mut self) {
        let (began, mut read) = (Instant::now(), 0);
        drop_unseen_lines(&mut self.waiting);
        for slice in self.waiting.chunks(SLICE) {
            self.emulator.write(slice);
            (read, self.is_changed) = (read + slice.len(), true);
            if began.elapsed() > WORK_MAX {
                break;
            }
        }
        self.waiting.drain(..read);
        if read > 0 {
            self.last_output = Instant::now();
        }
        let answers = self.emulator.take_answers();
        self.type_in(answers);
        let mut frame = None;
        if self.wants_frame() {
            frame = self.emulator.frame(self.last_output.elapsed() < QUIET);
            self.is_changed = self.emulator.has_unsent_history();
        }
        // A flood gets a third of one CPU at most.
        self.next_frame = began + FRAME_PAUSE.max(began.elapsed() * 3);
        if let (Some(frame), Some(page)) = (frame, &mut self.page) {
            page.undrawn += 1;
            self.tell(&ToPage::Frame(frame)).await;
        }
    }
}

/// Returns the next message of the browser; absent if its connection has ended. Without a browser, it never returns.
async fn receive(page: &mut Option<ConnectedPage>) -> Option<Message> {
    match page {
        Some(page) => page.socket.recv().await?.ok(),
        None => std::future::pending().await,
    }
}
