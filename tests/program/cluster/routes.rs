//! Every host serves the routes of services, and no request is lost while tasks, daemons and hosts come and go.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use libtest_mimic::Failed;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::bed::{Bed, Outcome, PATIENCE, contains, equal, fail, is, text_of, until, within};
use crate::testapp::{self, MOUNT};

/// Pause of a steady client between two requests.
const REQUEST_PAUSE: Duration = Duration::from_millis(20);
/// The tasks die at their stop signal, so only the drain can save their requests.
const ABRUPT: &str = "--stop-signal SIGKILL --update-monitor 100ms";

/// Connects from outside of the cluster to port 80 of a host.
fn connect(bed: &Bed, host: u8) -> io::Result<TcpStream> {
    let address = SocketAddr::from((bed.host(host).address(), 80));
    let connect = || TcpStream::connect_timeout(&address, PATIENCE);
    let stream = hosts::inside(&bed.hosts.outside(), connect).map_err(io::Error::other)??;
    stream.set_read_timeout(Some(PATIENCE))?;
    Ok(stream)
}

/// Sends a request such as `GET /` for the route `name`. [`answer`] reads the result.
fn send(bed: &Bed, host: u8, name: &str, request: &str) -> Result<TcpStream, Failed> {
    let mut stream = connect(bed, host)?;
    let head = format!("{request} HTTP/1.0\r\nHost: {name}\r\nContent-Length: 0\r\n\r\n");
    stream.write_all(head.as_bytes())?;
    Ok(stream)
}

/// The answer of the test application. Any other answer is a failure.
fn answer(mut stream: TcpStream) -> Result<Value, Failed> {
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    match text.split_once("\r\n\r\n") {
        Some((head, body)) if head.split(' ').nth(1) == Some("200") => Ok(serde_json::from_str(body)?),
        Some(_) | None => fail(format!("the answer is {text:?}")),
    }
}

/// Waits until each of these hosts leads requests to so many tasks, which all have this version.
fn serves(bed: &Bed, hosts: &[u8], name: &str, tasks: usize, version: &str) -> Outcome {
    for host in hosts {
        let mut seen = BTreeSet::new();
        until(&format!("h{host} serves {name} {version}"), PATIENCE, || {
            for _ in 0..tasks * 3 {
                match send(bed, *host, name, "GET /").and_then(answer) {
                    Ok(got) if got["version"] == version => seen.insert(got["hostname"].to_string()),
                    Ok(got) => return Ok(Err(got.to_string())),
                    Err(not_yet) => return Ok(Err(text_of(&not_yet))),
                };
            }
            Ok(is(seen.len(), tasks))
        })?;
    }
    Ok(())
}

/// Runs `work` while a client of each host repeats a request. Fails if one request fails. Returns the longest wait.
fn under_load(
    bed: &Bed,
    hosts: &[u8],
    name: &str,
    request: &str,
    work: impl FnOnce() -> Outcome,
) -> Result<Duration, Failed> {
    let is_over = AtomicBool::new(false);
    let client = |host: u8| -> Result<Duration, Failed> {
        let mut longest = Duration::ZERO;
        while !is_over.load(Ordering::Relaxed) {
            let began = Instant::now();
            let got = send(bed, host, name, request).and_then(answer);
            got.map_err(|e| format!("{request} for {name} at h{host}: {}", text_of(&e)))?;
            longest = longest.max(began.elapsed());
            std::thread::sleep(REQUEST_PAUSE);
        }
        Ok(longest)
    };
    std::thread::scope(|scope| {
        let clients: Vec<_> = hosts.iter().map(|host| scope.spawn(|| client(*host))).collect();
        let worked = work();
        is_over.store(true, Ordering::Relaxed);
        let mut longest = Duration::ZERO;
        for client in clients {
            longest = longest.max(client.join().map_err(|_| "a client panicked")??);
        }
        worked.map(|()| longest)
    })
}

/// Starts requests of five seconds at all hosts, so many that each task gets some.
fn slow_requests(bed: &Bed) -> Result<Vec<TcpStream>, Failed> {
    let hosts = [1, 2, 3].repeat(6).into_iter();
    hosts
        .map(|host| send(bed, host, "web.test", "POST /?delay_ms=5000"))
        .collect()
}

fn all_are_answered(requests: Vec<TcpStream>) -> Outcome {
    requests
        .into_iter()
        .try_for_each(|request| answer(request).map(drop))
}

/// A WebSocket to the test application.
struct Echo(TcpStream);

impl Echo {
    fn open(bed: &Bed, host: u8) -> Result<Self, Failed> {
        let mut stream = connect(bed, host)?;
        stream.write_all(
            b"GET / HTTP/1.1\r\nHost: web.test\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
              Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n",
        )?;
        let (mut head, mut byte) = (Vec::new(), [0]);
        while !head.ends_with(b"\r\n\r\n") {
            stream.read_exact(&mut byte)?;
            head.extend(byte);
        }
        contains(&String::from_utf8_lossy(&head), "HTTP/1.1 101 ")?;
        Ok(Self(stream))
    }

