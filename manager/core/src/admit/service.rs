//! Creates, changes, scales and removes services.

pub(super) mod attachment;
pub(super) mod dependencies;
pub(super) mod docker_deploy;
pub(super) mod hook_jobs;
pub(super) mod job;
mod own_users;
pub(super) mod pin;
pub(super) mod placement;
pub(super) mod rebalance;
pub(super) mod rollout;
pub(super) mod sleep;
pub(super) mod spelling;
pub(super) mod switch;

use std::sync::Arc;

use model::compose_names::{CONTAINER_NAME_LABEL, name_labels};
use model::ids::IdSource;
use model::object::{Endpoint, Key, Meta, NodeState, Object, Service};
use model::spec::{
    FailureAction, FoundPaths, Mount, MountKind, OnDisconnect, PortSpec, PublishMode, REPLICAS_MAX, Route,
    ServiceMode, ServiceSpec, UpdateOrder, is_local_driver, volume_mount,
};
use model::task_state::TaskState;
use model::{ConfigId, NetworkId, SecretId, ServiceId, Timestamp, check};

use crate::admit::cluster::node;
use crate::admit::files::limits;
use crate::admit::route::{manual_guards, route_sharing};
use crate::admit::validate::check_version;
use crate::admit::{network, owner, route, validate};
use crate::allocate;
use crate::decision::{Admitted, Refusal, RefusalKind};
use crate::network::routes::authorities;
use crate::orchestrate::{
    first_start, holds_slot, is_paused_by_failure, only_restarts, revision, route_ports, stop_exited_rivals,
};
use crate::stacks::way_back::common_place;
use crate::state::volumes::{host_name, node_argument};
use crate::state::{Kind, Scratch, State};
use crate::volumes::admission::{mounts, paths, protection};

