//! The options of a node that makes or joins a cluster.

use model::object::{Availability, NodeRole};
use proto::control::JoinClusterRequest;

use crate::choice::choice;

/// Values of options for the availability of a node.
pub(crate) const AVAILABILITY: &[(&str, Availability)] = &[
    ("active", Availability::Active),
    ("pause", Availability::Pause),
    ("drain", Availability::Drain),
];
/// Values of options for the role of a node.
pub(crate) const ROLE: &[(&str, NodeRole)] = &[("worker", NodeRole::Worker), ("manager", NodeRole::Manager)];

// Options about a new node.
#[derive(clap::Args)]
pub(crate) struct NodeArgs {
    /// Address on which the node listens for other nodes
    #[arg(long, value_name = "IP|INTERFACE[:PORT]", default_value = "0.0.0.0:2377")]
    listen_addr: String,
    /// Address at which other nodes reach the node [default: detected]
    #[arg(
        long,
        value_name = "IP|HOSTNAME|INTERFACE[:PORT]",
        default_value = "",
        hide_default_value = true
    )]
    advertise_addr: String,
    /// Availability of the node: active, pause (no new tasks) or drain (no tasks)
    #[arg(long, value_name = "AVAILABILITY", default_value = "active", value_parser = choice(AVAILABILITY), hide_possible_values = true)]
    availability: Availability,
    /// Add a label to the node (repeatable)
    #[arg(long, value_name = "KEY=VALUE")]
    label: Vec<String>,
}

impl NodeArgs {
    /// The options as a request without token and managers.
    pub(super) fn join_request(&self) -> JoinClusterRequest {
        let pair = |label: &String| {
            let (key, value) = label.split_once('=').unwrap_or((label, ""));
            (key.to_owned(), value.to_owned())
        };
        JoinClusterRequest {
            listen_addr: self.listen_addr.clone(),
            advertise_addr: self.advertise_addr.clone(),
            availability: proto::types::Availability::from(self.availability).into(),
            labels: self.label.iter().map(pair).collect(),
            ..JoinClusterRequest::default()
        }
    }
}
