//! The problems of the cluster, for `rswarm status` and the console.

use model::Timestamp;
use proto::control::{ListProblemsReply, ListProblemsRequest};
use proto::status::NO_LEADER;
use proto::types::ClusterProblem;
use tonic::Status;

use crate::calls::{CallError, Client};

/// Returns the problems that the caller may see, the most severe first, and the recent restarts of services. A cluster without a leader
/// has that as its only problem.
///
/// # Errors
/// The daemon cannot tell, or the stack does not exist.
pub async fn list<E: CallError>(client: &Client<E>, stack: Option<&str>) -> Result<ListProblemsReply, E> {
    let stack = stack.unwrap_or_default().to_owned();
    match client
        .problems()
        .list_problems(ListProblemsRequest { stack })
        .await
    {
        Ok(reply) => Ok(reply.into_inner()),
        Err(status) => Ok(ListProblemsReply {
            problems: vec![without_leader(&status).ok_or(status)?],
            restarts: Vec::new(),
        }),
    }
}

/// The problem behind the error of a manager that finds no leader. Such a manager cannot check a token, so it sends no reply.
fn without_leader(status: &Status) -> Option<ClusterProblem> {
    (status.metadata().contains_key(NO_LEADER))
        .then(|| (&model::problem::ClusterProblem::no_leader(status.message().into(), Timestamp(0))).into())
}

/// Returns `critical` or `warning`.
pub fn severity(problem: &ClusterProblem) -> &'static str {
    if problem.is_critical {
        "critical"
    } else {
        "warning"
    }
}
