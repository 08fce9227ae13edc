//! An update that only writes out defaults: Docker replaces the tasks, and rswarm must keep them.

use serde_json::{Value, json};

use super::life::{ApiCall, edit};
use super::player::TASKS;
use crate::observation::{KEPT, Observation};

/// Whether a drawn value means the same as the lack of its key, although Docker tells them apart.
fn is_default(pointer: &str, value: &Value) -> bool {
    let defaults = json!({
        "/EndpointSpec": {"Mode": "vip"},
        "/TaskTemplate/Resources": {},
        "/TaskTemplate/RestartPolicy": {"Condition": "any"},
        "/TaskTemplate/ContainerSpec/DNSConfig": {},
        "/TaskTemplate/ContainerSpec/Init": false,
        "/TaskTemplate/ContainerSpec/StopGracePeriod": 10_000_000_000_u64,
    });
    defaults.get(pointer) == Some(value)
}

/// Whether the last of the `calls` writes out a default of a service, and changes nothing else in its containers.
pub(super) fn are_written_out(calls: &[ApiCall]) -> bool {
    let Some((last, earlier)) = calls
        .split_last()
        .filter(|(last, _)| last.verb() == "POST services update")
    else {
        return false;
    };
    let (name, mut specs) = (last.path.split('/').nth(2), Vec::new());
    for call in earlier {
        if call.verb() == "POST services create" && call.body["Name"].as_str() == name {
            specs = vec![call.body.clone()];
        } else if call.path == last.path {
            specs.extend(specs.last().cloned());
            specs
                .last_mut()
                .into_iter()
                .for_each(|spec| edit(spec, &call.body));
        } else if call.path.starts_with(&last.path) && call.verb().ends_with("rollback") {
            specs.pop();
        }
    }
    let had = |pointer: &str| specs.last().and_then(|spec| spec.pointer(pointer));
    let changes = last.body.as_object().into_iter().flatten();
    let (defaults, others): (Vec<_>, Vec<_>) = changes
        .filter(|(pointer, value)| had(pointer).unwrap_or(&Value::Null) != *value)
        .partition(|(pointer, value)| had(pointer).is_none() && is_default(pointer, value));
    let changes_containers = |(pointer, value): &(&String, &Value)| {
        let stays_unset = had(pointer).is_none() && **value == false;
        pointer.starts_with("/TaskTemplate")
            && !pointer.starts_with("/TaskTemplate/Placement")
            && !stays_unset
    };
    !defaults.is_empty() && !others.iter().any(changes_containers)
}

/// What rswarm must show after the last of the `calls`, if Docker has shown `seen`.
pub(super) fn demanded(calls: &[ApiCall], seen: &Observation) -> Observation {
    let mut demanded = seen.clone();
    if are_written_out(calls) {
        let fates = demanded
            .0
            .get_mut(TASKS)
            .into_iter()
            .flat_map(|tasks| tasks.values_mut());
        fates.flatten().for_each(|fate| KEPT.clone_into(fate));
    }
    demanded
}

#[cfg(test)]
mod tests {
    use super::super::life::MANAGER;
    use super::*;
    use crate::observation::NEW;

    #[test]
    fn only_new_defaults_without_another_change_must_keep_the_tasks() {
        const INIT: &str = "/TaskTemplate/ContainerSpec/Init";
        const DIR: &str = "/TaskTemplate/ContainerSpec/Dir";
        let post = |path: &str, body| ApiCall {
            host: MANAGER,
            method: "POST".into(),
            path: path.into(),
            body,
        };
        let mut docker = Observation::default();
        docker.add(TASKS, [("fate".to_owned(), NEW.to_owned())]);
        for (first, second, wanted) in [
            (json!({}), json!({INIT: false}), KEPT),
            (
                json!({DIR: "/a"}),
                json!({INIT: false, DIR: "/a", "/Labels": {}}),
                KEPT,
            ),
            (json!({DIR: "/a"}), json!({INIT: false, DIR: "/b"}), NEW),
            (json!({INIT: true}), json!({INIT: false}), NEW),
            (json!({}), json!({INIT: true}), NEW),
        ] {
            let calls = [
                post("/services/create", json!({"Name": "app"})),
                post("/services/app/update", first),
                post("/services/app/update", second),
            ];
            assert_eq!(
                demanded(&calls, &docker).values(TASKS, "fate"),
                [wanted],
                "{calls:?}"
            );
        }
    }
}
