//! The images on the nodes, as the nodes reported them. With this list and the entries of the log, the leader resolves image
//! references, and chooses the nodes from which another node can get an image.

mod ahead;
pub(crate) mod architectures;
pub mod choice;
pub mod downloads;
pub mod names;
mod spares;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use model::object::Service;
use model::spec::{IMAGE_MAX, IMAGE_NAMES_MAX, IMAGES_HELD_MAX, ImageId, ImageRef};
use model::{NodeId, Timestamp};

/// Maximum number of nodes that are named as sources of an image.
pub const SOURCES_MAX: usize = 16;
/// Minimum number of digits with which a user can shorten an image id. The nodes have the same limit.
const DIGITS_MIN: usize = 4;
/// Maximum size of all image names in the cluster together, in bytes. A thousand nodes with a thousand images each stay
/// below it.
const NAMES_BYTES_MAX: usize = 256 << 20;

/// An image that a node has reported.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldImage {
    /// The id of the image.
    pub id: ImageId,
    /// Time when the image was built.
    pub created: Timestamp,
    /// Names of the image on that node, in the form of [`ImageRef::key`].
    pub names: Vec<String>,
    /// The processor architecture of its programs.
    pub architecture: String,
    /// A digest by which a registry names only this image.
    pub manifest: Option<ImageId>,
}

/// The reason why the leader refuses a node's report about its images.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InventoryError {
    /// The report of this node is too large.
    #[error(
        "the node reports more than {IMAGES_HELD_MAX} images or {IMAGE_NAMES_MAX} names, or a name longer than {IMAGE_MAX} bytes"
    )]
    Node,
    /// The reports of all nodes together are too large.
    #[error("the nodes report more than {NAMES_BYTES_MAX} bytes of image names: remove unused images")]
    Cluster,
}

/// The image that an image reference means, and the nodes that have it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageHolders {
    /// Id of the image.
    pub id: ImageId,
    /// Nodes that have the image, under any name.
    pub nodes: BTreeSet<NodeId>,
}

/// The images of every node. This list is not replicated: the nodes report to each new leader.
#[derive(Debug, Clone, Default)]
pub struct Inventory {
    nodes: BTreeMap<NodeId, Holdings>,
    /// The digests for one architecture that nodes have looked up in registries, the newest first.
    looked_up: VecDeque<(ImageId, &'static str)>,
    /// Bytes of the image names of all nodes.
    bytes: usize,
}

#[derive(Debug, Clone, Default)]
struct Holdings {
    images: BTreeMap<ImageId, Timestamp>,
    names: BTreeMap<String, ImageId>,
    /// The architecture of the nodes that run an image, by its ID and by the digest of its manifest.
    architectures: BTreeMap<ImageId, &'static str>,
    bytes: usize,
}

impl Inventory {
    /// Replaces the earlier report of a node about its images by a new, complete one.
    ///
    /// # Errors
    /// [`InventoryError`] if the new report is too large. Then the earlier one stays.
    pub fn report(&mut self, node: NodeId, images: Vec<HeldImage>) -> Result<(), InventoryError> {
        let names = images.iter().map(|i| i.names.len()).sum::<usize>();
        let long = |i: &HeldImage| i.names.iter().any(|n| n.len() > IMAGE_MAX);
        if images.len() > IMAGES_HELD_MAX || names > IMAGE_NAMES_MAX || images.iter().any(long) {
            return Err(InventoryError::Node);
        }
        let mut holdings = Holdings::default();
        for image in images {
            holdings.images.insert(image.id, image.created);
            if let Some(host) = architectures::host_architecture(&image.architecture) {
                let digests = image.manifest.into_iter().chain([image.id]);
                holdings
                    .architectures
                    .extend(digests.map(|digest| (digest, host)));
            }
            for name in image.names {
                holdings.bytes += name.len();
                holdings.names.insert(name, image.id);
            }
        }
        let others = self.bytes - self.nodes.get(&node).map_or(0, |h| h.bytes);
        if others + holdings.bytes > NAMES_BYTES_MAX {
            return Err(InventoryError::Cluster);
        }
        self.bytes = others + holdings.bytes;
        self.nodes.insert(node, holdings);
        Ok(())
    }

