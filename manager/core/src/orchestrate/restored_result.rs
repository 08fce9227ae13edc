//! Gives a job its earlier result, after the way back of an atomic deploy has restored its spec.

use std::sync::Arc;

use model::ids::IdSource;
use model::object::{Meta, Object, Service, SlotKey, Task, TaskStatus};
use model::spec::ServiceMode;
use model::task_state::{DesiredState, TaskState};
use model::{TaskId, Timestamp};

use super::{by_slot, node, wanted_slots};
use crate::state::Scratch;

/// Records a completed task without a node in each slot, so that no attempt starts. Returns false if the log entry is full.
pub(super) fn record(
    scratch: &mut Scratch,
    service: &Service,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> bool {
    let slots = match service.spec.mode {
        ServiceMode::ReplicatedJob { completions, .. } => (1..=completions).map(SlotKey::Replica).collect(),
        ServiceMode::GlobalJob => node::eligible(scratch, service)
            .into_iter()
            .map(SlotKey::Node)
            .collect(),
        ServiceMode::Replicated { .. } | ServiceMode::Global => wanted_slots(scratch, service),
    };
    let mut known = by_slot(scratch, service.id);
    for slot in slots {
        let tasks = known.remove(&slot).unwrap_or_default();
        if tasks.iter().any(|t| t.spec_version == service.spec_version) {
            continue;
        }
        if !scratch.has_room(service.id) {
            return false;
        }
        for waiting in tasks.iter().filter(|t| t.is_live() && !t.is_at_work()) {
            scratch.edit_task(waiting.id, |t| t.desired = DesiredState::Shutdown);
        }
        let spec = scratch.parts_of(&service.spec).0;
        scratch.put(Object::Task(Arc::new(Task {
            id: TaskId::new(ids),
            meta: Meta {
                version: 0,
                created_at: now,
                updated_at: now,
            },
            service: service.id,
            service_name: service.spec.name.clone(),
            slot,
            spec,
            spec_version: service.spec_version,
            desired: DesiredState::Shutdown,
            run_at: now,
            ended_at: Some(now),
            status: TaskStatus {
                state: TaskState::Complete,
                message: "completed before the deploy that was taken back".into(),
                ..TaskStatus::new(now)
            },
            iteration: service.job.as_ref().map_or(0, |job| job.iteration),
            ..Task::default()
        })));
    }
    scratch.edit_service(service.id, |s| s.restored_version = None);
    true
}
