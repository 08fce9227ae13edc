//! Connections to the daemon, and errors of its calls.

use std::path::PathBuf;
use std::sync::{Arc, Once};

use model::NodeId;
use model::object::{Cluster, Network, Node, Object, Service, Task};
use proto::control::control_client::ControlClient;
use proto::control::{Filter, GetRequest, ListRequest};
use proto::host::host_client::HostClient;
use proto::types::{JobTally, Kind, ManagerStatus, ServiceStatus};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;

use crate::terminal_text;

/// Maximum size of a response in bytes. A list of 20,000 tasks has about 30 MB.
const RESPONSE_MAX: usize = 256 << 20;

/// The error of a command.
#[derive(Debug)]
pub struct Fail {
    /// The message for the user, in one line.
    pub message: String,
    /// The code of a call that the daemon refused.
    pub(crate) code: Option<tonic::Code>,
}

impl Fail {
    /// Creates an error with this message.
    pub fn new(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            code: None,
        }
    }
}

impl From<tonic::Status> for Fail {
    fn from(status: tonic::Status) -> Self {
        // Only an error of the connection has a source. An error that the daemon returns has none.
        if std::error::Error::source(&status).is_some() {
            return Self::new(
                "the daemon closed the connection before it answered: look at its log; whether the command took effect is not known",
            );
        }
        Self {
            message: status.message().into(),
            code: Some(status.code()),
        }
    }
}

impl From<String> for Fail {
    fn from(message: String) -> Self {
        Self::new(message)
    }
}

impl From<std::io::Error> for Fail {
    fn from(error: std::io::Error) -> Self {
        Self::new(error.to_string())
    }
}

impl From<proto::channel::ConnectError> for Fail {
    fn from(error: proto::channel::ConnectError) -> Self {
        Self::new(error.to_string())
    }
}

impl From<proto::convert::WireError> for Fail {
    fn from(error: proto::convert::WireError) -> Self {
        Self::new(format!("the daemon answered what cannot be read: {error}"))
    }
}

/// A client for calls to one node, possibly through the managers.
pub(crate) type RemoteHost = HostClient<InterceptedService<Channel, TargetNode>>;

/// Adds the id of the target node to every call.
#[derive(Clone)]
pub(crate) struct TargetNode {
    node: Option<MetadataValue<Ascii>>,
}

impl Interceptor for TargetNode {
    fn call(&mut self, mut request: tonic::Request<()>) -> Result<tonic::Request<()>, tonic::Status> {
        if let Some(node) = &self.node {
            request.metadata_mut().insert(manager_server::NODE, node.clone());
        }
        Ok(request)
    }
}

/// A client of the daemon at a Unix socket.
pub(crate) struct Client {
    pub(crate) socket: PathBuf,
    /// Present if reads accept the last known state without a quorum. The user gets one warning about that.
    old_state: Option<Once>,
}

impl Client {
    pub(crate) fn new(socket: PathBuf) -> Self {
        Self {
            socket,
            old_state: None,
        }
    }

    /// Returns a client whose reads accept the last known state while the cluster has no quorum. It is for commands that
    /// only show or save the state, and decide nothing from it.
    pub(crate) fn accepting_old(&self) -> Self {
        Self {
            socket: self.socket.clone(),
            old_state: Some(Once::new()),
        }
    }

