//! Reads the options of a mount, which have the words of mount(8) and those that runc adds.

/// Attributes of a mount (mount_setattr(2)).
pub(super) const READ_ONLY: u64 = 0x1;
const NO_SUID: u64 = 0x2;
const NO_DEV: u64 = 0x4;
const NO_EXEC: u64 = 0x8;
const ACCESS_TIMES: u64 = 0x70;
const NO_ACCESS_TIME: u64 = 0x10;
const STRICT_ACCESS_TIME: u64 = 0x20;
const NO_FOLDER_ACCESS_TIME: u64 = 0x80;
const NO_SYMLINKS: u64 = 0x20_0000;

/// Attributes that a mount gets and loses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Attributes {
    pub(super) set: u64,
    pub(super) clear: u64,
}

/// How a mount exchanges later mounts with its original.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Propagation {
    /// A flag of mount(2), such as `MS_SLAVE`.
    pub(super) kind: u64,
    /// Whether all mounts below get it as well.
    pub(super) recursive: bool,
}

/// The options of one mount.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct MountOptions {
    /// Whether the source is a path of the host. The value tells whether the mounts below it come along.
    pub(super) bind: Option<bool>,
    pub(super) attributes: Attributes,
    /// Attributes that all mounts below get as well.
    pub(super) recursive: Attributes,
    pub(super) propagation: Vec<Propagation>,
    /// Whether a tmpfs gets a copy of the files that it would hide.
    pub(super) copy_up: bool,
    /// Whether the owners of the files are mapped. The value tells whether this includes the mounts below.
    pub(super) map_owners: Option<bool>,
    /// Options for the file system itself. An empty value stands for a word alone.
    pub(super) data: Vec<(String, String)>,
}

/// Words that set or clear attributes. Each of them also exists with an `r` in front, for all mounts below as well.
const ATTRIBUTES: [(&str, Attributes); 18] = [
    ("ro", set(READ_ONLY)),
    ("rw", clear(READ_ONLY)),
    ("nosuid", set(NO_SUID)),
    ("suid", clear(NO_SUID)),
    ("nodev", set(NO_DEV)),
    ("dev", clear(NO_DEV)),
    ("noexec", set(NO_EXEC)),
    ("exec", clear(NO_EXEC)),
    ("nodiratime", set(NO_FOLDER_ACCESS_TIME)),
    ("diratime", clear(NO_FOLDER_ACCESS_TIME)),
    ("nosymfollow", set(NO_SYMLINKS)),
    ("symfollow", clear(NO_SYMLINKS)),
    // The kernel wants the old value of these two bits cleared with each new one.
    ("relatime", clear(ACCESS_TIMES)),
    ("norelatime", clear(ACCESS_TIMES)),
    ("noatime", both(NO_ACCESS_TIME, ACCESS_TIMES)),
    ("atime", clear(ACCESS_TIMES)),
    ("strictatime", both(STRICT_ACCESS_TIME, ACCESS_TIMES)),
    ("nostrictatime", clear(ACCESS_TIMES)),
];

/// Words for the propagation. Each of them also exists with an `r` in front.
const PROPAGATIONS: [(&str, u64); 4] = [
    ("private", libc::MS_PRIVATE),
    ("shared", libc::MS_SHARED),
    ("slave", libc::MS_SLAVE),
    ("unbindable", libc::MS_UNBINDABLE),
];

/// Words that change nothing.
const IGNORED: [&str; 9] = [
    "",
    "defaults",
    "async",
    "loud",
    "noiversion",
    "nolazytime",
    "nomand",
    "silent",
    "remount",
];

const fn both(set: u64, clear: u64) -> Attributes {
    Attributes { set, clear }
}

const fn set(bit: u64) -> Attributes {
    both(bit, 0)
}

const fn clear(bit: u64) -> Attributes {
    both(0, bit)
}

impl Attributes {
    /// Whether there is nothing to change.
    pub(super) fn is_empty(self) -> bool {
        self == Self::default()
    }