/// Creates a service.
///
/// # Errors
/// [`Refusal`] if the spec is not valid, if the name or a port is in use, or if the spec refers to an object that does
/// not exist.
pub fn create_service(
    state: &State,
    spec: ServiceSpec,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Result<Admitted, Refusal> {
    create_service_with(state, spec, &FoundPaths::default(), now, ids)
}

/// As [`create_service`], with what the nodes have at its paths.
///
/// # Errors
/// As for [`create_service`].
pub fn create_service_with(
    state: &State,
    mut spec: ServiceSpec,
    found: &FoundPaths,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Result<Admitted, Refusal> {
    if spec.name.is_empty() {
        spec.name = format!("svc-{}", ServiceId::new(ids).short());
    }
    let mut scratch = Scratch::new(state);
    let mut warnings = Vec::new();
    let id = add(&mut scratch, spec, now, ids, &mut warnings)?;
    paths::settle_one(state, &mut scratch, found, id, &mut warnings)?;
    dependencies::check(state, &scratch, [id])?;
    mounts::check_agreement(&scratch, [id], &mut warnings)?;
    protection::check(state, &scratch, &[id], &mut warnings)?;
    route::check(state, &scratch, &[id], &mut warnings)?;
    manual_guards::record(state, &mut scratch, id);
    manual_guards::check_labels(state, &scratch, id)?;
    Ok(Admitted {
        warnings,
        ..Admitted::new(scratch, vec![Key::Service(id)])
    })
}

/// Adds a service that a user has described.
pub(super) fn add(
    scratch: &mut Scratch,
    spec: ServiceSpec,
    now: Timestamp,
    ids: &mut dyn IdSource,
    warnings: &mut Vec<String>,
) -> Result<ServiceId, Refusal> {
    validate::passes(check::reserved_label(&spec))?;
    owner::check_volumes(scratch, &spec)?;
    insert(scratch, spec, now, ids, warnings)
}

/// Adds a service, also one with a reserved label.
pub(super) fn insert(
    scratch: &mut Scratch,
    mut spec: ServiceSpec,
    now: Timestamp,
    ids: &mut dyn IdSource,
    warnings: &mut Vec<String>,
) -> Result<ServiceId, Refusal> {
    spec.routes.iter_mut().for_each(Route::normalize);
    validate::service(&spec)?;
    check_namesakes(scratch, &spec.name)?;
    volume_options(scratch, &spec)?;
    drop_meaningless(&mut spec);
    ignore_host_ports(&mut spec, warnings);
    resolve(scratch, &mut spec)?;
    limits::check_files(scratch, &spec, None)?;
    if let (Some(rule), ServiceMode::Replicated { replicas }) = (&spec.autoscale, &mut spec.mode) {
        *replicas = (*replicas).clamp(rule.min, rule.max);
    }
    if scratch.named(Kind::Service, &spec.name).is_some() {
        return Err(Refusal::taken(Kind::Service, &spec.name));
    }
    let id = ServiceId::new(ids);
    stop_exited_rivals(scratch, &spec, &spec.endpoint.ports, now);
    allocate::check_unused(scratch, &spec, &Endpoint::default())?;
    let endpoint = allocate::endpoint(scratch, &spec, id, &Endpoint::default())?;
    warnings.extend(taken_port(scratch, &spec, &Endpoint::default()));
    let job = job::begins(scratch, &spec, now)?;
    warn(scratch, &spec, warnings);
    let meta = Meta {
        version: 0,
        created_at: now,
        updated_at: now,
    };
    let mut service = Service {
        origin: Some(revision::made("create", now)),
        owner: owner::of_new(&spec.labels),
        endpoint,
        job,
        ..Service::new(id, meta, spec)
    };
    service.unstarted_versions = first_start::of_new(&service);
    scratch.put(Object::Service(Arc::new(service)));
    Ok(id)
}

/// Leaves out the settings of rollouts that have no meaning: the monitor time of a job, and the note that the user wrote stop-first.
fn drop_meaningless(spec: &mut ServiceSpec) {
    for config in [&mut spec.update, &mut spec.rollback] {
        if spec.mode.is_job() && config.is_default() {
            config.monitor = None;
        }
        config.is_stop_first_explicit &= config.order == UpdateOrder::StopFirst;
    }
}

/// Refuses volumes with driver options that no host supports. Options that any service already uses for the same volume
/// are accepted, so that specs from earlier versions can still be updated.
fn volume_options(state: &State, spec: &ServiceSpec) -> Result<(), Refusal> {
    for mount in spec.task.mounts() {
        let MountKind::Volume {
            name,
            driver,
            options,
            ..
        } = &mount.kind
        else {
            continue;
        };
        if !is_local_driver(driver) || options.is_empty() {
            continue;
        }
        let is_same = |m: &Mount| matches!(&m.kind, MountKind::Volume { name: n, options: o, .. } if (n, o) == (name, options));
        let mut stored = state.services().flat_map(|s| s.spec.task.mounts());
        if stored.any(is_same) {
            continue;
        }
        let volume = if name.is_empty() { &mount.target } else { name };
        let what = format!("service {}: volume {volume}", spec.name);
        volume_mount(options).map_err(|why| Refusal::invalid(format!("{what}: {why}")))?;
    }
    Ok(())
}

fn warn(state: &State, spec: &ServiceSpec, warnings: &mut Vec<String>) {
    mounts::warn(state, spec, warnings);
    own_users::warn(state, spec, warnings);
    for text in &spec.task.placement.spread {
        if model::constraint::key(text).is_none() {
            warnings.push(format!(
                "service {}: the spread over \"{text:.100}\" has no effect, because nodes have no such property: write node.labels.NAME",
                spec.name
            ));
        }
    }
    let update = &spec.update;
    let fewest = |replicas: u32| spec.autoscale.as_ref().map_or(replicas, |rule| rule.min.max(1));
    if let ServiceMode::Replicated { replicas } = spec.mode
        && (update.judges_canaries || update.canary_weight.is_some())
        && (1..=update.canary).contains(&fewest(replicas))
    {
        warnings.push(format!(
            "service {}: with its lowest number of replicas, no old task remains beside the canaries, so they get no weight and no verdict: give it more replicas than canaries",
            spec.name
        ));
    }
    let [update, rollback] =
        [&spec.update, &spec.rollback].map(|config| spec.slots.applied_to(config, 1).order);
    let is_written = spec.update.is_stop_first_explicit || spec.update.order == UpdateOrder::StartFirst;
    if is_written && update != spec.update.order {
        warnings.push(format!(
            "service {}: the update order has no effect, because max_surge and max_unavailable choose the other one: change them in the stack file",
            spec.name
        ));
    }
    if matches!(spec.task.on_disconnect, OnDisconnect::StopAfter(_))
        && [update, rollback].contains(&UpdateOrder::StartFirst)
    {
        warnings.push(format!(
            "service {}: on disconnect: stop-after prevents two live tasks in a slot, but a rollout with the order start-first runs two for a moment",
            spec.name
        ));
    }
    if update == UpdateOrder::StartFirst && spec.endpoint.ports.iter().any(PortSpec::is_of_one_task) {
        warnings.push(format!(
            "service {}: only one task on a node can have a host port with a fixed number, so updates are stop-first",
            spec.name
        ));
    }
}

/// The warning for a spec that takes a port of a stopped service. A job of `compose run` soon gives it back.
fn taken_port(state: &State, spec: &ServiceSpec, have: &Endpoint) -> Option<String> {
    let is_new = |port: &&PortSpec| spec.one_off_of().is_none() && !have.ports.contains(port);
    spec.endpoint.ports.iter().filter(is_new).find_map(|port| {
        let rival = allocate::port_rivals(state, spec, port)
            .into_iter()
            .find(|s| s.is_stopped)?;
        Some(format!(
            "service {} takes port {} from the stopped service {}: only one of them can run at a time",
            spec.name, port.published, rival.spec.name
        ))
    })
}

/// The warning for an update whose failure would start the old image on the data of the new one.
fn rollback_risk(old: &ServiceSpec, new: &ServiceSpec) -> Option<String> {
    let place = common_place(old, new)?;
    let replaces_image = old.task.images().any(|was| new.task.images().all(|is| is != was));
    (replaces_image && new.update.failure_action == FailureAction::Rollback).then(|| {
        format!(
            "service {}: if this update fails, the earlier image returns, but its data in {place} does not go back: set the failure action to pause if a new image may convert the data",
            new.name
        )
    })
}

/// Changes a service to a new spec.
///
/// # Errors
/// As for [`create_service`]; also if the service changed meanwhile, or if its name or mode would change.
pub fn update_service(
    state: &State,
    reference: &str,
    expected: Option<u64>,
    spec: ServiceSpec,
    now: Timestamp,
) -> Result<Admitted, Refusal> {
    update_service_with(state, (reference, expected), spec, &FoundPaths::default(), now)
}

/// As [`update_service`], with what the nodes have at its paths.
///
/// # Errors
/// As for [`update_service`].
pub fn update_service_with(
    state: &State,
    (reference, expected): (&str, Option<u64>),
    spec: ServiceSpec,
    found: &FoundPaths,
    now: Timestamp,
) -> Result<Admitted, Refusal> {
    let service = named(state, reference, expected)?;
    let id = service.id;
    let mut scratch = Scratch::new(state);
    let (mut warnings, unsent) = (Vec::new(), spec.unsent);
    change(&mut scratch, id, spec, now, &mut warnings)?;
    // An equal spec is not stored, but Terraform and Ansible must read back the blocks that they have sent.
    if unsent.0 != service.spec.unsent.0 {
        scratch.edit_service(id, |s| Arc::make_mut(&mut s.spec).unsent = unsent);
    }
    let reconnects = scratch
        .service(id)
        .is_some_and(|new| only_reconnects(state, service, &new.spec));
    if reconnects {
        scratch.edit_service(id, |s| s.restart_version = Some(s.spec_version));
    }
    // A repeated `docker stack deploy` sends each job of the stack as it is. Other rights of its user make it no other job.
    let is_repeated = |spec: &ServiceSpec| {
        let mut spec = spec.clone();
        spec.is_confined = service.spec.is_confined;
        spec == *service.spec
    };
    if service.owner.is_some()
        && job::awaits_retry(state, service)
        && let Some(repeated) = scratch.service(id).filter(|is| is_repeated(&is.spec))
    {
        let mut again = (*repeated.spec).clone();
        again.task.force_update = again.task.force_update.wrapping_add(1);
        change(&mut scratch, id, again, now, &mut warnings)?;
    }
    if !reconnects {
        dependencies::restart_dependents(state, &mut scratch, [id], &[], now, &mut warnings)?;
    }
    let is_same = scratch.service(id).is_some_and(|s| s.spec == service.spec);
    let version = service.spec_version;
    if is_same && service.repeated_version != version {
        scratch.edit_service(id, |s| s.repeated_version = version);
    }
    if is_same {
        resume_after_failure(&mut scratch, service, now, &mut warnings);
    }
    paths::settle_one(state, &mut scratch, found, id, &mut warnings)?;
    placement::check(state, &scratch, &[id])?;
    dependencies::check(state, &scratch, [id])?;
    mounts::check_agreement(&scratch, [id], &mut warnings)?;
    protection::check(state, &scratch, &[id], &mut warnings)?;
    route::check(state, &scratch, &[id], &mut warnings)?;
    manual_guards::record(state, &mut scratch, id);
    manual_guards::check_labels(state, &scratch, id)?;
    let admitted = Admitted::new(scratch, vec![Key::Service(id)]);
    Ok(Admitted { warnings, ..admitted })
}

/// Lets a repeated command try the rollout again that a failure has paused.
pub(super) fn resume_after_failure(
    scratch: &mut Scratch,
    found: &Service,
    now: Timestamp,
    warnings: &mut Vec<String>,
) {
    if is_paused_by_failure(found) {
        scratch.edit_service(found.id, |s| {
            s.update = s.update.as_ref().map(|paused| revision::resumed(paused, now))
        });
        warnings.push(format!(
            "the rollout of service {} has failed earlier, so it is tried again",
            found.spec.name
        ));
    }
}

/// Whether an update changes only the networks of the containers of a Compose service. As in Docker, these keep running,
/// or at least keep their files.
fn only_reconnects(state: &State, old: &Service, new: &ServiceSpec) -> bool {
    let mut task = old.spec.task.clone();
    task.networks.clone_from(&new.task.networks);
    task.rules().changes_in_place
        && !new.mode.is_job()
        && task == new.task
        && task != old.spec.task
        && (only_restarts(old) || state.tasks_of_service(old.id).any(|t| old.is_current(t)))
}

/// Finds a service by its name or id, and refuses the request if the service has another version than `expected`.
pub(super) fn named<'a>(
    state: &'a State,
    reference: &str,
    expected: Option<u64>,
) -> Result<&'a Arc<Service>, Refusal> {
    let Key::Service(id) = state.find(Kind::Service, reference)? else {
        return Err(Refusal::gone(Kind::Service, reference));
    };
    let service = state
        .service(id)
        .ok_or_else(|| Refusal::gone(Kind::Service, reference))?;
    check_version(Kind::Service, &service.spec.name, expected, service.meta.version)?;
    Ok(service)
}

