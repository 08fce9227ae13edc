//! The Control service: operators read and change the cluster with it.

mod acme;
mod cluster;
mod copies;
mod dependencies;
mod filter;
pub(crate) mod follower;
mod host_paths;
mod image_pins;
pub(crate) mod old_state;
mod preview;
mod reads;
mod replacements;
mod results;
mod routes;
mod shown;
pub(super) mod stack_plan;
mod stacks;
mod stale;
mod steps;
mod watch;

use std::collections::BTreeSet;
use std::sync::Arc;

use manager_core::access::{self, Sight};
use manager_core::volumes::admission::paths::adoption;
use manager_core::{Admitted, Kind, Refusal, State, admit};
use model::Timestamp;
use model::access::Role;
use model::object::{Key, NodeRole};
use model::spec::FoundPaths;
use proto::control as wire;
use proto::control::control_server::Control;
use proto::convert::WireError;
use proto::types;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status, Streaming};

use super::RpcResult;
use super::writes::RequestOrigin;
use crate::dispatcher::ResponseStream;
use crate::node::Manager;
use crate::raft::UnlockKeyError;
use crate::random::RandomIds;

use old_state::StateRead;

/// The Control service of a manager.
pub struct ControlRpc {
    manager: Manager,
}

impl ControlRpc {
    pub(crate) fn new(manager: Manager) -> Self {
        Self { manager }
    }

    /// Returns the newest cluster state. It contains every write that any manager acknowledged before this call.
    async fn read(&self) -> Result<Arc<State>, Status> {
        Ok(self.manager.require_cluster()?.log.read_latest().await?)
    }

    /// Returns the newest cluster state, or the last known one if there is no quorum and the call accepts that.
    async fn read_or_old(&self, call: &MetadataMap) -> Result<StateRead, Status> {
        StateRead::of(&self.manager.require_cluster()?.log, call).await
    }

    async fn write(
        &self,
        origin: RequestOrigin,
        decide: impl FnMut(&State, Timestamp, &mut RandomIds) -> Result<Admitted, Refusal> + Send + 'static,
    ) -> Result<(Admitted, u64), Status> {
        self.manager.write(origin, decide).await
    }
}

fn kind_of(number: i32) -> Result<types::Kind, Status> {
    types::Kind::try_from(number)
        .map_err(|_| Status::invalid_argument(format!("this manager does not know the object kind {number}")))
}

fn expected(version: u64) -> Option<u64> {
    (version != 0).then_some(version)
}

fn created((admitted, version): (Admitted, u64)) -> Response<wire::CreateReply> {
    let id = admitted.keys.first().map(|k| k.id_text()).unwrap_or_default();
    Response::new(wire::CreateReply {
        id,
        version,
        warnings: admitted.warnings,
        decided_at_ms: admitted.decided_at.0,
    })
}

fn updated((admitted, version): (Admitted, u64)) -> Response<wire::UpdateReply> {
    Response::new(wire::UpdateReply {
        version,
        warnings: admitted.warnings,
        decided_at_ms: admitted.decided_at.0,
    })
}

/// Spec of an object in a request, converted to the types of the model.
enum ObjectSpec {
    Service(Box<model::spec::ServiceSpec>),
    Network(model::spec::NetworkSpec),
    Secret(model::spec::SecretSpec),
    Config(model::spec::ConfigSpec),
    Node(model::object::NodeSpec),
}

impl ObjectSpec {
    /// The kind and the name; a node has no name in its spec.
    fn heading(&self) -> (Kind, Option<&String>) {
        match self {
            Self::Service(spec) => (Kind::Service, Some(&spec.name)),
            Self::Network(spec) => (Kind::Network, Some(&spec.name)),
            Self::Secret(spec) => (Kind::Secret, Some(&spec.name)),
            Self::Config(spec) => (Kind::Config, Some(&spec.name)),
            Self::Node(_) => (Kind::Node, None),
        }
    }
}

fn spec_of(spec: Option<wire::Spec>) -> Result<ObjectSpec, Status> {
    use wire::spec::Spec as W;
    let spec = spec
        .and_then(|s| s.spec)
        .ok_or_else(|| Status::invalid_argument("the request has no spec"))?;
    Ok(match spec {
        W::Service(s) => ObjectSpec::Service(Box::new(s.try_into().map_err(|e: WireError| Status::from(e))?)),
        W::Network(s) => ObjectSpec::Network(s.try_into().map_err(|e: WireError| Status::from(e))?),
        W::Secret(s) => ObjectSpec::Secret(s.into()),
        W::Config(s) => ObjectSpec::Config(s.into()),
        W::Node(s) => ObjectSpec::Node(s.into()),
    })
}

