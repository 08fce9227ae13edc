//! Collects what heartbeats tell for the list of problems: clocks, proxies, the findings of nodes, and the memory of tasks with a limit.

use std::collections::BTreeMap;

use manager_core::State;
use manager_core::problems::Observed;
use manager_core::traffic::autoscale::TaskUsage;
use model::node_facts::NodeFacts;
use model::{Bytes, NodeId, ServiceId, TaskId, Timestamp};
use parking_lot::Mutex;
use proto::dispatch::HeartbeatRequest;

/// Maximum length of the failure of a proxy, in characters. It becomes part of the state.
const FAILURE_MAX: usize = 400;

/// The facts that the nodes have reported to this leader.
#[derive(Default)]
pub(crate) struct HeartbeatFacts(Mutex<BTreeMap<NodeId, FactsOfNode>>);

#[derive(Default)]
struct FactsOfNode {
    /// The clock of the node minus that of the leader at the last two heartbeats, in milliseconds.
    offsets: [Option<i64>; 2],
    proxy_failure: Option<String>,
    findings: Option<NodeFacts>,
    /// The use of the largest task of each service that has a limit.
    memory: BTreeMap<ServiceId, Bytes>,
}

impl FactsOfNode {
    /// A late heartbeat looks like a wrong clock, so the smaller difference counts.
    fn clock_offset(&self) -> Option<i64> {
        Some(std::cmp::min_by_key(
            self.offsets[0]?,
            self.offsets[1]?,
            |offset| offset.unsigned_abs(),
        ))
    }
}

impl HeartbeatFacts {
    /// Forgets everything, because another manager may have got the reports meanwhile.
    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }

    /// Stores the facts of a heartbeat that arrived at this time of the wall clock.
    pub(crate) fn report(&self, node: NodeId, heartbeat: &HeartbeatRequest, arrived: Timestamp) {
        let mut nodes = self.0.lock();
        let facts = nodes.entry(node).or_default();
        if let Some(sent) = heartbeat.wall_clock_ms {
            let signed = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
            facts.offsets = [facts.offsets[1], Some(signed(sent) - signed(arrived.0))];
        }
        facts.proxy_failure =
            (heartbeat.proxy_failure.as_ref()).map(|text| text.chars().take(FAILURE_MAX).collect());
        facts.findings =
            (heartbeat.facts.clone()).and_then(|own| Some(NodeFacts::try_from(own).ok()?.bounded()));
    }

    /// Stores the memory use of the tasks of `node`. A task with an earlier limit says nothing about the present one.
    pub(crate) fn report_memory(
        &self,
        state: &State,
        node: NodeId,
        used: impl Iterator<Item = (TaskId, TaskUsage)>,
    ) {
        let mut memory = BTreeMap::new();
        for (id, used) in used {
            if let Some(task) = state.task(id).filter(|task| task.node == Some(node))
                && task.spec.limits().memory != Bytes(0)
                && let Some(service) = state.service(task.service)
                && service.spec.task.limits().memory == task.spec.limits().memory
            {
                keep_largest(&mut memory, task.service, used.memory);
            }
        }
        self.0.lock().entry(node).or_default().memory = memory;
    }

    /// Returns the facts of the nodes that are present, and forgets the others.
    pub(crate) fn observed(&self, state: &State) -> Observed<'static> {
        let mut nodes = self.0.lock();
        nodes.retain(|id, _| state.node(*id).is_some_and(|node| !node.status.is_away()));
        let mut memory = BTreeMap::new();
        for (service, used) in nodes.values().flat_map(|facts| &facts.memory) {
            keep_largest(&mut memory, *service, *used);
        }
        Observed {
            clock_offsets: (nodes.iter())
                .filter_map(|(id, facts)| Some((*id, facts.clock_offset()?)))
                .collect(),
            proxy_failures: (nodes.iter())
                .filter_map(|(id, facts)| Some((*id, facts.proxy_failure.clone()?)))
                .collect(),
            node_facts: (nodes.iter())
                .filter_map(|(id, facts)| Some((*id, facts.findings.clone()?)))
                .collect(),
            memory: Some(memory),
            ..Observed::default()
        }
    }
}

fn keep_largest(memory: &mut BTreeMap<ServiceId, Bytes>, service: ServiceId, used: Bytes) {
    let largest = memory.entry(service).or_insert(used);
    *largest = used.max(*largest);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_two_heartbeats_in_a_row_show_a_wrong_clock() {
        for (name, sent, wanted) in [
            ("no time", [None, None], None),
            ("one heartbeat", [None, Some(0)], None),
            ("a late heartbeat", [Some(99_999), Some(70_000)], Some(-1)),
            ("a clock ahead", [Some(160_000), Some(160_002)], Some(60_000)),
            ("nonsense", [Some(u64::MAX), Some(0)], Some(-100_000)),
        ] {
            let facts = HeartbeatFacts::default();
            for wall_clock_ms in sent {
                let heartbeat = HeartbeatRequest {
                    wall_clock_ms,
                    ..HeartbeatRequest::default()
                };
                facts.report(NodeId(1), &heartbeat, Timestamp(100_000));
            }
            assert_eq!(facts.0.lock()[&NodeId(1)].clock_offset(), wanted, "{name}");
        }
    }
}
