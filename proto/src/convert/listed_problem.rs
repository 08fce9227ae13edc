//! Converts a problem to the form that clients show.

use model::problem::{ClusterProblem, Severity};

use crate::control::{ListedProblem, ProblemObject};

impl From<ClusterProblem> for ListedProblem {
    fn from(problem: ClusterProblem) -> Self {
        let affected = problem.affected.into_iter().map(|object| ProblemObject {
            kind: object.kind,
            name: object.name,
            stack: object.stack.unwrap_or_default(),
        });
        Self {
            kind: problem.kind.as_str().into(),
            subject: problem.subject,
            is_critical: problem.severity == Severity::Critical,
            summary: problem.summary,
            cause: problem.cause,
            since_ms: problem.since.0,
            affected: affected.collect(),
            more_affected: problem.omitted,
            command: problem.command,
        }
    }
}
