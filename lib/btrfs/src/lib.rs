//! Makes subvolumes and snapshots of btrfs, and tells which bytes two files share on the disk.
//!
//! A subvolume is a folder of which the file system can make a snapshot: a second folder with the same blocks. Every call blocks.
#![deny(unsafe_code)]

mod cleaner;
mod extents;
mod search;
mod subvolume;
#[allow(unsafe_code, reason = "the requests of btrfs have no safe wrapper")]
mod sys;

pub use cleaner::{needs_cleaning, start_cleaner};
pub use extents::shared_ranges;
pub use subvolume::{create_folder, destroy, ends_snapshots, is_btrfs, is_stub, is_subvolume, snapshot};
