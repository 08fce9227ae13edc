//! Narrows a request from changed blocks to their changed pages, which have no stored hashes.
//!
//! Databases change pages that are smaller than a block. So the receiver first asks only which blocks differ, reads its own versions of
//! them, and sends a hint for each of their pages. The source then leaves out the pages that the receiver has.

use std::cell::LazyCell;

use crate::blocks::{BLOCK, PAGE, SEGMENT, ZERO, block_length, read_padded};
use crate::delta::NeededSegment;
use crate::error::{Attempt, Result, invalid};
use crate::tree::FileTree;
use crate::wire::{EQUAL_HINT, NO_HINT, SegmentDelta, SegmentRequest, hint};

const PAGES_IN_BLOCK: u32 = 4;
const PAGES: usize = PAGES_IN_BLOCK as usize;
const _: () = assert!(PAGES * PAGE == BLOCK);

/// The key for the hints of pages in one pull.
///
/// BLAKE3 is slow for inputs as short as a page, so the universal hash NH shrinks the page first. A hint proves nothing: the receiver
/// hashes each block that it has put together. A release with other hints finds no equal pages, and whole blocks travel.
struct PageKey([u8; PAGE]);

impl PageKey {
    fn new(salt: u32) -> Self {
        let (mut key, mut hasher) = ([0; PAGE], blake3::Hasher::new());
        hasher.update(&salt.to_le_bytes()).finalize_xof().fill(&mut key);
        Self(key)
    }

    fn hint(&self, page: &[u8]) -> u32 {
        let ((pairs, rest), mut sum) = (page.as_chunks::<16>(), 0u128);
        for (pair, key) in pairs.iter().zip(self.0.as_chunks::<16>().0) {
            let keyed = u128::from_le_bytes(*pair).wrapping_add(u128::from_le_bytes(*key));
            sum = sum.wrapping_add((keyed >> 64) * (keyed & u128::from(u64::MAX)));
        }
        let hash = blake3::hash(&[&sum.to_le_bytes()[..], rest].concat());
        hint(hash.as_bytes(), 0)
    }
}

/// Whether the second round trip may save bytes for this segment.
pub(crate) fn is_worth_refining(need: &NeededSegment) -> bool {
    need.present.iter().filter(|hash| **hash != ZERO).count() > 1
}

/// On the receiver: adds the hints for the pages of the blocks that `differing` lists.
pub(crate) fn add_page_hints(
    tree: &FileTree,
    need: &NeededSegment,
    differing: &SegmentDelta,
    salt: u32,
    request: &mut SegmentRequest,
) -> Result<()> {
    let is_listed = |blocks: &[u32], block| blocks.binary_search(&block).is_ok();
    // If nearly all blocks differ, the file was written anew.
    let is_sparse_change = is_worth_refining(need) && differing.blocks.len() * 8 <= need.present.len() * 7;
    let file = is_sparse_change
        .then(|| tree.open_to_read(&need.path))
        .transpose()?
        .flatten();
    let key = LazyCell::new(|| PageKey::new(salt));
    let mut buffer = vec![0; file.as_ref().map_or(0, |_| BLOCK)];
    for (block, block_hint) in (0u32..).zip(&mut request.hints) {
        if !is_listed(&differing.blocks, block) {
            if !is_listed(&differing.zero_blocks, block) {
                // The source knows the answer, and equal numbers compress to nothing.
                *block_hint = EQUAL_HINT;
            }
        } else if let Some(file) = file.as_ref().filter(|_| need.present[block as usize] != ZERO) {
            let own = &mut buffer[..block_length(need.length, block as usize)];
            let offset = need.segment * SEGMENT + u64::from(block) * BLOCK as u64;
            // A block that cannot be read is sent whole.
            if read_padded(file, own, offset).is_ok() {
                request.hinted_blocks.push(block);
                request
                    .page_hints
                    .extend(own.chunks(PAGE).map(|page| key.hint(page)));
                request
                    .page_hints
                    .resize(request.hinted_blocks.len() * PAGES, NO_HINT);
            }
        }
    }
    Ok(())
}

/// On the source: replaces the pages that the receiver has by zeros, which compress to nothing.
pub(crate) fn leave_out_known_pages(delta: &mut SegmentDelta, request: &SegmentRequest, salt: u32) {
    let key = LazyCell::new(|| PageKey::new(salt));
    for (block, data) in delta.blocks.iter().zip(delta.data.chunks_mut(BLOCK)) {
        let position = request.hinted_blocks.binary_search(block).ok();
        let hints = position.and_then(|position| request.page_hints.chunks(PAGES).nth(position));
        for ((number, page), theirs) in (block * PAGES_IN_BLOCK..)
            .zip(data.chunks_mut(PAGE))
            .zip(hints.unwrap_or_default())
        {
            if *theirs != NO_HINT && *theirs == key.hint(page) {
                page.fill(0);
                delta.known_pages.push(number);
            }
        }
    }
}

/// On the receiver: reads the pages that the source has left out from its own file.
pub(crate) fn fill_in_known_pages(
    tree: &FileTree,
    need: &NeededSegment,
    delta: &mut SegmentDelta,
) -> Result<()> {
    let pages = std::mem::take(&mut delta.known_pages);
    let file = (!pages.is_empty())
        .then(|| tree.open_to_read(&need.path))
        .transpose()?
        .flatten();
    for number in pages {
        let position = delta.blocks.binary_search(&(number / PAGES_IN_BLOCK)).ok();
        let page = position.and_then(|position| {
            delta
                .data
                .chunks_mut(PAGE)
                .nth(position * PAGES + number as usize % PAGES)
        });
        let (Some(file), Some(page)) = (&file, page) else {
            return invalid("other pages than it announced");
        };
        read_padded(
            file,
            page,
            need.segment * SEGMENT + u64::from(number) * PAGE as u64,
        )
        .at("read", &tree.path, &need.path)?;
    }
    Ok(())
}
