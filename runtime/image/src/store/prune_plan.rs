//! Decides which images are removed when a user asks for it, or when the disk is almost full. These functions read only
//! their arguments.

use std::collections::BTreeMap;

/// Disk usage in percent from which the store removes unused images. That is before the node warns of its disk.
const START: u64 = 80;
/// Disk usage in percent at which the store stops removing images.
const STOP: u64 = 75;
/// Percentage of free disk space below which the disk is short of space. [`SHORT_MAX`] limits this value on large
/// disks.
const SHORT: u64 = 5;
/// Number of free bytes from which a disk is never short of space, because 5 % of a large disk is enough.
const SHORT_MAX: u64 = 512 << 20;

/// What the decision about removal needs to know about an image.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct StoredImage {
    pub(crate) id: String,
    /// Whether the image has a name with a tag. Such an image may have been loaded or built on this host, so that no
    /// registry has it.
    pub(crate) named: bool,
    /// Whether the image is needed: by a container on this host, or by the current or previous version of a service.
    pub(crate) in_use: bool,
    /// Time of the last use, in milliseconds since 1970.
    pub(crate) last_used_ms: u64,
    /// Time when the image was created, in milliseconds since 1970.
    pub(crate) created_ms: u64,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) layers: Vec<String>,
}

/// Used and free space of the disk with the image store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Disk {
    /// Number of used bytes.
    pub used: u64,
    /// Number of free bytes.
    pub free: u64,
}

impl Disk {
    /// This disk with no larger share of free space than of free inodes. `all` is 0 if their number has no limit.
    pub(crate) fn limited_by_inodes(self, free: u64, all: u64) -> Self {
        let size = self.used.saturating_add(self.free);
        let most = (u128::from(size) * u128::from(free)).checked_div(u128::from(all));
        let most = most.and_then(|most| u64::try_from(most).ok());
        let free = self.free.min(most.unwrap_or(u64::MAX));
        Self {
            used: size - free,
            free,
        }
    }

    /// Whether the disk is so full that unused images should be removed.
    pub fn is_filling(self) -> bool {
        self.used > self.share(START)
    }

    /// Whether there is hardly any space for more containers. `was` is the previous result: a disk that was short of
    /// space stays so until twice the limit is free.
    pub fn is_short(self, was: bool) -> bool {
        let least = self.share(SHORT).min(SHORT_MAX);
        self.free < if was { 2 * least } else { least }
    }

    fn share(self, percent: u64) -> u64 {
        self.used.saturating_add(self.free) / 100 * percent
    }
}

/// Selects the images to remove until the disk has enough free space. The images that were not used for the longest
/// time are removed first, and no more than necessary.
///
/// Images with a name and images in use stay, even if the disk remains full. `layers` has the disk usage of each layer
/// in bytes. A layer of several images becomes free only when all of them are removed.
pub(crate) fn plan_room(disk: Disk, images: &[StoredImage], layers: &BTreeMap<String, u64>) -> Vec<String> {
    if !disk.is_filling() {
        return Vec::new();
    }
    let mut users: BTreeMap<&str, usize> = BTreeMap::new();
    for layer in images.iter().flat_map(unique_layers) {
        *users.entry(layer).or_default() += 1;
    }
    let mut unused: Vec<&StoredImage> = images.iter().filter(|i| !i.named && !i.in_use).collect();
    unused.sort_by_key(|i| (i.last_used_ms, &i.id));
    let (mut used, goal) = (disk.used, disk.share(STOP));
    let mut plan = Vec::new();
    for image in unused {
        if used <= goal {
            break;
        }
        for layer in unique_layers(image) {
            if let Some(left) = users.get_mut(layer) {
                *left -= 1;
                if *left == 0 {
                    used = used.saturating_sub(layers.get(layer).copied().unwrap_or(0));
                }
            }
        }
        plan.push(image.id.clone());
    }
    plan
}

fn unique_layers(image: &StoredImage) -> std::collections::BTreeSet<&str> {
    image.layers.iter().map(String::as_str).collect()
}

/// Which unused images a user wants to remove.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PruneRequest {
    /// Whether to remove also images that have a name.
    pub all: bool,
    /// Remove only images that were created before this time, in milliseconds since 1970.
    pub until_ms: Option<u64>,
    /// Remove only images with all these labels. Each label is `KEY` or `KEY=VALUE`.
    pub labels: Vec<String>,
    /// Remove only images that have none of these labels.
    pub without_labels: Vec<String>,
}

