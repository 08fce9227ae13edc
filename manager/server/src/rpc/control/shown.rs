//! Converts the objects of the state to what one user gets of them.

use manager_core::access::Sight;
use manager_core::{Kind, Refusal, State, access};
use model::access::Role;
use model::object::{Key, Object, TaskLoss};
use model::spec::{ServiceMode, ServiceSpec};
use model::task_state::TaskState;
use prost::Message;
use proto::secrets::Classified;
use proto::shared_specs::SharedSpecs;
use proto::types::{self, object::Object as Wire};
use tonic::Status;

use super::dependencies;

/// Size of the objects in a reply from which it takes no further one, in bytes. Clients accept 256 MiB.
const REPLY_BYTES: usize = 224 << 20;

/// Converts an object to a message for clients, without the data of secrets and without keys. Only the nodes whose
/// tasks use a secret get its data.
pub(super) fn without_secrets(object: &Object) -> types::Object {
    let mut wire = if let Object::Stack(stack) = object {
        // Commands poll a stack, and these parts can have megabytes.
        let mut light = (**stack).clone();
        (light.history, light.steps) = (Vec::new(), None);
        types::Object::from(&Object::Stack(light.into()))
    } else {
        types::Object::from(object)
    };
    match &mut wire.object {
        Some(Wire::Secret(secret)) => secret.spec.iter_mut().for_each(|spec| spec.data.clear()),
        Some(Wire::Service(service)) => service.history.clear(),
        Some(Wire::Stack(stack)) => *stack = std::mem::take(stack).for_viewer(),
        Some(Wire::Cluster(cluster)) => {
            cluster.security.iter_mut().for_each(hide_keys);
            // Each token sees the cluster, but not the services of other stacks.
            cluster.kept_homes.clear();
            cluster.reboots = cluster.reboots.take().for_viewer();
        }
        Some(Wire::Certificate(all)) => {
            *all = types::Certificate {
                id: std::mem::take(&mut all.id),
                meta: all.meta,
                name: std::mem::take(&mut all.name),
                ..types::Certificate::default()
            };
        }
        Some(Wire::Issuers(all)) => {
            *all = types::Issuers {
                id: std::mem::take(&mut all.id),
                meta: all.meta,
                ..types::Issuers::default()
            };
        }
        Some(Wire::Access(_)) => wire.object = None,
        Some(Wire::Node(_) | Wire::Task(_) | Wire::Network(_) | Wire::Config(_) | Wire::Volume(_)) | None => {
        }
    }
    wire
}

fn hide_keys(security: &mut types::Security) {
    security.token_key.clear();
    security.unlock_key.clear();
    security.former_unlock_keys.clear();
    for authority in security.authority.iter_mut().chain(security.next.iter_mut()) {
        authority.key.clear();
    }
}

/// Converts an object that the user sees, and adds the reason if it waits for another service.
pub(super) fn for_user(sight: Sight<'_>, object: &Object) -> types::Object {
    completed(sight, object, without_secrets(object))
}

/// Converts objects with [`for_user`] until the reply is full. With `shares_specs`, equal specs of tasks are sent once.
pub(super) fn for_reply(sight: Sight<'_>, objects: &[Object], shares_specs: bool) -> Vec<types::Object> {
    let (mut specs, mut bytes) = (SharedSpecs::default(), 0);
    let convert = |object: &Object| {
        if bytes >= REPLY_BYTES {
            return None;
        }
        let wire = match object {
            Object::Task(_) if shares_specs => completed(sight, object, specs.write(object)),
            _ => for_user(sight, object),
        };
        bytes += wire.encoded_len();
        Some(wire)
    };
    objects.iter().map_while(convert).collect()
}

/// The error for a client that needs all objects in one reply, which has no room for them.
pub(super) fn too_many(count: usize) -> Status {
    Status::resource_exhausted(format!(
        "the {count} objects have more than {REPLY_BYTES} bytes together, which is the maximum for one answer: select fewer with a filter"
    ))
}

/// Adds the output of failed probes and hooks to the texts of an object, if the user may read its logs.
fn add_output(sight: Sight<'_>, object: &Object, wire: &mut types::Object) {
    if let (Object::Task(task), Some(Wire::Task(shown))) = (object, &mut wire.object)
        && let Some(status) = &mut shown.status
        && task.status.quote.is_some()
        && sight.role_for_task(task) >= Some(Role::Operate)
    {
        status.message = task.status.quoted_message().whole();
        status.error = task.status.quoted_error().whole();
        status.message_output.clear();
        status.error_output.clear();
    }
    if let (Object::Service(service), Some(Wire::Service(shown))) = (object, &mut wire.object)
        && let Some(update) = &mut shown.update
        && !update.full_message.is_empty()
        && sight.role_for_service(service) >= Some(Role::Operate)
    {
        update.message = std::mem::take(&mut update.full_message);
    }
}

