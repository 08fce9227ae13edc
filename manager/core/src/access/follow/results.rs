//! Records the results of polls. `seen` is always the record as it was when the poll began.

use model::Timestamp;
use model::object::{FOLLOW_ATTEMPTS_MAX, Follow, FollowFailure, FollowReport, Key, Object, Service};
use model::spec::ImageRef;

use super::{SETTINGS_MAX, branches, current, has_same_options, put, rights_of, service_named, tries_again};
use crate::admit::{self, Admitted, Refusal, RefusalKind};
use crate::images::architectures::only_architecture;
use crate::state::{Kind, State, stack_of_service};
use crate::txn::Action;

/// Maximum length of a stored cause, in characters. Servers and builds write texts of any length.
const CAUSE_MAX: usize = 4_000;
/// Maximum number of stored warnings. Each has at most 500 characters.
const WARNINGS_MAX: usize = 20;

/// The present record, if no command and no other deploy has overtaken the poll.
fn still(state: &State, seen: &Follow) -> Option<Follow> {
    current(state, seen.is_service(), &seen.name).filter(|now| {
        now.paused.is_empty()
            && now.birth == seen.birth
            && (&now.repository, &now.image, &now.owner) == (&seen.repository, &seen.image, &seen.owner)
            && (&now.deployed, now.deployed_at) == (&seen.deployed, seen.deployed_at)
    })
}

/// Decides about the deploy of a version, and marks the version as deployed in the same transaction. So no leader repeats it.
/// `seen` has the builds and specs of this version, and the warnings about its files. A commit with the deployed specs is only marked,
/// so it undoes no rollback. [`tries_again`] lifts both rules for the deployed version.
///
/// # Errors
/// [`RefusalKind::Conflict`] if the record has changed, is paused or has this version; else the refusal of `deploy`, or one
/// for a version that would remove all services.
pub fn deploy_once(
    state: &State,
    seen: &Follow,
    version: &str,
    now: Timestamp,
    deploy: impl FnOnce() -> Result<Admitted, Refusal>,
) -> Result<Admitted, Refusal> {
    let is_retry = version == seen.deployed && tries_again(state, seen);
    let Some(mut follow) = still(state, seen).filter(|follow| is_retry || follow.deployed != version) else {
        let message = format!(
            "{}: {version} is not deployed, because the following has changed meanwhile",
            seen.subject()
        );
        return Err(Refusal::new(RefusalKind::Conflict, message));
    };
    let is_same = !is_retry && !seen.specs.is_empty() && seen.specs == follow.specs;
    let mut admitted = if is_same { Admitted::default() } else { deploy()? };
    check_services_remain(state, seen, &admitted.txn.actions)?;
    let stopped = services_of(state, seen).filter(|service| service.is_stopped);
    admitted.warnings.extend(stopped.map(|service| {
        format!(
            "service {} is stopped, and no commit starts it: `rswarm compose start` does",
            service.spec.name
        )
    }));
    if let Some(source) = follow.earlier.take().map(|earlier| earlier.source())
        && source != follow.source()
    {
        admitted.warnings.push(format!("{} no longer follows {source}: to go back, run `rswarm stack follow` with that source and its options", seen.subject()));
    }
    version.clone_into(&mut follow.deployed);
    if !is_same {
        follow.deployed_at = Some(now);
        follow.revision = crate::deploys::revision_of(state, &admitted, now).unwrap_or(0);
    }
    follow.accepted.clear();
    follow.specs.clone_from(&seen.specs);
    follow.builds.clone_from(&seen.builds);
    let of_files = seen.warnings.iter().filter(|_| !seen.is_service());
    let warnings = admitted.warnings.iter().chain(of_files).take(WARNINGS_MAX);
    follow.warnings = warnings.map(|text| format!("{text:.500}")).collect();
    (follow.failure, follow.poll_error) = (None, String::new());
    follow.answered = follow.answered.max(seen.asked);
    put(state, &mut admitted, follow);
    Ok(admitted)
}

/// Removes the stopped services from those that a commit starts. Whoever pushes does not know why an operator has stopped one.
pub fn keep_stopped(state: &State, started: &mut Vec<String>) {
    started.retain(|name| service_named(state, name).is_none_or(|service| !service.is_stopped));
}

/// The services of a stack that follows.
fn services_of<'a>(state: &'a State, follow: &'a Follow) -> impl Iterator<Item = &'a Service> {
    let all = state.services().map(|service| &**service);
    all.filter(move |service| !follow.is_service() && stack_of_service(service) == Some(follow.name.as_str()))
}

fn removes(action: &Action, service: &Service) -> bool {
    matches!(action, Action::Delete(Key::Service(id)) if *id == service.id)
}

/// Checks the `actions` that deploy a version.
///
/// # Errors
/// [`Refusal`] if they remove all services. Files without services are more likely the fault of a generator or a merge than a wish.
pub fn check_services_remain(state: &State, seen: &Follow, actions: &[Action]) -> Result<(), Refusal> {
    let stays = |action: &Action| matches!(action, Action::Put(Object::Service(new)) if !new.is_dropped);
    let is_dropped = |action: &Action, old: &Service| matches!(action, Action::Put(Object::Service(new)) if new.id == old.id && new.is_dropped);
    let mut old = services_of(state, seen).filter(|s| !s.is_dropped).peekable();
    if old.peek().is_some()
        && old.all(|service| {
            actions
                .iter()
                .any(|a| removes(a, service) || is_dropped(a, service))
        })
        && !actions.iter().any(stays)
    {
        return Err(Refusal::invalid(format!(
            "the files have no service, so --prune would remove all: if you want that, run `rswarm stack rm {}`",
            seen.name
        )));
    }
    Ok(())
}

