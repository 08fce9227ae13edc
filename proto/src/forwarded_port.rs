//! Both ends of `port-forward`: carries one TCP connection through one call.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tonic::Status;
use tonic::codegen::tokio_stream::{Stream, StreamExt};

use crate::host::PortData;

/// Maximum number of bytes in one message.
const PIECE: usize = 32 << 10;
/// Maximum number of messages that wait for the other end. Then the socket is not read, so its writer waits.
pub const QUEUE: usize = 4;

/// Copies data until both directions have ended. Returns whether both have ended in order.
/// Until the socket has got all its data, closing it is a [`reset`], also at the end of this process.
///
/// # Errors
/// The call has failed.
pub async fn carry(
    socket: &mut TcpStream,
    input: &mut (impl Stream<Item = Result<PortData, Status>> + Unpin),
    output: &mpsc::Sender<PortData>,
) -> Result<bool, Status> {
    let _ = socket.set_nodelay(true);
    let _ = socket.set_zero_linger();
    let (mut reader, mut writer) = socket.split();
    // An error ends both directions. `Ok(false)` lets the other one deliver what it has, such as the answer to a refused upload.
    let send = async {
        loop {
            let mut data = Vec::with_capacity(PIECE);
            let read = tokio::select! {
                read = reader.read_buf(&mut data) => read,
                () = output.closed() => return Ok(false),
            };
            let Ok(length) = read else {
                return Err(None::<Status>);
            };
            let message = PortData {
                data,
                closed: length == 0,
                ..PortData::default()
            };
            let is_sent = output.send(message).await.is_ok();
            if length == 0 || !is_sent {
                return Ok(is_sent);
            }
        }
    };
    let receive = async {
        loop {
            let message = match input.next().await {
                Some(Ok(message)) => message,
                Some(Err(status)) => return Err(Some(status)),
                None => return Err(None),
            };
            if writer.write_all(&message.data).await.is_err() {
                return Ok(false);
            }
            if message.closed {
                #[allow(deprecated, reason = "only a time to linger blocks the thread")]
                let _ = writer.as_ref().set_linger(None);
                return Ok(writer.shutdown().await.is_ok());
            }
        }
    };
    match tokio::try_join!(send, receive) {
        Ok((sent, received)) => Ok(sent && received),
        Err(None) => Ok(false),
        Err(Some(status)) => Err(status),
    }
}

/// Closes a socket with an error for its peer, which must not take a part of the data for the whole.
pub fn reset(socket: TcpStream) {
    let _ = socket.set_zero_linger();
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;
    use std::net::Ipv4Addr;

    use tokio::net::TcpListener;
    use tonic::codegen::tokio_stream::wrappers::ReceiverStream;

    use super::*;

    async fn end(input: mpsc::Receiver<PortData>, output: mpsc::Sender<PortData>) -> TcpStream {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let outer = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut inner, _) = listener.accept().await.unwrap();
        tokio::spawn(async move {
            let mut input = ReceiverStream::new(input).map(Ok);
            carry(&mut inner, &mut input, &output).await.unwrap();
        });
        outer
    }

    async fn connection() -> (TcpStream, TcpStream) {
        let (up, down) = (mpsc::channel(QUEUE), mpsc::channel(QUEUE));
        (end(down.1, up.0).await, end(up.1, down.0).await)
    }

    async fn pass_all(from: &mut TcpStream, to: &mut TcpStream) {
        let (sent, mut received) = (b"0123456".repeat(PIECE * QUEUE), Vec::new());
        let write = async {
            from.write_all(&sent).await?;
            from.shutdown().await
        };
        tokio::try_join!(write, to.read_to_end(&mut received)).unwrap();
        assert!(sent == received);
    }

    #[tokio::test]
    async fn an_answer_arrives_after_the_end_of_the_request() {
        let (mut client, mut server) = connection().await;
        pass_all(&mut client, &mut server).await;
        pass_all(&mut server, &mut client).await;
    }

    #[tokio::test]
    async fn a_broken_connection_does_not_look_complete() {
        let (mut client, server) = connection().await;
        reset(server);
        let error = client.read_to_end(&mut Vec::new()).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ConnectionReset);
    }
}
