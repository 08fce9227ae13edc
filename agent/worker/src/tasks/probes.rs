//! Runs the probes of startup, health and readiness checks. A probe is a process in the container, or a connection to the
//! container from its own network namespace.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use agent_core::grpc_probe;
use agent_core::health::{Health, OUTPUT_MAX, ProbeCounter, extra_pause};
use agent_core::http_probe::{HttpReply, read_reply, request};
use agent_core::variables::expand_words;
use image::ImageConfig;
use model::TaskId;
use model::object::QuotedText;
use model::spec::{ContainerSpec, Healthcheck, LogTls, NetProbe};
use runtime::{ExecConfig, ExecSession};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio_rustls::TlsConnector;

use super::container_config;
use super::context::TaskContext;
use super::health::ProbeVerdict;
use crate::clock::{boottime, now};
use crate::log_delivery::tls::client_config;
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
    /// Whether the startup check has passed, or is not needed.
    has_started: watch::Receiver<bool>,
    probes: AbortHandle,
}

impl Drop for Check {
    fn drop(&mut self) {
        self.probes.abort();
    }
}

/// Completes a check for the running container. The delay then counts from now, also for a later agent.
fn completed(
    context: &TaskContext,
    target: &ProbeTarget,
    spec: &ContainerSpec,
    mut check: Healthcheck,
) -> Healthcheck {
    if !check.delay.is_zero()
        && let Some(info) = context.runtime.inspect(&target.container)
    {
        check.delay = check
            .delay
            .saturating_sub(now().since(model::Timestamp(info.started_ms)));
    }
    // As in Kubernetes, only values that the spec itself contains are replaced.
    if spec.options.expand_variables {
        let mut env = spec.env.clone();
        env.retain(|variable| !variable.contains("{{"));
        check.test = expand_words(&check.test, &env).unwrap_or(check.test);
    }
    check
}

/// The settings of a container's image. They are empty if the image cannot be read, so that the checks of the spec still run.
fn image_config(context: &TaskContext, target: &ProbeTarget, spec: &ContainerSpec) -> ImageConfig {
    let image = context.image_or_warning(&target.container, spec, "only the checks of its spec run");
    image.map(|image| image.config).unwrap_or_default()
}

impl Check {
    /// Starts the startup check of a running container, and after it the health check of its spec or its image. `None` without both.
    /// `well` means that an earlier agent has already seen them succeed.
    pub(crate) fn of_health(
        context: &Arc<TaskContext>,
        target: ProbeTarget,
        spec: &ContainerSpec,
        well: bool,
    ) -> Option<Self> {
        let image = image_config(context, &target, spec);
        let complete = |check| {
            completed(
                context,
                &target,
                spec,
                container_config::with_shell(check, &image),
            )
        };
        let startup = spec
            .startup
            .clone()
            .filter(|check| !well && check.asks())
            .map(|check| ProbeCounter::for_startup(complete(check), boottime()));
        let counter = container_config::healthcheck(spec, &image)
            .map(|check| ProbeCounter::new(complete(check), boottime()));
        if startup.is_none() && counter.is_none() {
            return None;
        }
        let health = if well { Health::Healthy } else { Health::Starting };
        let companion = TaskId::of_runtime_id(&target.container).map_or("", |(_, name)| name);
        context.health.begin(target.task.number_of(companion), health);
        let (sender, verdict) = watch::channel(ProbeVerdict::default());
        let (started, has_started) = watch::channel(startup.is_none());
        let context = context.clone();
        let probes = tokio::spawn(async move {
            let probe = |counter, is_startup| run(&context, &target, counter, &sender, is_startup);
            run_in_turn(startup, counter, well, &sender, &started, probe).await;
        });
        Some(Self {
            verdict,
            has_started,
            probes: probes.abort_handle(),
        })
    }

