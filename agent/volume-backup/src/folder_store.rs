//! A repository in a folder of this host, which may be on a file server.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use files::{PRIVATE, TemporaryFile, sync_parent, unless_missing};
use rustic_core::Id;

use crate::store::{READ_MAX, Store};

/// The folder for files that are being written. restic does not look into it.
const TEMPORARY: &str = "tmp";
/// A temporary file of this age has no writer any more.
const ABANDONED_AFTER: Duration = Duration::from_secs(3600);

pub(crate) struct FolderStore(pub(crate) PathBuf);

fn collect(folder: &Path, levels: u8, found: &mut Vec<(String, u64)>) -> io::Result<()> {
    for entry in unless_missing(fs::read_dir(folder))?.into_iter().flatten() {
        let entry = entry?;
        match unless_missing(fs::metadata(entry.path()))? {
            Some(file) if file.is_file() => {
                found.push((entry.file_name().to_string_lossy().into(), file.len()))
            }
            Some(file) if file.is_dir() && levels > 0 => collect(&entry.path(), levels - 1, found)?,
            Some(_) | None => {}
        }
    }
    Ok(())
}

impl FolderStore {
    /// Does something with a file. The folder above the repository must exist: its absence may mean that a share is not mounted.
    fn with<T>(
        &self,
        verb: &str,
        name: &str,
        work: impl FnOnce(&Path) -> io::Result<T>,
    ) -> Result<T, String> {
        let (place, path) = (self.0.parent().unwrap_or(&self.0), self.0.join(name));
        let result = work(&path);
        if let Err(error) = fs::metadata(place.join(".")) {
            return Err(format!(
                "cannot use the folder {}: {error}: create or mount it on that node",
                place.display()
            ));
        }
        result.map_err(|error| {
            let advice = match error.kind() {
                ErrorKind::StorageFull | ErrorKind::QuotaExceeded => "free some space there",
                _ => "check the disk or the share",
            };
            format!("cannot {verb} {}: {error}: {advice}", path.display())
        })
    }

    /// Creates a folder in the repository, and those above it up to the repository itself.
    fn create(&self, folder: &Path) -> io::Result<()> {
        if folder.is_dir() {
            return Ok(());
        }
        if let Some(above) = folder.parent().filter(|_| folder != self.0) {
            self.create(above)?;
        }
        match DirBuilder::new().mode(0o700).create(folder) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
            Ok(()) | Err(_) => sync_parent(folder),
        }
    }
}

impl Store for FolderStore {
    fn list(&self, folder: &str) -> Result<Vec<(String, u64)>, String> {
        let mut found = Vec::new();
        self.with("list", folder, |path| collect(path, 1, &mut found))?;
        Ok(found)
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>, String> {
        self.with("read", name, |path| {
            let Some(mut file) = unless_missing(File::open(path))? else {
                return Ok(None);
            };
            let Range { start, end } = range.unwrap_or(0..u64::MAX);
            let length = end.min(file.metadata()?.len()).saturating_sub(start);
            let size = usize::try_from(length).ok().filter(|_| length <= READ_MAX);
            let mut bytes = Vec::with_capacity(size.ok_or(ErrorKind::FileTooLarge)?);
            file.seek(SeekFrom::Start(start))?;
            file.take(length).read_to_end(&mut bytes)?;
            Ok(Some(bytes.into()))
        })
    }

    fn write(&self, name: &str, parts: Vec<Bytes>) -> Result<(), String> {
        self.with("write", name, |path| {
            let temporaries = self.0.join(TEMPORARY);
            self.create(&temporaries)?;
            self.create(path.parent().unwrap_or(&self.0))?;
            let (mut temporary, file) =
                TemporaryFile::create(temporaries.join(Id::random().to_hex()), PRIVATE)?;
            let mut writer = io::BufWriter::with_capacity(128 << 10, &file);
            parts.iter().try_for_each(|part| writer.write_all(part))?;
            writer.flush()?;
            file.sync_all()?;
            temporary.rename(path)?;
            sync_parent(path)
        })
    }

    fn remove(&self, name: &str) -> Result<(), String> {
        // A removed index that came back after a power cut would name packs that are gone.
        let remove = |path: &Path| unless_missing(fs::remove_file(path).and_then(|()| sync_parent(path)));
        self.with("remove", name, remove).map(drop)
    }

    fn tidy(&self) {
        // After an error, the next backup removes these files.
        for entry in files::entries_in(self.0.join(TEMPORARY)).unwrap_or_default() {
            let changed = entry.metadata().and_then(|file| file.modified());
            if changed.is_ok_and(|time| time.elapsed().is_ok_and(|age| age > ABANDONED_AFTER)) {
                let _ = fs::remove_file(entry.path());
            }
        }
    }
}
