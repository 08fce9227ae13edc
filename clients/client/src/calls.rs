//! The calls of the daemon: over its socket, over the port for users, or inside its process.

pub(crate) mod old_state;

pub use old_state::removal;

use std::convert::Infallible;
use std::marker::PhantomData;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::{Arc, Once};
use std::task::{Context, Poll};

use model::object::{Cluster, Network, Node, Object, Service, Task};
use model::{NetworkId, NodeId};
use proto::authz::User;
use proto::channel::ConnectError;
use proto::control::audit_client::AuditClient;
use proto::control::control_client::ControlClient;
use proto::control::follows_client::FollowsClient;
use proto::control::logins_client::LoginsClient;
use proto::control::policies_client::PoliciesClient;
use proto::control::problems_client::ProblemsClient;
use proto::control::reboots_client::RebootsClient;
use proto::control::receivers_client::ReceiversClient;
use proto::control::tokens_client::TokensClient;
use proto::control::usage_client::UsageClient;
use proto::control::volumes_client::VolumesClient;
use proto::control::{
    CreateReply, CreateRequest, Filter, GetInfoRequest, GetRequest, Info, ListRequest, Spec, UpdateReply,
    UpdateRequest, spec,
};
use proto::convert::WireError;
use proto::host::host_client::HostClient;
use proto::host::{ContainerDetails, ContainerRequest};
use proto::shared_specs::SharedSpecs;
use proto::token::TokenText;
use proto::types::{self, JobTally, Kind, ManagerStatus, ServiceStatus};
use proto::user_port::{PortError, PortTrust, PortUrl};
use tokio::sync::OnceCell;
use tonic::body::Body;
use tonic::codegen::http::{HeaderValue, Request, Response, header};
use tonic::metadata::MetadataValue;
use tonic::{Code, Status, transport::Channel};
use tower::util::BoxCloneSyncService;
use tower::{BoxError, ServiceExt};

/// Longest wait for the answer of a node. A volume plugin may take 5 s.
pub(crate) const ANSWER_LIMIT: std::time::Duration = std::time::Duration::from_secs(15);

/// Maximum size of an answer of the daemon, in bytes. A list of 20,000 tasks has about 30 MB.
const ANSWER_MAX: usize = 256 << 20;

/// The gRPC services of the daemon. Calls reach them without a connection between.
pub type Services = BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>;
/// A client for calls about the cluster.
pub type Control = ControlClient<Transport>;
/// A client for calls to one host, which may be another one than this.
pub type Host = HostClient<Transport>;

/// The way to the daemon.
enum Route {
    Socket(PathBuf),
    /// The user makes the calls; absent: it is unknown.
    Inside(Services, Option<User>),
    /// The port for users of a manager.
    Port(PortRoute),
}

/// The way to the port for users of a manager.
pub struct PortRoute {
    url: PortUrl,
    /// An error: each call fails with it, and commands that make none still work.
    trust: Result<PortTrust, PortError>,
    authorization: Option<HeaderValue>,
    /// All calls share one connection, because a handshake over the internet takes longer than most calls.
    channel: OnceCell<Channel>,
}

impl PortRoute {
    /// The way for the calls that log in.
    pub fn without_token(url: PortUrl, trust: Result<PortTrust, PortError>) -> Self {
        Self {
            url,
            trust,
            authorization: None,
            channel: OnceCell::new(),
        }
    }

    /// The same way, with a connection of its own.
    fn unconnected(&self) -> Self {
        Self {
            authorization: self.authorization.clone(),
            ..Self::without_token(self.url.clone(), self.trust.clone())
        }
    }

    /// The way for the holder of a token. Only a manager of the token's cluster gets to see it.
    pub fn with_token(url: PortUrl, token: &TokenText) -> Self {
        let mut value =
            HeaderValue::try_from(format!("Bearer {}", token.reveal())).expect("a token is plain ASCII");
        value.set_sensitive(true);
        Self {
            authorization: Some(value),
            ..Self::without_token(url, Ok(PortTrust::Pin(token.pin)))
        }
    }
}

