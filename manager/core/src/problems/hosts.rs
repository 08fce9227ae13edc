//! The problems that keep a node from its work although its daemon answers.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::node_facts::{DiskFacts, HiddenFolder, MemoryShortage, NodeFacts};
use model::object::{Node, Object};
use model::problem::{AffectedObject, ProblemKind as K, Severity};

use super::findings::{Findings, object, service_object, services_on, users_of_failed};
use crate::allocate::{hidden_routes, is_unavoidable};
use crate::state::State;
use crate::state::volumes::{owner, tasks_on_node_with};

/// `facts` is absent until the node has reported.
pub(super) fn find(state: &State, facts: Option<&NodeFacts>, node: &Node, name: &str, out: &mut Findings) {
    of_routes(state, node, name, out);
    let Some(facts) = facts else {
        if node.description.disk_is_short {
            let summary = format!("The disk of node {name} is nearly full");
            out.add(
                K::DiskShort,
                object("node", name, None),
                summary,
                format!("rswarm system df # on {name}"),
            );
        }
        for kind in [
            K::DiskUnwritable,
            K::FirewallBlocks,
            K::ConnectionsShort,
            K::DiskShort,
            K::MemoryShort,
        ] {
            out.cannot_tell(kind, name);
        }
        return;
    };
    for disk in &facts.disks {
        of_disk(state, disk, node, name, out);
    }
    if let Some(shortage) = &facts.memory_shortage {
        of_memory(state, shortage, name, out);
    }
    if !facts.address_problem.is_empty() {
        let summary = format!("Node {name} waits for its address");
        out.add(
            K::NodeCutOff,
            object("node", name, None),
            summary,
            format!("rswarm doctor # on {name}"),
        )
        .because(&facts.address_problem);
    }
    if !facts.packet_loss.is_empty() {
        let summary = format!("Node {name} loses traffic to the containers of other nodes");
        let command = format!("rswarm doctor # on {name}");
        let raw = out.add(K::NodeCutOff, object("node", name, None), summary, command);
        raw.problem.affected.extend(services_on(state, node));
        raw.because(&facts.packet_loss);
    }
    if !facts.firewall.is_empty() {
        let summary = format!("The firewall of node {name} may block its containers, or miss a ban");
        let raw = out.add(
            K::FirewallBlocks,
            object("node", name, None),
            summary,
            format!("rswarm doctor # on {name}"),
        );
        raw.problem.affected.extend(services_on(state, node));
        raw.because(&facts.firewall);
    }
    if !facts.tracking_shortage.is_empty() {
        let summary = format!("Node {name} has little room for new connections");
        let command = format!("rswarm doctor # on {name}");
        let raw = out.add(K::ConnectionsShort, object("node", name, None), summary, command);
        raw.problem.affected.extend(services_on(state, node));
        raw.because(&facts.tracking_shortage);
    }
    for volume in &facts.deleted_folders {
        let users = users_of_failed(state, node.id, volume);
        if !users.is_empty() {
            let own = object("volume", volume, owner::of(state, volume).stack());
            let raw = out.add(
                K::VolumeUnavailable,
                own,
                format!("Volume {volume} cannot be used"),
                format!("rswarm volume history {volume}"),
            );
            raw.critical_if(true).problem.affected.extend(users);
            raw.because(&format!("its folder on {name} was deleted under a running task: put its files back and use `rswarm volume adopt`, restore a backup, or promote a standby"));
        }
    }
    for hidden in &facts.hidden_folders {
        let (volume, path) = (&hidden.volume, &hidden.path);
        let Some(task) = tasks_on_node_with(state, node.id, volume).next() else {
            continue;
        };
        let own = object("volume", volume, owner::of(state, volume).stack());
        let summary = format!("The copies of volume {volume} lack the files in {path}");
        let command = format!("rswarm service inspect --pretty {}", task.service_name);
        let raw = out
            .add(K::ProtectionIneffective, own, summary, command)
            .because(HiddenFolder::ADVICE);
        raw.problem
            .affected
            .extend(state.service(task.service).map(|service| service_object(service)));
    }
}

/// Only the service of the named task is affected, so the users of other stacks do not read its name.
fn of_memory(state: &State, shortage: &MemoryShortage, name: &str, out: &mut Findings) {
    let raw = out.add(
        K::MemoryShort,
        object("node", name, None),
        format!("Node {name} is short of memory"),
        format!("rswarm stats --no-stream # on {name}"),
    );
    let task = shortage.task.and_then(|id| state.task(id));
    let advice = match task.and_then(|task| Some((task, state.service(task.service)?))) {
        Some((task, service)) => {
            raw.problem.affected.push(service_object(service));
            format!(
                "task {} is furthest above its reservation, by {}: limit its memory, or reserve what it needs",
                task.name(),
                shortage.excess
            )
        }
        None => {
            "no task is above its reservation: look at the other containers and programs of the host".into()
        }
    };
    raw.because(&format!(
        "only {} of {} are available, and {advice}",
        shortage.available, shortage.total
    ));
}

