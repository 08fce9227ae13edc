//! The log driver `journald`: lines go to the journal of this host, in its native protocol.

use std::io;

use model::spec::LogAddress;
use runtime::LogLine;

use super::address::Connection;
use super::pieces::LinePiece;
use super::source::{LogSource, is_error, text};

/// The socket of systemd-journald.
const SOCKET: &str = "/run/systemd/journal/socket";

/// Sends lines to the journal.
pub(super) struct Journald {
    connection: Connection,
}

/// Adds a field. A value with a newline is written with its length, as the protocol demands.
fn field(message: &mut Vec<u8>, name: &str, value: &str) {
    message.extend_from_slice(name.as_bytes());
    if value.contains('\n') {
        message.push(b'\n');
        message.extend_from_slice(&(value.len() as u64).to_le_bytes());
    } else {
        message.push(b'=');
    }
    message.extend_from_slice(value.as_bytes());
    message.push(b'\n');
}

/// The name of a label as the journal allows it: capital letters, digits and underscores.
fn field_name(label: &str) -> String {
    let name = label.chars().map(|c| {
        if c.is_ascii_alphanumeric() {
            c.to_ascii_uppercase()
        } else {
            '_'
        }
    });
    let name: String = name.collect();
    name.trim_start_matches(|c: char| c == '_' || c.is_ascii_digit())
        .chars()
        .take(64)
        .collect()
}

fn message(source: &LogSource, line: &LogLine, piece: Option<&LinePiece>) -> Vec<u8> {
    let mut message = Vec::new();
    // 3: error, 6: information (syslog(3)).
    field(&mut message, "PRIORITY", if is_error(line) { "3" } else { "6" });
    let short: String = source.id.chars().take(12).collect();
    for (name, value) in [
        ("MESSAGE", &text(line)),
        ("CONTAINER_ID", &short),
        ("CONTAINER_ID_FULL", &source.id),
        ("CONTAINER_NAME", &source.name),
        ("CONTAINER_TAG", &source.tag),
        ("IMAGE_NAME", &source.image),
        ("SYSLOG_IDENTIFIER", &source.tag),
    ] {
        field(&mut message, name, value);
    }
    if let Some(piece) = piece {
        field(&mut message, "CONTAINER_PARTIAL_ID", &piece.id);
        field(
            &mut message,
            "CONTAINER_PARTIAL_ORDINAL",
            &piece.ordinal.to_string(),
        );
        field(&mut message, "CONTAINER_PARTIAL_LAST", &piece.is_last.to_string());
        if !piece.is_last {
            field(&mut message, "CONTAINER_PARTIAL_MESSAGE", "true");
        }
    }
    for (label, value) in &source.extra {
        let name = field_name(label);
        if !name.is_empty() {
            field(&mut message, &name, value);
        }
    }
    message
}

impl Journald {
    pub(super) fn new() -> Self {
        Self::at(SOCKET)
    }

    fn at(socket: &str) -> Self {
        Self {
            connection: Connection::new(LogAddress::Unix(socket.to_owned())),
        }
    }

    /// Sends a line. Waits while the socket of the journal is full.
    pub(super) async fn send(
        &mut self,
        source: &LogSource,
        line: &LogLine,
        piece: Option<&LinePiece>,
    ) -> io::Result<()> {
        self.connection.send(&message(source, line, piece)).await
    }
}

#[cfg(test)]
mod tests {
    use runtime::LogStream;

    use super::super::source::tests::{line, source};
    use super::*;

    #[test]
    fn a_line_becomes_fields_of_the_journal() {
        let source = source(&[("labels", "tier")]);
        let sent = message(&source, &line(LogStream::Stderr, "failed\n"), None);
        let sent = String::from_utf8(sent).expect("text");
        for field in [
            "PRIORITY=3\n",
            "MESSAGE=failed\n",
            "CONTAINER_NAME=web.1.abc\n",
            "CONTAINER_ID=0123456789ab\n",
            "TIER=front\n",
        ] {
            assert!(sent.contains(field), "{field} {sent}");
        }
        let mut several = Vec::new();
        field(&mut several, "MESSAGE", "a\nb");
        assert_eq!(several, b"MESSAGE\n\x03\0\0\0\0\0\0\0a\nb\n");
        assert_eq!(field_name("_com.example/a-1"), "COM_EXAMPLE_A_1");
    }

    #[tokio::test]
    async fn a_full_socket_of_the_journal_is_no_failure() {
        const LINES: usize = 2_000;
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("socket");
        let journal = tokio::net::UnixDatagram::bind(&path).expect("a socket");
        let mut driver = Journald::at(&path.to_string_lossy());
        let (source, line) = (source(&[]), line(LogStream::Stdout, "a\n"));
        let send = async {
            for _ in 0..LINES {
                driver.send(&source, &line, None).await.expect("the driver waits");
            }
        };
        let receive = async {
            for _ in 0..LINES {
                journal.recv(&mut [0; 1024]).await.expect("a message");
            }
        };
        tokio::join!(send, receive);
    }
}
