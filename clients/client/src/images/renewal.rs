//! Chooses the image of a service whose client has not resolved its name.
//!
//! Docker pulls such a name for each new task. Here all tasks run one image, and `choose` tells which updates change it.

use model::spec::{ImageRef, ServiceSpec};
use proto::host::RegistryAuth;
use tonic::{Code, Status};

use super::held::{build_of, older_build};
use super::{
    ResolvedImage, ask, find_in_cluster, is_open, lacks_role_for_lookups, login_stack, or_copy_of_service,
    question,
};
use crate::calls::{CallError, Client};

/// What [`renew`] has found, apart from the image that it has written into the spec.
#[derive(Debug, Clone, Default)]
pub struct ImageRenewal {
    /// The image that the leader takes if the update replaces the tasks anyway; empty: none.
    pub for_new_tasks: String,
    /// Whether the update takes an image of the nodes. Then the leader must resolve even a name that has not changed.
    pub takes_copy: bool,
    /// Why the image may not be the newest.
    pub warning: Option<String>,
}

/// The name that a new spec leaves to the cluster. A digest stays, except in a forced update of a service that `renews_image`.
pub fn name_to_renew<'a>(old: Option<&ServiceSpec>, new: &'a ServiceSpec) -> Option<&'a str> {
    let sent = new.task.container.image.as_str();
    let is_asked = old.is_some_and(|old| {
        old.renews_image && old.task.container.image == sent && old.task.force_update != new.task.force_update
    });
    (is_asked || is_open(sent)).then(|| ImageRef::shown(sent))
}

/// Which image an update takes under the name that the service has already.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Take {
    Running,
    /// What a user has built, pulled or pushed on a node.
    OfNodes,
    Newest,
}

/// Returns what an update takes in any case, and whether it takes the newest image if it replaces the tasks. Only the leader knows
/// that, because a difference can be a mere spelling.
fn choose(old: &ServiceSpec, new: &ServiceSpec, echoes_image: bool) -> (Take, bool) {
    let (had, sent) = (&old.task.container, &new.task.container);
    let mut task = new.task.clone();
    task.container.image.clone_from(&had.image);
    let is_echo = sent.image == had.image;
    let is_scaled_or_labelled = new.mode != old.mode || new.labels != old.labels;
    let take = if echoes_image && !is_echo {
        Take::Newest
    } else if is_scaled_or_labelled || (is_echo && new != old) {
        Take::Running
    } else {
        Take::OfNodes
    };
    (take, !task.runs_like(&old.task))
}

/// Resolves the [`name_to_renew`] of a service. `old` is its present spec, and `shares_login` tells whether the command stores `auth`.
/// A client that `echoes_image` sends the stored image back unless its user names one.
pub async fn renew<E: CallError>(
    client: &Client<E>,
    old: Option<&ServiceSpec>,
    new: &mut ServiceSpec,
    auth: Option<RegistryAuth>,
    shares_login: bool,
    echoes_image: bool,
) -> Result<ImageRenewal, E> {
    let mut renewal = ImageRenewal::default();
    let sent = new.task.container.image.clone();
    let Some(name) = name_to_renew(old, new).map(str::to_owned) else {
        new.renews_image &= old.is_some_and(|old| old.task.container.image == sent);
        return Ok(renewal);
    };
    let old =
        old.filter(|old| ImageRef::parse(&old.task.container.image).key() == ImageRef::parse(&name).key());
    let (take, offers) = old.map_or((Take::Newest, false), |old| choose(old, new, echoes_image));
    let running = old.map(|old| old.task.container.image.as_str());
    running.unwrap_or(&name).clone_into(&mut new.task.container.image);
    new.renews_image &= old.is_some();

    let wants_newest = take == Take::Newest || offers;
    if Box::pin(lacks_role_for_lookups(client)).await {
        renewal.warning = wants_newest
            .then(|| format!("the image {name} may not be the newest: its renewal needs the role deploy"));
        return Ok(renewal);
    }
    // A client that repeats its spec asks no registry, unless a node has another image.
    let copy = other_copy(client, &name, running).await;
    if !wants_newest && (take == Take::Running || copy.is_none()) {
        renewal.warning = copy
            .filter(|_| running != Some(sent.as_str()))
            .map(|_| not_taken(&name));
        return Ok(renewal);
    }
    let found = match ask(client, question(Some(login_stack(new)), &name, auth, running)).await {
        // The leader judges the name and the user.
        Err(status) if matches!(status.code(), Code::InvalidArgument | Code::PermissionDenied) => {
            renewal.warning = Some(format!(
                "the image {name} may not be the newest: {}",
                status.message()
            ));
            return Ok(renewal);
        }
        found => found?,
    };
    if found.is_refused(false, shares_login) {
        return Err(Status::failed_precondition(found.login_error(&new.name)).into());
    }
    new.renews_image = true;
    let Some(running) = running else {
        let found = or_copy_of_service(client, &name, found).await?;
        (renewal.warning, new.task.container.image) = (found.notice(), found.image);
        return Ok(renewal);
    };
    if is_built(&found)
        && let Some(why) = older_build(client, &name, running).await
    {
        renewal.warning = Some(why);
        return Ok(renewal);
    }
    (new.task.container.image, renewal) = decide(take, offers, &sent, running, copy, &found);
    Ok(renewal)
}

