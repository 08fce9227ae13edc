//! The ports of the host that need this process: ports of other programs, published ports with the PROXY protocol, and clients that the
//! kernel cannot redirect.

pub(crate) mod host_ports;
mod ipv6_relay;
pub(crate) mod open_ports;
pub(crate) mod proxy;
