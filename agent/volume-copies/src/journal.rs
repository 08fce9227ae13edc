//! Keeps the changes for a replica on disk before they are applied.
//!
//! The journal has a header, and then the delta of each needed segment in order. It needs no checksums of its own: each delta is checked
//! against the wanted manifest when it is read.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::Arc;

use crate::delta::{NeededSegments, SegmentPatch};
use crate::error::{Attempt, CopyError, Result};
use crate::manifest::{FolderManifest, RecordFile, RecordReader, encode_record};
use crate::patch::SpaceGuard;

pub(crate) const JOURNAL: &str = "journal";

/// The header: the checksums before and after the changes.
fn header(have: &FolderManifest, want: &RecordFile) -> String {
    format!("{} {}", have.checksum(), want.checksum)
}

pub(crate) struct JournalReader {
    records: RecordReader,
    needs: NeededSegments,
}

impl JournalReader {
    pub(crate) fn open(folder: &Path, have: &FolderManifest, want: &RecordFile) -> Result<Self> {
        let file = File::open(folder.join(JOURNAL)).at("open", folder, JOURNAL.as_bytes())?;
        let mut records = RecordReader::new(Arc::new(file), 0, folder.into());
        if records.next::<String>()? != Some(header(have, want)) {
            return Err(CopyError::Damaged("its journal belongs to other contents".into()));
        }
        Ok(Self {
            records,
            needs: NeededSegments::new(have, want, true),
        })
    }

    pub(crate) fn next(&mut self) -> Result<Option<SegmentPatch>> {
        let Some(need) = self.needs.next()? else {
            return Ok(None);
        };
        let patch = self
            .records
            .next()
            .ok()
            .flatten()
            .and_then(|delta| need.accept(delta).ok());
        patch
            .map(Some)
            .ok_or_else(|| CopyError::Damaged("its journal has wrong data".into()))
    }
}

pub(crate) struct JournalWriter<'a> {
    folder: &'a Path,
    file: File,
    space: SpaceGuard,
}

impl<'a> JournalWriter<'a> {
    /// Continues the journal for the same changes after its last good delta, or begins a new one. Returns the segments that it lacks.
    pub(crate) fn open(
        folder: &'a Path,
        have: &FolderManifest,
        want: &RecordFile,
    ) -> Result<(Self, NeededSegments)> {
        let (mut needs, mut length) = (NeededSegments::new(have, want, true), 0);
        if let Ok(mut reader) = JournalReader::open(folder, have, want) {
            length = reader.records.offset;
            while let Ok(Some(_)) = reader.next() {
                length = reader.records.offset;
                needs.next()?;
            }
        }
        let file = File::options()
            .create(true)
            .append(true)
            .mode(files::PRIVATE)
            .open(folder.join(JOURNAL));
        let file = file.and_then(|file| file.set_len(length).map(|()| file)).at(
            "create",
            folder,
            JOURNAL.as_bytes(),
        )?;
        let mut writer = Self {
            folder,
            file,
            space: SpaceGuard::default(),
        };
        if length == 0 {
            writer.push(&header(have, want))?;
        }
        Ok((writer, needs))
    }

    pub(crate) fn push(&mut self, record: &impl prost::Message) -> Result<()> {
        let mut bytes = Vec::new();
        encode_record(record, &mut bytes)
            .and_then(|()| self.space.admit(&self.file, bytes.len() as u64))
            .and_then(|()| self.file.write_all(&bytes))
            .at("write", self.folder, JOURNAL.as_bytes())
    }

    pub(crate) fn sync(self) -> Result<()> {
        self.file.sync_all().at("sync", self.folder, JOURNAL.as_bytes())
    }
}
