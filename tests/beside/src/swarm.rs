//! Docker's API beside the real dockerd in Swarm mode: a manager and a worker of each system get the same requests.
//!
//! `docs/design/beside-swarm.md` explains the method.

mod defaults;
mod draw;
mod excuses;
mod judge;
mod life;
mod player;
mod roles;

pub use judge::Swarm;
