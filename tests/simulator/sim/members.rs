//! Simulates one ordered service under random updates, rollbacks, scaling, stops, drains and faults.

use std::time::Duration;

use manager_core::admit::{self, Switch};
use model::NodeId;
use model::object::Availability;
use model::spec::{FailureAction, Healthcheck, NetProbe, ServiceMode, SlotOrder};

use super::Report;
use super::cluster::Cluster;
use super::workload::base;

const NAME: &str = "db";
/// Number of random events in a run. After them, all faults end.
const STEPS: u32 = 50;
/// Fewer nodes than the most replicas, so that a drain meets several members.
const NODES: u64 = 3;

/// Runs the simulation with one seed.
pub fn run(seed: u64) -> Report {
    let mut cluster = Cluster::new(seed);
    let outcome = play(&mut cluster).map_err(|problem| format!("{problem}\n{}", describe(&cluster)));
    cluster.into_report(outcome)
}

fn play(cluster: &mut Cluster) -> Result<(), String> {
    cluster.begin_with(NODES, 3)?;
    create(cluster)?;
    cluster.advance(Duration::from_secs(10))?;
    cluster.faults = true;
    for _ in 0..STEPS {
        let node = NodeId(u128::from(1 + cluster.rng.below(NODES)));
        match cluster.rng.below(20) {
            0..=2 => cluster.fault(),
            3 => link(cluster, node, false),
            4..=9 => link(cluster, node, true),
            _ if cluster.managers.lead.is_some() => request(cluster, node)?,
            _ => {}
        }
        for _ in 0..=cluster.rng.below(16) {
            cluster.tick(Duration::from_millis(450))?;
        }
    }
    cluster.heal()
}

fn create(cluster: &mut Cluster) -> Result<(), String> {
    let now = cluster.managers.log_now(cluster.now);
    let rng = &mut cluster.rng;
    let mut spec = base(NAME, "a");
    spec.mode = ServiceMode::Replicated {
        replicas: rng.pick(&[3, 5]).unwrap_or(3),
    };
    spec.slots.ordered = rng
        .pick(&[SlotOrder::All, SlotOrder::Updates])
        .unwrap_or_default();
    spec.slots.patient = rng.percent(50);
    let allowed: u32 = rng.pick(&[1, 1, 1, 2]).unwrap_or(1);
    (spec.update.parallelism, spec.rollback.parallelism) = (allowed, allowed);
    if rng.percent(50) {
        spec.slots.max_unavailable = allowed.to_string();
    }
    spec.update.failure_action = rng
        .pick(&[FailureAction::Pause, FailureAction::Rollback])
        .unwrap_or_default();
    spec.task.container.readiness = Some(Healthcheck {
        net: Some(NetProbe::Tcp { port: 80 }),
        ..Healthcheck::default()
    });
    let made = admit::create_service(&cluster.state, spec, now, rng).map_err(|r| r.to_string())?;
    cluster.ask("services created", Ok(made))
}

/// Cuts a host off, or gives it back its power and its link.
fn link(cluster: &mut Cluster, node: NodeId, works: bool) {
    if let Some(host) = cluster.hosts.get_mut(&node) {
        host.up |= works;
        (host.hears, host.heard) = (works, works);
    }
    let kind = if works { "hosts back" } else { "hosts cut off" };
    cluster.note(kind, format!("{kind}: {}", node.0));
}

/// Sends one random request of a user. Drains have no deadline, because a deadline overrides the wait for members.
fn request(cluster: &mut Cluster, node: NodeId) -> Result<(), String> {
    let now = cluster.managers.log_now(cluster.now);
    let (state, rng) = (&cluster.state, &mut cluster.rng);
    let service = state.services().next().cloned().ok_or("the service is gone")?;
    let (kind, answer) = match rng.below(20) {
        _ if service.is_stopped => return cluster.switch(&[service], Switch::Start),
        0 => return cluster.switch(&[service], Switch::Stop),
        1..=4 => {
            let mut spec = (*service.spec).clone();
            let images = ["a", "b", "c", "d", "e", "missing", "crash", "unready"];
            spec.task.container.image = rng.pick(&images).unwrap_or("a").into();
            (
                "services updated",
                admit::update_service(state, NAME, None, spec, now),
            )
        }
        5 | 6 => (
            "rollbacks asked",
            admit::rollback_service(state, NAME, None, None, now),
        ),
        7..=9 => {
            let replicas: u32 = rng.pick(&[0, 1, 2, 3, 3, 4, 5, 5]).unwrap_or(3);
            (
                "scales",
                admit::scale_services(state, &[(NAME.to_owned(), replicas)]),
            )
        }
        choice => {
            let (kind, availability) = if choice < 13 {
                ("nodes drained", Availability::Drain)
            } else {
                ("nodes activated", Availability::Active)
            };
            let mut spec = state.node(node).ok_or("the node is gone")?.spec.clone();
            (spec.availability, spec.drain) = (availability, None);
            (
                kind,
                admit::update_node(state, &node.to_string(), None, spec, &Default::default(), now),
            )
        }
    };
    cluster.ask(kind, answer)
}

/// The service, the nodes and the tasks, to explain a failure.
pub(super) fn describe(cluster: &Cluster) -> String {
    let state = &cluster.state;
    let services = state.services().map(|s| {
        format!(
            "service v{} {:?} {:?}\n{:?}\n{:?}",
            s.spec_version, s.spec.mode, s.spec.slots, s.spec.update, s.update
        )
    });
    let nodes = state
        .nodes()
        .map(|n| format!("node {} {:?} {:?}", n.id.0, n.spec.availability, n.status));
    let mut tasks = Vec::from_iter(state.tasks().map(|t| {
        format!(
            "{} of {:?}: {} v{} {:?}→{:?} on {:?}, ready {}, loss {:?}, process {} {} {}",
            t.name(),
            t.meta.created_at,
            t.id.short(),
            t.spec_version,
            t.status.state,
            t.desired,
            t.node.map(|n| n.0),
            t.is_ready(),
            t.loss,
            cluster.hosts.values().any(|host| host.runs(t.id)),
            t.status.message,
            t.status.error
        )
    }));
    tasks.sort();
    Vec::from_iter(services.chain(nodes).chain(tasks)).join("\n")
}
