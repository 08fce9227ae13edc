//! Keeps `/etc/resolv.conf` of containers in the network of the host equal to the file of the host.
//!
//! These containers ask the name servers of the host directly. The first line of a copy marks it, so a file that a user mounted or
//! replaced is left alone, and a restarted daemon needs no record.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::Path;

use runtime::{ContainerState, Runtime};
use rustix::fs::{Mode, OFlags, ResolveFlags};

use super::resolvers::HOST;

/// The first line of each copy.
const MARK: &str =
    "# rswarm keeps this file equal to that of the host. Remove this line to keep your own changes.\n";
/// Maximum number of bytes that are read from the file of a container, which can make it as large as it likes.
const READ_MAX: u64 = 64 << 10;

/// The present content for the file of a container.
pub(super) fn content() -> String {
    marked(&fs::read_to_string(HOST).unwrap_or_default())
}

fn marked(text: &str) -> String {
    format!("{MARK}{}", text.strip_prefix(MARK).unwrap_or(text))
}

/// Writes `content` to the copies of all running containers. Does nothing while the host's file is missing or empty, as during its
/// replacement.
pub(super) fn update_all(runtime: &Runtime, content: &str) {
    if content == MARK {
        return;
    }
    for container in runtime.list() {
        if let ContainerState::Running { pid } = container.state
            && let Err(error) = update(Path::new(&format!("/proc/{pid}/root")), content)
        {
            // The container may have ended, or has a read-only file of its own.
            tracing::debug!(%error, container = container.id, "cannot update {HOST} of a container");
        }
    }
}

/// Writes `content` to the file below `root`, if that file is a copy.
fn update(root: &Path, content: &str) -> io::Result<()> {
    // Links of the container must not lead to files of the host, and a device or a pipe must not be opened.
    let (flags, inside) = (
        OFlags::PATH | OFlags::CLOEXEC,
        ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS,
    );
    let found = File::from(files::open_confined(
        File::open(root)?,
        HOST,
        flags,
        Mode::empty(),
        inside,
    )?);
    let facts = found.metadata()?;
    // Files of /proc have no size, and a read of some of them never ends.
    if !facts.is_file() || facts.len() == 0 {
        return Ok(());
    }
    let path = format!("/proc/self/fd/{}", found.as_raw_fd());
    let mut old = Vec::new();
    File::open(&path)?.take(READ_MAX).read_to_end(&mut old)?;
    if !old.starts_with(MARK.as_bytes()) || old == content.as_bytes() {
        return Ok(());
    }
    // The file is a mount point, so it cannot be replaced. It is never empty for a reader.
    let file = File::options().write(true).open(&path)?;
    file.write_all_at(content.as_bytes(), 0)?;
    file.set_len(content.len() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_copy_inside_the_container_follows_the_host() {
        let (old, new) = (
            marked("nameserver 192.0.2.153\n"),
            marked("nameserver 192.0.2.54\n"),
        );
        let root = tempfile::tempdir().unwrap();
        let file = root.path().join("etc/resolv.conf");
        fs::create_dir(root.path().join("etc")).unwrap();
        let own = "nameserver 192.0.2.9\n";
        for (before, after) in [(old.as_str(), new.as_str()), (own, own)] {
            fs::write(&file, before).unwrap();
            update(root.path(), &new).unwrap();
            assert_eq!(fs::read_to_string(&file).unwrap(), after);
        }
        let outside = tempfile::NamedTempFile::new().unwrap();
        fs::write(&outside, &old).unwrap();
        fs::remove_file(&file).unwrap();
        std::os::unix::fs::symlink(&outside, &file).unwrap();
        assert!(update(root.path(), &new).is_err());
        assert_eq!(fs::read_to_string(&outside).unwrap(), old);
    }
}
