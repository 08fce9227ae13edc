//! The way from a loaded project to the request that deploys it: checks first, then builds and pulls.

use std::collections::BTreeSet;
use std::sync::Arc;

use deploy::{BuildWhen, Converted, ImageMounts, Problem, ProjectNode, PullPolicy};
use futures::future::OptionFuture;
use model::object::Service;
use model::spec::{ImageId, ImageRef, Mount, RELEASE_BYTES, Reading, ServiceSpec, StackSource, StackSpec};
use model::{Level, level_needs};
use prost::Message;
use proto::control::plan_stack_request::Subject;
use proto::control::{DeployStackRequest, Info, InitClusterRequest, PlanStackRequest, ResolveImage};
use proto::host::{Image, ListImagesRequest, PullImageRequest};

use super::builder_node::last_builder;
use super::builds::{self, BuildJob};
use super::frontend::{Frontend, Messages, StackError};
use super::image_volumes::ImageVolumes;
use super::images::{ImageOptions, look_up, removed_services};
use super::node_volumes::check_external;
use super::per_container;
use super::project::LoadedProject;
use super::selection::{self, Start};
use super::unnamed_workloads::{self, WorkloadFate, keep_replicas};
use super::{facts, folder_facts, host_paths, left_out, manifest_gaps, takeover};
use crate::calls::{CallError, Client};
use crate::images;

/// Size of a request above which its source has no files, in bytes. The rest of a message is room for the request of a plan.
const REQUEST_BYTES: usize = proto::channel::MESSAGE_MAX - 4096;

/// What the command says about a deploy.
#[derive(Debug, Clone, Copy, Default)]
pub struct DeployOptions {
    /// Builds, pulls and logins.
    pub images: ImageOptions,
    /// Whether services that the files no longer have are removed.
    pub prune: bool,
    /// Whether all services of a Compose project get new tasks, also those that do not change.
    pub force_recreate: bool,
    /// What the deploy of a Compose project starts.
    pub start: Start,
    /// Whether the stack may get another reading than that of its last deploy.
    pub change_reading: bool,
    /// Whether the deploy goes on although it leaves the data of another origin behind, or replaces a project with the same name.
    pub change_origin: bool,
    /// Whether a service may get an empty volume in place of the one with its data.
    pub start_empty: bool,
    /// Whether the stack takes its routes and logins from other services that have them.
    pub take_routes: bool,
    /// The grace period of the tasks that the deploy replaces; absent: that of their specs.
    pub stop_timeout: Option<std::time::Duration>,
    /// The index of the plan that the user has seen.
    pub check_index: Option<u64>,
    /// Whether the request is only for a plan. Then nothing is built, pulled or stored, and no cluster is made.
    pub is_dry_run: bool,
}

/// Converts a project, shows its warnings, and refuses all that needs no cluster to be refused.
///
/// # Errors
/// The problems of the files, and of the builds that each deploy runs.
pub fn check(
    project: &mut LoadedProject<'_>,
    (node, stored): (ProjectNode, &[Mount]),
    options: &ImageOptions,
    out: &impl Messages,
) -> Result<Converted, StackError> {
    let whole = project.convert(node, stored);
    let converted = match whole.or_else(|problems| convert_part(project, node, stored).ok_or(problems)) {
        Ok(converted) => converted,
        Err(problems) => {
            project.judge(problems.clone(), &[], out)?;
            return Err(StackError::Problems(problems));
        }
    };
    let images = per_container::images(&converted.images);
    let builds = images.iter().enumerate();
    let builds =
        builds.filter_map(|(number, image)| Some((number, image.build.as_ref()?, options.build_when(image))));
    let unused = builds
        .clone()
        .filter(|(_, build, _)| build.when == BuildWhen::Never && options.build.is_none());
    let unused = unused.map(|(_, build, _)| Problem {
        message: "ignored: the service runs its image; --build builds it".into(),
        ..build.place.clone()
    });
    let certain = builds.filter(|(.., when)| *when == BuildWhen::Always);
    let planned = builds::plan(
        &per_container::services(&converted.stack.services),
        certain.map(|(number, build, _)| (number, build)),
    );
    project.judge(planned.err().unwrap_or_default(), &Vec::from_iter(unused), out)?;
    Ok(converted)
}

