//! The plain bytes with which PostgreSQL agrees on TLS before the handshake, or cancels a statement.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

/// Each request is its length and a code.
const TLS_REQUEST: u64 = (8 << 32) | 80_877_103;
const GSS_REQUEST: u64 = (8 << 32) | 80_877_104;
const YES: u8 = b'S';
const NO: u8 = b'N';
const CANCEL_CODE: u64 = 80_877_102;
/// A cancel request has its length, its code, the ID of a process and a key of 4 to 256 bytes.
const CANCEL_LENGTHS: RangeInclusive<u64> = 16..=268;

/// The ends of an open connection of PostgreSQL.
pub(crate) struct PostgresSession {
    /// The route has allowed this address, and maybe no other one of its subnet.
    client: IpAddr,
    pool: String,
    backend: SocketAddr,
}

/// The sessions of one IPv4 address or IPv6 subnet. Its limit of connections bounds their number.
#[derive(Default)]
pub(crate) struct PostgresSessions(Mutex<Vec<Weak<PostgresSession>>>);

impl PostgresSessions {
    /// Remembers a session until the result is dropped.
    pub(crate) fn add(&self, client: IpAddr, pool: String, backend: SocketAddr) -> Arc<PostgresSession> {
        let (session, mut all) = (
            Arc::new(PostgresSession {
                client,
                pool,
                backend,
            }),
            self.0.lock(),
        );
        all.retain(|known| known.strong_count() > 0);
        all.push(Arc::downgrade(&session));
        session
    }

    /// The backends for a cancel request, which names no host. With several pools there are none: no other service may learn the key.
    fn backends(&self, client: IpAddr) -> BTreeSet<SocketAddr> {
        let mut open = Vec::from_iter(self.0.lock().iter().filter_map(Weak::upgrade));
        open.retain(|session| session.client == client);
        if open.iter().any(|session| session.pool != open[0].pool) {
            return BTreeSet::new();
        }
        open.iter().map(|session| session.backend).collect()
    }
}

/// Returns when the server has closed the connection. If the client went on earlier, its next statement could be cancelled.
async fn cancel_at(backend: SocketAddr, request: Vec<u8>) -> io::Result<()> {
    let mut socket = TcpStream::connect(backend).await?;
    socket.write_all(&request).await?;
    socket.read_u8().await.ok();
    Ok(())
}

/// Agrees to TLS if the client asks for it as PostgreSQL does, and returns whether it did.
/// A cancel request goes to the backends of the `sessions` of `client`, and ends the connection.
pub(crate) async fn greet_client(
    socket: &mut TcpStream,
    client: IpAddr,
    sessions: &PostgresSessions,
) -> io::Result<bool> {
    let mut first = [0_u8];
    socket.peek(&mut first).await?;
    // No record of TLS begins with a zero.
    if first[0] != 0 {
        return Ok(false);
    }
    let mut request = socket.read_u64().await?;
    if request == GSS_REQUEST {
        socket.write_u8(NO).await?;
        request = socket.read_u64().await?;
    }
    let (length, code) = (request >> 32, request & u64::from(u32::MAX));
    if code == CANCEL_CODE && CANCEL_LENGTHS.contains(&length) {
        let mut whole = request.to_be_bytes().to_vec();
        whole.resize(usize::try_from(length).map_err(io::Error::other)?, 0);
        socket.read_exact(&mut whole[size_of::<u64>()..]).await?;
        let mut calls = JoinSet::new();
        for backend in sessions.backends(client) {
            calls.spawn(cancel_at(backend, whole.clone()));
        }
        while calls.join_next().await.is_some() {}
        return Err(io::ErrorKind::ConnectionAborted.into());
    }
    if request != TLS_REQUEST {
        return Err(io::ErrorKind::InvalidData.into());
    }
    socket.write_u8(YES).await?;
    Ok(true)
}

/// Asks a server for TLS.
pub(crate) async fn ask_server(socket: &mut TcpStream) -> io::Result<()> {
    socket.write_u64(TLS_REQUEST).await?;
    match socket.read_u8().await? {
        YES => Ok(()),
        NO => Err(io::Error::new(
            io::ErrorKind::Unsupported,
            "it refuses PostgreSQL's request for TLS",
        )),
        _ => Err(io::Error::other(
            "it does not understand PostgreSQL's request for TLS",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cancel_request_reaches_only_open_sessions_and_never_two_services() {
        let (sessions, at) = (PostgresSessions::default(), |port: u16| {
            SocketAddr::from(([127, 0, 0, 1], port))
        });
        let [client, neighbour] = ["fd00::1", "fd00::2"].map(|text| text.parse::<IpAddr>().unwrap());
        let own = [1, 1, 2].map(|port| sessions.add(client, "a".into(), at(port)));
        assert!(sessions.backends(neighbour).is_empty());
        let _beside = sessions.add(neighbour, "b".into(), at(4));
        assert_eq!(Vec::from_iter(sessions.backends(client)), [at(1), at(2)]);
        let _other = sessions.add(client, "b".into(), at(3));
        assert!(sessions.backends(client).is_empty());
        drop(own);
        assert_eq!(Vec::from_iter(sessions.backends(client)), [at(3)]);
    }
}
