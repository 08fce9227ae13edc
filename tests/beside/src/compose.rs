//! Docker Compose as the judge of `rswarm compose`.

// Lives, and how a seed draws them.
mod coverage;
mod draw_project;
mod draw_steps;
mod life;

// One life on one system.
mod docker;
mod player;
mod record;

// The comparison.
mod campaign;
mod excuses;
mod replay;
mod shrink;

pub use campaign::Campaign;
pub use coverage::count;
pub use draw_steps::draw;
pub use life::Life;
pub use record::Record;
pub use replay::{Candidate, Difference, Verdict};