/// Whether a version that waits for the start of this service would still be refused.
pub fn must_wait(state: &State, service: &str) -> bool {
    service_named(state, service).is_some_and(|found| found.is_stopped)
}

/// Gives a service the image that its tag means now, once. No node has the image yet, so the `platforms` in the registry
/// decide about its nodes. If the registry names none, the architecture stays.
///
/// # Errors
/// As for [`deploy_once`], and if `image` is no digest of the followed tag.
pub fn update_image(
    state: &State,
    seen: &Follow,
    image: &str,
    platforms: &[String],
    now: Timestamp,
) -> Result<Admitted, Refusal> {
    deploy_once(state, seen, image, now, || {
        let (name, new) = (&seen.name, ImageRef::parse(image));
        let service = service_named(state, name).ok_or_else(|| Refusal::gone(Kind::Service, name))?;
        if new.digest.is_none() || new.key() != ImageRef::parse(&seen.image).key() {
            return Err(Refusal::invalid(format!(
                "service {name}: {image} is no digest of the tag that it follows"
            )));
        }
        let mut spec = (*service.spec).clone();
        // Another attempt needs a rollout, also if the failed one has not gone back.
        if spec.task.container.image == image {
            spec.task.force_update = spec.task.force_update.wrapping_add(1);
        }
        // An init container that migrates the data must have the version of its program.
        for container in spec
            .task
            .containers_mut()
            .filter(|own| own.image == service.spec.task.container.image)
        {
            image.clone_into(&mut container.image);
        }
        let architecture = only_architecture(platforms);
        // The architecture may be that of another container's image.
        if !platforms.is_empty() && (architecture.is_some() || spec.task.images().all(|own| own == image)) {
            admit::record_architecture(state, &mut spec.task, architecture);
        }
        admit::update_service(state, &service.id.to_string(), None, spec, now)
    })
}

/// Records a poll that has deployed nothing. The transaction is empty if the poll brings no news, or was overtaken.
pub fn report(state: &State, seen: &Follow, report: &FollowReport) -> Admitted {
    let mut admitted = Admitted::default();
    let Some(old) = still(state, seen) else {
        return admitted;
    };
    let mut follow = old.clone();
    let cut = |text: &str| -> String { text.chars().take(CAUSE_MAX).collect() };
    follow.answered = old.answered.max(seen.asked);
    if let FollowReport::PollFailed(cause) | FollowReport::Failed { cause, .. } = report
        && let Some(earlier) = follow.earlier.take_if(|earlier| !has_same_options(earlier, &old))
    {
        let back = Follow {
            rejected: cut(&format!("the change to {} has failed: {cause}", follow.source())),
            asked: follow.asked,
            answered: follow.answered,
            ..*earlier
        };
        put(state, &mut admitted, back);
        return admitted;
    }
    if let FollowReport::Failed { version, .. } | FollowReport::Waits { version, .. } = report
        && old.deployed.is_empty()
        && old.accepted.is_empty()
    {
        follow.accepted = cut(version);
    }
    match report {
        FollowReport::HostKeys(keys) => {
            follow.answered = old.answered;
            if old.host_keys.is_empty() && keys.len() <= SETTINGS_MAX {
                follow.host_keys.clone_from(keys);
            }
        }
        // An empty mirror must not end all stacks.
        FollowReport::Branches(all) if all.is_empty() => {
            follow.poll_error = "the repository has no branch at all: check its URL".into();
        }
        FollowReport::Branches(_) if rights_of(state, &old).is_err() => return admitted,
        FollowReport::Branches(all) => {
            follow.poll_error.clear();
            admitted = branches::reconcile(state, &mut follow, all, seen.asked > old.answered);
        }
        FollowReport::Unchanged(version) => {
            follow.poll_error.clear();
            follow
                .failure
                .take_if(|failure| failure.version != *version || *version == old.deployed);
            // A user has set the newest image by hand, and the tag may return to the one before.
            if *version == old.image && *version != old.deployed {
                follow.deployed.clear();
            }
        }
        // The text may differ at each poll, and must not fill the log.
        FollowReport::PollFailed(_) if !old.poll_error.is_empty() && follow.answered == old.answered => {}
        FollowReport::PollFailed(cause) => follow.poll_error = cut(cause),
        FollowReport::Failed {
            version,
            cause,
            is_passing,
        } => {
            let earlier = old.failure.as_ref().filter(|failure| failure.version == *version);
            let count = earlier.map_or(1, |failure| failure.count.saturating_add(1));
            follow.poll_error.clear();
            follow.failure = Some(FollowFailure {
                version: cut(version),
                cause: cut(cause),
                count,
                is_final: !is_passing || count >= FOLLOW_ATTEMPTS_MAX,
                waits_for: String::new(),
            });
        }
        FollowReport::Waits {
            version,
            cause,
            service,
        } => {
            // The files have reached the managers, so the source is proven.
            follow.earlier.take_if(|earlier| !has_same_options(earlier, &old));
            follow.poll_error.clear();
            follow.failure = Some(FollowFailure {
                version: cut(version),
                cause: cut(cause),
                waits_for: service.clone(),
                ..FollowFailure::default()
            });
        }
    }
    if follow != old {
        put(state, &mut admitted, follow);
    }
    admitted
}