    /// Whether a node has reported its images to this leader.
    pub fn has_heard(&self, node: NodeId) -> bool {
        self.nodes.contains_key(&node)
    }

    /// Removes the reports of all nodes for which `keep` returns false.
    pub fn retain(&mut self, keep: impl Fn(NodeId) -> bool) {
        self.nodes.retain(|id, _| keep(*id));
        self.bytes = self.nodes.values().map(|h| h.bytes).sum();
    }

    /// Finds the image that an image reference means, and the nodes that have this image. Only nodes for which `heard`
    /// returns true count.
    ///
    /// A digest or an id identifies one image. Reports do not tell which image got a name last, so [`Self::choose`] asks
    /// them only about a name without an entry. If they differ, the newest image stands for that name. If no node knows
    /// the name, the reference may be the beginning of exactly one image id.
    pub fn resolve(&self, reference: &str, heard: impl Fn(NodeId) -> bool) -> Option<ImageHolders> {
        self.in_reports(reference, None, &heard)
    }

    /// Like [`Self::resolve`], but an image for nodes of this architecture comes before all others.
    pub fn resolve_for(
        &self,
        architecture: Option<&str>,
        reference: &str,
        heard: impl Fn(NodeId) -> bool,
    ) -> Option<ImageHolders> {
        let own = architecture
            .and_then(|text| self.in_reports(reference, architectures::host_architecture(text), &heard));
        own.or_else(|| self.resolve(reference, heard))
    }

    /// With an `architecture`, the names of images for other nodes do not count.
    fn in_reports(
        &self,
        reference: &str,
        architecture: Option<&str>,
        heard: &dyn Fn(NodeId) -> bool,
    ) -> Option<ImageHolders> {
        let image_named = |held: &Holdings, name: &str| {
            let id = *held.names.get(name)?;
            (architecture.is_none() || held.architectures.get(&id).copied() == architecture).then_some(id)
        };
        let parts = ImageRef::parse(reference);
        let heard_of = || self.nodes.iter().filter(|(node, _)| heard(**node));
        // Registries and archives identify an image by the digest of its manifest. Nodes report this digest together
        // with the names.
        let manifest = parts.digest.and_then(|digest| {
            let name = parts.key();
            let name = name.rsplit_once(':').map_or(name.as_str(), |(name, _)| name);
            // Archives give a digest without a name.
            let keys = [format!("{name}@{digest}"), format!("@{digest}")];
            heard_of().find_map(|(_, h)| keys.iter().find_map(|key| image_named(h, key)))
        });
        let id = match parts.digest.unwrap_or(reference).parse::<ImageId>() {
            Ok(id) => manifest.unwrap_or(id),
            Err(_) if parts.digest.is_some() => return None,
            Err(_) => {
                let key = parts.key();
                let named = heard_of().filter_map(|(_, h)| {
                    let id = image_named(h, &key)?;
                    Some((*h.images.get(&id)?, id))
                });
                match named.max() {
                    Some((_, id)) => id,
                    None => beginning(reference, heard_of().map(|(_, h)| h))?,
                }
            }
        };
        let nodes: BTreeSet<NodeId> = heard_of()
            .filter(|(_, h)| h.images.contains_key(&id))
            .map(|(node, _)| *node)
            .collect();
        (!nodes.is_empty()).then_some(ImageHolders { id, nodes })
    }
}

impl Inventory {
    /// The images that any node would take for a reference, with their names on all nodes. A node finds a digest under any name.
    pub fn meanings(&self, reference: &str) -> BTreeMap<ImageId, BTreeSet<String>> {
        let parts = ImageRef::parse(reference);
        let key = parts.key();
        let id = parts.digest.unwrap_or(reference).parse::<ImageId>().ok();
        let is_meant = |name: &str| parts.digest.map_or(name == key, |digest| name.ends_with(digest));
        let mut found: BTreeMap<ImageId, BTreeSet<String>> = BTreeMap::new();
        for holdings in self.nodes.values() {
            let named = holdings.names.iter().filter(|(name, _)| is_meant(name));
            let held = id.filter(|id| holdings.images.contains_key(id));
            found.extend(
                named
                    .map(|(_, id)| *id)
                    .chain(held)
                    .map(|id| (id, BTreeSet::new())),
            );
        }
        for (name, id) in self.nodes.values().flat_map(|holdings| &holdings.names) {
            if let Some(names) = found.get_mut(id) {
                names.insert(name.clone());
            }
        }
        found
    }

