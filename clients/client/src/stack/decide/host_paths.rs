//! Keeps the services of a Compose project on the node that has their absolute paths and devices, wherever `up` runs.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use deploy::Converted;
use model::NodeId;
use model::object::{Availability, Node, Service};
use model::spec::{Mount, MountKind, ServiceMode, ServiceSpec};
use model::task_state::TaskState;

use super::view::{ClusterView, Halt, ViewQuestion, need};
use crate::stack::frontend::Messages;

/// Finds the nodes that have the paths of a commit, whose conversion sees no host. The leader takes the place of the node where `up` runs.
pub(super) fn find_for_commit(view: &ClusterView, converted: &mut Converted) -> Result<(), Halt> {
    if converted.path_nodes.is_empty() {
        return Ok(());
    }
    let nodes = view.need_nodes()?.iter();
    let active = nodes.filter(|node| node.spec.availability == Availability::Active);
    let here = active
        .map(|node| node.id)
        .find(|id| id.to_string() == view.info.node_id);
    let is_made = |mount: &Mount| {
        matches!(
            mount.kind,
            MountKind::Bind {
                create_source: true,
                ..
            }
        )
    };
    for spec in &converted.stack.services {
        if let Some(node) = converted.path_nodes.get_mut(&spec.name) {
            let has_path = here.is_some()
                && (spec.task.mounts().any(is_made)
                    || view
                        .need_real_paths(spec.task.host_paths())?
                        .iter()
                        .any(Option::is_some));
            *node = here.filter(|_| has_path);
        }
    }
    Ok(())
}

/// Whether a service is a single replica that writes to a path and has no constraint.
fn is_untied_writer(service: &Service) -> bool {
    let (spec, paths) = (&service.spec, service.spec.task.host_paths());
    let writes =
        |mount: &Mount| !mount.read_only && mount.node_path().is_some_and(|path| paths.contains(&path));
    spec.task.mounts().any(writes)
        && spec.task.placement.constraints.is_empty()
        && spec.mode == (ServiceMode::Replicated { replicas: 1 })
}

/// The specs of the deployed services. An untied writer gets a constraint for the node of its last task.
pub(super) fn tied_to_their_nodes(view: &ClusterView) -> Result<Vec<Arc<ServiceSpec>>, Halt> {
    let writers = view.deployed.iter().filter(|service| is_untied_writer(service));
    let writers = Vec::from_iter(writers.map(|service| service.id));
    let mut specs = view.stored();
    for (service, spec) in view.deployed.iter().zip(&mut specs) {
        if writers.contains(&service.id) {
            let last = need(view.tasks.as_ref(), ViewQuestion::Tasks(writers.clone()))?
                .iter()
                .filter(|task| task.service == service.id && task.running_at.is_some())
                .max_by_key(|task| task.running_at);
            // A new constraint would repeat a finished migration.
            let node = last
                .filter(|task| service.is_stopped || task.status.state != TaskState::Complete)
                .and_then(|task| task.node);
            let constraints = &mut Arc::make_mut(spec).task.placement.constraints;
            constraints.extend(node.map(|id| format!("node.id=={id}")));
        }
    }
    Ok(specs)
}

/// Gives a constraint to each service that only its paths place. `earlier` has the specs of the deployed services, then of the removed ones.
pub(crate) fn place(
    view: &ClusterView,
    out: &impl Messages,
    converted: &mut Converted,
    earlier: &[Arc<ServiceSpec>],
) -> Result<(), Halt> {
    if converted.path_nodes.is_empty() {
        return Ok(());
    }
    let nodes = view.need_nodes()?;
    let hosts: BTreeMap<NodeId, String> = (nodes.iter())
        .map(|node| (node.id, node.description.hostname.clone()))
        .collect();
    let earlier = Vec::from_iter(earlier.iter().map(|old| with_node_id(old, nodes)));
    for spec in &mut converted.stack.services {
        let Some(&here) = converted.path_nodes.get(&spec.name) else {
            continue;
        };
        let node = choose_and_tell(out, spec, here, &earlier, &hosts);
        spec.task.placement.constraints = Vec::from_iter(node.map(|id| format!("node.id=={id}")));
    }
    Ok(())
}

/// Names the node of a spec by its id, if its constraints allow only one. Its files stay there when the constraints go.
fn with_node_id(spec: &Arc<ServiceSpec>, nodes: &[Arc<Node>]) -> Arc<ServiceSpec> {
    let (mut tied, constraints) = (spec.clone(), &spec.task.placement.constraints);
    let mut allowed = nodes
        .iter()
        .filter(|node| model::constraint::all_hold(node, constraints));
    if let (Some(only), None) = (allowed.next(), allowed.next())
        && !constraints.is_empty()
        && !spec.task.host_paths().is_empty()
    {
        Arc::make_mut(&mut tied).task.placement.constraints = vec![format!("node.id=={}", only.id)];
    }
    tied
}

