//! Finds what `down` removes of a stack of manifests: the objects of its files, and all objects of its charts.

use std::collections::BTreeSet;

use deploy::kubernetes::StoredObject;
use proto::control::DeployStackRequest;

use super::decide::options::DeployOptions;
use super::frontend::{Frontend, NoMessages, StackError};
use super::load::chart::Chart;
use super::load::machine::Machine;
use super::load::project::{FoundProject, NamedObjects, ProjectOptions};
use super::load::release::KnownRelease;
use super::prepare::prepare;
use super::send::with_images::judge;
use crate::calls::Client;

/// The part of a stack that some manifests name.
pub struct ManifestRemoval {
    /// The names of the services that go with their stored objects, unless the whole stack goes.
    pub services: BTreeSet<String>,
    /// The names of the other services that go. The cluster has not stored their manifests, so only their workloads are known.
    pub unlisted: BTreeSet<String>,
    /// The stored objects that go, each as `KIND/NAME`.
    pub objects: Vec<String>,
    /// The stored objects that stay.
    pub others: Vec<String>,
    /// The volumes of the claims that the files name.
    pub claims: BTreeSet<String>,
    /// Whether the files name the whole stack.
    pub is_all: bool,
    /// The deploy that leaves only these, which the manager has judged; absent: no stored object goes, or the whole stack does.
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
    let Some(NamedObjects { of_files, charts }) = found.named_objects()? else {
        return Ok(None);
    };
    let stack = found.outer_name();
    let known = KnownRelease::read(client, &stack).await?;
    if !deploy.change_origin {
        known.check_namespace(&stack, &of_files)?;
    }
    if means_whole_stack(&known, &stack, &charts)? || deploy.prune {
        return Ok(None);
    }
    let titles = BTreeSet::from_iter(of_files.iter().map(StoredObject::title));
    let goes = |object: &StoredObject| {
        titles.contains(&object.title()) || charts.iter().any(|chart| chart.name == object.chart)
    };
    let (objects, others): (Vec<_>, Vec<_>) = known.content.objects.iter().partition(|object| goes(object));
    let [objects, others] =
        [objects, others].map(|all| Vec::from_iter(all.into_iter().map(StoredObject::title)));
    let keys = of_files.iter().flat_map(StoredObject::possible_keys);
    let unlisted = &BTreeSet::from_iter(keys.map(|key| deploy::service_name(&stack, &key))) & &known.unlisted;
    let has_unlisted_rest = unlisted != known.unlisted;
    let unknown = of_files
        .iter()
        .filter(|own| !own.is_workload())
        .map(StoredObject::title);
    let unknown = Vec::from_iter(unknown.filter(|title| !objects.contains(title))).join(", ");
    if has_unlisted_rest && !unknown.is_empty() {
        let fact = format!(
            "the cluster has not stored all manifests of stack {stack}, so it cannot remove {unknown:.1000}. Deploy all remaining files with `rswarm up --prune`"
        );
        match of_files.iter().any(StoredObject::is_workload) {
            true => frontend.warn(&fact),
            false => return Err(StackError::Refused(format!("nothing was removed: {fact}")).into()),
        }
    }
    let named = of_files
        .iter()
        .chain(known.content.objects.iter().filter(|object| goes(object)));
    let claims = named.filter_map(|object| object.volume(&stack)).collect();
    let is_all = !objects.is_empty() && others.is_empty() && !has_unlisted_rest;
    let (mut services, mut request) = (BTreeSet::new(), None);
    // The error names only a deploy, which the user has not asked for.
    let explain = |_: &F::Error| {
        frontend.warn(
            "nothing was removed, because the deploy of the remaining objects has failed. They may need those of the files",
        )
    };
    if !objects.is_empty() && !is_all {
        services.extend(known.parts().iter().cloned());
        let needed = |why| {
            StackError::Refused(format!(
                "nothing was removed, because other objects need those of the files. Name their files too, or change them first:\n{why}"
            ))
        };
        let mut rest = found.load_rest(known, goes).map_err(needed)?;
        request = prepare(client, frontend, &mut rest, deploy)
            .await
            .inspect_err(explain)?;
    }
    if let Some(request) = &request {
        judge(client, request.clone()).await.inspect_err(explain)?;
        let release = request.stack.as_ref().and_then(|stack| stack.release.as_ref());
        services.retain(|name| release.is_some_and(|release| !release.parts.contains(name)));
    }
    Ok(Some(ManifestRemoval {
        services,
        unlisted,
        objects,
        others,
        claims,
        is_all,
        request,
    }))
}

/// A chart names its stored objects. In a stack without any release, a chart on this machine names all; another name may be a mistyped path.
fn means_whole_stack(known: &KnownRelease, stack: &str, charts: &[Chart]) -> Result<bool, StackError> {
    let Some(chart) = charts.iter().find(|chart| !known.has_objects_of(&chart.name)) else {
        return Ok(false);
    };
    let has_release = known.release.knows_objects() || !known.release.charts.is_empty();
    if !has_release && (!chart.is_remote || known.unlisted.is_empty()) {
        return Ok(true);
    }
    Err(StackError::Refused(format!(
        "nothing was removed: stack {stack} has no stored objects of the chart {}. `rswarm stack source {stack}` names its charts, and `rswarm down -p {stack}` removes all of it",
        chart.shown
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chart_names_a_whole_stack_only_if_that_has_no_release() {
        let text = "{apiVersion: v1, kind: Service, metadata: {name: a}}".to_owned();
        let sources = [deploy::Source {
            name: String::new(),
            text,
        }];
        // The chart of the stored objects, whether there are other services, whether the chart is remote, and the verdict.
        for (stored, has_others, is_remote, wanted) in [
            (Some("store"), true, true, Some(false)),
            (Some("blog"), false, false, None),
            (Some(""), true, false, None),
            (None, true, false, Some(true)),
            (None, true, true, None),
            (None, false, true, Some(true)),
        ] {
            let mut known = KnownRelease::default();
            if let Some(chart) = stored {
                known.content.objects = deploy::kubernetes::objects_of(&sources, &[], chart).unwrap();
                known.release.objects.push("Service/a".into());
            }
            known.unlisted.extend(has_others.then(|| "shop_web".to_owned()));
            let mut chart = Chart::remote("stable/store", "store".into());
            chart.is_remote = is_remote;
            let found = means_whole_stack(&known, "shop", &[chart]).ok();
            assert_eq!(found, wanted, "{stored:?} {has_others} {is_remote}");
        }
    }
}
