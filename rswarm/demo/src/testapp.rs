//! The test application: a small HTTP server that reports its version and host name, and can simulate failures.

mod answers;
mod web_socket;

use std::convert::Infallible;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use http::{HeaderValue, StatusCode, Version, header};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use tokio::signal::unix::{SignalKind, signal};

use crate::proxy::{Proxy, ProxyArgs};

/// Time for the requests in progress to complete after SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Largest size of the headers of an HTTP/2 request, in bytes. The ingress proxy lets half as much pass.
const HEADERS_MAX: u32 = 128 << 10;

/// Options of the test application.
#[derive(clap::Args, Clone)]
#[command(after_help = "\
The application speaks HTTP/1.1, HTTP/2 without TLS and WebSocket on one port. It describes each request in JSON; the query may have \
delay_ms=NUMBER and status=CODE. A WebSocket and the gRPC method testapp.Echo/Say send each message back. /login accepts a cookie \
user=NAME, and names the user in X-User. /file?path=FILE sends a file, and /healthz the health. With --entries, \
/entries?text=TEXT adds a line to that file, and /entries sends it.")]
pub struct Args {
    /// Check the health of the application that runs on this port, and exit with 0 (healthy) or 1
    #[arg(long)]
    check: bool,
    /// Wait this number of seconds before listening
    #[arg(long, value_name = "SECONDS", default_value_t = 0.0)]
    slow_start: f64,
    /// Crash after this number of seconds
    #[arg(long, value_name = "SECONDS")]
    crash_after: Option<f64>,
    /// Report to be unhealthy
    #[arg(long)]
    unhealthy: bool,
    /// Wait this number of milliseconds before each answer
    #[arg(long, value_name = "MILLISECONDS", env = "DELAY_MS", default_value_t = 0)]
    delay_ms: u16,
    /// Answer this share of the requests with status 500; health checks still pass
    #[arg(long, value_name = "PERCENT", env = "ERROR_PERCENT", default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=100))]
    error_percent: u8,
    /// Keep a CPU busy
    #[arg(long)]
    burn_cpu: bool,
    /// Fill this amount of memory, such as 64m
    #[arg(long, value_name = "BYTES")]
    burn_memory: Option<model::Bytes>,
    /// Ignore SIGTERM
    #[arg(long)]
    ignore_term: bool,
    /// Keep the lines that clients send to /entries in this file
    #[arg(long, value_name = "FILE", env = "ENTRIES")]
    entries: Option<String>,
    /// Port to listen on
    #[arg(long, value_name = "PORT", env = "PORT", default_value_t = 8080)]
    port: u16,
    /// Version to report in answers
    #[arg(long, value_name = "VERSION", env = "VERSION", default_value = "none")]
    version: String,
    #[command(flatten)]
    proxy: ProxyArgs,
}

/// Runs the test application and returns its exit code.
pub fn run(args: &Args) -> u8 {
    if args.check {
        return u8::from(!is_healthy(args.port));
    }
    simulate_failures(args);
    std::thread::sleep(Duration::from_secs_f64(args.slow_start.clamp(0.0, 3600.0)));
    let listener = match TcpListener::bind(("0.0.0.0", args.port)) {
        Ok(listener) => listener,
        Err(e) => {
            eprintln!("listen on port {}: {e}", args.port);
            return 1;
        }
    };
    println!("version {} listens on port {}", args.version, args.port);
    let application = Arc::new(Application {
        args: args.clone(),
        is_stopping: AtomicBool::new(false),
        busy: AtomicUsize::new(0),
    });
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    match runtime.and_then(|runtime| runtime.block_on(application.serve(listener))) {
        Ok(()) => 0,
        Err(e) => {
            eprintln!("serve port {}: {e}", args.port);
            1
        }
    }
}

struct Application {
    args: Args,
    is_stopping: AtomicBool,
    /// Number of requests in progress.
    busy: AtomicUsize,
}

/// Counts a request as in progress, also if its client hangs up.
struct Busy<'a>(&'a AtomicUsize);

