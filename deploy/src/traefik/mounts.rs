//! Finds the files in Traefik's container on the user's machine.

use crate::files::{EntryKind, Files, ReadError, Source, read_source};
use crate::node::YamlNode;
use crate::paths::absolute;

/// Most configuration files and folders below one path.
const ENTRIES_MAX: usize = 256;

/// The merged files of a stack, and the absolute folder in which their paths begin.
#[derive(Clone, Copy)]
pub(crate) struct StackTree<'a> {
    pub tree: &'a YamlNode,
    pub folder: &'a str,
}

/// The origin of a volume, config or secret.
enum MountOrigin {
    Local(String),
    Inline(String),
    /// The content is on a node or in the cluster.
    Elsewhere,
}

/// The mounts of one service.
pub(super) struct ContainerFiles<'a> {
    /// With their targets.
    mounts: Vec<(String, MountOrigin)>,
    files: &'a dyn Files,
}

/// The rest of a path that is `outer` or lies below it.
pub(super) fn below<'a>(path: &'a str, outer: &str) -> Option<&'a str> {
    let rest = path.strip_prefix(outer);
    rest.filter(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn is_configuration(path: &str) -> bool {
    matches!(path.rsplit_once('.'), Some((_, "yml" | "yaml" | "toml")))
}

/// Reads a file, or the configuration files below a folder.
pub(crate) fn configuration_files(files: &dyn Files, path: &str) -> Result<Vec<Source>, ReadError> {
    let (mut all, mut open, mut count) = (Vec::new(), vec![path.to_owned()], 0);
    while let Some(path) = open.pop() {
        count += 1;
        if count > ENTRIES_MAX {
            return Err(ReadError::Other(format!(
                "it has more than {ENTRIES_MAX} files and folders"
            )));
        }
        let Ok(mut entries) = files.list(&path) else {
            all.push(read_source(files, &path)?);
            continue;
        };
        entries.retain(|entry| entry.kind == EntryKind::Folder || is_configuration(&entry.name));
        open.extend(entries.iter().map(|entry| format!("{path}/{}", entry.name)));
    }
    all.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(all)
}

impl<'a> ContainerFiles<'a> {
    pub(super) fn of(service: &YamlNode, stack: StackTree<'_>, files: &'a dyn Files) -> Self {
        let local = |path: &str| MountOrigin::Local(absolute(path, stack.folder, ""));
        let mut mounts = Vec::new();
        for mount in service.items_of("volumes") {
            let source = mount.text_of("source").unwrap_or_default();
            // Any other absolute path belongs to a node, where the file may differ from the one here.
            let is_near = !source.starts_with(['/', '~']) || below(source, stack.folder).is_some();
            let is_local = is_near && mount.text_of("type") == Some("bind");
            let origin = if is_local {
                local(source)
            } else {
                MountOrigin::Elsewhere
            };
            mounts.push((
                absolute(mount.text_of("target").unwrap_or_default(), "/", ""),
                origin,
            ));
        }
        for (kind, folder) in [("configs", "/"), ("secrets", "/run/secrets")] {
            for mount in service.items_of(kind) {
                let source = mount.text_of("source").unwrap_or_default();
                let declared = stack.tree.get(kind).and_then(|all| all.get(source));
                let origin = match declared.map(|node| (node.text_of("file"), node.text_of("content"))) {
                    Some((Some(path), _)) if !path.starts_with('~') => local(path),
                    Some((_, Some(text))) => MountOrigin::Inline(text.to_owned()),
                    _ => MountOrigin::Elsewhere,
                };
                mounts.push((
                    absolute(mount.text_of("target").unwrap_or(source), folder, ""),
                    origin,
                ));
            }
        }
        Self { mounts, files }
    }

    /// The configuration files at or below a path of the container; `None` if no mount has the path.
    pub(super) fn read(&self, path: &str) -> Result<Option<Vec<Source>>, String> {
        let path = absolute(path, "/", "");
        let mut places: Vec<(&str, &MountOrigin, &str)> = Vec::new();
        let above = self
            .mounts
            .iter()
            .filter(|(target, _)| below(&path, target).is_some());
        if let Some((target, origin)) = above.max_by_key(|(target, _)| target.len()) {
            places.push((target.as_str(), origin, &path[target.len()..]));
        }
        for (target, origin) in &self.mounts {
            let is_read = |rest: &str| is_configuration(rest) || !rest.contains('.') || rest.ends_with(".d");
            if *target != path && below(target, &path).is_some_and(is_read) {
                places.push((target.as_str(), origin, ""));
            }
        }
        let mut all: Option<Vec<Source>> = None;
        for (target, origin, rest) in places {
            let found = match origin {
                MountOrigin::Elsewhere => {
                    return Err(format!("{target} is not mounted from beside the stack file"));
                }
                MountOrigin::Inline(text) => vec![Source {
                    name: target.to_owned(),
                    text: text.clone(),
                }],
                MountOrigin::Local(source) => {
                    match configuration_files(self.files, &format!("{source}{rest}")) {
                        Ok(found) => found,
                        Err(ReadError::Missing) if !rest.is_empty() && self.files.list(source).is_ok() => {
                            continue;
                        }
                        Err(why) => return Err(format!("read {source}{rest}: {why}")),
                    }
                }
            };
            all.get_or_insert_default().extend(found);
        }
        Ok(all)
    }
}
