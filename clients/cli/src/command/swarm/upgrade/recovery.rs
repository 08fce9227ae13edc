//! Waits until a host is well after the restart of its daemon. The host must show the effects that it had before.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::ServiceId;
use model::task_state::TaskState;
use model::units::format_duration;
use proto::control::{UnlockKeyRequest, UnlockRequest};
use proto::host::ListContainersRequest;
use tokio::time::{Instant, sleep, timeout_at};

use super::host::Host;
use super::order::takes_part;
use crate::client::{Client, Fail};
use crate::command::swarm::install::PAUSE;

/// Time without a daemon after which none is expected any more.
const ABSENT_MAX: Duration = Duration::from_secs(10);
/// Number of new processes at which the daemon counts as ending again and again.
const STARTS_MAX: usize = 3;

/// The running containers of a host: their IDs and processes.
type Containers = BTreeSet<(String, u32)>;

/// What a host did before its restart, and what it needs to do that again.
pub(super) struct Recovery<'a> {
    client: &'a Client,
    host: &'a Host,
    containers: Containers,
    /// The number of running tasks of each service that had one on the host. Jobs are left out.
    running: BTreeMap<ServiceId, u64>,
    /// The number of nodes that did not reach the host over the data plane.
    unreached: usize,
    /// The index of the log that a manager must reach.
    index: u64,
    /// The unlock key and the former ones; empty if managers are not locked.
    keys: Vec<String>,
}

/// Asks the host through the managers, so that an answer also proves its port and its certificate.
async fn containers(client: &Client, host: &Host) -> Result<Containers, Fail> {
    let mut there = client.host_of(Some(host.node.id));
    let listed = there.list_containers(ListContainersRequest::default()).await?;
    Ok((listed.into_inner().containers.into_iter())
        .map(|c| (c.id, c.pid))
        .collect())
}

impl<'a> Recovery<'a> {
    /// Notes the state before the restart.
    pub(super) async fn expect(client: &'a Client, host: &'a Host) -> Result<Self, Fail> {
        let id = host.node.id;
        let tasks = client.tasks(&[format!("node={id}")]).await?;
        let here = tasks
            .iter()
            .filter(|task| task.status.state == TaskState::Running);
        let here = BTreeSet::from_iter(here.map(|task| task.service));
        let services = client.services(&[]).await?.into_iter();
        let services =
            services.filter(|(service, ..)| here.contains(&service.id) && !service.spec.mode.is_job());
        let nodes = client.nodes(&[format!("id={id}")]).await?;
        let keys = client
            .control()
            .unlock_key(UnlockKeyRequest {})
            .await?
            .into_inner();
        let keys = std::iter::once(keys.key).chain(keys.former);
        Ok(Self {
            client,
            host,
            containers: containers(client, host).await?,
            running: services
                .map(|(service, status, _)| (service.id, status.running))
                .collect(),
            unreached: nodes.first().map_or(0, |(node, _)| node.status.unreached.len()),
            index: client.info().await?.index,
            keys: keys.filter(|key| !key.is_empty()).collect(),
        })
    }

    /// Waits until a daemon other than the process `ended` has been well for the time `monitor`, which must begin within `limit`.
    /// Returns a sentence about the host.
    ///
    /// # Errors
    /// The last reason why the host was not well.
    pub(super) async fn wait(
        &self,
        ended: Option<&str>,
        limit: Duration,
        monitor: Duration,
    ) -> Result<String, Fail> {
        let deadline = Instant::now() + limit + monitor;
        let (mut started, mut seen_at) = (BTreeSet::new(), Instant::now());
        let (mut well_since, mut why) = (None::<Instant>, Fail::new("its daemon does not answer"));
        while let Ok(process) = timeout_at(deadline, self.host.process()).await {
            let look = match process {
                Ok(None) if seen_at.elapsed() > ABSENT_MAX => return Err(Fail::new("its daemon has ended")),
                Ok(None) => Err(Fail::new("its daemon does not run")),
                Ok(Some(pid)) if Some(pid.as_str()) == ended => {
                    seen_at = Instant::now();
                    Err(Fail::new("its daemon has not restarted"))
                }
                Ok(Some(pid)) => {
                    if started.insert(pid) {
                        well_since = None;
                    }
                    if started.len() >= STARTS_MAX {
                        return Err(Fail::new("its daemon ends again and again"));
                    }
                    let Ok(look) = timeout_at(deadline, self.look()).await else {
                        break;
                    };
                    seen_at = Instant::now();
                    look
                }
                Err(error) => Err(error),
            };
            match look {
                Ok(summary) if well_since.get_or_insert_with(Instant::now).elapsed() >= monitor => {
                    match timeout_at(deadline, self.check_services()).await {
                        Ok(Ok(())) => return Ok(summary),
                        Ok(Err(error)) => why = error,
                        Err(_) => break,
                    }
                }
                Ok(_) => {}
                Err(error) => (well_since, why) = (None, error),
            }
            sleep(PAUSE).await;
        }
        Err(Fail::new(format!(
            "after {}, {}",
            format_duration(limit),
            why.message
        )))
    }

    /// Unlocks the daemon if it needs that, and checks that it works as a node.
    async fn look(&self) -> Result<String, Fail> {
        let (daemon, id) = (self.host.daemon(self.client), self.host.node.id);
        let info = (daemon.info().await).map_err(|_| Fail::new("its daemon does not answer"))?;
        if info.locked {
            for key in self.keys.iter().cloned() {
                if daemon.control().unlock(UnlockRequest { key }).await.is_ok() {
                    break;
                }
            }
            return Err(Fail::new("it is locked: run `rswarm swarm unlock` there"));
        }
        if info.node_id != id.to_string() || !info.error.is_empty() {
            return Err(Fail::new(format!(
                "its daemon is not in the cluster. {}",
                info.error
            )));
        }
        let members = self.client.nodes(&[format!("id={id}")]).await?;
        let member = members
            .first()
            .ok_or_else(|| Fail::new("it was removed from the cluster"))?;
        takes_part(member)?;
        let (node, manager) = member;
        if node.description.engine_version != info.engine_version {
            return Err(Fail::new("its daemon has not registered with the leader"));
        }
        if manager.is_some() && info.index < self.index {
            return Err(Fail::new("its log lags behind that of the other managers"));
        }
        if node.status.unreached.len() > self.unreached {
            return Err(Fail::new("other nodes do not reach its containers"));
        }
        let now = containers(self.client, self.host).await?;
        Ok(format!(
            "is healthy with rswarm {}; {} of {} containers kept running",
            info.engine_version,
            self.containers.intersection(&now).count(),
            self.containers.len()
        ))
    }

    /// Checks that no service of the host has lost a task.
    async fn check_services(&self) -> Result<(), Fail> {
        for (service, status, _) in self.client.services(&[]).await? {
            let before = self.running.get(&service.id).copied().unwrap_or(0);
            if status.running < before.min(status.desired) {
                return Err(Fail::new(format!(
                    "service {} has {} running tasks, and had {before} before",
                    service.spec.name, status.running
                )));
            }
        }
        Ok(())
    }
}
