//! Removes the images and build caches of transient stacks that have ended.

use std::collections::BTreeSet;
use std::time::Duration;

use causes::chain;
use image::{ImageStore, ImageSummary, PruneRequest, StoreError};
use model::object::TRANSIENT_LABEL;
use model::spec::ImageRef;

use super::Images;
use crate::blocking::blocking;

/// Time between two looks. A node asks a manager only while it has something of a transient stack.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// Label with the keys of the names that the build of a transient stack has given to its image, separated by spaces.
const NAMES_LABEL: &str = "rswarm.transient-names";

/// The labels of an image that is built with these `names` for the stack with this `birth`.
pub(crate) fn transient_labels(birth: u64, names: &[String]) -> [(String, String); 2] {
    let keys = Vec::from_iter(names.iter().map(|name| ImageRef::parse(name).key()));
    [
        (TRANSIENT_LABEL.into(), birth.to_string()),
        (NAMES_LABEL.into(), keys.join(" ")),
    ]
}

/// The birth of the stack with which an image goes. An image stays if a registry has it, or if a user has given it another name.
fn birth_of(image: &ImageSummary) -> Option<u64> {
    let birth: u64 = image.labels.get(TRANSIENT_LABEL)?.parse().ok()?;
    let keys = image.labels.get(NAMES_LABEL)?;
    let is_of_build = |name: &String| keys.split(' ').any(|key| key == ImageRef::parse(name).key());
    (birth != 0 && image.digests.is_empty() && image.references.iter().all(is_of_build)).then_some(birth)
}

fn remove(store: &ImageStore, ended: &BTreeSet<u64>, mut kept: BTreeSet<String>) -> Result<(), StoreError> {
    // The layers of a cached step would outlast their image.
    store.prune_build_scopes(|scope| ended.contains(&scope))?;
    let lasting = store
        .list()?
        .into_iter()
        .filter(|image| birth_of(image).is_none());
    kept.extend(lasting.map(|image| image.id));
    for birth in ended {
        let request = PruneRequest {
            all: true,
            labels: vec![format!("{TRANSIENT_LABEL}={birth}")],
            ..PruneRequest::default()
        };
        store.prune(&request, &kept)?;
    }
    Ok(())
}

/// The births of the images at one version of the store.
#[derive(Default)]
struct ImageBirths {
    version: Option<u64>,
    births: BTreeSet<u64>,
}

impl Images {
    /// Runs as long as the agent.
    pub(super) async fn sweep_transients(&self) {
        let (mut known, mut has_warned) = (ImageBirths::default(), false);
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let result = self.remove_ended(&mut known).await;
            if let Err(error) = &result
                && !has_warned
            {
                tracing::warn!(%error, "cannot remove the images of stacks that have ended: trying again");
            }
            has_warned = result.is_err();
        }
    }

    async fn remove_ended(&self, known: &mut ImageBirths) -> Result<(), String> {
        let (store, version) = (self.store.clone(), Some(self.store.version()));
        if known.version != version {
            let images = blocking(move || store.list()).await?.map_err(chain)?;
            known.births = images.iter().filter_map(birth_of).collect();
            known.version = version;
        }
        let store = self.store.clone();
        let mut births = blocking(move || store.build_scopes()).await?;
        births.extend(&known.births);
        if births.is_empty() {
            return Ok(());
        }
        // The question comes after the list, so a stack that begins in between is not taken for an ended one.
        let needed = self.needed_by_services().await;
        let needed = needed.map_err(|status| status.message().to_owned())?;
        births.retain(|birth| needed.knows_births && !needed.living_births.contains(birth));
        if births.is_empty() {
            return Ok(());
        }
        let in_use = self.of_containers_and(needed.references).await;
        let in_use = in_use.map_err(|status| status.message().to_owned())?;
        let store = self.store.clone();
        blocking(move || remove(&store, &births, in_use))
            .await?
            .map_err(chain)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_goes_with_its_stack_only_while_it_has_no_other_name() {
        let own = "pre-a-web-7";
        let words =
            |text: &str| Vec::from_iter(text.replace("OWN", own).split_whitespace().map(str::to_owned));
        for row @ (label, names, digests, birth) in [
            ("7", "OWN:latest", "", Some(7)),
            ("7", "", "", Some(7)),
            ("7", "OWN:latest shop:latest", "", None),
            ("7", "my-copy-7:latest", "", None),
            ("7", "OWN:keep", "", None),
            ("7", "", "r.test/shop@sha256:1", None),
            ("0", "", "", None),
            ("", "OWN:latest", "", None),
        ] {
            let mut image = ImageSummary {
                id: String::new(),
                references: words(names),
                digests: words(digests),
                created_ms: 0,
                size: 0,
                labels: transient_labels(7, &words("OWN")).into(),
            };
            image.labels.insert(TRANSIENT_LABEL.into(), label.into());
            assert_eq!(birth_of(&image), birth, "{row:?}");
        }
    }
}