/// Replaces the spec of a service. Only a change of the task spec, or of the way in which a route reaches the tasks, starts a rollout.
/// Scaling and labels do not affect a running or paused rollout, nor the spec for a rollback (traps D4, D5). Other changes of routes,
/// `allow_from`, canary weights, standbys or backups make a revision without a rollout.
pub(super) fn change(
    scratch: &mut Scratch,
    id: ServiceId,
    mut spec: ServiceSpec,
    now: Timestamp,
    warnings: &mut Vec<String>,
) -> Result<(), Refusal> {
    let Some(service) = scratch.service(id).cloned() else {
        return Err(Refusal::gone(Kind::Service, &spec.name));
    };
    validate::passes(check::reserved_label(&spec))?;
    owner::check_volumes(scratch, &spec)?;
    let named = (Kind::Service, service.spec.name.as_str());
    owner::keep(scratch, Key::Service(id), named, &mut spec.labels, warnings)?;
    spec.routes.iter_mut().for_each(Route::normalize);
    validate::passes(check::changed_service(&spec, &service.spec))?;
    volume_options(scratch, &spec)?;
    drop_meaningless(&mut spec);
    ignore_host_ports(&mut spec, warnings);
    resolve(scratch, &mut spec)?;
    limits::check_files(scratch, &spec, Some(&*service.spec))?;
    let old = &service.spec;
    keep_scaled(&mut spec, old, warnings);
    // Only the request for a whole stack has a cause, and its files seldom name a platform. A job would run again for new platforms.
    let keeps_platforms = match scratch.occasion.cause {
        Some(_) => spec.task.placement.platforms.is_empty(),
        None => spec.mode.is_job(),
    };
    let restates = |known: &model::spec::TaskSpec| {
        spelling::means_the_same(&spec.task, known)
            || (keeps_platforms && spelling::only_restates_platforms(scratch, &spec.task, known))
    };
    let only_lacks_tie = scratch.occasion.cause.is_some()
        && paths::with_former_tie(scratch, &service, &spec)
            .is_some_and(|tied| spelling::means_the_same(&tied, &old.task));
    if only_lacks_tie || restates(&old.task) {
        spec.task.clone_from(&old.task);
    } else if let Some(mut placed) = old.task.placed_like(&spec.task).filter(restates) {
        // Other constraints can choose another architecture.
        placed.placement.image_architecture = std::mem::take(&mut spec.task.placement.image_architecture);
        spec.task = placed;
    }
    if spec.task.rules().changes_in_place && spec.task.start_rules() != old.task.start_rules() {
        let mut kept = old.task.clone();
        kept.take_start_rules(&spec.task);
        if spelling::means_the_same(&spec.task, &kept) {
            spec.task = kept;
        }
    }
    if spec.name != old.name {
        return Err(Refusal::invalid(format!(
            "service {} cannot be renamed: create service {} and remove the old service",
            old.name, spec.name
        )));
    }
    if std::mem::discriminant(&spec.mode) != std::mem::discriminant(&old.mode) {
        return Err(Refusal::invalid(format!(
            "the mode of service {} cannot change: remove it and create it again",
            old.name
        )));
    }
    if spec == **old {
        return Ok(());
    }
    if service.holds_ports() {
        stop_exited_rivals(scratch, &spec, &spec.endpoint.ports, now);
    }
    allocate::check_unused(scratch, &spec, &service.endpoint)?;
    let endpoint = allocate::endpoint(scratch, &spec, id, &service.endpoint)?;
    warnings.extend(taken_port(scratch, &spec, &service.endpoint));
    warn(scratch, &spec, warnings);
    if spec.mode.is_job() {
        return job::change(scratch, &service, spec, endpoint, now);
    }
    route_ports::bind_to_revision(scratch, &service, &mut spec);
    let rollout = !spec.task.runs_like(&old.task) || !endpoint.has_host_ports_of(&service.endpoint);
    scratch.edit_service(id, |s| s.endpoint = endpoint);
    if !rollout && name_labels(&spec.labels).ne(name_labels(&old.labels)) {
        rename_containers(scratch, id, &spec);
    }
    if rollout {
        warnings.extend(rollback_risk(old, &spec));
        revision::begin(scratch, id, spec, now);
    } else if (route::changes_access(old, &spec) || spec.task != old.task) && !service.is_between_specs() {
        revision::replace(scratch, id, spec, now);
    } else {
        if spec.effective_routes() != old.effective_routes()
            || spec.allow_from != old.allow_from
            || spec.logins != old.logins
        {
            warnings.push(format!(
                "service {}: its rollout is incomplete, so the new routes, logins and allow_from belong to the present revision: a rollback or an abort can take them back, but keeps a login or `allow` that a command has added to a route",
                spec.name
            ));
        }
        scratch.edit_service(id, |s| {
            s.has_added_replicas &= s.spec.mode == spec.mode;
            s.spec = Arc::new(spec);
            s.repeated_version = 0;
        });
    }
    Ok(())
}

