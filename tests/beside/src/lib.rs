//! The test beside the real tool: both systems get the same files and commands, and their containers must see the same.
//!
//! `docs/design/beside.md` explains the method.
#![forbid(unsafe_code)]

// Hosts with a registry, and the view into their containers.
mod dice;
mod observation;
mod process;
mod registry;
mod site;
mod watch;

// Records, and the comparison with them.
mod campaign;
mod record;
mod shrink;
mod verdict;

// The judges.
pub mod compose;
pub mod helm;
pub mod traefik;

pub use campaign::{Campaign, Judge};
pub use record::{Record, Script};
pub use verdict::{Candidate, Difference, Verdict};
