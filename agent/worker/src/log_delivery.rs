//! Sends the output of containers to other systems: the log drivers journald, syslog, gelf and fluentd.
//!
//! The log on this host stays the source, so `rswarm logs` works with every driver, and a system that does not answer stops no container:
//! its lines wait in the log. They are lost only when the log is rotated too far before they are delivered.

mod address;
mod fluentd;
mod gelf;
mod journald;
mod pieces;
mod position;
mod source;
mod syslog;
pub(crate) mod tls;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use model::spec::{LogAddress, LogDriver, LogReceiver};
use parking_lot::Mutex;
use runtime::{LogLine, LogLines, LogQuery, Runtime};
use tokio::task::AbortHandle;

use crate::blocking::in_place;
use crate::container_labels::LOG_DRIVER_LABEL;
use crate::random::random_share;
use crate::records;
use fluentd::Fluentd;
use gelf::Gelf;
use journald::Journald;
use pieces::{LinePiece, LongLines};
use position::LogPosition;
use source::LogSource;
use syslog::Syslog;

/// First pause before a failed line is sent again. The pause doubles up to [`PAUSE_MAX`].
const PAUSE_FIRST: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// Maximum number of lines that a restarted daemon may deliver a second time.
const POSITION_EVERY: u32 = 100;
/// Longest silence after which the position in the log is stored.
const POSITION_PAUSE: Duration = Duration::from_secs(1);

/// The deliveries of this host, one for each container whose log driver needs one.
pub(crate) struct LogDelivery {
    runtime: Runtime,
    hostname: String,
    /// Folder with a file for each container: the position of its last delivered line.
    folder: PathBuf,
    running: Mutex<BTreeMap<String, AbortHandle>>,
}

/// A system that receives lines.
enum Receiver {
    Journald(Journald),
    Syslog(Syslog),
    Gelf(Gelf),
    Fluentd(Fluentd),
}

impl Receiver {
    fn new(receiver: LogReceiver) -> Self {
        match receiver {
            LogReceiver::Journald => Self::Journald(Journald::new()),
            LogReceiver::Syslog {
                address,
                facility,
                format,
            } => Self::Syslog(Syslog::new(address, facility, format)),
            LogReceiver::Gelf(address, compression) => Self::Gelf(Gelf::new(address, compression)),
            LogReceiver::Fluentd(address) => Self::Fluentd(Fluentd::new(address)),
        }
    }

    async fn send(
        &mut self,
        source: &LogSource,
        line: &LogLine,
        piece: Option<&LinePiece>,
    ) -> io::Result<()> {
        match self {
            Self::Journald(driver) => driver.send(source, line, piece).await,
            Self::Syslog(driver) => driver.send(source, line).await,
            Self::Gelf(driver) => driver.send(source, line).await,
            Self::Fluentd(driver) => driver.send(source, line, piece).await,
        }
    }

    async fn close(&mut self) {
        match self {
            Self::Syslog(driver) => driver.close().await,
            Self::Fluentd(driver) => driver.close().await,
            Self::Journald(_) | Self::Gelf(_) => {}
        }
    }
}

