//! The Dispatcher gRPC service, which agents call. It converts their messages and passes them to [`crate::dispatcher`].

use std::time::Duration;

use manager_core::images::names::{ReportedNaming, record_namings};
use manager_core::state::volumes::{other_holder, stopped_users};
use manager_core::traffic::autoscale::TaskUsage;
use manager_core::traffic::usage::LimitEffects;
use manager_core::{Kind, State, admit, upgrade};
use model::object::{Key, RenewedCopy};
use model::{Bytes, NanoCpus, NodeId};
use proto::authz::Caller;
use proto::convert::WireError;
use proto::dispatch as wire;
use proto::dispatch::dispatcher_server::Dispatcher;
use proto::status;
use tonic::{Request, Response, Status, Streaming};

use super::RpcResult;
use super::stream_body::{self, Placeholder};
use crate::clock::wall_clock;
use crate::dispatcher::NodeStream;
use crate::node::Manager;
use crate::random::RandomIds;

/// Most names in one search for volumes. Each may need a look at all nodes.
const SOUGHT_VOLUMES_MAX: usize = 4096;

/// The Dispatcher service of a manager.
pub struct DispatcherRpc {
    manager: Manager,
}

impl DispatcherRpc {
    pub(crate) fn new(manager: Manager) -> Self {
        Self { manager }
    }
}

/// Returns the node that made the call, according to its certificate.
fn calling_node<T>(request: &Request<T>) -> Result<NodeId, Status> {
    match request.extensions().get::<Caller>() {
        Some(Caller::Node(node)) => Ok(*node),
        Some(Caller::Anyone | Caller::Operator) | None => Err(Status::unauthenticated(
            "this call needs the certificate of a node",
        )),
    }
}

impl DispatcherRpc {
    /// The cluster, for a call without a session, which any manager may get.
    fn led_cluster(&self) -> Result<std::sync::Arc<crate::node::ManagedCluster>, Status> {
        let cluster = self.manager.require_cluster()?;
        if !cluster.log.role().borrow().leader {
            return Err(status::not_leader(
                "this manager does not lead the cluster",
                cluster.log.leader(),
            ));
        }
        Ok(cluster)
    }

    async fn write_namings(&self, namings: Vec<ReportedNaming>) -> Result<(), Status> {
        if namings.is_empty() {
            return Ok(());
        }
        let cluster = self.manager.require_cluster()?;
        // A manager of the previous release could not read the entry.
        if upgrade::is_old(&cluster.log.read()) {
            return Err(Status::unavailable(
                "the names of images are recorded once the upgrade has converted the state",
            ));
        }
        let decide = move |state: &State, now, _: &mut RandomIds| Ok(record_namings(state, &namings, now));
        cluster.writer.write(decide).await?;
        Ok(())
    }
}

impl Dispatcher for DispatcherRpc {
    type SessionStream = Placeholder<wire::SessionMessage>;
    type AssignmentsStream = Placeholder<wire::AssignmentsMessage>;
    type RelayStream = NodeStream<wire::RelayedBytes>;

    async fn session(&self, request: Request<wire::SessionRequest>) -> RpcResult<Self::SessionStream> {
        let node = calling_node(&request)?;
        let request = request.into_inner();
        let description = request.description.unwrap_or_default().into();
        let cluster = self.manager.require_cluster()?;
        let registered = cluster
            .dispatcher
            .register(node, description, request.raft_id, request.run);
        Ok(stream_body::attach(registered.await?))
    }

    async fn relay(&self, request: Request<Streaming<wire::RelayedBytes>>) -> RpcResult<Self::RelayStream> {
        let cluster = self.manager.require_cluster()?;
        let relayed = super::relay::start(&cluster.log, request.into_inner());
        Ok(Response::new(relayed.await?))
    }