    /// Starts the readiness check of a running container, if it has one. Its probes wait for the startup check in `health`.
    pub(super) fn of_readiness(
        context: &Arc<TaskContext>,
        target: ProbeTarget,
        spec: &ContainerSpec,
        well: bool,
        health: Option<&Self>,
    ) -> Option<Self> {
        let check =
            container_config::with_shell(spec.readiness.clone()?, &image_config(context, &target, spec));
        let counter = ProbeCounter::for_readiness(completed(context, &target, spec, check), boottime());
        let counter = if well { counter.already_healthy() } else { counter };
        let (sender, verdict) = watch::channel(ProbeVerdict::default());
        let has_started = health.map_or_else(|| watch::channel(true).1, |health| health.has_started.clone());
        let (context, mut gate) = (context.clone(), has_started.clone());
        let probes = tokio::spawn(async move {
            let is_open = gate.wait_for(|has_started| *has_started).await.is_ok();
            if is_open {
                run(&context, &target, counter, &sender, false).await;
            }
        });
        Some(Self {
            verdict,
            has_started,
            probes: probes.abort_handle(),
        })
    }

    /// Waits for the next result. Waits for ever without a check.
    pub(crate) async fn next(check: &mut Option<Self>) -> ProbeVerdict {
        // A startup check without a health check has a last result.
        if let Some(check) = check
            && check.verdict.changed().await.is_ok()
        {
            return check.verdict.borrow_and_update().clone();
        }
        std::future::pending().await
    }
}

/// Runs the startup check, and then opens `started` for the readiness check and runs the health check. `probe` is [`run`].
async fn run_in_turn<F: Future<Output = ()>>(
    startup: Option<ProbeCounter>,
    counter: Option<ProbeCounter>,
    well: bool,
    sender: &watch::Sender<ProbeVerdict>,
    started: &watch::Sender<bool>,
    probe: impl Fn(ProbeCounter, bool) -> F,
) {
    if let Some(startup) = startup {
        probe(startup, true).await;
        started.send_replace(true);
    }
    if !well
        && counter
            .as_ref()
            .is_none_or(|counter| counter.health == Health::Healthy)
    {
        sender.send_replace(ProbeVerdict {
            health: Health::Healthy,
            is_success: true,
            ..ProbeVerdict::default()
        });
    }
    if let Some(counter) = counter {
        let counter = if well { counter.already_healthy() } else { counter };
        probe(counter, false).await;
    }
}

/// Probes a container at the intervals of its check. After each probe, sends the present health and the output of the
/// probe. A failure during the pause for a snapshot does not count. Only a startup check ends: when it has passed.
async fn run(
    context: &TaskContext,
    target: &ProbeTarget,
    mut counter: ProbeCounter,
    verdict: &watch::Sender<ProbeVerdict>,
    is_startup: bool,
) {
    // A probe that times out says nothing new about its program. A program that has once passed was in the image.
    let (mut lacks_program, mut has_passed) = (false, false);
    loop {
        let (limit, at) = (counter.timeout(), boottime());
        let pause = counter.pause(at);
        let has_answered = match counter.extra_probe(at) {
            Some(probe) if context.network.is_proven(target.task) => {
                passes_within(pause, limit, || ask(context, target, probe)).await
            }
            Some(_) | None => {
                tokio::time::sleep(pause).await;
                false
            }
        };
        let (started_ms, began) = (now().0, boottime());
        let check = counter.check();
        let asked = match &check.net {
            None => execute(context, &target.container, &check.test, limit)
                .await
                .map(|(code, said)| {
                    has_passed |= code == 0;
                    lacks_program = !has_passed && agent_core::health::lacks_program(code, &said);
                    let said = QuotedText::new("", said);
                    if code == 0 { Ok(said) } else { Err(said) }
                }),
            Some(_) if has_answered => Some(Ok(QuotedText::default())),
            // Dropping a slow probe also ends its connection.
            Some(probe) => tokio::time::timeout(limit, ask(context, target, probe))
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
                )
                .into(),
            ),
        };
        if !is_success && context.writers.has_paused(&target.container, began) {
            continue;
        }
        counter.observe(is_success, boottime());
        if is_startup && counter.health == Health::Healthy {
            return;
        }
        let output = if is_startup && !is_success {
            output.about("the startup check failed")
        } else {
            output
        };
        let result = ProbeVerdict {
            health: counter.health,
            is_success,
            lacks_program,
            output,
            started_ms,
        };
        verdict.send_replace(result);
    }
}

