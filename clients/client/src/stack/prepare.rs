//! The way from a loaded project to the request that deploys it: checks first, then builds and pulls.

use std::sync::Arc;

use deploy::ProjectNode;
use futures::future::OptionFuture;
use model::object::Service;
use model::spec::{RELEASE_BYTES, Reading, ServiceSpec, StackSource, StackSpec};
use model::{Level, level_needs};
use prost::Message;
use proto::control::{DeployStackRequest, Info, InitClusterRequest};

use super::decide::convert::check;
use super::decide::left_out;
use super::decide::options::{DeployOptions, REQUEST_BYTES};
use super::decide::unnamed_workloads::{self, WorkloadFate, keep_replicas};
use super::frontend::{Frontend, Messages, StackError};
use super::load::project::LoadedProject;
use super::load::selection::{self, Start};
use super::look::node_volumes::check_external;
use super::look::removed::removed_services;
use super::look::{facts, folder_facts, host_paths, manifest_gaps, takeover};
use super::send::with_images::Deploy;
use crate::calls::{CallError, Client};

/// Does all that comes before the deploy of a project, and returns its request. Absent: a dry run found no cluster, and the deploy would
/// make one.
///
/// # Errors
/// The problems of the files come before those of the daemon. No service has changed after an error.
pub async fn prepare<F: Frontend>(
    client: &Client<F::Error>,
    frontend: &F,
    project: &mut LoadedProject<'_>,
    options: &DeployOptions,
) -> Result<Option<DeployStackRequest>, F::Error> {
    project.check_name()?;
    project.check_stack_of_manifests(options.change_origin)?;
    let reading = project.reading();
    if options.force_recreate && reading == Reading::Swarm {
        let text = "--force-recreate is for Compose projects: `rswarm service update --force SERVICE` replaces the tasks of a service";
        return Err(StackError::Refused(text.into()).into());
    }
    let is_commit = project.is_commit();
    let has_folder = reading == Reading::Compose && !is_commit;
    let (info, existing, known) = tokio::join!(
        client.info(),
        super::services_on_manager(client, &project.name),
        OptionFuture::from(has_folder.then(|| facts::last_source(client, &project.name)))
    );
    let has_sources = existing.is_ok()
        && info
            .as_ref()
            .is_ok_and(|info| info.level >= Level::SOURCES.number());
    let known = known.filter(|_| has_sources).transpose()?.flatten();
    let stored: Vec<_> = existing
        .iter()
        .flatten()
        .map(|service| service.spec.clone())
        .collect();
    let mounts = Vec::from_iter(stored.iter().flat_map(|spec| spec.task.mounts().cloned()));
    let node = |id: &str| match id.parse() {
        _ if is_commit => ProjectNode::Repository,
        _ if client.is_remote() => ProjectNode::Remote,
        Ok(id) => ProjectNode::Local(id),
        Err(_) => ProjectNode::Unknown,
    };
    let here = node(info.as_ref().map_or("", |info| &info.node_id));
    // An error ends the deploy below, after the problems of the files. Only a host without a cluster, and so without secrets, goes on.
    if existing.is_ok() {
        manifest_gaps::find_secrets(client, project, &stored).await?;
    }
    if let (Ok(deployed), Start::All | Start::Nothing) = (&existing, options.start) {
        keep_sidecars(client, project, deployed).await?;
    }
    if is_deployed_as_it_is(project, &stored, known.as_ref()) {
        project.compose.keep_copies();
    }
    let mut converted = check(project, (here, &mounts), &options.images, frontend)?;
    if options.is_dry_run {
        for warning in project.compose.unread_proxy_labels() {
            frontend.warn(&warning);
        }
    }
    let mut info = info?;
    let deployed = if reading == Reading::Compose && !info.active && !info.locked && info.error.is_empty() {
        if options.is_dry_run {
            return Ok(None);
        }
        make_cluster(client, frontend).await?;
        info = client.info().await?;
        converted = (project.convert(node(&info.node_id), &[])).map_err(StackError::Problems)?;
        Vec::new()
    } else {
        existing?
    };
    let whole = (&converted.stack, here);
    let mut unnamed = unnamed_workloads::decide(project, whole, &deployed, options.force_recreate)?;
    let changed = unnamed.values_mut().filter_map(|fate| match fate {
        WorkloadFate::Changed { spec, .. } => Some(&mut **spec),
        WorkloadFate::Untouched | WorkloadFate::Kept => None,
    });
    for spec in converted.stack.services.iter_mut().chain(changed) {
        if project
            .compose
            .manifest_gaps()
            .without_replicas
            .contains(&spec.name)
        {
            keep_replicas(spec, &stored);
        }
    }
    let placed = if is_commit {
        host_paths::find_for_commit(client, &info, &mut converted).await?;
        host_paths::tied_to_their_nodes(client, &deployed).await?
    } else {
        stored.clone()
    };
    let removed = removed_services(client, &converted.stack, &stored).await?;
    let earlier = [placed.as_slice(), &removed].concat();
    host_paths::place(client, frontend, &mut converted, &earlier).await?;
    let job = project.options().selection.job.as_ref().and_then(|key| {
        let at = project
            .compose
            .service_names()
            .iter()
            .position(|own| own == key)?;
        Some(converted.stack.services.get(at)?.name.clone())
    });
    if project.has_manifests() {
        let room =
            REQUEST_BYTES.saturating_sub(proto::types::StackSpec::from(&converted.stack).encoded_len());
        converted.stack.release = project.release(&converted.stack, RELEASE_BYTES.min(room / 2));
    }
    if converted
        .stack
        .release
        .as_ref()
        .is_some_and(|release| !release.knows_objects())
        && !converted.stack.services.is_empty()
    {
        frontend.warn("the cluster does not store these manifests, because they are too large: give all files to each deploy");
    }
    let mut only_scaled = Vec::new();
    if reading == Reading::Compose {
        let local = info
            .node_id
            .parse()
            .ok()
            .filter(|_| !is_commit && !client.is_remote());
        converted.stack.facts = Some(project.facts(&converted.stack.services, local));
        let (keys, how) = (
            project.compose.service_names(),
            (options.start, options.force_recreate),
        );
        only_scaled = project
            .options()
            .selection
            .apply(&mut converted, &keys, &stored, how)?;
        for spec in only_scaled
            .iter()
            .filter(|spec| selection::adds_replicas(&stored, spec))
        {
            frontend.warn(&format!(
                "the new replicas of service {} get its deployed image and settings, also if the files have changed. To update it without a gap, write `order: start-first` under deploy.update_config, and run `up` without --no-recreate",
                spec.name
            ));
        }
        unnamed_workloads::spare(&mut converted, &unnamed);
        // A followed stack has only the profiles of its record, so `--prune` removes the others.
        if !is_commit {
            selection::keep_inactive(&mut converted.stack, &stored);
        }
    }
    let reached = left_out::reached(&stored, &converted.stack, job.as_ref());
    check_left_out(
        project,
        &reached,
        &converted.stack.services,
        options.prune,
        frontend,
    )?;
    check_level(&info, &converted.stack, options)?;
    converted.stack.source = Some(Arc::new(project.source(node(&info.node_id), &info.hostname)));
    if reading == Reading::Compose && stored.is_empty() {
        check_link(frontend, &info, known.as_ref(), project.link_advice())?;
    }
    let mut in_docker = Vec::new();
    if reading == Reading::Compose {
        let starts_stopped = matches!(options.start, Start::All);
        in_docker = takeover::add_facts(
            client,
            frontend,
            &mut converted.stack,
            &deployed,
            &earlier,
            starts_stopped,
        )
        .await?;
    }
    manifest_gaps::check_names(client, frontend, project, &converted.stack.services).await?;
    super::look::external_networks::check(client, &converted.stack.external_networks).await?;
    client.write_jobs_for_leader(&mut converted.stack.services).await;
    if reading == Reading::Compose {
        if let Some(text) = super::timeout_warning(client, options.stop_timeout).await? {
            frontend.warn(&text);
        }
        // The leader applies this rule. An older one would replace each container that loses its policy.
        if (1..Level::UNWRITTEN_RESTART.number()).contains(&info.level)
            && !client.all_managers_know(Level::UNWRITTEN_RESTART).await?
            && let Some(text) = converted
                .stack
                .keep_restarts(|name| stored.iter().find(|old| old.name == name).map(|old| &old.task))
        {
            frontend.warn(text);
        }
        converted.stack.changes_origin = options.change_origin;
        let empty = facts::empty_volumes(client, &converted.stack, &earlier).await?;
        converted.stack.facts.get_or_insert_default().empty = empty;
        folder_facts::add(
            client,
            frontend,
            &mut converted.stack,
            (&stored, &earlier),
            known.as_ref(),
        )
        .await?;
        // The advice to create a missing external volume would hide its data in Docker.
        if !has_data_elsewhere(&info, &converted.stack, options)? {
            check_external(
                client,
                frontend,
                &converted.stack.services,
                &project.compose.external_volumes(),
            )
            .await?;
        }
    }
    let merged = unnamed_workloads::take_changed(&mut converted, unnamed);
    let deploy = Deploy {
        image_mounts: &converted.image_mounts,
        removed: &removed,
        client,
        frontend,
        options,
        strict: project.options().strict,
        stack: converted.stack,
    };
    let mut request = deploy.with_images(&converted.images, &stored).await?;
    if let Some(stack) = &mut request.stack {
        // A dry run builds no image, and so does not know all mounts.
        if !in_docker.is_empty() && !options.is_dry_run {
            let mut complete = StackSpec::try_from(stack.clone())?;
            takeover::add_unmounted_copies(&in_docker, &mut complete, &earlier);
            if has_data_elsewhere(&info, &complete, options)? {
                *stack = (&complete).into();
            }
        }
        stack
            .services
            .extend(only_scaled.iter().map(proto::types::ServiceSpec::from));
        for spec in &merged {
            stack.services.push(spec.into());
            request.keep_images.push(spec.name.clone());
        }
    }
    Ok(Some(request))
}

