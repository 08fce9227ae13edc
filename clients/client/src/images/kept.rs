//! Warns of the images that a forced update keeps although their tags have moved.

use std::collections::BTreeSet;
use std::time::Duration;

use model::spec::{ImageRef, ServiceSpec};
use tokio::time::{Instant, timeout_at};

use super::held::holders_of;
use super::{ask, lacks_role_for_lookups, login_stack, question};
use crate::calls::{CallError, Client};

/// Time limit for all lookups of one update. They give only a warning, so a silent registry must not hold up the command.
const LOOKUPS_LIMIT: Duration = Duration::from_secs(3);

/// Returns a warning for each image that a forced update has kept, unless its tag is known to mean that image still. `new` is the
/// spec after [`super::renew`]. A user who may only restart services can take no other image, and gets no warning.
pub async fn kept_by_force<E: CallError>(
    client: &Client<E>,
    old: &ServiceSpec,
    new: &ServiceSpec,
    is_first_resolved: bool,
) -> Vec<String> {
    let images = kept_images(old, new, is_first_resolved);
    if images.is_empty() || Box::pin(lacks_role_for_lookups(client)).await {
        return Vec::new();
    }
    let deadline = Instant::now() + LOOKUPS_LIMIT;
    let mut warnings = Vec::new();
    for image in images {
        let lookup = Box::pin(has_moved(client, login_stack(new), &image));
        let is_moved = timeout_at(deadline, lookup).await.ok().flatten();
        warnings.extend(warning(&image, image == new.task.container.image, is_moved));
    }
    warnings
}

/// The images with a tag and a digest that a forced update has not tried to renew.
fn kept_images(old: &ServiceSpec, new: &ServiceSpec, is_first_resolved: bool) -> Vec<String> {
    if old.task.force_update == new.task.force_update {
        return Vec::new();
    }
    let mut kept = BTreeSet::from_iter(new.task.images());
    kept.retain(|image| ImageRef::shown(image) != *image && old.task.images().any(|had| had == *image));
    if is_first_resolved {
        kept.remove(new.task.container.image.as_str());
    }
    kept.into_iter().map(str::to_owned).collect()
}

/// Whether the tag of the `running` image means another one now. Absent: the lookup has failed, or the user may not make it.
async fn has_moved<E: CallError>(client: &Client<E>, stack: &str, running: &str) -> Option<bool> {
    let name = ImageRef::shown(running);
    // Only stored logins are used, because the login in a request must not reach the registry of a companion.
    let found = ask(client, question(Some(stack), name, None, None)).await.ok()?;
    if !found.is_found || found.warning.is_some() {
        return None;
    }
    if found.image == running {
        return Some(false);
    }
    // An image has an ID and digests, and each can be its pin.
    let (id, _) = holders_of(client, &found.image).await?;
    let (running_id, _) = holders_of(client, running).await?;
    Some(id.is_empty() || id != running_id)
}

fn warning(image: &str, is_first: bool, is_moved: Option<bool>) -> Option<String> {
    let name = ImageRef::shown(image);
    let finding = match is_moved {
        Some(false) => return None,
        Some(true) => "although the tag has moved",
        None => "and could not check whether the tag has moved",
    };
    let other_way = if is_first {
        format!(", or add --image {name}")
    } else {
        String::new()
    };
    Some(format!(
        "the forced update keeps the running image of {name}, {finding}. For the newest image, run `stack deploy` or `up --pull always`{other_way}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    const RUNS: &str = "app:1@sha256:0a";

    #[test]
    fn a_forced_update_checks_the_images_that_it_keeps() {
        const PROXY: &str = "proxy:1@sha256:0c";
        for (first, companion, force_update, is_resolved, wanted) in [
            (RUNS, PROXY, 0, false, vec![]),
            (RUNS, PROXY, 1, false, vec![RUNS, PROXY]),
            (RUNS, PROXY, 1, true, vec![PROXY]),
            (RUNS, RUNS, 1, true, vec![]),
            (RUNS, "proxy@sha256:0c", 1, true, vec![]),
            ("app:1@sha256:0b", RUNS, 1, true, vec![RUNS]),
        ] {
            let (mut old, mut own) = (ServiceSpec::default(), model::spec::Companion::default());
            (old.task.container.image, own.container.image) = (RUNS.into(), companion.into());
            old.task.companions.push(own);
            let mut new = old.clone();
            (new.task.container.image, new.task.force_update) = (first.into(), force_update);
            let kept = kept_images(&old, &new, is_resolved);
            assert_eq!(kept, wanted, "{first} {companion} {force_update} {is_resolved}");
        }
    }

    #[test]
    fn only_a_tag_that_has_not_moved_gets_no_warning() {
        assert_eq!(warning(RUNS, true, Some(false)), None);
        for (is_first, is_moved, wanted) in [
            (true, Some(true), "app:1, although"),
            (false, Some(true), "app:1, although"),
            (true, None, "could not check"),
        ] {
            let said = warning(RUNS, is_first, is_moved).unwrap_or_default();
            assert!(said.contains(wanted), "{said}");
            assert_eq!(said.contains("--image app:1"), is_first, "{said}");
        }
    }
}
