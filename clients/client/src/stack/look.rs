//! Gathers what a deploy must know of the cluster and its hosts. Nothing here changes them.

pub(super) mod docker_data;
pub(super) mod external_networks;
pub(super) mod facts;
pub(super) mod folder_facts;
pub(super) mod host_paths;
pub(super) mod manifest_gaps;
pub(super) mod node_volumes;
pub(super) mod open_ports;
pub(super) mod removed;
pub(super) mod takeover;
