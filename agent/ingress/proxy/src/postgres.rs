//! The plain bytes with which PostgreSQL agrees on TLS before the handshake.

use std::io;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Each request is its length and a code.
const TLS_REQUEST: u64 = (8 << 32) | 80_877_103;
const GSS_REQUEST: u64 = (8 << 32) | 80_877_104;
const YES: u8 = b'S';
const NO: u8 = b'N';

/// Agrees to TLS if the client asks for it as PostgreSQL does, and returns whether it did.
pub(crate) async fn greet_client(socket: &mut TcpStream) -> io::Result<bool> {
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