/// Whether the image was built or loaded in the cluster. Only the leader pins such a name.
fn is_built(found: &ResolvedImage) -> bool {
    found.is_found && is_open(&found.image)
}

/// Returns the image for the spec, and the rest of the renewal. `take` and `offers` come from [`choose`], and `copy` from [`other_copy`].
fn decide(
    take: Take,
    offers: bool,
    sent: &str,
    running: &str,
    copy: Option<(String, bool)>,
    found: &ResolvedImage,
) -> (String, ImageRenewal) {
    let name = ImageRef::shown(sent);
    let is_answered = found.is_found && found.warning.is_none();
    let is_other = if is_built(found) {
        copy.is_some()
    } else {
        found.image != running
    };
    // A pull of long ago must not take the service back, unless the registry has gone back too.
    let taken =
        copy.filter(|(image, is_newer)| take != Take::Running && (*is_newer || *image == found.image));
    let warning = if !is_answered && taken.is_some() {
        found.warning.clone()
    } else if !is_answered {
        found.notice()
    } else if is_other && !is_open(sent) {
        Some(format!(
            "the forced update takes the newest image {name} in place of {sent}"
        ))
    } else {
        (is_other && take != Take::Newest && !offers && taken.is_none()).then(|| not_taken(name))
    };
    let mut renewal = ImageRenewal {
        warning,
        ..ImageRenewal::default()
    };
    if is_answered && take == Take::Newest {
        return (found.image.clone(), renewal);
    }
    if is_answered && offers {
        renewal.for_new_tasks.clone_from(&found.image);
    }
    renewal.takes_copy = taken.is_some();
    let image = taken.map_or_else(|| running.to_owned(), |(image, _)| image);
    (image, renewal)
}

/// The image that a user has put on a node under this name, unless it is the running one, and whether it was built later.
async fn other_copy<E: CallError>(
    client: &Client<E>,
    name: &str,
    running: Option<&str>,
) -> Option<(String, bool)> {
    let running = running?;
    let copy = find_in_cluster(client, name).await.ok()?;
    if !copy.is_found || (copy.image == running && !is_open(running)) {
        return None;
    }
    match (build_of(client, name).await, build_of(client, running).await) {
        (Some((id, built_ms)), Some((running_id, running_ms))) if !is_open(running) => {
            (id != running_id).then_some((copy.image, built_ms > running_ms))
        }
        _ => Some((copy.image, false)),
    }
}