    async fn heartbeat(&self, request: Request<wire::HeartbeatRequest>) -> RpcResult<wire::HeartbeatReply> {
        let node = calling_node(&request)?;
        let request = request.get_ref();
        let cluster = self.manager.require_cluster()?;
        let dispatcher = &cluster.dispatcher;
        let period = dispatcher.sessions.heartbeat(node, &request.session)?;
        dispatcher.facts.report(node, request, wall_clock());
        if let Some(unreached) = &request.unreached {
            dispatcher.data_plane.report(node, &unreached.nodes);
        }
        if let Some(used) = request.used {
            dispatcher.node_use.report(node, used.into());
        }
        if let Some(usage) = &request.usage {
            dispatcher.usage.report_tasks(node, of_tasks(&usage.tasks));
            dispatcher
                .usage
                .report_limits(node, usage.tasks.iter().filter_map(limit_effects));
            (dispatcher.facts).report_memory(&cluster.log.read(), node, of_tasks(&usage.tasks));
        }
        if let Some(ports) = &request.ports_in_use {
            dispatcher
                .descriptions
                .report_ports(node, ports.clone().into_set());
        }
        if let Some(routes) = &request.routes {
            dispatcher.descriptions.report_routes(node, routes.to_set());
        }
        if let Some(shares) = &request.shares {
            dispatcher
                .descriptions
                .report_shares(node, shares.clone().into_map());
        }
        if let Some(volumes) = &request.volumes {
            dispatcher
                .descriptions
                .report_volumes(node, volumes.clone().into());
        }
        if let Some(is_short) = request.disk_is_short {
            dispatcher.descriptions.report_disk(node, is_short);
        }
        let extension = match request.farewell() {
            wire::Farewell::None => Duration::ZERO,
            wire::Farewell::DaemonStops => dispatcher.take_farewell(node, false).await?,
            wire::Farewell::HostShutsDown => dispatcher.take_farewell(node, true).await?,
        };
        let in_ns = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        Ok(Response::new(wire::HeartbeatReply {
            heartbeat_ns: in_ns(period),
            lease_extension_ns: in_ns(extension),
            measure: dispatcher.task_usage.is_needed(),
            all_hear: dispatcher.data_plane.all_hear(),
            spare_images: dispatcher.images.spares_for(node),
        }))
    }

    async fn report_usage(
        &self,
        request: Request<wire::ReportUsageRequest>,
    ) -> RpcResult<wire::ReportUsageReply> {
        let node = calling_node(&request)?;
        let request = request.into_inner();
        let dispatcher = &self.manager.require_cluster()?.dispatcher;
        dispatcher.sessions.check(node, &request.session)?;
        dispatcher.task_usage.report(node, of_tasks(&request.usage));
        Ok(Response::new(wire::ReportUsageReply {}))
    }

    async fn report_volumes(
        &self,
        request: Request<wire::ReportVolumesRequest>,
    ) -> RpcResult<wire::ReportVolumesReply> {
        let node = calling_node(&request)?;
        let volumes = &self.manager.require_cluster()?.dispatcher.volumes;
        volumes.report(node, request.into_inner())?;
        Ok(Response::new(wire::ReportVolumesReply {}))
    }

    async fn report_traffic(
        &self,
        request: Request<wire::ReportTrafficRequest>,
    ) -> RpcResult<wire::ReportTrafficReply> {
        let node = calling_node(&request)?;
        let request = request.into_inner();
        let dispatcher = &self.manager.require_cluster()?.dispatcher;
        dispatcher.sessions.check(node, &request.session)?;
        let report = dispatcher.traffic.report(request);
        dispatcher.usage.report_traffic(node, &report);
        Ok(Response::new(wire::ReportTrafficReply {}))
    }

    async fn wake(&self, request: Request<wire::WakeRequest>) -> RpcResult<wire::WakeReply> {
        let node = calling_node(&request)?;
        let request = request.into_inner();
        let cluster = self.manager.require_cluster()?;
        cluster.dispatcher.sessions.check(node, &request.session)?;
        let wrong =
            |e: model::IdError| Status::invalid_argument(format!("the id of the service is not valid: {e}"));
        let service = request.service.parse().map_err(wrong)?;
        let decide =
            move |state: &State, now, _: &mut RandomIds| Ok(admit::wake_service(state, service, now));
        cluster.writer.write(decide).await?;
        Ok(Response::new(wire::WakeReply {}))
    }