    /// Makes the request of a call that reads the state.
    pub(crate) fn read_request<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        if self.old_state.is_some() {
            request
                .metadata_mut()
                .insert(proto::status::ACCEPT_OLD, MetadataValue::from_static("1"));
        }
        request
    }

    /// Returns the message of a reply to such a request, and warns if the reply is marked as old.
    pub(crate) fn read_reply<T>(&self, reply: tonic::Response<T>) -> T {
        if let (Some(once), Some(warning)) = (&self.old_state, reply.metadata().get(proto::status::OLD)) {
            let warning = String::from_utf8_lossy(warning.as_bytes());
            once.call_once(|| terminal_text::to_stderr(&format!("WARNING: {warning}")));
        }
        reply.into_inner()
    }

    pub(crate) async fn control(&self) -> Result<ControlClient<Channel>, Fail> {
        let channel = proto::channel::connect(&self.socket).await?;
        Ok(ControlClient::new(channel).max_decoding_message_size(RESPONSE_MAX))
    }

    pub(crate) async fn host(&self) -> Result<HostClient<Channel>, Fail> {
        let channel = proto::channel::connect(&self.socket).await?;
        Ok(HostClient::new(channel).max_decoding_message_size(RESPONSE_MAX))
    }

    /// Returns a client for calls to a node through the managers; without a node, for calls to this node.
    pub(crate) async fn host_of(&self, node: Option<NodeId>) -> Result<RemoteHost, Fail> {
        let channel = proto::channel::connect(&self.socket).await?;
        let target = TargetNode {
            node: node.and_then(|n| n.to_string().parse().ok()),
        };
        Ok(HostClient::with_interceptor(channel, target).max_decoding_message_size(RESPONSE_MAX))
    }

    /// Returns the settings and state of the cluster.
    pub(crate) async fn cluster(&self) -> Result<Arc<Cluster>, Fail> {
        match self.get(Kind::Cluster, "").await? {
            Object::Cluster(cluster) => Ok(cluster),
            _ => Err(Fail::new("the manager answered something else than the cluster")),
        }
    }

    /// Returns the networks that match the filters.
    pub(crate) async fn networks(&self, filters: &[String]) -> Result<Vec<Arc<Network>>, Fail> {
        let objects = self.list(Kind::Network, filters).await?.into_iter();
        Ok(objects
            .filter_map(|o| if let Object::Network(n) = o { Some(n) } else { None })
            .collect())
    }

    /// Returns the tasks that match the filters.
    pub(crate) async fn tasks(&self, filters: &[String]) -> Result<Vec<Arc<Task>>, Fail> {
        let objects = self.list(Kind::Task, filters).await?.into_iter();
        Ok(objects
            .filter_map(|o| if let Object::Task(t) = o { Some(t) } else { None })
            .collect())
    }

    /// Returns the nodes that match the filters, each with its status as a manager; absent for workers.
    pub(crate) async fn nodes(
        &self,
        filters: &[String],
    ) -> Result<Vec<(Arc<Node>, Option<ManagerStatus>)>, Fail> {
        let mut nodes = Vec::new();
        for object in self.list_wire(Kind::Node, filters).await? {
            let manager = match &object.object {
                Some(proto::types::object::Object::Node(node)) => node.manager.clone(),
                _ => None,
            };
            if let Object::Node(node) = object.try_into()? {
                nodes.push((node, manager));
            }
        }
        Ok(nodes)
    }

    /// Returns the status of a node as a manager; absent for workers.
    pub(crate) async fn manager(&self, node: &Node) -> Result<Option<ManagerStatus>, Fail> {
        let found = self.nodes(&[format!("id={}", node.id)]).await?;
        Ok(found.into_iter().find_map(|(_, manager)| manager))
    }

    /// Returns the services that match the filters, each with its numbers of running tasks and, for a job, of completed
    /// tasks.
    pub(crate) async fn services(
        &self,
        filters: &[String],
    ) -> Result<Vec<(Arc<Service>, ServiceStatus, Option<JobTally>)>, Fail> {
        let mut services = Vec::new();
        for object in self.list_wire(Kind::Service, filters).await? {
            let (status, tally) = match &object.object {
                Some(proto::types::object::Object::Service(service)) => (service.status, service.tally),
                _ => (None, None),
            };
            if let Object::Service(service) = object.try_into()? {
                services.push((service, status.unwrap_or_default(), tally));
            }
        }
        Ok(services)
    }

    /// Returns the objects of a kind that match the filters. Each filter is `key=value`.
    pub(crate) async fn list(&self, kind: Kind, filters: &[String]) -> Result<Vec<Object>, Fail> {
        let objects = self.list_wire(kind, filters).await?;
        Ok(objects
            .into_iter()
            .map(Object::try_from)
            .collect::<Result<_, _>>()?)
    }

    async fn list_wire(&self, kind: Kind, filters: &[String]) -> Result<Vec<proto::types::Object>, Fail> {
        let mut list = Vec::new();
        for filter in filters {
            let (key, value) = filter.split_once('=').ok_or_else(|| {
                Fail::new(format!("the filter \"{filter}\" cannot be read: write KEY=VALUE"))
            })?;
            list.push(Filter {
                key: key.into(),
                value: value.into(),
            });
        }
        let request = ListRequest {
            kind: kind.into(),
            filters: list,
        };
        let reply = self.control().await?.list(self.read_request(request)).await?;
        Ok(self.read_reply(reply).objects)
    }

    pub(crate) async fn get(&self, kind: Kind, reference: &str) -> Result<Object, Fail> {
        let request = GetRequest {
            kind: kind.into(),
            reference: reference.into(),
        };
        let reply = self.control().await?.get(self.read_request(request)).await?;
        Ok(self.read_reply(reply).try_into()?)
    }
}
