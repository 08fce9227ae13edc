//! The test beside the real tool: both systems get the same files and commands, and their containers must see the same.
//!
//! `docs/design/beside.md` explains the method.
#![forbid(unsafe_code)]

// Hosts with a registry, and the view into their containers.
mod dice;
mod dockerd;
mod entrances;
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
pub mod swarm;
pub mod traefik;
pub mod ways;

pub use campaign::{Campaign, Judge};
pub use entrances::Detour;
pub use record::{Record, Script};
pub use verdict::{Candidate, Difference, Verdict};