    fn is_open(&mut self, when: &str) -> Outcome {
        let mut got = [0; 3];
        // A text of one byte, masked with zeros (RFC 6455, section 5.2).
        let echoed = (self.0.write_all(b"\x81\x81\0\0\0\0x")).and_then(|()| self.0.read_exact(&mut got));
        echoed.map_err(|e| format!("the WebSocket {when}: {e}"))?;
        equal("the echo", &got, b"\x81\x01x")
    }
}

/// The proxy processes of a host, which have a control socket each.
fn proxies(bed: &Bed, host: u8) -> Result<BTreeSet<i32>, Failed> {
    let sockets = fs::read_dir(bed.host(host).data().join("ingress"))?;
    sockets
        .map(|entry| Ok(entry?.file_name().to_string_lossy().parse()?))
        .collect()
}

fn only_proxy(bed: &Bed, host: u8) -> Result<i32, Failed> {
    let all = proxies(bed, host)?;
    equal("processes of the proxy", all.len(), 1)?;
    Ok(*all.first().ok_or("no proxy")?)
}

/// Runs curl outside of the cluster. The name in the URL leads to `address`. Returns the answer and the version of HTTP.
fn curl(bed: &Bed, address: IpAddr, url: &str, protocol: &str) -> Result<(Value, String), Failed> {
    let address = if address.is_ipv6() {
        format!("[{address}]")
    } else {
        address.to_string()
    };
    let mut command = Command::new("curl");
    command.args(["-sSfL", "-m", "60", "--noproxy", "*", protocol, url]);
    command.args([
        "--connect-to",
        &format!("::{address}:"),
        "-w",
        "\n%{http_version}",
    ]);
    command.arg("--cacert").arg(bed.hosts.dir().join("chain.pem"));
    let said = hosts::inside(&bed.hosts.outside(), || command.output())??;
    let text = String::from_utf8(said.stdout)?;
    let (body, version) = text.rsplit_once('\n').ok_or("curl printed nothing")?;
    let body = serde_json::from_str(body).map_err(|_| String::from_utf8_lossy(&said.stderr).into_owned())?;
    Ok((body, version.to_owned()))
}

/// Creates the secret `pem` with a certificate for `shop.test`. Returns the key.
fn create_certificate(bed: &Bed) -> Result<String, Failed> {
    let made = rcgen::generate_simple_self_signed(["shop.test".to_owned()])?;
    let (chain, key) = (made.cert.pem(), made.signing_key.serialize_pem());
    fs::write(bed.hosts.dir().join("chain.pem"), &chain)?;
    let both = bed.hosts.dir().join("both.pem");
    fs::write(&both, chain + &key)?;
    bed.ok(1, &format!("secret create pem {}", both.display()))?;
    Ok(key)
}

/// The proxy has no rights, sees no file, and comes back at once after a crash.
fn the_proxy_is_confined_and_restarted(bed: &Bed, host: u8) -> Outcome {
    let pid = only_proxy(bed, host)?;
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    for line in [
        "Uid:\t65534\t65534\t65534",
        "CapPrm:\t0000000000000000",
        "NoNewPrivs:\t1",
        "Seccomp:\t2",
    ] {
        contains(&status, line)?;
    }
    contains(&fs::read_to_string(format!("/proc/{pid}/cgroup"))?, "/ingress\n")?;
    kill_process(Pid::from_raw(pid).ok_or("no process")?, Signal::KILL)?;
    until("the process has ended", PATIENCE, || {
        Ok(is(fs::exists(format!("/proc/{pid}"))?, false))
    })?;
    send(bed, host, "api.test", "POST /").and_then(answer).map(drop)
}

/// The settings for a load balancer reach the proxy of h1, which has no route.
fn a_balancer_is_served_without_routes(bed: &Bed) -> Outcome {
    let chain = bed.hosts.dir().join("chain.pem");
    bed.ok(1, &format!("secret create keyless {}", chain.display()))?;
    bed.refused(
        1,
        "swarm update --default-certificate keyless",
        "no readable private key",
    )?;
    bed.ok(
        1,
        "swarm update --default-certificate pem --health-path /up --proxy-protocol 0.0.0.0/0",
    )?;
    bed.refused(1, "secret rm pem", "--default-certificate")?;
    contains(&bed.ok(1, "info")?, "Health Path: /up")?;
    let answers = |wanted: &str| {
        until("the health path answers", PATIENCE, || {
            let mut command = Command::new("curl");
            command.args([
                "-s",
                "-m",
                "60",
                "--noproxy",
                "*",
                "--haproxy-protocol",
                "https://shop.test/up",
            ]);
            command
                .arg("--connect-to")
                .arg(format!("::{}:", bed.host(1).address()));
            command.arg("--cacert").arg(&chain);
            let said = hosts::inside(&bed.hosts.outside(), || command.output())??;
            let text = String::from_utf8(said.stdout)?;
            Ok(is(text.trim(), wanted))
        })
    };
    answers("OK")?;
    bed.ok(1, "node update --availability drain h1")?;
    answers("this node is drained")?;
    bed.ok(
        1,
        "swarm update --default-certificate= --health-path= --proxy-protocol=",
    )?;
    bed.ok(1, "secret rm pem")?;
    until("the port closes", PATIENCE, || {
        Ok(is(connect(bed, 1).is_ok(), false))
    })
    .map(drop)
}

