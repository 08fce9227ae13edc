//! `route logs`.

use client::routes::logs::RouteLog;
use client::time;
use proto::control::{RouteLogLine, RouteLogsRequest};
use serde_json::json;

use crate::client::{Client, Fail};
use crate::command::logs::{self, Lines};
use crate::render;
use client::routes::milliseconds;

#[derive(clap::Args)]
#[command(
    after_help = "A line has the time, node, client, method, host and path, status, bytes of the answer, duration and task. Each node keeps only its latest few thousand requests, in memory and without their queries. If a node does not answer, the command prints a warning and shows the requests of the others."
)]
pub(crate) struct Args {
    /// Follow new requests
    #[arg(long, short)]
    follow: bool,
    /// Number of requests to show from the end, or all
    #[arg(long, short = 'n', default_value = "all", value_name = "NUMBER", value_parser = logs::lines, allow_negative_numbers = true)]
    tail: Lines,
    /// Show requests since a time: 2024-05-01T12:00:00Z (a time without a zone is UTC), 10m (ten minutes ago), or seconds since 1970
    #[arg(long, value_name = "TIME", value_parser = logs::time, allow_hyphen_values = true)]
    since: Option<u64>,
    /// Print one JSON object for each request
    #[arg(long, value_name = "FORMAT", value_parser = ["json"])]
    format: Option<String>,
    /// Route, as `route ls` shows it, or name of a service [default: all requests, also those that match no route]
    #[arg(value_name = "ROUTE|SERVICE")]
    subject: Option<String>,
}

pub(super) async fn run(client: &Client, args: Args) -> Result<(), Fail> {
    let request = RouteLogsRequest {
        routes: Vec::new(),
        since_micros: args.since.unwrap_or(0) / 1000,
        tail: args.tail,
        follow: args.follow,
    };
    let (past, mut log) = RouteLog::open(client, args.subject.as_deref(), request).await?;
    let mut next = Some(past);
    while let Some(batch) = next {
        batch.warnings.iter().for_each(|warning| render::warn(warning));
        for (node, line) in &batch.lines {
            render::line(text(node, line, args.format.is_some()));
        }
        next = log.next().await;
    }
    Ok(())
}

/// Writes a request as one line, whatever its client has sent.
fn text(node: &str, line: &RouteLogLine, is_json: bool) -> String {
    let at = time::rfc3339(line.unix_micros.saturating_mul(1000));
    if is_json {
        return json!({
            "Time": at, "Node": node, "Client": line.client, "Method": line.method, "Host": line.host, "Path": line.path,
            "Route": line.route, "Task": line.task, "Status": line.status, "Bytes": line.bytes,
            "Seconds": line.duration_micros as f64 / 1e6, "Attempts": line.attempts, "Cause": line.cause,
        })
        .to_string();
    }
    let or_dash = |text: &str| {
        if text.is_empty() {
            "-".into()
        } else {
            text.to_owned()
        }
    };
    let attempts = match line.attempts {
        0 | 1 => String::new(),
        number => format!(" ({number} attempts)"),
    };
    let cause = match line.cause.as_str() {
        "" => String::new(),
        cause => format!(" ({cause})"),
    };
    render::one_line(&format!(
        "{at} {node} {} {} {}{} {} {} B {} {}{attempts}{cause}",
        or_dash(&line.client),
        line.method,
        line.host,
        line.path,
        line.status,
        line.bytes,
        milliseconds(line.duration_micros),
        or_dash(&render::short(&line.task, false)),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_can_neither_steer_the_terminal_nor_forge_a_line() {
        let line = RouteLogLine {
            path: "/\u{1b}[2J\nforged".into(),
            attempts: 2,
            ..RouteLogLine::default()
        };
        for is_json in [false, true] {
            assert!(!text("h1", &line, is_json).contains(char::is_control));
        }
        assert!(text("h1", &line, false).ends_with("forged 0 0 B 0.0 ms - (2 attempts)"));
    }

    #[test]
    fn a_line_names_the_fault_of_an_answer() {
        let line = RouteLogLine {
            cause: "bad head".into(),
            ..RouteLogLine::default()
        };
        assert!(text("h1", &line, false).ends_with(" - (bad head)"));
        assert!(text("h1", &line, true).contains(r#""Cause":"bad head""#));
    }
}
