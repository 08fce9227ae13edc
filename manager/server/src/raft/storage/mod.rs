//! The files of the Raft log, and the cluster state that results from its entries. `docs/design/log-and-snapshots.md`
//! lists the files.

// The log: one thread writes it, reads come from memory.
pub(crate) mod log_store;
mod log_writer;
mod memory;
pub(crate) mod reserve;
pub(crate) mod segment;
pub(crate) mod synced_mark;

// The state: entries are applied to it, and snapshots contain it.
pub(crate) mod codec;
pub(crate) mod snapshot;
pub(crate) mod state_machine;

// Formats on disk.
mod answer;
pub(crate) mod record;

// Small files beside the log.
pub(crate) mod identity;
pub(crate) mod key_ring;
mod keys_in_use;
pub(crate) mod level;
pub(crate) mod way_back;

// Disk and clock.
pub(crate) mod disk_state;
pub(crate) mod error;
mod log_clock;
mod replace;
