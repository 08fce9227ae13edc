//! Checks, path by path, that `compose` reads exactly the keys that the schema passes on.
//!
//! The compiler finds a key that no code names. It misses a key that only `normalise`, `load` or a second table names, and a key
//! that is looked up in the wrong mapping. So this test records the lookups in the right examples, which contain every key.

use std::collections::BTreeSet;

use model::spec::Reading;

use super::examples::{examples, has_names};
use super::value;
use crate::compose::ComposeFile;
use crate::node::{LOOKUPS, Lookups, YamlNode};
use crate::normalise::normalise;
use crate::problem::Report;
use crate::schema::{FILE, KeyRule, Shape};

/// Paths of mappings, each with some of its keys.
type Exceptions = &'static [(&'static str, &'static str)];

/// Keys of the schema that `compose` does not look up.
const NOT_READ: Exceptions = &[
    // `load` reads these.
    ("", "name include"),
    (".include", "path project_directory env_file"),
    (".services", "extends profiles"),
    (".services.extends", "service file"),
    // The model gets these as they are, and refuses unknown ones.
    (".volumes", "max_pause standby backup"),
    (".volumes.standby", "copies interval failover max_loss verify"),
    (".volumes.backup", "to secret schedule verify timezone keep"),
    (".volumes.backup.keep", "last hourly daily weekly monthly yearly"),
    // The conversion refuses these.
    (
        ".services.build",
        "privileged entitlements no_cache_filter shm_size ulimits",
    ),
    (".services.build.ulimits", "soft hard"),
    // All versions of the format are read alike.
    ("", "version"),
];

/// Keys that no file can set here. The reader also serves another mapping, which has them.
const NOT_DECLARED: Exceptions = &[
    (".configs", "driver driver_opts generated"),
    (".services.configs", "variable"),
    (
        ".services.deploy.rollback_config",
        "canary canary_weight canary_judge",
    ),
    (".services.logins", "use"),
    (".services.post_start", "image"),
    (".services.pre_stop", "image"),
    (".services.readiness", "disable start_period assume_healthy"),
    (".services.startup", "disable start_period assume_healthy"),
];

/// Paths of keys, without names and indexes.
#[derive(Default)]
struct KeyPaths {
    declared: BTreeSet<String>,
    read: BTreeSet<String>,
}

impl KeyPaths {
    fn add(&mut self, node: &YamlNode, shape: &Shape, path: &str, lookups: &Lookups) {
        let here = lookups.iter().filter(|(asked, _)| std::ptr::eq(*asked, node));
        self.read.extend(here.map(|(_, key)| format!("{path}.{key}")));
        for item in node.items() {
            self.add(item, shape, path, lookups);
        }
        let keys = value(shape).1;
        if has_names(shape) {
            for entry in node.entries() {
                self.add(&entry.node, &Shape::Object(keys), path, lookups);
            }
            return;
        }
        for key in keys {
            if let KeyRule::Used(shape) = &key.rule {
                let path = format!("{path}.{}", key.name);
                if let Some(inner) = node.get(key.name) {
                    self.add(inner, shape, &path, lookups);
                }
                self.declared.insert(path);
            }
        }
    }
}

/// One line for each path that is no exception, and for each exception that is not needed.
fn mismatches(mut paths: BTreeSet<String>, exceptions: Exceptions, advice: &str) -> String {
    let mut lines = Vec::new();
    for (mapping, keys) in exceptions {
        for path in keys.split(' ').map(|key| format!("{mapping}.{key}")) {
            if !paths.remove(&path) {
                lines.push(format!("{path} needs no exception: remove it from this test\n"));
            }
        }
    }
    lines.extend(paths.iter().map(|path| format!("{path} {advice}\n")));
    lines.concat()
}

#[test]
fn every_used_key_is_read_and_every_read_key_is_used() {
    let mut paths = KeyPaths::default();
    for (_, tree) in examples().filter(|(kind, _)| *kind == "right") {
        let mut report = Report::new(Vec::new(), Reading::Compose);
        let tree = normalise(&tree, &FILE.shape, "", &mut report).unwrap();
        LOOKUPS.set(Some(Vec::new()));
        ComposeFile::read(&tree);
        paths.add(&tree, &FILE.shape, "", &LOOKUPS.take().unwrap());
    }
    // The code of services reads the other keys of a companion.
    paths
        .read
        .retain(|path| !path.starts_with(".services.companions.") || paths.declared.contains(path));
    let KeyPaths { declared, read } = &paths;
    let unread = mismatches(
        declared - read,
        NOT_READ,
        "has no effect: read it in src/compose/",
    );
    let unknown = mismatches(
        read - declared,
        NOT_DECLARED,
        "cannot be set: add it in src/schema/",
    );
    assert!(unread.is_empty() && unknown.is_empty(), "{unread}{unknown}");
}