/// Checks that this host has the certificates and the key that a log driver names. Blocks.
///
/// # Errors
/// One sentence that names the file. No line could be sent, so the container must not start.
pub(crate) fn check_files(driver: &LogDriver) -> Result<(), String> {
    match driver.receiver() {
        Ok(Some(LogReceiver::Syslog {
            address: LogAddress::Tls(_, files),
            ..
        })) => tls::client_config(&files).map(drop),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// The text of a log driver for a label of the container, from which a later daemon reads it again.
pub(crate) fn driver_label(driver: &LogDriver) -> Option<String> {
    let is_sent = matches!(driver.name.as_str(), "journald" | "syslog" | "gelf" | "fluentd");
    is_sent.then(|| serde_json::json!({"name": driver.name, "options": driver.options}).to_string())
}

fn driver_of(label: &str) -> Option<LogDriver> {
    #[derive(serde::Deserialize)]
    struct Stored {
        name: String,
        options: BTreeMap<String, String>,
    }
    let stored: Stored = serde_json::from_str(label).ok()?;
    Some(LogDriver {
        name: stored.name,
        options: stored.options,
    })
}

impl LogDelivery {
    pub(crate) fn new(runtime: Runtime, hostname: String, folder: PathBuf) -> Arc<Self> {
        let delivery = Self {
            runtime,
            hostname,
            folder,
            running: Mutex::default(),
        };
        // An earlier daemon may have ended between the removal of a container and that of its position.
        let positions = files::entries_in(&delivery.folder)
            .inspect_err(|error| tracing::warn!(%error, "cannot list the positions in the logs"));
        for file in positions.unwrap_or_default() {
            delivery.forget_if_removed(&file.file_name().to_string_lossy());
        }
        Arc::new(delivery)
    }

    /// Removes the position of a container if the container does not exist any more.
    pub(crate) fn forget_if_removed(&self, container: &str) {
        let log = self.runtime.log_path(container);
        if log
            .parent()
            .is_some_and(|folder| matches!(folder.try_exists(), Ok(false)))
        {
            let _ = in_place(|| std::fs::remove_file(self.folder.join(container)));
        }
    }

    /// Begins to deliver the log of a container that has started, if its driver asks for that. Continues after the last delivered line.
    pub(crate) fn start(self: &Arc<Self>, container: &str) {
        let Some(info) = self.runtime.inspect(container) else {
            return;
        };
        let Some(driver) = info
            .labels
            .get(LOG_DRIVER_LABEL)
            .and_then(|label| driver_of(label))
        else {
            return;
        };
        let receiver = match driver.receiver() {
            Ok(Some(receiver)) => Receiver::new(receiver),
            Ok(None) => return,
            Err(error) => {
                tracing::error!(
                    %error,
                    container,
                    "cannot deliver the log of a container: read it with `rswarm logs`"
                );
                return;
            }
        };
        let source = LogSource::new(&info, &driver.options, &self.hostname);
        let (delivery, id) = (self.clone(), container.to_owned());
        // With `--rm`, the container may be gone before the task runs.
        let (lines, delivered) = in_place(|| self.open(container));
        let task = tokio::spawn(async move { delivery.run(&id, lines, delivered, receiver, &source).await });
        let before = self
            .running
            .lock()
            .insert(container.to_owned(), task.abort_handle());
        if let Some(before) = before {
            before.abort();
        }
    }

    /// Opens the log of a container at the time of the last delivered line, and returns the position of that line.
    fn open(&self, container: &str) -> (LogLines, LogPosition) {
        let delivered = LogPosition::read(&self.folder.join(container)).unwrap_or_else(|damage| {
            tracing::warn!(
                container,
                "the whole log of a container is delivered again: {damage}"
            );
            None
        });
        let delivered = delivered.unwrap_or_default();
        let query = LogQuery {
            since_ns: delivered.time_ns,
            follow: true,
            ..LogQuery::default()
        };
        (self.runtime.logs(container, query), delivered)
    }

    /// Delivers the lines of one run of a container, until its log ends.
    async fn run(
        &self,
        container: &str,
        mut lines: LogLines,
        delivered: LogPosition,
        mut receiver: Receiver,
        source: &LogSource,
    ) {
        let file = self.folder.join(container);
        let (mut position, mut unstored) = (LogPosition::default(), 0);
        let mut long_lines = LongLines::default();
        loop {
            let line = match tokio::time::timeout(POSITION_PAUSE, lines.recv()).await {
                Ok(Some(line)) => line,
                Ok(None) => break,
                Err(_) => {
                    if unstored > 0 {
                        self.store(&file, position);
                        unstored = 0;
                    }
                    continue;
                }
            };
            let piece = long_lines.piece(&source.id, &line);
            if !position.advance(&line, delivered) {
                continue;
            }
            deliver(container, &mut receiver, source, &line, piece.as_ref()).await;
            unstored += 1;
            if unstored >= POSITION_EVERY {
                self.store(&file, position);
                unstored = 0;
            }
        }
        if unstored > 0 {
            self.store(&file, position);
        }
        self.forget_if_removed(container);
        self.running.lock().remove(container);
        receiver.close().await;
    }

    /// Stores the position of the last delivered line. If this fails or a power cut loses it, a later daemon only delivers some lines
    /// again. That is not worth a wait for the disk after each few lines.
    fn store(&self, file: &std::path::Path, position: LogPosition) {
        let stored = records::create_folder(&self.folder)
            .and_then(|()| records::write_note(file, &position.to_string()));
        if let Err(error) = stored {
            tracing::debug!(%error, path = %file.display(), "cannot store how far a log is delivered");
        }
    }
}

/// Sends a line until the other system has it.
async fn deliver(
    container: &str,
    receiver: &mut Receiver,
    source: &LogSource,
    line: &LogLine,
    piece: Option<&LinePiece>,
) {
    let mut pause = PAUSE_FIRST;
    while let Err(error) = receiver.send(source, line, piece).await {
        if pause == PAUSE_FIRST {
            tracing::warn!(%error, container, "cannot deliver the log of a container, and will try again: its lines wait on this host");
        }
        tokio::time::sleep(pause.mul_f64(0.5 + random_share() / 2.0)).await;
        pause = (pause * 2).min(PAUSE_MAX);
    }
}
