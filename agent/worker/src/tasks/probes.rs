//! Runs the probes of health and readiness checks. A probe is a process in the container, or a connection to the
//! container from its own network namespace.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use agent_core::health::{Health, OUTPUT_MAX, ProbeCounter};
use agent_core::http_probe::{HttpReply, read_reply, request};
use model::TaskId;
use model::spec::{ContainerSpec, NetProbe};
use runtime::{ExecConfig, ExecSession};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::AbortHandle;

use super::container_config;
use super::context::TaskContext;
use super::health::ProbeVerdict;
use crate::clock::{boottime, now};
use causes::chain;

/// How long the agent continues to read the output of a process after its end. Other processes may keep the output
/// open.
const LAST_WORDS: Duration = Duration::from_millis(100);
/// If an HTTP reply means failure, the agent waits at most this time for the rest of the reply, which may contain the
/// reason.
const REST: Duration = Duration::from_millis(200);

/// The container that the probes check.
#[derive(Clone)]
pub(crate) struct ProbeTarget {
    pub(crate) task: TaskId,
    /// ID of the container in the runtime.
    pub(crate) container: String,
    /// The address of the container for HTTP and TCP probes. Without one, they go to the loopback address.
    pub(crate) address: Option<IpAddr>,
}

impl ProbeTarget {
    fn at(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.address.unwrap_or(Ipv4Addr::LOCALHOST.into()), port)
    }
}

/// A running health or readiness check. Dropping this value stops its probes.
pub(crate) struct Check {
    verdict: watch::Receiver<ProbeVerdict>,
    probes: AbortHandle,
}

impl Drop for Check {
    fn drop(&mut self) {
        self.probes.abort();
    }
}

impl Check {
    /// Starts the probes. `well` means that an earlier agent has already seen them succeed.
    pub(super) fn start(
        context: &Arc<TaskContext>,
        target: ProbeTarget,
        counter: ProbeCounter,
        well: bool,
    ) -> Self {
        let counter = if well { counter.already_healthy() } else { counter };
        let (sender, verdict) = watch::channel(ProbeVerdict::default());
        let probes = background::spawn(run(context.clone(), target, counter, sender)).abort_handle();
        Self { verdict, probes }
    }

    /// Starts the health check of a running container, if its spec or its image has one.
    pub(crate) fn of_health(
        context: &Arc<TaskContext>,
        target: ProbeTarget,
        spec: &ContainerSpec,
        well: bool,
    ) -> Option<Self> {
        let image = context.images.store.resolve(&spec.image).ok()?;
        let check = container_config::healthcheck(spec, &image.config)?;
        let health = if well { Health::Healthy } else { Health::Starting };
        let companion = TaskId::of_runtime_id(&target.container).map_or("", |(_, name)| name);
        context.health.begin(target.task.number_of(companion), health);
        Some(Self::start(
            context,
            target,
            ProbeCounter::new(check, boottime()),
            well,
        ))
    }

    /// Waits for the next result. Waits for ever without a check.
    pub(crate) async fn next(check: &mut Option<Self>) -> ProbeVerdict {
        // The sender is dropped only together with the check.
        if let Some(check) = check
            && check.verdict.changed().await.is_ok()
        {
            return check.verdict.borrow_and_update().clone();
        }
        std::future::pending().await
    }
}

/// Probes a container at the intervals of its check. After each probe, sends the present health and the output of the
/// probe. A failure during the pause for a snapshot does not count. Ends when the receiver is dropped.
async fn run(
    context: Arc<TaskContext>,
    target: ProbeTarget,
    mut counter: ProbeCounter,
    verdict: watch::Sender<ProbeVerdict>,
) {
    // A probe that times out says nothing new about its program. A program that has once passed was in the image.
    let (mut lacks_program, mut has_passed) = (false, false);
    loop {
        tokio::time::sleep(counter.pause(boottime())).await;
        let (limit, started_ms, began) = (counter.timeout(), now().0, boottime());
        let check = counter.check();
        let asked = match &check.net {
            None => execute(&context, &target.container, &check.test, limit)
                .await
                .map(|(code, said)| {
                    has_passed |= code == 0;
                    lacks_program = !has_passed && agent_core::health::lacks_program(code, &said);
                    if code == 0 { Ok(said) } else { Err(said) }
                }),
            // Dropping a slow probe also ends its connection.
            Some(probe) => tokio::time::timeout(limit, ask(&context, &target, probe))
                .await
                .ok(),
        };
        let (is_success, output) = match asked {
            Some(Ok(output)) => (true, output),
            Some(Err(problem)) => (false, problem),
            None => (
                false,
                format!(
                    "the probe took longer than {}",
                    model::units::format_duration(limit)
                ),
            ),
        };
        if !is_success && context.writers.has_paused(&target.container, began) {
            continue;
        }
        counter.observe(is_success, boottime());
        let result = ProbeVerdict {
            health: counter.health,
            is_success,
            lacks_program,
            output,
            started_ms,
        };
        if verdict.send(result).is_err() {
            return;
        }
    }
}

/// Sends one probe through the network. Returns its output, or as an error why it failed.
async fn ask(context: &TaskContext, target: &ProbeTarget, probe: &NetProbe) -> Result<String, String> {
    match probe {
        NetProbe::Tcp { port } => {
            connect(context, target, *port).await?;
            Ok(String::new())
        }
        NetProbe::Http { port, path, status } => {
            let stream = connect(context, target, *port).await?;
            let address = target.at(*port);
            let said = get(stream, &request(address, path), status).await;
            said.map_err(|problem| format!("GET http://{address}{path}: {problem}"))?;
            Ok(String::new())
        }
    }
}