/// Like [`choose`], but `here` replaces a node that `hosts` lacks. Tells the user of a choice that may surprise.
fn choose_and_tell(
    out: &impl Messages,
    spec: &ServiceSpec,
    here: Option<NodeId>,
    earlier: &[Arc<ServiceSpec>],
    hosts: &BTreeMap<NodeId, String>,
) -> Option<NodeId> {
    let mut node = choose(spec, here, earlier);
    let (name, paths) = (&spec.name, spec.task.host_paths().join(", "));
    match node.map(|id| hosts.get(&id)) {
        Some(None) if here.is_some() => {
            out.warn(&format!(
                "service {name}: its node was removed from the cluster, so this deploy asks for {paths:.200} of this node"
            ));
            node = here;
        }
        Some(None) => out.warn(&format!(
            "service {name}: the node with {paths:.200} was removed from the cluster, so it waits: choose another node with deploy.placement.constraints"
        )),
        Some(Some(host)) if node != here => out.note(&format!(
            "Service {name} stays on {host}, as an earlier deploy chose, and uses {paths:.200} there. deploy.placement.constraints chooses other nodes"
        )),
        None if hosts.len() > 1 => out.warn(&format!(
            "service {name} may run on any node, and uses {paths:.200} of that node: name the right nodes in deploy.placement.constraints"
        )),
        Some(Some(_)) | None => {}
    }
    node
}

/// The node of a service. `here` is the node that has or gets one of the paths. Earlier specs come first, because their tasks have
/// written the files.
fn choose(spec: &ServiceSpec, here: Option<NodeId>, earlier: &[Arc<ServiceSpec>]) -> Option<NodeId> {
    let paths = spec.task.host_paths();
    let overlaps = |old: &String| {
        (paths.iter()).any(|new| Path::new(new).starts_with(old) || Path::new(old).starts_with(new))
    };
    let shares = |old: &&Arc<ServiceSpec>| old.task.host_paths().iter().any(overlaps);
    let pin = |old: &Arc<ServiceSpec>| old.task.placement.bound_node()?.parse::<NodeId>().ok();
    let own = earlier.iter().find(|old| old.name == spec.name);
    if let Some(own) = own.filter(shares) {
        // A service without a node may have its files anywhere, so it stays as it is.
        return pin(own);
    }
    let of_others = || earlier.iter().filter(shares).find_map(pin);
    own.and_then(pin).or_else(of_others).or(here)
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use model::object::{Meta, NodeDescription, NodeIdentity, NodeSpec, NodeStatus};

    use super::*;

    #[derive(Default)]
    struct KeptNotes(RefCell<String>);

    impl Messages for KeptNotes {
        fn note(&self, text: &str) {
            self.0.borrow_mut().push_str(text);
        }

        fn warn(&self, text: &str) {
            panic!("unexpected warning: {text}");
        }
    }

    fn spec((name, path, node): (&str, &str, Option<u128>)) -> Arc<ServiceSpec> {
        let mut spec = ServiceSpec {
            name: name.into(),
            ..ServiceSpec::default()
        };
        let mount = deploy::grammar::parse_mount(&format!("type=bind,src={path},dst=/d"));
        spec.task.container.mounts.push(mount.unwrap());
        spec.task
            .placement
            .constraints
            .extend(node.map(|id| format!("node.id=={}", NodeId(id))));
        Arc::new(spec)
    }

    #[test]
    fn a_service_stays_on_the_only_node_that_its_earlier_constraint_allowed() {
        let nodes = [1, 2].map(|id| {
            Arc::new(Node {
                id: NodeId(id),
                meta: Meta::default(),
                spec: NodeSpec::default(),
                description: NodeDescription {
                    hostname: format!("h{id}"),
                    ..NodeDescription::default()
                },
                status: NodeStatus::default(),
                identity: NodeIdentity::default(),
            })
        });
        let web = spec(("web", "/srv", None));
        for (constraint, wanted) in [
            ("node.hostname==h2", Some(NodeId(2))),
            ("node.hostname!=h3", None),
        ] {
            let mut old = web.clone();
            Arc::make_mut(&mut old).task.placement.constraints = vec![constraint.into()];
            assert_eq!(
                choose(&web, Some(NodeId(1)), &[with_node_id(&old, &nodes)]),
                wanted
            );
        }
    }

    #[test]
    fn the_note_on_another_node_names_the_earlier_deploy_as_its_reason() {
        let hosts = BTreeMap::from([1, 2].map(|id| (NodeId(id), format!("h{id}"))));
        let (web, earlier) = (spec(("web", "/new", None)), [spec(("web", "/old", Some(1)))]);
        for (here, wanted) in [
            (1, ""),
            (
                2,
                "Service web stays on h1, as an earlier deploy chose, and uses /new there",
            ),
        ] {
            let notes = KeptNotes::default();
            let node = choose_and_tell(&notes, &web, Some(NodeId(here)), &earlier, &hosts);
            assert_eq!(node, Some(NodeId(1)));
            assert_eq!(notes.0.into_inner().split(". ").next(), Some(wanted));
        }
    }

    #[test]
    fn a_service_stays_on_the_node_on_which_the_stack_has_used_its_path() {
        for (earlier, here, wanted) in [
            (("db", "/other", Some(1)), Some(2), Some(2)),
            (("db", "/other", Some(1)), None, None),
            (("db", "/srv", Some(1)), Some(2), Some(1)),
            (("web", "/srv/a", Some(1)), Some(2), Some(1)),
            (("web", "/srv/a", Some(1)), None, Some(1)),
            (("web", "/srv/a", None), Some(2), None),
            (("web", "/etc/localtime", None), Some(2), Some(2)),
        ] {
            let chosen = choose(&spec(("web", "/srv/a", None)), here.map(NodeId), &[spec(earlier)]);
            assert_eq!(chosen, wanted.map(NodeId), "{earlier:?} {here:?}");
        }
    }
}
