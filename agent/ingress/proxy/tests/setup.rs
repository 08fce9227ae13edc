//! A proxy on a thread of the test, backends for it, and clients.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http2::SendRequest;
use hyper_util::rt::{TokioExecutor, TokioIo};
use ingress_core::{Pool, PoolBackend, PoolCounters, ProxyRoute, ProxyRules, Table, diff};
use ingress_proxy::{Control, Listeners, ProxyLimits, ProxySettings, Unusable};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Semaphore;

/// Only a failing test waits so long.
const PATIENCE: Duration = Duration::from_secs(20);
pub(crate) const SHORT: Duration = Duration::from_millis(400);
pub(crate) const UPGRADE: &str = "connection: Upgrade\r\nupgrade: websocket\r\n";

pub(crate) type TestBody = BoxBody<Bytes, hyper::Error>;

pub(crate) fn full(text: impl Into<Bytes>) -> TestBody {
    Full::new(text.into()).map_err(|never| match never {}).boxed()
}

pub(crate) async fn soon<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, work)
        .await
        .expect("the proxy acts in time")
}

pub(crate) async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let start = Instant::now();
    while !holds().await {
        assert!(start.elapsed() < PATIENCE, "never true: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

pub(crate) struct TestProxy {
    pub(crate) control: Control,
    pub(crate) path: PathBuf,
    pub(crate) http: SocketAddr,
    pub(crate) https: SocketAddr,
    pub(crate) table: Table,
    pub(crate) thread: std::thread::JoinHandle<std::io::Result<()>>,
    _folder: tempfile::TempDir,
}

pub(crate) fn listeners() -> Listeners {
    let bind = || vec![std::net::TcpListener::bind("127.0.0.1:0").unwrap()];
    Listeners {
        http: bind(),
        https: bind(),
    }
}

/// Returns a table in which the route `a.test` leads to the pool `web`.
pub(crate) fn table(backends: &[PoolBackend]) -> Table {
    let route = ProxyRoute {
        id: "a.test".into(),
        pool: "web".into(),
        ..ProxyRoute::default()
    };
    let pool = Pool {
        backends: backends.into(),
        ..Pool::default()
    };
    Table {
        hosts: [("a.test".into(), vec![route])].into(),
        pools: [("web".into(), pool)].into(),
        ..Table::default()
    }
}

impl TestProxy {
    pub(crate) async fn without_table(listeners: Listeners, workers: usize, limits: ProxyLimits) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("control");
        let socket = std::os::unix::net::UnixListener::bind(&path).unwrap();
        let (http, https) = (
            listeners.http[0].local_addr().unwrap(),
            listeners.https[0].local_addr().unwrap(),
        );
        let settings = ProxySettings {
            workers,
            limits,
            ..ProxySettings::new("test")
        };
        let thread = std::thread::spawn(|| ingress_proxy::serve(listeners, socket, settings));
        let control = Control::connect(&path).await.unwrap();
        Self {
            control,
            path,
            http,
            https,
            table: Table::default(),
            thread,
            _folder: folder,
        }
    }

    pub(crate) async fn with(workers: usize, limits: ProxyLimits, backends: &[PoolBackend]) -> Self {
        let mut proxy = Self::without_table(listeners(), workers, limits).await;
        proxy.table = table(backends);
        assert_eq!(proxy.control.replace(&proxy.table).await.unwrap(), []);
        proxy
    }

    pub(crate) async fn start(backends: &[PoolBackend]) -> Self {
        Self::with(2, ProxyLimits::default(), backends).await
    }

    pub(crate) async fn edit(&mut self, edit: impl FnOnce(&mut Table)) -> Vec<Unusable> {
        let old = self.table.clone();
        edit(&mut self.table);
        self.control.change(&diff(&old, &self.table)).await.unwrap()
    }

    pub(crate) async fn edit_route(&mut self, edit: impl FnOnce(&mut ProxyRoute)) -> Vec<Unusable> {
        self.edit(|table| edit(&mut table.hosts.get_mut("a.test").unwrap()[0]))
            .await
    }

    pub(crate) async fn edit_rules(&mut self, edit: impl FnOnce(&mut ProxyRules)) -> Vec<Unusable> {
        self.edit_route(|route| edit(route.rules.get_or_insert_default().as_mut()))
            .await
    }

    pub(crate) async fn edit_pool(&mut self, edit: impl FnOnce(&mut Pool)) {
        self.edit(|table| edit(table.pools.get_mut("web").unwrap())).await;
    }

    pub(crate) async fn pool(&self) -> PoolCounters {
        self.control
            .counters()
            .await
            .unwrap()
            .pools
            .remove("web")
            .unwrap_or_default()
    }

    pub(crate) async fn connect(&self) -> RawClient {
        self.connect_from("127.0.0.1").await
    }

    pub(crate) async fn connect_from(&self, address: &str) -> RawClient {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(SocketAddr::new(address.parse().unwrap(), 0)).unwrap();
        socket.set_nodelay(true).unwrap();
        RawClient(socket.connect(self.http).await.unwrap())
    }

    /// Sends a request for `a.test` on a new connection, and does not wait for the answer.
    pub(crate) async fn begin(&self, method_and_path: &str, headers: &str) -> RawClient {
        let mut client = self.connect().await;
        client.send(&head(method_and_path, headers)).await;
        client
    }

    pub(crate) async fn get(&self, path: &str, headers: &str) -> RawAnswer {
        self.begin(&format!("GET {path}"), headers).await.answer().await
    }

    pub(crate) async fn http2(&self) -> SendRequest<TestBody> {
        http2(self.connect().await.0).await
    }
}

pub(crate) fn head(method_and_path: &str, headers: &str) -> String {
    format!("{method_and_path} HTTP/1.1\r\nhost: a.test\r\n{headers}\r\n")
}

pub(crate) async fn http2(
    socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> SendRequest<TestBody> {
    let (sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(socket))
            .await
            .unwrap();
    tokio::spawn(connection);
    sender
}

pub(crate) fn request(path: &str) -> Request<TestBody> {
    Request::get(format!("http://a.test{path}"))
        .body(full(""))
        .unwrap()
}

pub(crate) async fn text(response: Response<Incoming>) -> String {
    String::from_utf8(soon(response.collect()).await.unwrap().to_bytes().into()).unwrap()
}

/// A connection that sends any bytes.
pub(crate) struct RawClient<S = TcpStream>(pub(crate) S);

#[derive(Debug)]
pub(crate) struct RawAnswer {
    pub(crate) status: u16,
    pub(crate) head: String,
    pub(crate) body: String,
}

/// Finds a field in the head of a message, or in the request that a backend has repeated.
pub(crate) fn field<'a>(lines: &'a str, name: &str) -> Option<&'a str> {
    lines
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
}