/// Sends extra probes, each with the time `limit`, until one succeeds or `pause` is over. So the regular probe is never late.
async fn passes_within<F: Future<Output = Result<QuotedText, QuotedText>>>(
    pause: Duration,
    limit: Duration,
    probe: impl Fn() -> F,
) -> bool {
    let began = tokio::time::Instant::now();
    let passed = async {
        loop {
            tokio::time::sleep(extra_pause(began.elapsed())).await;
            if let Ok(Ok(_)) = tokio::time::timeout(limit, probe()).await {
                return;
            }
        }
    };
    tokio::time::timeout(pause, passed).await.is_ok()
}

/// Sends one probe through the network. Returns its output, or as an error why it failed.
async fn ask(
    context: &TaskContext,
    target: &ProbeTarget,
    probe: &NetProbe,
) -> Result<QuotedText, QuotedText> {
    match probe {
        NetProbe::Tcp { port } => {
            connect(context, target, *port).await?;
            Ok(QuotedText::default())
        }
        NetProbe::Http {
            port,
            path,
            status,
            headers,
            https,
        } => {
            let stream = connect(context, target, *port).await?;
            let address = target.at(*port);
            let request = request(address, path, headers);
            let (scheme, said) = if *https {
                // The state of TLS is large, and each running check would carry it.
                ("https", Box::pin(get_with_tls(stream, &request, status)).await)
            } else {
                ("http", get(stream, &request, status).await)
            };
            said.map_err(|problem| problem.about(&format!("GET {scheme}://{address}{path}")))?;
            Ok(QuotedText::default())
        }
        NetProbe::Grpc { port, service } => {
            let (stream, address) = (connect(context, target, *port).await?, target.at(*port));
            let said = call(stream, &grpc_probe::request(address, service)).await;
            said.map_err(|problem| problem.about(&format!("gRPC health check at {address}")))?;
            Ok(QuotedText::default())
        }
    }
}

async fn connect(context: &TaskContext, target: &ProbeTarget, port: u16) -> Result<TcpStream, String> {
    let address = target.at(port);
    let connected = context.network.dial(target.task, address).await;
    connected.map_err(|e| format!("cannot connect to {address}: {e}"))
}

/// Sends a request with TLS. Every certificate is accepted, because none names the address of a task.
async fn get_with_tls(
    stream: TcpStream,
    request: &str,
    status: &std::ops::RangeInclusive<u16>,
) -> Result<(), QuotedText> {
    let config = client_config(&LogTls {
        skips_verification: true,
        ..LogTls::default()
    })?;
    let name = ServerName::IpAddress(stream.peer_addr().map_err(chain)?.ip().into());
    let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
    get(stream.map_err(chain)?, request, status).await
}

/// Sends the call of a gRPC probe, and evaluates its reply.
async fn call(mut stream: TcpStream, request: &[u8]) -> Result<(), QuotedText> {
    stream.write_all(request).await.map_err(chain)?;
    let (mut stream, mut reply) = (stream.take(OUTPUT_MAX as u64), Vec::<u8>::new());
    loop {
        let read = stream.read_buf(&mut reply).await.map_err(chain)?;
        match grpc_probe::read_reply(&reply) {
            HttpReply::Accepted => return Ok(()),
            HttpReply::Refused(problem) => return Err(problem),
            HttpReply::Incomplete if read == 0 => {
                return Err("the answer is incomplete or too long".to_owned().into());
            }
            HttpReply::Incomplete if read == reply.len() => {
                stream
                    .get_mut()
                    .write_all(&grpc_probe::SETTINGS_ACK)
                    .await
                    .map_err(chain)?;
            }
            HttpReply::Incomplete => {}
        }
    }
}

