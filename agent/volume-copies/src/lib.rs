//! Keeps exact copies of a folder: mirrors on the same host, and replicas on other hosts.
//!
//! A scan describes a folder in a manifest: the properties of each name, and a hash for each 16 KiB of data. A [`Replica`] is a folder
//! of plain files with its manifest. [`GroupRenewal`] fills replicas from live folders with one short pause of their writers. The mirror
//! of a subvolume of btrfs is a snapshot, which shares its blocks.
//! [`Replica::pull`] and [`Replica::stage`] fetch the differences from a [`CopySource`], which serves a replica or a scanned folder.
//!
//! A copy has the owners, modes, modification times, extended attributes, ACLs, hard links, symbolic links, FIFOs, sockets and devices
//! of its source. Each page of 4 KiB that has only zeros becomes a hole. A copy lacks access times, the flags of `chattr` and the labels of
//! SELinux. A folder with a mount point in it cannot be copied.
//!
//! Every call blocks. Manifests are files that are read in order, so memory does not grow with the size of a folder.
#![forbid(unsafe_code)]

// Shared by all.
mod error;
mod progress;

// The description of a folder.
mod blocks;
mod entry;
mod manifest;

// Reading and writing folders.
mod patch;
mod scan;
mod sharing;
mod tree;
mod walk;

// Transfers.
mod delta;
mod fetch;
mod journal;
mod refine;
mod renamed;
mod source;
mod wire;

// The operations.
mod copy;
mod mirror;
mod proof;
mod pull;
mod replica;
mod state;
mod subvolume;

#[cfg(test)]
mod tests;

pub use copy::{copy_folder, measure_folder, remove_folder, space_for_copy};
pub use entry::FolderTotals;
pub use error::CopyError;
pub use mirror::{Freezer, GroupRenewal, RenewReport};
pub use progress::CopyProgress;
pub use proof::ProofCursor;
pub use replica::Replica;
pub use source::{CopySource, FolderScanner};
pub use state::{CopyLabel, ReplicaStatus, WholeCopy};
pub use wire::{MESSAGE_MAX, SourceLink};