    /// The digest under which the registry of `name` has an image, if a node has pulled or pushed it.
    fn digest_in_registry(&self, name: &str, id: ImageId) -> Option<ImageId> {
        let key = ImageRef::parse(name).key();
        let prefix = format!("{}@", key.rsplit_once(':').map_or(key.as_str(), |(name, _)| name));
        self.nodes.values().find_map(|held| {
            let later = held.names.range(prefix.clone()..);
            let mut digests = later.map_while(|(name, own)| Some((name.strip_prefix(&prefix)?, *own)));
            digests.find(|(_, own)| *own == id)?.0.parse().ok()
        })
    }

    /// Names and digests of an image in registries, as `NAME@sha256:…`.
    pub fn digests(&self, found: &ImageHolders) -> BTreeSet<String> {
        let holders = found.nodes.iter().filter_map(|node| self.nodes.get(node));
        let names = holders.flat_map(|h| &h.names);
        let digests = names.filter(|(name, id)| **id == found.id && name.find('@').is_some_and(|at| at > 0));
        digests.map(|(name, _)| name.clone()).collect()
    }
}

/// The image whose id begins with the digits in `text`; `None` if there is none or more than one.
fn beginning<'a>(text: &str, all: impl Iterator<Item = &'a Holdings>) -> Option<ImageId> {
    let digits = text.strip_prefix("sha256:").unwrap_or(text);
    if digits.len() < DIGITS_MIN || digits.len() > 64 || !digits.bytes().all(|b| b.is_ascii_hexdigit()) {
        return None;
    }
    let filled = |with: &str| {
        let padded = format!("sha256:{digits}{}", with.repeat(64 - digits.len()));
        padded.parse::<ImageId>().ok()
    };
    let (from, to) = (filled("0")?, filled("f")?);
    let ids: BTreeSet<ImageId> = all
        .flat_map(|h| h.images.range(from..=to))
        .map(|(id, _)| *id)
        .collect();
    match (ids.first(), ids.len()) {
        (Some(id), 1) => Some(*id),
        (Some(_) | None, _) => None,
    }
}

/// The image references that services need: those of their current spec and of their previous spec, so that a rollback
/// finds its image.
pub fn needed<'a>(services: impl IntoIterator<Item = &'a Arc<Service>>) -> BTreeSet<String> {
    let specs = services
        .into_iter()
        .flat_map(|s| [Some(&s.spec), s.previous_spec.as_ref()]);
    specs
        .flatten()
        .flat_map(|spec| spec.task.images().map(str::to_owned))
        .collect()
}

/// The nodes from which the node `asking` can get an image, in the order in which it should try them. Each asking node
/// gets a different order, so that they do not all use the same source.
pub fn sources(asking: NodeId, holders: &BTreeSet<NodeId>) -> Vec<NodeId> {
    let mut list: Vec<NodeId> = holders.iter().copied().filter(|n| *n != asking).collect();
    list.sort_by_key(|source| (mixed(asking, *source), *source));
    list.truncate(SOURCES_MAX);
    list
}