/// Finds the tasks of a node from which one of their networks hides machines that the node reaches.
fn of_routes(state: &State, node: &Node, name: &str, out: &mut Findings) {
    let Some(cluster) = state.cluster().filter(|_| !node.description.routes.is_empty()) else {
        return;
    };
    let (mut routes, mut networks, mut services) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    for task in state
        .tasks_of_node(node.id)
        .filter(|task| task.is_live() && !task.spec.host_network)
    {
        for network in task.addresses.iter().filter_map(|(id, _)| state.network(*id)) {
            for route in hidden_routes(node, network).filter(|route| !is_unavoidable(cluster, route)) {
                routes.insert(route);
                networks.insert(network.id);
                services.insert(task.service);
            }
        }
    }
    let Some(route) = routes.first() else {
        return;
    };
    // Users of other stacks read the texts, so only the affected objects name networks and subnets.
    let summary = format!("A network overlaps with the route of node {name} to {route}");
    let raw = out.add(
        K::SubnetOverlaps,
        object("node", name, None),
        summary,
        "rswarm network ls".into(),
    );
    raw.because("its tasks cannot reach other machines in its subnet: remove the network, and create it again with a free subnet; in a project, run `rswarm down` and `rswarm up`");
    for network in networks.into_iter().filter_map(|id| state.network(id)) {
        let own = Object::Network(Arc::clone(network));
        let affected = &mut raw.problem.affected;
        affected.push(object("network", own.name(), own.stack()));
        for subnet in &network.subnets {
            if routes.iter().any(|route| model::check::overlap(subnet, route)) {
                affected.push(object("subnet", &subnet.to_string(), own.stack()));
            }
        }
    }
    let services = services
        .into_iter()
        .filter_map(|id| Some(service_object(state.service(id)?)));
    raw.problem.affected.extend(services);
}

fn users_on(state: &State, node: &Node, volume: &str) -> Vec<AffectedObject> {
    let tasks = tasks_on_node_with(state, node.id, volume);
    tasks
        .filter_map(|task| Some(service_object(state.service(task.service)?)))
        .collect()
}

fn of_disk(state: &State, disk: &DiskFacts, node: &Node, name: &str, out: &mut Findings) {
    let Some(severity) = disk.severity() else {
        return;
    };
    let (kind, what, command, advice) = match (disk.fault.is_empty(), disk.volume.is_empty()) {
        (false, is_shared) => (
            K::DiskUnwritable,
            "takes no writes",
            if is_shared {
                "rswarm doctor"
            } else {
                "findmnt --real"
            },
            "`dmesg` shows the errors of the disk",
        ),
        (true, true) => (
            K::DiskShort,
            "is nearly full",
            "rswarm system df",
            "delete files, images or snapshots of volumes, or enlarge the disk",
        ),
        (true, false) => (
            K::DiskShort,
            "is nearly full",
            "df --output=target,avail,pcent,ipcent -h",
            "delete files or snapshots, enlarge the disk, or use `rswarm volume move`",
        ),
    };
    if kind == K::DiskUnwritable {
        out.unwritable.insert(node.id, name.to_owned());
    }
    let summary = format!("A disk of node {name} {what}");
    // The path of a volume's own disk has its name, which is not for the users of other stacks.
    let place = if disk.volume.is_empty() {
        &disk.path
    } else {
        "a volume"
    };
    let raw = out.add(
        kind,
        object("node", name, None),
        summary,
        format!("{command} # on {name}"),
    );
    raw.because(&format!("the disk of {place} {}: {advice}", disk.state()))
        .critical_if(severity == Severity::Critical);
    if disk.volume.is_empty() {
        // Only the rules for volumes and tasks know which services suffer.
        raw.problem.affected.extend(
            services_on(state, node)
                .into_iter()
                .filter(|_| severity == Severity::Critical),
        );
    } else {
        let volume = object("volume", &disk.volume, owner::of(state, &disk.volume).stack());
        let judged = |own| AffectedObject { severity, ..own };
        raw.problem.affected.push(judged(volume));
        raw.problem.affected.extend(if kind == K::DiskUnwritable {
            users_of_failed(state, node.id, &disk.volume)
        } else {
            users_on(state, node, &disk.volume)
                .into_iter()
                .map(judged)
                .collect()
        });
    }
}