impl Control for ControlRpc {
    type WatchStream = ResponseStream<wire::WatchEvent>;
    type BackupStream = ResponseStream<wire::BackupPiece>;

    async fn get_info(&self, request: Request<wire::GetInfoRequest>) -> RpcResult<wire::Info> {
        let (mut info, rights) = (self.info(), RequestOrigin::of(&request).rights);
        if let Some(state) = self
            .manager
            .known_state()
            .filter(|_| !rights.has(Role::Read, None))
        {
            reads::confine_info(Sight::new(&state, &rights), &mut info);
        }
        Ok(Response::new(info))
    }

    async fn init_cluster(
        &self,
        request: Request<wire::InitClusterRequest>,
    ) -> RpcResult<wire::InitClusterReply> {
        self.init(request).await
    }

    async fn join_cluster(
        &self,
        request: Request<wire::JoinClusterRequest>,
    ) -> RpcResult<wire::JoinClusterReply> {
        self.join(request).await
    }

    async fn unlock(&self, request: Request<wire::UnlockRequest>) -> RpcResult<wire::UnlockReply> {
        let key = (request.get_ref().key.parse())
            .map_err(|e: UnlockKeyError| Status::invalid_argument(e.to_string()))?;
        self.manager.unlock(&key).await?;
        Ok(Response::new(wire::UnlockReply {}))
    }

    async fn update_cluster(
        &self,
        request: Request<wire::UpdateClusterRequest>,
    ) -> RpcResult<wire::UpdateClusterReply> {
        self.change_cluster(request).await
    }

    async fn update_acme(&self, request: Request<wire::UpdateAcmeRequest>) -> RpcResult<wire::UpdateReply> {
        self.change_acme(request).await.map(updated)
    }

    async fn join_token(&self, request: Request<wire::JoinTokenRequest>) -> RpcResult<wire::JoinTokenReply> {
        self.token(request).await
    }

    async fn unlock_key(&self, _request: Request<wire::UnlockKeyRequest>) -> RpcResult<wire::UnlockKeyReply> {
        self.key().await
    }

    async fn rotate_authority(
        &self,
        request: Request<wire::RotateAuthorityRequest>,
    ) -> RpcResult<wire::RotateAuthorityReply> {
        self.rotate(request).await
    }

    async fn backup(&self, request: Request<wire::BackupRequest>) -> RpcResult<Self::BackupStream> {
        self.make_backup(request).await
    }

    async fn restore_cluster(
        &self,
        request: Request<Streaming<wire::RestoreRequest>>,
    ) -> RpcResult<wire::InitClusterReply> {
        self.restore(request).await
    }

    async fn leave_cluster(
        &self,
        request: Request<wire::LeaveClusterRequest>,
    ) -> RpcResult<wire::LeaveClusterReply> {
        let warning = self.manager.leave(request.get_ref().force).await?;
        Ok(Response::new(wire::LeaveClusterReply {
            warning: warning.unwrap_or_default(),
        }))
    }

    async fn list(&self, request: Request<wire::ListRequest>) -> RpcResult<wire::ListReply> {
        self.list_objects(request).await
    }

    async fn get(&self, request: Request<wire::GetRequest>) -> RpcResult<types::Object> {
        self.get_object(request).await
    }

