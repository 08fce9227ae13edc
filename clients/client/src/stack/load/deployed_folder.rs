//! Opens the folder of a stack's last deploy, with the options, texts and variables of that deploy.

use std::collections::BTreeMap;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use deploy::{Files, FolderEntry, ProjectNode, ReadError};
use model::spec::{Reading, StackOrigin, StackSource};

use super::machine::{Disk, Machine, read_error};
use super::project::ProjectOptions;
use crate::stack::frontend::StackError;

/// The disk without the streams that a deploy may have read. Their paths would now mean the streams of this process.
pub(crate) struct LastingFiles {
    /// The compose and env files as they were deployed. They hide those on the disk.
    texts: BTreeMap<PathBuf, String>,
    folder: PathBuf,
}

impl LastingFiles {
    pub(crate) fn of(folder: &str) -> Self {
        Self {
            texts: BTreeMap::new(),
            folder: folder.into(),
        }
    }

    /// Root reads for the owner of the folder, so no link may lead out of it. The check is of the open file, which nobody can swap.
    fn read_inside(&self, path: &str, max: usize) -> Result<Vec<u8>, ReadError> {
        let file = std::fs::File::open(path).map_err(read_error)?;
        let opened = format!("/proc/self/fd/{}", file.as_raw_fd());
        let real = std::fs::read_link(&opened).map_err(read_error)?;
        if !real.starts_with(self.folder.canonicalize().map_err(read_error)?) {
            return Err(ReadError::Other(
                "a link leads out of the project: run `rswarm compose restart` in its folder".into(),
            ));
        }
        Disk.read(&opened, max)
    }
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
        if Path::new(path)
            .strip_prefix(&self.folder)
            .is_ok_and(|inner| !inner.starts_with(".."))
        {
            return self.read_inside(path, max);
        }
        Disk.read(path, max)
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
            folder: folder.into(),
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

    #[test]
    fn no_link_leads_out_of_the_folder() {
        let above = tempfile::tempdir().unwrap();
        let at = |path: &str| above.path().join(path).display().to_string();
        std::fs::create_dir(at("shop")).unwrap();
        for (link, file, is_read) in [("shop/in", "shop/own", true), ("shop/out", "other", false)] {
            std::fs::write(at(file), "1").unwrap();
            std::os::unix::fs::symlink(at(file), at(link)).unwrap();
            assert_eq!(LastingFiles::of(&at("shop")).read(&at(link), 1).is_ok(), is_read);
        }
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
        assert!(LastingFiles::of("/").read("/dev/stdin", 1).is_err());
    }
}
