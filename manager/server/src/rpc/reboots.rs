//! The calls that begin, show and cancel a round of reboots.

use manager_core::access::Sight;
use manager_core::reboots::{self, RebootChoice, RebootFacts, RoundWait};
use manager_core::{Kind, State};
use model::object::{RebootOutcome, RebootPhase, RebootRound, RebootTurn};
use proto::control::reboot_progress::State as RoundState;
use proto::control::reboot_turn_progress::Phase;
use proto::control::reboots_server::Reboots;
use proto::control::{
    CancelRebootsRequest, GetRebootsRequest, RebootNodesReply, RebootNodesRequest, RebootOutage,
    RebootProgress, RebootTurnProgress,
};
use tonic::{Request, Response, Status};

use super::RpcResult;
use super::status::refused;
use super::writes::RequestOrigin;
use crate::node::{ManagedCluster, Manager};

/// The service `Reboots`.
pub(crate) struct RebootsRpc(pub(crate) Manager);

impl Reboots for RebootsRpc {
    async fn reboot_nodes(&self, request: Request<RebootNodesRequest>) -> RpcResult<RebootNodesReply> {
        let (origin, request) = (RequestOrigin::of(&request), request.into_inner());
        let origin = origin.naming(Kind::Node, &request.references);
        let choice = match (request.all, request.references.is_empty()) {
            (true, true) => RebootChoice::All,
            (false, _) => RebootChoice::Named(request.references),
            (true, false) => {
                return Err(Status::invalid_argument(
                    "no host is rebooted: name nodes, or use --all, but not both",
                ));
            }
        };
        let cluster = self.0.require_cluster()?;
        let (state, facts) = (cluster.log.read_latest().await?, facts(&cluster));
        if !request.dry_run {
            let decide = move |state: &State, now, _: &mut _| reboots::begin(state, &choice, &facts, now);
            self.0.write(origin, decide).await?;
            return Ok(Response::new(RebootNodesReply {
                round: Some(present(&cluster, &cluster.log.read(), true)),
                ..RebootNodesReply::default()
            }));
        }
        let reports = cluster.dispatcher.volumes.reports();
        let preview = reboots::preview(&state, &choice, (&facts, &reports), cluster.log.now())
            .map_err(|refusal| refused(&refusal))?;
        let outages = preview.outages.into_iter().map(|own| RebootOutage {
            service: own.service,
            hostnames: own.hostnames,
            reason: own.reason,
        });
        Ok(Response::new(RebootNodesReply {
            round: Some(match &preview.round {
                Some(new) => progress(new, None, true),
                None => present(&cluster, &state, true),
            }),
            outages: outages.collect(),
            warnings: preview.warnings,
            was_running: preview.round.is_none(),
        }))
    }

    async fn cancel_reboots(&self, request: Request<CancelRebootsRequest>) -> RpcResult<RebootProgress> {
        let (origin, cluster) = (RequestOrigin::of(&request), self.0.require_cluster()?);
        (self
            .0
            .write(origin, |state, now, _| Ok(reboots::cancel(state, now))))
        .await?;
        Ok(Response::new(present(&cluster, &cluster.log.read(), true)))
    }

    async fn get_reboots(&self, request: Request<GetRebootsRequest>) -> RpcResult<RebootProgress> {
        let (rights, cluster) = (RequestOrigin::of(&request).rights, self.0.require_cluster()?);
        let state = cluster.log.read_latest().await?;
        let sees_all = Sight::new(&state, &rights).sees_stack(None);
        Ok(Response::new(present(&cluster, &state, sees_all)))
    }
}

fn facts(cluster: &ManagedCluster) -> RebootFacts {
    cluster.problems.reboot_facts().unwrap_or_else(|| RebootFacts {
        leader: cluster.log.connections().keychain().node(),
        ..RebootFacts::default()
    })
}

/// The round of a state. Only for a caller who `sees_all`, its texts name services and volumes.
fn present(cluster: &ManagedCluster, state: &State, sees_all: bool) -> RebootProgress {
    let Some(round) = state.reboot_round() else {
        return RebootProgress {
            summary: "The cluster has had no round of reboots.".into(),
            ..RebootProgress::default()
        };
    };
    let wait = sees_all.then(|| reboots::waits_for(state, &facts(cluster), cluster.log.now()));
    progress(round, wait.flatten().as_ref(), sees_all)
}

fn progress(round: &RebootRound, wait: Option<&RoundWait>, sees_all: bool) -> RebootProgress {
    // After the last turn, the round waits for tasks that move to its node.
    let waiting = wait.and_then(|wait| wait.node.or(round.turns.last().map(|turn| turn.node)));
    let turn = |turn: &RebootTurn| RebootTurnProgress {
        node_id: turn.node.to_string(),
        hostname: turn.hostname.clone(),
        phase: match turn.phase {
            RebootPhase::Waiting => Phase::Waiting,
            RebootPhase::Emptying | RebootPhase::Stopping => Phase::Emptying,
            RebootPhase::Rebooting => Phase::Rebooting,
            RebootPhase::Recovering => Phase::Recovering,
            RebootPhase::Done => Phase::Done,
            RebootPhase::Skipped => Phase::Skipped,
        }
        .into(),
        phase_name: turn.phase.as_str().into(),
        since_ms: turn.since.0,
        detail: (wait
            .filter(|_| waiting == Some(turn.node))
            .map(|wait| wait.reason.clone()))
        .unwrap_or_default(),
    };
    RebootProgress {
        state: match round.outcome {
            RebootOutcome::Running => RoundState::Running,
            RebootOutcome::Done => RoundState::Done,
            RebootOutcome::Failed => RoundState::Failed,
            RebootOutcome::Cancelled => RoundState::Cancelled,
        }
        .into(),
        summary: reboots::summary(round, sees_all),
        started_at_ms: round.started_at.0,
        ended_at_ms: round.ended_at.map_or(0, |at| at.0),
        turns: round.turns.iter().map(turn).collect(),
    }
}
