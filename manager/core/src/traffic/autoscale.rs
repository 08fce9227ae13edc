//! Autoscaling: computes the number of replicas of a service from the resources that its tasks use, and from its requests.
//!
//! The rule is that of Kubernetes: replicas × use ÷ target, rounded up. If the use is within a tenth of the target,
//! nothing changes. Replicas are added at once, and removed only after the lower number was enough for some time.
//!
//! The measurements are only in the memory of the leader. So a new leader removes no replicas until it has measured for
//! that time.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use model::object::{Key, Object, Scaled, Service, Task};
use model::spec::{Autoscale, ServiceMode, ServiceSpec};
use model::task_state::{DesiredState, TaskState};
use model::{Bytes, NanoCpus, NodeId, ServiceId, TaskId, Timestamp};

use crate::state::State;
use crate::traffic::Traffic;
use crate::txn::{Action, Txn};

/// Time between two reports of a node about the resources that its tasks use, and between two checks of all services.
pub const REPORT_EVERY: Duration = Duration::from_secs(5);
/// Time for which the measurements in a report count.
const FRESH: Duration = Duration::from_secs(16);
/// Maximum number of tasks in one report of a node.
pub const REPORT_MAX: usize = 10_000;
/// If the measured use differs from the target by less than this many per cent, the number of replicas does not change.
const TOLERANCE: u128 = 10;

/// The resources that a task used during the last [`REPORT_EVERY`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TaskUsage {
    /// CPU time that the task used per second.
    pub cpu: NanoCpus,
    /// Memory of the task, without caches that the kernel can free.
    pub memory: Bytes,
}

/// The autoscaler of one leader, with the measurements that nodes reported. Times come from a monotonic clock.
#[derive(Debug, Default)]
pub struct Scaler {
    used: BTreeMap<TaskId, (Timestamp, TaskUsage)>,
    seen: BTreeMap<ServiceId, NeededReplicas>,
}

/// The numbers of replicas that a service needed in recent checks, each with its time.
#[derive(Debug)]
struct NeededReplicas {
    since: Timestamp,
    needed: VecDeque<(Timestamp, u32)>,
}

/// Whether any service scales by CPU or memory, so that nodes must measure their tasks.
pub fn measures(state: &State) -> bool {
    state
        .services()
        .any(|s| s.spec.autoscale.as_ref().is_some_and(counts_resources))
}

fn counts_resources(rule: &Autoscale) -> bool {
    rule.cpu.is_some() || rule.memory.is_some()
}

impl Scaler {
    /// Stores the resources that the tasks of a node used. Tasks of other nodes are ignored.
    pub fn say(
        &mut self,
        state: &State,
        node: NodeId,
        usage: impl IntoIterator<Item = (TaskId, TaskUsage)>,
        now: Timestamp,
    ) {
        for (id, usage) in usage.into_iter().take(REPORT_MAX) {
            if state.task(id).is_some_and(|t| t.node == Some(node)) {
                self.used.insert(id, (now, usage));
            }
        }
    }

    /// Checks all services with an autoscale rule. Returns one transaction for those that need another number of
    /// replicas. `now` is monotonic time, `at` is the time of the log.
    pub fn review(&mut self, state: &State, traffic: &Traffic, now: Timestamp, at: Timestamp) -> Txn {
        self.used
            .retain(|id, (heard, _)| now.since(*heard) <= FRESH && state.task(*id).is_some());
        let scales = |s: &ServiceId| {
            state
                .service(*s)
                .is_some_and(|s| s.spec.autoscale.is_some() && !s.is_asleep && !s.is_stopped)
        };
        self.seen.retain(|id, _| scales(id));
        let mut txn = Txn::default();
        for service in state.services() {
            let (Some(rule), ServiceMode::Replicated { replicas }) =
                (&service.spec.autoscale, &service.spec.mode)
            else {
                continue;
            };
            // An operator stopped the service or it sleeps, so it has no load.
            if *replicas == 0 || service.is_asleep || service.is_stopped {
                continue;
            }
            let Some((to, why)) = self.decide(state, traffic, service, rule, *replicas, now) else {
                continue;
            };
            txn.expect.push((Key::Service(service.id), service.meta.version));
            let mut next = (**service).clone();
            next.spec = Arc::new(ServiceSpec {
                mode: ServiceMode::Replicated { replicas: to },
                ..(*service.spec).clone()
            });
            next.history.clear();
            next.has_added_replicas = false;
            next.scaled = Some(Scaled {
                at,
                from: *replicas,
                to,
                why,
            });
            txn.actions.push(Action::Put(Object::Service(Arc::new(next))));
        }
        txn
    }

