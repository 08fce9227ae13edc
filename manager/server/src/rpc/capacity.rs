//! Answers what the nodes have free, and what the loss of each would do. Nothing is written.

use manager_core::access::Sight;
use manager_core::preview::capacity::{
    Capacity, LOSSES_WORK_MAX, Lacks, LossResult, Measurements, NodeCapacity, Supply, capacity,
};
use manager_core::preview::survival::Lack;
use proto::control as wire;
use tokio::sync::Semaphore;
use tonic::Status;

use super::control::stack_plan::{number, risk_kind};
use super::status::refused;
use super::writes::RequestOrigin;
use crate::node::Manager;
use crate::random::RandomIds;

/// One answer is computed at a time, because it may keep a processor busy for seconds. Previews have another turn, because deploys
/// wait for them.
static TURN: Semaphore = Semaphore::const_new(1);

/// Computes the answer on a thread of its own, from copies of the state and the reports, so that the leader goes on meanwhile.
pub(super) async fn answer(manager: &Manager, origin: RequestOrigin) -> Result<wire::CapacityReply, Status> {
    let turn = TURN.acquire().await.expect("the semaphore is never closed");
    let cluster = manager.require_cluster()?;
    let state = cluster.log.with_calendar(cluster.log.read_latest().await?);
    let rights = origin
        .rights_in(&state)
        .map_err(|refusal| refused(&refusal))?
        .into_owned();
    let compute = move || {
        // The turn ends with the work, also if the caller has left before.
        let _turn = turn;
        let dispatcher = &cluster.dispatcher;
        let (now, volumes) = (cluster.log.now(), dispatcher.volumes.reports().clone());
        let facts = dispatcher.facts.observed(&state).node_facts.into_iter();
        let measured = Measurements {
            tasks: dispatcher.usage.of_nodes(),
            disks: (facts.filter_map(|(node, facts)| Some((node, facts.volume_disk?)))).collect(),
            volumes: &volumes,
            image_holders: &|image| dispatcher.images.holders_of_built(&state, image),
        };
        let sight = Sight::new(&state, &rights);
        reply(
            sight,
            capacity(sight, &measured, LOSSES_WORK_MAX, now, &mut RandomIds),
        )
    };
    let computed = tokio::task::spawn_blocking(compute).await;
    computed.map_err(|e| Status::internal(format!("the check of the capacity failed: {e}")))
}

fn reply(sight: Sight<'_>, capacity: Capacity) -> wire::CapacityReply {
    let node = |own: NodeCapacity| {
        let node = sight.state.node(own.node)?;
        let (loss, lacking) = match own.loss {
            LossResult::Unchecked => (wire::LossCheck::Unchecked, Lacks::default()),
            LossResult::Down => (wire::LossCheck::Down, Lacks::default()),
            LossResult::Checked(lacking) => (wire::LossCheck::Checked, lacking),
        };
        Some(wire::NodeCapacity {
            id: node.id.to_string(),
            hostname: node.description.hostname.clone(),
            takes_tasks: manager_core::schedule::filter::takes(node),
            nano_cpus: Some(supply(own.cpu)),
            memory_bytes: Some(supply(own.memory)),
            disk_bytes: Some(supply(own.disk)),
            ends_quorum: own.ends_quorum,
            loss: loss.into(),
            lacks: Some(lacks(lacking)),
        })
    };
    wire::CapacityReply {
        nodes: capacity.nodes.into_iter().filter_map(node).collect(),
        unplaced: Some(lacks(capacity.unplaced)),
        is_partial: !sight.sees_all(),
    }
}

fn supply(own: Supply) -> wire::Supply {
    wire::Supply {
        present: own.present,
        reserved: own.reserved,
        used: own.used,
        free: own.free,
    }
}

fn lacks(all: Lacks) -> wire::Lacks {
    let lack = |lack: Lack| wire::Lack {
        service: lack.service,
        kind: risk_kind(lack.kind).into(),
        tasks: number(lack.tasks),
        left: number(lack.left),
        reason: match lack.no_failover {
            Some(why) => format!("{}: {why}", lack.reason),
            None => lack.reason,
        },
    };
    wire::Lacks {
        listed: all.listed.into_iter().map(lack).collect(),
        more: number(all.more),
    }
}
