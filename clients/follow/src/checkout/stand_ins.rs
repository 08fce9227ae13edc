//! Refuses manifests that `helm` or `kubectl` has made from the bytes that Git stores in place of a file.

use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use client::stack::StackError;
use deploy::ReadError;
use image::IgnoreRules;

use super::{Checkout, refusal};

/// A kind of bytes that stand in a repository for the real content of a file.
pub(super) struct StoredStandIn {
    /// The first bytes of each such file.
    start: &'static str,
    /// A part of them that no quoting or folding of YAML changes.
    word: &'static str,
    why: &'static str,
}

pub(super) const LFS_POINTER: StoredStandIn = StoredStandIn {
    start: "version https://git-lfs.github.com/spec/",
    word: "git-lfs.github.com/spec/",
    why: "is in Git LFS, which is not fetched: commit the file itself, or use an image",
};
pub(super) const GIT_CRYPT: StoredStandIn = StoredStandIn {
    start: "\0GITCRYPT\0",
    word: "GITCRYPT",
    why: "is encrypted with git-crypt, which the cluster cannot decrypt: encrypt it with SOPS",
};

impl StoredStandIn {
    /// Refuses a file that begins with these `bytes`, if it is of this kind.
    pub(super) fn check(&self, path: &Path, bytes: &[u8]) -> Result<(), ReadError> {
        if bytes.starts_with(self.start.as_bytes()) {
            return Err(refusal(path, self.why));
        }
        Ok(())
    }

    /// Whether a text has such a file, as it is or at any position in Base64.
    fn shows_in(&self, text: &str) -> bool {
        let encoded = |skipped: usize| {
            let (groups, _) = self.start.as_bytes()[skipped..].as_chunks::<3>();
            STANDARD.encode(groups.as_flattened())
        };
        text.contains(self.word) || (0..3).any(|skipped| text.contains(&encoded(skipped)))
    }
}

impl Checkout {
    /// Judges the result of a program that has rendered the folder `path`. A file that has no effect on it does not count.
    pub(super) fn check_rendered(
        &self,
        path: &str,
        result: Result<Vec<u8>, StackError>,
    ) -> Result<Vec<u8>, StackError> {
        let folder = self.resolve(path).unwrap_or_default();
        let refused = |why: ReadError| StackError::Refused(why.to_string());
        // Helm takes an empty folder for one without templates.
        if self.on_disk(&folder).join("Chart.yaml").exists() {
            let parts = ["charts", "templates", "crds"].map(|part| folder.join(part));
            let is_part = |inner: &&PathBuf| parts.iter().any(|part| inner.starts_with(part));
            let mut missing = self.submodules.iter().filter(is_part);
            missing
                .try_for_each(|inner| self.refuse_submodule(inner))
                .map_err(refused)?;
        }
        match result {
            Ok(output) => {
                let text = String::from_utf8_lossy(&output);
                for kind in [LFS_POINTER, GIT_CRYPT]
                    .iter()
                    .filter(|kind| kind.shows_in(&text))
                {
                    if let Some((_, why)) = self.stand_ins(kind, &folder).map_err(refused)?.first() {
                        return Err(StackError::Refused(format!(
                            "the manifests contain a file that the cluster cannot read, such as this one: {why}"
                        )));
                    }
                }
                Ok(output)
            }
            Err(error) => {
                let mut suspects = self.stand_ins(&LFS_POINTER, &folder).map_err(refused)?;
                suspects.extend(self.stand_ins(&GIT_CRYPT, &folder).map_err(refused)?);
                let empty = |inner: &PathBuf| Some((inner.clone(), self.refuse_submodule(inner).err()?));
                suspects.extend(self.submodules.iter().filter_map(empty));
                let text = error.to_string();
                let is_named = |inner: &Path| {
                    inner
                        .file_name()
                        .is_some_and(|name| text.contains(&*name.to_string_lossy()))
                };
                Err(match suspects.iter().find(|(inner, _)| is_named(inner)) {
                    Some((_, why)) => StackError::Refused(format!("{text}\n{why}")),
                    None => error,
                })
            }
        }
    }

    /// The files of one kind with their refusals, first those in `folder`. A kustomization may read any folder.
    fn stand_ins(&self, kind: &StoredStandIn, folder: &Path) -> Result<Vec<(PathBuf, ReadError)>, ReadError> {
        let mut found = Vec::new();
        client::build_context::walk(self.folder.path(), &IgnoreRules::default(), |real, name| {
            if fs::symlink_metadata(real)?.is_file() {
                let (inner, mut start) = (Path::new(name), Vec::new());
                File::open(real)?
                    .take(kind.start.len() as u64)
                    .read_to_end(&mut start)?;
                found.extend(kind.check(inner, &start).err().map(|why| (inner.to_owned(), why)));
            }
            Ok(())
        })
        .map_err(|e| self.read_error(e))?;
        found.sort_by_key(|(inner, _)| !inner.starts_with(folder));
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkout::ROOT;
    use crate::checkout::tests::checkout;

    #[test]
    fn a_rendering_is_refused_only_for_the_files_that_reach_it() {
        let (_around, files) = checkout();
        let pointer = "version https://git-lfs.github.com/spec/v1\n";
        let encoded = |before: &str| STANDARD.encode(format!("{before}\0GITCRYPT\0abc"));
        for (result, wanted) in [
            (Ok("data: {page: one}".to_owned()), ""),
            (Ok(format!("film: |\n  {pointer}")), "big/film is in Git LFS"),
            (Ok(STANDARD.encode(pointer)), "big/film is in Git LFS"),
            (Ok(r#"key: "\x00GITCRYPT\x00abc""#.into()), "locked is encrypted"),
            (Ok(encoded("")), "locked is encrypted"),
            (Ok(encoded("a")), "locked is encrypted"),
            (Ok(encoded("a=")), "locked is encrypted"),
            (Err("cannot parse ../locked"), "locked is encrypted"),
            (Err("no kustomization in ../lib/module"), "is a submodule"),
        ] {
            let given = result.clone().map(String::into_bytes);
            let judged = files.check_rendered(
                "/repository/web",
                given.map_err(|why| StackError::Refused(why.into())),
            );
            let said = judged.err().map(|why| why.to_string()).unwrap_or_default();
            assert!(
                said.contains(wanted) && said.is_empty() == wanted.is_empty(),
                "{result:?}: {said}"
            );
        }
        fs::remove_file(files.on_disk(Path::new("big/film"))).unwrap();
        assert!(files.check_rendered(ROOT, Ok(pointer.into())).is_ok());
    }

    #[test]
    fn a_chart_needs_the_submodules_among_its_templates() {
        for (submodule, is_refused) in [("charts/db", true), ("templates", true), ("docs/theme", false)] {
            let folder = tempfile::tempdir().unwrap();
            fs::write(folder.path().join("Chart.yaml"), "").unwrap();
            let judged = Checkout::new(folder, vec![submodule.into()]).check_rendered(ROOT, Ok(Vec::new()));
            assert_eq!(judged.is_err(), is_refused, "{submodule}");
        }
    }
}
