//! The calls of the daemon behind this API.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::http::{self, HeaderValue, StatusCode};
use model::NodeId;
use model::object::{Network, Object, Service};
use proto::authz::User;
use proto::control::control_client::ControlClient;
use proto::control::{
    CreateReply, CreateRequest, Filter, GetInfoRequest, GetRequest, Info, ListRequest, RemoveRequest, Spec,
    UpdateReply, UpdateRequest, spec,
};
use proto::host::host_client::HostClient;
use proto::host::{ContainerDetails, ContainerRequest};
use proto::types::{self, Kind};
use tonic::body::Body;
use tower::util::BoxCloneSyncService;

use crate::error::ApiError;
use crate::old_state::OldState;

/// Maximum size of an answer of the daemon, in bytes. A list of 20,000 tasks has about 30 MB.
const ANSWER_MAX: usize = 256 << 20;

/// Key of the gRPC metadata with the ID of the node that must answer a call of the Host service.
const NODE: &str = "rswarm-node";

/// The gRPC services of the daemon. Calls reach them without a connection between.
pub type Services = BoxCloneSyncService<http::Request<Body>, http::Response<Body>, Infallible>;

/// A client for calls about the cluster.
pub(crate) type Control = ControlClient<Calls>;
/// A client for calls to one host, which may be another one than this.
pub(crate) type Host = HostClient<Calls>;

/// Passes calls to the daemon in the name of a user.
#[derive(Clone)]
pub(crate) struct Calls {
    services: Services,
    user: Option<User>,
    /// ID of the node that must answer; absent: this node.
    node: Option<HeaderValue>,
}

impl tower::Service<http::Request<Body>> for Calls {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = <Services as tower::Service<http::Request<Body>>>::Future;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.services.poll_ready(cx)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        if let Some(user) = &self.user {
            request.extensions_mut().insert(user.clone());
        }
        if let Some(node) = &self.node {
            request.headers_mut().insert(NODE, node.clone());
        }
        self.services.call(request)
    }
}

/// The calls of one user to the daemon.
#[derive(Clone)]
pub(crate) struct Daemon {
    services: Services,
    user: Option<User>,
    /// Present if reads accept the last known state without a quorum.
    old_state: Option<OldState>,
}

impl Daemon {
    /// `user` makes the calls; absent: it is unknown.
    pub(crate) fn new(services: Services, user: Option<User>) -> Self {
        Self {
            services,
            user,
            old_state: None,
        }
    }

    /// Returns the calls for one request. With `old_state`, its reads accept the last known state.
    pub(crate) fn accepting(self, old_state: Option<OldState>) -> Self {
        Self { old_state, ..self }
    }

