//! Waits for the end of the containers of a project, with which `up --foreground` and `logs --follow` end.

use std::time::Duration;

use client::stack;
use model::object::Service;
use model::spec::{RestartCondition, ServiceMode};

use crate::client::{Client, Fail};

/// Time between two looks at the services.
pub(super) const POLL: Duration = Duration::from_secs(1);
/// Number of looks in a row that must find the end. A slot is empty for a moment before a restart.
const LOOKS_AT_END: u32 = 3;

/// Waits until these services, or else all, are stopped, removed or done. Silent managers prove no end, and systemd would stop the project after it.
pub(super) async fn until_ended(client: &Client, project: &str, services: Option<&[String]>) {
    let mut looks = 0;
    while looks < LOOKS_AT_END {
        tokio::time::sleep(POLL).await;
        let is_over = matches!(have_ended(client, project, services).await, Ok(true));
        looks = if is_over { looks + 1 } else { 0 };
    }
}

async fn have_ended(client: &Client, project: &str, services: Option<&[String]>) -> Result<bool, Fail> {
    let mut present = stack::services_on_manager(client, project).await?;
    present.retain(|own| services.is_none_or(|names| names.contains(&own.spec.name)));
    if present.iter().any(|own| always_returns(own)) {
        return Ok(false);
    }
    for service in present {
        let tasks = client.tasks(&[format!("service={}", service.id)]).await?;
        if tasks.iter().any(|task| !task.status.state.is_terminal()) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether a service gets another task, however its last one has ended.
fn always_returns(service: &Service) -> bool {
    let spec = &service.spec;
    let restarts = service.job.is_none() && spec.task.restart.condition == RestartCondition::Any;
    !service.is_stopped
        && spec.mode != (ServiceMode::Replicated { replicas: 0 })
        && (restarts || spec.schedule.is_some())
}
