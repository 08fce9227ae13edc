//! Serves a manager without its gateway, for tests.
#![allow(clippy::unwrap_used, reason = "a test stops at the first unexpected result")]

use std::path::Path;

use manager_server::Manager;
use proto::authz::Caller;
use tokio::task::JoinHandle;
use tonic::transport::Channel;

/// Serves a manager on a socket and connects to it. The caller counts as the node of this manager, as the gateway would
/// decide for its agent.
pub(crate) async fn serve(manager: &Manager, socket: &Path) -> (Channel, JoinHandle<()>) {
    let listener = tokio::net::UnixListener::bind(socket).unwrap();
    let services = manager.port_services();
    let node = manager.clone();
    let server = tokio::spawn(async move {
        let incoming = tokio_stream::wrappers::UnixListenerStream::new(listener);
        let own = tonic::service::InterceptorLayer::new(move |mut request: tonic::Request<()>| {
            request.extensions_mut().insert(Caller::Node(node.node_id()));
            manager_server::as_administrator(request.extensions_mut());
            Ok(request)
        });
        let router = proto::listener::server().layer(own).add_routes(services);
        router.serve_with_incoming(incoming).await.unwrap();
    });
    (proto::channel::connect(socket).await.unwrap(), server)
}
