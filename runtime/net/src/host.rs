//! Everything that the dataplane changes in the host's own namespace: its link, forwarding and the firewall.

pub(crate) mod addresses;
mod bans;
pub(crate) mod docker_user;
pub(crate) mod firewall;
pub(crate) mod forwarding;
pub(crate) mod ipv6;
mod owner_rules;
pub(crate) mod routes;
pub(crate) mod uplink;