/// Gives the existing tasks of a service its `container_name`, which needs no restart.
fn rename_containers(scratch: &mut Scratch, id: ServiceId, spec: &ServiceSpec) {
    // Compose allows the name only for one replica, and this bounds the transaction.
    for task in Vec::from_iter(
        scratch
            .tasks_of_slot(id, model::object::SlotKey::Replica(1))
            .map(|task| task.id),
    ) {
        scratch.edit_task(task, |task| {
            let labels = Arc::make_mut(&mut task.service_labels);
            labels.retain(|key, _| !key.starts_with(CONTAINER_NAME_LABEL));
            labels.extend(name_labels(&spec.labels).map(|(key, name)| (key.clone(), name.clone())));
        });
    }
}

/// Keeps the number of replicas that the cluster has chosen, because a stack file does not know this number. This also
/// applies when the new spec switches autoscaling on.
fn keep_scaled(spec: &mut ServiceSpec, old: &ServiceSpec, warnings: &mut Vec<String>) {
    let Some(rule) = &spec.autoscale else { return };
    let (ServiceMode::Replicated { replicas: new }, ServiceMode::Replicated { replicas }) =
        (&mut spec.mode, &old.mode)
    else {
        return;
    };
    let asked = *new;
    *new = match (asked, *replicas) {
        (0, _) => 0,
        // An operator had stopped the service.
        (asked, 0) => asked.clamp(rule.min, rule.max),
        (_, scaled) => scaled.clamp(rule.min, rule.max),
    };
    if *new != asked && asked != 1 {
        warnings.push(format!(
            "service {}: the number of {asked} replicas is ignored: autoscale chooses between {} and {}, now {new}; `service scale` changes \
             the number until autoscale chooses again",
            spec.name, rule.min, rule.max
        ));
    }
}

