//! Opens a path whose resolution the kernel confines to a folder.

use std::os::fd::{AsFd, OwnedFd};

use rustix::fs::{Mode, OFlags, ResolveFlags};
use rustix::io::Errno;

/// An attempt takes microseconds. The bound keeps a program that renames without a pause from holding the caller for ever.
const ATTEMPTS_MAX: u32 = 100_000;

/// Calls openat2(2). The kernel refuses to resolve `..` while anything on the host is renamed or mounted, so such a call is repeated.
///
/// # Errors
/// The error of the operating system. It is `EAGAIN` if all attempts were disturbed.
pub fn open_confined(
    folder: impl AsFd,
    path: impl rustix::path::Arg,
    flags: OFlags,
    mode: Mode,
    resolve: ResolveFlags,
) -> Result<OwnedFd, Errno> {
    path.into_with_c_str(|path| {
        #[expect(clippy::disallowed_methods, reason = "this is the one caller")]
        let attempt = |_| rustix::fs::openat2(&folder, path, flags, mode, resolve);
        (0..ATTEMPTS_MAX)
            .map(attempt)
            .find(|opened| !matches!(opened, Err(Errno::AGAIN)))
            .unwrap_or(Err(Errno::AGAIN))
    })
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};

    use super::*;

    #[test]
    fn a_path_with_a_parent_opens_while_other_files_are_renamed() {
        let folder = tempfile::tempdir().unwrap();
        let [inner, one, other] = ["inner", "one", "other"].map(|name| folder.path().join(name));
        fs::create_dir(inner).unwrap();
        fs::write(&one, "").unwrap();
        let renames = std::thread::spawn(move || {
            for _ in 0..5_000 {
                fs::rename(&one, &other).unwrap();
                fs::rename(&other, &one).unwrap();
            }
        });
        let root = File::open(folder.path()).unwrap();
        while !renames.is_finished() {
            open_confined(
                &root,
                "inner/../inner",
                OFlags::PATH,
                Mode::empty(),
                ResolveFlags::IN_ROOT,
            )
            .unwrap();
        }
        renames.join().unwrap();
    }
}
