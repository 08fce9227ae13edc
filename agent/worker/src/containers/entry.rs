//! One container without a service, as the other parts of the agent see it: its configuration, its record, and the queue of its worker.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use agent_core::host_network::{FIRST_NUMBER, HostAddress};
use agent_core::single::{Input, Record, Refusal};
use model::TaskId;
use parking_lot::Mutex;
use prost::Message;
use proto::host as w;
use tokio::sync::{mpsc, oneshot, watch};

use super::error::ContainerError;
use crate::events::EventSubject;
use crate::records::DamagedRecord;
use crate::tasks::{Described, Identity, StopOptions};

/// The addresses and host ports that a container got at its start.
#[derive(Clone, PartialEq, Message)]
pub(super) struct LiveNetwork {
    #[prost(string, repeated, tag = "1")]
    pub(super) addresses: Vec<String>,
    #[prost(message, repeated, tag = "2")]
    pub(super) ports: Vec<proto::types::PortSpec>,
    /// The names of its networks that belong to the cluster. No bridge may take one, or the next start would join that.
    #[prost(string, repeated, tag = "3")]
    pub(super) cluster_networks: Vec<String>,
}

impl LiveNetwork {
    pub(super) fn new(addresses: &[HostAddress], ports: Vec<proto::types::PortSpec>) -> Self {
        let of_cluster = addresses.iter().filter(|a| a.network.vni < FIRST_NUMBER);
        Self {
            addresses: addresses.iter().map(|a| a.address.to_string()).collect(),
            ports,
            cluster_networks: of_cluster.map(|a| a.network.spec.name.clone()).collect(),
        }
    }
}

/// A container, as other parts of the agent see it.
pub(crate) struct Entry {
    /// 64 hexadecimal digits.
    pub(crate) id: String,
    /// Time of the creation, in milliseconds since 1970.
    pub(crate) created_ms: u64,
    /// The labels of its image.
    pub(super) image_labels: BTreeMap<String, String>,
    pub(super) config: Mutex<Arc<w::ContainerConfig>>,
    /// Why the stored configuration cannot be read. Such a container neither starts nor changes.
    pub(super) damage: Option<DamagedRecord>,
    pub(super) record: watch::Sender<Record>,
    pub(super) live: Mutex<LiveNetwork>,
    /// Held during each change of the container, from its creation to its removal, so that the changes follow one another.
    pub(super) turn: tokio::sync::Mutex<()>,
    /// Held while the container joins networks of the cluster, or leaves them after its end.
    pub(super) cluster_change: tokio::sync::Mutex<()>,
    pub(super) requests: mpsc::Sender<Request>,
    /// Number of clients that wait for the start of the program, to attach to it.
    pub(super) attaching: AtomicUsize,
}

/// A request of a user for the worker of a container.
pub(super) struct Request {
    pub(super) input: Input,
    /// How to stop the program, if the request does that.
    pub(super) stop: StopOptions,
    pub(super) reply: oneshot::Sender<Result<Handled, ContainerError>>,
}

/// The answer of the worker to a request.
pub(crate) struct Handled {
    /// Whether the request changed anything. A start of a running container does not.
    pub(crate) changed: bool,
    /// Number of the container's last run before the request, as [`Record::starts`] counts.
    pub(crate) run: u64,
}

/// The right to change the settings of a container. Its other changes wait until this value is dropped.
pub(super) struct Turn<'a> {
    pub(super) entry: &'a Entry,
    _held: tokio::sync::MutexGuard<'a, ()>,
}

impl Entry {
    pub(crate) fn config(&self) -> Arc<w::ContainerConfig> {
        self.config.lock().clone()
    }

    /// Why the stored configuration cannot be read.
    pub(crate) fn damage(&self) -> Option<&DamagedRecord> {
        self.damage.as_ref()
    }

    /// Refuses a request that needs the whole configuration, if that is damaged.
    pub(super) fn check_config(&self, verb: &str) -> Result<(), ContainerError> {
        self.damage().map_or(Ok(()), |damage| {
            Err(ContainerError::Internal(format!(
                "cannot {verb} container {}: {damage}: restore the file and restart the daemon, or create the container again",
                self.config().name
            )))
        })
    }