    async fn store_copy(&self, request: Request<wire::StoreCopyRequest>) -> RpcResult<wire::StoreCopyReply> {
        let node = calling_node(&request)?;
        let request = request.into_inner();
        let cluster = self.manager.require_cluster()?;
        cluster.dispatcher.sessions.check(node, &request.session)?;
        let copy = RenewedCopy::try_from(request.copy.unwrap_or_default())?;
        let decide =
            move |state: &State, now, ids: &mut RandomIds| admit::store_copy(state, node, &copy, now, ids);
        cluster.writer.write(decide).await?;
        Ok(Response::new(wire::StoreCopyReply {}))
    }

    async fn end_floating_trial(
        &self,
        request: Request<wire::EndFloatingTrialRequest>,
    ) -> RpcResult<wire::EndFloatingTrialReply> {
        let node = calling_node(&request)?;
        let wire::EndFloatingTrialRequest {
            session,
            number,
            can_hold,
        } = request.into_inner();
        let cluster = self.manager.require_cluster()?;
        cluster.dispatcher.sessions.check(node, &session)?;
        let decide = move |state: &State, _, _: &mut RandomIds| {
            Ok(admit::end_floating_trial(state, node, number, can_hold))
        };
        cluster.writer.write(decide).await?;
        Ok(Response::new(wire::EndFloatingTrialReply {}))
    }

    async fn assignments(
        &self,
        request: Request<wire::AssignmentsRequest>,
    ) -> RpcResult<Self::AssignmentsStream> {
        let node = calling_node(&request)?;
        let request = request.into_inner();
        let assignments = &self.manager.require_cluster()?.dispatcher.assignments;
        Ok(stream_body::attach(assignments.stream(node, request)?))
    }

    async fn acknowledge(
        &self,
        request: Request<wire::AcknowledgeRequest>,
    ) -> RpcResult<wire::AcknowledgeReply> {
        let node = calling_node(&request)?;
        let request = request.get_ref();
        let assignments = &self.manager.require_cluster()?.dispatcher.assignments;
        assignments.acknowledge(node, &request.session, request.number)?;
        Ok(Response::new(wire::AcknowledgeReply {}))
    }

    async fn report_shutdown(
        &self,
        request: Request<wire::ReportShutdownRequest>,
    ) -> RpcResult<wire::ReportShutdownReply> {
        let node = calling_node(&request)?;
        let at = model::Timestamp(request.get_ref().at_ms);
        self.led_cluster()?.dispatcher.take_shutdown(node, at).await?;
        Ok(Response::new(wire::ReportShutdownReply {}))
    }

    async fn leave(&self, request: Request<wire::LeaveRequest>) -> RpcResult<wire::LeaveReply> {
        let (node, spares_data) = (calling_node(&request)?, request.get_ref().spares_data);
        let cluster = self.led_cluster()?;
        if cluster.dispatcher.duplicates.is_active(node) {
            return Err(Status::already_exists(format!(
                "the cluster keeps node {node}, because two hosts have its identity: if no host should be this node any more, \
                 remove it with `rswarm node rm` on a manager"
            )));
        }
        let loss = admit::loss_by_leaving(&cluster.log.read(), &cluster.dispatcher.volumes.reports(), node);
        // The node repeats a call that fails with FAILED_PRECONDITION.
        if let Some(loss) = loss.filter(|_| spares_data) {
            return Err(Status::invalid_argument(loss));
        }
        let decide = move |state: &State, _, _: &mut RandomIds| admit::leave(state, node);
        let warning = cluster.writer.write(decide).await?.0.warnings.join("; ");
        tracing::info!(%node, "a node left the cluster");
        Ok(Response::new(wire::LeaveReply { warning }))
    }