    async fn create(&self, request: Request<wire::CreateRequest>) -> RpcResult<wire::CreateReply> {
        let id = RequestOrigin::of(&request);
        let request = request.into_inner();
        let spec = spec_of(request.spec)?;
        if matches!(spec, ObjectSpec::Node(_)) {
            return Err(Status::invalid_argument(
                "a node cannot be created by a request: run rswarm swarm join on its host",
            ));
        }
        let pinning = self.pinning_of(&spec, request.no_resolve_image)?;
        let found = match &spec {
            ObjectSpec::Service(spec) => self.paths_of_service(spec, &id.rights).await?,
            _ => FoundPaths::default(),
        };
        let ((kind, name), rights) = (spec.heading(), id.rights.clone());
        let written = self
            .write(id.naming(kind, name), move |state, now, ids| match &spec {
                ObjectSpec::Service(spec) => {
                    let mut spec = (**spec).clone();
                    let warning = pinning.as_ref().map_or(Ok(None), |p| p.apply(state, &mut spec))?;
                    access::confine(state, &rights, None, &mut spec)?;
                    image_pins::with_warnings(
                        admit::create_service_with(state, spec, &found, now, ids)
                            .and_then(|made| admit::check_service(state, made, &found, false)),
                        warning,
                    )
                }
                ObjectSpec::Network(spec) => admit::create_network(state, spec.clone(), now, ids),
                ObjectSpec::Secret(spec) => admit::create_file(state, spec.clone(), now, ids),
                ObjectSpec::Config(spec) => admit::create_file(state, spec.clone(), now, ids),
                ObjectSpec::Node(_) => Ok(Admitted::default()),
            })
            .await?;
        Ok(created(written))
    }

    async fn update(&self, request: Request<wire::UpdateRequest>) -> RpcResult<wire::UpdateReply> {
        let id = RequestOrigin::of(&request);
        let request = request.into_inner();
        let spec = spec_of(request.spec)?;
        let reached = match &spec {
            ObjectSpec::Node(_) => self.manager.require_cluster()?.log.answering().await,
            _ => BTreeSet::new(),
        };
        let found = match &spec {
            ObjectSpec::Service(spec) => self.paths_of_service(spec, &id.rights).await?,
            _ => FoundPaths::default(),
        };
        let (reference, version) = (request.reference, expected(request.version));
        let pinning = self.pinning_of(&spec, request.no_resolve_image)?;
        let renewed = self.with_image(&spec, &request.image_for_new_tasks)?;
        let may_promote = matches!(&spec, ObjectSpec::Node(node) if node.role == NodeRole::Manager);
        let (kind, rights) = (spec.heading().0, id.rights.clone());
        let read_by_docker = id.docker_deploy.and(version);
        let id = id.naming(kind, [&reference]);
        let decide = move |state: &State, now, _: &mut RandomIds| {
            let sight = Sight::new(state, &rights);
            let role = if kind == Kind::Service {
                Role::Operate
            } else {
                Role::Deploy
            };
            // A user does not see the registry login of the own stack, but may renew it.
            let reference = &if kind == Kind::Secret && access::is_own_name(state, &rights, kind, &reference)
            {
                reference.clone()
            } else {
                sight.target(kind, &reference, role)?
            };
            match &spec {
                ObjectSpec::Service(spec) => {
                    let same =
                        read_by_docker.and_then(|read| admit::version_of_same_spec(state, reference, read));
                    let version = same.or(version);
                    if let Some(spec) = shown::with_hidden_values(sight, reference, spec)? {
                        let admitted = admit::update_service(state, reference, version, spec, now)?;
                        return admit::check_service(state, admitted, &found, false);
                    }
                    let update = |spec: &model::spec::ServiceSpec,
                                  pinning: Option<&admit::Pinning>|
                     -> Result<Admitted, Refusal> {
                        let mut spec = spec.clone();
                        let warning = pinning.map_or(Ok(None), |p| p.apply(state, &mut spec))?;
                        let withheld = access::confine(state, &rights, None, &mut spec)?;
                        let admitted =
                            admit::update_service_with(state, (reference, version), spec, &found, now)
                                .and_then(|made| admit::check_service(state, made, &found, false))
                                .map(|made| admit::keep_named_copies(state, &rights, made));
                        image_pins::with_warnings(admitted, warning.into_iter().chain(withheld))
                    };
                    let admitted = update(spec, pinning.as_ref())?;
                    match &renewed {
                        Some((spec, pinning)) if admit::changes_containers(state, &admitted.txn) => {
                            update(spec, Some(pinning))
                        }
                        _ => Ok(admitted),
                    }
                }
                ObjectSpec::Secret(spec) => admit::relabel_file(state, reference, version, spec),
                ObjectSpec::Config(spec) => admit::relabel_file(state, reference, version, spec),
                ObjectSpec::Node(spec) => {
                    admit::update_node(state, reference, version, spec.clone(), &reached, now)
                }
                ObjectSpec::Network(spec) => admit::update_network(state, reference, version, spec, now),
            }
        };
        let mut written = self.write(id, decide).await?;
        if may_promote {
            let late = self.manager.wait_for_new_locks(&written.0.keys).await;
            written.0.warnings.extend(late);
        }
        Ok(updated(written))
    }