impl<S: AsyncRead + AsyncWrite + Unpin> RawClient<S> {
    pub(crate) async fn send(&mut self, text: &str) {
        soon(self.0.write_all(text.as_bytes())).await.unwrap();
    }

    pub(crate) async fn read_until(&mut self, end: &str) -> String {
        let mut bytes = Vec::new();
        while !bytes.ends_with(end.as_bytes()) {
            let byte = soon(self.0.read_u8()).await;
            bytes.push(
                byte.unwrap_or_else(|error| panic!("{error} after {:?}", String::from_utf8_lossy(&bytes))),
            );
        }
        String::from_utf8(bytes).unwrap()
    }

    /// Reads a head, and the body if the head has its length.
    pub(crate) async fn answer(&mut self) -> RawAnswer {
        let head = self.read_until("\r\n\r\n").await;
        let mut body = vec![0; field(&head, "content-length").map_or(0, |length| length.parse().unwrap())];
        soon(self.0.read_exact(&mut body)).await.unwrap();
        RawAnswer {
            status: head[9..12].parse().unwrap(),
            head,
            body: String::from_utf8(body).unwrap(),
        }
    }

    pub(crate) async fn ask(&mut self, method_and_path: &str, headers: &str) -> RawAnswer {
        self.send(&head(method_and_path, headers)).await;
        self.answer().await
    }