    async fn update_task_status(
        &self,
        request: Request<wire::UpdateTaskStatusRequest>,
    ) -> RpcResult<wire::UpdateTaskStatusReply> {
        let node = calling_node(&request)?;
        let request = request.into_inner();
        let update = |u: wire::TaskUpdate| {
            let task = u
                .task
                .parse()
                .map_err(|e: model::IdError| Status::invalid_argument(e.to_string()))?;
            let status = u
                .status
                .ok_or_else(|| Status::invalid_argument("a task report contains no status"))?;
            Ok((task, status.try_into().map_err(|e: WireError| Status::from(e))?))
        };
        let updates = request
            .updates
            .into_iter()
            .map(update)
            .collect::<Result<Vec<_>, Status>>()?;
        let reports = &self.manager.require_cluster()?.dispatcher.task_reports;
        reports.report(node, &request.session, updates).await?;
        Ok(Response::new(wire::UpdateTaskStatusReply {}))
    }

    async fn report_images(
        &self,
        request: Request<wire::ReportImagesRequest>,
    ) -> RpcResult<wire::ReportImagesReply> {
        let node = calling_node(&request)?;
        let request = request.into_inner();
        let cluster = self.manager.require_cluster()?;
        let namings = (cluster.dispatcher.images).report(node, &request.session, request.images)?;
        self.write_namings(namings).await?;
        if !request.namings_follow {
            cluster.dispatcher.images.end_report(node);
        }
        Ok(Response::new(wire::ReportImagesReply {}))
    }

    async fn record_namings(
        &self,
        request: Request<wire::RecordNamingsRequest>,
    ) -> RpcResult<wire::RecordNamingsReply> {
        let node = calling_node(&request)?;
        let images = &self.manager.require_cluster()?.dispatcher.images;
        let ends_report = request.get_ref().ends_report;
        self.write_namings(images.namings(node, request.into_inner())?)
            .await?;
        if ends_report {
            images.end_report(node);
        }
        Ok(Response::new(wire::RecordNamingsReply {}))
    }

    async fn find_image(&self, request: Request<wire::FindImageRequest>) -> RpcResult<wire::FindImageReply> {
        let node = calling_node(&request)?;
        let request = request.into_inner();
        let images = &self.manager.require_cluster()?.dispatcher.images;
        Ok(Response::new(images.find(node, &request)?))
    }

    async fn claim_blob(&self, request: Request<wire::ClaimBlobRequest>) -> RpcResult<wire::ClaimBlobReply> {
        let node = calling_node(&request)?;
        let images = &self.manager.require_cluster()?.dispatcher.images;
        Ok(Response::new(images.claim_blob(node, request.get_ref())?))
    }

    async fn needed_images(
        &self,
        request: Request<wire::NeededImagesRequest>,
    ) -> RpcResult<wire::NeededImagesReply> {
        let node = calling_node(&request)?;
        let session = request.into_inner().session;
        let cluster = self.manager.require_cluster()?;
        let references = cluster.dispatcher.images.needed(node, &session)?;
        // A deposed leader would take a new stack for an ended one.
        let is_current = cluster.log.confirm().await.is_ok();
        let state = cluster.log.read();
        Ok(Response::new(wire::NeededImagesReply {
            references,
            living_births: state.transients().map(|own| own.birth).collect(),
            knows_births: is_current && !state.is_drill(),
        }))
    }

    async fn find_volumes(
        &self,
        request: Request<wire::FindVolumesRequest>,
    ) -> RpcResult<wire::FindVolumesReply> {
        let node = calling_node(&request)?;
        let (request, cluster) = (request.into_inner(), self.manager.require_cluster()?);
        cluster.dispatcher.sessions.check(node, &request.session)?;
        if request.names.len() > SOUGHT_VOLUMES_MAX {
            return Err(Status::invalid_argument(format!(
                "a search can name at most {SOUGHT_VOLUMES_MAX} volumes"
            )));
        }
        let state = cluster.log.read();
        let stopped_users = stopped_users(&state, &request.names, node);
        let found = |name: String| other_holder(&state, &name, node).map(|holder| (name, holder));
        let holders = request.names.into_iter().filter_map(found).collect();
        Ok(Response::new(wire::FindVolumesReply {
            holders,
            stopped_users,
        }))
    }

