//! Finds what `down` removes of a stack of manifests: the objects of its files, and all objects of its charts.

use std::collections::BTreeSet;

use deploy::kubernetes::StoredObject;
use proto::control::DeployStackRequest;

use super::frontend::{Frontend, NoMessages, StackError};
use super::machine::Machine;
use super::prepare::{DeployOptions, prepare};
use super::project::{FoundProject, NamedObjects, ProjectOptions};
use super::release::KnownRelease;
use crate::calls::Client;

/// The part of a stack that some manifests name.
pub struct ManifestRemoval {
    /// The names of the services that go.
    pub services: BTreeSet<String>,
    /// The objects that go, each as `KIND/NAME`.
    pub objects: Vec<String>,
    /// The objects that stay.
    pub others: Vec<String>,
    /// The deploy that leaves only these; absent: the cluster does not know the objects of the stack.
    pub request: Option<DeployStackRequest>,
}

/// Plans the removal of the manifests that `options` name. Absent: the files are no manifests, or they mean the whole stack, as with `prune`.
///
/// # Errors
/// A file cannot be read, the stack is a release of another chart, or the other objects cannot do without those of the files.
pub async fn manifest_removal<F: Frontend>(
    client: &Client<F::Error>,
    frontend: &F,
    (machine, options): (&Machine, &ProjectOptions),
    deploy: &DeployOptions,
) -> Result<Option<ManifestRemoval>, F::Error> {
    let mut found = FoundProject::find(machine, options, &NoMessages)?;
    let Some(NamedObjects {
        of_files: named,
        charts,
        remote,
    }) = found.named_objects()?
    else {
        return Ok(None);
    };
    let stack = found.outer_name();
    let known = KnownRelease::read(client, &stack).await?;
    let is_known = charts.iter().all(|name| known.release.charts.contains_key(name));
    if let Some(name) = remote.filter(|_| !is_known && !known.services.is_empty()) {
        return Err(StackError::Refused(format!(
            "nothing was removed: there is no file {name}, and stack {stack} has no such chart. `rswarm down -p {stack}` removes all of it"
        ))
        .into());
    }
    if !known.release.knows_objects() {
        let has_others = known
            .services
            .iter()
            .any(|name| !known.release.parts.contains(name));
        if !charts.is_empty()
            && !known.release.charts.is_empty()
            && !deploy.prune
            && (has_others || !is_known)
        {
            return Err(StackError::Refused(format!(
                "nothing was removed: stack {stack} has services that are not from this chart, and the cluster has not stored its manifests. `rswarm down -p {stack} SERVICE` removes one, and `rswarm down -p {stack}` all"
            ))
            .into());
        }
        let workloads = named.iter().filter(|object| object.is_workload());
        let keys = workloads.flat_map(|own| {
            ["", "_install", &format!("_{}", own.kind.to_lowercase())].map(|end| own.name.clone() + end)
        });
        return Ok((charts.is_empty() && !deploy.prune).then(|| ManifestRemoval {
            services: keys.map(|key| deploy::service_name(&stack, &key)).collect(),
            objects: named.iter().map(StoredObject::title).collect(),
            others: Vec::new(),
            request: None,
        }));
    }
    if let Some(chart) = charts
        .iter()
        .find(|name| !known.release.charts.contains_key(*name))
    {
        return Err(StackError::Refused(format!(
            "nothing was removed: stack {stack} is no release of the chart {chart}. `rswarm stack source {stack}` names its charts, and `rswarm down -p {stack}` removes all of it"
        ))
        .into());
    }
    if deploy.prune {
        return Ok(None);
    }
    let titles = BTreeSet::from_iter(named.iter().map(StoredObject::title));
    let goes = |object: &StoredObject| titles.contains(&object.title()) || charts.contains(&object.chart);
    let (objects, others): (Vec<_>, Vec<_>) = known.content.objects.iter().partition(|object| goes(object));
    let [objects, others] =
        [objects, others].map(|all| Vec::from_iter(all.into_iter().map(StoredObject::title)));
    let mut services = BTreeSet::from_iter(known.release.parts.iter().cloned());
    let needed = |why| {
        StackError::Refused(format!(
            "nothing was removed, because the other objects need those of the files:\n{why}"
        ))
    };
    let mut rest = found.load_rest(known, goes).map_err(needed)?;
    let request = prepare(client, frontend, &mut rest, deploy).await?;
    let release = request
        .as_ref()
        .and_then(|request| request.stack.as_ref()?.release.as_ref());
    services.retain(|name| release.is_some_and(|release| !release.parts.contains(name)));
    Ok(Some(ManifestRemoval {
        services,
        objects,
        others,
        request,
    }))
}
