//! The most tasks, CPU time and memory that one service can take.

use std::collections::BTreeMap;

use model::object::Service;
use model::quota::QuotaResource;
use model::spec::{
    Concurrency, MountKind, RUNS_ACTIVE_MAX, Reservations, ServiceMode, ServiceSpec, TaskSpec, UpdateConfig,
    UpdateOrder,
};
use model::units::counted;

use crate::state::{State, stack_of_service};

/// An amount of one resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct QuotaAmount {
    /// The sum of the limits or sizes. A reservation counts if it is higher.
    pub most: u64,
    /// The sum of the reservations of tasks.
    pub reserved: u64,
    /// Number of tasks without a limit, or of folders without a size.
    pub unbounded: u64,
}

impl QuotaAmount {
    /// The sum of some parts.
    pub fn total(parts: &[QuotaPart<'_>]) -> Self {
        parts.iter().fold(Self::default(), |sum, part| Self {
            most: sum.most.saturating_add(part.amount.most),
            reserved: sum.reserved.saturating_add(part.amount.reserved),
            unbounded: sum.unbounded.saturating_add(part.amount.unbounded),
        })
    }

    /// Whether the amount is above a bound, and also above the earlier amount. So a stack above its quota can still change.
    pub(crate) fn outgrows(self, before: Self, bound: u64) -> bool {
        self.most > bound.max(before.most)
            || self.reserved > bound.max(before.reserved)
            || self.unbounded > before.unbounded
    }
}

/// The amount of one resource that a service or a volume counts.
#[derive(Debug, Clone)]
pub struct QuotaPart<'a> {
    /// The stack of the object.
    pub stack: Option<&'a str>,
    /// Name of the object.
    pub name: String,
    /// The amount.
    pub amount: QuotaAmount,
    /// The calculation in words, such as `3 tasks of 1GiB`.
    pub reason: String,
}

/// The tasks that a service can have.
pub(super) struct ServiceDemand<'a> {
    pub(super) service: &'a Service,
    /// The specs that a slot can have, the present one first.
    pub(super) specs: Vec<&'a TaskSpec>,
    /// Number of slots.
    pub(super) slots: u64,
    /// Number of tasks that run at the same time, apart from rollouts.
    pub(super) parallel: u64,
    /// Number of further tasks in a rollout. They always count, so that a new image always fits.
    surge: u64,
}

impl<'a> ServiceDemand<'a> {
    pub(super) fn of(state: &'a State, service: &'a Service, nodes: &dyn Fn(&Service) -> usize) -> Self {
        let spec: &ServiceSpec = &service.spec;
        let slots = match spec.mode {
            ServiceMode::Replicated { replicas } => u64::from(
                spec.autoscale
                    .as_ref()
                    .map_or(replicas, |rule| rule.max.max(replicas)),
            ),
            ServiceMode::ReplicatedJob { completions, .. } => u64::from(completions),
            ServiceMode::Global | ServiceMode::GlobalJob => nodes(service).max(1) as u64,
        };
        let overlaps =
            (spec.schedule.as_ref()).is_some_and(|schedule| schedule.concurrency == Concurrency::Allow);
        // The newest run waits for the superseded ones.
        let active = service.job.as_ref().map_or(0, |job| match spec.schedule {
            Some(_) => job.active().count(),
            None => job.superseded(spec).len(),
        });
        let runs = if overlaps { RUNS_ACTIVE_MAX } else { active.max(1) };
        let of_run = spec
            .mode
            .concurrent()
            .map_or(slots, |most| slots.min(u64::from(most)));
        // Until a rollout ends, new slots get the earlier spec, and a failure brings it back.
        let earlier = (service.previous_spec.as_ref())
            .or_else(|| service.revision(service.previous_number()))
            .filter(|_| service.is_between_specs());
        let old_tasks = (state.tasks_of_service(service.id))
            .filter(|task| task.is_live() && task.spec_version != service.spec_version);
        let old_specs = BTreeMap::from_iter(old_tasks.map(|task| (task.spec_version, &*task.spec)));
        let mut specs = vec![&spec.task];
        specs.extend(earlier.map(|spec| &spec.task));
        specs.extend(old_specs.into_values());
        Self {
            service,
            specs,
            slots,
            parallel: of_run * runs as u64,
            surge: surge(spec, slots).max(earlier.map_or(0, |spec| surge(spec, slots))),
        }
    }

    /// Whether the service has done its work. A stopped one keeps its room, so that it can always start again.
    pub(super) fn is_at_rest(&self) -> bool {
        let service = self.service;
        // More slots continue a run that has ended.
        let last = service.job.as_ref().and_then(|job| job.runs.last());
        let is_full = last.is_some_and(|run| u64::from(run.completed) + u64::from(run.failed) >= self.slots);
        service.is_ended_one_off() && is_full
    }