    async fn find_network(
        &self,
        request: Request<wire::FindNetworkRequest>,
    ) -> RpcResult<wire::FindNetworkReply> {
        let node = calling_node(&request)?;
        let (request, cluster) = (request.into_inner(), self.manager.require_cluster()?);
        cluster.dispatcher.sessions.check(node, &request.session)?;
        let found = cluster.log.read().named(Kind::Network, &request.name);
        Ok(Response::new(wire::FindNetworkReply {
            exists: found.is_some(),
        }))
    }

    async fn attach_container(
        &self,
        request: Request<wire::AttachContainerRequest>,
    ) -> RpcResult<wire::AttachContainerReply> {
        let node = calling_node(&request)?;
        let request = request.into_inner();
        let cluster = self.manager.require_cluster()?;
        cluster.dispatcher.sessions.check(node, &request.session)?;
        let network = request.network.unwrap_or_default();
        let wanted = admit::AttachRequest {
            container: request.container,
            image: request.image,
            network: network
                .try_into()
                .map_err(|e: WireError| Status::invalid_argument(e.to_string()))?,
        };
        let decide = move |state: &State, now, ids: &mut RandomIds| {
            admit::attach_container(state, node, &wanted, now, ids)
        };
        let (admitted, _) = cluster.writer.write(decide).await?;
        let Some(Key::Service(service)) = admitted.keys.first() else {
            return Err(Status::internal(
                "the manager made no attachment for the container",
            ));
        };
        Ok(Response::new(wire::AttachContainerReply {
            service: service.to_string(),
        }))
    }

    async fn detach_container(
        &self,
        request: Request<wire::DetachContainerRequest>,
    ) -> RpcResult<wire::DetachContainerReply> {
        let node = calling_node(&request)?;
        let request = request.into_inner();
        let cluster = self.manager.require_cluster()?;
        cluster.dispatcher.sessions.check(node, &request.session)?;
        let decide = move |state: &State, _, _: &mut RandomIds| {
            Ok(admit::detach_container(
                state,
                node,
                &request.container,
                &request.network,
            ))
        };
        cluster.writer.write(decide).await?;
        Ok(Response::new(wire::DetachContainerReply {}))
    }

    async fn vouch(&self, request: Request<wire::VouchRequest>) -> RpcResult<wire::VouchReply> {
        let node = calling_node(&request)?;
        let request = request.into_inner();
        let wrong =
            |e: model::IdError| Status::invalid_argument(format!("the id of the node is not valid: {e}"));
        let other = request.node_id.parse().map_err(wrong)?;
        let images = &self.manager.require_cluster()?.dispatcher.images;
        let member = images.is_member(node, &request.session, other).await?;
        Ok(Response::new(wire::VouchReply { member }))
    }
}

fn limit_effects(used: &wire::TaskUsage) -> Option<(model::TaskId, LimitEffects)> {
    let effects = LimitEffects {
        cpu_limit: used.cpu_limit as f64 / 1e9,
        throttled: f64::from(used.throttled) / 1e3,
        memory_kills: used.memory_kills as f64,
    };
    Some((used.task.parse().ok()?, effects))
}

fn of_tasks(usage: &[wire::TaskUsage]) -> impl Iterator<Item = (model::TaskId, TaskUsage)> {
    usage.iter().filter_map(|used| {
        let usage = TaskUsage {
            cpu: NanoCpus(used.nano_cpus),
            memory: Bytes(used.memory_bytes),
        };
        Some((used.task.parse().ok()?, usage))
    })
}