/// Sets the number of replicas of several services in one transaction.
///
/// # Errors
/// [`Refusal`] if one of the services is missing or global, or if a number is out of bounds. Then no service is scaled.
pub fn scale_services(state: &State, scales: &[(String, u32)]) -> Result<Admitted, Refusal> {
    let mut scratch = Scratch::new(state);
    let (mut keys, mut warnings) = (Vec::new(), Vec::new());
    for (reference, replicas) in scales {
        let key = state.find(Kind::Service, reference)?;
        let Key::Service(id) = key else {
            return Err(Refusal::gone(Kind::Service, reference));
        };
        let service = state
            .service(id)
            .ok_or_else(|| Refusal::gone(Kind::Service, reference))?;
        let mode = match service.spec.mode {
            ServiceMode::Replicated { .. } => ServiceMode::Replicated { replicas: *replicas },
            ServiceMode::ReplicatedJob { max_concurrent, .. } => ServiceMode::ReplicatedJob {
                completions: *replicas,
                max_concurrent,
            },
            ServiceMode::Global | ServiceMode::GlobalJob => {
                return Err(Refusal::invalid(format!(
                    "service {} is global and cannot be scaled: it has one task on every suitable node",
                    service.spec.name
                )));
            }
        };
        if *replicas > REPLICAS_MAX {
            return Err(Refusal::invalid(format!(
                "service {}: {replicas} replicas are too many: at most {REPLICAS_MAX} are allowed",
                service.spec.name
            )));
        }
        let spec = ServiceSpec {
            mode,
            ..(*service.spec).clone()
        };
        if let Some(rule) = &service.spec.autoscale
            && *replicas != 0
            && !(rule.min..=rule.max).contains(replicas)
        {
            return Err(Refusal::invalid(format!(
                "the autoscale rule of service {} allows only {} to {} replicas: change the rule first, or scale the service to 0 to stop it",
                service.spec.name, rule.min, rule.max
            )));
        }
        scratch.edit_service(id, |s| {
            s.spec = Arc::new(spec);
            s.repeated_version = 0;
            (s.is_asleep, s.has_added_replicas) = (false, false);
        });
        if *replicas == 0 && service.spec.mode.is_job() {
            crate::orchestrate::job::end_attempts(&mut scratch, service, state.time());
        }
        if let Some(scaled) = scratch.service(id).filter(|_| *replicas > 1) {
            mounts::warn(&scratch, &scaled.spec, &mut warnings);
        }
        if service.is_stopped && *replicas > 0 {
            warnings.push(format!(
                "service {0} is stopped, so the number holds from its next start: `rswarm service restart {0}` starts it",
                service.spec.name
            ));
        }
        keys.push(key);
    }
    Ok(Admitted {
        warnings,
        ..Admitted::new(scratch, keys)
    })
}