/// Trusts the authorities in a PEM text; without a text, those of this machine. `None` if the text contains none.
pub fn trust_in(authorities: Option<&str>) -> Option<PortTrust> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add_parsable_certificates(match authorities {
        Some(pem) => proto::identity::certificates(pem, "authority").ok()?,
        None => rustls_native_certs::load_native_certs().certs,
    });
    Some(PortTrust::Roots(roots))
}

/// The status of a call that was not sent.
fn unsent(error: impl std::error::Error + Send + Sync + 'static) -> Status {
    let mut status = Status::unknown(error.to_string());
    status.set_source(Arc::new(error));
    status
}

/// Carries calls to the daemon. All clients use this one type, because the code of each call is compiled once for each such type.
#[derive(Clone)]
pub struct Transport {
    route: Arc<Route>,
    /// The first call opens the connection. Each client has its own, so that a stream that nobody reads does not block other clients.
    channel: Arc<OnceCell<Channel>>,
    /// ID of the node that must answer; absent: this node.
    node: Option<HeaderValue>,
    docker_deploy: Option<u64>,
}

impl Transport {
    async fn send(self, mut request: Request<Body>) -> Result<Response<Body>, BoxError> {
        let is_own_daemon = matches!(*self.route, Route::Inside(..));
        if let Some(write) = old_state::Write::of(&request, is_own_daemon) {
            Box::pin(old_state::check(self.clone(), write)).await?;
        }
        if let Some(node) = &self.node {
            request.headers_mut().insert(proto::status::NODE, node.clone());
        }
        if let Some(id) = self.docker_deploy {
            request
                .headers_mut()
                .insert(proto::status::DOCKER_DEPLOY, id.into());
        }
        match &*self.route {
            Route::Socket(path) => {
                // Without the box, each call would allocate and copy the room for a handshake.
                let connect = || Box::pin(proto::channel::connect(path));
                let channel = self.channel.get_or_try_init(connect).await.map_err(unsent)?;
                Ok(channel.clone().oneshot(request).await?)
            }
            Route::Port(port) => {
                let trust = port.trust.as_ref().map_err(|error| unsent(error.clone()))?;
                let connect = || Box::pin(proto::user_port::connect(&port.url, trust));
                let channel = port.channel.get_or_try_init(connect).await.map_err(unsent)?;
                if let Some(value) = &port.authorization {
                    request.headers_mut().insert(header::AUTHORIZATION, value.clone());
                }
                Ok(channel.clone().oneshot(request).await?)
            }
            Route::Inside(services, user) => {
                if let Some(user) = user {
                    request.extensions_mut().insert(user.clone());
                }
                Ok(services.clone().oneshot(request).await?)
            }
        }
    }
}

impl tower::Service<Request<Body>> for Transport {
    type Response = Response<Body>;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, BoxError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        Box::pin(self.clone().send(request))
    }
}

/// Whether a call failed because no daemon answers at the socket or port. Such a call had no effect.
pub fn is_unreachable(status: &Status) -> bool {
    std::error::Error::source(status)
        .is_some_and(|source| source.is::<ConnectError>() || source.is::<PortError>())
}

/// Longest time for which a wait for a result goes on without the answer of a leader, unless the user gives a limit.
pub const OUTAGE_MAX: std::time::Duration = std::time::Duration::from_secs(600);

/// Whether a call may succeed later: the leader changes or is overloaded, or the daemon restarts.
pub fn may_pass(status: &Status) -> bool {
    std::error::Error::source(status).is_some()
        || matches!(
            status.code(),
            Code::Unavailable | Code::DeadlineExceeded | Code::ResourceExhausted | Code::Cancelled
        )
}

/// Whether an error is an answer: there is no such thing, or none for this node or user.
pub fn means_none(code: Code) -> bool {
    matches!(
        code,
        Code::NotFound | Code::FailedPrecondition | Code::PermissionDenied
    )
}

