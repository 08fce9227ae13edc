//! Waits for the end of an atomic deploy, and for its way back. The leader makes all decisions.

use std::time::Duration;

use client::stack::{results, wait_for_result};
use model::object::{DeployRecord, DeployResult};
use tokio::time::sleep;

use crate::client::{Client, Fail};
use crate::progress::{FAILED, INTERRUPTED, ROLLED_BACK, TIMED_OUT};
use crate::render;

/// Time between two questions for the decision of the leader.
const ASK_EVERY: Duration = Duration::from_millis(250);
/// Time in which the wait for the services can show the failed task and its log.
const EXPLANATION_MAX: Duration = Duration::from_secs(2);

/// Waits until the leader has decided about the way back, or the deploy waits for a user. After the command's own time, it waits
/// only for a leader that has a limit too.
async fn decided(
    client: &Client,
    (stack, revision): (&str, u64),
    is_late: bool,
) -> Result<Option<DeployRecord>, Fail> {
    let goes_on = |r: &DeployRecord| {
        r.may_go_back
            && !matches!(r.result, DeployResult::Paused | DeployResult::Succeeded)
            && (!is_late || r.time_limit.is_some() || r.is_failed_atomic())
    };
    loop {
        let all = results(client, stack).await?;
        let record = all.into_iter().find(|record| record.revision == revision);
        if !record.as_ref().is_some_and(goes_on) {
            return Ok(record);
        }
        sleep(ASK_EVERY).await;
    }
}

/// Runs `services`, the wait for the services of a deploy, and returns the exit code. `limit` is the longest wait for the way back.
pub(super) async fn follow(
    client: &Client,
    deploy: (&str, u64),
    limit: Option<Duration>,
    services: impl Future<Output = Result<u8, Fail>>,
) -> Result<u8, Fail> {
    let is_lost = |r: &DeployRecord| r.is_failed_atomic() || r.result == DeployResult::Superseded;
    let lost = async {
        decided(client, deploy, false).await.ok()?.filter(is_lost)?;
        sleep(EXPLANATION_MAX).await;
        Some(())
    };
    // An error waits too: the rollback may have removed a service.
    let seen = tokio::select! {
        code = services => code,
        Some(()) = lost => Ok(FAILED),
    };
    if matches!(seen, Ok(INTERRUPTED)) {
        return seen;
    }
    let end = async {
        let is_late = matches!(seen, Ok(TIMED_OUT));
        match decided(client, deploy, is_late).await? {
            Some(record) if is_lost(&record) => way_back(client, deploy.0, &record, limit).await,
            Some(record) if !matches!(seen, Ok(0)) => {
                render::progress(&format!(
                    "Nothing was taken back, because the result of revision {} is `{}`",
                    record.revision,
                    record.result.as_str()
                ));
                seen
            }
            _ => seen,
        }
    };
    tokio::select! {
        code = end => code,
        _ = tokio::signal::ctrl_c() => Ok(INTERRUPTED),
    }
}

async fn way_back(
    client: &Client,
    stack: &str,
    record: &DeployRecord,
    limit: Option<Duration>,
) -> Result<u8, Fail> {
    let (revision, result, cause) = (record.revision, record.result.as_str(), &record.cause);
    render::progress(&format!(
        "Revision {revision} of stack {stack} has ended as {result}: {cause}"
    ));
    if record.result != DeployResult::RolledBack {
        return Ok(FAILED);
    }
    for &number in &record.way_back {
        render::progress(&format!("Waiting for the rollback, revision {number}"));
        let has_ended = |r: &DeployRecord| r.result != DeployResult::Running;
        let back = wait_for_result(client, stack, number, limit.unwrap_or(Duration::MAX), has_ended).await?;
        let Some(back) = back else { continue };
        let (code, text) = match back.result {
            DeployResult::Succeeded => continue,
            DeployResult::Superseded if record.way_back.last() != Some(&number) => continue,
            DeployResult::Superseded => (
                FAILED,
                format!("was superseded by a later change ({})", back.cause),
            ),
            DeployResult::Running => (TIMED_OUT, "goes on in the background".to_owned()),
            _ => (FAILED, format!("has not succeeded either ({})", back.cause)),
        };
        render::progress(&format!(
            "The rollback {text}: see `rswarm stack ps {stack}` and `rswarm stack history {stack}`"
        ));
        return Ok(code);
    }
    render::progress(&format!("The rollback of stack {stack} has succeeded"));
    Ok(ROLLED_BACK)
}
