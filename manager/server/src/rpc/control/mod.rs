//! The Control service: operators read and change the cluster with it.

mod acme;
mod cluster;
mod dependencies;
mod filter;
mod image_pins;
pub(crate) mod old_state;
mod route_secrets;
mod routes;
mod stack_plan;
mod stacks;
mod watch;

use std::collections::BTreeSet;
use std::sync::Arc;

use manager_core::admit;
use manager_core::orchestrate::shortfall;
use manager_core::schedule::explain;
use manager_core::volumes::listing;
use manager_core::{Admitted, Kind, Refusal, RequestId, State};
use model::Timestamp;
use model::object::{Key, NodeRole, Object, Revision, Service};
use proto::control as wire;
use proto::control::control_server::Control;
use proto::convert::WireError;
use proto::status;
use proto::types;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status, Streaming};

use super::RpcResult;
use super::gateway::{OPERATOR, REQUEST};
use super::status::not_found;
use crate::dispatcher::ResponseStream;
use crate::leader::write_queue::WriteError;
use crate::membership::NOT_IN_CLUSTER;
use crate::node::Manager;
use crate::raft::{ProposeError, UnlockKeyError};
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
        asked: RequestOrigin,
        mut decide: impl FnMut(&State, Timestamp, &mut RandomIds) -> Result<Admitted, Refusal> + Send + 'static,
    ) -> Result<(Admitted, u64), Status> {
        let cluster = self.manager.require_cluster()?;
        let by = asked.by;
        cluster
            .writer
            .write_once(asked.id, move |state, now, ids| {
                Ok(route_secrets::checked(state, decide(state, now, ids)?)?.signed(&by, now))
            })
            .await
            .map_err(|e| match e {
                WriteError::Log(ProposeError::NotLeader { .. }) => {
                    status::not_leader(e.to_string(), cluster.log.leader())
                }
                e => e.into(),
            })
    }
}

/// ID of a request, and the user who sent it.
#[derive(Clone)]
pub(crate) struct RequestOrigin {
    id: Option<RequestId>,
    by: String,
}

impl RequestOrigin {
    fn of<T>(request: &Request<T>) -> Self {
        let by = request.metadata().get(OPERATOR).and_then(|by| by.to_str().ok());
        Self {
            id: request_id(request),
            by: by.unwrap_or_default().to_owned(),
        }
    }
}

/// Returns the ID of a request, which is the same in all repetitions of the request. None if the metadata contains no
/// ID.
fn request_id<T>(request: &Request<T>) -> Option<RequestId> {
    let text = request.metadata().get(REQUEST)?.to_str().ok()?;
    let (id, digest) = text.split_once('-')?;
    let id = u128::from_str_radix(id, 16).ok().filter(|id| *id != 0)?;
    Some(RequestId {
        id,
        digest: u64::from_str_radix(digest, 16).ok()?,
    })
}

fn kind_of(number: i32) -> Result<types::Kind, Status> {
    types::Kind::try_from(number)
        .map_err(|_| Status::invalid_argument(format!("this manager does not know the object kind {number}")))
}

/// Converts an object to a message for clients, without the data of secrets and without keys. Only the nodes whose
/// tasks use a secret get its data.
fn without_secrets(object: &Object) -> types::Object {
    let mut wire = types::Object::from(object);
    if let Some(types::object::Object::Secret(secret)) = &mut wire.object
        && let Some(spec) = &mut secret.spec
    {
        spec.data.clear();
    }
    if let Some(types::object::Object::Service(service)) = &mut wire.object {
        service.history.clear();
    }
    if let Some(types::object::Object::Stack(stack)) = &mut wire.object {
        stack.history.clear();
    }
    cluster::hide_keys(&mut wire);
    acme::hide_keys(&mut wire);
    wire
}

/// Adds the numbers of running and desired tasks to a service, so that clients need not request all tasks.
fn count_tasks(state: &State, object: &mut types::Object) {
    if let Some(types::object::Object::Service(shown)) = &mut object.object
        && let Some(service) = shown.id.parse().ok().and_then(|id| state.service(id))
    {
        let (running, desired) = service.count(state.tasks_of_service(service.id).map(|t| &**t));
        shown.status = Some(types::ServiceStatus {
            running: running as u64,
            desired: desired as u64,
        });
        let tally = service.completion(state.tasks_of_service(service.id).map(|t| &**t));
        shown.tally = tally.map(|(completed, total)| types::JobTally { completed, total });
    }
}

fn service_named<'a>(state: &'a State, reference: &str) -> Result<&'a Arc<Service>, Status> {
    let key = (state.find(Kind::Service, reference)).map_err(|e| not_found(&e))?;
    let service = match key {
        Key::Service(id) => state.service(id),
        _ => None,
    };
    service.ok_or_else(|| Status::not_found(format!("service {reference} not found")))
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
    })
}

