//! Ends the job of `up --exit-code-from` and the other services of that command together.

use std::time::Duration;

use client::stack;
use model::Timestamp;
use model::object::Task;
use model::spec::RestartCondition;
use model::task_state::TaskState;
use proto::types::Kind;

use super::lifecycle::warn;
use crate::client::{Client, Fail};
use crate::progress::INTERRUPTED;
use crate::render;

/// Time between two looks at the tasks.
const POLL: Duration = Duration::from_millis(500);

/// What belongs to a job that runs in place of its service.
pub(super) struct StandIn {
    /// The names of the other services of the command.
    pub(super) others: Vec<String>,
    /// The `-t` of the command.
    pub(super) timeout: Option<Duration>,
}

impl StandIn {
    /// Waits for the `end` of the job, and stops the other services after any result.
    pub(super) async fn accompany(
        &self,
        client: &Client,
        job: &str,
        end: impl Future<Output = Result<u8, Fail>>,
    ) -> Result<u8, Fail> {
        let watch = async {
            if let Err(error) = self.abort_at_failure(client, job).await {
                render::warn(&format!(
                    "a failure of another service does not stop {job}: {}",
                    error.message
                ));
            }
            std::future::pending().await
        };
        let mut result = tokio::select! {
            result = end => result,
            never = watch => never,
        };
        if matches!(result, Ok(INTERRUPTED)) {
            render::progress(&format!("Removing job {job}"));
            result = client
                .remove(Kind::Service, job.to_owned(), false)
                .await
                .and(result);
        }
        let stopped = stack::stop_with(client, &self.others, "", self.timeout).await;
        let code = result?;
        warn(&stopped?);
        Ok(code)
    }

    /// Stops the running job when a container of another service fails.
    async fn abort_at_failure(&self, client: &Client, job: &str) -> Result<(), Fail> {
        let own = client.service(job).await?;
        let mut filters = vec![format!("service={}", own.id)];
        for name in &self.others {
            filters.push(format!("service={}", client.service(name).await?.id));
        }
        loop {
            tokio::time::sleep(POLL).await;
            let (of_job, tasks): (Vec<_>, Vec<_>) = client
                .tasks(&filters)
                .await?
                .into_iter()
                .partition(|t| t.service == own.id);
            let Some(started) = of_job
                .iter()
                .filter(|t| t.is_running())
                .find_map(|t| t.running_at)
            else {
                continue;
            };
            if let Some(task) = tasks.iter().find(|t| has_failed(t, own.meta.created_at, started)) {
                render::progress(&format!(
                    "Aborting, because a container of {} has failed",
                    task.name()
                ));
                warn(&stack::stop_with(client, &[job.to_owned()], "", self.timeout).await?);
                return Ok(());
            }
        }
    }
}

/// Whether a task has failed since the job has `started`, or for good since it was `created`.
fn has_failed(task: &Task, created: Timestamp, started: Timestamp) -> bool {
    let is_final = task.spec.restart.condition == RestartCondition::None;
    let since = if is_final { created } else { started };
    (task.status.state == TaskState::Failed && task.over_at() >= since)
        || task.crashed_at >= Some(started)
        || (task.failed_sidecar().is_some() && task.meta.updated_at >= started)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use client::calls::Services;
    use parking_lot::Mutex;
    use tonic::codegen::http::Request;

    use super::*;

    #[tokio::test]
    async fn the_other_services_are_stopped_although_the_job_cannot_be_removed() {
        let calls = Arc::new(Mutex::new(Vec::new()));
        let seen = calls.clone();
        let daemon = tower::service_fn(move |call: Request<_>| {
            seen.lock().push(call.uri().path().to_owned());
            async { Ok(tonic::Status::internal("broken").into_http()) }
        });
        let stand_in = StandIn {
            others: vec!["shop_db".into()],
            timeout: None,
        };
        let client = Client::inside(Services::new(daemon), None);
        let ended = stand_in.accompany(&client, "shop_test", async { Ok(INTERRUPTED) });
        assert!(ended.await.is_err());
        // A stop begins with a look at its services.
        let calls = calls.lock();
        let mut later = calls.iter().skip_while(|call| !call.ends_with("/Remove"));
        assert!(later.any(|call| call.ends_with("/Get")), "{calls:?}");
    }
}
