//! The test of all ways: a stack file has the same effect and result, whoever sends it and however.
//!
//! `docs/design/beside-ways.md` explains the method.

// Lives, and what their containers must see.
mod life;
mod shop;

// One life on a shared cluster.
mod acts;
mod history;
mod player;
mod sender;

// Many lives.
mod comparison;

pub use comparison::WaysComparison;
pub use life::Life;