async fn get(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    request: &str,
    status: &std::ops::RangeInclusive<u16>,
) -> Result<(), QuotedText> {
    stream.write_all(request.as_bytes()).await.map_err(chain)?;
    stream.flush().await.map_err(chain)?;
    let mut text = Vec::new();
    let mut stream = stream.take(OUTPUT_MAX as u64);
    loop {
        match read_reply(&text, status) {
            HttpReply::Accepted => return Ok(()),
            HttpReply::Refused(_) => break,
            HttpReply::Incomplete => {
                if stream.read_buf(&mut text).await.map_err(chain)? == 0 {
                    return Err("the container closed the connection without an answer"
                        .to_owned()
                        .into());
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
        let said = get(stream, &request(address, "/", &[]), &(200..=399)).await;
        server.abort();
        said.map_err(|problem| problem.whole())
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

    #[tokio::test(start_paused = true)]
    async fn extra_probes_are_few_and_end_with_a_success_or_the_pause() {
        let ms = Duration::from_millis;
        for (name, failures, takes, limit, wanted, most) in [
            ("ready", 0, 0, 50, true, 1),
            ("ready soon", 3, 0, 50, true, 4),
            ("never ready", 99, 0, 50, false, 9),
            ("slower than its timeout", 0, 60, 50, false, 3),
            ("slower than the pause", 0, 300, 500, false, 1),
        ] {
            let sent = &std::cell::Cell::new(0);
            let probe = || async move {
                let passes = sent.replace(sent.get() + 1) >= failures;
                tokio::time::sleep(ms(takes)).await;
                passes.then(QuotedText::default).ok_or_else(QuotedText::default)
            };
            assert_eq!(passes_within(ms(200), ms(limit), probe).await, wanted, "{name}");
            assert!((1..=most).contains(&sent.get()), "{name}: {sent:?}");
        }
    }

    #[tokio::test]
    async fn the_startup_check_holds_back_both_other_checks() {
        use Health::{Healthy, Starting};
        for (assumes, wanted) in [(None, Healthy), (Some(true), Healthy), (Some(false), Starting)] {
            let check = |assume_healthy| Healthcheck {
                assume_healthy,
                ..Healthcheck::default()
            };
            let startup = ProbeCounter::for_startup(check(false), boottime());
            let counter = assumes.map(|assumes| ProbeCounter::new(check(assumes), boottime()));
            let (sender, started) = (watch::channel(ProbeVerdict::default()).0, watch::channel(false).0);
            let state = || (*started.borrow(), sender.borrow().health);
            let runs = std::cell::Cell::new(0);
            let probe = |_, is_startup| {
                assert_eq!(
                    state(),
                    if is_startup {
                        (false, Starting)
                    } else {
                        (true, wanted)
                    }
                );
                runs.set(runs.get() + 1);
                std::future::ready(())
            };
            run_in_turn(Some(startup), counter, false, &sender, &started, probe).await;
            assert_eq!(
                (state(), runs.get()),
                ((true, wanted), 1 + i32::from(assumes.is_some()))
            );
        }
    }

    #[tokio::test]
    async fn an_https_probe_accepts_any_certificate_and_keeps_the_body_apart() {
        let made = rcgen::generate_simple_self_signed(["other.example".to_owned()]).unwrap();
        let key = rustls::pki_types::PrivatePkcs8KeyDer::from(made.signing_key.serialize_der());
        let config = rustls::ServerConfig::builder_with_provider(proto::identity::provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![made.cert.der().clone()], key.into());
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config.unwrap()));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, status) = (listener.local_addr().unwrap(), 200..=399);
        let request = request(address, "/", &[]);
        for (reply, wanted) in [
            ("HTTP/1.1 200 OK\r\n", Ok(())),
            (
                "HTTP/1.1 503 Busy\r\n\r\nlater",
                Err(QuotedText::new("HTTP/1.1 503", " Busy: later")),
            ),
        ] {
            let stream = TcpStream::connect(address).await.unwrap();
            let serve = async {
                let mut stream = acceptor.accept(listener.accept().await.unwrap().0).await.unwrap();
                stream.read_exact(&mut vec![0; request.len()]).await.unwrap();
                stream.write_all(reply.as_bytes()).await.unwrap();
                stream.flush().await.unwrap();
            };
            let (said, ()) = tokio::join!(get_with_tls(stream, &request, &status), serve);
            assert_eq!(said, wanted);
        }
    }
}
