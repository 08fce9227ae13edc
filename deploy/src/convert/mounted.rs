//! Finds all mounts of a service: its own, and those that `volumes_from` takes from other services.

use std::collections::{BTreeMap, BTreeSet};

use model::spec::Reading;

use super::context::StackContext;
use crate::compose::{ComposeMount, ComposeMountKind, ComposeService};

/// Most services whose mounts one service gets, also through others. Each of them copies its mounts.
const SOURCES_MAX: usize = 64;

/// A mount of a service.
#[derive(Clone, Copy)]
pub(super) struct Mounted<'a> {
    pub mount: &'a ComposeMount,
    /// The service that lists the mount in its `volumes`.
    pub owner: &'a ComposeService,
    /// Index of the mount in that list.
    pub index: usize,
    pub read_only: bool,
}

impl Mounted<'_> {
    /// The keys that lead to the mount, for messages.
    pub(super) fn path(&self) -> String {
        format!("services.{}.volumes[{}]", self.owner.key, self.index)
    }
}

/// Splits `SERVICE[:ro|:rw]`.
pub(super) fn source_and_mode(text: &str) -> (&str, &str) {
    text.split_once(':').unwrap_or((text, "rw"))
}

/// The mounts of a service, without those of its key `tmpfs`.
pub(super) fn of_service<'a>(service: &'a ComposeService, stack: &mut StackContext<'a>) -> Vec<Mounted<'a>> {
    let mut all = Vec::new();
    collect(
        service,
        false,
        &mut BTreeSet::from([service.key.as_str()]),
        &mut all,
        stack,
    );
    all.retain(|m| match m.mount.kind {
        ComposeMountKind::Tmpfs { .. } => m.owner.key == service.key,
        ComposeMountKind::Scratch { .. } => m.owner.task == service.task,
        ComposeMountKind::Volume(_) | ComposeMountKind::Bind { .. } => true,
    });
    if stack.report.reading == Reading::Compose || !service.volumes_from.is_empty() {
        // The last mount at a target counts.
        let target = |m: &Mounted<'a>| m.mount.target.trim_end_matches('/');
        let last: BTreeMap<&str, usize> = all.iter().map(target).zip(0..).collect();
        let mut places = 0..;
        all.retain(|m| last.get(target(m)).copied() == places.next());
    }
    all
}

fn collect<'a>(
    service: &'a ComposeService,
    read_only: bool,
    seen: &mut BTreeSet<&'a str>,
    all: &mut Vec<Mounted<'a>>,
    stack: &mut StackContext<'a>,
) {
    for (i, entry) in service.volumes_from.iter().enumerate() {
        let (key, mode) = source_and_mode(&entry.value);
        let why = match stack.file.container_of(key) {
            None if key == "container" => {
                "cannot take the mounts of a container outside the project: declare its volumes with external: true".to_owned()
            }
            None => format!("undefined service \"{key}\""),
            Some(_) if !matches!(mode, "ro" | "rw") => format!("{}: write SERVICE, SERVICE:ro or SERVICE:rw", entry.value),
            Some(other) if other.volumes.is_empty() && other.volumes_from.is_empty() => format!(
                "the service {key} lists no volumes, and those of its image cannot be shared: write their paths into its key volumes"
            ),
            Some(_) if seen.len() > SOURCES_MAX => {
                format!("a service can take the mounts of at most {SOURCES_MAX} others: name the volumes in each service")
            }
            Some(other) => {
                if seen.insert(key) {
                    collect(other, read_only || mode == "ro", seen, all, stack);
                }
                continue;
            }
        };
        let path = format!("services.{}.volumes_from[{i}]", service.key);
        stack.report.problem(entry.at, &path, why);
    }
    all.extend(service.volumes.iter().enumerate().map(|(index, mount)| Mounted {
        mount,
        owner: service,
        index,
        read_only: read_only || mount.read_only,
    }));
}
