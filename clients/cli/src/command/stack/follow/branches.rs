//! Shows what has become of the branches that a parent follows.

use std::time::{Duration, Instant};

use client::stack::wait_for_result;
use model::object::{DeployRecord, DeployResult, Follow};
use serde_json::Value;

use super::{ASK_EVERY, ELECTION_MAX, FollowName, read, short, state_of};
use crate::client::{Client, Fail};
use crate::render;

fn skipped(parent: &Follow) -> impl Iterator<Item = String> {
    let all = parent.skipped.iter();
    all.map(|(branch, cause)| format!("the branch {} has no stack: {cause}", branch.escape_debug()))
}

/// The row of a record, and one for each of its branches that has no stack.
pub(super) fn with_skipped(record: &Follow, row: Value) -> Vec<Value> {
    let mut rows = vec![row];
    for cause in skipped(record) {
        let mut row = rows[0].clone();
        row["Kind"] = "branch".into();
        row["State"] = "failed".into();
        row["Cause"] = cause.into();
        rows.push(row);
    }
    rows
}

fn has_answer(child: &Follow) -> bool {
    let has_result = !child.deployed.is_empty() || child.failure.is_some() || !child.poll_error.is_empty();
    !child.paused.is_empty() || (has_result && !child.is_asked())
}

/// Waits until the poll of each child has a result, also across a change of the leader.
async fn children(client: &Client, parent: &str) -> Result<Vec<Follow>, Fail> {
    let mut heard = Instant::now();
    loop {
        match read(client, &FollowName::default()).await {
            Ok(all) => {
                let mut all = Vec::from_iter(all.into_iter().map(|(record, ..)| record));
                all.retain(|record| record.parent.as_deref() == Some(parent));
                if all.iter().all(has_answer) {
                    return Ok(all);
                }
                heard = Instant::now();
            }
            Err(error) if error.code == Some(tonic::Code::Unavailable) && heard.elapsed() < ELECTION_MAX => {}
            Err(error) => return Err(error),
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}

/// Waits for the rollout of a child, and returns why it does not run its newest commit.
async fn failure_of(client: &Client, child: &Follow) -> Result<Option<String>, Fail> {
    let (state, cause) = state_of(child, &[]);
    if !cause.is_empty() {
        return Ok(Some(format!("{state}: {cause}")));
    }
    let has_stopped = |own: &DeployRecord| own.result != DeployResult::Running;
    let last = wait_for_result(client, &child.name, child.revision, Duration::MAX, has_stopped).await?;
    let failed = last.filter(|own| !matches!(own.result, DeployResult::Succeeded | DeployResult::Superseded));
    Ok(failed.map(|own| format!("rollout {}: {}", own.result.as_str(), own.cause)))
}

/// Waits for the stacks of all branches. It fails if one of them does, or if a branch has got none.
pub(super) async fn show_results(client: &Client, parent: &Follow) -> Result<(), Fail> {
    let (all, mut failures) = (
        children(client, &parent.name).await?,
        Vec::from_iter(skipped(parent)),
    );
    for child in &all {
        let subject = child.subject();
        if !child.paused.is_empty() {
            render::line(format!("{subject} is paused: {}", child.paused));
        } else if let Some(why) = failure_of(client, child).await? {
            failures.push(format!("{subject}: {why}"));
        } else {
            for text in &child.warnings {
                render::warn(&format!("{subject}: {text}"));
            }
            render::line(format!("{subject} has commit {}", short(&child.deployed)));
        }
    }
    if !failures.is_empty() {
        return Err(Fail::new(format!(
            "not all branches are deployed, and the following stays (`{}` tries again)\n{}",
            parent.command("poll"),
            failures.join("\n")
        )));
    }
    if all.is_empty() {
        render::line(format!("No branch of {} matches", parent.source()));
    }
    Ok(())
}
