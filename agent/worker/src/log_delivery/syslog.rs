//! The log driver `syslog`: lines in the formats of RFC 3164 and RFC 5424.

use std::io;

use chrono::{DateTime, Local, TimeZone};
use model::Timestamp;
use model::spec::{LogAddress, SyslogFormat};
use runtime::LogLine;

use super::address::Connection;
use super::source::{LogSource, is_empty, is_error, text};

/// Sends lines to a syslog server.
pub(super) struct Syslog {
    connection: Connection,
    facility: u8,
    format: SyslogFormat,
    /// Whether each message begins with its length (RFC 5425). Docker does this for RFC 5424 over TLS.
    is_counted: bool,
}

impl Syslog {
    pub(super) fn new(address: LogAddress, facility: u8, format: SyslogFormat) -> Self {
        Self {
            is_counted: matches!(
                (&address, format),
                (LogAddress::Tls(..), SyslogFormat::Rfc5424 { .. })
            ),
            connection: Connection::new(address),
            facility,
            format,
        }
    }

    fn message(&self, source: &LogSource, line: &LogLine, zone: &impl TimeZone) -> String {
        // 3: error, 6: information.
        let priority = self.facility * 8 + if is_error(line) { 3 } else { 6 };
        let (text, tag, host) = (text(line), &source.tag, &source.hostname);
        let message = match self.format {
            SyslogFormat::Local => format!("<{priority}>{} {tag}[0]: {text}", short_time(line, zone)),
            SyslogFormat::Rfc3164 => {
                format!("<{priority}>{} {host} {tag}[0]: {text}", short_time(line, zone))
            }
            SyslogFormat::Rfc5424 { is_micro } => {
                // Such as 2023-11-14T22:13:20.123Z.
                let time = Timestamp(line.time_ns / 1_000_000).rfc3339();
                let seconds = time.get(..19).unwrap_or_default();
                let time = if is_micro {
                    format!("{seconds}.{:06}Z", line.time_ns / 1_000 % 1_000_000)
                } else {
                    format!("{seconds}Z")
                };
                // Spaces separate the fields of the header.
                let tag = tag.replace(char::is_whitespace, "_");
                format!("<{priority}>1 {time} {host} {tag} - {tag} - {text}")
            }
        };
        // Servers end a message at these characters, and would take the rest for a message of any sender.
        message.replace(['\n', '\0'], " ")
    }

    pub(super) async fn send(&mut self, source: &LogSource, line: &LogLine) -> io::Result<()> {
        if is_empty(line) {
            return Ok(());
        }
        self.connection.connect().await?;
        let mut message = self.message(source, line, &Local);
        if self.connection.is_stream() {
            message = self.framed(&message);
        }
        self.connection.send(message.as_bytes()).await
    }

    /// Marks the bounds of a message for a stream.
    fn framed(&self, message: &str) -> String {
        if self.is_counted {
            format!("{} {message}\n", message.len() + 1)
        } else {
            format!("{message}\n")
        }
    }

    pub(super) async fn close(&mut self) {
        self.connection.close().await;
    }
}

/// The time of RFC 3164, such as `Nov  4 22:13:20`. It names no time zone, and servers take it for local time.
fn short_time(line: &LogLine, zone: &impl TimeZone) -> String {
    let time = DateTime::from_timestamp_nanos(i64::try_from(line.time_ns).unwrap_or(i64::MAX));
    time.with_timezone(zone)
        .naive_local()
        .format("%b %e %H:%M:%S")
        .to_string()
}

#[cfg(test)]
mod tests {
    use runtime::LogStream;

    use super::super::source::tests::{line, source};
    use super::*;

    #[test]
    fn a_line_is_one_message_in_the_form_that_the_server_reads() {
        use SyslogFormat::{Local, Rfc3164, Rfc5424};
        let zone = chrono::FixedOffset::east_opt(2 * 3600).unwrap();
        let (seconds, micro) = (Rfc5424 { is_micro: false }, Rfc5424 { is_micro: true });
        for (format, facility, tag, expected) in [
            (Local, 3, "web", "<27>Nov 15 00:13:20 web[0]: a"),
            (Rfc3164, 3, "web", "<27>Nov 15 00:13:20 h1 web[0]: a"),
            (Rfc3164, 3, "w\n<0>b", "<27>Nov 15 00:13:20 h1 w <0>b[0]: a"),
            (seconds, 16, "web", "<131>1 2023-11-14T22:13:20Z h1 web - web - a"),
            (seconds, 3, "w\nb", "<27>1 2023-11-14T22:13:20Z h1 w_b - w_b - a"),
            (
                micro,
                3,
                "web",
                "<27>1 2023-11-14T22:13:20.123456Z h1 web - web - a",
            ),
        ] {
            let driver = Syslog::new(LogAddress::Udp("logs.lan:514".into()), facility, format);
            let message = driver.message(&source(&[("tag", tag)]), &line(LogStream::Stderr, "a\n"), &zone);
            assert_eq!(message, expected);
        }
    }

    #[test]
    fn only_rfc_5424_over_tls_has_the_length_before_a_message() {
        let tls = LogAddress::Tls("logs.lan:6514".into(), model::spec::LogTls::default());
        let (old, new) = (SyslogFormat::Rfc3164, SyslogFormat::Rfc5424 { is_micro: false });
        for (address, format, expected) in [
            (tls.clone(), new, "3 é\n"),
            (tls, old, "é\n"),
            (LogAddress::Tcp("logs.lan:514".into()), new, "é\n"),
        ] {
            assert_eq!(Syslog::new(address, 3, format).framed("é"), expected);
        }
    }
}
