//! Reads the results that the leader gives to the revisions of a stack, and waits for one.

use std::time::{Duration, Instant};

use model::object::{DeployRecord, Object};
use proto::control::GetRequest;
use proto::types::Kind;
use tonic::Code;

use crate::calls::{CallError, Client, OUTAGE_MAX, may_pass};

/// The first pause between two reads. Each further one is twice as long.
const PAUSE_MIN: Duration = Duration::from_millis(5);
/// The longest pause between two reads.
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// Returns the results of a stack, oldest first. An unknown stack has none.
///
/// # Errors
/// The call is refused, or no leader answers for [`OUTAGE_MAX`].
pub async fn results<E: CallError>(client: &Client<E>, stack: &str) -> Result<Vec<DeployRecord>, E> {
    let began = Instant::now();
    loop {
        let request = GetRequest {
            kind: Kind::Stack.into(),
            reference: stack.to_owned(),
        };
        let reply = client.control().get(request).await;
        match &reply {
            Err(status) if status.code() == Code::NotFound => return Ok(Vec::new()),
            Err(status) if may_pass(status) && began.elapsed() < OUTAGE_MAX => {
                tokio::time::sleep(PAUSE_MAX).await;
            }
            _ => {
                return Ok(match Object::try_from(client.reply(reply).await?)? {
                    Object::Stack(stack) => stack.results.clone(),
                    _ => Vec::new(),
                });
            }
        }
    }
}

/// Waits until the result of a revision is final, or `is_enough`, or until `limit` is over. Returns the last record that was read;
/// `None` if the revision has none.
///
/// # Errors
/// As for [`results`].
pub async fn wait_for_result<E: CallError>(
    client: &Client<E>,
    stack: &str,
    revision: u64,
    limit: Duration,
    is_enough: impl Fn(&DeployRecord) -> bool,
) -> Result<Option<DeployRecord>, E> {
    let (began, mut pause) = (Instant::now(), PAUSE_MIN);
    loop {
        let rest = limit.saturating_sub(began.elapsed()).saturating_add(PAUSE_MAX);
        let Ok(all) = tokio::time::timeout(rest, results(client, stack)).await else {
            let text = format!(
                "no leader has answered in time: `rswarm stack history {stack}` shows the result later"
            );
            return Err(tonic::Status::unavailable(text).into());
        };
        let record = all?.into_iter().find(|record| record.revision == revision);
        if began.elapsed() >= limit || record.as_ref().is_none_or(|own| !own.is_open() || is_enough(own)) {
            return Ok(record);
        }
        tokio::time::sleep(pause).await;
        pause = PAUSE_MAX.min(pause * 2);
    }
}
