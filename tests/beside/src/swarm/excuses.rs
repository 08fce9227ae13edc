//! The kinds of mismatches, and the rows of the manual that allow some of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use serde_json::json;

use super::life::ApiCall;
use super::player::{BODY, IDS, STATUS, TASKS};
use crate::observation::{Mismatch, Observation};
use crate::verdict::listed_rows;

const PAGE: &str = include_str!("../../../../docs/reference/clients/docker-compatibility.md");

const FENCE: &str = "RSWARM_FENCE=";

/// The kinds that each row covers.
static KINDS: LazyLock<BTreeMap<String, Vec<String>>> = LazyLock::new(|| {
    serde_yaml::from_str(include_str!("excuses.yaml")).expect("the excuses are a map of lists")
});

/// The last part of a pattern may have several names, as in `extra nodes/Status/Disk|Used`.
fn covers(pattern: &str, kind: &str) -> bool {
    match (pattern.rsplit_once('/'), kind.rsplit_once('/')) {
        (Some((start, names)), Some((parent, name))) => {
            start == parent && names.split('|').any(|known| known == name)
        }
        _ => pattern == kind,
    }
}

pub(super) fn excuse(kind: &str) -> Option<&'static str> {
    listed_rows(PAGE).find(|row| {
        KINDS
            .get(*row)
            .into_iter()
            .flatten()
            .any(|pattern| covers(pattern, kind))
    })
}

/// The mismatches that follow from no other, each with its kind. `calls` end with the request of these answers.
pub(super) fn distinct(
    calls: &[ApiCall],
    expected: &Observation,
    found: &Observation,
) -> Vec<(String, Mismatch)> {
    let all = expected.mismatches(found);
    let follows = |mismatch: &Mismatch| match mismatch.subject.as_str() {
        BODY => all.iter().any(|other| {
            other.subject == STATUS
                || mismatch
                    .aspect
                    .strip_prefix(&other.aspect)
                    .is_some_and(|rest| rest.starts_with('/'))
        }),
        // Only one of the bodies has this ID.
        IDS => mismatch.expected.is_empty() || mismatch.found.is_empty(),
        _ => false,
    };
    all.iter()
        .filter(|mismatch| !follows(mismatch))
        .map(|mismatch| {
            (
                kind_by_cause(calls, mismatch, &all).unwrap_or_else(|| kind(mismatch)),
                mismatch.clone(),
            )
        })
        .collect()
}