fn not_taken(name: &str) -> String {
    format!(
        "the service keeps its image, which may not be the newest. To take that, run `docker service update --image {name} SERVICE`"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_takes_the_image_that_it_asks_for() {
        use Take::{Newest, OfNodes, Running};
        const PINNED: &str = "app:1@sha256:0a";
        for row @ (had, change, echoes_image, wanted) in [
            (PINNED, "nothing", true, (Newest, false)),
            (PINNED, "mode", true, (Newest, false)),
            (PINNED, "nothing", false, (OfNodes, false)),
            (PINNED, "ports", false, (OfNodes, false)),
            (PINNED, "force", false, (OfNodes, true)),
            (PINNED, "mode", false, (Running, false)),
            (PINNED, "label", false, (Running, false)),
            (PINNED, "container label", false, (OfNodes, true)),
            ("app:1", "nothing", true, (OfNodes, false)),
            ("app:1", "mode", true, (Running, false)),
            ("app:1", "ports", true, (Running, false)),
            ("app:1", "force", true, (Running, true)),
        ] {
            let (mut old, mut new) = (ServiceSpec::default(), ServiceSpec::default());
            (old.task.container.image, new.task.container.image) = (had.into(), "app:1".into());
            let label = [("a".to_owned(), "b".to_owned())];
            match change {
                "mode" => new.mode = model::spec::ServiceMode::Global,
                "ports" => new.exposed_ports.push(80),
                "force" => new.task.force_update = 1,
                "label" => new.labels.extend(label),
                "container label" => new.task.container.labels.extend(label),
                _ => {}
            }
            assert_eq!(choose(&old, &new, echoes_image), wanted, "{row:?}");
        }
    }

    #[test]
    fn the_answers_give_the_image_the_offer_and_the_warning() {
        use Take::{Newest, OfNodes, Running};
        const TAG: &str = "app:1";
        const OLD: &str = "app:1@sha256:09";
        const RUNS: &str = "app:1@sha256:0a";
        const NEW: &str = "app:1@sha256:0b";
        // The answer `TAG` is a build, and `None` is a silent registry.
        for row @ (take, offers, sent, copy, answer, wanted, warning) in [
            (Newest, false, TAG, None, Some(NEW), (NEW, ""), ""),
            (Newest, false, TAG, None, None, (RUNS, ""), "not be the newest"),
            (Newest, false, TAG, Some(NEW), None, (NEW, ""), "silent"),
            (OfNodes, false, TAG, Some(NEW), Some(RUNS), (NEW, ""), ""),
            (OfNodes, false, TAG, Some(TAG), Some(TAG), (TAG, ""), ""),
            (OfNodes, false, TAG, Some(OLD), Some(OLD), (OLD, ""), ""),
            (OfNodes, false, TAG, Some(OLD), Some(RUNS), (RUNS, ""), ""),
            (OfNodes, false, TAG, Some(OLD), Some(NEW), (RUNS, ""), "keeps"),
            (OfNodes, true, TAG, None, Some(NEW), (RUNS, NEW), ""),
            (OfNodes, true, TAG, None, None, (RUNS, ""), "silent"),
            (Running, true, RUNS, Some(TAG), Some(TAG), (RUNS, TAG), "forced"),
            (Running, true, RUNS, None, Some(TAG), (RUNS, TAG), ""),
        ] {
            let mut found = ResolvedImage {
                image: answer.unwrap_or(RUNS).to_owned(),
                is_found: true,
                ..ResolvedImage::default()
            };
            if answer.is_none() {
                found.warning = Some("silent".to_owned());
                found.failure = proto::host::RegistryFailure::Silent;
            }
            let of_nodes = copy.map(|image: &str| (image.to_owned(), image == NEW));
            let (image, renewal) = decide(take, offers, sent, RUNS, of_nodes, &found);
            assert_eq!(
                (image.as_str(), renewal.for_new_tasks.as_str()),
                wanted,
                "{row:?}"
            );
            assert_eq!(renewal.takes_copy, copy == Some(wanted.0), "{row:?}");
            let said = renewal.warning.unwrap_or_default();
            assert_eq!(said.is_empty(), warning.is_empty(), "{row:?}: {said}");
            assert!(said.contains(warning), "{row:?}: {said}");
        }
    }

    #[test]
    fn only_a_forced_update_drops_a_digest_and_only_one_of_the_cluster() {
        for row @ (renews_image, sent, force_update, wanted) in [
            (false, "app:1", 0, Some("app:1")),
            (true, "app:1@sha256:0a", 1, Some("app:1")),
            (true, "app:1@sha256:0a", 0, None),
            (true, "app:1@sha256:0b", 1, None),
            (false, "app:1@sha256:0a", 1, None),
        ] {
            let mut old = ServiceSpec {
                renews_image,
                ..ServiceSpec::default()
            };
            old.task.container.image = "app:1@sha256:0a".into();
            let mut new = old.clone();
            (new.task.container.image, new.task.force_update) = (sent.into(), force_update);
            assert_eq!(name_to_renew(Some(&old), &new), wanted, "{row:?}");
        }
    }
}
