//! Selects and sorts the objects that a list request returns.

use std::collections::BTreeSet;
use std::sync::Arc;

use manager_core::access::{self, Sight};
use manager_core::{Kind, State, admit};
use model::compose_names::{self, ProjectContainer};
use model::object::{Key, Network, NodeRole, Object, Task};
use model::spec::{ATTACHMENT_LABEL, Labels, ServiceSpec};
use proto::control::Filter;
use proto::types;

/// Error of a filter in a list request.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum FilterError {
    /// Objects of this kind cannot be filtered by this key.
    #[error("invalid filter \"{key}\": a list of {kind}s can be filtered by {known}")]
    Key {
        key: String,
        kind: &'static str,
        known: String,
    },
    /// The filter does not allow this value.
    #[error("invalid value \"{value}\" of the filter \"{key}\": use one of {known}")]
    Value {
        key: &'static str,
        value: String,
        known: &'static str,
    },
}

/// Returns the objects of a kind that match the filters, sorted by name and ID. An object must match every filter key.
/// If several filters have the same key, it must match only one of their values, but it must have all labels.
pub(super) fn list(
    sight: Sight<'_>,
    kind: types::Kind,
    filters: &[Filter],
) -> Result<Vec<Object>, FilterError> {
    let known = keys(kind);
    for filter in filters {
        if !known.contains(&filter.key.as_str()) {
            return Err(FilterError::Key {
                key: filter.key.chars().take(80).collect(),
                kind: kind.word(),
                known: if known.is_empty() {
                    "nothing".into()
                } else {
                    known.join(", ")
                },
            });
        }
        check_value(filter)?;
    }
    let state = sight.state;
    // The service may already be removed while its tasks are still stopping.
    let named = filters.iter().filter(|f| f.key == "service");
    let services = Vec::from_iter(named.filter_map(|f| match sight.find(Kind::Service, &f.value) {
        Ok(Key::Service(id)) => Some(id),
        _ => f.value.parse().ok(),
    }));
    let known = Vec::from_iter(known.iter().filter(|key| filters.iter().any(|f| f.key == **key)));
    let matching = |object: &Object| {
        known.iter().all(|&key| {
            if *key == "service" && matches!(object, Object::Task(task) if services.contains(&task.service)) {
                return true;
            }
            let values = filters.iter().filter(|f| f.key == *key);
            let mut found = values.map(|f| matches(state, object, key, &f.value));
            if key.ends_with("label") {
                found.all(|is_match| is_match)
            } else {
                found.any(|is_match| is_match)
            }
        })
    };
    // Users see the containers without a service, and not the objects that connect them to networks.
    let asks_for_attachments = filters.iter().any(|f| f.value.starts_with(ATTACHMENT_LABEL));
    let asks_for_versions = filters.iter().any(|f| f.key == "versions" && f.value == "all");
    let is_shown = |object: &Object| {
        (asks_for_attachments || !is_attachment(object)) && (asks_for_versions || !object.is_earlier())
    };
    let is_wanted = |object: &Object| is_shown(object) && matching(object);
    let mut objects: Vec<Object> = match indexed_tasks(state, filters) {
        // Many commands ask for the tasks of each service or node, so the others are not read.
        Some(tasks) => tasks
            .into_iter()
            .map(|task| Object::Task(task.clone()))
            .filter(|object| sight.sees(object) && is_wanted(object))
            .collect(),
        None => all(sight, kind).filter(is_wanted).collect(),
    };
    objects.sort_by_cached_key(|o| (name(o), o.key()));
    Ok(objects)
}

/// The tasks of the services or nodes in the filters, if each is named by its ID. A name may also be that of a removed service.
fn indexed_tasks<'a>(state: &'a State, filters: &[Filter]) -> Option<Vec<&'a Arc<Task>>> {
    if let Some(ids) = ids_in(filters, "service", |id| Some(state.service(id.parse().ok()?)?.id)) {
        return Some(
            ids.into_iter()
                .flat_map(|id| state.tasks_of_service(id))
                .collect(),
        );
    }
    let ids = ids_in(filters, "node", |id| Some(state.node(id.parse().ok()?)?.id))?;
    Some(ids.into_iter().flat_map(|id| state.tasks_of_node(id)).collect())
}

