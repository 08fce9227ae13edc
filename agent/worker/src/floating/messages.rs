//! The messages between candidates: UDP datagrams with a signature (HMAC-SHA-256) and JSON.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use agent_core::floating::{FloatingMessage, FloatingPlan};
use ring::digest::SHA256_OUTPUT_LEN;
use ring::hmac;

use super::order::KeeperOrder;

/// The most bytes of a datagram. Today's have less than 300.
const DATAGRAM_MAX: usize = 1024;
/// The most datagrams that one round reads, so that a flood cannot hold it up.
const DATAGRAMS_MAX: usize = 1024;
/// Datagrams to lost hosts count against this buffer while they wait for ARP. They must not block those to others.
const SEND_BUFFER: usize = 4 << 20;

/// The UDP port of this candidate. It has the number of the node's TCP port.
#[derive(Default)]
pub(super) struct ElectionPort {
    socket: Option<(SocketAddr, UdpSocket)>,
    /// The sender of each message that was last received.
    senders: Vec<SocketAddr>,
}

impl ElectionPort {
    /// Opens the port unless it is open. The keeper that this one replaces has it for a moment.
    pub(super) fn open(&mut self, order: &KeeperOrder) -> Result<(), String> {
        let own = order
            .own_address
            .ok_or("the managers know no address of this node")?;
        let any = if own.is_ipv4() {
            IpAddr::from(Ipv4Addr::UNSPECIFIED)
        } else {
            IpAddr::from(Ipv6Addr::UNSPECIFIED)
        };
        let at = SocketAddr::new(any, own.port());
        self.socket.take_if(|(known, _)| *known != at);
        if self.socket.is_none() {
            let socket = UdpSocket::bind(at)
                .and_then(|socket| socket.set_nonblocking(true).map(|()| socket))
                .map_err(|error| {
                    format!("cannot listen at {at}/udp: {error}: stop the program that `ss -lnup` names")
                })?;
            let _ = rustix::net::sockopt::set_socket_send_buffer_size_force(&socket, SEND_BUFFER);
            self.socket = Some((at, socket));
        }
        Ok(())
    }

    /// The messages with a valid signature that have arrived.
    pub(super) fn receive(&mut self, order: &KeeperOrder) -> Vec<FloatingMessage> {
        let (key, mut buffer) = (key(&order.key), [0; DATAGRAM_MAX]);
        let read = |_| {
            let (length, sender) = self.socket.as_ref()?.1.recv_from(&mut buffer).ok()?;
            Some(decode(&key, &buffer[..length]).map(|message| (sender, message)))
        };
        let (senders, messages) = (0..DATAGRAMS_MAX).map_while(read).flatten().unzip();
        self.senders = senders;
        messages
    }

    pub(super) fn send(&self, order: &KeeperOrder, plan: &FloatingPlan) {
        let Some((_, socket)) = &self.socket else { return };
        let replies = plan
            .replies
            .iter()
            .map(|(at, reply)| (std::slice::from_ref(&self.senders[*at]), *reply));
        let to_all = plan.to_all.into_iter().chain(plan.greeting);
        for (receivers, message) in replies.chain(to_all.map(|message| (&order.others[..], message))) {
            let datagram = encode(&key(&order.key), &message);
            for receiver in receivers {
                // The election copes with lost messages.
                let _ = socket.send_to(&datagram, receiver);
            }
        }
    }
}

fn key(bytes: &[u8]) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, bytes)
}

fn encode(key: &hmac::Key, message: &FloatingMessage) -> Vec<u8> {
    let json = serde_json::to_vec(message).expect("a message has only numbers and an address");
    [hmac::sign(key, &json).as_ref(), json.as_slice()].concat()
}

fn decode(key: &hmac::Key, datagram: &[u8]) -> Option<FloatingMessage> {
    let (signature, json) = datagram.split_at_checked(SHA256_OUTPUT_LEN)?;
    hmac::verify(key, json, signature).ok()?;
    serde_json::from_slice(json).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_message_with_the_right_key_is_read() {
        let json = format!(
            r#"{{"sender":{},"address":"2001:db8::10","version":7,"statement":{{"Hold":{{"term":-1}}}}}}"#,
            u128::MAX
        );
        let (message, right): (FloatingMessage, _) = (serde_json::from_str(&json).unwrap(), key(b"right"));
        let datagram = encode(&right, &message);
        assert!(
            datagram.ends_with(json.as_bytes()),
            "other releases read this format"
        );
        assert_eq!(decode(&right, &datagram), Some(message));
        assert_eq!(decode(&key(b"wrong"), &datagram), None);
        for at in 0..datagram.len() {
            let mut changed = datagram.clone();
            changed[at] ^= 1;
            assert_eq!(
                (decode(&right, &changed), decode(&right, &datagram[..at])),
                (None, None)
            );
        }
    }
}
