//! Gives a replica the contents of a source: in place, or through a journal.

use std::fs::File;
use std::sync::Arc;
use std::thread;

use crate::delta::{NeededSegments, patch_folder};
use crate::error::{Attempt, CopyError, Result};
use crate::fetch::{Fetcher, PatchPipeline};
use crate::journal::{JOURNAL, JournalReader, JournalWriter};
use crate::manifest::{FolderManifest, RecordFile};
use crate::patch::Patcher;
use crate::progress::CopyProgress;
use crate::renamed::RenamedSegments;
use crate::replica::Replica;
use crate::scan::Reread;
use crate::state::{WholeCopy, keep_file, remove_file};
use crate::wire::SourceLink;

/// The entries that the journal leads to.
const STAGED_ENTRIES: &str = "journal.entries";

impl Replica {
    /// Fetches what differs, and writes it to the files at once. A failed pull leaves the replica not whole, and the next continues it.
    ///
    /// With `wanted`, the source must have that checksum, and the replica is whole afterwards. Without, the source may be a live folder,
    /// and the replica is not whole afterwards. Staged changes are discarded.
    ///
    /// # Errors
    /// [`CopyError::Link`], [`CopyError::SourceChanged`], [`CopyError::Invalid`], [`CopyError::DiskFull`], [`CopyError::Damaged`],
    /// [`CopyError::Io`], [`CopyError::Cancelled`]. No file changes before the manifest of the source is checked.
    pub fn pull(
        &mut self,
        link: &dyn SourceLink,
        wanted: Option<&WholeCopy>,
        progress: &CopyProgress,
    ) -> Result<()> {
        self.finish_applying(progress)?;
        let have = self.survey(Reread::Nothing, progress)?;
        self.pull_in_place(&have, link, wanted, progress)
    }

    fn pull_in_place(
        &mut self,
        have: &FolderManifest,
        link: &dyn SourceLink,
        wanted: Option<&WholeCopy>,
        progress: &CopyProgress,
    ) -> Result<()> {
        let mut fetcher = Fetcher::new(link, wanted.map(|wanted| wanted.checksum.as_str()), progress);
        let (want, totals) = fetcher.entries(have)?;
        self.begin_patching(false)?;
        self.remove_journal()?;
        progress.begin_step(totals.used);
        let tree = self.tree()?;
        let patcher = Patcher::new(&tree, have, &mut self.unsynced);
        let manifest = thread::scope(|scope| {
            let mut pipeline = PatchPipeline::new(
                scope,
                &fetcher,
                &tree,
                NeededSegments::new(have, &want, wanted.is_some()),
                RenamedSegments::new(&have.entries, &want),
            );
            patch_folder(patcher, &have.hashes, &want, &mut || pipeline.next(), progress)
        })?;
        self.end_patching(manifest, wanted.map(|wanted| (wanted.label, &want)), progress)
    }

    /// Fetches what differs into a journal, and syncs it. The replica stays whole with its old label until [`Self::apply`]. The next call
    /// for the same contents continues a failed one.
    ///
    /// A replica that is not whole has nothing to lose: this call is then [`Self::pull`], and leaves nothing to apply.
    ///
    /// # Errors
    /// Those of [`Self::pull`].
    pub fn stage(
        &mut self,
        link: &dyn SourceLink,
        wanted: &WholeCopy,
        progress: &CopyProgress,
    ) -> Result<()> {
        self.finish_applying(progress)?;
        let have = self.survey(Reread::Nothing, progress)?;
        if self.state.status.whole.is_none() {
            return self.pull_in_place(&have, link, Some(wanted), progress);
        }
        self.save(None, |state| {
            drop(state.status.staged.take_if(|staged| staged != wanted))
        })?;
        let mut fetcher = Fetcher::new(link, Some(&wanted.checksum), progress);
        if have.checksum() == wanted.checksum {
            self.remove_journal()?;
            let is_new = self.state.status.whole.as_ref() != Some(wanted);
            self.save(None, |state| state.status.staged = is_new.then(|| wanted.clone()))?;
            self.surveyed = is_new.then_some(have);
            return Ok(());
        }
        let (want, _) = fetcher.entries(&have)?;
        let written = self.write_journal(&have, &want, &fetcher, progress);
        if matches!(written, Err(CopyError::DiskFull { .. })) {
            self.discard_staged()?;
        }
        written?;
        crash::point("volume.stage.before_mark");
        self.save(None, |state| state.status.staged = Some(wanted.clone()))?;
        crash::point("volume.stage.after_mark");
        self.surveyed = Some(have);
        Ok(())
    }

