//! Prints how a change has ended without a success: which version serves, the cause with its log, and the next command.

use std::time::Duration;

use model::object::Object;
use proto::control::{AwaitResultReply, Outcome, ServiceOutcome};
use proto::types::Kind;

use super::board::Board;
use super::display::ProgressOutput;
use super::exit_code::{self, TIMED_OUT};
use crate::client::Client;
use crate::render::one_line;

/// Maximum number of services whose causes and logs are shown. More would push the first cause off the screen.
const CAUSES_MAX: usize = 5;
/// Longest wait for the lines of a log. The node of the task may be the cause of the failure.
const LOG_LIMIT: Duration = Duration::from_secs(5);

/// Prints the end of a wait, and returns the exit code. `report` is empty if no leader has answered after `--timeout`.
pub(super) async fn tell(client: &Client, board: &Board<'_>, report: &AwaitResultReply) -> u8 {
    board.end();
    if report.outcome() == Outcome::Succeeded {
        return 0;
    }
    let line = |label: &str, text: &str| board.output.warn(&format!("{label:8} {}", one_line(text)));
    if report.next.is_empty() {
        line(
            "Cause:",
            "the time is over, and no leader has answered; the change is stored, and its result is not known",
        );
        line("Next:", "`rswarm status` shows the state of the cluster");
        return TIMED_OUT;
    }
    if !report.serving.is_empty() {
        line("Serving:", &report.serving);
    }
    let cause_of = |own: &ServiceOutcome| match board.followed(&own.id) {
        Some(service) if own.outcome() == Outcome::Running && report.outcome() == Outcome::Running => {
            format!(
                "service {} did not converge in time{}; it goes on in the background",
                service.name(),
                service.reason()
            )
        }
        _ => own.text.clone(),
    };
    let behind = report
        .services
        .iter()
        .filter(|own| own.outcome() != Outcome::Succeeded);
    let behind = Vec::from_iter(
        behind
            .map(|own| (own, cause_of(own)))
            .filter(|(_, text)| !text.is_empty()),
    );
    for (own, text) in behind.iter().take(CAUSES_MAX) {
        line("Cause:", text);
        print_last_lines(client, board.output, &own.task).await;
    }
    if behind.len() > CAUSES_MAX {
        line(
            "Cause:",
            &format!("{} more services have not converged", behind.len() - CAUSES_MAX),
        );
    }
    report.causes.iter().for_each(|text| line("Cause:", text));
    line("Next:", &report.next);
    exit_code::of(report.outcome())
}

async fn print_last_lines(client: &Client, output: &ProgressOutput, task: &str) {
    if task.is_empty() {
        return;
    }
    // The managers may have removed the task meanwhile. The failure itself has been shown.
    let Ok(Ok(Object::Task(task))) = tokio::time::timeout(LOG_LIMIT, client.get(Kind::Task, task)).await
    else {
        return;
    };
    let mut subject = task.service_name.clone();
    let (lines, warning) =
        match tokio::time::timeout(LOG_LIMIT, client::stack::last_lines(client, &task)).await {
            Ok(Ok(last)) => {
                if !last.companion.is_empty() {
                    subject = format!("--container {} {subject}", last.companion);
                }
                (last.lines, last.warning)
            }
            Ok(Err(error)) => (Vec::new(), Some(error.message)),
            Err(_) => (
                Vec::new(),
                Some(format!(
                    "its node has not sent them within {} s",
                    LOG_LIMIT.as_secs()
                )),
            ),
        };
    let name = task.name();
    if !lines.is_empty() {
        output.warn(&format!(
            "         The last lines of {name} (`rswarm service logs {subject}` has all):"
        ));
    }
    for line in lines {
        output.warn(&format!(
            "         | {}",
            String::from_utf8_lossy(&line).trim_end()
        ));
    }
    if let Some(why) = warning {
        output.warn(&format!("         Log lines of {name} are missing: {why}"));
    }
}
