//! The logs of containers, and the parameters and the format that all logs share.

use std::collections::BTreeSet;

use axum::Extension;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use proto::host::{LogEntry, LogsRequest};

use crate::containers::attach::{has_terminal, id_of};
use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::body::growing;
use crate::http::frames::{Source, content_type, frame};
use crate::http::request::{Params, Path, Version};
use client::time;

/// How a client wants to see logs.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct LogFormat {
    /// Each line begins with its time.
    pub(crate) timestamps: bool,
    /// Each line begins with details: for a service, the IDs of its node, service and task. Docker's containers have details only with
    /// options of the log driver that rswarm does not have.
    pub(crate) details: bool,
    /// The output has no frames, because it comes from a terminal.
    pub(crate) raw: bool,
}

impl LogFormat {
    pub(crate) fn new(params: &Params, raw: bool) -> Self {
        Self {
            timestamps: params.is_set("timestamps"),
            details: params.is_set("details"),
            raw,
        }
    }

    /// Returns a line, or a part of one, as the client gets it. `details` is absent for the later parts of a long line.
    pub(crate) fn encode(&self, entry: &LogEntry, details: Option<&str>) -> Vec<u8> {
        let mut text = Vec::with_capacity(entry.line.len() + 64);
        if let Some(details) = details {
            if self.timestamps {
                text.extend(time::rfc3339(entry.time_ns).into_bytes());
                text.push(b' ');
            }
            if self.details {
                text.extend(details.as_bytes());
                text.push(b' ');
            }
        }
        text.extend_from_slice(&entry.line);
        match (self.raw, entry.stderr) {
            (true, _) => text,
            (false, false) => frame(Source::Stdout, &text),
            (false, true) => frame(Source::Stderr, &text),
        }
    }
}

/// Reads which lines the client wants. The containers are still missing.
pub(crate) fn query(params: &Params) -> Result<LogsRequest, ApiError> {
    let (stdout, stderr) = (params.is_set("stdout"), params.is_set("stderr"));
    if !stdout && !stderr {
        return Err(ApiError::bad_request(
            "Bad parameters: you must choose at least one stream",
        ));
    }
    Ok(LogsRequest {
        // Docker shows all lines if this is `all`, negative or no number.
        tail: params.text("tail").parse().ok(),
        since_ns: time::parse_seconds("since", params.text("since"))?,
        until_ns: time::parse_seconds("until", params.text("until"))?,
        follow: params.is_set("follow"),
        no_stdout: !stdout,
        no_stderr: !stderr,
        ..LogsRequest::default()
    })
}

/// The answer with a log as its body.
pub(crate) fn answer(version: Version, format: &LogFormat, body: axum::body::Body) -> Response {
    ([(header::CONTENT_TYPE, content_type(version, format.raw))], body).into_response()
}

/// Finds the beginnings of lines: the daemon stores a long line in parts.
#[derive(Default)]
struct LineStarts {
    /// Whether standard error, or standard output, is within a line.
    open: BTreeSet<bool>,
}

impl LineStarts {
    fn is_start(&mut self, entry: &LogEntry) -> bool {
        let was_open = if entry.line.ends_with(b"\n") {
            self.open.remove(&entry.stderr)
        } else {
            !self.open.insert(entry.stderr)
        };
        !was_open
    }
}

/// `GET /containers/{id}/logs`.
pub(crate) async fn container(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
    Extension(version): Extension<Version>,
    params: Params,
) -> Result<Response, ApiError> {
    let mut request = query(&params)?;
    let details = daemon.container(&id).await?;
    request.containers = vec![id_of(&details)];
    let format = LogFormat::new(&params, has_terminal(&details));
    let mut entries = daemon.host().logs(request).await?.into_inner();
    let shown = format.clone();
    let body = growing(|out| async move {
        let mut lines = LineStarts::default();
        while let Some(entry) = entries.message().await? {
            let details = lines.is_start(&entry).then_some("");
            out.write(shown.encode(&entry, details)).await;
        }
        Ok(())
    });
    Ok(answer(version, &format, body))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn params(pairs: &[(&str, &str)]) -> Params {
        Params(pairs.iter().map(|(k, v)| ((*k).into(), (*v).into())).collect())
    }

    #[test]
    fn the_query_has_the_words_of_all_clients() {
        let all = LogsRequest {
            no_stderr: true,
            ..LogsRequest::default()
        };
        for (pairs, expected) in [
            (&[("stdout", "1")][..], all.clone()),
            (
                &[("stdout", "True"), ("tail", "all"), ("since", "0")],
                all.clone(),
            ),
            (&[("stdout", "1"), ("tail", "-1")], all.clone()),
            (
                &[
                    ("stderr", "1"),
                    ("follow", "1"),
                    ("tail", "10"),
                    ("since", "2"),
                    ("until", "3.5"),
                ],
                LogsRequest {
                    no_stdout: true,
                    follow: true,
                    tail: Some(10),
                    since_ns: 2_000_000_000,
                    until_ns: 3_500_000_000,
                    ..LogsRequest::default()
                },
            ),
        ] {
            assert_eq!(query(&params(pairs)), Ok(expected), "{pairs:?}");
        }
        for pairs in [
            &[][..],
            &[("stdout", "0"), ("stderr", "False")],
            &[("stdout", "1"), ("since", "x")],
        ] {
            assert!(query(&params(pairs)).is_err(), "{pairs:?}");
        }
    }

    #[test]
    fn time_and_details_stand_before_each_line() {
        let entry = |line: &str, stderr| LogEntry {
            time_ns: 1_000_000_001,
            line: line.into(),
            stderr,
            ..LogEntry::default()
        };
        let format = |timestamps, details, raw| LogFormat {
            timestamps,
            details,
            raw,
        };
        for (format, details, expected) in [
            (format(false, false, true), Some(""), "hi\n"),
            (
                format(true, false, true),
                Some(""),
                "1970-01-01T00:00:01.000000001Z hi\n",
            ),
            (format(false, true, true), Some("a=b"), "a=b hi\n"),
            (
                format(true, true, true),
                Some("a=b"),
                "1970-01-01T00:00:01.000000001Z a=b hi\n",
            ),
            (format(true, true, true), None, "hi\n"),
        ] {
            let shown = format.encode(&entry("hi\n", false), details);
            assert_eq!(String::from_utf8(shown).unwrap(), expected);
        }
        let shown = format(false, false, false).encode(&entry("hi\n", true), Some(""));
        assert_eq!(shown, b"\x02\0\0\0\0\0\0\x03hi\n");
    }

    #[test]
    fn a_long_line_has_one_start_for_each_stream() {
        let mut lines = LineStarts::default();
        for (line, stderr, expected) in [
            ("aaa", false, true),
            ("error\n", true, true),
            ("aaa", false, false),
            ("a\n", false, false),
            ("b\n", false, true),
        ] {
            let entry = LogEntry {
                line: line.into(),
                stderr,
                ..LogEntry::default()
            };
            assert_eq!(lines.is_start(&entry), expected, "{line}");
        }
    }
}
