//! The readable text about a node.

use std::collections::BTreeMap;

use client::docker;
use model::object::{Node, NodeRole};
use proto::types::ManagerStatus;

use super::Sheet;
use crate::render;

/// Formats a node with its status as a manager, and the number of tasks of each service that still run during a drain.
pub(crate) fn node(n: &Node, manager: Option<&ManagerStatus>, left: &BTreeMap<String, usize>) -> String {
    let (host, mut sheet) = (&n.description, Sheet::default());
    sheet.line("ID", n.id);
    sheet.pairs("Labels", " - ", &n.spec.labels);
    sheet.line("Hostname", &host.hostname);
    sheet.line("Joined at", n.meta.created_at.rfc3339());
    sheet.head("Status");
    sheet.line(" State", docker::state(n));
    sheet.line_if_set(" Message", &n.status.message);
    sheet.line(" Availability", docker::availability(n));
    if !left.is_empty() {
        let services: Vec<String> = left.iter().map(|(name, n)| format!("{name} {n}")).collect();
        sheet.line(" Tasks Left", services.join(", "));
    }
    let address = host.address.rsplit_once(':');
    sheet.line_if_set(" Address", address.map_or(host.address.as_str(), |(ip, _)| ip));
    if host.cannot_map_users {
        sheet.line(" User Namespaces", "do not work: see the log of the daemon");
    }
    if host.disk_is_short {
        sheet.line(" Disk", docker::disk(n));
    }
    if !n.status.unreached.is_empty() {
        let others: Vec<String> = n.status.unreached.iter().map(ToString::to_string).collect();
        sheet.line(" Data Plane", docker::data_plane(n));
        sheet.line(" Unreached Nodes", others.join(", "));
    }
    if n.spec.role == NodeRole::Manager {
        let status = match manager {
            Some(manager) if manager.reachable => "Reachable",
            Some(_) => "Unreachable",
            None => "Unknown",
        };
        let is_leader = manager.is_some_and(|m| m.leader);
        sheet.head("Manager Status");
        sheet.line(" Address", manager.map_or("", |m| m.address.as_str()));
        sheet.line(" Raft Status", status);
        sheet.line(" Leader", if is_leader { "Yes" } else { "No" });
    }
    sheet.head("Platform");
    sheet.line(" Operating System", &host.platform.os);
    sheet.line(" Architecture", &host.platform.arch);
    sheet.head("Resources");
    sheet.line(" CPUs", host.cpus);
    sheet.line(" Memory", render::bytes(host.memory.0, 1024, 4));
    for (kind, count) in &host.generic.counted {
        sheet.line(&format!(" {kind}"), count);
    }
    for (kind, names) in &host.generic.named {
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        sheet.line(&format!(" {kind}"), names.join(", "));
    }
    sheet.line("Engine Version", &host.engine_version);
    sheet.pairs("Engine Labels", " - ", &host.engine_labels);
    if !n.identity.issuer.is_empty() {
        sheet.head("TLS Info");
        sheet.line(" Issuer", &n.identity.issuer);
        sheet.line(" Expires at", n.identity.expires_at.rfc3339());
    }
    sheet.0
}
