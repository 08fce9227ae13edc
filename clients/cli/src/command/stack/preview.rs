//! `stack diff`, `--dry-run` and `stack plan`: ask the leader what a change would do, and print its answer.

mod survival;
#[cfg(test)]
mod tests;

use client::stack::ShownPlan;
use proto::control::plan_stack_request::Subject;
use proto::control::{DeployStackRequest, PlanStackRequest, RollbackStackRequest, StackPlan};

use crate::client::{Client, Fail};
use crate::render;

/// The exit code of a preview that shows changes, or risks.
pub(crate) const CHANGES: u8 = 5;

// Options of the commands that change a stack, to see the change first.
#[derive(clap::Args, Default)]
pub(crate) struct PreviewArgs {
    /// Show what would change, and change nothing. Exit code 0: nothing to do; 5: changes
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Go on only if the change is the one that a dry run has shown with this plan ID
    #[arg(long, value_name = "NUMBER", conflicts_with = "dry_run")]
    pub(crate) check_index: Option<u64>,
    /// Format the output of --dry-run [default: text]
    #[arg(long, value_name = "FORMAT", value_enum, requires = "dry_run")]
    format: Option<Format>,
}

impl PreviewArgs {
    /// The form of the dry run's output.
    pub(crate) fn output(&self) -> Output {
        Output { format: self.format }
    }
}

// The form of a preview.
#[derive(clap::Args, Clone, Copy)]
pub(crate) struct Output {
    /// Format output [default: text]
    #[arg(long, value_name = "FORMAT", value_enum)]
    format: Option<Format>,
}

impl Output {
    /// Whether the user asked for JSON.
    pub(crate) fn is_json(self) -> bool {
        matches!(self.format, Some(Format::Json))
    }

    /// Prints the one of two forms that the user asked for.
    fn print(self, lines: impl FnOnce() -> Vec<String>, json: impl FnOnce() -> serde_json::Value) {
        if self.is_json() {
            render::line(json().to_string());
        } else {
            // A line end in a value must not look like a further line of the plan.
            let lines = lines().into_iter();
            lines.for_each(|line| render::line(line.replace('\n', "\\n")));
        }
    }
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Format {
    Text,
    Json,
}

// Options of `stack plan`.
#[derive(clap::Args)]
pub(crate) struct SurviveArgs {
    /// Check the loss of any one host (1-node), or of all hosts with the same value of a label (node.labels.NAME)
    #[arg(long, value_name = "LOSS", value_parser = label_of_loss, default_value = "1-node")]
    survive: String,
    #[command(flatten)]
    output: Output,
}

/// Returns the label whose nodes are lost together; empty: single nodes.
fn label_of_loss(text: &str) -> Result<String, String> {
    let mut names = ["node.labels.", "engine.labels."].into_iter();
    match text {
        "1-node" => Ok(String::new()),
        label if names.any(|start| label.strip_prefix(start).is_some_and(|name| !name.is_empty())) => {
            Ok(label.into())
        }
        _ => Err("write 1-node, or a label such as node.labels.zone".into()),
    }
}

/// Shows what a deploy would do. Returns the exit code.
pub(crate) async fn deploy(
    client: &Client,
    request: DeployStackRequest,
    output: &Output,
) -> Result<u8, Fail> {
    let built = request.built.clone();
    let plan = plan(client, Subject::Deploy(request), None).await?;
    show(plan, built, *output)
}

/// Shows what a rollback would do. Returns the exit code.
pub(crate) async fn rollback(
    client: &Client,
    request: RollbackStackRequest,
    output: &Output,
) -> Result<u8, Fail> {
    let plan = plan(client, Subject::Rollback(request), None).await?;
    show(plan, Vec::new(), *output)
}

/// Shows which services would not survive the loss of a host. Returns the exit code.
pub(crate) async fn survive(client: &Client, subject: Subject, args: &SurviveArgs) -> Result<u8, Fail> {
    let plan = plan(client, subject, Some(args.survive.clone())).await?;
    survival::show(&plan, &args.survive, args.output)
}

async fn plan(client: &Client, subject: Subject, survive: Option<String>) -> Result<StackPlan, Fail> {
    let request = PlanStackRequest {
        subject: Some(subject),
        survive,
    };
    let plan = client.control().plan_stack(request).await?.into_inner();
    (plan.warnings.iter()).for_each(|warning| render::warn(warning));
    Ok(plan)
}

/// Prints a plan, and returns the exit code.
fn show(plan: StackPlan, built: Vec<String>, output: Output) -> Result<u8, Fail> {
    let shown = ShownPlan::new::<Fail>(plan, built)?;
    output.print(|| shown.lines(), || shown.json());
    Ok(if shown.has_changes() { CHANGES } else { 0 })
}
