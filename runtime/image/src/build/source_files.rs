//! Finds the files that a `COPY` instruction copies, with their metadata.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{FileType, OFlags, Stat};

use image_spec::{IgnoreRules, RuleMatches};
use wildcards::Pattern;

use crate::digest::Sha256;
use crate::layer::file_tree::{self, FileTree, kind};
use crate::store::build_contexts::ContextDigests;

/// Maximum number of files that one `COPY` step copies.
const FILES_MAX: usize = 2_000_000;

/// A file or folder that a `COPY` step copies.
#[derive(Debug, Clone)]
pub(crate) struct SourceEntry {
    /// Path relative to the source path in the Dockerfile; empty for the source itself.
    pub(crate) path: PathBuf,
    /// Path from the root of the build context, stage or image.
    pub(crate) from: PathBuf,
    pub(crate) stat: Stat,
    /// Extended attributes that the copy gets too, such as the capabilities of a program.
    pub(crate) attributes: Vec<(String, Vec<u8>)>,
}

/// A file or folder that a source path of a `COPY` instruction matches. Of a folder, only the content is copied.
#[derive(Debug, Clone)]
pub(crate) struct FoundSource {
    /// Name that a copied file gets in the target folder.
    pub(crate) name: OsString,
    pub(crate) folder: bool,
    /// The source itself, and all files below it. Each folder comes before its content.
    pub(crate) entries: Vec<SourceEntry>,
}

/// Where and how the source files of a `COPY` instruction are searched.
pub(crate) struct SourceQuery<'a> {
    pub(crate) tree: &'a FileTree,
    pub(crate) exclude: &'a IgnoreRules,
    /// Whether the parent folders of the found files are copied too (`--parents`).
    pub(crate) parents: bool,
    /// Whether extended attributes are copied, because the files come from an image.
    pub(crate) attributes: bool,
}

fn at(path: &Path) -> impl FnOnce(io::Error) -> String {
    let path = path.display().to_string();
    move |e| format!("cannot read {path}: {e}")
}

impl SourceQuery<'_> {
    /// Finds the files for one source path of a `COPY` instruction. The path may have wildcards.
    pub(crate) fn find(&self, source: &str) -> Result<Vec<FoundSource>, String> {
        // Only parent folders after "/./" are included.
        let (above, below) = match source.split_once("/./").filter(|_| self.parents) {
            Some((above, below)) => (above, below),
            None if self.parents => ("", source),
            None => (source, ""),
        };
        if self.parents {
            let top = self
                .tree
                .real_path(Path::new(above))
                .map_err(at(Path::new(above)))?;
            return self.with_parents(&top, &normal(below), source);
        }
        let clean = normal(above);
        let paths = if wildcards::has_wildcards(&clean) {
            self.matching(Path::new(""), &clean)?
        } else {
            vec![PathBuf::from(unescaped(&clean))]
        };
        let mut found = Vec::new();
        for path in paths {
            let real = self.tree.real_path(&path).map_err(at(&path))?;
            let stat = self.tree.stat(&real).map_err(at(&path))?;
            let stat = stat.ok_or_else(|| missing(source))?;
            let name = path.file_name().unwrap_or_default().to_owned();
            let folder = kind(&stat) == FileType::Directory;
            let alone = self
                .exclude
                .look(&RuleMatches::default(), &name.to_string_lossy());
            if !folder && self.exclude.excludes(&alone) {
                continue;
            }
            let mut entries = vec![self.entry(PathBuf::new(), real, stat)?];
            if folder {
                self.below(&mut entries, RuleMatches::default())?;
            }
            found.push(FoundSource {
                name,
                folder,
                entries,
            });
        }
        Ok(found)
    }

    fn entry(&self, path: PathBuf, from: PathBuf, stat: Stat) -> Result<SourceEntry, String> {
        let link = kind(&stat) == FileType::Symlink;
        let mut attributes = Vec::new();
        if self.attributes && !link {
            attributes = self.tree.attributes(&from).map_err(at(&from))?;
            attributes.retain(|(name, _)| file_tree::is_kept(name));
        }
        Ok(SourceEntry {
            path,
            from,
            stat,
            attributes,
        })
    }

    /// Adds all files below the last entry, which is a folder. `matches` are the exclude rules that match this folder.
    fn below(&self, entries: &mut Vec<SourceEntry>, matches: RuleMatches) -> Result<(), String> {
        let Some(top) = entries.last() else {
            return Ok(());
        };
        let mut open = vec![(top.path.clone(), top.from.clone(), matches)];
        while let Some((path, from, matches)) = open.pop() {
            let mut folders = Vec::new();
            for found in self.tree.list(&from).map_err(at(&from))? {
                let inner = path.join(found.path.file_name().unwrap_or_default());
                let text = inner.to_string_lossy();
                let matches = self.exclude.look(&matches, &text);
                let excluded = self.exclude.excludes(&matches);
                let folder = kind(&found.stat) == FileType::Directory;
                if file_tree::is_whiteout(&found.stat)
                    || (excluded && !(folder && self.exclude.may_keep_below(&text)))
                {
                    continue;
                }
                if entries.len() >= FILES_MAX {
                    return Err(format!("the step copies more than {FILES_MAX} files"));
                }
                if folder {
                    folders.push((inner.clone(), found.path.clone(), matches));
                }
                if !excluded {
                    entries.push(self.entry(inner, found.path, found.stat)?);
                }
            }
            open.extend(folders.into_iter().rev());
        }
        Ok(())
    }

    /// Returns the paths below the folder `top` that match the pattern `text`, sorted.
    fn matching(&self, top: &Path, text: &str) -> Result<Vec<PathBuf>, String> {
        let pattern = Pattern::path(text)?;
        let (mut found, mut open) = (Vec::new(), vec![PathBuf::new()]);
        while let Some(path) = open.pop() {
            let folder = top.join(&path);
            for entry in self.tree.list(&folder).map_err(at(&folder))? {
                let inner = path.join(entry.path.file_name().unwrap_or_default());
                let text = inner.to_string_lossy();
                if pattern.matches(&text) {
                    found.push(inner.clone());
                }
                let is_folder = kind(&entry.stat) == FileType::Directory;
                if is_folder && pattern.may_match_below(&text) {
                    open.push(inner);
                }
            }
        }
        found.sort();
        Ok(found)
    }

    /// Finds the files for a `COPY --parents`, together with their parent folders below `top`.
    fn with_parents(&self, top: &Path, text: &str, source: &str) -> Result<Vec<FoundSource>, String> {
        let paths = if wildcards::has_wildcards(text) {
            self.matching(top, text)?
        } else {
            vec![PathBuf::from(unescaped(text))]
        };
        let stat = self
            .tree
            .stat(top)
            .map_err(at(top))?
            .ok_or_else(|| missing(source))?;
        let mut entries = vec![self.entry(PathBuf::new(), top.to_owned(), stat)?];
        let mut known = BTreeSet::new();
        for path in paths {
            let mut above: Vec<&Path> = path.ancestors().filter(|a| !a.as_os_str().is_empty()).collect();
            above.reverse();
            for part in above {
                let from = top.join(part);
                let stat = self
                    .tree
                    .stat(&from)
                    .map_err(at(&from))?
                    .ok_or_else(|| missing(source))?;
                let folder = kind(&stat) == FileType::Directory;
                let excluded = self.exclude.excludes(
                    &self
                        .exclude
                        .look(&RuleMatches::default(), &part.to_string_lossy()),
                );
                if excluded || !known.insert(part.to_owned()) {
                    continue;
                }
                entries.push(self.entry(part.to_owned(), from, stat)?);
                if folder && part == path {
                    let before = entries.len();
                    self.below(&mut entries, RuleMatches::default())?;
                    known.extend(entries[before..].iter().map(|e| e.path.clone()));
                }
            }
        }
        Ok(vec![FoundSource {
            name: OsString::new(),
            folder: true,
            entries,
        }])
    }
}