    async fn replace_file(
        &self,
        request: Request<wire::ReplaceFileRequest>,
    ) -> RpcResult<wire::ReplaceFileReply> {
        replacements::file(&self.manager, request).await
    }

    async fn store_registry_login(
        &self,
        request: Request<wire::StoreRegistryLoginRequest>,
    ) -> RpcResult<wire::UpdateReply> {
        replacements::login(&self.manager, request).await
    }

    async fn remove(&self, request: Request<wire::RemoveRequest>) -> RpcResult<wire::RemoveReply> {
        let id = RequestOrigin::of(&request);
        let request = request.into_inner();
        let kind = match kind_of(request.kind)?.in_model() {
            Some(Kind::Task | Kind::Stack | Kind::Certificate | Kind::Issuers | Kind::Access) | None => {
                return Err(Status::invalid_argument(
                    "only nodes, services, networks, secrets, configs and volumes can be removed",
                ));
            }
            Some(kind) => kind,
        };
        let (refs, force) = (request.references, request.force);
        let (rights, id) = (id.rights.clone(), id.naming(kind, &refs));
        let cluster = self.manager.require_cluster()?;
        let volumes = cluster.dispatcher.volumes.clone();
        let (admitted, _) = self
            .write(id, move |state, _, _| match kind {
                Kind::Node if !rights.is_admin() => Err(access::lacks_role(&rights, Role::Admin, None)),
                Kind::Node => admit::remove_nodes(state, &refs, force),
                Kind::Service => admit::remove_services(state, &refs),
                Kind::Network => admit::remove_networks(state, &refs),
                Kind::Secret | Kind::Config => admit::remove_unused(state, kind, &refs),
                Kind::Volume => admit::remove_volumes(state, &volumes.reports(), &refs),
                Kind::Task | Kind::Stack | Kind::Certificate | Kind::Issuers | Kind::Access => {
                    Ok(Admitted::default())
                }
            })
            .await?;
        Ok(Response::new(wire::RemoveReply {
            ids: admitted.keys.into_iter().map(Key::id_text).collect(),
            warnings: admitted.warnings,
            deletes_files: kind == Kind::Volume,
        }))
    }

    async fn scale_services(
        &self,
        request: Request<wire::ScaleServicesRequest>,
    ) -> RpcResult<wire::UpdateReply> {
        let id = RequestOrigin::of(&request);
        let scales: Vec<(String, u32)> = request
            .into_inner()
            .scales
            .into_iter()
            .map(|s| (s.reference, s.replicas))
            .collect();
        let id = id.naming(Kind::Service, scales.iter().map(|(reference, _)| reference));
        Ok(updated(
            self.write(id, move |state, _, _| admit::scale_services(state, &scales))
                .await?,
        ))
    }

    async fn rollback_service(
        &self,
        request: Request<wire::RollbackServiceRequest>,
    ) -> RpcResult<wire::UpdateReply> {
        let id = RequestOrigin::of(&request).naming(Kind::Service, [&request.get_ref().reference]);
        let request = request.into_inner();
        let version = expected(request.version);
        let to = Some(request.revision).filter(|number| *number != 0);
        let found = self
            .paths_of_earlier_spec(&request.reference, to, &id.rights)
            .await?;
        let written = self
            .write(id, move |state, now, _| {
                let admitted = admit::rollback_service(state, &request.reference, version, to, now)?;
                admit::check_service(state, admitted, &found, true)
            })
            .await?;
        Ok(updated(written))
    }

    async fn preview_change(
        &self,
        request: Request<wire::PreviewChangeRequest>,
    ) -> RpcResult<wire::PreviewChangeReply> {
        preview::change(&self.manager, request).await
    }

