//! Converts the ports of tasks, which travel as one list of numbers for each protocol.

use model::spec::{Protocol, SocketPort};

use super::{WireError, small};

/// The numbers of the `ports` with this protocol.
pub(super) fn port_numbers<'a>(
    ports: impl IntoIterator<Item = &'a SocketPort>,
    protocol: Protocol,
) -> Vec<u32> {
    let of_protocol = ports.into_iter().filter(|port| port.protocol == protocol);
    of_protocol.map(|port| port.number.into()).collect()
}

/// The ports of both lists. It fails for a number above 65535.
pub(super) fn socket_ports<T: FromIterator<SocketPort>>(
    tcp: &[u32],
    udp: &[u32],
    field: &'static str,
) -> Result<T, WireError> {
    let tcp = tcp
        .iter()
        .map(|number| small(*number, field).map(SocketPort::tcp));
    let udp = udp
        .iter()
        .map(|number| small(*number, field).map(SocketPort::udp));
    tcp.chain(udp).collect()
}
