//! The log driver `fluentd`: lines in the Forward protocol of Fluentd and Fluent Bit.

use std::io;

use model::spec::LogAddress;
use rmp::encode::{write_array_len, write_map_len, write_str, write_uint};
use runtime::LogLine;

use super::address::Connection;
use super::pieces::LinePiece;
use super::source::{LogSource, is_error, text};

/// Sends lines to Fluentd.
pub(super) struct Fluentd {
    connection: Connection,
}

/// A line as an event: its tag, its time in seconds, and a record.
fn event(source: &LogSource, line: &LogLine, piece: Option<&LinePiece>) -> io::Result<Vec<u8>> {
    let stream = if is_error(line) { "stderr" } else { "stdout" };
    let (text, name) = (text(line), format!("/{}", source.name));
    let ordinal = piece.map(|piece| piece.ordinal.to_string()).unwrap_or_default();
    let mut record = vec![
        ("container_id", source.id.as_str()),
        ("container_name", &name),
        ("source", stream),
        ("log", &text),
    ];
    record.extend(source.extra.iter().map(|(k, v)| (k.as_str(), v.as_str())));
    if let Some(piece) = piece {
        record.extend([
            ("partial_message", "true"),
            ("partial_id", &piece.id),
            ("partial_ordinal", &ordinal),
            ("partial_last", if piece.is_last { "true" } else { "false" }),
        ]);
    }
    let mut event = Vec::new();
    write_array_len(&mut event, 3).map_err(io::Error::other)?;
    write_str(&mut event, &source.tag).map_err(io::Error::other)?;
    write_uint(&mut event, line.time_ns / 1_000_000_000).map_err(io::Error::other)?;
    let fields = u32::try_from(record.len()).unwrap_or(u32::MAX);
    write_map_len(&mut event, fields).map_err(io::Error::other)?;
    for (key, value) in record {
        write_str(&mut event, key).map_err(io::Error::other)?;
        write_str(&mut event, value).map_err(io::Error::other)?;
    }
    Ok(event)
}

impl Fluentd {
    pub(super) fn new(address: LogAddress) -> Self {
        Self {
            connection: Connection::new(address),
        }
    }

    pub(super) async fn close(&mut self) {
        self.connection.close().await;
    }

    pub(super) async fn send(
        &mut self,
        source: &LogSource,
        line: &LogLine,
        piece: Option<&LinePiece>,
    ) -> io::Result<()> {
        self.connection.send(&event(source, line, piece)?).await
    }
}

#[cfg(test)]
mod tests {
    use runtime::LogStream;

    use super::super::source::tests::{line, source};
    use super::*;

    #[test]
    fn a_line_becomes_an_event_with_a_tag_and_a_record() {
        let sent = event(&source(&[("tag", "t")]), &line(LogStream::Stdout, "a\n"), None).expect("an event");
        // An array of three: the text "t", the time as 32 bits, and a map of four.
        assert_eq!(sent[..9], [0x93, 0xa1, b't', 0xce, 0x65, 0x53, 0xf1, 0x00, 0x84]);
        assert!(sent.ends_with(b"\xa3log\xa1a"));
    }
}
