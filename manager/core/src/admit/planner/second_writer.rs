//! The guard "no second writer": no service begins to write where an orphan still does.
//!
//! The lock file of a database does not prevent that, because each container has its own process IDs.

use model::object::{ObjectKind, Service};
use model::spec::Reading;

use super::case::{ProjectCase, ProjectCommand, repository};
use super::{origin, places};

pub(super) fn check(case: &ProjectCase<'_>) -> Vec<String> {
    let ProjectCommand::Deploy { stack, prune } = case.request.command else {
        return Vec::new();
    };
    let state = case.state;
    let own = case
        .deployed
        .iter()
        .filter(|service| !prune && case.is_orphan(&service.spec.name));
    let mut orphans = Vec::from_iter(own.map(|service| (service.clone(), None)));
    // The new name of a folder renames all its services.
    let earlier_stacks = origin::before_renaming(case);
    for earlier in &earlier_stacks {
        let services = state.stack_objects(earlier.0).filter_map(Service::of);
        orphans.extend(services.map(|service| (service, Some(earlier))));
    }
    orphans.retain(|(service, _)| state.tasks_of_service(service.id).any(|task| task.is_live()));
    if stack.reading != Reading::Compose || orphans.is_empty() {
        return Vec::new();
    }
    // `--no-recreate` starts a service without sending it.
    let started = case.deployed.iter().map(|service| &*service.spec).filter(|spec| {
        let mut starts = stack.starts.iter();
        starts.any(|starts| starts.started.contains(&spec.name) && starts.kept.contains(&spec.name))
    });
    let sent = stack.services.iter().filter(|spec| spec.one_off_of().is_none());
    let mut reasons = Vec::new();
    for new in sent.chain(started) {
        let runs = case
            .deployed
            .iter()
            .any(|old| old.spec.name == new.name && !old.is_stopped);
        for (orphan, earlier) in &orphans {
            // A service may return to its places, unless the orphan is that service after a rename which the files take back.
            let may_return =
                repository(&orphan.spec.task.container.image) != repository(&new.task.container.image);
            let old = case
                .remembered
                .iter()
                .find(|old| old.name == new.name && (runs || may_return));
            let had = old.map_or(Vec::new(), |old| places::written(state, stack, old));
            let mut begun = places::written(state, stack, new);
            begun.retain(|is| !is.is_among(&had));
            let mut theirs = places::written(state, stack, &orphan.spec);
            let way_on = if let Some((name, was)) = earlier {
                theirs
                    .iter_mut()
                    .for_each(|place| place.follow_move(&was.folder, stack));
                format!("Keep the project's name with `name: {name}`, or run `rswarm down -p {name}` first")
            } else {
                "If the service was renamed, add --remove-orphans; if both are meant to run, deploy their files together".to_owned()
            };
            if let Some(place) = theirs.iter().find(|was| begun.iter().any(|is| was.overlaps(is))) {
                reasons.push(format!(
                    "service {} would write to {} beside service {}, which runs and is not in these files. Two writers can destroy the data. {way_on}",
                    new.name,
                    place.describe(state),
                    orphan.spec.name
                ));
            }
        }
    }
    reasons
}
