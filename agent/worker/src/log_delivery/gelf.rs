//! The log driver `gelf`: lines for Graylog and Logstash, as JSON in datagrams or over TCP.

use std::io::{self, Write};

use flate2::Compression;
use flate2::write::{GzEncoder, ZlibEncoder};
use model::spec::{GelfCompression, LogAddress};
use runtime::LogLine;
use serde_json::{Map, Value, json};

use super::address::Connection;
use super::source::{LogSource, is_empty, is_error, text};

/// Maximum size of a piece of a message, in bytes. It fits into one packet of most networks.
const PIECE: usize = 1420;
/// Maximum number of pieces of a message.
const PIECES_MAX: usize = 128;

/// Sends lines to a GELF server.
pub(super) struct Gelf {
    connection: Connection,
    packing: GelfCompression,
}

fn message(source: &LogSource, line: &LogLine) -> Value {
    let seconds = line.time_ns / 1_000_000_000;
    let millis = line.time_ns / 1_000_000 % 1_000;
    let time: Value = serde_json::from_str(&format!("{seconds}.{millis:03}")).unwrap_or_default();
    let mut message = Map::new();
    for (key, value) in [
        ("version", json!("1.1")),
        ("host", json!(source.hostname)),
        ("short_message", json!(text(line))),
        ("timestamp", time),
        ("level", json!(if is_error(line) { 3 } else { 6 })),
        ("_container_id", json!(source.id)),
        ("_container_name", json!(source.name)),
        ("_image_id", json!(source.image_id)),
        ("_image_name", json!(source.image)),
        ("_command", json!(source.command)),
        ("_tag", json!(source.tag)),
        ("_created", json!(model::Timestamp(source.created_ms).rfc3339())),
    ] {
        message.insert(key.to_owned(), value);
    }
    for (label, value) in &source.extra {
        message.insert(format!("_{label}"), json!(value));
    }
    Value::Object(message)
}

fn pack(bytes: &[u8], packing: GelfCompression) -> io::Result<Vec<u8>> {
    match packing {
        GelfCompression::None => Ok(bytes.to_vec()),
        GelfCompression::Gzip => {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
            encoder.write_all(bytes)?;
            encoder.finish()
        }
        GelfCompression::Zlib => {
            let mut encoder = ZlibEncoder::new(Vec::new(), Compression::fast());
            encoder.write_all(bytes)?;
            encoder.finish()
        }
    }
}

/// Splits a message that is too large for one datagram. Each piece begins with two marks, the ID of the message, its own number and the
/// number of all pieces.
fn pieces(message: &[u8], id: [u8; 8]) -> Vec<Vec<u8>> {
    if message.len() <= PIECE {
        return vec![message.to_vec()];
    }
    let parts: Vec<&[u8]> = message.chunks(PIECE - 12).take(PIECES_MAX).collect();
    let count = u8::try_from(parts.len()).unwrap_or(u8::MAX);
    let piece = |(number, part): (u8, &&[u8])| [&[0x1e, 0x0f], &id[..], &[number, count], part].concat();
    (0..count).zip(&parts).map(piece).collect()
}

impl Gelf {
    pub(super) fn new(address: LogAddress, packing: GelfCompression) -> Self {
        Self {
            connection: Connection::new(address),
            packing,
        }
    }

    pub(super) async fn send(&mut self, source: &LogSource, line: &LogLine) -> io::Result<()> {
        if is_empty(line) {
            return Ok(());
        }
        self.connection.connect().await?;
        let text = message(source, line).to_string();
        // A stream has a zero byte after each message, which packed bytes may contain.
        if self.connection.is_stream() {
            return self.connection.send(&[text.as_bytes(), &[0]].concat()).await;
        }
        let packed = pack(text.as_bytes(), self.packing)?;
        let mut id = [0; 8];
        getrandom::fill(&mut id).map_err(io::Error::other)?;
        for piece in pieces(&packed, id) {
            self.connection.send(&piece).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use runtime::LogStream;

    use super::super::source::tests::{line, source};
    use super::*;

    #[test]
    fn a_line_becomes_a_message_with_facts_about_its_container() {
        let source = source(&[("labels", "tier")]);
        let sent = message(&source, &line(LogStream::Stdout, "ready\n"));
        for (key, value) in [
            ("short_message", json!("ready")),
            ("timestamp", json!(1_700_000_000.123)),
            ("level", json!(6)),
            ("host", json!("h1")),
            ("_image_name", json!("web:v1")),
            ("_tier", json!("front")),
        ] {
            assert_eq!(sent[key], value, "{key}");
        }
    }

    #[test]
    fn a_large_message_is_sent_in_pieces() {
        assert_eq!(pieces(&[7; PIECE], [1; 8]).len(), 1);
        let all = pieces(&[7; PIECE + 1], [1; 8]);
        assert_eq!(all.len(), 2);
        assert_eq!(all[1][..12], [0x1e, 0x0f, 1, 1, 1, 1, 1, 1, 1, 1, 1, 2]);
        let sum: usize = all.iter().map(|piece| piece.len() - 12).sum();
        assert_eq!(sum, PIECE + 1);
    }
}
