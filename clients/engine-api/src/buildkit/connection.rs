//! Connections that change from HTTP/1.1 to HTTP/2, in both directions.

use std::future::Future;
use std::pin::Pin;
use std::task::{self, Poll};

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{Request, StatusCode, header};
use axum::response::{IntoResponse, Response};
use hyper::body::Incoming;
use hyper::client::conn::http2 as client;
use hyper::rt::{Read, Write};
use hyper::server::conn::http2 as server;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioExecutor;
use hyper_util::service::TowerToHyperService;
use proto::channel::WIDE_WINDOW;
use tonic::body::Body;
use tonic::service::Routes;

use crate::error::ApiError;

/// Number of bytes that a client may send on one stream before this side has read them. The files of a context arrive in many small
/// frames, and h2 accepts a full window of those only because the connection has [`WIDE_WINDOW`].
const WINDOW: u32 = 2 << 20;

/// The connection of a request that changes to HTTP/2.
pub(super) struct Connection(OnUpgrade);

impl<S: Send + Sync> FromRequestParts<S> for Connection {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        let upgrade = parts.extensions.remove().map(Self);
        upgrade.ok_or_else(|| {
            ApiError::bad_request(
                "this call needs a connection that changes to HTTP/2: send the headers \"Connection: Upgrade\" and \"Upgrade: h2c\"",
            )
        })
    }
}

impl Connection {
    /// Answers the request. Then `carry` gets the connection.
    pub(super) fn answer<F>(self, carry: impl FnOnce(Upgraded) -> F + Send + 'static) -> Response
    where
        F: Future<Output = ()> + Send + 'static,
    {
        tokio::spawn(async move {
            // This fails if the client leaves before it gets the answer.
            if let Ok(connection) = self.0.await {
                carry(connection).await;
            }
        });
        let headers = [(header::CONNECTION, "Upgrade"), (header::UPGRADE, "h2c")];
        (StatusCode::SWITCHING_PROTOCOLS, headers).into_response()
    }
}

/// Answers the calls on a connection until the client leaves.
pub(super) async fn serve<C>(connection: C, services: Routes)
where
    C: Read + Write + Unpin + Send + 'static,
{
    let mut server = server::Builder::new(TokioExecutor::new());
    server
        .initial_stream_window_size(WINDOW)
        .initial_connection_window_size(WIDE_WINDOW);
    // An error means that the client left in the middle of a call.
    let _ = server
        .serve_connection(connection, TowerToHyperService::new(services))
        .await;
}

/// Sends calls on a connection whose other side is the server.
#[derive(Clone)]
pub(super) struct ReversedCalls(client::SendRequest<Body>);

impl ReversedCalls {
    /// Returns the calls, and a future that carries them until the connection ends.
    pub(super) async fn new<C>(connection: C) -> hyper::Result<(Self, impl Future<Output = ()>)>
    where
        C: Read + Write + Unpin + Send + 'static,
    {
        let mut client = client::Builder::new(TokioExecutor::new());
        client
            .initial_stream_window_size(WINDOW)
            .initial_connection_window_size(WIDE_WINDOW);
        let (requests, connection) = client.handshake(connection).await?;
        Ok((Self(requests), async { drop(connection.await) }))
    }
}

impl tower::Service<Request<Body>> for ReversedCalls {
    type Response = hyper::Response<Incoming>;
    type Error = hyper::Error;
    type Future = Pin<Box<dyn Future<Output = hyper::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, context: &mut task::Context<'_>) -> Poll<hyper::Result<()>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        Box::pin(self.0.send_request(request))
    }
}