/// Refuses a new service while a task with `stop_after` of a removed service with this name may run on a silent node.
fn check_namesakes(state: &State, name: &str) -> Result<(), Refusal> {
    let removed = state.removed_services().into_iter();
    let tasks = removed.flat_map(|id| state.tasks_of_service(id));
    for task in tasks.filter(|t| t.service_name == name) {
        if let Some(node) = task.node.and_then(|id| state.node(id))
            && let Some(left) = node::lease_left(node, task)
        {
            let message = format!(
                "service {name} is not created: the removed task {} has stop-after, and may run on {} for up to {} s more: wait, or \
                 start the daemon there",
                task.name(),
                node.description.hostname,
                left.as_millis().div_ceil(1_000)
            );
            return Err(Refusal::new(RefusalKind::InUse, message));
        }
    }
    Ok(())
}

/// Removes services. If one of them cannot be removed, none is.
///
/// # Errors
/// [`Refusal`] if one of the services is missing.
pub fn remove_services(state: &State, references: &[String]) -> Result<Admitted, Refusal> {
    let mut scratch = Scratch::new(state);
    let mut keys = Vec::new();
    for reference in references {
        let key = state.find(Kind::Service, reference)?;
        check_no_held_slot(state, key)?;
        scratch.delete(key);
        keys.push(key);
    }
    let mut warnings = route_sharing::lost_dependencies(state, &scratch);
    warnings.extend(crate::network::floating::loss_warning(state, &scratch));
    warnings.extend(keys.iter().filter_map(|key| stranded_task(state, *key)));
    Ok(Admitted {
        warnings,
        ..Admitted::new(scratch, keys)
    })
}

