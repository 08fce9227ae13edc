//! The problems with what the leader calls outside the cluster: followed repositories and images, and receivers.

use model::problem::ProblemKind as K;

use super::findings::{Findings, object};
use crate::state::State;

pub(super) fn find(state: &State, out: &mut Findings) {
    for follow in state.follows().filter(|follow| follow.paused.is_empty()) {
        let cause = match &follow.failure {
            _ if !follow.poll_error.is_empty() => follow.poll_error.clone(),
            // The stored cause can quote files, variables and the output of a build.
            Some(failure) if failure.waits_for.is_empty() => {
                format!("{} could not be deployed", failure.version)
            }
            Some(_) | None => continue,
        };
        let kind = if follow.is_service() { "service" } else { "stack" };
        let summary = format!("New versions do not reach {}", follow.subject());
        let own = object(kind, &follow.name, follow.stack.as_deref());
        let raw = out.add(K::FollowFailed, own, summary, follow.command("inspect"));
        raw.because(&cause).problem.subject = follow.subject();
    }
    for receiver in state.receivers() {
        let (name, Some(since)) = (&receiver.name, receiver.failing_since) else {
            continue;
        };
        let own = object("receiver", name, receiver.stack.as_deref());
        out.add(
            K::ReceiverFails,
            own,
            format!("Receiver {name} gets no notifications"),
            format!("rswarm notify test {name}"),
        )
        .because(&receiver.failure)
        .since(since);
    }
}