/// Converts a project for a command that names services. As in Compose, the services that it leaves alone need no env files.
fn convert_part(project: &mut LoadedProject<'_>, node: ProjectNode, stored: &[Mount]) -> Option<Converted> {
    let (selection, mut keys) = (
        project.options().selection.clone(),
        project.compose.service_names(),
    );
    if selection.keys.is_empty() || project.reading() != Reading::Compose {
        return None;
    }
    project.compose.spare_env_files(keys.clone());
    let trial = project.convert(node, stored);
    project.compose.spare_env_files(Vec::new());
    let mut trial = trial.ok()?;
    selection
        .apply(&mut trial, &keys, &[], (Start::Changed, false))
        .ok()?;
    let kept = trial.stack.starts?.kept;
    keys.retain(|key| kept.contains(&deploy::service_name(&project.name, key)));
    project.compose.spare_env_files(keys);
    project.convert(node, stored).ok()
}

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
    super::external_networks::check(client, &converted.stack.external_networks).await?;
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

/// Fails if the manager would refuse a deploy. It changes nothing.
///
/// # Errors
/// The refusal, or the failure of the call.
pub async fn judge<E: CallError>(client: &Client<E>, deploy: DeployStackRequest) -> Result<(), E> {
    let request = PlanStackRequest {
        subject: Some(Subject::Deploy(deploy)),
        ..PlanStackRequest::default()
    };
    match client.control().plan_stack(request).await {
        // An older manager makes no plans.
        Err(status) if status.code() == tonic::Code::Unimplemented => Ok(()),
        planned => client.reply(planned).await.map(drop),
    }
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

/// A stack while its services get their images.
pub(super) struct Deploy<'a, F: Frontend> {
    pub(super) client: &'a Client<F::Error>,
    pub(super) frontend: &'a F,
    pub(super) options: &'a DeployOptions,
    pub(super) strict: bool,
    pub(super) image_mounts: &'a [ImageMounts],
    /// The last specs of the services that the stack had.
    pub(super) removed: &'a [Arc<ServiceSpec>],
    pub(super) stack: StackSpec,
}