async fn connect(context: &TaskContext, target: &ProbeTarget, port: u16) -> Result<TcpStream, String> {
    let address = target.at(port);
    let connected = context.network.dial(target.task, address).await;
    connected.map_err(|e| format!("cannot connect to {address}: {e}"))
}

async fn get(
    mut stream: TcpStream,
    request: &str,
    status: &std::ops::RangeInclusive<u16>,
) -> Result<(), String> {
    stream.write_all(request.as_bytes()).await.map_err(chain)?;
    let mut text = Vec::new();
    let mut stream = stream.take(OUTPUT_MAX as u64);
    loop {
        match read_reply(&text, status) {
            HttpReply::Accepted => return Ok(()),
            HttpReply::Refused(_) => break,
            HttpReply::Incomplete => {
                if stream.read_buf(&mut text).await.map_err(chain)? == 0 {
                    return Err("the container closed the connection without an answer".into());
                }
            }
        }
    }
    // The body may say the reason, so wait a moment for it.
    let _ = tokio::time::timeout(REST, stream.read_to_end(&mut text)).await;
    match read_reply(&text, status) {
        HttpReply::Refused(problem) => Err(problem),
        HttpReply::Accepted | HttpReply::Incomplete => Ok(()),
    }
}

/// Returns the exit code and the output of a probe. `None` if it takes longer than `limit`: all its processes are killed then.
async fn execute(
    context: &TaskContext,
    container: &str,
    test: &[String],
    limit: Duration,
) -> Option<(i32, String)> {
    let words = test.get(1..).unwrap_or_default();
    let argv = match test.first().map(String::as_str) {
        Some("CMD-SHELL") => vec!["/bin/sh".to_owned(), "-c".into(), words.join(" ")],
        _ => words.to_vec(),
    };
    let config = ExecConfig {
        argv,
        ..ExecConfig::default()
    };
    let session = match context.runtime.exec_probe(container, &config) {
        Ok(session) => session,
        Err(error) => return Some((1, chain(error))),
    };
    let helper = session.pid();
    let mut ended = std::pin::pin!(outcome(session));
    let Ok((code, said)) = tokio::time::timeout(limit, &mut ended).await else {
        context.runtime.kill_probe(container, helper?).await;
        return None;
    };
    Some((code, said))
}

/// Waits for the end of a process. Returns its exit code and the beginning of its output. The rest of the output is
/// read and dropped, so that the process never blocks while it writes.
pub(crate) async fn outcome(mut session: ExecSession) -> (i32, String) {
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let (stdout, stderr) = (session.stdout.take(), session.stderr.take());
    let code = {
        let reading = async { tokio::join!(gather(stdout, &mut out), gather(stderr, &mut err)) };
        tokio::pin!(reading);
        tokio::select! {
            _ = &mut reading => session.wait().await,
            code = session.wait() => {
                let _ = tokio::time::timeout(LAST_WORDS, &mut reading).await;
                code
            }
        }
    };
    out.extend(err);
    out.truncate(OUTPUT_MAX);
    (
        code.unwrap_or(255),
        String::from_utf8_lossy(&out).trim().to_owned(),
    )
}

async fn gather(from: Option<impl AsyncRead + Unpin>, into: &mut Vec<u8>) {
    let Some(mut from) = from else { return };
    let mut piece = [0; 4096];
    while let Ok(read @ 1..) = from.read(&mut piece).await {
        let room = OUTPUT_MAX.saturating_sub(into.len());
        into.extend_from_slice(&piece[..read.min(room)]);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use tokio::net::TcpListener;

    use super::*;

    /// Sends the reply `sends` to a probe, and returns the result of the probe. With `endless`, the test server repeats
    /// the reply for ever. With `closes`, it closes the connection after the reply.
    async fn said(sends: &str, endless: bool, closes: bool) -> Result<(), String> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let sends = sends.to_owned();
        let server = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let _ = stream.read(&mut [0; 1024]).await;
            while stream.write_all(sends.as_bytes()).await.is_ok() && endless {}
            if !closes {
                std::future::pending::<()>().await;
            }
        });
        let stream = TcpStream::connect(address).await.unwrap();
        let said = get(stream, &request(address, "/"), &(200..=399)).await;
        server.abort();
        said
    }

    #[tokio::test]
    async fn a_reply_is_read_only_as_far_as_necessary() {
        let began = Instant::now();
        assert_eq!(
            said("HTTP/1.1 200 OK\r\n", false, false).await,
            Ok(()),
            "the status is enough"
        );
        let busy = said("HTTP/1.1 503 Busy\r\n\r\nlater", false, false).await;
        assert_eq!(busy, Err("HTTP/1.1 503 Busy: later".into()));
        assert!(began.elapsed() < REST * 5, "{:?}", began.elapsed());
        let endless = said("HTTP/1.1 500 x\r\n\r\nxxxxxxxxxxxxxxxxxxxx", true, false).await;
        assert!(endless.is_err_and(|text| text.len() <= OUTPUT_MAX));
        let closed = said("HTTP/1.1", false, true).await;
        assert_eq!(
            closed,
            Err("the container closed the connection without an answer".into())
        );
    }
}