fn updated((admitted, version): (Admitted, u64)) -> Response<wire::UpdateReply> {
    Response::new(wire::UpdateReply {
        version,
        warnings: admitted.warnings,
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

    async fn get_info(&self, _request: Request<wire::GetInfoRequest>) -> RpcResult<wire::Info> {
        Ok(Response::new(self.info()))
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
        let read = self.read_or_old(request.metadata()).await?;
        let (request, state) = (request.into_inner(), read.state.clone());
        let objects = filter::list(&state, kind_of(request.kind)?, &request.filters)
            .map_err(|e| Status::invalid_argument(e.to_string()))?;
        let mut objects: Vec<types::Object> = objects.iter().map(without_secrets).collect();
        objects
            .iter_mut()
            .for_each(|o| dependencies::add_reason(&state, o));
        match request.kind() {
            types::Kind::Node => self.with_managers(&mut objects, read.is_confirmed()).await,
            types::Kind::Service => objects.iter_mut().for_each(|o| count_tasks(&state, o)),
            _ => {}
        }
        Ok(read.reply(wire::ListReply {
            objects,
            index: state.index(),
        }))
    }

    async fn get(&self, request: Request<wire::GetRequest>) -> RpcResult<types::Object> {
        let read = self.read_or_old(request.metadata()).await?;
        let (request, state) = (request.into_inner(), read.state.clone());
        let key = match kind_of(request.kind)?.in_model() {
            None => Key::Cluster,
            // As in Docker, "self" is the node that answers.
            Some(Kind::Node) if request.reference == "self" => Key::Node(self.manager.node_id()),
            Some(kind) => state.find(kind, &request.reference).map_err(|e| not_found(&e))?,
        };
        let object = state
            .object(key)
            .ok_or_else(|| Status::not_found(NOT_IN_CLUSTER))?;
        let mut objects = [without_secrets(&object)];
        if matches!(object, Object::Node(_)) {
            self.with_managers(&mut objects, read.is_confirmed()).await;
        }
        objects.iter_mut().for_each(|o| {
            count_tasks(&state, o);
            dependencies::add_reason(&state, o);
        });
        let [object] = objects;
        Ok(read.reply(object))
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
        let written = self
            .write(id, move |state, now, ids| match &spec {
                ObjectSpec::Service(spec) => {
                    let mut spec = (**spec).clone();
                    let warning = pinning.as_ref().and_then(|p| p.apply(state, &mut spec));
                    image_pins::with_warnings(admit::create_service(state, spec, now, ids), warning)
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
        let (reference, version) = (request.reference, expected(request.version));
        let pinning = self.pinning_of(&spec, request.no_resolve_image)?;
        let may_promote = matches!(&spec, ObjectSpec::Node(node) if node.role == NodeRole::Manager);
        let mut written = self
            .write(id, move |state, now, _| match &spec {
                ObjectSpec::Service(spec) => {
                    let mut spec = (**spec).clone();
                    let warning = pinning.as_ref().and_then(|p| p.apply(state, &mut spec));
                    let admitted = admit::update_service(state, &reference, version, spec, now);
                    image_pins::with_warnings(admitted, warning)
                }
                ObjectSpec::Secret(spec) => admit::relabel_file(state, &reference, version, spec),
                ObjectSpec::Config(spec) => admit::relabel_file(state, &reference, version, spec),
                ObjectSpec::Node(spec) => {
                    admit::update_node(state, &reference, version, spec.clone(), &reached, now)
                }
                ObjectSpec::Network(spec) => admit::update_network(state, &reference, version, spec, now),
            })
            .await?;
        if may_promote {
            let late = self.manager.wait_for_new_locks(&written.0.keys).await;
            written.0.warnings.extend(late);
        }
        Ok(updated(written))
    }

    async fn remove(&self, request: Request<wire::RemoveRequest>) -> RpcResult<wire::RemoveReply> {
        let id = RequestOrigin::of(&request);
        let request = request.into_inner();
        let kind = match kind_of(request.kind)?.in_model() {
            Some(Kind::Task | Kind::Stack | Kind::Certificate | Kind::Issuers) | None => {
                return Err(Status::invalid_argument(
                    "only nodes, services, networks, secrets, configs and volumes can be removed",
                ));
            }
            Some(kind) => kind,
        };
        let (refs, force) = (request.references, request.force);
        let (admitted, _) = self
            .write(id, move |state, _, _| match kind {
                Kind::Node => admit::remove_nodes(state, &refs, force),
                Kind::Service => admit::remove_services(state, &refs),
                Kind::Network => admit::remove_networks(state, &refs),
                Kind::Secret | Kind::Config => admit::remove_unused(state, kind, &refs),
                Kind::Volume => admit::remove_volumes(state, &refs),
                Kind::Task | Kind::Stack | Kind::Certificate | Kind::Issuers => Ok(Admitted::default()),
            })
            .await?;
        Ok(Response::new(wire::RemoveReply {
            ids: admitted.keys.into_iter().map(Key::id_text).collect(),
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
        Ok(updated(
            self.write(id, move |state, _, _| admit::scale_services(state, &scales))
                .await?,
        ))
    }

    async fn rollback_service(
        &self,
        request: Request<wire::RollbackServiceRequest>,
    ) -> RpcResult<wire::UpdateReply> {
        let id = RequestOrigin::of(&request);
        let request = request.into_inner();
        let version = expected(request.version);
        let written = self
            .write(id, move |state, now, _| {
                let to = Some(request.revision).filter(|number| *number != 0);
                admit::rollback_service(state, &request.reference, version, to, now)
            })
            .await?;
        Ok(updated(written))
    }

    async fn rebalance_service(
        &self,
        request: Request<wire::RebalanceServiceRequest>,
    ) -> RpcResult<wire::RebalanceServiceReply> {
        let id = RequestOrigin::of(&request);
        let wanted = request.into_inner();
        let (admitted, _) = self
            .write(id, move |state, _, _| {
                admit::rebalance_service(state, &wanted.reference, wanted.parallelism, wanted.dry_run)
            })
            .await?;
        Ok(Response::new(wire::RebalanceServiceReply {
            tasks: admitted.keys.into_iter().map(Key::id_text).collect(),
        }))
    }

    async fn steer_rollout(
        &self,
        request: Request<wire::SteerRolloutRequest>,
    ) -> RpcResult<wire::UpdateReply> {
        let id = RequestOrigin::of(&request);
        let request = request.into_inner();
        let version = expected(request.version);
        let steer = match request.steer() {
            wire::Steer::Pause => admit::Steer::Pause,
            wire::Steer::Resume => admit::Steer::Resume,
            wire::Steer::Promote => admit::Steer::Promote,
            wire::Steer::Abort => admit::Steer::Abort,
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
        let written = self
            .write(id, move |state, _, _| {
                admit::rehome_volume(state, &wanted.name, wanted.node.as_deref())
            })
            .await?;
        Ok(updated(written))
    }

    async fn list_cluster_volumes(
        &self,
        request: Request<wire::ListClusterVolumesRequest>,
    ) -> RpcResult<wire::ListClusterVolumesReply> {
        let wanted = select::volumes::cluster_selection(&request.get_ref().filters)?;
        let state = self.read().await?;
        let volumes = listing::list(&state).into_iter().map(|row| {
            let (home_id, home) = row
                .home
                .map(|(id, host)| (id.to_string(), host))
                .unwrap_or_default();
            wire::ClusterVolume {
                name: row.name,
                scope: row.scope.as_str().into(),
                home,
                home_id,
                state: row.state.into(),
                services: row.services,
                copies: row.copies,
                size_bytes: row.size.0,
            }
        });
        Ok(Response::new(wire::ListClusterVolumesReply {
            volumes: volumes.filter(|volume| wanted.matches(volume)).collect(),
        }))
    }

    async fn list_routes(
        &self,
        request: Request<wire::ListRoutesRequest>,
    ) -> RpcResult<wire::ListRoutesReply> {
        let state = self.read().await?;
        let traffic = self.manager.require_cluster()?.dispatcher.traffic.routes();
        let listed = routes::list(&state, &traffic, &request.get_ref().filters);
        Ok(Response::new(
            listed.map_err(|e| Status::invalid_argument(e.to_string()))?,
        ))
    }

    async fn renew_certificate(
        &self,
        request: Request<wire::RenewCertificateRequest>,
    ) -> RpcResult<wire::UpdateReply> {
        let (id, host) = (RequestOrigin::of(&request), request.into_inner().host);
        let renew =
            move |state: &State, _, _: &mut RandomIds| manager_core::certificates::renew(state, &host);
        Ok(updated(self.write(id, renew).await?))
    }

    async fn run_job(&self, request: Request<wire::RunJobRequest>) -> RpcResult<wire::UpdateReply> {
        let id = RequestOrigin::of(&request);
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
        let state = self.read().await?;
        let service = service_named(&state, &request.get_ref().reference)?;
        let present = Revision {
            number: service.spec_version,
            spec: service.spec.clone(),
            origin: service.origin.clone().unwrap_or_default(),
        };
        let kept = service.history.iter().map(|r| types::Revision::from(&**r));
        let previous = service.previous_spec.as_ref().map(|_| service.previous_number());
        Ok(Response::new(wire::ServiceHistoryReply {
            revisions: kept.chain([(&present).into()]).collect(),
            previous: previous.unwrap_or(0),
        }))
    }

    async fn deploy_stack(
        &self,
        request: Request<wire::DeployStackRequest>,
    ) -> RpcResult<wire::DeployStackReply> {
        let origin = RequestOrigin::of(&request);
        self.change_stacks(origin, self.deploy_decision(request.into_inner())?)
            .await
    }

    async fn remove_stacks(
        &self,
        request: Request<wire::RemoveStacksRequest>,
    ) -> RpcResult<wire::DeployStackReply> {
        let origin = RequestOrigin::of(&request);
        self.change_stacks(origin, stacks::removal_decision(request.into_inner()))
            .await
    }

    async fn rollback_stack(
        &self,
        request: Request<wire::RollbackStackRequest>,
    ) -> RpcResult<wire::DeployStackReply> {
        let origin = RequestOrigin::of(&request);
        self.change_stacks(origin, self.rollback_decision(request.into_inner())?)
            .await
    }

    async fn stack_history(
        &self,
        request: Request<wire::StackHistoryRequest>,
    ) -> RpcResult<wire::StackHistoryReply> {
        stacks::history(&*self.read().await?, request.get_ref()).map(Response::new)
    }

    async fn compare_stack(
        &self,
        request: Request<wire::CompareStackRequest>,
    ) -> RpcResult<wire::CompareStackReply> {
        stacks::compare(&*self.read().await?, request.get_ref()).map(Response::new)
    }

    async fn plan_stack(&self, request: Request<wire::PlanStackRequest>) -> RpcResult<wire::StackPlan> {
        self.preview(request.into_inner()).await.map(Response::new)
    }

    async fn watch(&self, request: Request<wire::WatchRequest>) -> RpcResult<Self::WatchStream> {
        let request = request.into_inner();
        let cluster = self.manager.require_cluster()?;
        // With this read the first event contains everything that the caller has written before.
        let state = self.read().await?;
        let kinds = request
            .kinds
            .iter()
            .map(|k| kind_of(*k))
            .collect::<Result<Vec<_>, _>>()?;
        let service = match request.service.as_str() {
            "" => None,
            reference => match state.find(Kind::Service, reference).map_err(|e| not_found(&e))? {
                Key::Service(id) => Some(id),
                _ => None,
            },
        };
        let more = request.services.iter().map(|id| {
            id.parse()
                .map_err(|_| Status::invalid_argument(format!("{id} is not the ID of a service")))
        });
        let services = more.chain(service.map(Ok)).collect::<Result<_, _>>()?;
        let wanted = watch::WatchSelection { kinds, services };
        Ok(Response::new(watch::start(&cluster.log, wanted)))
    }

    async fn service_why(&self, request: Request<wire::GetRequest>) -> RpcResult<wire::ServiceWhyReply> {
        let state = self.read().await?;
        let id = service_named(&state, &request.get_ref().reference)?.id;
        let node = |n: explain::NodeReason| wire::NodeWhy {
            node: n.node.to_string(),
            hostname: n.hostname,
            reason: n.reason,
        };
        let (said, waiting) = explain::service_why(&state, id);
        let held = state.service(id).and_then(|s| {
            Some(wire::TaskWhy {
                message: dependencies::reason(&state, s)?,
                name: s.spec.name.clone(),
                ..wire::TaskWhy::default()
            })
        });
        // A service that waits for another one has no other reason.
        let lacking = state
            .service(id)
            .filter(|_| held.is_none())
            .map(|s| shortfall::reasons(&state, s));
        let lacking = lacking.unwrap_or_default();
        // The room for one more task is no answer while tasks are missing.
        let is_asked = waiting > 0 || lacking.is_empty();
        let said = said.into_iter().filter(|_| is_asked);
        let lacking = lacking.into_iter().map(|(name, message)| wire::TaskWhy {
            name,
            message,
            ..wire::TaskWhy::default()
        });
        let tasks = said.map(|(task, nodes)| wire::TaskWhy {
            task: task.id.to_string(),
            name: task.name(),
            message: if task.status.error.is_empty() {
                task.status.message
            } else {
                task.status.error
            },
            nodes: nodes.into_iter().map(node).collect(),
        });
        Ok(Response::new(wire::ServiceWhyReply {
            tasks: held.into_iter().chain(tasks).chain(lacking).collect(),
            waiting: u32::try_from(waiting).unwrap_or(u32::MAX),
        }))
    }
}