    /// Adds later words, which replace earlier ones about the same attribute.
    fn add(&mut self, later: Self) {
        self.set = self.set & !later.clear | later.set;
        self.clear = self.clear & !later.set | later.clear;
        // Both parts belong together for the access times.
        self.clear |= later.clear & ACCESS_TIMES;
        if self.set & ACCESS_TIMES != 0 {
            self.clear |= ACCESS_TIMES;
        }
    }
}

/// Reads a word about propagation, such as `rslave`.
pub(super) fn propagation(word: &str) -> Option<Propagation> {
    let find = |word: &str| {
        PROPAGATIONS
            .iter()
            .find(|(name, _)| *name == word)
            .map(|(_, kind)| *kind)
    };
    let plain = find(word).map(|kind| Propagation {
        kind,
        recursive: false,
    });
    plain.or_else(|| {
        find(word.strip_prefix('r')?).map(|kind| Propagation {
            kind,
            recursive: true,
        })
    })
}

/// Returns all words with a meaning for every file system.
pub(super) fn words() -> Vec<String> {
    let plain = ATTRIBUTES
        .iter()
        .map(|(word, _)| *word)
        .chain(PROPAGATIONS.iter().map(|(word, _)| *word));
    let plain: Vec<&str> = plain.collect();
    let recursive = plain.iter().map(|word| format!("r{word}"));
    let others = ["bind", "rbind", "tmpcopyup"]
        .into_iter()
        .chain(IGNORED.into_iter().filter(|word| !word.is_empty()));
    let mut all: Vec<String> = plain
        .iter()
        .copied()
        .chain(others)
        .map(str::to_owned)
        .chain(recursive)
        .collect();
    all.sort_unstable();
    all
}

/// Reads the options of a mount. Unknown words belong to the file system.
pub(super) fn parse(words: &[String]) -> MountOptions {
    let mut options = MountOptions::default();
    let attribute = |word: &str| {
        ATTRIBUTES
            .iter()
            .find(|(name, _)| *name == word)
            .map(|(_, change)| *change)
    };
    for word in words.iter().map(String::as_str) {
        if IGNORED.contains(&word) {
            continue;
        }
        // `relatime` and `ratime` begin with `r` and are words of both kinds, so the exact words come first.
        if let Some(change) = attribute(word) {
            options.attributes.add(change);
        } else if let Some(propagation) = propagation(word) {
            options.propagation.push(propagation);
        } else if let Some(change) = word.strip_prefix('r').and_then(attribute) {
            options.recursive.add(change);
        } else {
            match word {
                "bind" => options.bind = options.bind.or(Some(false)),
                "rbind" => options.bind = Some(true),
                "tmpcopyup" => options.copy_up = true,
                "idmap" => options.map_owners = Some(false),
                "ridmap" => options.map_owners = Some(true),
                _ => {
                    let (key, value) = word.split_once('=').unwrap_or((word, ""));
                    options.data.push((key.to_owned(), value.to_owned()));
                }
            }
        }
    }
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_become_attributes_propagation_and_data() {
        let plain = MountOptions::default;
        let rows = [
            ("nothing", "defaults", plain()),
            (
                "a later word wins",
                "ro nosuid rw",
                MountOptions {
                    attributes: both(NO_SUID, READ_ONLY),
                    ..plain()
                },
            ),
            (
                "access times are replaced as a whole",
                "strictatime noatime",
                MountOptions {
                    attributes: both(NO_ACCESS_TIME, ACCESS_TIMES),
                    ..plain()
                },
            ),
            (
                "a recursive bind that is read-only below",
                "rbind rro rprivate",
                MountOptions {
                    bind: Some(true),
                    recursive: set(READ_ONLY),
                    propagation: vec![Propagation {
                        kind: libc::MS_PRIVATE,
                        recursive: true,
                    }],
                    ..plain()
                },
            ),
            (
                "the file system gets the rest",
                "mode=755 size=64k newinstance tmpcopyup",
                MountOptions {
                    copy_up: true,
                    data: vec![
                        ("mode".into(), "755".into()),
                        ("size".into(), "64k".into()),
                        ("newinstance".into(), String::new()),
                    ],
                    ..plain()
                },
            ),
        ];
        for (name, words, want) in rows {
            let words: Vec<String> = words.split(' ').map(str::to_owned).collect();
            assert_eq!(parse(&words), want, "{name}");
        }
    }
}