/// The IDs in the filters with this key; `None` if there is no such filter, or `find` does not know one of the values.
fn ids_in<Id: Ord>(filters: &[Filter], key: &str, find: impl Fn(&str) -> Option<Id>) -> Option<BTreeSet<Id>> {
    let ids: Option<BTreeSet<Id>> = filters
        .iter()
        .filter(|f| f.key == key)
        .map(|f| find(&f.value))
        .collect();
    ids.filter(|ids| !ids.is_empty())
}

/// Returns all objects of a kind that the user sees.
pub(super) fn all(sight: Sight<'_>, kind: types::Kind) -> impl Iterator<Item = Object> {
    let all = match kind.in_model() {
        Some(kind) => sight.state.objects_of(kind),
        None => Box::new(sight.state.object(Key::Cluster).into_iter()),
    };
    all.filter(move |object| sight.sees(object))
}

/// Whether an object only connects a container without a service to a network.
fn is_attachment(object: &Object) -> bool {
    match object {
        Object::Service(o) => o.spec.labels.contains_key(ATTACHMENT_LABEL),
        Object::Task(o) => o.spec.container.labels.contains_key(ATTACHMENT_LABEL),
        _ => false,
    }
}

fn keys(kind: types::Kind) -> &'static [&'static str] {
    match kind {
        types::Kind::Cluster | types::Kind::Issuers | types::Kind::Access => &[],
        types::Kind::Node => &["id", "name", "label", "node.label", "role", "membership"],
        types::Kind::Service => &["id", "name", "label", "mode", "search", "stack", "container"],
        types::Kind::Task => &[
            "id",
            "name",
            "label",
            "service",
            "node",
            "desired-state",
            "state",
            "search",
            "stack",
        ],
        types::Kind::Network => &[
            "id", "name", "label", "driver", "scope", "type", "dangling", "stack",
        ],
        types::Kind::Volume | types::Kind::Stack | types::Kind::Certificate => &["name"],
        types::Kind::Secret | types::Kind::Config => &["id", "name", "label", "versions", "stack"],
    }
}

fn check_value(filter: &Filter) -> Result<(), FilterError> {
    let allowed: (&'static str, &[&str], &'static str) = match filter.key.as_str() {
        "mode" => (
            "mode",
            &["replicated", "global", "replicated-job", "global-job"],
            "replicated, global, replicated-job and global-job",
        ),
        "versions" => ("versions", &["current", "all"], "current and all"),
        "role" => ("role", &["manager", "worker"], "manager and worker"),
        "membership" => ("membership", &["accepted", "pending"], "accepted and pending"),
        "scope" => ("scope", &["swarm", "global", "local"], "swarm, global and local"),
        "type" => ("type", &["custom", "builtin"], "custom and builtin"),
        "dangling" => ("dangling", &["true", "false", "1", "0"], "true and false"),
        "desired-state" => (
            "desired-state",
            &["ready", "running", "complete", "shutdown", "remove", "accepted"],
            "ready, running, complete, shutdown and remove",
        ),
        "state" if (model::task_state::TaskState::ALL.iter()).any(|state| state.as_str() == filter.value) => {
            return Ok(());
        }
        "state" => (
            "state",
            &[],
            "pending, starting, running, complete, shutdown, failed and rejected",
        ),
        _ => return Ok(()),
    };
    if allowed.1.contains(&filter.value.as_str()) {
        return Ok(());
    }
    let value = filter.value.chars().take(80).collect();
    Err(FilterError::Value {
        key: allowed.0,
        value,
        known: allowed.2,
    })
}

/// Returns the sort key of an object: its name, and the number of the replica if the object is a task of a replicated
/// service.
fn name(object: &Object) -> (String, u32) {
    match object {
        Object::Task(o) => match o.slot {
            model::object::SlotKey::Replica(n) => (o.service_name.clone(), n),
            model::object::SlotKey::Node(_) => (o.name(), 0),
        },
        other => (other.name().to_owned(), 0),
    }
}