fn completed(sight: Sight<'_>, object: &Object, mut wire: types::Object) -> types::Object {
    add_output(sight, object, &mut wire);
    dependencies::add_reason(sight.state, &mut wire);
    if let (Object::Task(task), Some(Wire::Task(shown))) = (object, &mut wire.object)
        && task.loss == TaskLoss::Unreachable
        && !task.status.state.is_terminal()
        && let Some(status) = &mut shown.status
    {
        // The last report of the task is old. Clients of all releases know this state for it.
        status.state = TaskState::Orphaned.number();
        status.at_ms = task.meta.updated_at.0;
        status.error =
            "its node is down; the task goes on if the node returns before a replacement starts".into();
    }
    if let Some(Wire::Node(node)) = &mut wire.object
        && let Some(description) = node.description.as_mut().filter(|_| !sight.sees_all())
    {
        description.ports_in_use = None;
        description.routes = None;
        description.shares.clear();
        if let Some(volumes) = &mut description.volumes {
            volumes.files.retain(|name| sight.sees_volume(name));
            volumes.mounts.retain(|name| sight.sees_volume(name));
            volumes.owners.retain(|name, _| sight.sees_volume(name));
            volumes.epochs.retain(|name, _| sight.sees_volume(name));
            volumes.unwritten.retain(|name| sight.sees_volume(name));
        }
    }
    if sight.sees_values(object) {
        wire
    } else {
        wire.for_viewer()
    }
}

/// Adds the numbers of running and desired tasks to a service, so that clients need not request all tasks.
pub(super) fn count_tasks(state: &State, object: &mut types::Object) {
    if let Some(Wire::Service(shown)) = &mut object.object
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

/// Clients scale and restart a service by sending back the spec that they got. For a user who got it without its values, this returns
/// the real spec with the new numbers; for other users, `None`.
///
/// # Errors
/// Such a user has changed more. The answer does not depend on the hidden values, so it cannot confirm a guess.
pub(super) fn with_hidden_values(
    sight: Sight<'_>,
    reference: &str,
    sent: &ServiceSpec,
) -> Result<Option<ServiceSpec>, Refusal> {
    let Ok(key @ Key::Service(id)) = sight.find(Kind::Service, reference) else {
        return Ok(None);
    };
    let is_hidden = |service: &&std::sync::Arc<_>| sight.role_for_service(service) < Some(Role::Deploy);
    let Some(service) = sight.state.service(id).filter(is_hidden) else {
        return Ok(None);
    };
    let mut wanted = ServiceSpec::clone(&service.spec);
    wanted.task.force_update = sent.task.force_update;
    if let (ServiceMode::Replicated { replicas }, ServiceMode::Replicated { replicas: new }) =
        (&mut wanted.mode, &sent.mode)
    {
        *replicas = *new;
    }
    // No user writes these fields, so they do not count as a change.
    let mut sent = sent.clone();
    sent.renews_image = wanted.renews_image;
    sent.renewed_companions.clone_from(&wanted.renewed_companions);
    sent.unsent = wanted.unsent;
    (sent.task.placement.image_architecture).clone_from(&wanted.task.placement.image_architecture);
    if types::ServiceSpec::from(&wanted).for_viewer() == types::ServiceSpec::from(&sent) {
        return Ok(Some(wanted));
    }
    let object = sight.state.object(key);
    let stack = object.as_ref().and_then(Object::stack);
    Err(access::lacks_role(
        sight.rights,
        Role::Deploy,
        stack.or(Some("*")),
    ))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::TaskId;
    use model::access::Rights;
    use model::object::{StatusOutput, Task};

    use super::*;

    #[test]
    fn a_task_is_orphaned_since_its_loss_was_written() {
        let mut task = Task {
            loss: TaskLoss::Unreachable,
            ..Task::default()
        };
        task.meta.updated_at = model::Timestamp(7);
        let (state, rights) = (State::new(), Rights::everywhere(Role::Admin));
        let shown = for_user(Sight::new(&state, &rights), &Object::Task(Arc::new(task)));
        let Some(Wire::Task(task)) = shown.object else {
            panic!("no task")
        };
        assert_eq!(task.status.unwrap().at_ms, 7);
    }

    #[test]
    fn a_reply_has_a_bound_and_room_for_all_tasks_that_share_their_spec() {
        let mut first = Task::default();
        Arc::make_mut(&mut first.spec).container.env = vec![format!("A={}", "x".repeat(1 << 20))];
        let task = |id| {
            Object::Task(Arc::new(Task {
                id: TaskId(id),
                ..first.clone()
            }))
        };
        let tasks: Vec<Object> = (1..=300).map(task).collect();
        let (state, rights) = (State::new(), Rights::everywhere(Role::Admin));
        let sight = Sight::new(&state, &rights);
        assert_eq!(for_reply(sight, &tasks, false).len(), REPLY_BYTES >> 20);
        let shared = for_reply(sight, &tasks, true);
        assert!(shared.iter().map(Message::encoded_len).sum::<usize>() < 2 << 20);
        assert!(SharedSpecs::read_all(shared).unwrap() == tasks);
    }

    #[test]
    fn the_output_of_a_probe_needs_the_right_to_read_logs() {
        let mut task = Task::default();
        task.status.message = "container db: not ready".into();
        task.status.quote = StatusOutput::boxed("c2VzYW1l".into(), "b3Blbg".into());
        task.status.error = "post_start".into();
        let (state, task) = (State::new(), Object::Task(Arc::new(task)));
        for (role, sees) in [(Role::Read, false), (Role::Operate, true)] {
            let shown = for_user(Sight::new(&state, &Rights::everywhere(role)), &task).encode_to_vec();
            for part in [
                "c2VzYW1l",
                "db: not ready: c2VzYW1l",
                "b3Blbg",
                "post_start: b3Blbg",
            ] {
                assert_eq!(String::from_utf8_lossy(&shown).contains(part), sees);
            }
        }
    }
}
