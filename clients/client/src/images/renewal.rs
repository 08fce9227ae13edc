//! Chooses the image of a service whose client has not resolved its name.
//!
//! Docker pulls such a name for each new task. Here only an update that replaces all tasks takes a newer image of the registry, so a
//! scaling, a crash or a move never mixes versions.

use model::Level;
use model::spec::{ImageRef, ServiceSpec};
use proto::host::RegistryAuth;
use tonic::{Code, Status};

use super::{ask, is_open, login_stack, or_copy_of_service, question};
use crate::calls::{CallError, Client};
use crate::stack::older_build;

/// What [`renew`] has found, apart from the image that it has written into the spec.
#[derive(Debug, Clone, Default)]
pub struct ImageRenewal {
    /// The image that the leader takes if the update replaces the tasks anyway; empty: none.
    pub for_new_tasks: String,
    /// Why the image may not be the newest.
    pub warning: Option<String>,
}

/// The name that a new spec leaves to the cluster. A digest stays, unless the cluster has added it and the update is forced.
pub fn name_to_renew<'a>(old: Option<&ServiceSpec>, new: &'a ServiceSpec) -> Option<&'a str> {
    let sent = new.task.container.image.as_str();
    let is_asked = old.is_some_and(|old| {
        old.renews_image && old.task.container.image == sent && old.task.force_update != new.task.force_update
    });
    (is_asked || is_open(sent)).then(|| ImageRef::shown(sent))
}

/// Resolves the [`name_to_renew`] of a service. `old` is its present spec, and `shares_login` tells whether the command stores `auth`.
pub async fn renew<E: CallError>(
    client: &Client<E>,
    old: Option<&ServiceSpec>,
    new: &mut ServiceSpec,
    auth: Option<RegistryAuth>,
    shares_login: bool,
) -> Result<ImageRenewal, E> {
    let mut renewal = ImageRenewal::default();
    let had = old.map(|old| old.task.container.image.as_str());
    let Some(name) = name_to_renew(old, new).map(str::to_owned) else {
        new.renews_image &= had == Some(new.task.container.image.as_str());
        return Ok(renewal);
    };
    if client.info().await?.level < Level::RENEWED_IMAGES.number() {
        return Ok(renewal);
    }
    new.renews_image = true;
    let kept = had.filter(|had| ImageRef::parse(had).key() == ImageRef::parse(&name).key());
    if let Some(kept) = kept {
        kept.clone_into(&mut new.task.container.image);
    }
    // Only the leader knows whether a difference is more than a spelling.
    let keeps_tasks = old.is_some_and(|old| new.task.runs_like(&old.task));
    let mut request = question(Some(login_stack(new)), &name, auth, kept);
    request.cluster_only = keeps_tasks;
    let mut found = match ask(client, request).await {
        // The leader judges the name and the user. One who may only restart a service keeps its image.
        Err(status) if matches!(status.code(), Code::InvalidArgument | Code::PermissionDenied) => {
            renewal.warning = (!keeps_tasks)
                .then(|| format!("the image {name} may not be the newest: {}", status.message()));
            return Ok(renewal);
        }
        found => found?,
    };
    if found.is_refused(false, shares_login) {
        return Err(Status::failed_precondition(found.login_error(&new.name)).into());
    }
    if kept.is_none() {
        found = or_copy_of_service(client, &name, found).await?;
    }
    renewal.warning = found.notice();
    let is_built = found.is_found && is_open(&found.image);
    match kept {
        None => new.task.container.image = found.image,
        // No client can name a build by a digest, so its name asks for the newest one.
        Some(running) if is_built && !is_open(running) => {
            renewal.warning = older_build(client, &name, running).await;
            if renewal.warning.is_none() {
                new.task.container.image = found.image;
            }
        }
        Some(_) if found.is_found && !keeps_tasks => renewal.for_new_tasks = found.image,
        Some(_) => {}
    }
    Ok(renewal)
}

#[cfg(test)]
mod tests {
    use super::*;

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