    async fn rebalance_service(
        &self,
        request: Request<wire::RebalanceServiceRequest>,
    ) -> RpcResult<wire::RebalanceServiceReply> {
        let named = (!request.get_ref().all).then_some(&request.get_ref().reference);
        let id = RequestOrigin::of(&request).naming(Kind::Service, named);
        let (wanted, rights) = (request.into_inner(), id.rights.clone());
        let (admitted, _) = self
            .write(id, move |state, _, _| {
                if wanted.all {
                    let sight = Sight::new(state, &rights);
                    let is_own =
                        |own: &model::object::Service| sight.role_for_service(own) >= Some(Role::Operate);
                    return Ok(admit::rebalance_all(
                        state,
                        is_own,
                        wanted.parallelism,
                        wanted.dry_run,
                    ));
                }
                // If no task moves, the result names no object that could be checked.
                let service =
                    Sight::new(state, &rights).target(Kind::Service, &wanted.reference, Role::Operate)?;
                admit::rebalance_service(state, &service, wanted.parallelism, wanted.dry_run)
            })
            .await?;
        Ok(Response::new(wire::RebalanceServiceReply {
            warnings: admitted.warnings,
            tasks: admitted.keys.into_iter().map(Key::id_text).collect(),
        }))
    }

    async fn steer_rollout(
        &self,
        request: Request<wire::SteerRolloutRequest>,
    ) -> RpcResult<wire::UpdateReply> {
        let id = RequestOrigin::of(&request).naming(Kind::Service, [&request.get_ref().reference]);
        let request = request.into_inner();
        let version = expected(request.version);
        let steer = match request.steer() {
            wire::Steer::Pause => admit::Steer::Pause,
            wire::Steer::Resume => admit::Steer::Resume,
            wire::Steer::Promote => admit::Steer::Promote,
            wire::Steer::Abort => admit::Steer::Abort,
            wire::Steer::IgnoreBudget => admit::Steer::IgnoreBudget,
        };
        let written = self
            .write(id, move |state, now, _| {
                admit::steer_rollout(state, &request.reference, version, steer, now)
            })
            .await?;
        Ok(updated(written))
    }

    async fn rehome_volume(
        &self,
        request: Request<wire::RehomeVolumeRequest>,
    ) -> RpcResult<wire::UpdateReply> {
        let id = RequestOrigin::of(&request);
        let wanted = request.into_inner();
        if let Some(node) = wanted.node.as_ref().filter(|_| adoption::is_path(&wanted.name)) {
            return Ok(updated(self.adopt_path(id, wanted.name.clone(), node).await?));
        }
        let volumes = self.manager.require_cluster()?.dispatcher.volumes.clone();
        let written = self
            .write(id, move |state, _, _| match &wanted.node {
                Some(node) => admit::adopt_volume(state, &volumes.reports(), &wanted.name, node),
                None => admit::rehome_volume(state, &wanted.name, None),
            })
            .await?;
        Ok(updated(written))
    }

    async fn list_cluster_volumes(
        &self,
        request: Request<wire::ListClusterVolumesRequest>,
    ) -> RpcResult<wire::ListClusterVolumesReply> {
        let cluster = self.manager.require_cluster()?;
        self.read_as(request, |sight, request| {
            reads::cluster_volumes(&cluster, sight, request)
        })
        .await
    }

    async fn list_routes(
        &self,
        request: Request<wire::ListRoutesRequest>,
    ) -> RpcResult<wire::ListRoutesReply> {
        let traffic = self.manager.require_cluster()?.dispatcher.traffic.routes();
        self.read_as(request, |sight, request| {
            routes::list(sight, &traffic, &request.filters)
                .map_err(|e| Status::invalid_argument(e.to_string()))
        })
        .await
    }

    async fn renew_certificate(
        &self,
        request: Request<wire::RenewCertificateRequest>,
    ) -> RpcResult<wire::UpdateReply> {
        let (id, host) = (RequestOrigin::of(&request), request.into_inner().host);
        let rights = id.rights.clone();
        let renew = move |state: &State, _, _: &mut RandomIds| {
            manager_core::certificates::renew_as(
                state,
                &host,
                &rights,
                crate::clock::wall_clock(),
                |signed| crate::chain_report::valid_from(&signed.chain),
            )
        };
        Ok(updated(self.write(id, renew).await?))
    }

    async fn switch_services(
        &self,
        request: Request<wire::SwitchServicesRequest>,
    ) -> RpcResult<wire::UpdateReply> {
        let id = RequestOrigin::of(&request).naming(Kind::Service, &request.get_ref().references);
        let switch = match request.get_ref().switch() {
            wire::Switch::Start => admit::Switch::Start,
            wire::Switch::Stop => admit::Switch::Stop,
            wire::Switch::Restart => admit::Switch::Restart,
            wire::Switch::RestartAlone => admit::Switch::RestartAlone,
            wire::Switch::DropFiles => admit::Switch::DropFiles,
        };
        let decision = copies::switch_decision(request.into_inner(), switch, id.rights.clone())?;
        Ok(updated(self.write(id, decision).await?))
    }

