//! The log driver `syslog`: lines in the formats of RFC 3164 and RFC 5424.

use std::io;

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
}

impl Syslog {
    pub(super) fn new(address: LogAddress, facility: u8, format: SyslogFormat) -> Self {
        Self {
            connection: Connection::new(address),
            facility,
            format,
        }
    }

    fn message(&self, source: &LogSource, line: &LogLine) -> String {
        // 3: error, 6: information.
        let priority = self.facility * 8 + if is_error(line) { 3 } else { 6 };
        let (text, tag, host) = (text(line), &source.tag, &source.hostname);
        // Such as 2023-11-14T22:13:20.123Z.
        let time = Timestamp(line.time_ns / 1_000_000).rfc3339();
        let message = match self.format {
            SyslogFormat::Local => format!("<{priority}>{} {tag}[0]: {text}", short_time(&time)),
            SyslogFormat::Rfc3164 => format!("<{priority}>{} {host} {tag}[0]: {text}", short_time(&time)),
            SyslogFormat::Rfc5424 { is_micro } => {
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
        let mut message = self.message(source, line);
        if self.connection.is_stream() {
            message.push('\n');
        }
        self.connection.send(message.as_bytes()).await
    }
}

/// The time of RFC 3164, such as `Nov  4 22:13:20`, from that of RFC 3339.
fn short_time(time: &str) -> String {
    const MONTHS: [&str; 12] = [
        "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
    ];
    let number = |from: usize| time.get(from..from + 2).and_then(|t| t.parse::<usize>().ok());
    let month = number(5)
        .and_then(|month| MONTHS.get(month.wrapping_sub(1)))
        .unwrap_or(&"Jan");
    format!(
        "{month} {:>2} {}",
        number(8).unwrap_or(1),
        time.get(11..19).unwrap_or_default()
    )
}

#[cfg(test)]
mod tests {
    use runtime::LogStream;

    use super::super::source::tests::{line, source};
    use super::*;

    #[test]
    fn a_line_is_one_message_in_the_form_that_the_server_reads() {
        use SyslogFormat::{Local, Rfc3164, Rfc5424};
        let (seconds, micro) = (Rfc5424 { is_micro: false }, Rfc5424 { is_micro: true });
        for (format, facility, tag, expected) in [
            (Local, 3, "web", "<27>Nov 14 22:13:20 web[0]: a"),
            (Rfc3164, 3, "web", "<27>Nov 14 22:13:20 h1 web[0]: a"),
            (Rfc3164, 3, "w\n<0>b", "<27>Nov 14 22:13:20 h1 w <0>b[0]: a"),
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
            let message = driver.message(&source(&[("tag", tag)]), &line(LogStream::Stderr, "a\n"));
            assert_eq!(message, expected);
        }
    }
}
