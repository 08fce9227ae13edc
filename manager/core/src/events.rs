//! Turns the changes of a log entry into events for clients that watch the cluster, with the names and attributes of Docker.

use std::collections::BTreeMap;

use model::object::{
    AcmeFailure, Availability, Certificate, Node, NodeRole, Object, Service, WorkKind, WorkOutcome,
};
use model::spec::{ATTACHMENT_LABEL, ServiceMode};

use crate::state::{Kind, State};
use crate::txn::{Change, Changes};

/// An event of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterEvent {
    /// Kind of the object: service, node, network, secret, config, volume, certificate or issuer.
    pub kind: &'static str,
    /// What happened: create, update or remove; for a node also reboot; for a volume also the work that has ended, such as move.
    pub action: &'static str,
    /// ID of the object.
    pub id: String,
    /// Name of the object, and the values that changed: `NAME.old` and `NAME.new`.
    pub attributes: BTreeMap<String, String>,
}

/// A value of an object that events report.
type Facts = Vec<(&'static str, String)>;

fn service_facts(service: &Service) -> Facts {
    let update = service.update.as_ref();
    let mut facts = vec![
        ("image", service.spec.task.container.image.clone()),
        (
            "updatestate",
            update.map(|u| u.state.as_str().to_owned()).unwrap_or_default(),
        ),
        ("asleep", service.is_asleep.to_string()),
        ("stopped", service.is_stopped.to_string()),
    ];
    facts.extend(
        update
            .filter(|u| !u.verdict.is_empty())
            .map(|u| ("verdict", u.verdict.clone())),
    );
    if let ServiceMode::Replicated { replicas } = service.spec.mode {
        facts.push(("replicas", replicas.to_string()));
    }
    facts
}

fn node_facts(node: &Node) -> Facts {
    let state = node.status.state.as_str();
    let availability = match node.spec.availability {
        Availability::Active => "active",
        Availability::Pause => "pause",
        Availability::Drain => "drain",
    };
    let role = match node.spec.role {
        NodeRole::Manager => "manager",
        NodeRole::Worker => "worker",
    };
    [("state", state), ("availability", availability), ("role", role)]
        .map(|(key, value)| (key, value.to_owned()))
        .into()
}

fn failure_facts(failure: Option<&AcmeFailure>) -> Facts {
    let (message, count) = failure.map(|f| (f.message.clone(), f.count)).unwrap_or_default();
    vec![("error", message), ("failures", count.to_string())]
}

fn certificate_facts(certificate: &Certificate) -> Facts {
    let mut facts = failure_facts(certificate.failure.as_ref());
    if let Some(issued) = &certificate.issued {
        facts.push(("issuer", issued.source().to_owned()));
        facts.push(("expires", issued.expires_at.rfc3339()));
    }
    facts
}

/// Whether objects of a kind have events: those that have them in Docker, and the certificates of routes.
fn has_events(kind: Kind) -> bool {
    [Kind::Node, Kind::Certificate, Kind::Issuers].contains(&kind) || kind.is_named()
}

/// The facts of an object. `None` if users do not see the object.
fn describe(object: &Object) -> Option<Facts> {
    if let Object::Service(service) = object {
        (!service.spec.labels.contains_key(ATTACHMENT_LABEL)).then(|| service_facts(service))
    } else if let Object::Node(node) = object {
        Some(node_facts(node))
    } else if let Object::Certificate(certificate) = object {
        Some(certificate_facts(certificate))
    } else if let Object::Issuers(issuers) = object {
        Some(failure_facts(issuers.failure.as_ref()))
    } else {
        Some(Facts::new())
    }
}

/// Whether an operator sees that an object changed. Managers also write facts that events do not report.
fn is_visible(before: &Object, after: &Object) -> bool {
    match (before, after) {
        (Object::Service(a), Object::Service(b)) => a.spec != b.spec,
        (Object::Node(a), Object::Node(b)) => a.spec != b.spec,
        (Object::Network(a), Object::Network(b)) => a.spec != b.spec,
        // Only the labels of other objects can change.
        _ => before.heading().map(|h| h.labels) != after.heading().map(|h| h.labels),
    }
}

fn event(change: &Change) -> Option<ClusterEvent> {
    // For clients, a secret or config ends when it becomes an earlier version.
    let [before, after] = [&change.before, &change.after].map(|o| o.as_ref().filter(|o| !o.is_earlier()));
    let (kind, _) = change.key.parts().filter(|(kind, _)| has_events(*kind))?;
    let object = after.or(before)?;
    let facts = describe(object)?;
    let mut attributes = BTreeMap::from([("name".to_owned(), object.name().to_owned())]);
    let action = match (before, after) {
        (None, Some(_)) => "create",
        (Some(_), None) => "remove",
        (Some(before), Some(after)) => {
            let old = describe(before)?;
            let changed = facts.iter().filter(|fact| !old.contains(fact));
            for (key, new) in changed {
                let was = old.iter().find(|(other, _)| other == key);
                attributes.insert(format!("{key}.new"), new.clone());
                attributes.insert(
                    format!("{key}.old"),
                    was.map(|(_, value)| value.clone()).unwrap_or_default(),
                );
            }
            if attributes.len() == 1 && !is_visible(before, after) {
                return None;
            }
            "update"
        }
        (None, None) => return None,
    };
    Some(ClusterEvent {
        kind: kind.as_str(),
        action,
        id: change.key.id_text(),
        attributes,
    })
}

/// The events of a volume: it becomes late or stops being late, loses protection, or work on it ends. As in Docker, the ID is the name.
fn volume_events(change: &Change) -> Vec<ClusterEvent> {
    let (Some(Object::Volume(was)), Some(Object::Volume(is))) = (&change.before, &change.after) else {
        return Vec::new();
    };
    let event = |action, facts: Facts| {
        let facts = facts
            .into_iter()
            .chain([("name", is.name.clone())])
            .filter(|(_, value)| !value.is_empty());
        ClusterEvent {
            kind: Kind::Volume.as_str(),
            action,
            id: is.name.clone(),
            attributes: facts.map(|(key, value)| (key.to_owned(), value)).collect(),
        }
    };
    let ended = |outcome: &WorkOutcome| {
        let action = match outcome.kind {
            WorkKind::Move | WorkKind::Drain => "move",
            WorkKind::Restore => "restore",
            WorkKind::Promotion => "promote",
            WorkKind::Failover => "failover",
            WorkKind::Snapshot => "snapshot",
            WorkKind::Backup => "backup",
            WorkKind::Removal => "remove-snapshot",
            WorkKind::Verification => "verify",
            WorkKind::ReadBack => "verify-backup",
        };
        let facts = vec![
            (
                "result",
                if outcome.error.is_empty() {
                    "succeeded"
                } else {
                    "failed"
                }
                .to_owned(),
            ),
            ("error", outcome.error.clone()),
            ("id", outcome.id.clone()),
            (
                "node.id",
                outcome.node.map(|node| node.to_string()).unwrap_or_default(),
            ),
        ];
        event(action, facts)
    };
    let (was, is) = (&was.upkeep, &is.upkeep);
    let late = || {
        event(
            "update",
            vec![
                ("late.old", was.is_late.to_string()),
                ("late.new", is.is_late.to_string()),
            ],
        )
    };
    // An automatic rollback has no user who could get a warning.
    let losses = crate::volumes::replication::weaker_settings(&was.protection, &is.protection);
    let weakened = (!losses.is_empty()).then(|| event("update", vec![("weakened", losses.join("; "))]));
    let new = is
        .outcomes
        .iter()
        .filter(|outcome| !was.outcomes.contains(outcome));
    new.map(ended)
        .chain((was.is_late != is.is_late).then(late))
        .chain(weakened)
        .collect()
}

/// An event for each node whose turn in a round of reboots has entered another phase.
fn reboot_events(change: &Change) -> Vec<ClusterEvent> {
    let (Some(Object::Cluster(was)), Some(Object::Cluster(is))) = (&change.before, &change.after) else {
        return Vec::new();
    };
    let Some(round) = &is.reboots else {
        return Vec::new();
    };
    let known = was.reboots.iter().flat_map(|earlier| &earlier.turns);
    let known = BTreeMap::from_iter(known.map(|turn| (turn.node, turn)));
    let changed = round
        .turns
        .iter()
        .filter(|turn| known.get(&turn.node) != Some(turn));
    let events = changed.map(|turn| ClusterEvent {
        kind: Kind::Node.as_str(),
        action: "reboot",
        id: turn.node.to_string(),
        attributes: [("name", turn.hostname.as_str()), ("phase", turn.phase.as_str())]
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into(),
    });
    events.collect()
}

/// The events of a log entry.
pub fn events(changes: &Changes) -> Vec<ClusterEvent> {
    let all = changes.items.iter();
    all.flat_map(|change| {
        event(change)
            .into_iter()
            .chain(volume_events(change))
            .chain(reboot_events(change))
    })
    .collect()
}

/// The changes between two states, for a manager that received a newer state as a whole.
pub fn changes_between(old: &State, new: &State) -> Changes {
    let objects = |state: &State| -> BTreeMap<_, Object> {
        let kinds = Kind::ALL
            .iter()
            .filter(|kind| has_events(**kind) || **kind == Kind::Volume);
        let all = kinds.flat_map(|kind| state.objects_of(*kind));
        all.map(|object| (object.key(), object)).collect()
    };
    let (mut before, after) = (objects(old), objects(new));
    let mut items: Vec<Change> = after
        .into_iter()
        .map(|(key, object)| Change {
            key,
            before: before.remove(&key),
            after: Some(object),
        })
        .filter(|change| change.before != change.after)
        .collect();
    items.extend(before.into_iter().map(|(key, object)| Change {
        key,
        before: Some(object),
        after: None,
    }));
    Changes {
        index: new.index(),
        items,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::ServiceId;
    use model::object::Meta;
    use model::spec::ServiceSpec;

    use super::*;

    fn service(image: &str, replicas: u32) -> Object {
        let mut spec = ServiceSpec {
            name: "web".into(),
            mode: ServiceMode::Replicated { replicas },
            ..ServiceSpec::default()
        };
        spec.task.container.image = image.into();
        Object::Service(Arc::new(Service::new(ServiceId(1), Meta::default(), spec)))
    }

    #[test]
    fn a_change_of_a_service_names_the_old_and_new_values() {
        let told = |before: Option<Object>, after: Option<Object>| {
            let key = service("a", 1).key();
            let items = vec![Change { key, before, after }];
            let told = events(&Changes { index: 1, items });
            told.into_iter()
                .map(|event| {
                    let attributes = event.attributes.iter().map(|(k, v)| format!(" {k}={v}"));
                    format!("{}{}", event.action, attributes.collect::<String>())
                })
                .collect::<String>()
        };
        for (before, after, expected) in [
            (None, Some(service("a", 1)), "create name=web"),
            (Some(service("a", 1)), None, "remove name=web"),
            (
                Some(service("a", 1)),
                Some(service("b", 2)),
                "update image.new=b image.old=a name=web replicas.new=2 replicas.old=1",
            ),
            (Some(service("a", 1)), Some(service("a", 1)), ""),
        ] {
            assert_eq!(told(before, after), expected);
        }
    }
}