impl<F: Frontend> Deploy<'_, F> {
    pub(super) async fn with_images(
        mut self,
        images: &[deploy::ServiceImage],
        stored: &[Arc<ServiceSpec>],
    ) -> Result<DeployStackRequest, F::Error> {
        // `request` joins the containers again.
        self.stack.services = per_container::services(&self.stack.services);
        let (images, stored) = (&per_container::images(images), &per_container::stored(stored));
        let jobs = self.resolve(images, stored).await?;
        let built: BTreeSet<usize> = jobs.iter().flat_map(|job| job.services.clone()).collect();
        if self.options.is_dry_run {
            self.keep_image_volumes(self.client, stored, &built).await?;
            return Ok(self.request(&built));
        }
        if !jobs.is_empty() {
            self.ask_manager(&built).await?;
        }
        self.use_logins(&built).await?;
        let mut builder = self.client.clone();
        if F::CAN_BUILD_ELSEWHERE
            && self.stack.reading == Reading::Compose
            && let Some((node, host)) = last_builder(self.client, &jobs).await
        {
            self.frontend.note(&format!(
                "Building on {host}, which has the cache of the last build"
            ));
            builder = builder.at_node(node);
        }
        let mut held = Vec::new();
        if !jobs.is_empty() && self.options.images.build.is_none() {
            held = Self::held_images(&builder).await?;
        }
        for job in jobs {
            let name = &self.stack.services[job.services[0]].name;
            // An earlier build of this deploy may have replaced the base of an image that was built by hand.
            if job.built_by_hand(&held, || None).is_some() {
                held = Self::held_images(&builder).await?;
            }
            let id = match self.kept_image(name, &job, &held) {
                Some(id) => id,
                None => {
                    self.frontend
                        .build(&builder, name, &job.build.inputs, job.options)
                        .await?
                }
            };
            for number in job.services {
                let image = &mut self.stack.services[number].task.container.image;
                *image = ImageRef::parse(image).pinned(id);
            }
        }
        self.keep_image_volumes(&builder, stored, &BTreeSet::new())
            .await?;
        Ok(self.request(&built))
    }

    async fn held_images(builder: &Client<F::Error>) -> Result<Vec<Image>, F::Error> {
        let listed = builder.host().list_images(ListImagesRequest::default()).await?;
        Ok(listed.into_inner().images)
    }

    /// Returns the image of `compose build --build-arg`, if it takes the place of this build.
    fn kept_image(&self, service: &str, job: &BuildJob<'_>, held: &[Image]) -> Option<ImageId> {
        let fingerprint = || self.frontend.fingerprint(&job.build.inputs);
        let (image, is_current) = job.built_by_hand(held, fingerprint)?;
        if !is_current {
            self.frontend.warn(&format!(
                "service {service} is built without the last values of --build-arg, because its files may have changed: repeat `rswarm compose build`, or write them under `args`"
            ));
            return None;
        }
        image.id.parse().ok()
    }

    /// Gives the services of a Compose project a mount for each volume of their images.
    async fn keep_image_volumes(
        &mut self,
        builder: &Client<F::Error>,
        stored: &[Arc<ServiceSpec>],
        unbuilt: &BTreeSet<usize>,
    ) -> Result<(), F::Error> {
        let mounts = per_container::mounts(self.image_mounts);
        let volumes = ImageVolumes {
            mounts: &mounts,
            stored,
            unbuilt,
            asks_registry: self.options.images.resolve != Some(ResolveImage::Never),
        };
        let warnings = volumes
            .add(builder, self.frontend, &mut self.stack.services)
            .await?;
        if self.strict && !warnings.is_empty() {
            return Err(StackError::Refused(warnings.join("\n")).into());
        }
        warnings.iter().for_each(|text| self.frontend.warn(text));
        Ok(())
    }

    /// Gives the services the images that exist, and returns the builds for the others.
    async fn resolve<'i>(
        &mut self,
        images: &'i [deploy::ServiceImage],
        stored: &[Arc<ServiceSpec>],
    ) -> Result<Vec<BuildJob<'i>>, F::Error> {
        let (options, reading) = (&self.options.images, self.stack.reading);
        let services = &self.stack.services;
        let keys: Vec<String> = (services
            .iter()
            .map(|s| ImageRef::parse(&s.task.container.image).key()))
        .collect();
        let when = |number: usize| options.build_when(&images[number]);
        let certain: BTreeSet<&String> = (0..keys.len())
            .filter(|n| when(*n) == BuildWhen::Always)
            .map(|n| &keys[n])
            .collect();
        let asked = (0..keys.len()).filter(|n| !certain.contains(&keys[*n]));
        let asked = asked.map(|n| (n, &services[n], &images[n]));
        let mut found = look_up(
            self.client,
            self.frontend,
            asked,
            (stored, self.removed),
            (options, &self.stack),
            self.options.start.takes_pulled_images(),
        )
        .await?;
        let wanted = (0..keys.len()).filter(|n| match when(*n) {
            BuildWhen::Always => true,
            BuildWhen::Missing => found
                .get(n)
                .is_some_and(|(_, image)| !image.is_found || self.frontend.builds_again(&image.image)),
            BuildWhen::Never => false,
        });
        let wanted = wanted.filter_map(|n| Some((n, images[n].build.as_ref()?)));
        let mut jobs = builds::plan(services, wanted).map_err(StackError::Problems)?;
        // A service without a build of its own may name the image of another one.
        for (number, key) in keys.iter().enumerate() {
            let is_free = images::is_open(&services[number].task.container.image)
                && !jobs.iter().any(|job| job.services.contains(&number));
            if let Some(job) = jobs
                .iter_mut()
                .find(|job| is_free && keys[job.services[0]] == *key)
            {
                job.services.push(number);
            }
        }
        jobs.iter()
            .flat_map(|job| &job.services)
            .for_each(|n| drop(found.remove(n)));
        let mut missing = Vec::new();
        for (number, (policy, found)) in found {
            let service = &mut self.stack.services[number];
            let (name, image) = (&service.name, &service.task.container.image);
            let is_needed = self.strict || reading == Reading::Compose;
            let must_pull = F::CAN_LOG_IN
                && policy == PullPolicy::Always
                && (reading == Reading::Compose || options.pull.is_some());
            // As in Compose, no registry needs to know an image that the project can build.
            let is_buildable =
                || (0..keys.len()).any(|n| keys[n] == keys[number] && when(n) != BuildWhen::Never);
            if !found.is_found && policy == PullPolicy::Never {
                missing.push(format!("service {name}: no node has the image {image}, and this deploy may not pull it: build, load or pull it first"));
            } else if let Some(why) = &found.warning {
                if (is_needed && !found.is_found)
                    || (!is_buildable() && found.is_refused(must_pull, options.share_logins))
                {
                    missing.push(format!("service {name}: the image {image} cannot be had: {why}"));
                } else if let Some(notice) = found.notice() {
                    self.frontend
                        .warn_of_cause(&format!("service {name}: {notice}"), why);
                }
            } else if must_pull && images::is_open(&found.image) && !is_buildable() {
                self.frontend.warn(&format!(
                    "service {name}: {image} was built or loaded in the cluster, so it is not pulled: `rswarm pull {image}` takes that of its registry"
                ));
            }
            let takes_pulled = self.options.start.takes_pulled_images() && policy == PullPolicy::Missing;
            let pulled = self.frontend.pulled(self.client, name, &found.image);
            service.task.container.image = pulled.filter(|_| takes_pulled).unwrap_or(found.image);
        }
        if missing.is_empty() {
            if self.options.start.takes_pulled_images() {
                for text in super::images::split_tags(&self.stack.services, stored) {
                    self.frontend.warn(&text);
                }
            }
            return Ok(jobs);
        }
        missing.push("nothing was deployed: correct the images or the login, or let the nodes look for them with --resolve-image never".into());
        Err(StackError::Refused(missing.join("\n")).into())
    }

    /// Lets the manager refuse the stack before the user waits for its builds.
    async fn ask_manager(&self, built: &BTreeSet<usize>) -> Result<(), F::Error> {
        let mut deploy = self.request(built);
        // The volumes of the images are not known yet, so they would seem to lose their mounts. The deploy itself is judged in full.
        deploy
            .stack
            .iter_mut()
            .for_each(|stack| stack.starts_empty = true);
        judge(self.client, deploy).await
    }

    /// Makes private images available: the cluster gets the logins, or else this node pulls the images and passes them on.
    async fn use_logins(&self, built: &BTreeSet<usize>) -> Result<(), F::Error> {
        let shares = self.options.images.share_logins;
        if !F::HAS_OWN_LOGINS || (!shares && self.stack.reading == Reading::Swarm) {
            return Ok(());
        }
        let mut seen = BTreeSet::new();
        for (_, service) in (self.stack.services.iter().enumerate()).filter(|(n, _)| !built.contains(n)) {
            let image = &service.task.container.image;
            let parts = ImageRef::parse(image);
            let is_new = seen.insert(if shares {
                parts.login_secret()
            } else {
                image.clone()
            });
            if !is_new
                || !shares
                    && (parts.digest.is_none() || images::find_in_cluster(self.client, image).await?.is_found)
            {
                continue;
            }
            let Some(login) = self.frontend.login(image).await? else {
                continue;
            };
            if shares {
                images::share_login(self.client, &mut service.clone(), image, &login).await?;
                continue;
            }
            self.frontend.note(&format!(
                "Pulling {} with your login for {}. Other nodes get the image from this one; --with-registry-auth gives them the login",
                ImageRef::shown(image),
                parts.registry()
            ));
            let request = PullImageRequest {
                reference: image.clone(),
                auth: Some(login),
                platform: super::platform(service).unwrap_or_default(),
                all_tags: false,
            };
            let events = match self.client.host().pull_image(request).await {
                // A pull changes the images of a host, which all stacks share.
                Err(status) if status.code() == tonic::Code::PermissionDenied => {
                    let advice = "only an administrator may pull it: add --with-registry-auth, so that the nodes pull it with your login";
                    return Err(
                        StackError::Refused(format!("image {}: {advice}", ImageRef::shown(image))).into(),
                    );
                }
                events => events?,
            };
            self.frontend.follow_pull(events.into_inner()).await?;
        }
        Ok(())
    }

    fn request(&self, built: &BTreeSet<usize>) -> DeployStackRequest {
        let mut stack = self.stack.clone();
        stack.services = per_container::joined(stack.services);
        stack.stop_grace = self.options.stop_timeout;
        let mut request = DeployStackRequest {
            stack: Some(proto::types::StackSpec {
                takes_routes: self.options.take_routes,
                changes_origin: self.options.change_origin,
                starts_empty: self.options.start_empty,
                ..proto::types::StackSpec::from(&stack)
            }),
            prune: self.options.prune,
            resolve_image: self.options.images.resolve.unwrap_or(ResolveImage::Always).into(),
            change_reading: self.options.change_reading,
            check_index: self.options.check_index,
            built: built
                .iter()
                .map(|n| self.stack.services[*n].name.clone())
                .collect(),
            ..DeployStackRequest::default()
        };
        if request.encoded_len() > REQUEST_BYTES
            && let Some(stack) = &mut request.stack
        {
            stack.source = (self.stack.source.as_ref()).map(|source| (&source.without_texts()).into());
        }
        request
    }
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