/// The error type of a client, which has the words and codes that its users know.
pub trait CallError: From<Status> + From<WireError> + Send + 'static {
    /// Translates the error of a call about the cluster. It may ask the daemon for the cause.
    fn explain(_: &Client<Self>, status: Status) -> impl Future<Output = Self> + Send {
        async { status.into() }
    }

    /// Whether the request was based on a state that has changed since: the code is [`Code::Aborted`].
    fn is_stale(&self) -> bool {
        false
    }

    /// Whether no leader or no quorum has answered, as under overload: the code is [`Code::Unavailable`].
    fn is_outage(&self) -> bool {
        false
    }
}

/// For callers that decide by the code of an error.
impl CallError for Status {
    fn is_stale(&self) -> bool {
        self.code() == Code::Aborted
    }

    fn is_outage(&self) -> bool {
        self.code() == Code::Unavailable
    }
}

/// Repeats a read of a waiting command through an outage of up to [`OUTAGE_MAX`], because its work goes on meanwhile.
pub(crate) async fn through_outage<T, E: CallError, F: Future<Output = Result<T, E>>>(
    mut read: impl FnMut() -> F,
) -> Result<T, E> {
    let began = std::time::Instant::now();
    loop {
        match read().await {
            Err(error) if error.is_outage() && began.elapsed() < OUTAGE_MAX => {}
            result => return result,
        }
        tokio::time::sleep(std::time::Duration::from_millis(500)).await;
    }
}

/// Receives the warning that a reply was made from the last known state.
type Warn = Box<dyn Fn(&str) + Send + Sync>;

/// The calls of one user to the daemon, with errors of the type `E`.
pub struct Client<E> {
    route: Arc<Route>,
    /// Present if reads accept the last known state without a quorum.
    old_state: Option<Arc<(Once, Warn)>>,
    /// Whether reads take the state of the manager as it is.
    is_after_read: bool,
    /// Whether the socket stands for the daemon of another machine.
    is_remote: bool,
    /// Present if the calls about the cluster share one connection.
    kept: Option<Arc<OnceCell<Channel>>>,
    /// Present if the calls to hosts share one connection.
    kept_for_hosts: Option<Arc<OnceCell<Channel>>>,
    /// The node that answers the calls to this host; absent: that of the daemon.
    node: Option<NodeId>,
    /// ID of the `docker stack deploy` for which the calls are made.
    docker_deploy: Option<u64>,
    error: PhantomData<fn() -> E>,
}

impl<E> Clone for Client<E> {
    fn clone(&self) -> Self {
        self.with_errors()
    }
}

impl<E> Client<E> {
    /// Returns the same client with errors of the type `F`.
    pub fn with_errors<F>(&self) -> Client<F> {
        Client {
            kept: self.kept.clone(),
            kept_for_hosts: self.kept_for_hosts.clone(),
            node: self.node,
            docker_deploy: self.docker_deploy,
            route: self.route.clone(),
            old_state: self.old_state.clone(),
            is_after_read: self.is_after_read,
            is_remote: self.is_remote,
            error: PhantomData,
        }
    }
}

impl<E: CallError> Client<E> {
    /// Returns a client of the daemon at a Unix socket.
    pub fn new(socket: PathBuf) -> Self {
        Self::by(Route::Socket(socket))
    }

    /// Returns a client of the daemon of another machine, for which a Unix socket stands.
    pub fn remote(socket: PathBuf) -> Self {
        Self {
            is_remote: true,
            ..Self::new(socket)
        }
    }

    /// Returns a client of the port for users.
    pub fn at_port(route: PortRoute) -> Self {
        Self {
            is_remote: true,
            ..Self::by(Route::Port(route))
        }
    }

    /// Returns the address of the port for users, if the calls go there.
    pub fn port_url(&self) -> Option<&PortUrl> {
        match &*self.route {
            Route::Port(port) => Some(&port.url),
            Route::Socket(_) | Route::Inside(..) => None,
        }
    }

    /// Whether the daemon is on another machine, so that it does not have the files of this one.
    pub fn is_remote(&self) -> bool {
        self.is_remote
    }

