//! Makes and serves calls for the clients and servers that `build.rs` generates.
//!
//! The compiler copies the generic code of tonic for each type that it gets. So it gets the same types for all rpcs: boxed messages to
//! write, bytes to read, and one transport. Only a stream that is read keeps the type of its messages.

use std::convert::Infallible;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use tonic::body::Body;
use tonic::client::GrpcService;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::tokio_stream::{self, Stream, StreamExt};
use tonic::codegen::{Body as HttpBody, BoxFuture, BoxStream, StdError, http};
use tonic::{Request, Response, Status, Streaming};

use crate::codec::{BoxedMessage, FillingCodec, WireMessage, decode};

/// A call that has no response yet.
pub type PendingCall<'a, T> = Pin<Box<dyn Future<Output = Result<Response<T>, Status>> + Send + 'a>>;
pub(crate) type RequestMessages = Request<Pin<Box<dyn Stream<Item = BoxedMessage> + Send>>>;
pub(crate) type HttpReply = BoxFuture<http::Response<Body>, Infallible>;
type ReplyMessages = Response<BoxStream<BoxedMessage>>;
type HandlerReply = BoxFuture<ReplyMessages, Status>;

/// The largest messages, in bytes. An absent limit is the default of tonic.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct MessageLimits {
    pub(crate) decoding: Option<usize>,
    pub(crate) encoding: Option<usize>,
}

/// A service that carries the calls of a client.
pub trait CallTransport: Send {
    /// Waits until the service can take a call.
    fn poll_capacity(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), StdError>>;
    /// Starts a call.
    fn start(&mut self, request: http::Request<Body>) -> BoxFuture<http::Response<Body>, StdError>;
}

impl<T> CallTransport for T
where
    T: GrpcService<Body, Future: Send + 'static> + Send,
    T::ResponseBody: HttpBody<Data = Bytes, Error: Into<StdError>> + Send + 'static,
{
    fn poll_capacity(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        self.poll_ready(cx).map_err(Into::into)
    }

    fn start(&mut self, request: http::Request<Body>) -> BoxFuture<http::Response<Body>, StdError> {
        let response = self.call(request);
        Box::pin(async move { Ok(response.await.map_err(Into::into)?.map(Body::new)) })
    }
}

/// A call that a client is about to make.
pub(crate) struct OutgoingCall<'a> {
    pub(crate) transport: &'a mut dyn CallTransport,
    pub(crate) limits: MessageLimits,
    pub(crate) path: &'static str,
}

impl tower::Service<http::Request<Body>> for OutgoingCall<'_> {
    type Response = http::Response<Body>;
    type Error = StdError;
    type Future = BoxFuture<Self::Response, StdError>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        self.transport.poll_capacity(cx)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        let level = request.headers_mut().entry(crate::release::CLIENT_LEVEL);
        level.or_insert_with(|| crate::release::level().number().into());
        self.transport.start(request)
    }
}

impl<'a> OutgoingCall<'a> {
    async fn ready(self) -> Result<(tonic::client::Grpc<Self>, PathAndQuery), Status> {
        std::future::poll_fn(|cx| self.transport.poll_capacity(cx))
            .await
            .map_err(|error| Status::unknown(format!("Service was not ready: {error}")))?;
        let (limits, path) = (self.limits, PathAndQuery::from_static(self.path));
        let mut grpc = tonic::client::Grpc::new(self);
        if let Some(limit) = limits.decoding {
            grpc = grpc.max_decoding_message_size(limit);
        }
        if let Some(limit) = limits.encoding {
            grpc = grpc.max_encoding_message_size(limit);
        }
        Ok((grpc, path))
    }

    #[inline(never)]
    fn read_bytes(self, request: RequestMessages) -> PendingCall<'a, Bytes> {
        Box::pin(async move {
            let (mut grpc, path) = self.ready().await?;
            grpc.client_streaming(request, path, FillingCodec(Ok)).await
        })
    }

    pub(crate) fn read_one<M>(self, request: RequestMessages) -> PendingReply<'a, M> {
        PendingReply(self.read_bytes(request), PhantomData)
    }

    pub(crate) fn read_stream<M: WireMessage>(
        self,
        request: RequestMessages,
    ) -> PendingCall<'a, Streaming<M>> {
        Box::pin(async move {
            let (mut grpc, path) = self.ready().await?;
            grpc.streaming(request, path, FillingCodec(decode::<M>)).await
        })
    }
}

/// A call whose response is one message.
#[must_use = "a call is only made when it is awaited"]
pub struct PendingReply<'a, M>(PendingCall<'a, Bytes>, PhantomData<fn() -> M>);

impl<M: WireMessage> Future for PendingReply<'_, M> {
    type Output = Result<Response<M>, Status>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let (metadata, bytes, extensions) = match ready!(self.0.as_mut().poll(cx)) {
            Ok(response) => response.into_parts(),
            Err(status) => return Poll::Ready(Err(status)),
        };
        Poll::Ready(match decode(bytes) {
            Ok(message) => Ok(Response::from_parts(metadata, message, extensions)),
            Err(mut status) => {
                *status.metadata_mut() = metadata;
                Err(status)
            }
        })
    }
}

pub(crate) fn request_one<M: WireMessage>(request: Request<M>) -> RequestMessages {
    let (metadata, extensions, message) = request.into_parts();
    Request::from_parts(
        metadata,
        extensions,
        Box::pin(tokio_stream::once(BoxedMessage::new(message))),
    )
}