/// Selects the images that the user's request removes. Images in use stay.
pub(crate) fn plan_prune(request: &PruneRequest, images: &[StoredImage]) -> Vec<String> {
    let has = |image: &StoredImage, label: &String| match label.split_once('=') {
        Some((key, value)) => image.labels.get(key).is_some_and(|v| v == value),
        None => image.labels.contains_key(label),
    };
    let goes = |i: &&StoredImage| {
        !i.in_use
            && (request.all || !i.named)
            && request.until_ms.is_none_or(|until| i.created_ms < until)
            && request.labels.iter().all(|l| has(i, l))
            && !request.without_labels.iter().any(|l| has(i, l))
    };
    images.iter().filter(goes).map(|i| i.id.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_stays_short_until_twice_the_limit_is_free() {
        const GIB: u64 = 1 << 30;
        for (total, free, was, is) in [
            (100 * GIB, GIB, false, false),
            (100 * GIB, GIB / 4, false, true),
            (100 * GIB, GIB / 4 * 3, true, true),
            (100 * GIB, GIB, true, false),
            (GIB, GIB / 10, false, false),
            (GIB, GIB / 30, false, true),
        ] {
            let used = total - free;
            assert_eq!(Disk { used, free }.is_short(was), is, "{free} of {total}");
        }
    }

    #[test]
    fn a_disk_is_as_full_as_its_inodes() {
        for (inodes, all, free) in [(0, 10, 0), (1, 10, 100), (10, 10, 900), (0, 0, 900)] {
            let disk = Disk { used: 100, free: 900 }.limited_by_inodes(inodes, all);
            assert_eq!((disk.used, disk.free), (1000 - free, free), "{inodes} of {all}");
        }
    }

    fn image(id: &str, last_used_ms: u64, layers: &[&str]) -> StoredImage {
        StoredImage {
            id: id.into(),
            last_used_ms,
            created_ms: last_used_ms,
            layers: layers.iter().map(|l| (*l).to_owned()).collect(),
            ..StoredImage::default()
        }
    }

    #[test]
    fn a_filling_disk_loses_the_least_recently_used_images() {
        let sizes: BTreeMap<String, u64> = [("base", 10), ("a", 10), ("b", 10), ("c", 10)]
            .map(|(layer, size)| (layer.to_owned(), size))
            .into();
        let old = || image("old", 1, &["base", "a"]);
        let new = || image("new", 2, &["base", "b"]);
        let named = || StoredImage {
            named: true,
            ..image("named", 0, &["base", "c"])
        };
        let in_use = || StoredImage {
            in_use: true,
            ..image("in-use", 0, &["base", "c"])
        };
        for (name, used, images, want) in [
            ("a disk with room", 80, vec![old(), new()], &[][..]),
            (
                "the least recently used images, and no more than necessary",
                86,
                vec![new(), old(), image("mine", 0, &["c", "a"])],
                &["mine", "old"],
            ),
            (
                "a shared layer goes with its last image",
                86,
                vec![new(), old()],
                &["old", "new"],
            ),
            ("images with a name stay", 99, vec![named(), old()], &["old"]),
            ("images in use stay", 99, vec![in_use()], &[]),
        ] {
            let disk = Disk {
                used,
                free: 100 - used,
            };
            let plan = plan_room(disk, &images, &sizes);
            assert_eq!(plan, want, "{name}");
            let bytes = |images: &[StoredImage]| -> u64 {
                let layers: std::collections::BTreeSet<&str> =
                    images.iter().flat_map(unique_layers).collect();
                layers.into_iter().map(|l| sizes[l]).sum()
            };
            let before = bytes(&images);
            let left: Vec<StoredImage> = images.into_iter().filter(|i| !plan.contains(&i.id)).collect();
            let freed = before - bytes(&left);
            let then = Disk {
                used: disk.used - freed,
                free: disk.free + freed,
            };
            assert_eq!(plan_room(then, &left, &sizes), [""; 0], "{name}: again");
        }
    }

    #[test]
    fn pruning_removes_only_the_requested_images() {
        let labelled = StoredImage {
            labels: [("a".to_owned(), "b".to_owned())].into(),
            ..image("labelled", 5, &[])
        };
        let images = [
            image("plain", 1, &[]),
            StoredImage {
                named: true,
                ..image("named", 2, &[])
            },
            StoredImage {
                in_use: true,
                ..image("in-use", 3, &[])
            },
            labelled,
        ];
        let labels = |text: &str| vec![text.to_owned()];
        for (name, request, want) in [
            (
                "without a name",
                PruneRequest::default(),
                &["plain", "labelled"][..],
            ),
            (
                "all",
                PruneRequest {
                    all: true,
                    ..PruneRequest::default()
                },
                &["plain", "named", "labelled"],
            ),
            (
                "until",
                PruneRequest {
                    until_ms: Some(5),
                    ..PruneRequest::default()
                },
                &["plain"],
            ),
            (
                "a label",
                PruneRequest {
                    labels: labels("a"),
                    ..PruneRequest::default()
                },
                &["labelled"],
            ),
            (
                "another value",
                PruneRequest {
                    labels: labels("a=c"),
                    ..PruneRequest::default()
                },
                &[],
            ),
            (
                "without a label",
                PruneRequest {
                    without_labels: labels("a=b"),
                    ..PruneRequest::default()
                },
                &["plain"],
            ),
        ] {
            assert_eq!(plan_prune(&request, &images), want, "{name}");
        }
    }
}
