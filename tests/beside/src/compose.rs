//! Docker Compose as the judge of `rswarm compose`.

// Lives, and how a seed draws them.
mod coverage;
mod draw_project;
mod draw_server;
mod draw_steps;
mod life;

// One life on one system.
mod docker;
mod player;
mod traffic;

// The comparison.
mod detour;
mod excuses;
mod judge;
mod replay;
mod servers;
mod shrink;

pub use judge::Compose;
pub use life::Life;
pub use servers::Servers;
