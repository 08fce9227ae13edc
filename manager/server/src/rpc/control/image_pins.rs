//! Looks up the images of services before a request is handled, so that the stored spec identifies one exact image.

use manager_core::admit::{Pinning, ResolveImage};
use manager_core::{Admitted, Refusal};
use model::spec::ServiceSpec;
use proto::control as wire;
use tonic::Status;

use super::{ControlRpc, ObjectSpec};

impl ControlRpc {
    /// Returns the exact image for the service in `spec`, as the nodes reported it. None if `spec` is not a service. With
    /// `leave`, its name stays as it is.
    pub(super) fn pinning_of(&self, spec: &ObjectSpec, leave: bool) -> Result<Option<Pinning>, Status> {
        match spec {
            ObjectSpec::Service(spec) => self
                .pinning([&**spec], (!leave).then_some(ResolveImage::Always))
                .map(Some),
            _ => Ok(None),
        }
    }

    /// Returns the service in `spec` with another image for its first container, and for the companions that share it. None if `image` is empty.
    pub(super) fn with_image(
        &self,
        spec: &ObjectSpec,
        image: &str,
    ) -> Result<Option<(ServiceSpec, Pinning)>, Status> {
        let mut spec = match spec {
            ObjectSpec::Service(spec) if !image.is_empty() => (**spec).clone(),
            _ => return Ok(None),
        };
        replace_first_image(&mut spec, image);
        let pinning = self.pinning([&spec], Some(ResolveImage::Always))?;
        Ok(Some((spec, pinning)))
    }

    /// Returns the exact images for several services, as the nodes reported them.
    pub(super) fn pinning<'a>(
        &self,
        services: impl IntoIterator<Item = &'a ServiceSpec>,
        when: Option<ResolveImage>,
    ) -> Result<Pinning, Status> {
        let cluster = self.manager.require_cluster()?;
        Ok(cluster.dispatcher.images.pinning(services, when))
    }
}

fn replace_first_image(spec: &mut ServiceSpec, image: &str) {
    let shared = spec.task.container.image.clone();
    for container in spec.task.containers_mut().filter(|own| own.image == shared) {
        image.clone_into(&mut container.image);
    }
}

pub(super) fn resolve_image(wire: wire::ResolveImage) -> ResolveImage {
    match wire {
        wire::ResolveImage::Always => ResolveImage::Always,
        wire::ResolveImage::Changed => ResolveImage::Changed,
        wire::ResolveImage::Never => ResolveImage::Never,
    }
}

/// Adds warnings about images to the result of an accepted request.
pub(super) fn with_warnings(
    decision: Result<Admitted, Refusal>,
    warnings: impl IntoIterator<Item = String>,
) -> Result<Admitted, Refusal> {
    decision.map(|mut admitted| {
        admitted.warnings.extend(warnings);
        admitted
    })
}

#[cfg(test)]
mod tests {
    use model::spec::Companion;

    use super::*;

    #[test]
    fn only_companions_with_the_same_image_follow_the_first_container() {
        let mut spec = ServiceSpec::default();
        spec.task.container.image = "app:1".into();
        for image in ["app:0", "app:1"] {
            let mut companion = Companion::default();
            companion.container.image = image.into();
            spec.task.companions.push(companion);
        }
        replace_first_image(&mut spec, "app:2");
        assert_eq!(Vec::from_iter(spec.task.images()), ["app:2", "app:0", "app:2"]);
    }
}