/// Enables the running sidecars of active services. As in Compose, `up` ends no service of an inactive profile.
async fn keep_sidecars<E: CallError + From<StackError>>(
    client: &Client<E>,
    project: &mut LoadedProject<'_>,
    deployed: &[Arc<Service>],
) -> Result<(), E> {
    let (inactive, mut keys) = (project.inactive_services(), Vec::new());
    if inactive.is_empty() {
        return Ok(());
    }
    for own in project.outline().into_iter().filter(|own| !own.is_active) {
        let host = own.host.filter(|host| !inactive.contains(host));
        let name = host.map(|host| deploy::service_name(&project.name, &host));
        if let Some(host) = deployed.iter().find(|s| Some(&s.spec.name) == name.as_ref())
            && host
                .spec
                .task
                .joined_services()
                .any(|joined| joined.name == own.key)
        {
            let tasks = client.tasks(&[format!("service={}", host.id)]).await?;
            if tasks
                .iter()
                .any(|t| t.is_live() && !t.ended_companions().contains(&own.key))
            {
                keys.push(own.key);
            }
        }
    }
    Ok(project.enable(keys)?)
}

/// Whether all active services are deployed, and the files are those of the `known` source, as far as it has them.
fn is_deployed_as_it_is(
    project: &LoadedProject<'_>,
    stored: &[Arc<ServiceSpec>],
    known: Option<&StackSource>,
) -> bool {
    let here = project.source(ProjectNode::Unknown, "");
    let mut texts = known.iter().flat_map(|known| &known.files);
    let mut names = project
        .compose
        .service_names()
        .into_iter()
        .map(|key| deploy::service_name(&project.name, &key));
    texts.all(|(path, was)| here.files.get(path).is_none_or(|is| is == was))
        && names.all(|name| stored.iter().any(|old| old.name == name))
}

