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

// The judges.
pub mod compose;
