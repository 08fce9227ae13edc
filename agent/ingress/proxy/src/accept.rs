//! Accepts connections, and gives each one to the worker with the fewest.

use std::future::poll_fn;
use std::io;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use ingress_core::headers::RequestSender;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::UnboundedSender;

use crate::client::ClientState;
use crate::worker::{ProxyWorker, WorkerJob};
use crate::{balancer, clock, connection};

/// The pause while the process has no room for a connection. The kernel keeps new clients waiting.
const PAUSE: Duration = Duration::from_millis(50);
/// Idle connections make room for this time after a shortage.
const CROWDED_FOR: Duration = Duration::from_secs(2);

/// The queues of all workers. The first worker accepts the connections.
pub(crate) type WorkerQueues = Arc<[UnboundedSender<WorkerJob>]>;

/// Accepts connections until the future is dropped.
pub(crate) async fn accept(
    listener: TcpListener,
    is_tls: bool,
    worker: Rc<ProxyWorker>,
    queues: WorkerQueues,
) {
    let process = &worker.process;
    loop {
        let accepted = poll_fn(|cx| {
            if process.admissions.connections() >= process.limits.connections {
                return Poll::Ready(Err(io::ErrorKind::QuotaExceeded.into()));
            }
            listener.poll_accept(cx)
        });
        match accepted.await {
            Ok((socket, peer)) => hand_over(socket, peer.ip().to_canonical(), is_tls, &worker, &queues),
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(_) => {
                make_room(&worker, &queues);
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

fn hand_over(socket: TcpStream, peer: IpAddr, is_tls: bool, worker: &Rc<ProxyWorker>, queues: &WorkerQueues) {
    let is_balancer = worker.options.borrow().sends_proxy_header(peer);
    let called = || Some(socket.local_addr().ok()?.ip().to_canonical());
    let sender = RequestSender::new(worker.options.borrow().caller(peer, called), is_tls);
    let limit = if is_balancer {
        usize::MAX
    } else {
        limit_of(&sender, worker)
    };
    let Some(permit) = worker.process.admissions.admit(sender.address(), limit) else {
        return;
    };
    let chosen = permit.worker;
    let start = move |worker: &Rc<ProxyWorker>, socket| {
        let client = ClientState::new(worker.clone(), sender, permit);
        if is_balancer {
            tokio::task::spawn_local(serve_balanced(socket, is_tls, client));
        } else {
            tokio::task::spawn_local(connection::serve(socket, is_tls, None, client));
        }
    };
    if chosen == 0 {
        start(worker, socket);
    } else if let Ok(socket) = socket.into_std() {
        let job =
            |worker: &Rc<ProxyWorker>| drop(TcpStream::from_std(socket).map(|socket| start(worker, socket)));
        queues[chosen].send(Box::new(job)).ok();
    }
}

/// Returns the most connections of a sender.
fn limit_of(sender: &RequestSender, worker: &ProxyWorker) -> usize {
    if worker.options.borrow().trusts(sender.address()) {
        usize::MAX
    } else {
        worker.process.limits.per_address
    }
}

/// Serves the connection of a balancer as if it came from the client that its header names.
async fn serve_balanced(mut socket: TcpStream, is_tls: bool, mut client: ClientState) {
    let header = clock::until(balancer::read_header(&mut socket), |cx| client.is_overdue(cx));
    let header = Box::pin(header).await;
    let Some(Ok(ends)) = header else { return };
    if let Some(ends) = ends {
        // Plain HTTP from the port for HTTPS means that the balancer has ended TLS.
        client.sender = RequestSender::new(ends.client, is_tls || ends.port == 443);
        let Some(permit) = client
            .permit
            .for_client(ends.client, limit_of(&client.sender, &client.worker))
        else {
            return;
        };
        client.permit = permit;
    }
    connection::serve(socket, is_tls, ends.map(|ends| ends.server), client).await;
}

/// Tells all workers to close their idle connections early.
fn make_room(worker: &ProxyWorker, queues: &WorkerQueues) {
    let now = clock::now();
    if worker.crowded_until.get() < now + CROWDED_FOR / 2 {
        for queue in queues.iter() {
            let job = move |worker: &Rc<ProxyWorker>| {
                worker.crowded_until.set(now + CROWDED_FOR);
                clock::wake_all();
            };
            queue.send(Box::new(job)).ok();
        }
    }
}