/// Whether the planner will refuse a deploy for data that lies elsewhere. An older leader would drop that fact, so the refusal comes here.
fn has_data_elsewhere(info: &Info, stack: &StackSpec, options: &DeployOptions) -> Result<bool, StackError> {
    let facts = stack.facts.iter().filter(|_| !options.start_empty);
    let reasons = Vec::from_iter(facts.flat_map(|facts| facts.reasons_against_empty_start()));
    if reasons.is_empty() || info.level >= Level::PROJECT_FACTS.number() {
        return Ok(!reasons.is_empty());
    }
    Err(StackError::Refused(format!(
        "stack {} was not changed: {}",
        stack.namespace,
        reasons.join("\n")
    )))
}

/// Refuses to lose a live route for lack of `--host`, and warns about other losses.
fn check_left_out(
    project: &LoadedProject<'_>,
    stored: &[Arc<ServiceSpec>],
    new: &[ServiceSpec],
    prune: bool,
    out: &impl Messages,
) -> Result<(), StackError> {
    // A command tells this with its outcome.
    if project.is_commit()
        && !prune
        && let Some(text) =
            left_out::orphan_warning(&left_out::orphans(stored, new), "`stack follow` with --prune")
    {
        out.warn(&text);
    }
    let lost = left_out::routes(stored, new, prune).join(", ");
    if !lost.is_empty() && project.compose.manifest_gaps().lacks_host {
        return Err(StackError::Refused(format!(
            "nothing was deployed: a rule has no host, and these routes would end or lose their protection: {lost:.1000}. Add --host NAME, or leave the object of that rule out with --skip KIND/NAME"
        )));
    }
    let unlisted = stored.iter().filter(|old| project.may_lack_objects_of(&old.name));
    let names = left_out::objects(&Vec::from_iter(unlisted.cloned()), new).join(", ");
    if !prune && !names.is_empty() {
        return Err(StackError::Refused(format!(
            "nothing was deployed: the files lack {names:.1000}, and the cluster has not stored the earlier manifests. Give all files of the stack, or add --prune to remove what they lack"
        )));
    }
    if !lost.is_empty() && project.has_manifests() {
        out.warn(&format!(
            "these routes end or lose their protection: {lost:.1000}"
        ));
    }
    Ok(())
}