/// The tasks have no health check, and listen late. The only replica gets another port, then another name, then a route that is wrong.
fn a_route_changes_its_port_and_its_service(bed: &Bed) -> Outcome {
    let file = bed.hosts.dir().join("site.yml");
    let deploy = |name: &str, port: u16| -> Outcome {
        let stack = serde_json::json!({"services": {name: {
            "image": "web:v1",
            "command": ["sh", "-c", format!("echo '{{\"version\": \"{name}\"}}' >/www/index.html; sleep 0.3; exec httpd -f -p {port} -h /www")],
            "routes": [{"host": "site.test", "port": port, "tls": "off"}],
            "deploy": {"update_config": {"monitor": "100ms"}},
        }}});
        fs::write(&file, stack.to_string())?;
        bed.ok(1, &format!("stack deploy -q --prune -c {} site", file.display()))?;
        serves(bed, &[1, 2, 3], "site.test", 1, name)
    };
    deploy("old", 81)?;
    let changes = || {
        deploy("old", 82)?;
        deploy("new", 83)?;
        bed.ok(
            1,
            "service update -d --route-add site.test,port=84,tls=off site_new",
        )?;
        serves(bed, &[1, 2, 3], "site.test", 1, "new")
    };
    under_load(bed, &[1, 2, 3], "site.test", "GET /", changes).map(drop)
}

/// Three services answer under their names at all hosts. A host that lacks port 80 says so, and takes it when it is free.
pub(crate) fn every_host_serves_every_route(bed: &Bed) -> Outcome {
    testapp::load_image(bed, "v1")?;
    let key = create_certificate(bed)?;
    // A running daemon would report the program, and the leader would refuse the routes.
    bed.host(3).kill();
    let other_program = bed.host(3).inside(|| TcpListener::bind("0.0.0.0:443"))??;
    for (name, options) in [
        ("shop", "--route shop.test,tls_secret=pem"),
        ("api", "--route api.test,tls=off,protocol=http2"),
        ("own", "--route own.test,tls=off,port=8080 --network host"),
    ] {
        bed.ok(
            1,
            &format!("service create -d --name {name} -e VERSION={name} {options} {ABRUPT} {MOUNT} app:v1"),
        )?;
    }
    bed.host(3).start()?;
    for name in ["api", "own"] {
        serves(bed, &[1, 2, 3], &format!("{name}.test"), 1, name)?;
    }
    until("h3 reports its port", PATIENCE, || {
        Ok(is(
            bed.host(3).whole_log().contains("cannot listen at 0.0.0.0:443"),
            true,
        ))
    })?;
    drop(other_program);
    for host in bed.hosts.all() {
        until("HTTPS is served", PATIENCE, || {
            let got = curl(bed, host.address().into(), "https://shop.test/", "--http2");
            Ok(got.map(drop).map_err(|e| text_of(&e)))
        })?;
        for address in [host.address().into(), host.address_ipv6().into()] {
            let client = hosts::inside(&bed.hosts.outside(), || {
                TcpStream::connect((address, 80))?.local_addr()
            })??;
            for (url, protocol, version) in [
                ("http://shop.test/", "--http1.1", "1.1"),
                ("https://shop.test/", "--http2", "2"),
            ] {
                let (got, used) = curl(bed, address, url, protocol)?;
                equal(
                    "service and protocol",
                    (got["version"].as_str(), used.as_str()),
                    (Some("shop"), version),
                )?;
                equal(
                    "the client",
                    got["headers"]["x-forwarded-for"].as_str(),
                    Some(&client.ip().to_string()),
                )?;
            }
        }
    }
    let file = bed.host(2).data().join("assigned");
    until("h2 has stored its assignments", PATIENCE, || {
        Ok(is(fs::exists(&file)?, true))
    })?;
    let stored = String::from_utf8_lossy(&fs::read(file)?).into_owned();
    equal(
        "the key is on disk",
        stored.contains(key.lines().nth(1).ok_or("no key")?),
        false,
    )?;
    the_proxy_is_confined_and_restarted(bed, 2)?;

    // The only task stops before its successor starts.
    under_load(bed, &[1, 2, 3], "api.test", "POST /", || {
        bed.ok(1, "service update -d --env-add VERSION=next api")?;
        serves(bed, &[1, 2, 3], "api.test", 1, "next")
    })?;

    a_route_changes_its_port_and_its_service(bed)?;

    let ends = |host, pid: i32| {
        let is_left =
            || Ok::<_, Failed>(fs::exists(format!("/proc/{pid}"))? || !proxies(bed, host)?.is_empty());
        until("the proxy ends", PATIENCE, || {
            Ok(is((is_left()?, connect(bed, host).is_ok()), (false, false)))
        })
    };
    let [first, second] = [only_proxy(bed, 1)?, only_proxy(bed, 2)?];
    bed.ok(2, "swarm leave")?;
    ends(2, second)?;
    bed.ok(1, "service rm shop api own site_new")?;
    ends(1, first)?;
    a_balancer_is_served_without_routes(bed)
}

