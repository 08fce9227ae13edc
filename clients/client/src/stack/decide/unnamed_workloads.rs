//! Decides what a deploy of some manifests does to the workloads that it does not name.
//!
//! As with kubectl, they keep what commands have changed: replicas, images and stops. They get the names, routes and data that the
//! named objects give them. A completed Job runs again only if its own manifest changes, or is named after its time to live.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use deploy::kubernetes::StoredObject;
use deploy::{Converted, ProjectNode};
use model::fields::merge;
use model::job::RunState;
use model::object::Service;
use model::spec::{Mount, MountKind, ServiceMode, ServiceSpec, StackSpec, VOLUME_SIZE_LABEL};
use model::{ConfigId, SecretId};

use crate::stack::frontend::StackError;
use crate::stack::load::project::LoadedProject;
use crate::stack::load::selection::keep_services;

/// What happens to a workload of an earlier deploy.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum WorkloadFate {
    /// It is not sent.
    Untouched,
    /// It is not sent, and keeps the old content of its secrets and configs.
    Kept,
    /// It gets this spec. Unless it `rests`, a failed rollout is tried again.
    Changed { spec: Box<ServiceSpec>, rests: bool },
}

/// Decides about the workloads of the converted `stack` that the command does not name or change, by their names.
pub(crate) fn decide(
    project: &LoadedProject<'_>,
    (stack, node): (&StackSpec, ProjectNode),
    deployed: &[Arc<Service>],
    is_forced: bool,
) -> Result<BTreeMap<String, WorkloadFate>, StackError> {
    let next = project.next_release();
    let (stored, staying) = (&next.known.content.objects, &next.staying[0]);
    let named = Vec::from_iter(next.named_objects());
    let find = |key: &String| {
        let name = deploy::service_name(&project.name, key);
        let is = stack.services.iter().find(|spec| spec.name == name)?;
        Some((is, deployed.iter().find(|live| live.spec.name == name)))
    };
    let is_free = |key: &String| !project.options().selection.keys.contains(key);
    let mut fates = BTreeMap::new();

    let same_jobs = named
        .iter()
        .filter(|own| own.kind == "Job" && !is_forced && stored.contains(own));
    let hooks = project.compose.manifest_hooks();
    let is_hook = |key: &String| hooks.of_deploys.contains(key) || hooks.of_rollbacks.contains(key);
    for key in same_jobs
        .flat_map(|job| job.possible_keys())
        .filter(|key| is_free(key) && !is_hook(key))
    {
        if let Some((is, Some(live))) = find(&key)
            && has_completed(live)
        {
            fates.insert(is.name.clone(), as_it_is(is, live));
        }
    }

    let keys = Vec::from_iter(project.compose.services_of(staying).into_iter().filter(is_free));
    if keys.is_empty() {
        return Ok(fates);
    }
    let bases = bases(project, node, deployed)?;
    for (key, (is, live)) in keys.iter().filter_map(|key| Some((key, find(key)?))) {
        let (secrets, configs) = (is.task.secrets(), is.task.configs());
        let mut files = secrets
            .map(|used| &used.name)
            .chain(configs.map(|used| &used.name));
        let uses_named = files.any(|name| named.iter().any(|own| own.has_file(&project.name, name)));
        let is_named_claim = |volume: &str| {
            named
                .iter()
                .any(|own| own.volume(&project.name).as_deref() == Some(volume))
        };
        let uses_named = uses_named
            || is
                .task
                .mounts()
                .filter_map(Mount::disk_volume)
                .any(|own| is_named_claim(own.name));
        let own = Vec::from_iter(bases.iter().flatten().filter(|was| was.name == is.name));
        let fate = match live {
            None => WorkloadFate::Untouched,
            Some(live) if has_completed(live) && !is_hook(key) => as_it_is(is, live),
            Some(live) => fate(&own, is, live, uses_named),
        };
        fates.insert(is.name.clone(), fate);
    }
    Ok(fates)
}

/// The time to live in seconds of each named Job that is deployed, by the name of its service. Hooks have their own events.
pub(crate) fn job_ttls(project: &LoadedProject<'_>, deployed: &[Arc<Service>]) -> BTreeMap<String, u64> {
    let (hooks, mut ttls) = (project.compose.manifest_hooks(), BTreeMap::new());
    for job in project
        .next_release()
        .named_objects()
        .filter(|own| own.kind == "Job")
    {
        let Some(seconds) = ttl_seconds(job) else {
            continue;
        };
        let mut keys = job.possible_keys();
        keys.retain(|key| !hooks.of_deploys.contains(key) && !hooks.of_rollbacks.contains(key));
        let names = keys.iter().map(|key| deploy::service_name(&project.name, key));
        ttls.extend(names.map(|name| (name, seconds)));
    }
    ttls.retain(|name: &String, _| deployed.iter().any(|live| live.spec.name == *name));
    ttls
}