fn matches(state: &State, object: &Object, key: &str, value: &str) -> bool {
    match key {
        "id" => object.key().id_text().starts_with(value),
        "name" => match object {
            Object::Task(task) => task.container_name().starts_with(value),
            other => other.name().starts_with(value),
        },
        "label" => labels(state, object, |labels| has_label(labels, value)),
        "node.label" => matches!(object, Object::Node(node) if has_label(&node.spec.labels, value)),
        "role" => {
            matches!(object, Object::Node(node) if (node.spec.role == NodeRole::Manager) == (value == "manager"))
        }
        // The state contains only accepted nodes.
        "membership" => value == "accepted",
        "mode" => matches!(object, Object::Service(service) if service.spec.mode.as_str() == value),
        "container" => matches!(object, Object::Service(service) if may_have_container(&service.spec, value)),
        "driver" => matches!(object, Object::Network(_) if value == "overlay"),
        "scope" => value == "swarm",
        "versions" => true,
        "type" => matches!(object, Object::Network(network) if network.spec.ingress == (value == "builtin")),
        "dangling" => {
            let is_used = |n: &Network| n.spec.ingress || admit::network_user(state, n.id).is_some();
            matches!(object, Object::Network(network) if is_used(network) == matches!(value, "false" | "0"))
        }
        "service" => matches!(object, Object::Task(task) if task.service_name == value),
        "stack" => access::stack_of(state, object) == Some(value),
        "node" => matches!(object, Object::Task(task) if on_node(state, task, value)),
        "state" => matches!(object, Object::Task(task) if task.status.state.as_str() == value),
        "search" => match object {
            Object::Service(o) => mentions(&o.spec.name, &o.spec.task, value),
            Object::Task(o) => mentions(&o.name(), &o.spec, value),
            _ => false,
        },
        "desired-state" => matches!(object, Object::Task(task) if desired(task, value)),
        _ => false,
    }
}

/// Whether a name is that of a service, of one of its tasks such as `web.1`, or one that Compose would give to its containers.
fn may_have_container(spec: &ServiceSpec, name: &str) -> bool {
    let slot = compose_names::slot_in(name);
    spec.name == name
        || name.rsplit_once('.').is_some_and(|(start, _)| start == spec.name)
        || ProjectContainer::of_service(spec)
            .iter()
            .any(|own| own.is_called(slot, name))
}

/// Whether a name, or the name of an image, contains `text` in any case.
fn mentions(name: &str, spec: &model::spec::TaskSpec, text: &str) -> bool {
    let images = spec.images().map(model::spec::ImageRef::shown);
    images
        .chain([name])
        .any(|known| known.to_lowercase().contains(&text.to_lowercase()))
}

fn desired(task: &Task, value: &str) -> bool {
    // Docker calls the state Ready "accepted".
    let value = if value == "accepted" { "ready" } else { value };
    task.desired_word() == value
}

fn on_node(state: &State, task: &Task, value: &str) -> bool {
    let Some(id) = task.node else { return false };
    id.to_string().starts_with(value) || state.node(id).is_some_and(|n| n.description.hostname == value)
}

fn labels(state: &State, object: &Object, test: impl Fn(&Labels) -> bool) -> bool {
    match object {
        Object::Node(o) => test(&o.description.engine_labels) || test(&o.spec.labels),
        Object::Task(o) => {
            o.spec.containers().any(|own| test(&own.labels))
                || state.service(o.service).is_some_and(|s| test(&s.spec.labels))
        }
        other => other.heading().is_some_and(|heading| test(heading.labels)),
    }
}

