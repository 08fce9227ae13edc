//! One type for all kinds of connections. An HTTP server or client is compiled anew for each type of connection and of connector.

use std::pin::Pin;
use std::task::{Context, Poll};

use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::transport::{Channel, Endpoint, Uri};
use tower::BoxError;

type Pending<T, E> = Pin<Box<dyn Future<Output = Result<T, E>> + Send>>;

/// A connection that carries bytes both ways.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for S {}

/// A connection of any kind.
pub type AnyStream = Box<dyn ByteStream>;

/// Opens the connections of a [`Channel`].
pub(crate) struct AnyConnector(Box<dyn FnMut() -> Pending<TokioIo<AnyStream>, BoxError> + Send>);

impl AnyConnector {
    pub(crate) fn new<F, S, E>(mut open: impl FnMut() -> F + Send + 'static) -> Self
    where
        F: Future<Output = Result<S, E>> + Send + 'static,
        S: ByteStream + 'static,
        E: std::error::Error + Send + Sync + 'static,
    {
        Self(Box::new(move || -> Pending<TokioIo<AnyStream>, BoxError> {
            let opening = open();
            Box::pin(async move {
                match opening.await {
                    Ok(stream) => Ok(TokioIo::new(Box::new(stream) as AnyStream)),
                    Err(error) => Err(Box::new(error) as BoxError),
                }
            })
        }))
    }

    /// Opens the first connection. The box keeps the code of the client in this crate.
    pub(crate) fn connect(self, endpoint: Endpoint) -> Pending<Channel, tonic::transport::Error> {
        Box::pin(async move { endpoint.connect_with_connector(self).await })
    }
}

impl tower::Service<Uri> for AnyConnector {
    type Response = TokioIo<AnyStream>;
    type Error = BoxError;
    type Future = Pending<TokioIo<AnyStream>, BoxError>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        (self.0)()
    }
}
