//! The parts of the agent that the workers of all tasks share.

use std::sync::Arc;

use parking_lot::Mutex;
use proto::identity::Keychain;
use runtime::{ExitStatus, Runtime, StartError, Started};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio_util::task::TaskTracker;

use super::assignment_cache::AssignmentCache;
use super::attachments::Attachments;
use super::health::HealthReports;
use super::host_facts::HostFacts;
use super::host_resolver_copies;
use super::resolvers::Resolvers;
use super::status_queue::StatusQueue;
use super::unsent_copies::UnsentCopies;
use crate::blocking::with_permit;
use crate::events::EventLog;
use crate::images::Images;
use crate::ingress::Ingress;
use crate::kept_logs::KeptLogs;
use crate::leases::Leases;
use crate::log_delivery::LogDelivery;
use crate::manager_contact::ManagerContact;
use crate::memory_kills::MemoryKills;
use crate::network::TaskNetwork;
use crate::secret_drivers::SecretDrivers;
use crate::volume_gates::VolumeWriters;
use crate::volumes::Volumes;

/// Interval at which the agent reads the name servers of the host again.
const RESOLVERS_EVERY: std::time::Duration = std::time::Duration::from_secs(2);
/// After a change of the host's name servers, the agent updates containers in this many intervals. A container that was created
/// before the change may start after it.
const RESOLVER_UPDATES: u32 = 15;
/// Maximum number of containers in the same stage of their start at the same time. With more containers, they would
/// only wait for each other in the kernel.
const STARTS_MAX: usize = 8;
/// Time after which a container no longer counts against [`STARTS_MAX`]. Its file server may have fallen silent a moment ago.
pub(super) const STAGE_LIMIT: std::time::Duration = std::time::Duration::from_secs(5);
/// Maximum number of containers that wait for their network. One thread creates the namespaces, and one change of the dataplane
/// serves all containers that wait for it.
const ATTACHES_MAX: usize = 32;

/// The parts of the agent that the workers of all tasks share.
pub(crate) struct TaskContext {
    pub(crate) runtime: Runtime,
    pub(crate) images: Arc<Images>,
    pub(crate) network: Arc<TaskNetwork>,
    pub(crate) ingress: Ingress,
    pub(crate) volumes: Arc<Volumes>,
    pub(crate) writers: Arc<VolumeWriters>,
    pub(crate) secret_drivers: SecretDrivers,
    pub(crate) contact: Arc<ManagerContact>,
    pub(crate) leases: Arc<Leases>,
    pub(crate) statuses: Arc<StatusQueue>,
    pub(crate) health: HealthReports,
    pub(crate) attachments: Attachments,
    pub(crate) logs: Arc<LogDelivery>,
    pub(crate) kept_logs: Arc<KeptLogs>,
    pub(crate) events: Arc<EventLog>,
    pub(crate) memory_kills: Arc<MemoryKills>,
    pub(crate) unsent_copies: UnsentCopies,
    pub(crate) cache: AssignmentCache,
    /// The workers of all tasks. When the agent stops, each worker ends after its current step.
    pub(crate) workers: TaskTracker,
    pub(crate) start_limits: StartLimits,
    pub(crate) host: HostSettings,
}

/// Settings of this host that containers depend on.
pub(crate) struct HostSettings {
    pub(crate) keychain: Keychain,
    pub(crate) hostname: String,
    /// The folder with the scratch folders of all tasks.
    pub(crate) scratch: std::path::PathBuf,
    /// The layer with the mount points of tasks; `None`: it could not be created.
    pub(crate) mount_points: Option<std::path::PathBuf>,
    /// The name servers, search domains and options of the host. New containers use them too, unless their service has
    /// its own.
    pub(crate) resolvers: Mutex<Resolvers>,
    /// Whether programs get no additional privileges, even if their service allows them.
    pub(crate) no_new_privileges: bool,
}

/// Limits how many containers are in the same stage of their start at the same time. The stages are: look for the image, create the
/// network, create the container, start the program.
pub(crate) struct StartLimits {
    pub(super) look: Semaphore,
    pub(super) attach: Semaphore,
    pub(super) create: Semaphore,
    start: Semaphore,
}

impl Default for StartLimits {
    fn default() -> Self {
        let [look, create, start] = [(); 3].map(|()| Semaphore::new(STARTS_MAX));
        Self {
            look,
            attach: Semaphore::new(ATTACHES_MAX),
            create,
            start,
        }
    }
}

impl TaskContext {
    /// Gives the kernel the network that an earlier agent has stored. If the kernel has a newer one, it keeps that until the next
    /// change, because the stored one may lead clients to tasks that have ended.
    pub(crate) async fn restore_network(&self) -> Result<(), net::NetError> {
        if self.cache.is_behind() {
            return Ok(());
        }
        self.network.apply().await
    }

    /// The properties of this host that the configuration of a container depends on.
    pub(crate) fn facts(&self) -> HostFacts<'_> {
        HostFacts {
            node: self.host.keychain.node().unwrap_or(model::NodeId::NIL),
            hostname: &self.host.hostname,
            address: self.network.host_address(),
            node_address: self.host.keychain.addresses().address,
            scratch: &self.host.scratch,
            resolvers: self.host.resolvers.lock().clone(),
            has_ipv6: std::path::Path::new("/proc/net/if_inet6").exists(),
            no_new_privileges: self.host.no_new_privileges,
        }
    }

    /// The shared layer with mount points for a task. One that passes its files on has its mount points among them.
    pub(super) fn mount_points(&self, keeps_files: bool) -> Option<std::path::PathBuf> {
        self.host.mount_points.clone().filter(|_| !keeps_files)
    }

    /// Starts the program of a container when it is its turn.
    pub(crate) async fn start_program(&self, container: &str) -> Result<Started, StartError> {
        let _counted = self.network.backlog.count();
        with_permit(
            &self.start_limits.start,
            STAGE_LIMIT,
            self.runtime.start(container),
        )
        .await
    }

    /// Delivers the output of a running program, and sends its end to the worker of the container. The status is `None` if the runtime
    /// does not know the program.
    pub(crate) fn watch_end<T: Send + 'static>(
        &self,
        container: String,
        worker: mpsc::Sender<T>,
        message: fn(Option<ExitStatus>) -> T,
    ) {
        self.logs.start(&container);
        let runtime = self.runtime.clone();
        tokio::spawn(async move {
            let status = runtime.wait(&container).await.ok();
            let _ = worker.send(message(status)).await;
        });
    }

    /// Reads the name servers of the host at regular intervals, because they may appear or change after the start of
    /// the daemon. Runs as long as the agent.
    pub(crate) async fn follow_resolvers(&self) {
        let (mut copied, mut updates_left) = (String::new(), 0);
        // The file of a container may be on a server that does not answer, so this loop never waits for an update.
        let mut update: Option<JoinHandle<()>> = None;
        loop {
            tokio::time::sleep(RESOLVERS_EVERY).await;
            let found = Resolvers::of_host();
            self.network.set_upstream(found.servers.clone()).await;
            *self.host.resolvers.lock() = found;
            let content = host_resolver_copies::content();
            if content != copied {
                (copied, updates_left) = (content.clone(), RESOLVER_UPDATES);
            }
            if updates_left > 0 && update.as_ref().is_none_or(JoinHandle::is_finished) {
                updates_left -= 1;
                let runtime = self.runtime.clone();
                update = Some(spawn_blocking(move || {
                    host_resolver_copies::update_all(&runtime, &content)
                }));
            }
        }
    }
}
