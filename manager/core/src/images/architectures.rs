//! Tells which images fit which nodes in a cluster with several processor architectures.

use model::NodeId;
use model::constraint::canonical;
use model::object::Node;
use model::spec::{ImageId, ImageRef};

use super::{ImageHolders, Inventory};
use crate::state::State;

/// Maximum number of remembered digests from registries. Each is needed only until the deploy that looked it up is stored.
const LOOKED_UP_MAX: usize = 1024;

/// The architecture of the nodes that run programs of an architecture; `None` if rswarm runs on no such node.
pub(super) fn host_architecture(of_program: &str) -> Option<&'static str> {
    match canonical(of_program) {
        "amd64" | "386" => Some("amd64"),
        "arm64" | "arm" => Some("arm64"),
        _ => None,
    }
}

pub(crate) fn architecture_of(node: &Node) -> Option<&'static str> {
    host_architecture(&node.description.platform.arch)
}

/// The architecture of the nodes that run an image with these platforms (`OS/ARCHITECTURE[/VARIANT]`), if there is only one.
pub(crate) fn only_architecture(platforms: &[String]) -> Option<&'static str> {
    let mut all = platforms
        .iter()
        .filter_map(|platform| host_architecture(platform.strip_prefix("linux/")?.split('/').next()?));
    let first = all.next()?;
    all.all(|other| other == first).then_some(first)
}