/// Refuses a new stack that is named after the target of a link. A removed stack may return under such a name.
fn check_link(
    out: &impl Messages,
    info: &Info,
    known: Option<&StackSource>,
    advice: Option<String>,
) -> Result<(), StackError> {
    let Some(advice) = advice else { return Ok(()) };
    if info.level >= Level::SOURCES.number() && known.is_none() {
        return Err(StackError::Refused(format!("nothing was deployed: {advice}")));
    }
    out.warn(&advice);
    Ok(())
}

async fn make_cluster<F: Frontend>(client: &Client<F::Error>, out: &F) -> Result<(), F::Error> {
    let made = client.control().init_cluster(InitClusterRequest::default()).await;
    let made = made.map_err(|status| {
        StackError::Refused(format!(
            "this host is in no cluster, and none can be made: {}\nMake one with `rswarm swarm init` and its options, and run this command again",
            status.message()
        ))
    })?;
    out.note(&format!(
        "This host was in no cluster, so it is now the manager of a new one, at {}. `rswarm swarm add USER@HOST` adds hosts",
        made.get_ref().address
    ));
    Ok(())
}

/// Refuses what a leader of an older release would drop without a word.
pub(super) fn check_level(info: &Info, stack: &StackSpec, options: &DeployOptions) -> Result<(), StackError> {
    let highest = level_needs::beyond_first_release(level_needs::of_stack(stack));
    let (what, needed) = if let Some(need) = &highest {
        (need.setting.as_str(), need.level)
    } else if options.check_index.is_some() {
        ("--check-index", Level::PROJECTS)
    } else {
        return Ok(());
    };
    let needed = needed.number();
    if info.level >= needed {
        return Ok(());
    }
    Err(StackError::Refused(format!(
        "E_LEVEL: {what} needs a cluster of feature level {needed}, and this one has level {}: upgrade all hosts, and raise the level with `rswarm swarm update --level newest`",
        info.level
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_that_would_drop_allow_from_gets_no_stack_with_it() {
        let mut stack = StackSpec::default();
        stack.services.push(ServiceSpec::default());
        let is_sent = |stack: &StackSpec, level| {
            let info = Info {
                level,
                ..Info::default()
            };
            check_level(&info, stack, &DeployOptions::default()).is_ok()
        };
        let needed = Level::ROUTES.number();
        assert!(is_sent(&stack, needed - 1));
        stack.services[0].allow_from = Some(Vec::new());
        assert!(!is_sent(&stack, needed - 1) && is_sent(&stack, needed));
    }
}
