//! Keeps the build of one stack from replacing the image of another. All stacks share the tags, and a preview has the files of production.

use std::collections::BTreeMap;

use model::NodeId;
use model::spec::{ImageRef, STACK_LABEL, ServiceSpec, StackSpec};

use super::pin::{Pinning, digest_of};
use super::{Refusal, RefusalKind};
use crate::images::Inventory;
use crate::state::State;

/// The images that a deploy must not take: only other stacks have built them, and the stack runs its own build or a registry's image
/// under the same name. A stack that already runs the build of another one takes the next, as in a pipeline with two project names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ForeignBuilds {
    /// A stack that has built the image, by the name with the ID.
    builders: BTreeMap<String, String>,
}

impl ForeignBuilds {
    /// Looks up the image names of a deploy. Only the names on nodes for which `heard` returns true count.
    pub fn find(
        state: &State,
        inventory: &Inventory,
        stack: &StackSpec,
        heard: impl Fn(NodeId) -> bool,
    ) -> Self {
        let is_own = |image: &&str| {
            inventory.resolve(image, |_| true).is_some_and(|found| {
                let builders = inventory.builders(&found);
                let is_pulled = builders.is_empty() && digest_of(image) != Some(found.id);
                is_pulled || builders.contains(stack.namespace.as_str())
            })
        };
        let deployed = state.services().map(|service| &service.spec);
        let deployed = deployed.filter(|spec| spec.labels.get(STACK_LABEL) == Some(&stack.namespace));
        let running = Vec::from_iter(deployed.flat_map(|spec| spec.task.images()));
        let foreign = |name: &str| {
            let (parts, found) = (ImageRef::parse(name), inventory.resolve(name, &heard)?);
            let builders = inventory.builders(&found);
            let builder = builders.first()?;
            // A build outside any stack is for all of them.
            let is_meant = builders.contains("") || builders.contains(stack.namespace.as_str());
            let mut namesakes = (running.iter()).filter(|image| ImageRef::parse(image).key() == parts.key());
            let is_taken = namesakes.clone().any(|image| digest_of(image) == Some(found.id));
            (!is_meant && !is_taken && namesakes.any(is_own))
                .then(|| (parts.pinned(found.id), (*builder).to_owned()))
        };
        let names = stack.services.iter().flat_map(|spec| spec.task.images());
        let open = names.filter(|name| Pinning::is_open(name));
        Self {
            builders: open.filter_map(foreign).collect(),
        }
    }

    /// Checks a service after [`Pinning::apply`]. `built` has the containers whose images the deploy builds itself, and `sees` tells
    /// whether the user may know the name of a stack.
    ///
    /// # Errors
    /// [`RefusalKind::InUse`] if the service would get one of these images.
    pub fn check(
        &self,
        spec: &ServiceSpec,
        built: &[String],
        sees: impl Fn(&str) -> bool,
    ) -> Result<(), Refusal> {
        let containers = spec.container_paths().into_iter().zip(spec.task.images());
        let mut taken = containers.filter(|(path, _)| !built.contains(path));
        let Some((image, builder)) = taken.find_map(|(_, image)| self.builders.get_key_value(image)) else {
            return Ok(());
        };
        let project = if sees(builder) {
            format!("the project {builder}")
        } else {
            "another project".to_owned()
        };
        let message = format!(
            "service {}: {project} has built the newest {}, which would replace the image of this stack. Build or pull the right one first, as with --build. To run that build, add --no-build, or write {image} as the image",
            spec.name,
            ImageRef::shown(image)
        );
        Err(Refusal::new(RefusalKind::InUse, message))
    }
}

#[cfg(test)]
mod tests {
    use model::Timestamp;
    use model::spec::ImageId;

    use super::*;
    use crate::images::HeldImage;
    use crate::orchestrate::tests::Sim;

    fn spec(name: &str, image: &str) -> ServiceSpec {
        let mut spec = ServiceSpec {
            name: name.into(),
            ..ServiceSpec::default()
        };
        spec.labels.insert(STACK_LABEL.into(), "shop".into());
        spec.task.container.image = image.into();
        spec
    }

    #[test]
    fn only_the_first_build_of_another_stack_is_kept_from_replacing_an_own_image() {
        let [old, new, manifest] = [1, 2, 3].map(|byte| ImageId([byte; 32]));
        let key = ImageRef::parse("app").key();
        let pulled = format!("{}@{manifest}", key.trim_end_matches(":latest"));
        let exact = format!("app@{new}");
        #[rustfmt::skip]
        let rows = [
            // The pin of the running image, its builders, the builders of the newest one, and the image in the files.
            ("a preview's build", old, vec!["shop"], vec!["pre-9"], "app", true),
            ("production has pulled", manifest, vec![], vec!["pre-9"], "app", true),
            ("a preview has built the running image too", old, vec!["shop", "pre-8"], vec!["pre-9"], "app", true),
            ("an own build", old, vec!["shop"], vec!["shop"], "app", false),
            ("both have built the same files", old, vec!["shop"], vec!["pre-9", "shop"], "app", false),
            ("a build by hand", old, vec!["shop"], vec!["pre-9", ""], "app", false),
            ("a loaded image", old, vec!["shop"], vec![], "app", false),
            ("a pipeline with other names", old, vec!["ci-1"], vec!["ci-2"], "app", false),
            ("that pipeline has pushed", manifest, vec!["ci-1"], vec!["ci-2"], "app", false),
            ("an older version has built the running image", old, vec![], vec!["ci"], "app", false),
            ("the files name the ID", old, vec!["shop"], vec!["pre-9"], &exact, false),
            ("the stack runs it already", new, vec![], vec!["pre-9"], "app", false),
        ];
        for (row, pin, old_builders, new_builders, image, is_foreign) in rows {
            let held = |id, name: &String, builders: Vec<&str>| HeldImage {
                id,
                created: Timestamp(0),
                names: vec![name.clone()],
                architecture: String::new(),
                manifest: None,
                builders: builders.into_iter().map(str::to_owned).collect(),
            };
            let mut inventory = Inventory::default();
            let images = vec![held(old, &pulled, old_builders), held(new, &key, new_builders)];
            inventory.report(NodeId(1), images).unwrap();
            let mut sim = Sim::new(0);
            sim.create(spec("shop_web", &format!("app:latest@{pin}")));
            // A job of `compose run` is a new service.
            let stack = StackSpec {
                namespace: "shop".into(),
                services: vec![spec("shop_job", image)],
                ..StackSpec::default()
            };
            let found = ForeignBuilds::find(&sim.state, &inventory, &stack, |_| true);
            let (pinned, built) = (
                spec("shop_job", &format!("app:latest@{new}")),
                ["shop_job".to_owned()],
            );
            for sees in [true, false] {
                let refusal = found.check(&pinned, &[], |_| sees).err();
                let names_builder = refusal.map(|refusal| refusal.to_string().contains("pre-9"));
                assert_eq!(names_builder, is_foreign.then_some(sees), "{row}");
            }
            assert_eq!(found.check(&pinned, &built, |_| true), Ok(()), "{row}");
        }
    }
}