impl Drop for Busy<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Application {
    /// Serves until SIGTERM.
    async fn serve(self: Arc<Self>, listener: TcpListener) -> std::io::Result<()> {
        if let Some(proxy) = Proxy::start(&self.args.proxy) {
            std::thread::spawn(move || {
                for stream in listener.incoming().flatten() {
                    let proxy = proxy.clone();
                    std::thread::spawn(move || proxy.serve(stream));
                }
            });
        } else {
            listener.set_nonblocking(true)?;
            tokio::spawn(self.clone().accept(tokio::net::TcpListener::from_std(listener)?));
        }
        if self.args.ignore_term {
            // No handler is needed: the kernel ignores SIGTERM for process 1 of a container without a handler.
            println!("ignores SIGTERM");
            return std::future::pending().await;
        }
        signal(SignalKind::terminate())?.recv().await;
        self.is_stopping.store(true, Ordering::SeqCst);
        let until = Instant::now() + STOP_TIMEOUT;
        tokio::time::sleep(Duration::from_millis(20)).await;
        while self.busy.load(Ordering::SeqCst) > 0 && Instant::now() < until {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        println!("stopped by SIGTERM");
        Ok(())
    }

    async fn accept(self: Arc<Self>, listener: tokio::net::TcpListener) {
        loop {
            if let Ok((stream, client)) = listener.accept().await {
                tokio::spawn(self.clone().serve_connection(stream, client));
            }
        }
    }

    async fn serve_connection(self: Arc<Self>, stream: tokio::net::TcpStream, client: SocketAddr) {
        let _ = stream.set_nodelay(true);
        let service = hyper::service::service_fn(|request| {
            let this = self.clone();
            async move {
                this.busy.fetch_add(1, Ordering::SeqCst);
                let _busy = Busy(&this.busy);
                let can_close = request.version() == Version::HTTP_11;
                let mut answer = answers::respond(request, client.ip(), &this.args).await;
                let is_upgrade = answer.status() == StatusCode::SWITCHING_PROTOCOLS;
                if can_close && !is_upgrade && this.is_stopping.load(Ordering::SeqCst) {
                    (answer.headers_mut()).insert(header::CONNECTION, HeaderValue::from_static("close"));
                }
                Ok::<_, Infallible>(answer)
            }
        });
        let mut server = Builder::new(TokioExecutor::new());
        server.http1().half_close(true);
        server.http2().max_header_list_size(HEADERS_MAX);
        // An error means that the client has gone.
        let _ = server
            .serve_connection_with_upgrades(TokioIo::new(stream), service)
            .await;
    }
}

fn simulate_failures(args: &Args) {
    if let Some(after) = args.crash_after {
        std::thread::spawn(move || {
            std::thread::sleep(Duration::from_secs_f64(after.clamp(0.0, 86_400.0)));
            println!("crashes as it was told");
            std::process::exit(42);
        });
    }
    if args.burn_cpu {
        std::thread::spawn(|| {
            loop {
                std::hint::spin_loop();
            }
        });
    }
    if let Some(size) = args.burn_memory {
        std::thread::spawn(move || {
            let mut memory = vec![0u8; usize::try_from(size.0).unwrap_or(0)];
            for page in memory.chunks_mut(4096) {
                page[0] = 1;
            }
            loop {
                std::thread::park();
                std::hint::black_box(&memory);
            }
        });
    }
}

/// Whether the test application on this port reports that it is healthy.
fn is_healthy(port: u16) -> bool {
    let request = || -> std::io::Result<String> {
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        let mut stream = TcpStream::connect_timeout(&address, Duration::from_secs(2))?;
        stream.set_read_timeout(Some(Duration::from_secs(2)))?;
        stream.write_all(b"GET /healthz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
        let mut text = String::new();
        stream.read_to_string(&mut text)?;
        Ok(text)
    };
    request().is_ok_and(|t| t.starts_with("HTTP/1.1 200"))
}