pub(crate) fn request_stream(
    request: Request<impl Stream<Item: WireMessage> + Send + 'static>,
) -> RequestMessages {
    let (metadata, extensions, messages) = request.into_parts();
    Request::from_parts(metadata, extensions, Box::pin(messages.map(BoxedMessage::new)))
}

pub(crate) fn decode_request<M: WireMessage>(request: Request<Bytes>) -> Result<Request<M>, Status> {
    let (metadata, extensions, bytes) = request.into_parts();
    Ok(Request::from_parts(metadata, extensions, decode(bytes)?))
}

pub(crate) fn reply_one<M: WireMessage>(response: Response<M>) -> ReplyMessages {
    let (metadata, message, extensions) = response.into_parts();
    Response::from_parts(
        metadata,
        Box::pin(tokio_stream::once(Ok(BoxedMessage::new(message)))),
        extensions,
    )
}

pub(crate) fn reply_stream<M: WireMessage>(
    response: Response<impl Stream<Item = Result<M, Status>> + Send + 'static>,
) -> ReplyMessages {
    let (metadata, messages, extensions) = response.into_parts();
    Response::from_parts(
        metadata,
        Box::pin(messages.map(|message| message.map(BoxedMessage::new))),
        extensions,
    )
}

/// The handler of one rpc, with the service that it belongs to.
pub(crate) struct RpcHandler<R>(Box<dyn Fn(Request<R>) -> HandlerReply + Send>);

impl<R: 'static> RpcHandler<R> {
    pub(crate) fn new<T: Send + Sync + 'static>(
        service: &Arc<T>,
        handle: fn(Arc<T>, Request<R>) -> HandlerReply,
    ) -> Self {
        let service = service.clone();
        Self(Box::new(move |request| handle(service.clone(), request)))
    }
}

impl<R> tower::Service<Request<R>> for RpcHandler<R> {
    type Response = ReplyMessages;
    type Error = Status;
    type Future = HandlerReply;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<R>) -> HandlerReply {
        self.0(request)
    }
}

fn grpc_server<M: Send + 'static>(
    codec: FillingCodec<M>,
    limits: MessageLimits,
) -> tonic::server::Grpc<FillingCodec<M>> {
    tonic::server::Grpc::new(codec).apply_max_message_size_config(limits.decoding, limits.encoding)
}

/// Serves a call whose request is one message. On the wire, a single reply is a stream of one message.
#[inline(never)]
pub(crate) fn serve_one(
    request: http::Request<Body>,
    limits: MessageLimits,
    handler: RpcHandler<Bytes>,
) -> HttpReply {
    let mut grpc = grpc_server(FillingCodec(Ok), limits);
    Box::pin(async move { Ok(grpc.server_streaming(handler, request).await) })
}

pub(crate) fn serve_stream<M: WireMessage>(
    request: http::Request<Body>,
    limits: MessageLimits,
    handler: RpcHandler<Streaming<M>>,
) -> HttpReply {
    let mut grpc = grpc_server(FillingCodec(decode::<M>), limits);
    Box::pin(async move { Ok(grpc.streaming(handler, request).await) })
}

pub(crate) fn serve_unknown() -> HttpReply {
    Box::pin(async { Ok(Status::unimplemented("").into_http()) })
}

/// Defines the methods that set the limits of a client or server.
macro_rules! limit_setters {
    () => {
        /// Limits the size of a received message. The default is 4 MiB.
        #[must_use]
        pub fn max_decoding_message_size(mut self, limit: usize) -> Self {
            self.limits.decoding = Some(limit);
            self
        }

        /// Limits the size of a sent message. The default is no limit.
        #[must_use]
        pub fn max_encoding_message_size(mut self, limit: usize) -> Self {
            self.limits.encoding = Some(limit);
            self
        }
    };
}

/// Defines a client. `build.rs` adds a method for each rpc.
macro_rules! client {
    ($client:ident) => {
        #[derive(Debug, Clone)]
        pub struct $client<T> {
            transport: T,
            limits: MessageLimits,
        }

        impl<T: CallTransport> $client<T> {
            pub fn new(transport: T) -> Self {
                let limits = MessageLimits::default();
                Self { transport, limits }
            }

            limit_setters!();

            fn outgoing(&mut self, path: &'static str) -> OutgoingCall<'_> {
                OutgoingCall {
                    transport: &mut self.transport,
                    limits: self.limits,
                    path,
                }
            }
        }
    };
}

/// Defines a server. `build.rs` adds the trait of its service and the method `dispatch`.
macro_rules! server {
    ($server:ident, $service:ident, $name:literal) => {
        #[derive(Debug)]
        pub struct $server<T> {
            service: Arc<T>,
            limits: MessageLimits,
        }

        impl<T> $server<T> {
            pub fn new(service: T) -> Self {
                Self {
                    service: Arc::new(service),
                    limits: MessageLimits::default(),
                }
            }

            limit_setters!();
        }

        impl<T> Clone for $server<T> {
            fn clone(&self) -> Self {
                Self {
                    service: self.service.clone(),
                    limits: self.limits,
                }
            }
        }

        impl<T> tonic::server::NamedService for $server<T> {
            const NAME: &'static str = $name;
        }

        impl<T: $service> tower::Service<http::Request<Body>> for $server<T> {
            type Response = http::Response<Body>;
            type Error = std::convert::Infallible;
            type Future = HttpReply;

            fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
                Poll::Ready(Ok(()))
            }

            fn call(&mut self, request: http::Request<Body>) -> HttpReply {
                self.dispatch(request)
            }
        }
    };
}

pub(crate) use {client, limit_setters, server};