    pub(super) fn part(&self, resource: QuotaResource) -> QuotaPart<'a> {
        let of_task = |spec: &TaskSpec| {
            let (limits, reservations) = (spec.limits(), spec.reservations());
            match resource {
                QuotaResource::Cpu => (limits.cpu.0, reservations.cpu.0),
                QuotaResource::Memory => (most_memory(spec).unwrap_or(0), reservations.memory.0),
                QuotaResource::Tasks | QuotaResource::VolumeSpace => (1, 0),
            }
        };
        let (mut each, mut reserved, mut is_unbounded) = (0_u64, 0_u64, false);
        for spec in &self.specs {
            let (limit, reservation) = of_task(spec);
            (each, reserved) = (each.max(limit).max(reservation), reserved.max(reservation));
            is_unbounded |= limit == 0;
        }
        let tasks = if self.is_at_rest() {
            0
        } else {
            self.parallel + self.surge
        };
        let mut reason = counted(tasks, "task");
        if is_unbounded {
            reason += " without a limit";
            if self.specs.iter().any(|spec| !spec.companions.is_empty()) {
                reason += " for each container";
            }
        } else if resource != QuotaResource::Tasks {
            reason += &format!(" of {}", resource.show(each));
        }
        let (limit, reservation) = of_task(&self.service.spec.task);
        if limit > 0 && (is_unbounded || limit.max(reservation) < each) {
            reason += ", by the earlier spec until its rollout ends";
        }
        if self.service.spec.autoscale.is_some() {
            reason += ", at the maximum of autoscaling";
        }
        if self.surge > 0 {
            reason += &format!(
                ", {} of them for rollouts without the order stop-first",
                self.surge
            );
        }
        if self.service.is_stopped {
            reason += ", kept for the start of the stopped service";
        }
        QuotaPart {
            stack: stack_of_service(self.service),
            name: self.service.spec.name.clone(),
            amount: QuotaAmount {
                most: each.saturating_mul(tasks),
                reserved: reserved.saturating_mul(tasks),
                unbounded: if is_unbounded { tasks } else { 0 },
            },
            reason,
        }
    }
}

/// The most memory of a task; `None` if it has no bound. Shared files in memory count beside the limits, because they outlive the
/// container that wrote them.
fn most_memory(spec: &TaskSpec) -> Option<u64> {
    let limit = Some(spec.limits().memory.0).filter(|limit| *limit > 0)?;
    let shared = if spec.is_pod() {
        spec.container.options.shm_size.0
    } else {
        0
    };
    // The node gives a folder the task's limit as its default size.
    Some(
        limit
            .saturating_add(shared)
            .saturating_add(in_scratch(spec, limit)),
    )
}

/// The sum of the sizes of the scratch folders in memory.
fn in_scratch(spec: &TaskSpec, default_size: u64) -> u64 {
    let (mut seen, mut sum) = (Vec::new(), 0_u64);
    for mount in spec.mounts() {
        if let MountKind::Scratch {
            name,
            in_memory: true,
            size,
            ..
        } = &mount.kind
            && !seen.contains(&name)
        {
            seen.push(name);
            sum = sum.saturating_add(if size.0 == 0 { default_size } else { size.0 });
        }
    }
    sum
}

/// The number of slots that run two tasks in a rollout or a rollback. A canary takes the place of an old task.
fn surge(spec: &ServiceSpec, slots: u64) -> u64 {
    let of = |config: &UpdateConfig| match (config.order, config.parallelism) {
        (UpdateOrder::StopFirst, _) => 0,
        (UpdateOrder::StartFirst, 0) => slots,
        (UpdateOrder::StartFirst, most) => slots.min(u64::from(most)),
    };
    // The only task of a site stays until its successor is ready.
    let keeps_only_task = slots == 1
        && matches!(spec.mode, ServiceMode::Replicated { .. })
        && spec.is_site()
        && !spec.leaves_first(&spec.task)
        && spec.task.reservations() == Reservations::default();
    of(&spec.slots.applied_to(&spec.update, slots))
        .max(of(&spec.slots.applied_to(&spec.rollback_config(), slots)))
        .max(u64::from(keeps_only_task))
}

#[cfg(test)]
mod tests {
    use model::Bytes;
    use model::spec::{Companion, Mount};

    use super::*;

    #[test]
    fn the_memory_of_a_task_includes_its_sidecars_and_scratch_folders() {
        for (of_sidecar, in_memory, size, most) in [
            (5, false, 0, Some(15)),
            (5, true, 7, Some(22)),
            (5, true, 0, Some(30)),
            (0, true, 7, None),
        ] {
            let mut spec = TaskSpec {
                companions: vec![Companion::default()],
                ..TaskSpec::default()
            };
            spec.resources.limits.memory = Bytes(10);
            spec.companions[0].resources.limits.memory = Bytes(of_sidecar);
            for container in spec.containers_mut() {
                let kind = MountKind::Scratch {
                    name: "a".into(),
                    in_memory,
                    size: Bytes(size),
                    subpath: String::new(),
                };
                container.mounts.push(Mount {
                    kind,
                    target: "/a".into(),
                    read_only: false,
                });
            }
            assert_eq!(most_memory(&spec), most);
        }
    }
}