    async fn compare_copies(
        &self,
        request: Request<wire::CompareCopiesRequest>,
    ) -> RpcResult<wire::CompareCopiesReply> {
        self.read_as(request, copies::compare).await
    }

    async fn run_job(&self, request: Request<wire::RunJobRequest>) -> RpcResult<wire::UpdateReply> {
        let id = RequestOrigin::of(&request).naming(Kind::Service, [&request.get_ref().reference]);
        let reference = request.into_inner().reference;
        let written = self
            .write(id, move |state, now, _| admit::run_job(state, &reference, now))
            .await?;
        Ok(updated(written))
    }

    async fn service_history(
        &self,
        request: Request<wire::GetRequest>,
    ) -> RpcResult<wire::ServiceHistoryReply> {
        self.read_as(request, reads::service_history).await
    }

    async fn deploy_stack(
        &self,
        request: Request<wire::DeployStackRequest>,
    ) -> RpcResult<wire::DeployStackReply> {
        let origin = RequestOrigin::of(&request).naming(
            Kind::Stack,
            request.get_ref().stack.as_ref().map(|stack| &stack.namespace),
        );
        let mut request = request.into_inner();
        self.add_found_paths(&mut request, &origin.rights).await?;
        let decision = self.unless_stale(request, &origin, Self::first_step_decision)?;
        self.change_stacks(origin, decision).await
    }

    async fn remove_stacks(
        &self,
        request: Request<wire::RemoveStacksRequest>,
    ) -> RpcResult<wire::DeployStackReply> {
        let origin = RequestOrigin::of(&request).naming(Kind::Stack, &request.get_ref().namespaces);
        let decision = stacks::removal_decision(request.into_inner(), origin.rights.clone());
        self.change_stacks(origin, decision).await
    }

    async fn rollback_stack(
        &self,
        request: Request<wire::RollbackStackRequest>,
    ) -> RpcResult<wire::DeployStackReply> {
        let origin = RequestOrigin::of(&request).naming(Kind::Stack, [&request.get_ref().namespace]);
        let decision = self
            .rollback_decision(request.into_inner(), origin.rights.clone())
            .await?;
        self.change_stacks(origin, decision).await
    }

    async fn stack_history(
        &self,
        request: Request<wire::StackHistoryRequest>,
    ) -> RpcResult<wire::StackHistoryReply> {
        self.read_as(request, stacks::history).await
    }

    async fn get_stack_source(
        &self,
        request: Request<wire::GetStackSourceRequest>,
    ) -> RpcResult<wire::GetStackSourceReply> {
        self.read_as(request, stacks::source).await
    }

    async fn get_release(
        &self,
        request: Request<wire::GetReleaseRequest>,
    ) -> RpcResult<wire::GetReleaseReply> {
        let log = &self.manager.require_cluster()?.log;
        self.read_as(request, |sight, request| {
            stacks::release(sight, request, log.now())
        })
        .await
    }

    async fn compare_stack(
        &self,
        request: Request<wire::CompareStackRequest>,
    ) -> RpcResult<wire::CompareStackReply> {
        self.read_as(request, stacks::compare).await
    }

    async fn plan_stack(&self, request: Request<wire::PlanStackRequest>) -> RpcResult<wire::StackPlan> {
        let origin = RequestOrigin::of(&request);
        self.preview(origin, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn watch(&self, request: Request<wire::WatchRequest>) -> RpcResult<Self::WatchStream> {
        let log = &self.manager.require_cluster()?.log;
        // With this read the first event contains everything that the caller has written before.
        self.read_as(request, |sight, request| watch::start(log, sight, request))
            .await
    }

    async fn await_result(
        &self,
        request: Request<wire::AwaitResultRequest>,
    ) -> RpcResult<wire::AwaitResultReply> {
        self.await_news(request).await
    }

    async fn service_why(&self, request: Request<wire::GetRequest>) -> RpcResult<wire::ServiceWhyReply> {
        let cluster = self.manager.require_cluster()?;
        self.read_as(request, |sight, request| {
            reads::service_why(&cluster, sight, request)
        })
        .await
    }
}