fn missing(source: &str) -> String {
    format!(
        "\"{source}\" does not exist in the build context, or in the stage or image of --from: check the path, and whether .dockerignore excludes it"
    )
}

/// Returns a source path without `.` and `..`, relative to the root of the source files.
fn normal(path: &str) -> String {
    super::plan::join("/", path).trim_start_matches('/').to_owned()
}

fn unescaped(text: &str) -> String {
    let mut chars = text.chars();
    let mut out = String::new();
    while let Some(c) = chars.next() {
        out.extend(if c == '\\' { chars.next() } else { Some(c) });
    }
    out
}

/// Returns a digest of the files that a step copies: of names, types, modes, owners, links and contents, but not of
/// times. Files whose digest is in `known` are not read.
pub(crate) fn content_digest(
    tree: &FileTree,
    sources: &[FoundSource],
    known: Option<&ContextDigests>,
) -> Result<[u8; 32], String> {
    let mut all = Sha256::new();
    let mut add = |part: &[u8]| {
        all.update((part.len() as u64).to_le_bytes());
        all.update(part);
    };
    let mut buffer = vec![0; 128 << 10];
    for source in sources {
        add(source.name.as_bytes());
        add(&(source.entries.len() as u64).to_le_bytes());
        for entry in &source.entries {
            let stat = &entry.stat;
            add(entry.path.as_os_str().as_bytes());
            for number in [stat.st_mode, stat.st_uid, stat.st_gid] {
                add(&number.to_le_bytes());
            }
            for (name, value) in &entry.attributes {
                add(name.as_bytes());
                add(value);
            }
            match kind(stat) {
                FileType::Symlink => {
                    let target = tree.link(&entry.from).map_err(at(&entry.from))?;
                    add(target.as_os_str().as_bytes());
                }
                FileType::RegularFile => {
                    if let Some(digest) = known.and_then(|k| k.get(&entry.from)) {
                        add(&digest);
                        continue;
                    }
                    let mut hash = Sha256::new();
                    let mut read = || -> io::Result<()> {
                        let mut file = std::fs::File::from(tree.open(&entry.from, OFlags::RDONLY)?);
                        loop {
                            match file.read(&mut buffer)? {
                                0 => return Ok(()),
                                n => hash.update(&buffer[..n]),
                            }
                        }
                    };
                    read().map_err(at(&entry.from))?;
                    let digest = hash.bytes();
                    if let Some(known) = known {
                        known.put(&entry.from, digest);
                    }
                    add(&digest);
                }
                FileType::CharacterDevice | FileType::BlockDevice => add(&stat.st_rdev.to_le_bytes()),
                _ => {}
            }
        }
    }
    Ok(all.bytes())
}

/// Returns the newest modification time of the files that a step copies, in seconds since 1970.
pub(crate) fn newest(sources: &[FoundSource]) -> i64 {
    let files = sources.iter().flat_map(|s| &s.entries);
    files.map(|e| e.stat.st_mtime).max().unwrap_or(0)
}