fn ttl_seconds(job: &StoredObject) -> Option<u64> {
    // Helm prints large numbers as 1e+06.
    let seconds = job.to_json()["spec"]["ttlSecondsAfterFinished"].as_f64()?;
    Some(Duration::try_from_secs_f64(seconds).ok()?.as_secs())
}

/// The specs that the stored manifests give, and those that they give without the named objects.
fn bases(
    project: &LoadedProject<'_>,
    node: ProjectNode,
    deployed: &[Arc<Service>],
) -> Result<[Vec<ServiceSpec>; 2], StackError> {
    let next = project.next_release();
    let (stored, named) = (&next.known.content.objects, Vec::from_iter(next.named_objects()));
    let neutral = stored
        .iter()
        .filter_map(|old| match named.iter().any(|own| own.title() == old.title()) {
            true => old.without_effect(),
            false => Some(old.clone()),
        });
    let mounts = Vec::from_iter(deployed.iter().flat_map(|live| live.spec.task.mounts().cloned()));
    let specs = |objects: &[StoredObject]| {
        project.specs_of(objects, node, &mounts).map_err(|problems| {
            let first = problems.first().map(ToString::to_string).unwrap_or_default();
            StackError::Refused(format!(
                "nothing was changed: the stored manifests do not load any more, so deploy all files of the stack together. {first}"
            ))
        })
    };
    let neutral = Vec::from_iter(neutral);
    Ok([
        specs(stored)?,
        if neutral == *stored {
            Vec::new()
        } else {
            specs(&neutral)?
        },
    ])
}

/// Sends a completed job with its present spec, and so with the old content of its secrets and configs.
fn as_it_is(is: &ServiceSpec, job: &Service) -> WorkloadFate {
    let mut spec = Box::new(ServiceSpec::clone(&job.spec));
    spec.task.force_update = 0;
    spec.task.depends_on.retain(|on| waits_for(is, &on.service));
    WorkloadFate::Changed { spec, rests: true }
}

fn has_completed(job: &Service) -> bool {
    let last = job.job.as_ref().and_then(|job| job.runs.last());
    job.spec.schedule.is_none() && last.is_some_and(|run| run.state == RunState::Completed)
}

fn waits_for(spec: &ServiceSpec, service: &str) -> bool {
    spec.task.depends_on.iter().any(|on| on.service == service)
}

/// Whether a job can be left out. It cannot while it waits for a service that goes.
fn may_rest(is: &ServiceSpec, live: &Service) -> bool {
    let mut awaited = live.spec.task.depends_on.iter();
    is.mode.is_job() && is.schedule.is_none() && awaited.all(|on| waits_for(is, &on.service))
}

/// The workload gets all in which `is` differs from one of the `bases`: its earlier spec, and that without the named objects.
fn fate(bases: &[&ServiceSpec], is: &ServiceSpec, live: &Service, uses_named: bool) -> WorkloadFate {
    if may_rest(is, live) {
        return WorkloadFate::Kept;
    }
    if bases.iter().all(|was| *was == is) && !uses_named {
        return WorkloadFate::Untouched;
    }
    // In a request, a name stands for the newest content, and a count above 0 forces an update.
    let mut spec = ServiceSpec::clone(&live.spec);
    spec.task.secrets_mut().for_each(|used| used.id = SecretId::NIL);
    spec.task.configs_mut().for_each(|used| used.id = ConfigId::NIL);
    spec.authorities_mut().for_each(|tls| tls.ca_version = None);
    spec.task.force_update = 0;
    // The manager adds the size of a claim.
    let is_sized = |name: &str| {
        is.task
            .mounts()
            .filter_map(Mount::disk_volume)
            .any(|own| own.name == name && own.size.is_some())
    };
    for mount in spec.task.containers_mut().flat_map(|own| &mut own.mounts) {
        if let MountKind::Volume { name, labels, .. } = &mut mount.kind
            && !is_sized(name)
        {
            labels.remove(VOLUME_SIZE_LABEL);
        }
    }
    WorkloadFate::Changed {
        spec: Box::new(
            bases
                .iter()
                .fold(spec, |spec, &was| merge::by_field(was, is, &spec)),
        ),
        rests: live.is_stopped,
    }
}