    pub(crate) fn record(&self) -> Record {
        self.record.borrow().clone()
    }

    /// Follows the record of the container. The last change comes after the container was removed.
    pub(crate) fn follow(&self) -> watch::Receiver<Record> {
        self.record.subscribe()
    }

    /// The number by which the network and the volumes of the host know the container.
    pub(super) fn number(&self) -> TaskId {
        agent_core::host_network::container_number(&self.id).unwrap_or(TaskId(0))
    }

    /// Asks the worker for a change, and waits until it is carried out. A stop returns when the signal was sent.
    ///
    /// # Errors
    /// The state of the container does not allow the change, or the program could not start.
    pub(crate) async fn ask(&self, input: Input, stop: StopOptions) -> Result<Handled, ContainerError> {
        // A restart would stop the program for good.
        if matches!(input, Input::Start | Input::Restart) {
            self.check_config("start")?;
        }
        let gone = || ContainerError::NoContainer {
            name: self.config().name.clone(),
        };
        let (reply, answer) = oneshot::channel();
        let request = Request { input, stop, reply };
        self.requests.send(request).await.map_err(|_| gone())?;
        replies::wait(&self.requests, answer).await.ok_or_else(gone)?
    }

    /// Waits until no other change of the container is in progress. `verb` names the own change, for errors.
    ///
    /// # Errors
    /// The container is being removed.
    pub(super) async fn turn(&self, verb: &'static str) -> Result<Turn<'_>, ContainerError> {
        let held = self.turn.lock().await;
        if self.record().phase.is_removed() {
            return Err(self.refused(verb, Refusal::IsRemoved));
        }
        Ok(Turn {
            entry: self,
            _held: held,
        })
    }

    /// The error for a request that the state of the container does not allow.
    pub(crate) fn refused(&self, verb: &'static str, why: Refusal) -> ContainerError {
        ContainerError::state(verb, &self.config().name, why)
    }

    /// Waits until the start of the run with this number has succeeded or failed. Returns `false` if the container is removed before.
    pub(crate) async fn wait_for_start(&self, run: u64) -> bool {
        let mut record = self.follow();
        let last = record
            .wait_for(|r| r.has_started(run) || r.phase.is_removed())
            .await;
        last.is_ok_and(|r| r.has_started(run))
    }

    /// Announces a client that attaches to the program when it starts, so that the program's first output waits for it.
    pub(crate) fn announce_client(self: &Arc<Self>) -> AttachingClient {
        self.attaching.fetch_add(1, Ordering::Relaxed);
        AttachingClient(self.clone())
    }

    /// The spec and the identity of the container. The spec names its image by the ID.
    pub(super) fn described(&self, addresses: &[HostAddress]) -> Result<Described, ContainerError> {
        let config = self.config();
        let mut spec = config.spec()?;
        spec.host_network = config.network_mode == "host";
        spec.container.image.clone_from(&config.image_id);
        if spec.container.hostname.is_empty() && !spec.host_network {
            spec.container.hostname = self.id[..12].to_owned();
        }
        Ok(Described {
            spec: Arc::new(spec),
            identity: Identity::Single {
                id: self.id.clone(),
                name: config.name.clone(),
                number: self.number(),
            },
            addresses: addresses.iter().map(|a| (a.network.id, a.address)).collect(),
        })
    }
}

impl EventSubject for Entry {
    fn id_and_attributes(&self) -> (String, BTreeMap<String, String>) {
        let config = self.config();
        let spec = config
            .task
            .as_ref()
            .and_then(|t| t.container.clone())
            .unwrap_or_default();
        let mut attributes = self.image_labels.clone();
        attributes.extend(spec.labels);
        attributes.insert("image".into(), spec.image);
        attributes.insert("name".into(), config.name.clone());
        (self.id.clone(), attributes)
    }
}

/// A client that waits for the start of a container. Dropping this value ends the wait.
pub(crate) struct AttachingClient(Arc<Entry>);

impl Drop for AttachingClient {
    fn drop(&mut self) {
        self.0.attaching.fetch_sub(1, Ordering::Relaxed);
    }
}