    /// Returns a client inside the daemon. `user` makes the calls; absent: it is unknown.
    pub fn inside(services: Services, user: Option<User>) -> Self {
        Self::by(Route::Inside(services, user))
    }

    fn by(route: Route) -> Self {
        Self {
            route: Arc::new(route),
            old_state: None,
            is_after_read: false,
            is_remote: false,
            kept: None,
            kept_for_hosts: None,
            node: None,
            docker_deploy: None,
            error: PhantomData,
        }
    }

    /// Returns the socket of the daemon; absent if the calls use none.
    pub fn socket(&self) -> Option<&Path> {
        match &*self.route {
            Route::Socket(path) => Some(path),
            Route::Inside(..) | Route::Port(_) => None,
        }
    }

    /// Returns a client whose reads accept the last known state while the cluster has no quorum. It is for callers that only show or
    /// save the state, and decide nothing from it. `warn` gets the warning of the first such reply.
    pub fn accepting_old(&self, warn: impl Fn(&str) + Send + Sync + 'static) -> Self {
        Self {
            old_state: Some(Arc::new((Once::new(), Box::new(warn)))),
            ..self.clone()
        }
    }

    /// Returns a client for the further reads of an answer whose first read has just succeeded. They see at least the state of that
    /// read, so the manager does not ask the others again.
    pub fn after_read(&self) -> Self {
        Self {
            is_after_read: true,
            ..self.clone()
        }
    }

    /// Returns a client whose calls about the cluster share one connection, because each new one may cost a login by ssh. Its caller
    /// must read every stream without delay. Calls to hosts, which carry logs and terminals, keep connections of their own.
    pub fn keeping_connection(&self) -> Self {
        Self {
            kept: Some(Arc::default()),
            ..self.clone()
        }
    }

    /// Returns a client with a new connection that all its calls share, also those to hosts. A connection carries a limited number of
    /// streams: 256 at the port for users.
    pub fn on_one_connection(&self) -> Self {
        let kept = Some(Arc::default());
        Self {
            route: match &*self.route {
                Route::Port(port) => Arc::new(Route::Port(port.unconnected())),
                Route::Socket(_) | Route::Inside(..) => self.route.clone(),
            },
            kept_for_hosts: kept.clone(),
            kept,
            ..self.clone()
        }
    }

    /// Returns a client whose changes of a stack are one revision with all others that have this ID.
    pub fn in_docker_deploy(&self, id: Option<u64>) -> Self {
        Self {
            docker_deploy: id,
            ..self.clone()
        }
    }

    /// Whether a reply to this client was made from the last known state.
    pub fn has_read_old(&self) -> bool {
        (self.old_state.as_deref()).is_some_and(|(once, _)| once.is_completed())
    }

