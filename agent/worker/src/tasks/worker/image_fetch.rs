//! Fetches the image of a task if this host does not have it, and reports the progress in the status of the task.

use image::{Image, ImageStore, RegistryLogin, StoreError};
use model::assignment::AssignmentSet;
use model::object::Activity;
use model::spec::ContainerSpec;
use proto::stored_login;

use super::{Preparation, Worker};
use crate::blocking::{ThreadError, blocking};
use crate::images::{FetchStatus, credentials};
use causes::chain;

impl Worker {
    /// Reads the image of the task from the store of this host.
    pub(super) async fn look_for_image(&self) -> Result<Result<Image, StoreError>, ThreadError> {
        // Otherwise each of hundreds of new tasks would start a thread.
        let _permit = self.context.start_limits.look.acquire().await;
        let images = self.context.images.store.clone();
        let reference = self.task.spec.container.image.clone();
        let earlier = self.earlier_image();
        blocking(move || match earlier.map(|id| images.resolve(&id)) {
            None | Some(Err(StoreError::NotFound(_))) => find_and_name(&images, &reference),
            Some(found) => found,
        })
        .await
    }

    /// Waits until this host has the image of the task, and reports the progress.
    pub(super) async fn fetch_image(&mut self) -> Preparation {
        let reference = self.task.spec.container.image.clone();
        match self.look_for_image().await {
            Ok(Ok(_)) => return Preparation::Done,
            Ok(Err(StoreError::NotFound(_))) => {}
            Ok(Err(StoreError::UnreadableImage { id, source })) => {
                tracing::warn!(image = %id, error = chain(*source), "cannot read an image: fetching it again");
            }
            Ok(Err(error)) => return Preparation::Failed(chain(error)),
            Err(error) => return Preparation::Failed(error.into()),
        }
        let failed = |why: &str| Preparation::Failed(format!("cannot fetch image {reference}: {why}"));
        let login = registry_login(&self.order.borrow().set, &self.task.spec.container);
        // Another node or a public registry needs no login, so a damaged one matters only after a failure.
        let (login, damage) = match login {
            Ok(login) => (login, String::new()),
            Err(secret) => (
                None,
                format!(
                    ". The secret {secret} contains no valid login: deploy with --with-registry-auth to replace it"
                ),
            ),
        };
        let mut status = self.context.images.fetcher.start_or_join(&reference, login);
        loop {
            let current = status.borrow_and_update().clone();
            match current {
                FetchStatus::Ended(Ok(())) => return Preparation::Done,
                FetchStatus::Ended(Err(error)) => return failed(&format!("{}{damage}", chain(error))),
                FetchStatus::FindingNodes => self.set_activity(Activity::Fetching, "fetching image"),
                FetchStatus::Transferring(have, total) => {
                    self.set_activity(Activity::Fetching, progress_text(have, total))
                }
            }
            self.report();
            tokio::select! {
                biased;
                order = self.order.changed() => {
                    if order.is_err() {
                        return Preparation::AgentStops;
                    }
                    self.take_order();
                    if !self.local.desired.is_some_and(model::task_state::DesiredState::is_live) {
                        return Preparation::NotWanted;
                    }
                }
                changed = status.changed() => if changed.is_err() {
                    return failed("the fetch was cancelled");
                },
            }
        }
    }
}

/// Finds the image of a task, and gives it its name on this host. The name that another task has given does not count.
fn find_and_name(images: &ImageStore, reference: &str) -> Result<Image, StoreError> {
    if images.is_task_name(reference) {
        return Err(StoreError::NotFound(reference.to_owned()));
    }
    let image = images.resolve(reference)?;
    if let Err(error) = images.name_for_task(reference, &image.id) {
        tracing::warn!(image = %reference, error = chain(error), "cannot store the name of an image: the task runs without it");
    }
    Ok(image)
}

/// The login for the registry of a container's image, if the cluster stores one as a secret. The error is the name of a damaged one.
fn registry_login(set: &AssignmentSet, container: &ContainerSpec) -> Result<Option<RegistryLogin>, String> {
    let named = |name: String| set.secrets.values().find(|s| s.spec.name == name);
    let Some(secret) = container.login_secrets().find_map(named) else {
        return Ok(None);
    };
    let login =
        stored_login::decode(&secret.spec.data, &container.image).map_err(|_| secret.spec.name.clone())?;
    Ok(credentials(login))
}

/// Text for the status of a task while its image is fetched. `have` and `total` are bytes.
fn progress_text(have: u64, total: u64) -> String {
    let mb = |bytes: u64| bytes.div_ceil(1_000_000);
    format!("fetching image ({} of {} MB)", have / 1_000_000, mb(total))
}

#[cfg(test)]
mod tests {
    use super::progress_text;

    #[test]
    fn progress_reads_in_megabytes() {
        assert_eq!(
            progress_text(12_999_999, 39_000_001),
            "fetching image (12 of 40 MB)"
        );
        assert_eq!(progress_text(0, 5), "fetching image (0 of 1 MB)");
    }
}
