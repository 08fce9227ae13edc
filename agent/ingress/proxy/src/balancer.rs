//! Takes the header of the PROXY protocol from the connection of a load balancer.

use std::io;

use ingress_core::{ProxiedEnds, ProxyHeader};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

/// The bytes of one look at the socket. Nearly all headers fit into it.
const PIECE: usize = 256;

/// Reads the header, and leaves every later byte in the socket.
pub(crate) async fn read_header(socket: &mut TcpStream) -> io::Result<Option<ProxiedEnds>> {
    let (mut bytes, mut piece) = (Vec::new(), [0; PIECE]);
    loop {
        let (taken, arrived) = (bytes.len(), socket.peek(&mut piece).await?);
        bytes.extend_from_slice(&piece[..arrived]);
        match ProxyHeader::read(&bytes) {
            ProxyHeader::Whole(length, ends) => {
                socket.read_exact(&mut piece[..length - taken]).await?;
                return Ok(ends);
            }
            ProxyHeader::Partial if arrived > 0 => socket.read_exact(&mut piece[..arrived]).await?,
            ProxyHeader::Partial | ProxyHeader::Malformed => return Err(io::ErrorKind::InvalidData.into()),
        };
    }
}