/// Refuses to remove a service whose ordered slot may still run on a silent node. A new service of that name would not wait for it.
pub(super) fn check_no_held_slot(state: &State, removed: Key) -> Result<(), Refusal> {
    let Key::Service(id) = removed else { return Ok(()) };
    for task in state.tasks_of_service(id).filter(|task| holds_slot(state, task)) {
        if let Some(node) = task.node
            && state.node(node).is_some_and(|n| n.status.is_silent())
        {
            let text = format!(
                "service {} was not removed: its ordered task {} may still run on {}, which does not answer. Start that node, or switch it off and run `rswarm node rm {}`. Until then, you can stop the service or scale it to 0",
                task.service_name,
                task.name(),
                host_name(state, node),
                node_argument(state, node)
            );
            return Err(Refusal::new(RefusalKind::InUse, text));
        }
    }
    Ok(())
}

/// The warning for the removal of a service with a task that nobody can stop now.
pub(super) fn stranded_task(state: &State, removed: Key) -> Option<String> {
    let Key::Service(id) = removed else { return None };
    state.tasks_of_service(id).find_map(|task| {
        let node = state.node(task.node?)?;
        let runs = task.status.state == TaskState::Running;
        (runs && node.status.state == NodeState::Disconnected).then(|| {
            let (name, host) = (task.name(), &node.description.hostname);
            format!("{name} still runs on {host}, which is disconnected: start or unlock its daemon")
        })
    })
}

