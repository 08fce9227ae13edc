//! `status`: shows the problems of the cluster, and tells a monitor by its exit code.

use std::time::Duration;

use client::problems::{self, severity};
use client::{time, words};
use proto::types::ClusterProblem;
use serde_json::{Value, json};
use tonic::{Code, Status};

use crate::client::{Client, Fail};
use crate::render::{self, ListArgs, one_line};
use crate::terminal_text::escape;

/// The exit code for every error. Monitors read 1 as a warning.
pub(crate) const CANNOT_TELL: u8 = 3;
/// Time limit for the answer of the daemon. Many monitors end a check after 10 s.
const ANSWER_LIMIT: Duration = Duration::from_secs(9);
/// Time limit for the problems beside the result of another command.
const BESIDE_LIMIT: Duration = Duration::from_secs(5);
/// Maximum number of affected objects that the text names for one problem.
const NAMED_MAX: usize = 8;
const COLUMNS: [(&str, &str); 4] = [
    ("SEVERITY", "Severity"),
    ("SINCE", "Since"),
    ("PROBLEM", "Summary"),
    ("RUN", "Command"),
];

#[derive(clap::Args)]
#[command(
    after_help = "Exit codes: 0 no problem, 1 only warnings, 2 a critical problem, 3 the command cannot tell. \
                  Fields of templates: Kind, Subject, Severity, Summary, Cause, Since, Affected, MoreAffected, Command, SilencedFor, SilencedUntil."
)]
pub(crate) struct Args {
    /// Show only problems that affect this stack
    #[arg(value_name = "STACK")]
    stack: Option<String>,
    /// Format output: table, json, yaml, a Go template, or `table TEMPLATE` with column headers
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// Print only the first line, which counts the problems and names the most severe one
    #[arg(long, short, conflicts_with = "format")]
    quiet: bool,
}

pub(crate) async fn run(client: &Client, args: Args) -> Result<u8, Fail> {
    let answer = tokio::time::timeout(ANSWER_LIMIT, problems::list(client, args.stack.as_deref()));
    let (answer, ()) = tokio::join!(answer, warn_of_missing_address(client));
    let silent = |_| {
        Fail::new(format!(
            "the daemon has not listed the problems within {} s: ask another manager, or run `systemctl status rswarm` on its host",
            ANSWER_LIMIT.as_secs()
        ))
    };
    let all = answer.map_err(silent)??.problems;
    if args.format.is_some() {
        let how = ListArgs {
            format: args.format,
            ..ListArgs::default()
        };
        render::list(&all.iter().map(row).collect::<Vec<_>>(), &COLUMNS, &how)?;
    } else {
        let mut text = headline(&all);
        if !args.quiet {
            text.extend(all.iter().map(paragraph));
        }
        // A reader that takes only the first line must not change the exit code.
        render::text(&escape(&text));
    }
    Ok(exit_code(&all))
}

/// A node that waits for its address may reach no leader, so only its own daemon knows the cause.
async fn warn_of_missing_address(client: &Client) {
    if !client.is_remote()
        && let Ok(Ok(info)) = tokio::time::timeout(BESIDE_LIMIT, client.info()).await
        && !info.address_problem.is_empty()
    {
        render::warn(&info.address_problem);
    }
}

/// Returns the problems for a command that is useful without them. If they are unknown, it warns, and returns none.
pub(super) async fn list_beside(client: &Client, stack: Option<&str>) -> Vec<ClusterProblem> {
    // The command has warned already that no leader answers.
    if client.has_read_old() {
        return Vec::new();
    }
    let answer = tokio::time::timeout(BESIDE_LIMIT, problems::ask(client, stack)).await;
    let answer = answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("the leader is slow")));
    answer.map_or_else(
        |status| {
            why_unknown(&status).iter().for_each(|text| render::warn(text));
            Vec::new()
        },
        |reply| reply.problems,
    )
}

/// The warning for a call that has not listed the problems; `None` if this user or node has no such list.
fn why_unknown(status: &Status) -> Option<String> {
    let never = matches!(status.code(), Code::PermissionDenied | Code::NotFound);
    (!never).then(|| {
        format!(
            "problems are not shown, because {}: see `rswarm status`",
            one_line(status.message())
        )
    })
}

/// Prints the problems of a service as `status` does. Returns whether there are any.
pub(super) async fn show_of_service(client: &Client, name: &str) -> bool {
    let all = list_beside(client, None).await;
    let own = all
        .iter()
        .filter(|problem| problems::worst_of(std::slice::from_ref(problem), "service", name).is_some());
    let text = String::from_iter(own.map(paragraph));
    if !text.is_empty() {
        render::text(&escape(&format!("{}\n", text.trim_start())));
    }
    !text.is_empty()
}

