//! The call AwaitResult: it answers as soon as the report about a change has news.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, Instant};

use manager_core::State;
use manager_core::access::Sight;
use manager_core::results::{self, AwaitedChange, Goal, Outcome, Report};
use model::Timestamp;
use model::object::Object;
use proto::control as wire;
use tonic::{Request, Response, Status};

use super::ControlRpc;
use super::reads::rights_of;
use crate::rpc::RpcResult;

/// Longest time for which a call waits for news. It is well below the time limit of a forwarded call.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// Time between two looks at deadlines and nodes.
const TICK: Duration = Duration::from_secs(1);
/// A call rests this many times as long as it has worked, so that waiting commands do not slow the start of large services.
const REST_FACTOR: u32 = 10;

impl ControlRpc {
    pub(super) async fn await_news(
        &self,
        request: Request<wire::AwaitResultRequest>,
    ) -> RpcResult<wire::AwaitResultReply> {
        let log = self.manager.require_cluster()?.log.clone();
        self.read().await?;
        let (change, end) = (change_of(request.get_ref(), log.now()), Instant::now() + WAIT_MAX);
        let look = |state: &State, now| -> Result<Report, Status> {
            let rights = rights_of(&request, state)?;
            Ok(results::report(Sight::new(state, &rights), &change, now))
        };
        loop {
            let (state, changes) = log.read_and_subscribe();
            let (now, began) = (log.now(), Instant::now());
            let report = look(&state, now)?;
            drop(state);
            if report.outcome != Outcome::Running {
                // A leader that is cut off hears of no crash, so a quorum must confirm its state.
                let state = self.read().await?;
                return Ok(Response::new(reply(look(&state, now)?, change.since, now)));
            }
            let rest = (began.elapsed() * REST_FACTOR).min(TICK);
            let stable_at = report.services.iter().filter_map(|own| own.stable_at).min();
            let ids = Vec::from_iter(report.services.iter().map(|own| own.id));
            if digest(&report) != request.get_ref().known || began >= end {
                return Ok(Response::new(reply(report, change.since, now)));
            }
            tokio::time::sleep(rest).await;
            let pause = stable_at.map_or(TICK, |at| at.since(log.now()).min(TICK));
            let matters = |object: &Object| match object {
                Object::Stack(_) | Object::Service(_) => true,
                Object::Task(task) => ids.contains(&task.service),
                _ => false,
            };
            changes.wait_for(Some(pause), matters).await;
        }
    }
}

fn change_of(request: &wire::AwaitResultRequest, now: Timestamp) -> AwaitedChange {
    AwaitedChange {
        services: request.services.clone(),
        since: Some(Timestamp(request.decided_at_ms))
            .filter(|at| at.0 > 0)
            .map_or(now, |at| at.min(now)),
        index: request.version,
        revision: (request.revision > 0).then(|| (request.stack.clone(), request.revision)),
        goal: match request.goal() {
            wire::Goal::Result => Goal::Result,
            wire::Goal::Services => Goal::Services,
            wire::Goal::Start => Goal::Start,
            wire::Goal::Run => Goal::Run,
        },
        awaits_untouched: request.awaits_untouched,
        dependent: request.dependent.clone(),
    }
}

/// A hash of the parts of a report that a command shows while it waits.
fn digest(report: &Report) -> u64 {
    let mut hasher = DefaultHasher::new();
    for own in &report.services {
        (own.id, own.outcome, &own.warning, own.stable_at).hash(&mut hasher);
    }
    hasher.finish()
}

fn outcome(outcome: Outcome) -> i32 {
    match outcome {
        Outcome::Running => wire::Outcome::Running,
        Outcome::Succeeded => wire::Outcome::Succeeded,
        Outcome::Failed => wire::Outcome::Failed,
        Outcome::RolledBack => wire::Outcome::RolledBack,
        Outcome::Paused => wire::Outcome::Paused,
        Outcome::TimedOut => wire::Outcome::TimedOut,
    }
    .into()
}

fn reply(report: Report, since: Timestamp, now: Timestamp) -> wire::AwaitResultReply {
    wire::AwaitResultReply {
        outcome: outcome(report.outcome),
        digest: digest(&report),
        services: Vec::from_iter(report.services.into_iter().map(|own| wire::ServiceOutcome {
            id: own.id.to_string(),
            outcome: outcome(own.outcome),
            text: own.text,
            warning: own.warning,
            task: own.task.map(|id| id.to_string()).unwrap_or_default(),
            stable_in_ms: own.stable_at.map_or(0, |at| at.0.saturating_sub(now.0)),
        })),
        serving: report.serving,
        causes: report.causes,
        next: report.next,
        decided_at_ms: since.0,
        index: report.index,
    }
}
