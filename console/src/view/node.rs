//! The list of nodes, and the page of one node.

use client::status::manager_status;
use client::{docker, sizes};
use maud::{Markup, html};
use model::Timestamp;
use model::access::Rights;
use model::object::NodeState;

use super::actions;
use super::health::{ListedNode, node_health};
use super::parts::{self, Tone, ago, badge, card, facts, heading, notice, path, sentence, table};

/// Says what is wrong with a node; empty if nothing is. `nodes` have the names of those that it does not reach.
pub(crate) fn trouble(listed @ (node, _): &ListedNode, nodes: &[ListedNode]) -> String {
    if node.status.state != NodeState::Ready {
        node.status.message.clone()
    } else if node_health(listed).0 == Tone::Bad {
        "the other managers get no answer from this manager".into()
    } else if node.description.disk_is_short {
        "free space on its disk, for example with `rswarm system prune`".into()
    } else if node.status.unreached.is_empty() {
        String::new()
    } else {
        let unreached = nodes
            .iter()
            .filter(|(other, _)| node.status.unreached.contains(&other.id));
        let names = Vec::from_iter(unreached.map(|(other, _)| other.description.hostname.as_str()));
        format!("packets of networks do not reach {}", names.join(", "))
    }
}

fn role((node, manager): &ListedNode) -> String {
    match manager_status(node, manager.as_ref()) {
        "" => "Worker".into(),
        status => format!("Manager, {}", status.to_lowercase()),
    }
}

/// The table of nodes.
pub(crate) fn list(nodes: &[ListedNode]) -> Markup {
    let rows = html! {
        @for listed in nodes {
            @let (node, (tone, word)) = (&listed.0, node_health(listed));
            tr id={ "n-" (node.id) } {
                td { a href=(path("nodes", &node.id.to_string())) { (node.description.hostname) } }
                td { (badge(tone, word)) }
                td { (role(listed)) }
                td.mono { (docker::address_without_port(&node.description.address)) }
                td.num { (node.description.cpus) }
                td.num { (sizes::bytes(node.description.memory.0, 1024, 4)) }
                td { (node.description.engine_version) }
            }
        }
    };
    table(
        &["Node", "State", "Role", "Address", ">CPUs", ">Memory", "Version"],
        rows,
    )
}

/// The top of the page of a node.
pub(crate) fn head(listed: &ListedNode, nodes: &[ListedNode], rights: &Rights) -> Markup {
    let ((tone, word), trouble) = (node_health(listed), trouble(listed, nodes));
    html! {
        (heading(&[("Nodes", "/nodes")], &listed.0.description.hostname, html! { (badge(tone, word)) (actions::of_node(&listed.0, rights)) }))
        @if !trouble.is_empty() { (notice(tone, sentence(&trouble))) }
    }
}

/// The settings and the size of a node.
pub(crate) fn details(listed @ (node, _): &ListedNode, now: Timestamp) -> Markup {
    let (host, labels) = (
        &node.description,
        node.spec.labels.iter().chain(&node.description.engine_labels),
    );
    let settings = [
        ("Role", html! { (role(listed)) }),
        ("Availability", html! { (docker::availability(node)) }),
        ("Address", html! { span.mono { (host.address) } }),
        ("Labels", parts::labels(labels)),
        ("Joined", ago(node.meta.created_at, now)),
        ("ID", html! { span.mono { (node.id) } }),
    ];
    let machine = [
        ("CPUs", html! { (host.cpus) }),
        ("Memory", html! { (sizes::bytes(host.memory.0, 1024, 4)) }),
        ("Disk", html! { (docker::disk(node)) }),
        ("Networks", html! { (docker::data_plane(node)) }),
        ("Platform", html! { (host.platform.os) "/" (host.platform.arch) }),
        ("Version", html! { (host.engine_version) }),
    ];
    html! { .columns { (card("Node", facts(&settings))) (card("Machine", facts(&machine))) } }
}
