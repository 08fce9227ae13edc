//! The calls about the use of services and nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use manager_core::access::Sight;
use manager_core::traffic::RequestCounts;
use manager_core::traffic::usage::{LimitEffects, SeriesId, UsageSpan};
use manager_core::{Kind, Refusal, State};
use model::Timestamp;
use model::access::{Rights, Role};
use model::object::{Key, Object, Service};
use proto::control::usage_server::Usage;
use proto::control::{
    CanaryFigures, CapacityReply, CapacityRequest, CopyUsageReply, CopyUsageRequest, DeployMark, SideFigures,
    UsageFrame, UsageHistoryReply, UsageHistoryRequest, UsagePoint,
};
use proto::types;
use tonic::{Request, Response, Status};

use super::RpcResult;
use super::writes::RequestOrigin;
use crate::clock::wall_clock;
use crate::leader::write_queue::WriteError;
use crate::node::Manager;

/// A reply to another manager ends after the values of this many series, which take 384 KiB.
const COPIED_VALUES_MAX: usize = 16_384;
/// Maximum number of deploys in a reply. More marks would hide a chart.
const DEPLOYS_MAX: usize = 100;

/// The service `Usage`.
pub(crate) struct UsageRpc {
    manager: Manager,
}

impl UsageRpc {
    pub(crate) fn new(manager: Manager) -> Self {
        Self { manager }
    }
}

impl Usage for UsageRpc {
    async fn usage_history(&self, request: Request<UsageHistoryRequest>) -> RpcResult<UsageHistoryReply> {
        let (rights, request) = (RequestOrigin::of(&request).rights, request.into_inner());
        let cluster = self.manager.require_cluster()?;
        let wanted = wanted_series(&cluster.log.read(), &rights, &request)?;
        let is_wanted = |id: SeriesId| wanted.as_ref().map_or(id.is_service(), |all| all.contains(&id));
        let span = span(request.is_day);
        let state = cluster.log.read();
        let services = state.services().map(|service| &**service);
        let services = Vec::from_iter(services.filter(|service| is_wanted(SeriesId::of_service(service.id))));
        let limits = BTreeSet::from_iter(services.iter().map(|service| SeriesId::of_limits(service.id)));
        let (past, now) = (cluster.dispatcher.usage.past(), wall_clock());
        let (first, means) = past.chart(span, is_wanted, now);
        let (_, effects) = past.chart(span, |id| limits.contains(&id), now);
        #[expect(
            clippy::cast_possible_truncation,
            reason = "a sum of memory is far below 2^64"
        )]
        let points = means.into_iter().zip(effects).map(|(mean, effects)| {
            let effects = LimitEffects::of_sum(effects.unwrap_or_default());
            let [cpus, memory, requests_per_second, errors_per_second] = mean.unwrap_or_default().0;
            UsagePoint {
                is_known: mean.is_some(),
                cpus,
                memory_bytes: memory as u64,
                requests_per_second,
                errors_per_second,
                cpu_limit: effects.cpu_limit,
                throttled: effects.throttled,
                memory_kills: effects.memory_kills,
            }
        });
        let sides = (services
            .first()
            .filter(|_| request.kind() == types::Kind::Service))
        .and_then(|service| cluster.dispatcher.traffic.canary_sides(service));
        Ok(Response::new(UsageHistoryReply {
            step_ms: span.step_ms(),
            first_ms: first.0,
            points: points.collect(),
            deploys: deploys(&services, first),
            canaries: sides.map(|[canary, old]| CanaryFigures {
                canary: Some(side_figures(&canary)),
                old: Some(side_figures(&old)),
            }),
        }))
    }

    async fn get_capacity(&self, request: Request<CapacityRequest>) -> RpcResult<CapacityReply> {
        let origin = RequestOrigin::of(&request);
        Ok(Response::new(
            super::capacity::answer(&self.manager, origin).await?,
        ))
    }

    async fn copy_usage(&self, request: Request<CopyUsageRequest>) -> RpcResult<CopyUsageReply> {
        let CopyUsageRequest { is_day, after_step } = request.into_inner();
        let (past, mut count) = (self.manager.require_cluster()?.dispatcher.usage.past(), 0);
        let fitting = past.frames(span(is_day), after_step).take_while(|(_, frame)| {
            let earlier = count;
            count += frame.values.len();
            earlier < COPIED_VALUES_MAX
        });
        let frames = fitting.map(|(step, frame)| UsageFrame {
            step,
            series: frame.series.iter().map(|id| id.0).collect(),
            values: frame.values.as_flattened().to_vec(),
        });
        let frames = frames.collect();
        Ok(Response::new(CopyUsageReply { frames }))
    }
}

/// The revisions of these services since a time, the newest first.
fn deploys(services: &[&Service], since: Timestamp) -> Vec<DeployMark> {
    let mut marks = Vec::new();
    for service in services {
        let earlier = service
            .history
            .iter()
            .map(|revision| (revision.origin.at, revision.number));
        let present = service
            .origin
            .as_ref()
            .map(|origin| (origin.at, service.spec_version));
        let recent = earlier.chain(present).filter(|(at, _)| *at >= since);
        marks.extend(recent.map(|(at, revision)| DeployMark {
            at_ms: at.0,
            service: service.spec.name.clone(),
            revision,
        }));
    }
    marks.sort_by_key(|mark| std::cmp::Reverse(mark.at_ms));
    marks.truncate(DEPLOYS_MAX);
    marks
}

fn side_figures(counts: &RequestCounts) -> SideFigures {
    let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
    SideFigures {
        requests: counts.requests,
        errors: counts.errors,
        unanswered: counts.unanswered,
        median_micros: counts.median().map(micros),
        p95_micros: counts.p95().map(micros),
    }
}

fn span(is_day: bool) -> UsageSpan {
    if is_day { UsageSpan::Day } else { UsageSpan::Hour }
}

/// The series that a request means; `None`: those of all services, also of removed ones.
fn wanted_series(
    state: &State,
    rights: &Rights,
    request: &UsageHistoryRequest,
) -> Result<Option<BTreeSet<SeriesId>>, Status> {
    let (sight, name) = (Sight::new(state, rights), request.reference.as_str());
    let refused = |refusal: Refusal| Status::from(WriteError::Refused(refusal));
    let services = |stack: Option<&str>| {
        let all = state.services().filter(|service| {
            let service = Object::Service((*service).clone());
            sight.sees(&service) && stack.is_none_or(|stack| service.stack() == Some(stack))
        });
        Some(all.map(|service| SeriesId::of_service(service.id)).collect())
    };
    let kind = match types::Kind::try_from(request.kind) {
        Ok(types::Kind::Cluster) if sight.sees_all() => return Ok(None),
        Ok(types::Kind::Cluster) => return Ok(services(None)),
        Ok(types::Kind::Stack) => {
            sight.require(Role::Read, Some(name)).map_err(refused)?;
            return Ok(services(Some(name)));
        }
        Ok(types::Kind::Service) => Kind::Service,
        // The use of a node is that of all stacks on it.
        Ok(types::Kind::Node) => sight
            .require(Role::Read, None)
            .map(|()| Kind::Node)
            .map_err(refused)?,
        _ => {
            return Err(Status::invalid_argument(
                "only services, nodes, stacks and the cluster have a history of their use",
            ));
        }
    };
    Ok(Some(
        match sight.find(kind, name).map_err(|error| refused(error.into()))? {
            Key::Service(id) => [SeriesId::of_service(id)].into(),
            Key::Node(id) => [SeriesId::of_node(id)].into(),
            _ => BTreeSet::new(),
        },
    ))
}