/// Warns of the problems that a stack has although its deploy has succeeded.
pub(super) async fn warn_of_stack(client: &Client, stack: &str) {
    for problem in list_beside(client, Some(stack)).await.iter().take(NAMED_MAX) {
        render::warn(&format!(
            "{}: see `rswarm status {stack}`",
            one_line(&problem.summary)
        ));
    }
}

fn exit_code(all: &[ClusterProblem]) -> u8 {
    all.iter()
        .map(|problem| 1 + u8::from(problem.is_critical))
        .max()
        .unwrap_or(0)
}

/// The line that monitors show.
fn headline(all: &[ClusterProblem]) -> String {
    let Some(worst) = all.first() else {
        return "OK: no problems\n".into();
    };
    let more = match all.len() - 1 {
        0 => String::new(),
        1 => " (and 1 more problem)".into(),
        more => format!(" (and {more} more problems)"),
    };
    format!(
        "{}: {}{more}\n",
        severity(worst).to_uppercase(),
        one_line(&worst.summary)
    )
}

fn paragraph(problem: &ClusterProblem) -> String {
    let began = match problem.since_ms {
        0 => String::new(),
        ms => time::ago(ms).to_lowercase(),
    };
    let others = problem
        .affected
        .iter()
        .filter(|object| object.name != problem.subject);
    let mut names = others.map(|object| format!("{} {}", object.kind, object.name));
    let named: Vec<String> = names.by_ref().take(NAMED_MAX).collect();
    let more = u32::try_from(names.count())
        .unwrap_or(u32::MAX)
        .saturating_add(problem.omitted);
    let silence = match problem.silenced_until_ms {
        0 => String::new(),
        ms => format!(
            "until {}, for {}",
            time::shown(ms),
            problem.silenced_for.join(", ")
        ),
    };
    let mut text = format!("\n{:<11}{}\n", severity(problem), one_line(&problem.summary));
    for (label, value) in [
        ("Began:", &began),
        ("Cause:", &problem.cause),
        ("Affects:", &words::names(named, more)),
        ("Silence:", &silence),
        ("Run:", &problem.command),
    ] {
        if !value.is_empty() {
            text.push_str(&format!("  {label:<9}{}\n", one_line(value)));
        }
    }
    text
}

fn row(problem: &ClusterProblem) -> Value {
    let affected: Vec<Value> = (problem.affected.iter())
        .map(|object| json!({"Kind": object.kind, "Name": object.name, "Stack": object.stack}))
        .collect();
    json!({
        "Kind": problem.kind,
        "Subject": problem.subject,
        "Severity": severity(problem),
        "Summary": problem.summary,
        "Cause": problem.cause,
        "Since": (problem.since_ms > 0).then(|| time::shown(problem.since_ms)),
        "Affected": affected,
        "MoreAffected": problem.omitted,
        "Command": problem.command,
        "SilencedFor": problem.silenced_for,
        "SilencedUntil": (problem.silenced_until_ms > 0).then(|| time::shown(problem.silenced_until_ms)),
    })
}

#[cfg(test)]
mod tests {
    use proto::types::AffectedObject;

    use super::*;

    fn lost_host(is_critical: bool) -> ClusterProblem {
        let object = |kind: &str, name: &str| AffectedObject {
            kind: kind.into(),
            name: name.into(),
            ..AffectedObject::default()
        };
        ClusterProblem {
            is_critical,
            subject: "h3".into(),
            summary: "Node h3\nis down".into(),
            affected: vec![object("node", "h3"), object("service", "db")],
            omitted: 2,
            command: "rswarm node ps h3".into(),
            ..ClusterProblem::default()
        }
    }

    #[test]
    fn unknown_problems_are_not_taken_for_none() {
        for (status, warns) in [
            (Status::deadline_exceeded("the leader is slow"), true),
            (Status::unavailable("the leader has changed"), true),
            (Status::permission_denied(""), false),
        ] {
            assert_eq!(why_unknown(&status).is_some(), warns, "{status}");
        }
    }

    #[test]
    fn the_first_line_and_the_exit_code_follow_the_most_severe_problem() {
        for (all, code, line) in [
            (vec![], 0, "OK: no problems\n"),
            (vec![lost_host(false)], 1, "WARNING: Node h3 is down\n"),
            (
                vec![lost_host(true), lost_host(false)],
                2,
                "CRITICAL: Node h3 is down (and 1 more problem)\n",
            ),
        ] {
            assert_eq!((exit_code(&all), headline(&all).as_str()), (code, line));
        }
    }

    #[test]
    fn a_paragraph_has_no_empty_field() {
        assert_eq!(
            paragraph(&lost_host(true)),
            "\ncritical   Node h3 is down\n  Affects: service db and 2 more\n  Run:     rswarm node ps h3\n"
        );
    }
}