/// Sends only those `unnamed` workloads that change, and starts none that rests. The guards judge the others as orphans.
pub(crate) fn spare(converted: &mut Converted, unnamed: &BTreeMap<String, WorkloadFate>) {
    let is_left = |name: &String| {
        matches!(
            unnamed.get(name),
            Some(WorkloadFate::Untouched | WorkloadFate::Kept)
        )
    };
    let is_sent = Vec::from_iter(converted.stack.services.iter().map(|spec| !is_left(&spec.name)));
    keep_services(converted, &is_sent);
    let stack = &mut converted.stack;
    if let Some(facts) = &mut stack.facts {
        facts.services.retain(|service| !is_left(&service.name));
    }
    if let Some(starts) = &mut stack.starts {
        let kept = unnamed.iter().filter(|(_, fate)| **fate == WorkloadFate::Kept);
        starts.kept.extend(kept.map(|(name, _)| name.clone()));
        starts.started.retain(|name| {
            matches!(
                unnamed.get(name),
                None | Some(WorkloadFate::Changed { rests: false, .. })
            )
        });
    }
}

/// Takes the `unnamed` workloads that change out of a deploy, and returns their new specs. These have their images already.
pub(crate) fn take_changed(
    converted: &mut Converted,
    mut unnamed: BTreeMap<String, WorkloadFate>,
) -> Vec<ServiceSpec> {
    let (mut specs, mut stays) = (Vec::new(), Vec::new());
    for sent in &converted.stack.services {
        let fate = unnamed.remove(&sent.name);
        stays.push(fate.is_none());
        if let Some(WorkloadFate::Changed { spec, .. }) = fate {
            specs.push(*spec);
        }
    }
    keep_services(converted, &stays);
    specs
}

/// Gives a workload whose manifest has no `replicas` those that it has now.
pub(crate) fn keep_replicas(spec: &mut ServiceSpec, stored: &[Arc<ServiceSpec>]) {
    let live = stored.iter().find(|live| live.name == spec.name);
    if let Some(mode @ ServiceMode::Replicated { .. }) = live.map(|live| &live.mode)
        && spec.autoscale.is_none()
    {
        spec.mode = mode.clone();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(image: &str, color: &str, replicas: u32) -> ServiceSpec {
        let mut spec = ServiceSpec {
            mode: ServiceMode::Replicated { replicas },
            ..ServiceSpec::default()
        };
        spec.task.container.image = image.into();
        spec.task.container.env = vec![format!("COLOR={color}")];
        spec
    }

    fn live(spec: ServiceSpec) -> Service {
        Service::new(model::ServiceId(1), Default::default(), spec)
    }

    #[test]
    fn a_workload_gets_what_its_config_map_gives_and_keeps_the_rest() {
        // The color before the command, without the named objects, and after the command.
        for (was, neutral, is, uses_file, wanted) in [
            ("red", "red-other", "blue", false, Some("blue")),
            ("red", "red-other", "red", false, Some("red")),
            ("red", "red", "red", true, Some("green")),
            ("red", "red", "red", false, None),
        ] {
            let [was, neutral, is] = [was, neutral, is].map(|color| spec("a", color, 1));
            let wanted = wanted.map_or(WorkloadFate::Untouched, |color| WorkloadFate::Changed {
                spec: spec("b", color, 3).into(),
                rests: false,
            });
            let found = fate(&[&was, &neutral], &is, &live(spec("b", "green", 3)), uses_file);
            assert_eq!(found, wanted);
        }
    }

    #[test]
    fn a_job_does_not_run_again_for_its_config_map() {
        let [was, is] = ["red", "blue"].map(|color| ServiceSpec {
            mode: ServiceMode::ReplicatedJob {
                completions: 1,
                max_concurrent: 1,
            },
            ..spec("a", color, 1)
        });
        assert_eq!(fate(&[&was], &is, &live(was.clone()), true), WorkloadFate::Kept);
    }

    #[test]
    fn a_manifest_gives_the_time_to_live_of_its_job() {
        for (seconds, wanted) in [("0", Some(0)), ("60", Some(60)), ("-1", None), ("null", None)] {
            let source = deploy::Source {
                name: "job.yaml".into(),
                text: format!(
                    "apiVersion: batch/v1\nkind: Job\nmetadata: {{name: dump}}\nspec: {{ttlSecondsAfterFinished: {seconds}}}\n"
                ),
            };
            let objects = deploy::kubernetes::objects_of(&[source], &[], "").unwrap();
            assert_eq!(ttl_seconds(&objects[0]), wanted, "{seconds}");
        }
    }

    #[test]
    fn a_workload_without_replicas_keeps_its_own() {
        let mut sent = spec("a", "red", 1);
        keep_replicas(&mut sent, &[Arc::new(spec("b", "red", 3))]);
        assert_eq!(sent, spec("a", "red", 3));
    }
}