/// A hash of two node ids (FNV-1a with a final mix, so that the high bits change as well).
fn mixed(a: NodeId, b: NodeId) -> u64 {
    let bytes = a.0.to_le_bytes().into_iter().chain(b.0.to_le_bytes());
    let hash = bytes.fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    (hash ^ hash >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(n: u8) -> ImageId {
        ImageId([n; 32])
    }

    fn held(n: u8, created: u64, names: &[&str]) -> HeldImage {
        HeldImage {
            id: id(n),
            created: Timestamp(created),
            names: names.iter().map(|n| (*n).to_owned()).collect(),
            architecture: String::new(),
            manifest: None,
        }
    }

    fn cluster() -> Inventory {
        let mut all = Inventory::default();
        let nodes = [
            (
                1,
                vec![held(1, 10, &["web:1", "web:latest"]), held(2, 20, &["db:1"])],
            ),
            (2, vec![held(1, 10, &["web:1"]), held(3, 30, &["web:latest"])]),
            (3, vec![held(1, 10, &[]), held(4, 20, &["db:1", "shop/a:1"])]),
            (9, vec![held(5, 99, &["web:1", "gone:1"])]),
        ];
        for (node, images) in nodes {
            all.report(NodeId(node), images).unwrap();
        }
        all
    }

    #[test]
    fn a_reference_is_resolved_to_one_image_and_its_holders() {
        let all = cluster();
        let heard = |node: NodeId| node != NodeId(9);
        let full = id(1).to_string();
        type Row<'a> = (&'a str, &'a str, Option<(u8, &'a [u128])>);
        let rows: &[Row<'_>] = &[
            (
                "a name; holders without the name count, too",
                "web:1",
                Some((1, &[1, 2, 3])),
            ),
            (
                "without a tag: latest, and the newest of two",
                "web",
                Some((3, &[2])),
            ),
            ("as Docker writes it", "docker.io/library/web", Some((3, &[2]))),
            ("equally old: the larger id", "db:1", Some((4, &[3]))),
            ("a path", "shop/a:1", Some((4, &[3]))),
            ("an id", &full, Some((1, &[1, 2, 3]))),
            ("the beginning of an id", "03030303", Some((3, &[2]))),
            ("too few digits of an id", "030", None),
            ("only on a silent node", "gone:1", None),
            ("on no node", "nosuch:1", None),
            ("another tag", "db:2", None),
            ("nothing", "", None),
            ("a digest of another kind", "web:1@sha512:00", None),
            ("half a digest", "web:1@sha256:00", None),
        ];
        for (name, reference, want) in rows {
            let want = want.map(|(n, nodes)| ImageHolders {
                id: id(n),
                nodes: nodes.iter().map(|n| NodeId(*n)).collect(),
            });
            assert_eq!(all.resolve(reference, heard), want, "{name}");
        }
        let pinned = format!("web:latest@{}", id(1));
        let found = all.resolve(&pinned, heard).expect("pinned to the old one");
        assert_eq!(found.id, id(1), "a digest always identifies the same image");
        assert_eq!(all.resolve(&format!("web:1@{}", id(7)), heard), None);
        let (name, archive, mut all) = (format!("web@{}", id(7)), format!("@{}", id(8)), all);
        all.report(NodeId(4), vec![held(1, 10, &[&name, &archive])])
            .unwrap();
        let found = all
            .resolve(&format!("web{archive}"), heard)
            .expect("by the digest of an archive");
        assert_eq!(
            (found.id, all.digests(&found)),
            (id(1), BTreeSet::from([name.clone()]))
        );
        for reference in [format!("docker.io/library/web:1@{}", id(7)), name] {
            let found = all
                .resolve(&reference, heard)
                .expect("by the digest of its manifest");
            assert_eq!(found.id, id(1), "{reference}");
        }
    }

    #[test]
    fn the_common_beginning_of_several_ids_identifies_no_image() {
        let mut all = Inventory::default();
        let (mut a, mut b) = ([0xaa; 32], [0xaa; 32]);
        (a[31], b[31]) = (1, 2);
        let image = |id| HeldImage {
            id: ImageId(id),
            ..held(1, 1, &[])
        };
        all.report(NodeId(1), vec![image(a), image(b)]).unwrap();
        assert_eq!(all.resolve("aaaaaa", |_| true), None);
        let whole = ImageId(a).to_string();
        assert_eq!(all.resolve(&whole[7..], |_| true).map(|f| f.id), Some(ImageId(a)));
    }

    #[test]
    fn a_report_replaces_the_earlier_one_and_is_bounded() {
        let mut all = cluster();
        all.report(NodeId(2), vec![held(6, 5, &["new:1"])]).unwrap();
        assert_eq!(all.resolve("web", |_| true).map(|f| f.id), Some(id(1)));
        let name = |n: usize| format!("n{n}:1");
        let many = |images: usize, names: usize| {
            let mut list: Vec<HeldImage> = (0..images)
                .map(|i| {
                    let mut bytes = [0; 32];
                    bytes[..8].copy_from_slice(&(i as u64).to_le_bytes());
                    HeldImage {
                        id: ImageId(bytes),
                        ..held(1, 1, &[])
                    }
                })
                .collect();
            list[0].names = (0..names).map(name).collect();
            list
        };
        let rows = [
            (
                "as many as possible",
                many(IMAGES_HELD_MAX, IMAGE_NAMES_MAX),
                true,
            ),
            ("an image more", many(IMAGES_HELD_MAX + 1, 0), false),
            ("a name more", many(1, IMAGE_NAMES_MAX + 1), false),
            (
                "a name that is too long",
                vec![held(1, 1, &[&"x".repeat(IMAGE_MAX + 1)])],
                false,
            ),
        ];
        for (what, images, taken) in rows {
            all.report(NodeId(2), vec![held(6, 5, &["new:1"])]).unwrap();
            assert_eq!(all.report(NodeId(2), images).is_ok(), taken, "{what}");
            let still = all.resolve("new:1", |_| true).is_some();
            assert_eq!(still, !taken, "{what}: a refused report changes nothing");
        }
        all.retain(|node| node == NodeId(1));
        assert_eq!(all.resolve("shop/a:1", |_| true), None);
    }

    #[test]
    fn image_names_of_the_whole_cluster_are_bounded() {
        let mut all = Inventory::default();
        let names: Vec<String> = (0..IMAGE_NAMES_MAX).map(|n| format!("{n:0>512}")).collect();
        let image = || HeldImage {
            names: names.clone(),
            ..held(1, 1, &[])
        };
        let room = NAMES_BYTES_MAX / (IMAGE_NAMES_MAX * IMAGE_MAX);
        for node in 0..room {
            assert_eq!(all.report(NodeId(node as u128), vec![image()]), Ok(()), "{node}");
        }
        assert_eq!(
            all.report(NodeId(999), vec![image()]),
            Err(InventoryError::Cluster)
        );
        assert_eq!(
            all.report(NodeId(0), vec![image()]),
            Ok(()),
            "its own earlier report does not count"
        );
    }

    #[test]
    fn requests_are_spread_over_the_sources() {
        let holders: BTreeSet<NodeId> = (0..20).map(NodeId).collect();
        let mut first: BTreeMap<NodeId, usize> = BTreeMap::new();
        for asking in 100..300 {
            let list = sources(NodeId(asking), &holders);
            assert_eq!(list.len(), SOURCES_MAX);
            assert_eq!(
                list,
                sources(NodeId(asking), &holders),
                "always the same for one node"
            );
            *first.entry(list[0]).or_default() += 1;
        }
        assert!(
            first.len() >= 18,
            "{} of 20 are asked first by somebody",
            first.len()
        );
        assert!(first.values().all(|n| *n <= 25), "{first:?}");
        assert!(
            !sources(NodeId(3), &holders).contains(&NodeId(3)),
            "nobody asks itself"
        );
        assert!(sources(NodeId(3), &BTreeSet::from([NodeId(3)])).is_empty());
    }

    #[test]
    fn services_need_the_images_of_their_present_and_previous_specs() {
        let spec = |image: &str| {
            let mut spec = model::spec::ServiceSpec::default();
            spec.task.container.image = image.into();
            spec
        };
        let service = |number, image: &str, earlier: Option<&str>| {
            let mut service = Service::new(
                model::ServiceId(number),
                model::object::Meta::default(),
                spec(image),
            );
            service.previous_spec = earlier.map(|image| Arc::new(spec(image)));
            Arc::new(service)
        };
        let all = [
            service(1, "web:2", Some("web:1")),
            service(2, "db:1", None),
            service(3, "web:2", None),
        ];
        let want = ["db:1", "web:1", "web:2"].map(str::to_owned);
        assert_eq!(needed(&all), BTreeSet::from(want));
    }
}