impl Inventory {
    /// The architecture of the nodes that run the image with this ID or manifest. `None` for an unknown digest, and for that of an
    /// index, which has an image for each platform.
    pub fn architecture(&self, digest: ImageId) -> Option<&'static str> {
        (self.nodes.values())
            .find_map(|held| held.architectures.get(&digest).copied())
            .or_else(|| Some(self.looked_up.iter().find(|(other, _)| *other == digest)?.1))
    }

    /// Remembers for which platforms a registry has the image with this digest.
    pub fn record_platforms(&mut self, digest: ImageId, platforms: &[String]) {
        if let Some(architecture) = only_architecture(platforms) {
            self.looked_up.retain(|(other, _)| *other != digest);
            self.looked_up.push_front((digest, architecture));
            self.looked_up.truncate(LOOKED_UP_MAX);
        }
    }

    /// Like [`Self::resolve`], but an image that `node` can run comes before all others.
    pub fn resolve_for(
        &self,
        node: &Node,
        reference: &str,
        heard: impl Fn(NodeId) -> bool,
    ) -> Option<ImageHolders> {
        self.resolve_among(reference, architecture_of(node), &heard)
            .or_else(|| self.resolve(reference, heard))
    }

    /// The digest by which a service keeps the image that a name means now. This is the ID of the image. But if some node cannot run a
    /// pulled image, it is the digest in the registry, by which each node finds its own.
    pub fn digest_to_pin(
        &self,
        state: &State,
        name: &str,
        heard: impl Fn(NodeId) -> bool,
    ) -> Option<ImageId> {
        let found = self.resolve(name, heard)?;
        let own = self.architecture(found.id);
        let mut all = state.nodes().filter_map(|node| architecture_of(node));
        if own.is_none_or(|own| all.all(|other| other == own)) {
            return Some(found.id);
        }
        let key = ImageRef::parse(name).key();
        let repository = key.rsplit_once(':').map_or(key.as_str(), |(name, _)| name);
        let digests = self.digests(&found);
        let pulled =
            (digests.iter()).find_map(|d| d.strip_prefix(repository)?.strip_prefix('@')?.parse().ok());
        Some(pulled.unwrap_or(found.id))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use model::Timestamp;
    use model::object::Object;
    use model::spec::{ServiceMode, ServiceSpec};

    use super::*;
    use crate::admit::{Pinning, ResolveImage};
    use crate::images::HeldImage;
    use crate::orchestrate::tests::{Sim, node, spec};
    use crate::txn::{Action, Txn};

    fn id(n: u8) -> ImageId {
        ImageId([n; 32])
    }

    /// The nodes 1 and 2 are amd64, and node 3 is arm64. Digest 9 is an index, and digest 8 a manifest.
    fn mixed() -> (Sim, Inventory) {
        let (mut sim, mut arm) = (Sim::new(2), node(3, "n3"));
        arm.description.platform.arch = "arm64".into();
        sim.commit(Txn {
            expect: Vec::new(),
            actions: vec![Action::Put(Object::Node(arm.into()))],
        });
        let held = |n, architecture: &str, names: &[&str]| HeldImage {
            id: id(n),
            created: Timestamp(n.into()),
            names: names.iter().map(|name| (*name).to_owned()).collect(),
            architecture: architecture.into(),
            manifest: (n == 5).then_some(id(8)),
            named_at: [].into(),
        };
        let (index, manifest) = (format!("pulled@{}", id(9)), format!("pushed@{}", id(8)));
        let first = vec![
            held(1, "amd64", &["built:1"]),
            held(2, "arm64", &["cross:1"]),
            held(3, "arm64", &[&index]),
            held(5, "amd64", &["pushed:1", &manifest]),
            held(6, "arm", &["old:1"]),
        ];
        let mut all = Inventory::default();
        all.report(NodeId(1), first).unwrap();
        all.report(NodeId(2), vec![held(4, "amd64", &["pulled:1", &index])])
            .unwrap();
        (sim, all)
    }

    fn pinned(sim: &Sim, all: &Inventory, mut spec: ServiceSpec) -> ServiceSpec {
        Pinning::new(&sim.state, all, [&spec], Some(ResolveImage::Always), |_| true)
            .apply(&sim.state, &mut spec);
        spec
    }

    fn nodes(sim: &mut Sim) -> Vec<u128> {
        sim.run(60);
        Vec::from_iter(BTreeSet::from_iter(
            sim.running().iter().filter_map(|task| Some(task.node?.0)),
        ))
    }

    #[test]
    fn tasks_go_only_to_nodes_that_can_run_their_image() {
        for (image, digest, wanted) in [
            ("built:1", 1, &[1, 2][..]),
            (&format!("built:1@{}", id(1)), 1, &[1, 2]),
            (&id(2).to_string(), 2, &[3]),
            ("cross:1", 2, &[3]),
            ("old:1", 6, &[3]),
            ("pushed:1", 8, &[1, 2]),
            ("pulled:1", 9, &[1, 2, 3]),
        ] {
            for mode in [ServiceMode::Replicated { replicas: 6 }, ServiceMode::Global] {
                let (mut sim, all) = mixed();
                let web = pinned(
                    &sim,
                    &all,
                    ServiceSpec {
                        mode,
                        ..spec(image, 0)
                    },
                );
                assert!(
                    web.task.container.image.ends_with(&id(digest).to_string()),
                    "{image}"
                );
                sim.create(web);
                assert_eq!(nodes(&mut sim), wanted, "{image}");
            }
        }
    }

    #[test]
    fn the_architecture_follows_the_image_and_outlives_the_reports() {
        let (mut sim, all) = mixed();
        sim.create(pinned(&sim, &all, spec("built:1", 2)));
        let again = pinned(&sim, &Inventory::default(), spec("built:1", 2));
        assert_eq!(again.task.placement.image_architecture, "amd64");
        for (image, wanted) in [("cross:1", "arm64"), ("pulled:1", "")] {
            let mut web = again.clone();
            web.task.container.image = image.into();
            assert_eq!(pinned(&sim, &all, web).task.placement.image_architecture, wanted);
        }
    }

    #[test]
    fn the_registry_tells_the_architecture_of_an_image_that_no_node_has() {
        let both = ["linux/arm64", "linux/amd64"].map(str::to_owned);
        for (platforms, wanted) in [(&both[..1], &[3][..]), (&both[..], &[1, 2, 3][..])] {
            let (mut sim, mut all) = mixed();
            all.record_platforms(id(7), platforms);
            sim.create(pinned(&sim, &all, spec(&format!("new:1@{}", id(7)), 6)));
            assert_eq!(nodes(&mut sim), wanted);
        }
    }

    #[test]
    fn an_upgrade_replaces_no_task_and_emulation_stays_possible() {
        let (mut sim, all) = mixed();
        let mut stored = pinned(&sim, &all, spec("built:1", 2));
        stored.task.placement.image_architecture.clear();
        sim.create(stored);
        let again = pinned(&sim, &all, spec("built:1", 2));
        sim.update(|web| *web = again);
        assert_eq!(sim.web().spec.task.placement.image_architecture, "");
        let without_arm = pinned(&Sim::new(2), &all, spec("cross:1", 1));
        assert_eq!(without_arm.task.placement.image_architecture, "");
    }

    #[test]
    fn constraints_may_choose_a_node_that_emulates() {
        let (mut sim, all) = mixed();
        sim.create(pinned(&sim, &all, spec("built:1", 1)));
        for (rule, wanted) in [
            ("node.hostname==n3", ""),
            ("node.hostname!=n3", "amd64"),
            ("node.hostname==later", "amd64"),
        ] {
            let mut web = (*sim.web().spec).clone();
            web.task.placement.constraints = vec![rule.into()];
            let placement = pinned(&sim, &all, web).task.placement;
            assert_eq!(placement.image_architecture, wanted, "{rule}");
        }
    }

    #[test]
    fn a_node_copies_its_own_image_of_an_index_from_any_node() {
        let (sim, all) = mixed();
        for (asking, wanted) in [(1, 4), (3, 3)] {
            let node = sim.state.node(NodeId(asking)).unwrap();
            let found = all.resolve_for(node, &format!("pulled:1@{}", id(9)), |_| true);
            assert_eq!(found.unwrap().id, id(wanted));
        }
    }

    #[test]
    fn the_second_copy_goes_to_a_node_that_can_run_the_image() {
        for (name, image, keeper) in [("built:1", 1, 2), ("cross:1", 2, 3)] {
            let (mut sim, all) = mixed();
            sim.create(pinned(&sim, &all, spec(name, 0)));
            assert_eq!(
                Vec::from_iter(all.spares(&sim.state, sim.now)),
                [(NodeId(keeper), vec![id(image)])]
            );
        }
    }

    #[test]
    fn the_image_of_a_companion_is_pinned_and_chooses_the_nodes() {
        let with = |image: &str| {
            let mut web = spec("pulled:1", 3);
            web.task.companions.push(model::spec::Companion {
                name: "side".into(),
                container: spec(image, 1).task.container,
                ..Default::default()
            });
            web
        };
        let (mut sim, all) = mixed();
        let web = pinned(&sim, &all, with("cross:1"));
        assert_eq!(
            web.task.companions[0].container.image,
            format!("cross:1@{}", id(2))
        );
        sim.create(web.clone());
        assert_eq!(nodes(&mut sim), [3]);
        assert_eq!(crate::images::needed(sim.state.services()).len(), 2);
        assert_eq!(pinned(&sim, &Inventory::default(), with("cross:1")), web);
        assert_eq!(
            pinned(&sim, &all, with("pulled:1"))
                .task
                .placement
                .image_architecture,
            ""
        );
    }
}
