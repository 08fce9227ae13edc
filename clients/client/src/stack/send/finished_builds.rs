//! Keeps the builds of a deploy for its next attempt.

use std::collections::BTreeMap;
use std::sync::Arc;

use deploy::Build;
use model::spec::{ImageId, ServiceSpec};
use proto::host::BuildOptions;

use crate::stack::decide::builds::BuildJob;

/// All that must stay the same for a build to serve again.
#[derive(PartialEq)]
pub(super) struct BuildKey {
    inputs: Build,
    options: BuildOptions,
    /// The deployed image. A deploy that has replaced it may have built newer files of the same folder.
    deployed: Option<String>,
}

impl BuildKey {
    pub(super) fn of(service: &str, job: &BuildJob<'_>, stored: &[Arc<ServiceSpec>]) -> Self {
        let old = stored.iter().find(|old| old.name == service);
        Self {
            inputs: job.build.inputs.clone(),
            options: job.options.clone(),
            deployed: old.map(|old| old.task.container.image.clone()),
        }
    }
}

/// The last build of each service.
#[derive(Default)]
pub(crate) struct FinishedBuilds(BTreeMap<String, (BuildKey, ImageId)>);

impl FinishedBuilds {
    pub(super) fn has(&self, service: &str) -> bool {
        self.0.contains_key(service)
    }

    pub(super) fn image(&self, service: &str, key: &BuildKey) -> Option<ImageId> {
        let (known, id) = self.0.get(service)?;
        (known == key).then_some(*id)
    }

    pub(super) fn add(&mut self, service: &str, key: BuildKey, id: ImageId) {
        self.0.insert(service.to_owned(), (key, id));
    }
}
