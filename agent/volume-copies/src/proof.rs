//! Compares all bytes of a replica with its manifest in short parts, between which pulls may change the replica.
//!
//! A pull hashes what it writes. So a pass has proven all bytes, although the contents at its end are not those at its beginning.

use std::fs::File;
use std::time::{Duration, Instant};

use rustix::fs::{AtFlags, OFlags, StatxFlags, fcntl_setfl, statx};
use serde::{Deserialize, Serialize};

use crate::blocks::{CHUNK, PAGE, SEGMENT, hash_segment, segment_hash, segment_length, segments_with_data};
use crate::entry::{Entry, order};
use crate::error::{Attempt, CopyError, Result, below};
use crate::progress::CopyProgress;
use crate::replica::{Replica, now_ms};
use crate::scan::uncache;
use crate::state::mark_damaged;

/// The file in the folder of a replica with the time and the cursor of an unfinished proof for a promotion.
const PAUSED_PROOF: &str = "proof.json";
/// After a longer pause, that proof begins again.
const PAUSE_MAX_MS: u64 = 60 * 60 * 1000;
/// Bytes of one read past the cache. A sync of a task waits behind at most one of them.
const DIRECT_READ: usize = 256 << 10;

/// How far a pass of [`Replica::verify_part`] is. The default is its beginning.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ProofCursor {
    began_ms: Option<u64>,
    /// The next segment to read, and its file.
    segment: u64,
    path: Vec<u8>,
    done: u64,
}

impl Replica {
    /// Goes on with the work of [`Self::verify`] for about `time`, and returns whether the pass has ended. After its end and after
    /// damage, the cursor is at the beginning again.
    ///
    /// # Errors
    /// Those of [`Self::check`].
    pub fn verify_part(
        &mut self,
        cursor: &mut ProofCursor,
        time: Duration,
        progress: &CopyProgress,
    ) -> Result<bool> {
        self.status().whole.ok_or(CopyError::NotWhole)?;
        if cursor.began_ms.is_none() {
            self.check(progress)?;
            cursor.began_ms = Some(now_ms());
        }
        let compared = self.compare_from(cursor, time, progress);
        match compared {
            Ok(true) => {
                let began_ms = std::mem::take(cursor).began_ms;
                self.save(None, |state| state.status.proven_at_ms = began_ms)?;
            }
            Err(CopyError::Damaged(_)) => {
                *cursor = ProofCursor::default();
                mark_damaged(&self.folder)?;
            }
            Ok(false) | Err(_) => {}
        }
        compared
    }

    /// [`Self::verify_part`] for a promotion. Its cursor is on disk, so the pass ends in spite of restarts and short returns of the home.
    ///
    /// # Errors
    /// Those of [`Self::check`].
    pub fn prove_part(
        &mut self,
        paused: &mut Option<(u64, ProofCursor)>,
        time: Duration,
        progress: &CopyProgress,
    ) -> Result<bool> {
        let file = self.folder.join(PAUSED_PROOF);
        let mut cursor = (paused.take())
            .or_else(|| serde_json::from_slice(&std::fs::read(&file).ok()?).ok())
            .filter(|(at_ms, _)| now_ms().abs_diff(*at_ms) < PAUSE_MAX_MS)
            .map_or_else(ProofCursor::default, |(_, cursor)| cursor);
        let part = self.verify_part(&mut cursor, time, progress);
        *paused = cursor.began_ms.is_some().then(|| (now_ms(), cursor));
        // A full disk must not stop the pass, so `paused` has the cursor too.
        let _ = match paused.as_ref().and_then(|paused| serde_json::to_vec(paused).ok()) {
            Some(bytes) => std::fs::write(&file, bytes),
            None => std::fs::remove_file(&file),
        };
        part
    }

    fn compare_from(
        &self,
        cursor: &mut ProofCursor,
        time: Duration,
        progress: &CopyProgress,
    ) -> Result<bool> {
        let (manifest, tree) = (self.stored_manifest()?, self.tree()?);
        let mut entries = manifest.entries.read_from(0);
        progress.begin_step(manifest.totals.used);
        progress.advance(cursor.done);
        // The time begins with the first read, so that each part reads something, however long the way to the cursor is.
        let mut first_read = None;
        while let Some(entry) = entries.next::<Entry>()? {
            let (path, position) = (&entry.path, order(&entry.path, &cursor.path));
            if !entry.is_file() || entry.size == 0 || position.is_lt() {
                continue;
            }
            let damaged =
                || CopyError::Damaged(format!("{:?} differs from its manifest", below(&tree.path, path)));
            let file = tree.open_to_read(path)?.ok_or_else(damaged)?;
            let stored = segments_with_data(&file, entry.size).at("read", &tree.path, path)?;
            let first = if position.is_eq() { cursor.segment } else { 0 };
            // A check with a rate leaves the cache as it is: the tasks need their files there, and the next pull those of the copy.
            let is_direct = progress.has_rate_limit() && bypass_cache(&file, entry.size);
            let step = if is_direct { DIRECT_READ } else { CHUNK };
            if !is_direct {
                // The cache may have the right bytes long after the disk has lost them.
                uncache(&file, first * SEGMENT, 0);
            }
            for segment in entry.segments_and(stored).into_iter().filter(|n| *n >= first) {
                progress.check()?;
                let began = Instant::now();
                match hash_segment(&file, entry.size, segment, step) {
                    Ok(blocks) if segment_hash(&blocks) == entry.hash_of(segment) => {}
                    Err(error) if error.raw_os_error() != Some(libc::EIO) => {
                        return Err(error).at("read", &tree.path, path);
                    }
                    Ok(_) | Err(_) => return Err(damaged()),
                }
                if !is_direct && progress.has_rate_limit() {
                    uncache(&file, segment * SEGMENT, SEGMENT);
                }
                let length = segment_length(entry.size, segment);
                cursor.path.clone_from(path);
                (cursor.segment, cursor.done) = (segment + 1, cursor.done + length as u64);
                progress.advance(length as u64);
                // A small file costs the disk a whole request.
                progress.pace(length.max(CHUNK) as u64, began)?;
                if first_read.get_or_insert(began).elapsed() >= time {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}

/// Lets the reads of a file go past the cache, and returns whether they do. That needs a `size` of whole pages, as databases have.
fn bypass_cache(file: &File, size: u64) -> bool {
    // Without an alignment, a file system may accept the flag and use the cache all the same.
    let fits = |alignment: u32| (1..=PAGE).contains(&(alignment as usize));
    size.is_multiple_of(PAGE as u64)
        && statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::DIOALIGN)
            .is_ok_and(|status| fits(status.stx_dio_mem_align) && fits(status.stx_dio_offset_align))
        && fcntl_setfl(file, OFlags::DIRECT | OFlags::NOATIME).is_ok()
}