/// Removes the ports with the mode `host` from a service in the network of its nodes. As in Docker, they have no effect there.
fn ignore_host_ports(spec: &mut ServiceSpec, warnings: &mut Vec<String>) {
    if !check::is_on_host(spec) {
        return;
    }
    let before = spec.endpoint.ports.len();
    spec.endpoint.ports.retain(|port| port.mode != PublishMode::Host);
    if spec.endpoint.ports.len() < before {
        warnings.push(format!(
            "service {}: its programs listen directly on ports of the node, so its published ports have no effect",
            spec.name
        ));
    }
}

/// Handles the network name `host`, which means the network of the node, as in Docker. There is no network object with
/// this name.
fn host_network(spec: &mut ServiceSpec) {
    let before = spec.task.networks.len();
    spec.task.networks.retain(|n| !check::is_of_node(n));
    spec.task.host_network |= spec.task.networks.len() < before;
}

/// Fills in the ids of the objects that the spec refers to by name, and the names of the objects that it refers to by
/// id.
pub(super) fn resolve(state: &State, spec: &mut ServiceSpec) -> Result<(), Refusal> {
    host_network(spec);
    for attachment in &mut spec.task.networks {
        let reference = reference(
            attachment.network == NetworkId::NIL,
            &attachment.name,
            attachment.network,
        );
        let found = state.refer(Kind::Network, &reference);
        let unknown = |e| network::predefined(&attachment.name).unwrap_or_else(|| Refusal::from(e));
        let Key::Network(id) = found.map_err(unknown)? else {
            continue;
        };
        attachment.network = id;
        if let Some(network) = state.network(id) {
            if network.spec.ingress {
                return Err(Refusal::invalid(
                    "a service cannot join the network ingress itself: publish a port instead",
                ));
            }
            attachment.name.clone_from(&network.spec.name);
            attachment.encrypted = network.spec.encrypted() != Ok(false);
        }
    }
    for secret in spec.task.secrets_mut() {
        let reference = reference(secret.id == SecretId::NIL, &secret.name, secret.id);
        let Key::Secret(id) = state.refer(Kind::Secret, &reference)? else {
            continue;
        };
        secret.id = id;
        if let Some(found) = state.secret(id) {
            secret.name.clone_from(&found.spec.name);
        }
    }
    authorities::record_versions(state, spec);
    for config in spec.task.configs_mut() {
        let reference = reference(config.id == ConfigId::NIL, &config.name, config.id);
        let Key::Config(id) = state.refer(Kind::Config, &reference)? else {
            continue;
        };
        config.id = id;
        if let Some(found) = state.config(id) {
            config.name.clone_from(&found.spec.name);
        }
    }
    for dependency in &mut spec.task.depends_on {
        // A dependency may also be given by id. A missing service is handled after all services of a stack were
        // created.
        if let Ok(Key::Service(id)) = state.refer(Kind::Service, &dependency.service)
            && let Some(found) = state.service(id)
        {
            dependency.service.clone_from(&found.spec.name);
        }
    }
    Ok(())
}

fn reference(by_name: bool, name: &str, id: impl ToString) -> String {
    if by_name { name.to_owned() } else { id.to_string() }
}