    /// Makes the request of a call that reads the state.
    pub fn read_request<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        for (key, is_set) in [
            (proto::status::ACCEPT_OLD, self.old_state.is_some()),
            (proto::status::AFTER_READ, self.is_after_read),
        ] {
            if is_set {
                request
                    .metadata_mut()
                    .insert(key, MetadataValue::from_static("1"));
            }
        }
        request
    }

    /// Returns the message of a reply about the cluster, and passes on the warning if the reply is marked as old.
    pub async fn reply<T>(&self, reply: Result<tonic::Response<T>, Status>) -> Result<T, E> {
        let reply = match reply {
            Ok(reply) => reply,
            Err(status) => return Err(E::explain(self, status).await),
        };
        if let Some((once, warn)) = self.old_state.as_deref()
            && let Some(warning) = reply.metadata().get(proto::status::OLD)
        {
            once.call_once(|| warn(&String::from_utf8_lossy(warning.as_bytes())));
        }
        Ok(reply.into_inner())
    }

    fn transport(&self, node: Option<NodeId>) -> Transport {
        Transport {
            route: self.route.clone(),
            channel: self.kept.clone().unwrap_or_default(),
            node: node.and_then(|node| node.to_string().try_into().ok()),
            docker_deploy: self.docker_deploy,
        }
    }

    /// Returns a client for calls about the cluster.
    pub fn control(&self) -> Control {
        ControlClient::new(self.transport(None)).max_decoding_message_size(ANSWER_MAX)
    }

    /// Returns a client for calls about tokens.
    pub fn tokens(&self) -> TokensClient<Transport> {
        TokensClient::new(self.transport(None)).max_decoding_message_size(ANSWER_MAX)
    }

    /// Returns a client for calls about logins by OpenID Connect.
    pub fn logins(&self) -> LoginsClient<Transport> {
        LoginsClient::new(self.transport(None)).max_decoding_message_size(ANSWER_MAX)
    }

    /// Returns a client for calls about the policies of stacks.
    pub fn policies(&self) -> PoliciesClient<Transport> {
        PoliciesClient::new(self.transport(None)).max_decoding_message_size(ANSWER_MAX)
    }

    /// Returns a client for calls about the stacks and services that follow.
    pub fn follows(&self) -> FollowsClient<Transport> {
        FollowsClient::new(self.transport(None)).max_decoding_message_size(ANSWER_MAX)
    }

    /// The calls about the receivers of notifications.
    pub fn receivers(&self) -> ReceiversClient<Transport> {
        ReceiversClient::new(self.transport(None))
    }

    /// Returns a client for calls about the audit log.
    pub fn audit(&self) -> AuditClient<Transport> {
        AuditClient::new(self.transport(None)).max_decoding_message_size(ANSWER_MAX)
    }

    /// Returns a client for calls about the past use of services and nodes.
    pub fn usage(&self) -> UsageClient<Transport> {
        UsageClient::new(self.transport(None)).max_decoding_message_size(ANSWER_MAX)
    }

    /// Returns a client for the calls about the round of reboots.
    pub fn reboots(&self) -> RebootsClient<Transport> {
        RebootsClient::new(self.transport(None)).max_decoding_message_size(ANSWER_MAX)
    }

    /// Returns a client for the list of problems.
    pub(crate) fn problems(&self) -> ProblemsClient<Transport> {
        ProblemsClient::new(self.transport(None)).max_decoding_message_size(ANSWER_MAX)
    }

    /// Returns a client for calls about the copies of volumes.
    pub fn volumes(&self) -> VolumesClient<Transport> {
        VolumesClient::new(self.transport(None)).max_decoding_message_size(ANSWER_MAX)
    }

    /// Returns a client for calls to this host.
    pub fn host(&self) -> Host {
        self.host_of(self.node)
    }

    /// Returns a client for which another node is "this host".
    pub fn at_node(&self, node: NodeId) -> Self {
        Self {
            node: Some(node),
            ..self.clone()
        }
    }

    /// Returns a client for calls to a node through the managers; without a node, for calls to this host.
    pub fn host_of(&self, node: Option<NodeId>) -> Host {
        let transport = Transport {
            channel: self.kept_for_hosts.clone().unwrap_or_default(),
            ..self.transport(node)
        };
        HostClient::new(transport).max_decoding_message_size(ANSWER_MAX)
    }

    /// As [`Self::host_of`], with a new connection to the port for users. There, two uploads that nobody reads fill the window of a
    /// connection, and would stop all its calls. Absent for a socket, whose window is wide.
    pub fn host_for_upload(&self, node: Option<NodeId>) -> Option<Host> {
        let Route::Port(port) = &*self.route else {
            return None;
        };
        Some(Self::at_port(port.unconnected()).host_of(node))
    }

    /// Returns the configuration and state of a container of this host.
    pub async fn container(&self, reference: &str) -> Result<ContainerDetails, E> {
        let container = reference.trim_start_matches('/').to_owned();
        let request = ContainerRequest { container };
        Ok(self.host().inspect_container(request).await?.into_inner())
    }

    /// Returns what this node knows about itself and its cluster.
    pub async fn info(&self) -> Result<Info, E> {
        Ok(self.control().get_info(GetInfoRequest {}).await?.into_inner())
    }

    /// Returns the rights of the user.
    pub async fn rights(&self) -> Result<model::access::Rights, E> {
        let identity = self.tokens().who_am_i(proto::control::WhoAmIRequest {}).await?;
        let grants = identity
            .get_ref()
            .grants
            .iter()
            .filter_map(|grant| grant.parse().ok());
        Ok(model::access::Rights(grants.collect()))
    }

    /// Lists objects of the cluster as messages, which also have the fields that only clients get.
    pub async fn list_wire(&self, kind: Kind, filters: Vec<Filter>) -> Result<Vec<types::Object>, E> {
        Ok(self.list_pages(kind, filters, kind != Kind::Task).await?.0)
    }

    /// Asks for a list until it is complete. Only a compact list of hundreds of megabytes needs more than one call.
    async fn list_pages(
        &self,
        kind: Kind,
        filters: Vec<Filter>,
        is_compact: bool,
    ) -> Result<(Vec<types::Object>, u64), E> {
        let (mut all, mut index) = (Vec::new(), 0);
        loop {
            let request = self.read_request(ListRequest {
                kind: kind.into(),
                filters: filters.clone(),
                limit: 0,
                offset: u32::try_from(all.len()).unwrap_or(u32::MAX),
                is_compact,
            });
            let page = self.reply(self.control().list(request).await).await?;
            let is_last = page.objects.is_empty() || all.len() + page.objects.len() >= page.total as usize;
            if all.is_empty() {
                (all, index) = (page.objects, page.index);
            } else {
                all.extend(page.objects);
            }
            if is_last {
                return Ok((all, index));
            }
        }
    }

    /// Returns one object as a message, by its ID, its name, or a unique prefix of its ID.
    pub async fn get_wire(&self, kind: Kind, reference: &str) -> Result<types::Object, E> {
        let (kind, reference) = (kind.into(), reference.into());
        let request = self.read_request(GetRequest { kind, reference });
        self.reply(self.control().get(request).await).await
    }

    /// Returns the objects of a kind that match the filters. Each filter is `key=value`.
    pub async fn list(&self, kind: Kind, filters: &[String]) -> Result<Vec<Object>, E> {
        Ok(self.list_with_index(kind, filters).await?.0)
    }

    /// As [`Self::list`], with the index of the log at which the list was begun.
    pub(crate) async fn list_with_index(
        &self,
        kind: Kind,
        filters: &[String],
    ) -> Result<(Vec<Object>, u64), E> {
        let (objects, index) = self.list_pages(kind, read_filters(filters)?, true).await?;
        Ok((SharedSpecs::read_all(objects)?, index))
    }

    /// Returns one object by its ID, its name, or a unique prefix of its ID.
    pub async fn get(&self, kind: Kind, reference: &str) -> Result<Object, E> {
        Ok(self.get_wire(kind, reference).await?.try_into()?)
    }

    /// Creates an object.
    pub async fn create(&self, spec: spec::Spec) -> Result<CreateReply, E> {
        let request = CreateRequest {
            spec: Some(Spec { spec: Some(spec) }),
            no_resolve_image: false,
        };
        self.reply(self.control().create(request).await).await
    }

    /// Changes an object, if it still has this version.
    pub async fn update(&self, reference: String, version: u64, spec: spec::Spec) -> Result<UpdateReply, E> {
        let request = UpdateRequest {
            reference,
            version,
            spec: Some(Spec { spec: Some(spec) }),
            ..UpdateRequest::default()
        };
        self.reply(self.control().update(request).await).await
    }

    /// Removes one object.
    pub async fn remove(&self, kind: Kind, reference: String, force: bool) -> Result<(), E> {
        let request = removal(kind, reference, force);
        self.reply(self.control().remove(request).await).await.map(drop)
    }

    /// Returns the settings and state of the cluster.
    pub async fn cluster(&self) -> Result<Arc<Cluster>, E> {
        match self.get(Kind::Cluster, "").await? {
            Object::Cluster(cluster) => Ok(cluster),
            _ => Err(other_kind().into()),
        }
    }

    /// Returns one service.
    pub async fn service(&self, reference: &str) -> Result<Arc<Service>, E> {
        match self.get(Kind::Service, reference).await? {
            Object::Service(service) => Ok(service),
            _ => Err(other_kind().into()),
        }
    }

    /// Returns the networks that match the filters.
    pub async fn networks(&self, filters: &[String]) -> Result<Vec<Arc<Network>>, E> {
        let objects = self.list(Kind::Network, filters).await?.into_iter();
        Ok(objects
            .filter_map(|o| if let Object::Network(n) = o { Some(n) } else { None })
            .collect())
    }

    /// Returns those of these networks that exist.
    pub async fn networks_among(
        &self,
        ids: impl IntoIterator<Item = NetworkId>,
    ) -> Result<Vec<Arc<Network>>, E> {
        let filters = Vec::from_iter(ids.into_iter().map(|id| format!("id={id}")));
        if filters.is_empty() {
            return Ok(Vec::new());
        }
        self.networks(&filters).await
    }

    /// Returns the tasks that match the filters.
    pub async fn tasks(&self, filters: &[String]) -> Result<Vec<Arc<Task>>, E> {
        let objects = self.list(Kind::Task, filters).await?.into_iter();
        Ok(objects
            .filter_map(|o| if let Object::Task(t) = o { Some(t) } else { None })
            .collect())
    }

    /// Returns the nodes that match the filters, each with its status as a manager; absent for workers.
    pub async fn nodes(&self, filters: &[String]) -> Result<Vec<(Arc<Node>, Option<ManagerStatus>)>, E> {
        let mut nodes = Vec::new();
        for object in self.list_wire(Kind::Node, read_filters(filters)?).await? {
            let manager = match &object.object {
                Some(types::object::Object::Node(node)) => node.manager.clone(),
                _ => None,
            };
            if let Object::Node(node) = object.try_into()? {
                nodes.push((node, manager));
            }
        }
        Ok(nodes)
    }

    /// Returns the status of a node as a manager; absent for workers.
    pub async fn manager(&self, node: &Node) -> Result<Option<ManagerStatus>, E> {
        let found = self.nodes(&[format!("id={}", node.id)]).await?;
        Ok(found.into_iter().find_map(|(_, manager)| manager))
    }

    /// Returns the services that match the filters, each with its numbers of running tasks and, for a job, of completed tasks.
    pub async fn services(
        &self,
        filters: &[String],
    ) -> Result<Vec<(Arc<Service>, ServiceStatus, Option<JobTally>)>, E> {
        let mut services = Vec::new();
        for object in self.list_wire(Kind::Service, read_filters(filters)?).await? {
            let (status, tally) = match &object.object {
                Some(types::object::Object::Service(service)) => (service.status, service.tally),
                _ => (None, None),
            };
            if let Object::Service(service) = object.try_into()? {
                services.push((service, status.unwrap_or_default(), tally));
            }
        }
        Ok(services)
    }
}

fn other_kind() -> Status {
    Status::internal("the daemon answered another kind of object")
}

/// Reads filters that are written as `key=value`.
pub fn read_filters(texts: &[String]) -> Result<Vec<Filter>, Status> {
    let read = |text: &String| {
        let (key, value) = text.split_once('=').ok_or_else(|| {
            Status::invalid_argument(format!("the filter \"{text}\" cannot be read: write KEY=VALUE"))
        })?;
        let (key, value) = (key.into(), value.into());
        Ok(Filter { key, value })
    };
    texts.iter().map(read).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_waiting_command_reads_again_only_after_an_outage() {
        for (code, wanted) in [(Code::Unavailable, Ok(7)), (Code::NotFound, Err(Code::NotFound))] {
            let mut failure = Some(Status::new(code, ""));
            let read = through_outage(|| std::future::ready(failure.take().map_or(Ok(7), Err))).await;
            assert_eq!(read.map_err(|status| status.code()), wanted);
        }
    }
}
