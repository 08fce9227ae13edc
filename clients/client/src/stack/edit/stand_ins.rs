//! The files of a source, with stand-ins for those that only the project's folder has: secrets, configs and Dockerfiles.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use deploy::{EntryKind, Files, FolderEntry, ReadError};
use model::object::Object;
use model::spec::{MountKind, PROJECT_FILE_LABEL, StackSource};

/// Each stand-in contains this word. No spec with it is deployed.
pub(super) const STAND_IN: &str = "RSWARM_UNKNOWN_CONTENT";
const UNKNOWN: &str = "the cluster does not keep this file: put the content into the stack file or into a variable, or deploy with the command line";

/// The paths that have a stand-in.
pub(super) type StandIns = Arc<Mutex<BTreeSet<String>>>;

pub(super) struct SourceFiles {
    texts: BTreeMap<PathBuf, String>,
    /// The files and folders that have travelled to the nodes.
    entries: BTreeMap<PathBuf, FolderEntry>,
    stand_ins: StandIns,
    /// Whether each path gets a stand-in. That holds for the opened texts, which a deploy has read before.
    invents: bool,
}

impl SourceFiles {
    pub(super) fn new(source: &StackSource, live: &[Object], stand_ins: StandIns, invents: bool) -> Self {
        let folder = Path::new(&source.folder);
        // An omitted env file sets a variable of its own, which shows the services that get or lose the file.
        let omitted = source
            .omitted
            .iter()
            .enumerate()
            .map(|(number, path)| (path.clone(), format!("{STAND_IN}_{number}=1\n")));
        let texts = omitted
            .chain(source.files.clone())
            .map(|(path, text)| (folder.join(path), text));
        Self {
            texts: texts.collect(),
            entries: travelled(folder, live),
            stand_ins,
            invents,
        }
    }
}

/// Finds the files that have travelled by their labels, and their folders by the mounts that hold them.
fn travelled(folder: &Path, live: &[Object]) -> BTreeMap<PathBuf, FolderEntry> {
    let labelled = live.iter().filter_map(|o| {
        Some((
            o.name(),
            folder.join(o.heading()?.labels.get(PROJECT_FILE_LABEL)?),
        ))
    });
    let paths = BTreeMap::from_iter(labelled);
    let mut entries = BTreeMap::new();
    let mut add = |path: &Path, kind: EntryKind, [mode, uid, gid]: [u32; 3]| {
        let name = path
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        entries.insert(
            path.to_owned(),
            FolderEntry {
                name,
                kind,
                mode,
                uid,
                gid,
            },
        );
    };
    for object in live {
        let Object::Service(service) = object else {
            continue;
        };
        for container in service.spec.task.containers() {
            let secrets = container.secrets.iter().map(|s| (&s.name, &s.target));
            for (name, target) in secrets.chain(container.configs.iter().map(|c| (&c.name, &c.target))) {
                let Some(path) = paths.get(name.as_str()) else {
                    continue;
                };
                add(path, EntryKind::File, [target.mode, target.uid, target.gid]);
                for mount in container.mounts.iter().filter(|mount| mount.read_only) {
                    if let MountKind::Tmpfs(tmpfs) = &mount.kind
                        && let Ok(inner) = Path::new(&target.name).strip_prefix(&mount.target)
                    {
                        for above in path.ancestors().skip(1).take(inner.iter().count()) {
                            add(
                                above,
                                EntryKind::Folder,
                                [tmpfs.mode.unwrap_or_default(), tmpfs.uid, tmpfs.gid],
                            );
                        }
                    }
                }
            }
        }
    }
    entries
}

impl Files for SourceFiles {
    fn read(&self, path: &str, max: usize) -> Result<Vec<u8>, ReadError> {
        let mut known = self.stand_ins.lock().unwrap_or_else(PoisonError::into_inner);
        known.extend(self.invents.then(|| path.to_owned()));
        match self.texts.get(Path::new(path)) {
            Some(text) if text.len() > max => Err(ReadError::TooLarge(max)),
            Some(text) => Ok(text.clone().into_bytes()),
            None if !known.contains(path) => Err(ReadError::Other(UNKNOWN.into())),
            // A build looks for its folder in this way.
            None if max == 0 => Err(ReadError::IsFolder),
            None => Ok(format!("# {STAND_IN} {path:?}\n").into_bytes()),
        }
    }

    fn list(&self, path: &str) -> Result<Vec<FolderEntry>, ReadError> {
        let inside = self
            .entries
            .iter()
            .filter(|(other, _)| other.parent() == Some(Path::new(path)));
        Ok(inside.map(|(_, entry)| entry.clone()).collect())
    }

    fn entry(&self, path: &str) -> Result<FolderEntry, ReadError> {
        self.entries
            .get(Path::new(path))
            .cloned()
            .ok_or_else(|| ReadError::Other(UNKNOWN.into()))
    }
}