    fn write_journal(
        &self,
        have: &FolderManifest,
        want: &RecordFile,
        fetcher: &Fetcher<'_>,
        progress: &CopyProgress,
    ) -> Result<()> {
        let (mut journal, needs) = JournalWriter::open(&self.folder, have, want)?;
        let tree = self.tree()?;
        progress.begin_step(0);
        thread::scope(|scope| {
            let renamed = RenamedSegments::new(&have.entries, want);
            let mut pipeline = PatchPipeline::new(scope, fetcher, &tree, needs, renamed);
            while let Some(patch) = pipeline.next()? {
                journal.push(&patch.delta)?;
                progress.advance(patch.need.length as u64);
                crash::point("volume.stage.after_segment");
            }
            journal.sync()
        })?;
        // Staged entries are those of `want` already, and must not vanish for a moment.
        if self.state.status.staged.is_none() {
            keep_file(&want.file, &self.folder, STAGED_ENTRIES)?;
        }
        Ok(())
    }

    /// Applies the staged changes, also after a crash in an earlier call. Without any, it returns the present contents.
    ///
    /// # Errors
    /// [`CopyError::NotWhole`] if there is nothing whole or staged; [`CopyError::Damaged`], after which nothing is staged. After
    /// [`CopyError::DiskFull`], [`CopyError::Io`] and [`CopyError::Cancelled`], the call can be repeated.
    pub fn apply(&mut self, progress: &CopyProgress) -> Result<WholeCopy> {
        let Some(staged) = self.state.status.staged.clone() else {
            return self.status().whole.ok_or(CopyError::NotWhole);
        };
        if self.state.status.whole.is_some() && self.check(progress)?.checksum == staged.checksum {
            self.save(None, |state| {
                state.status.last_whole = Some(staged.label);
                state.status.whole = state.status.staged.take();
            })?;
            return Ok(staged);
        }
        let applied = self.apply_journal(&staged, progress);
        if matches!(applied, Err(CopyError::Damaged(_))) {
            self.forget_staged()?;
        }
        applied?;
        self.remove_journal()?;
        Ok(staged)
    }

    fn apply_journal(&mut self, staged: &WholeCopy, progress: &CopyProgress) -> Result<()> {
        let (have, tree) = (self.stored_manifest()?, self.tree()?);
        let damaged = || CopyError::Damaged("its journal is not readable".into());
        let want =
            File::open(self.folder.join(STAGED_ENTRIES)).at("open", &self.folder, STAGED_ENTRIES.as_bytes());
        let want = want.and_then(|file| RecordFile::new(Arc::new(file), &self.folder));
        let want = want
            .ok()
            .filter(|want| want.checksum.to_string() == staged.checksum)
            .ok_or_else(damaged)?;
        let open_journal = || JournalReader::open(&self.folder, &have, &want).map_err(|_| damaged());
        if self.state.status.whole.is_some() {
            // A bad journal must not cost the whole copy.
            let mut trial = open_journal()?;
            while trial.next()?.is_some() {
                progress.check()?;
            }
        }
        let mut journal = open_journal()?;
        self.begin_patching(true)?;
        progress.begin_step(have.totals.used);
        let patcher = Patcher::new(&tree, &have, &mut self.unsynced);
        let manifest = patch_folder(patcher, &have.hashes, &want, &mut || journal.next(), progress)?;
        self.end_patching(manifest, Some((staged.label, &want)), progress)
    }

    /// Removes the staged changes. If [`Self::apply`] has begun with them, it is finished instead.
    ///
    /// # Errors
    /// [`CopyError::Io`], [`CopyError::DiskFull`].
    pub fn discard_staged(&mut self) -> Result<()> {
        self.finish_applying(&CopyProgress::default())?;
        self.forget_staged()
    }

    /// Finishes an interrupted [`Self::apply`]. If that is not possible, the replica is an incomplete one like any other.
    pub(crate) fn finish_applying(&mut self, progress: &CopyProgress) -> Result<()> {
        if self.state.status.whole.is_none()
            && self.state.status.staged.is_some()
            && self.apply(progress).is_err()
        {
            progress.check()?;
            self.forget_staged()?;
        }
        Ok(())
    }

    fn forget_staged(&mut self) -> Result<()> {
        // The journal goes first, because the disk may have no space for a new state.
        self.remove_journal()?;
        self.save(None, |state| {
            if state.status.staged.take().is_some() && state.status.whole.is_none() {
                state.manifest = None;
            }
        })
    }

    pub(crate) fn remove_journal(&self) -> Result<()> {
        remove_file(&self.folder, JOURNAL)?;
        remove_file(&self.folder, STAGED_ENTRIES)
    }
}