/// All daemons are killed. A worker comes back without a manager and leaves its proxy alone. Then the manager comes back as another build.
fn daemons_die_and_one_is_upgraded(bed: &Bed) -> Outcome {
    let before = [only_proxy(bed, 1)?, only_proxy(bed, 2)?];
    bed.hosts.all().iter().for_each(hosts::Host::kill);
    bed.host(2).start()?;
    bed.host(3).start()?;
    serves(bed, &[1, 2, 3], "web.test", 3, "v1")?;
    bed.host(1).boot_with(&[("RSWARM_BUILD", "2")])?;
    bed.host(1).answers()?;
    until("h1 has retired its proxy", PATIENCE, || {
        Ok(is(
            bed.host(1).whole_log().contains("finishes its connections"),
            true,
        ))
    })?;
    bed.settled(1, 2)?;
    let both = proxies(bed, 1)?;
    equal(
        "the old proxy of h1 is one of two",
        (both.contains(&before[0]), both.len()),
        (true, 2),
    )?;
    equal("the proxy of h2", only_proxy(bed, 2)?, before[1])
}

/// Short and slow requests and a WebSocket survive dying daemons, an upgrade, a rollout and a drain. A lost host fails no GET.
pub(crate) fn no_request_is_lost(bed: &Bed) -> Outcome {
    testapp::load_image(bed, "v1")?;
    let options = "--replicas 3 --update-order start-first --update-parallelism 0 --stop-grace-period 60s";
    bed.ok(
        1,
        &format!("service create -d --name web --route web.test,tls=off {options} {ABRUPT} {MOUNT} app:v1"),
    )?;
    serves(bed, &[1, 2, 3], "web.test", 3, "v1")?;
    under_load(bed, &[1, 2, 3], "web.test", "POST /", || {
        let (mut echo, mut slow) = (Echo::open(bed, 1)?, slow_requests(bed)?);
        daemons_die_and_one_is_upgraded(bed)?;
        echo.is_open("after the upgrade")?;

        slow.extend(slow_requests(bed)?);
        bed.ok(1, "service update -d --env-add VERSION=v2 web")?;
        serves(bed, &[1, 2, 3], "web.test", 3, "v2")?;
        all_are_answered(slow)?;
        echo.is_open("within the grace period of its task")?;
        drop(echo);
        let left = until("the old tasks and the old proxy end", PATIENCE, || {
            Ok(is(
                (bed.all_containers("web")?.len(), proxies(bed, 1)?.len()),
                (3, 1),
            ))
        })?;
        within("their end after their last client", left, Duration::from_secs(4))?;

        let (slow, drained) = (slow_requests(bed)?, bed.running(1, "web")?.remove(0).node);
        bed.ok(1, &format!("node update --availability drain {drained}"))?;
        all_are_answered(slow)
    })?;

    let tasks = bed.runs(1, "web", 3)?;
    let has_task = |host: &u8| tasks.iter().any(|task| task.node == bed.host(*host).name);
    let (lost, other) = if has_task(&3) { (3, 2) } else { (2, 3) };
    equal("the lost host has a task", has_task(&lost), true)?;
    serves(bed, &[1, other], "web.test", 3, "v2")?;
    let longest = under_load(bed, &[1, other], "web.test", "GET /?delay_ms=50", || {
        let open: Result<Vec<_>, _> = [1, other]
            .repeat(6)
            .into_iter()
            .map(|host| send(bed, host, "web.test", "GET /?delay_ms=1000"))
            .collect();
        bed.hosts.isolate(&[bed.host(lost)])?;
        all_are_answered(open?)
    })?;
    within(
        "the longest request beside a lost host",
        longest,
        Duration::from_secs(2),
    )
}