    /// Reads until the other end closes or resets the connection.
    pub(crate) async fn rest(&mut self) -> String {
        let mut bytes = Vec::new();
        soon(self.0.read_to_end(&mut bytes)).await.ok();
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

/// A server that answers with the request. Some paths do more: see [`respond`].
pub(crate) struct TestBackend {
    pub(crate) spec: PoolBackend,
    pub(crate) accepted: AtomicUsize,
    pub(crate) open: AtomicUsize,
    pub(crate) requests: AtomicUsize,
    held: Semaphore,
}

pub(crate) fn backend_at(id: &str, address: SocketAddr) -> PoolBackend {
    PoolBackend {
        id: id.into(),
        address,
        machine: format!("machine-{id}"),
        is_canary: false,
    }
}

impl TestBackend {
    pub(crate) async fn start(id: &str) -> Arc<Self> {
        Self::on("127.0.0.1:0", id, false).await
    }

    pub(crate) async fn on(address: &str, id: &str, is_http2: bool) -> Arc<Self> {
        let listener = TcpListener::bind(address).await.unwrap();
        let (spec, zero) = (
            backend_at(id, listener.local_addr().unwrap()),
            AtomicUsize::default,
        );
        let backend = Arc::new(Self {
            spec,
            accepted: zero(),
            open: zero(),
            requests: zero(),
            held: Semaphore::new(0),
        });
        let shared = backend.clone();
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(shared.clone().serve(socket, is_http2));
            }
        });
        backend
    }

    async fn serve(self: Arc<Self>, socket: TcpStream, is_http2: bool) {
        use hyper::server::conn::{http1, http2};
        socket.set_nodelay(true).unwrap();
        self.accepted.fetch_add(1, SeqCst);
        self.open.fetch_add(1, SeqCst);
        let (socket, service) = (
            TokioIo::new(socket),
            hyper::service::service_fn(|request| respond(self.clone(), request)),
        );
        if is_http2 {
            http2::Builder::new(TokioExecutor::new())
                .serve_connection(socket, service)
                .await
                .ok();
        } else {
            http1::Builder::new()
                .serve_connection(socket, service)
                .with_upgrades()
                .await
                .ok();
        }
        self.open.fetch_sub(1, SeqCst);
    }

    pub(crate) fn specs(&self) -> Vec<PoolBackend> {
        vec![self.spec.clone()]
    }

    /// Lets all requests for `/hold` go on.
    pub(crate) fn release(&self) {
        self.held.close();
    }

    pub(crate) async fn has_requests(&self, count: usize) {
        eventually("the backend has the requests", async || {
            self.requests.load(SeqCst) >= count
        })
        .await;
    }
}

/// `/hold` waits, `/mirror` streams the body back, `/status/N` has that status, and an upgrade repeats all bytes.
async fn respond(
    backend: Arc<TestBackend>,
    mut request: Request<Incoming>,
) -> Result<Response<TestBody>, Infallible> {
    backend.requests.fetch_add(1, SeqCst);
    let (response, path) = (
        Response::builder().header("backend", &backend.spec.id),
        request.uri().path().to_owned(),
    );
    if request.headers().contains_key("upgrade") {
        tokio::spawn(async move {
            let (mut from, mut to) =
                tokio::io::split(TokioIo::new(hyper::upgrade::on(&mut request).await.unwrap()));
            to.write_all(b"hello\n").await.unwrap();
            tokio::io::copy(&mut from, &mut to).await.ok();
        });
        return Ok(response
            .status(101)
            .header("connection", "upgrade")
            .header("upgrade", "websocket")
            .body(full(""))
            .unwrap());
    } else if path == "/mirror" {
        return Ok(response.body(request.into_body().boxed()).unwrap());
    } else if path == "/hold" {
        backend.held.acquire().await.ok();
    }
    let mut lines = format!("{} {} {:?}\n", request.method(), request.uri(), request.version());
    lines.extend(
        request
            .headers()
            .iter()
            .map(|(name, value)| format!("{name}: {}\n", value.to_str().unwrap())),
    );
    let body = request
        .collect()
        .await
        .map(|body| body.to_bytes())
        .unwrap_or_default();
    lines.push_str(&format!("body: {}\n", String::from_utf8_lossy(&body)));
    Ok(response
        .status(path.strip_prefix("/status/").unwrap_or("200"))
        .body(full(lines))
        .unwrap())
}

/// A backend whose connections the test handles byte by byte.
pub(crate) struct RawBackend(TcpListener, pub(crate) PoolBackend);

impl RawBackend {
    pub(crate) async fn start(id: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let spec = backend_at(id, listener.local_addr().unwrap());
        Self(listener, spec)
    }

    pub(crate) async fn accept(&self) -> RawClient {
        RawClient(soon(self.0.accept()).await.unwrap().0)
    }

    /// Accepts a connection, and reads the head of its first request.
    pub(crate) async fn next(&self) -> (RawClient, String) {
        let mut connection = self.accept().await;
        let head = connection.read_until("\r\n\r\n").await;
        (connection, head)
    }
}

/// Returns a backend that refuses connections, and the socket that keeps its port.
pub(crate) fn refusing(id: &str) -> (PoolBackend, TcpSocket) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    (backend_at(id, socket.local_addr().unwrap()), socket)
}

/// Returns backends of which a request always tries `first` first, as a canary with all of the traffic.
pub(crate) fn preferring(first: &PoolBackend, second: &PoolBackend) -> impl FnOnce(&mut Pool) + use<> {
    let backends = vec![
        PoolBackend {
            is_canary: true,
            ..first.clone()
        },
        second.clone(),
    ];
    |pool| (pool.backends, pool.canary_share) = (backends, Some(ingress_core::SHARE_SCALE))
}
