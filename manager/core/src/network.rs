//! The ways of clients to tasks: routes, ports of hosts, the floating address, and the data plane between nodes.

pub mod challenge_acks;
pub mod confirmations;
pub mod connection_drains;
pub mod data_plane;
pub mod floating;
pub mod host_ports;
pub mod routes;
