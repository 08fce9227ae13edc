//! Finds the problems of the cluster, and decides when each one is open.
//!
//! The leader calls [`ProblemTracker::review`] about once a second. `State::problems` gives the open problems, and
//! `ClusterProblem::seen_by` the part of a token or a stack. On the wire, a problem is a `types::ClusterProblem`.

mod observed;

use model::problem::ClusterProblem;

use crate::state::State;
use crate::txn::Txn;
pub use observed::{DEFAULT_CERTIFICATE, GivenCertificate, Observed};

/// The memory of one leader about waiting and quiet times.
#[derive(Debug, Default)]
pub struct ProblemTracker {}

/// The result of [`ProblemTracker::review`].
#[derive(Debug, Default)]
pub struct ProblemReview {
    /// The present problems, the worst first.
    pub problems: Vec<ClusterProblem>,
    /// Opens, changes and closes stored problems. It is mostly empty. If it is not written, the next review has it again.
    pub txn: Txn,
}

impl ProblemTracker {
    /// Finds the problems. The caller may also do this between its regular reviews.
    pub fn review(&mut self, state: &State, observed: &Observed<'_>) -> ProblemReview {
        ProblemReview::default()
    }
}