    fn read_request<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        if self.old_state.is_some() {
            let yes = tonic::metadata::MetadataValue::from_static("1");
            request.metadata_mut().insert(proto::status::ACCEPT_OLD, yes);
        }
        request
    }

    fn read_reply<T>(&self, reply: tonic::Response<T>) -> T {
        if let Some(old_state) = &self.old_state {
            old_state.note(reply.metadata());
        }
        reply.into_inner()
    }

    fn calls(&self, node: Option<NodeId>) -> Calls {
        Calls {
            services: self.services.clone(),
            user: self.user.clone(),
            node: node.and_then(|n| HeaderValue::try_from(n.to_string()).ok()),
        }
    }

    pub(crate) fn control(&self) -> Control {
        ControlClient::new(self.calls(None)).max_decoding_message_size(ANSWER_MAX)
    }

    /// Returns a client for this host.
    pub(crate) fn host(&self) -> Host {
        HostClient::new(self.calls(None)).max_decoding_message_size(ANSWER_MAX)
    }

    /// Returns a client for another host.
    pub(crate) fn host_of(&self, node: NodeId) -> Host {
        HostClient::new(self.calls(Some(node))).max_decoding_message_size(ANSWER_MAX)
    }

    /// Returns the configuration and state of a container of this host.
    pub(crate) async fn container(&self, reference: &str) -> Result<ContainerDetails, ApiError> {
        let container = reference.trim_start_matches('/').to_owned();
        let request = ContainerRequest { container };
        Ok(self.host().inspect_container(request).await?.into_inner())
    }

    pub(crate) async fn info(&self) -> Result<Info, ApiError> {
        Ok(self.control().get_info(GetInfoRequest {}).await?.into_inner())
    }

    /// Gives the error of a call its Docker form: a node that is no manager answers every call about the cluster in the same way.
    pub(crate) async fn explain(&self, status: tonic::Status) -> ApiError {
        if !matches!(
            status.code(),
            tonic::Code::FailedPrecondition | tonic::Code::Unavailable
        ) {
            return status.into();
        }
        match self.info().await {
            Ok(info) if !info.active => ApiError::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "This node is not a swarm manager. Use \"docker swarm init\" or \"docker swarm join\" to connect this node to swarm and try \
                 again.",
            ),
            Ok(info) if !info.manager => ApiError::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. Please run this command on a \
                 manager node or promote the current node to a manager.",
            ),
            Ok(_) | Err(_) => status.into(),
        }
    }

    /// Lists objects of the cluster, with the fields that only clients get.
    pub(crate) async fn list(
        &self,
        kind: Kind,
        filters: Vec<Filter>,
    ) -> Result<Vec<types::Object>, ApiError> {
        let request = ListRequest {
            kind: kind.into(),
            filters,
        };
        match self.control().list(self.read_request(request)).await {
            Ok(reply) => Ok(self.read_reply(reply).objects),
            Err(status) => Err(self.explain(status).await),
        }
    }

    /// Returns one object by its ID, its name, or a unique prefix of its ID.
    pub(crate) async fn get(&self, kind: Kind, reference: &str) -> Result<types::Object, ApiError> {
        let request = GetRequest {
            kind: kind.into(),
            reference: reference.into(),
        };
        match self.control().get(self.read_request(request)).await {
            Ok(reply) => Ok(self.read_reply(reply)),
            Err(status) => Err(self.explain(status).await),
        }
    }

    /// Creates an object.
    pub(crate) async fn create(&self, spec: spec::Spec) -> Result<CreateReply, ApiError> {
        let request = CreateRequest {
            spec: Some(Spec { spec: Some(spec) }),
            no_resolve_image: false,
        };
        match self.control().create(request).await {
            Ok(reply) => Ok(reply.into_inner()),
            Err(status) => Err(self.explain(status).await),
        }
    }

    /// Changes an object, if it still has this version.
    pub(crate) async fn update(
        &self,
        reference: String,
        version: u64,
        spec: spec::Spec,
    ) -> Result<UpdateReply, ApiError> {
        let request = UpdateRequest {
            reference,
            version,
            spec: Some(Spec { spec: Some(spec) }),
            no_resolve_image: false,
        };
        match self.control().update(request).await {
            Ok(reply) => Ok(reply.into_inner()),
            Err(status) => Err(self.explain(status).await),
        }
    }

    /// Removes one object.
    pub(crate) async fn remove(&self, kind: Kind, reference: String, force: bool) -> Result<(), ApiError> {
        let request = RemoveRequest {
            kind: kind.into(),
            references: vec![reference],
            force,
        };
        match self.control().remove(request).await {
            Ok(_) => Ok(()),
            Err(status) => Err(self.explain(status).await),
        }
    }

    pub(crate) async fn networks(&self) -> Result<Vec<Arc<Network>>, ApiError> {
        let mut networks = Vec::new();
        for object in self.list(Kind::Network, Vec::new()).await? {
            if let Object::Network(network) = object.try_into()? {
                networks.push(network);
            }
        }
        Ok(networks)
    }

    pub(crate) async fn service(&self, reference: &str) -> Result<Arc<Service>, ApiError> {
        match self.get(Kind::Service, reference).await?.try_into()? {
            Object::Service(service) => Ok(service),
            _ => Err(ApiError::new(
                StatusCode::INTERNAL_SERVER_ERROR,
                "the daemon returned an object that is not a service",
            )),
        }
    }
}
