//! Reads the files of a project that travel to the nodes as configs and secrets, and mounts them in place of a bind.

use std::collections::BTreeMap;

use model::spec::{
    CONFIG_MAX, ConfigRef, ContainerSpec, FileSpec, FileTarget, Labels, Mount, MountKind, PROJECT_FILE_LABEL,
    SecretRef, StackSpec, TmpfsMount, is_private_copy,
};
use model::{ConfigId, SecretId};

use super::context::StackContext;
use crate::{EntryKind, FolderEntry, ReadError};

/// Most bytes of one mount.
const MOUNT_BYTES_MAX: usize = CONFIG_MAX;
/// Most files and folders of one mount. Each file is an object in the cluster and a mount in each container.
const MOUNT_ENTRIES_MAX: usize = model::object::COPIED_ENTRIES_MAX;
/// Most bytes of all mounts. The request with the whole stack must fit into one message of 4 MiB.
const STACK_BYTES_MAX: usize = 2 << 20;
/// Most files of all mounts.
const STACK_FILES_MAX: usize = 500;

/// A file that travels.
struct ProjectFile {
    /// Its name in the cluster.
    name: String,
    /// Its path below the source of the mount, with a leading slash; empty for the source itself.
    inner: String,
    entry: FolderEntry,
    is_secret: bool,
}

/// The source of a mount that travels.
pub(super) struct Parcel {
    source: FolderEntry,
    files: Vec<ProjectFile>,
}

/// The files of a stack that travel.
#[derive(Default)]
pub(super) struct Luggage {
    /// For each source that was read: its files, or why it stays.
    parcels: BTreeMap<String, Result<Parcel, String>>,
    /// For each name in the cluster: the path in the project, whether it is a secret, and the content.
    contents: BTreeMap<String, (String, bool, Vec<u8>)>,
    bytes: usize,
}

impl Luggage {
    /// The files at an absolute path. The error says why they cannot travel.
    pub(super) fn pack(&mut self, source: &str, stack: &StackContext<'_>) -> Result<&Parcel, String> {
        let parcel = match self.parcels.remove(source) {
            Some(known) => known,
            None => self.read(source, stack),
        };
        let parcel = self.parcels.entry(source.to_owned()).or_insert(parcel);
        parcel.as_ref().map_err(String::clone)
    }

    fn read(&mut self, source: &str, stack: &StackContext<'_>) -> Result<Parcel, String> {
        let root = (stack.environment.files.entry(source)).map_err(|e| unreadable(source, &e))?;
        let found = walk(source, root.clone(), stack)?;
        let bytes: usize = found.iter().map(|(.., data)| data.len()).sum();
        if self.bytes + bytes > STACK_BYTES_MAX || self.contents.len() + found.len() > STACK_FILES_MAX {
            return Err(format!(
                "at most {STACK_FILES_MAX} files with {} MiB are copied to the nodes for one stack",
                STACK_BYTES_MAX >> 20
            ));
        }
        self.bytes += bytes;
        let file = |(inner, entry, data): (String, FolderEntry, Vec<u8>)| {
            let path = format!("{source}{inner}");
            let path = stack.in_project(&path);
            let name = stack.derived_name(path);
            let is_secret = is_private_copy(entry.mode, &data);
            self.contents
                .insert(name.clone(), (path.to_owned(), is_secret, data));
            ProjectFile {
                name,
                inner,
                entry,
                is_secret,
            }
        };
        Ok(Parcel {
            source: root,
            files: found.into_iter().map(file).collect(),
        })
    }

    /// Adds the files to the stack.
    pub(super) fn store(self, spec: &mut StackSpec, stack: &StackContext<'_>) {
        for (name, (path, is_secret, data)) in self.contents {
            let labels = stack.labels(&Labels::from([(PROJECT_FILE_LABEL.to_owned(), path)]));
            if is_secret {
                spec.secrets.push(FileSpec {
                    name,
                    labels,
                    data,
                    ..FileSpec::default()
                });
            } else {
                spec.configs.push(FileSpec {
                    name,
                    labels,
                    data,
                    ..FileSpec::default()
                });
            }
        }
    }
}

fn unreadable(path: &str, error: &ReadError) -> String {
    format!("{path}: {error}")
}

/// All files at a path, each with its path below it and its content.
fn walk(
    source: &str,
    root: FolderEntry,
    stack: &StackContext<'_>,
) -> Result<Vec<(String, FolderEntry, Vec<u8>)>, String> {
    let files = stack.environment.files;
    let (mut todo, mut found) = (vec![(String::new(), root)], Vec::new());
    let (mut entries, mut bytes_left) = (0, MOUNT_BYTES_MAX);
    while let Some((inner, entry)) = todo.pop() {
        let path = format!("{source}{inner}");
        match entry.kind {
            EntryKind::Other => return Err(format!("{path} is a link, a socket or a device")),
            EntryKind::File => {
                let data = files.read(&path, bytes_left).map_err(|e| {
                    if matches!(e, ReadError::TooLarge(_)) {
                        return "it has more than 1 MB".to_owned();
                    }
                    unreadable(&path, &e)
                })?;
                bytes_left = bytes_left.saturating_sub(data.len());
                found.push((inner, entry, data));
            }
            EntryKind::Folder => {
                let inside = files.list(&path).map_err(|e| unreadable(&path, &e))?;
                entries += inside.len();
                if inside.is_empty() {
                    return Err(format!("{path} is an empty folder"));
                }
                if entries > MOUNT_ENTRIES_MAX {
                    return Err(format!("it has more than {MOUNT_ENTRIES_MAX} files and folders"));
                }
                todo.extend(
                    inside
                        .into_iter()
                        .map(|entry| (format!("{inner}/{}", entry.name), entry)),
                );
            }
        }
    }
    found.sort_by(|a, b| a.0.cmp(&b.0));
    Ok(found)
}

impl Parcel {
    /// Gives a container the files at `target`. For a folder it returns the mount that hides the files of the image there.
    pub(super) fn unpack(&self, target: &str, container: &mut ContainerSpec) -> Option<Mount> {
        for file in &self.files {
            let name = file.name.clone();
            let target = FileTarget {
                name: format!("{}{}", target.trim_end_matches('/'), file.inner),
                uid: file.entry.uid,
                gid: file.entry.gid,
                mode: file.entry.mode,
            };
            if file.is_secret {
                container.secrets.push(SecretRef {
                    id: SecretId::NIL,
                    name,
                    target,
                    variable: String::new(),
                });
            } else {
                container.configs.push(ConfigRef {
                    id: ConfigId::NIL,
                    name,
                    target,
                });
            }
        }
        (self.source.kind == EntryKind::Folder).then(|| Mount {
            kind: MountKind::Tmpfs(TmpfsMount {
                mode: Some(self.source.mode),
                uid: self.source.uid,
                gid: self.source.gid,
                ..TmpfsMount::default()
            }),
            target: target.to_owned(),
            read_only: true,
        })
    }
}