    fn decide(
        &mut self,
        state: &State,
        traffic: &Traffic,
        service: &Service,
        rule: &Autoscale,
        replicas: u32,
        now: Timestamp,
    ) -> Option<(u32, String)> {
        if !(rule.min..=rule.max).contains(&replicas) {
            let to = replicas.clamp(rule.min, rule.max);
            return Some((
                to,
                format!("the autoscale rule allows {} to {} replicas", rule.min, rule.max),
            ));
        }
        let by_resources = self.needed(state, service, rule, replicas, now);
        // Tasks that were not measured may be busy.
        let least = if counts_resources(rule) && by_resources.is_none() {
            replicas
        } else {
            1
        };
        let by_requests = (rule.requests)
            .map(|target| for_requests(traffic.in_flight_milli(service.id, now), target, replicas));
        let (needed, why) = by_resources
            .into_iter()
            .chain(by_requests)
            .max_by_key(|(needed, _)| *needed)?;
        // Grow step by step: the new replicas show first whether they help.
        let most = replicas.saturating_mul(2).max(replicas.saturating_add(4));
        let needed = needed.clamp(least, most).clamp(rule.min, rule.max);
        let seen = self.seen.entry(service.id).or_insert_with(|| NeededReplicas {
            since: now,
            needed: VecDeque::new(),
        });
        seen.needed.push_back((now, needed));
        while seen
            .needed
            .front()
            .is_some_and(|(at, _)| now.since(*at) > rule.scale_down_after)
        {
            seen.needed.pop_front();
        }
        if needed > replicas {
            return Some((needed, why));
        }
        let most = seen.needed.iter().map(|(_, n)| *n).max().unwrap_or(needed);
        let watched = now.since(seen.since) >= rule.scale_down_after;
        // The judge needs canaries and old tasks.
        (watched && most < replicas && !service.is_judged()).then_some((most, why))
    }

    /// The number of replicas that the CPU and memory use of a service needs, with the reason; `None` if none of its tasks was measured.
    fn needed(
        &self,
        state: &State,
        service: &Service,
        rule: &Autoscale,
        replicas: u32,
        now: Timestamp,
    ) -> Option<(u32, String)> {
        let used: Vec<TaskUsage> = (state.tasks_of_service(service.id))
            .filter(|t| t.status.state == TaskState::Running && t.desired == DesiredState::Running)
            .filter_map(|t| self.measured(t, now))
            .take(replicas as usize)
            .collect();
        if used.is_empty() {
            return None;
        }
        let cpu = cpus_of(&service.spec).0;
        let memory = service
            .spec
            .task
            .while_running(&|own| match own.reservations.memory.0 {
                0 => own.limits.memory.0,
                reserved => reserved,
            });
        let metrics = [
            (
                "cpu",
                rule.cpu,
                cpu,
                used.iter().map(|u| u128::from(u.cpu.0)).sum(),
            ),
            (
                "memory",
                rule.memory,
                memory,
                used.iter().map(|u| u128::from(u.memory.0)).sum(),
            ),
        ];
        let missing = u128::from(replicas) - used.len() as u128;
        let of = |(name, target, whole, sum): (&str, Option<u32>, u64, u128)| {
            let target = u128::from(target?) * u128::from(whole);
            if target == 0 {
                return None;
            }
            let needed = needed(sum * 100, target, missing, replicas);
            let average = sum * 100 / used.len() as u128 / u128::from(whole);
            Some((
                needed,
                format!(
                    "average {name} use {average} %, target {} %",
                    target / u128::from(whole)
                ),
            ))
        };
        metrics
            .into_iter()
            .filter_map(of)
            .max_by_key(|(needed, _)| *needed)
    }

    fn measured(&self, task: &Task, now: Timestamp) -> Option<TaskUsage> {
        let (heard, usage) = self.used.get(&task.id)?;
        (now.since(*heard) <= FRESH).then_some(*usage)
    }
}

/// The number of replicas that the requests in flight need, with the reason. `milli` counts thousandths of a request.
fn for_requests(milli: u128, target: u32, replicas: u32) -> (u32, String) {
    let tenths = milli / 100 / u128::from(replicas);
    let why = format!(
        "{}.{} requests in flight for each task, target {target}",
        tenths / 10,
        tenths % 10
    );
    (needed(milli, u128::from(target.max(1)) * 1_000, 0, replicas), why)
}

/// The CPUs of one task of a service: the reservation of each container, otherwise its limit. Without any, it is one CPU.
pub fn cpus_of(spec: &ServiceSpec) -> NanoCpus {
    let given = spec.task.while_running(&|own| match own.reservations.cpu.0 {
        0 => own.limits.cpu.0,
        reserved => reserved,
    });
    NanoCpus(if given > 0 { given } else { 1_000_000_000 })
}

/// The number of replicas that brings the average use to the target. `missing` is the number of replicas that were not
/// measured. They count as idle when replicas are added, and as exactly on target when replicas are removed.
pub fn needed(sum: u128, target: u128, missing: u128, replicas: u32) -> u32 {
    let whole = target * u128::from(replicas);
    let up = sum;
    let down = sum + missing * target;
    let ceil = |sum: u128| u32::try_from(sum.div_ceil(target)).unwrap_or(u32::MAX);
    if up * 100 > whole * (100 + TOLERANCE) {
        ceil(up)
    } else if down * 100 < whole * (100 - TOLERANCE) {
        ceil(down)
    } else {
        replicas
    }
}
