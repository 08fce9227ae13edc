//! Helm and kubectl, on a real node of Kubernetes, as the judges of charts and manifests.

// Lives, and how a seed draws them.
mod coverage;
mod draw_files;
mod draw_steps;
mod life;

// One life on one system.
mod node;
mod player;

// The comparison.
mod detour;
mod excuses;
mod judge;
mod replay;
mod shrink;

pub use judge::Kubernetes;
pub use life::Life;
