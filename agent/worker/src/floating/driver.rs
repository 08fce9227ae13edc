//! Runs the driver of the floating address: a program that asks a cloud to lead the address to this host.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use agent_core::floating::DriverProgress;
use model::NodeId;
use serde_json::json;
use tokio::process::Command;
use tokio::task::JoinSet;

use super::order::KeeperOrder;
use crate::driver_program;

/// Longest run of a driver. Clouds move an address within seconds.
const RUN_MAX: Duration = Duration::from_secs(30);
/// A failure is shown for this time, also after another node has taken the address.
const SHOWN_FOR: Duration = Duration::from_secs(600);

/// The present run of the driver, and its last failure.
#[derive(Default)]
pub(super) struct FloatingDriver {
    /// At most one. Dropping the set ends it.
    runs: JoinSet<Result<(), String>>,
    failure: Option<(Instant, String)>,
    /// Whether the last run since [`Self::stop`] has succeeded.
    pub(super) has_succeeded: bool,
}

impl FloatingDriver {
    pub(super) fn start(&mut self, order: &KeeperOrder) {
        self.runs.spawn(run(order.clone()));
    }

    pub(super) fn stop(&mut self) {
        self.runs = JoinSet::new();
        self.has_succeeded = false;
    }

    /// What has happened since the last call.
    pub(super) fn progress(&mut self) -> DriverProgress {
        let ended = self.runs.try_join_next();
        match ended.map(|joined| joined.unwrap_or_else(|panic| Err(panic.to_string()))) {
            None if self.runs.is_empty() => DriverProgress::Idle,
            None => DriverProgress::Running,
            Some(Ok(())) => {
                self.failure = None;
                self.has_succeeded = true;
                DriverProgress::Succeeded
            }
            Some(Err(why)) => {
                self.failure = Some((Instant::now(), why));
                self.has_succeeded = false;
                DriverProgress::Failed
            }
        }
    }

    pub(super) fn problem(&self) -> Option<String> {
        let (at, why) = self.failure.as_ref()?;
        (at.elapsed() < SHOWN_FOR).then(|| why.clone())
    }
}

pub(super) fn find(order: &KeeperOrder) -> Result<PathBuf, String> {
    driver_program::find("floating driver", &order.folders.drivers, &order.driver)
        .map_err(|why| format!("the driver {} {why}", order.driver))
}

pub(super) async fn run(order: KeeperOrder) -> Result<(), String> {
    let address = order.address.addr().to_string();
    let own = order
        .own_address
        .map(|at| at.ip().to_string())
        .unwrap_or_default();
    let mut command = Command::new(find(&order)?);
    command
        .env("RSWARM_FLOATING_ADDRESS", &address)
        .env("RSWARM_NODE", &order.hostname)
        .env("RSWARM_NODE_ADDRESS", &own);
    let request = json!({
        "address": address,
        "node": {"id": NodeId(order.own).to_string(), "hostname": order.hostname, "address": own},
    });
    let input = format!("{request}\n");
    let output = driver_program::run(command, &input, RUN_MAX).await;
    match output.failure {
        Some(why) => Err(format!(
            "the driver {} {why}{}",
            order.driver,
            driver_program::quote(&output.stderr, &[])
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_driver_learns_the_address_and_its_failure_is_quoted() {
        let folder = tempfile::tempdir().unwrap();
        // Another process writes the file. A file that this one has open for writing during a fork could not be run.
        let script = "#!/bin/sh\necho $RSWARM_FLOATING_ADDRESS for $RSWARM_NODE >&2; grep -q h1";
        let mut install = Command::new("sh");
        install
            .args(["-c", "echo \"$0\" >d; chmod +x d", script])
            .current_dir(&folder);
        assert!(install.status().await.unwrap().success());
        for (driver, hostname, wanted) in [
            ("d", "h1", ""),
            (
                "d",
                "h2",
                "the driver d failed (exit status: 1): 192.0.2.10 for h2",
            ),
            ("e", "h1", "the driver e is not installed"),
        ] {
            let mut order = KeeperOrder {
                address: "192.0.2.10/24".parse().unwrap(),
                driver: driver.into(),
                hostname: hostname.into(),
                ..KeeperOrder::default()
            };
            order.folders.drivers = folder.path().into();
            let said = run(order).await.err().unwrap_or_default();
            assert!(
                said.starts_with(wanted) && said.is_empty() == wanted.is_empty(),
                "{said}"
            );
        }
    }
}