/// Whether the labels contain `wanted`, which has the form `key` or `key=value`.
fn has_label(labels: &Labels, wanted: &str) -> bool {
    match wanted.split_once('=') {
        Some((key, value)) => labels.get(key).is_some_and(|v| v == value),
        None => labels.contains_key(wanted),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::object::{Config, Meta, Node, Service};
    use model::spec::ConfigSpec;
    use model::{NodeId, ServiceId};

    fn state() -> State {
        let config = |id: u128, name: &str, label: &str| {
            let labels = Labels::from([("tier".to_owned(), label.to_owned())]);
            let spec = ConfigSpec {
                name: name.into(),
                labels,
                ..ConfigSpec::default()
            };
            Object::Config(Arc::new(Config {
                owner: None,
                is_earlier: false,
                id: model::ConfigId(id),
                meta: Meta::default(),
                spec: Arc::new(spec),
            }))
        };
        State::from_objects(
            1,
            [
                config(3, "b", "front"),
                config(2, "a", "back"),
                config(1, "ab", "back"),
            ],
        )
    }

    fn list(state: &State, kind: types::Kind, filters: &[Filter]) -> Result<Vec<Object>, FilterError> {
        let rights = model::access::Rights::everywhere(model::access::Role::Admin);
        super::list(Sight::new(state, &rights), kind, filters)
    }

    fn names(filters: &[(&str, &str)]) -> Result<Vec<String>, FilterError> {
        let filters: Vec<Filter> = filters
            .iter()
            .map(|(k, v)| Filter {
                key: (*k).into(),
                value: (*v).into(),
            })
            .collect();
        let found = list(&state(), types::Kind::Config, &filters)?;
        Ok(found.iter().map(|o| name(o).0).collect())
    }

    #[test]
    fn an_object_matches_one_value_of_every_key() {
        type Row = (
            &'static str,
            &'static [(&'static str, &'static str)],
            &'static [&'static str],
        );
        let rows: &[Row] = &[
            ("no filter: all, by name", &[], &["a", "ab", "b"]),
            ("the beginning of a name", &[("name", "a")], &["a", "ab"]),
            ("a label's key", &[("label", "tier")], &["a", "ab", "b"]),
            ("a label's value", &[("label", "tier=front")], &["b"]),
            (
                "two labels",
                &[("label", "tier"), ("label", "tier=front")],
                &["b"],
            ),
            ("two values", &[("name", "ab"), ("name", "b")], &["ab", "b"]),
            ("two keys", &[("name", "a"), ("label", "tier=front")], &[]),
        ];
        for (row, filters, expected) in rows {
            assert_eq!(names(filters).unwrap(), *expected, "{row}");
        }
    }

    #[test]
    fn tasks_are_found_by_the_ids_of_their_services_only_with_the_right_to_see_them() {
        let service = |n: u128| {
            let spec = ServiceSpec {
                name: format!("s{n}"),
                ..ServiceSpec::default()
            };
            Object::Service(Arc::new(Service::new(ServiceId(n), Meta::default(), spec)))
        };
        let task = |n: u128| {
            Object::Task(Arc::new(Task {
                id: model::TaskId(n),
                service: ServiceId(n),
                service_name: format!("s{n}"),
                ..Task::default()
            }))
        };
        let state = State::from_objects(1, [service(1), service(2), task(1), task(2), task(3)]);
        let id = |n: u128| ServiceId(n).to_string();
        let no_rights = model::access::Rights::default();
        for (row, values, is_indexed, wanted) in [
            ("one ID twice", [id(1), id(1)], true, vec![1]),
            ("two IDs", [id(2), id(1)], true, vec![1, 2]),
            ("an ID and a name", [id(1), "s2".to_owned()], false, vec![1, 2]),
            ("a removed service", [id(1), id(3)], false, vec![1, 3]),
        ] {
            let filters = values.map(|value| Filter {
                key: "service".into(),
                value,
            });
            assert_eq!(indexed_tasks(&state, &filters).is_some(), is_indexed, "{row}");
            let wanted: Vec<Object> = wanted.into_iter().map(task).collect();
            assert_eq!(list(&state, types::Kind::Task, &filters), Ok(wanted), "{row}");
            let hidden = super::list(Sight::new(&state, &no_rights), types::Kind::Task, &filters);
            assert_eq!(hidden, Ok(Vec::new()), "{row}");
        }
    }

    #[test]
    fn the_id_of_a_node_reads_only_its_tasks() {
        let node = Object::Node(Arc::new(Node {
            id: NodeId(1),
            meta: Meta::default(),
            spec: Default::default(),
            description: Default::default(),
            status: Default::default(),
            identity: Default::default(),
        }));
        let task = |n: u128| {
            Object::Task(Arc::new(Task {
                id: model::TaskId(n),
                node: Some(NodeId(n)),
                ..Task::default()
            }))
        };
        let state = State::from_objects(1, [node, task(1), task(2)]);
        for (row, n, read) in [("a node", 1, Some(1)), ("a removed node", 2, None)] {
            let filters = [Filter {
                key: "node".into(),
                value: NodeId(n).to_string(),
            }];
            assert_eq!(
                indexed_tasks(&state, &filters).map(|all| all.len()),
                read,
                "{row}"
            );
            assert_eq!(
                list(&state, types::Kind::Task, &filters),
                Ok(vec![task(n)]),
                "{row}"
            );
        }
    }

    #[test]
    fn unknown_keys_and_values_are_refused() {
        assert!(matches!(
            names(&[("colour", "red")]),
            Err(FilterError::Key { .. })
        ));
        let mode = Filter {
            key: "mode".into(),
            value: "most".into(),
        };
        assert!(matches!(
            list(&state(), types::Kind::Service, &[mode]),
            Err(FilterError::Value { .. })
        ));
    }
}
