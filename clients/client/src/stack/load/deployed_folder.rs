//! Opens the folder of a stack's last deploy, with the options, texts and variables of that deploy.

use std::collections::BTreeMap;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use deploy::{Files, FolderEntry, ProjectNode, ReadError};
#[cfg(target_os = "linux")]
use files::open_project_path;
use model::spec::{Reading, StackOrigin, StackSource};

use super::machine::{Disk, Machine, read_error};
use super::project::ProjectOptions;
use crate::stack::frontend::StackError;

/// The disk without the streams that a deploy may have read. Their paths would now mean the streams of this process.
pub(crate) struct LastingFiles {
    /// The compose and env files as they were deployed. They hide those on the disk.
    texts: BTreeMap<PathBuf, String>,
    folder: PathBuf,
    /// The owner of the folder at the deploy; absent: no file of the disk is read.
    owner: Option<u32>,
}

impl LastingFiles {
    pub(crate) fn of(source: &StackSource) -> Self {
        Self {
            texts: BTreeMap::new(),
            folder: PathBuf::from(&source.folder),
            owner: source.trusted_owner,
        }
    }
}

/// Only Linux has nodes.
#[cfg(not(target_os = "linux"))]
fn open_project_path(_: &Path, _: u32, _: &Path) -> std::io::Result<std::fs::File> {
    Err(std::io::ErrorKind::Unsupported.into())
}

impl Files for LastingFiles {
    fn read(&self, path: &str, max: usize) -> Result<Vec<u8>, ReadError> {
        use std::os::unix::fs::FileTypeExt;
        if let Some(text) = self.texts.get(Path::new(path)) {
            return Ok(text.clone().into_bytes());
        }
        let is_pipe = std::fs::metadata(path).is_ok_and(|meta| meta.file_type().is_fifo());
        if is_pipe
            || ["/dev/fd", "/dev/stdin", "/proc"]
                .iter()
                .any(|own| Path::new(path).starts_with(own))
        {
            return Err(ReadError::Other("a stream cannot be read again".into()));
        }
        let owner = self
            .owner
            .ok_or_else(|| ReadError::Other("no administrator has named it".into()))?;
        let file = open_project_path(&self.folder, owner, Path::new(path)).map_err(read_error)?;
        Disk.read(&format!("/proc/self/fd/{}", file.as_raw_fd()), max)
    }

    fn list(&self, path: &str) -> Result<Vec<FolderEntry>, ReadError> {
        Disk.list(path)
    }

    fn entry(&self, path: &str) -> Result<FolderEntry, ReadError> {
        Disk.entry(path)
    }
}

/// Absent unless an administrator has deployed the stack on `node`, from a folder that still exists.
pub(crate) fn open(
    stack: &str,
    source: &StackSource,
    node: ProjectNode,
) -> Result<Option<(Machine, ProjectOptions)>, StackError> {
    let is_here = matches!(source.origin, StackOrigin::Node { id, .. } if node == ProjectNode::Local(id));
    let (Some(owner), folder) = (source.trusted_owner.filter(|_| is_here), &source.folder) else {
        return Ok(None);
    };
    match Disk.entry(folder) {
        Ok(found) if found.uid == owner => {}
        // Any user can make a deleted folder below /tmp again.
        Ok(_) => {
            return Err(StackError::Refused(format!(
                "{folder} has another owner than at the deploy"
            )));
        }
        Err(ReadError::Missing) => return Ok(None),
        Err(error) => return Err(StackError::Refused(format!("{folder}: {error}"))),
    }
    // The source lacks the variables of secrets. No copy has their values.
    let omitted = source
        .omitted
        .iter()
        .map(|name| (name.clone(), "omitted".to_owned()));
    let texts = source
        .files
        .iter()
        .map(|(path, text)| (Path::new(folder).join(path), text.clone()));
    let machine = Machine {
        origin: source.origin.clone(),
        folder: folder.clone(),
        home: source.home.clone(),
        vars: omitted.chain(source.variables.clone()).collect(),
        files: Box::new(LastingFiles {
            texts: texts.collect(),
            ..LastingFiles::of(source)
        }),
        renderer: None,
    };
    let options = ProjectOptions {
        reading: Reading::Compose,
        ..ProjectOptions::of_source(stack, source)
    };
    Ok(Some((machine, options)))
}

#[cfg(test)]
mod tests {
    use model::NodeId;

    use super::*;

    fn files_in(folder: &str) -> LastingFiles {
        LastingFiles::of(&StackSource {
            folder: folder.into(),
            trusted_owner: Some(Disk.entry(folder).unwrap().uid),
            ..StackSource::default()
        })
    }

    #[test]
    fn no_link_of_another_user_leads_to_the_folder_or_out_of_it() {
        use std::os::unix::fs::PermissionsExt;
        let above = tempfile::tempdir().unwrap();
        let real = above.path().canonicalize().unwrap();
        std::fs::set_permissions(&real, std::fs::Permissions::from_mode(0o770)).unwrap();
        let at = |path: &str| real.join(path).display().to_string();
        std::fs::create_dir(at("shop")).unwrap();
        for (link, file, is_read) in [
            ("shop/in", "shop/own", true),
            ("shop/out", "other", false),
            ("beside", "other", false),
        ] {
            std::fs::write(at(file), "1").unwrap();
            std::os::unix::fs::symlink(at(file), at(link)).unwrap();
            assert!(files_in(&at("shop")).read(&at(file), 1).is_ok(), "{file}");
            assert_eq!(
                files_in(&at("shop")).read(&at(link), 1).is_ok(),
                is_read,
                "{link}"
            );
        }
        std::os::unix::fs::symlink("shop", at("swapped")).unwrap();
        assert!(files_in(&at("swapped")).read(&at("swapped/own"), 1).is_err());
    }

    #[test]
    fn only_the_folder_of_an_administrator_on_this_node_opens() {
        let (here, owner) = (ProjectNode::Local(NodeId(1)), Disk.entry("/").unwrap().uid);
        for (node, folder, trusted_owner, opens) in [
            (here, "/", Some(owner), Some(true)),
            (here, "/", None, Some(false)),
            (here, "/", Some(owner + 1), None),
            (here, "/no such folder", Some(owner), Some(false)),
            (ProjectNode::Local(NodeId(2)), "/", Some(owner), Some(false)),
            (ProjectNode::Remote, "/", Some(owner), Some(false)),
        ] {
            let origin = StackOrigin::Node {
                id: NodeId(1),
                host: "h1".into(),
            };
            let source = StackSource {
                origin,
                folder: folder.into(),
                trusted_owner,
                ..StackSource::default()
            };
            assert_eq!(
                open("shop", &source, node).ok().map(|found| found.is_some()),
                opens,
                "{source:?}"
            );
        }
        assert!(files_in("/").read("/dev/stdin", 1).is_err());
    }
}