/// The kind of a mismatch that a row allows only after some request, or only with some values.
fn kind_by_cause(calls: &[ApiCall], mismatch: &Mismatch, all: &[Mismatch]) -> Option<String> {
    let (last, aspect) = (calls.last()?, &mismatch.aspect);
    let (expected, found) = (mismatch.expected.join(" "), mismatch.found.join(" "));
    let is_about_it = |call: &&ApiCall| {
        let name = call.path.split('/').nth(2).unwrap_or_default();
        call.verb().starts_with("POST services update") && (aspect.contains(name) || last.path.contains(name))
    };
    let makes_no_version = |call: &ApiCall| {
        let block = aspect.rsplit("/PreviousSpec").next().unwrap_or_default();
        let adds_defaults = expected.is_empty() && found == "<object>" && call.body.get(block).is_some();
        adds_defaults
            || call.path.contains("rollback")
            || call.body != json!({}) && !call.body.to_string().contains("/TaskTemplate")
    };
    let parts = Vec::from_iter(
        all.iter()
            .filter_map(|other| other.aspect.strip_prefix(aspect)?.strip_prefix('/')),
    );
    Some(
        if aspect.contains("/PreviousSpec") && calls.iter().rfind(is_about_it).is_some_and(makes_no_version) {
            "the previous spec without a new version".to_owned()
        } else if expected == "null"
            && !aspect.starts_with("containers/")
            && ["<list>", "<object>"].contains(&found.as_str())
            && parts.is_empty()
        {
            "an empty value for null".to_owned()
        } else if found.replace("<address>/20", "<address>/24") == expected
            || aspect.ends_with("/IPPrefixLen") && found == "20"
        {
            "a wider subnet".to_owned()
        } else if !parts.is_empty() && parts.iter().all(|part| part.starts_with("[<network ingress>]")) {
            "a list with only ingress".to_owned()
        } else if mismatch.subject == TASKS && last.body.get("/Availability").is_some() {
            format!("{} at a drain", kind(mismatch))
        } else if mismatch.subject == TASKS && changes_only_ports(last) {
            format!("{} at a change of ports", kind(mismatch))
        } else if last.path.contains(r#""name":["fro"]"#) && kind(mismatch) == "extra networks/network front"
        {
            "a network that a part of its name finds".to_owned()
        } else if last.path.contains("insertDefaults")
            && expected.is_empty()
            && aspect.starts_with("services/Spec/")
        {
            format!("default/{}", aspect.rsplit('/').next()?)
        } else {
            return None;
        },
    )
}

fn changes_only_ports(call: &ApiCall) -> bool {
    call.body.get("/EndpointSpec").is_some() && !call.body.to_string().contains("/TaskTemplate")
}

/// A name without drawn names, which is the same for a list and an inspection, and for each copy of a spec.
fn kind(mismatch: &Mismatch) -> String {
    let Mismatch {
        aspect,
        expected,
        found,
        ..
    } = mismatch;
    let unnamed = |part: &str| {
        part.split_once(" app")
            .map_or_else(|| part.to_owned(), |(start, _)| start.to_owned())
            .replace(['<', '>', '[', ']'], "")
    };
    if mismatch.subject != BODY {
        let [found, expected] = [found, expected].map(|values| values.first().map_or("gone", String::as_str));
        return format!("{} is {found}, not {expected}", unnamed(aspect));
    }
    let last = aspect.matches('/').count();
    let parts = aspect
        .split('/')
        .enumerate()
        .filter(|(index, part)| *index == last || !part.starts_with('['));
    let path = Vec::from_iter(parts.map(|(_, part)| unnamed(part)))
        .join("/")
        .replace("/PreviousSpec/", "/Spec/")
        .replace("Networks/front/", "Networks/OVERLAY/")
        .replace("Networks/ingress/", "Networks/OVERLAY/")
        .replace("info/Swarm/Cluster/", "swarm/");
    let is_blank = |values: &[String]| {
        values
            .iter()
            .all(|value| ["null", "''", "0", "false"].contains(&value.as_str()))
    };
    let how = match (expected.is_empty(), found.is_empty()) {
        (true, _) => "extra",
        (_, true) if is_blank(expected) => "omitted",
        (_, true) => "missing",
        _ if is_blank(expected) => "filled",
        _ if is_blank(found) => "blank",
        _ if found[0].replace("@sha256:<id>", "") == expected[0] => "pinned",
        _ if without_fence(&found[0]) == without_fence(&expected[0]) && found[0].contains(FENCE) => "fenced",
        _ => "other",
    };
    format!("{how} {path}")
}

/// The other variables of a list, in any order.
fn without_fence(list: &str) -> BTreeSet<&str> {
    list.trim_matches(['[', ']'])
        .split(", ")
        .filter(|variable| !variable.starts_with(FENCE))
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::roles::Roles;
    use super::{BODY, KINDS, Observation, PAGE, distinct, excuse, listed_rows};

    fn seen(id: &str, body: &Value) -> Observation {
        let (mut roles, mut aspects, mut seen) = (Roles::default(), Vec::new(), Observation::default());
        roles.learn(id, "node", "h2");
        roles.flatten("nodes", body, &mut aspects);
        seen.add(BODY, aspects);
        seen
    }

    #[test]
    fn a_null_and_a_missing_block_differ_once_each_and_an_id_does_not() {
        let docker = seen("a1", &json!([{"ID": "a1", "Spec": {"Role": "worker"}}]));
        let ours = seen("b2", &json!([{"ID": "b2", "ManagerStatus": null}]));
        let kinds = Vec::from_iter(distinct(&[], &docker, &ours).into_iter().map(|(kind, _)| kind));
        assert_eq!(kinds, ["extra nodes/ManagerStatus", "missing nodes/Spec"]);
        assert!(kinds.iter().all(|kind| excuse(kind).is_none()));
    }

    #[test]
    fn each_excuse_has_a_row_in_the_manual() {
        for name in KINDS.keys() {
            assert!(listed_rows(PAGE).any(|row| row == name), "{name}");
        }
    }
}
