//! Prometheus scrapes a cluster with the files of `examples/monitoring`, and a daemon with a dead part ends.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use hosts::Host;
use libtest_mimic::Failed;
use serde_json::Value;

use crate::bed::{Bed, Outcome, PATIENCE, contains, equal, fail, is, until};

const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/monitoring");

/// The server of Prometheus on a host. It ends with the scenario.
struct Prometheus<'a> {
    process: Child,
    host: &'a Host,
}

impl Drop for Prometheus<'_> {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Runs a program that must succeed, in a folder.
fn run(folder: &Path, line: &str) -> Outcome {
    let words: Vec<&str> = line.split(' ').collect();
    let said = Command::new(words[0])
        .args(&words[1..])
        .current_dir(folder)
        .output();
    let said = said.map_err(|e| format!("{line}: {e}: `bash tests/run` installs the program"))?;
    if said.status.success() {
        return Ok(());
    }
    fail(format!(
        "{line}:\n{}",
        String::from_utf8_lossy(&[said.stdout, said.stderr].concat())
    ))
}

impl<'a> Prometheus<'a> {
    /// Lets both daemons serve metrics over TLS, and starts the server with the example, but with shorter times.
    fn start(bed: &'a Bed) -> Result<Self, Failed> {
        let dir = bed.hosts.dir().join("prometheus");
        fs::create_dir_all(&dir)?;
        let [one, two] = [1, 2].map(|number| bed.host(number).address());
        run(
            &dir,
            &format!(
                "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem -subj /CN=hosts \
                 -addext subjectAltName=IP:{one},IP:{two}"
            ),
        )?;
        fs::copy(dir.join("cert.pem"), dir.join("server-ca.pem"))?;
        for host in bed.hosts.all() {
            host.stop();
            host.boot_with(&[
                ("RSWARM_METRICS_ADDR", &format!("{}:9323", host.address())),
                ("RSWARM_METRICS_TLS_FOLDER", &dir.display().to_string()),
            ])?;
            host.answers()?;
        }
        bed.settled(1, 1)?;
        let example = |name: &str| fs::read_to_string(Path::new(EXAMPLES).join(name));
        let config = example("prometheus.yml")?
            .replace("192.0.2.1", &one.to_string())
            .replace("192.0.2.2", &two.to_string())
            .replace("15s", "2s");
        fs::write(dir.join("prometheus.yml"), config)?;
        fs::write(
            dir.join("alerts.yml"),
            example("alerts.yml")?.replace("for: 1m", "for: 2s"),
        )?;
        run(&dir, "promtool check config prometheus.yml")?;
        let host = bed.host(1);
        let process = host.inside(|| {
            Command::new("prometheus")
                .args([
                    "--config.file=prometheus.yml",
                    "--storage.tsdb.path=data",
                    "--web.listen-address=127.0.0.1:9090",
                ])
                .arg("--log.level=warn")
                .current_dir(&dir)
                .stdin(Stdio::null())
                .spawn()
        })??;
        Ok(Self { process, host })
    }

    /// The values of the series that a query finds now. None while the server starts.
    fn values(&self, query: &str) -> Result<Vec<String>, Failed> {
        let query: String = query.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let answer = self.host.inside(|| -> std::io::Result<String> {
            let mut stream = TcpStream::connect("127.0.0.1:9090")?;
            stream.set_read_timeout(Some(PATIENCE))?;
            write!(stream, "GET /api/v1/query?query={query} HTTP/1.0\r\n\r\n")?;
            let mut text = String::new();
            stream.read_to_string(&mut text)?;
            Ok(text)
        })?;
        let answer = answer.unwrap_or_default();
        let body = answer.split_once("\r\n\r\n").unwrap_or_default().1;
        let body: Value = serde_json::from_str(body).unwrap_or_default();
        let series = body["data"]["result"].as_array().into_iter().flatten();
        Ok(series
            .filter_map(|one| Some(one["value"][1].as_str()?.to_owned()))
            .collect())
    }

    /// Waits until a query has this one value.
    fn finds(&self, query: &str, value: &str) -> Outcome {
        until(query, PATIENCE, || {
            Ok(is(self.values(query)?, vec![value.to_owned()]))
        })
        .map(drop)
    }
}

/// The metrics tell a service that is down from one that runs, and the alert and every panel of the dashboard show them.
pub(crate) fn prometheus_alerts_when_a_service_is_down(bed: &Bed) -> Outcome {
    run(Path::new(EXAMPLES), "promtool check rules alerts.yml")?;
    run(Path::new(EXAMPLES), "promtool test rules alerts-test.yml")?;
    let prometheus = Prometheus::start(bed)?;
    bed.ok(
        1,
        "service create -q --name web --mode global --limit-memory 64M --limit-cpu 0.5 --update-monitor 0s \
         --route web.test,port=8080,tls=off --route safe.test,port=8080 web:v1",
    )?;
    bed.ok(
        1,
        "service create -q --name done --mode replicated-job web:v1 sleep 0",
    )?;
    bed.ok(1, "service update -q --force web")?;
    bed.ok(1, "service update -d --route-add wrong.test,port=81,tls=off web")?;
    let folder = bed.hosts.dir().display();
    fs::write(format!("{folder}/restic.env"), "RESTIC_PASSWORD=test")?;
    bed.ok(1, &format!("secret create restic {folder}/restic.env"))?;
    bed.ok(1, &format!(
        "service create -q --name db --update-monitor 0s \
         --mount src=data,dst=/www,volume-standby.copies=1,volume-backup.to={folder},volume-backup.secret=restic web:v1"
    ))?;
    bed.ok(1, "service update -q --force db")?;
    bed.ok(1, "volume backup data")?;
    bed.ok(1, "volume verify data --backup")?;
    bed.ok(
        1,
        "service create -d --name checkout --restart-delay 0s --restart-max-attempts 2 web:v1 cat /missing",
    )?;
    prometheus.finds("sum(rswarm_proxy_up)", "2")?;
    let curl = format!("curl -s --noproxy * http://{}/ -H Host:", bed.host(2).address());
    for host in ["web.test", "web.test", "wrong.test", "other.test"] {
        hosts::inside(&bed.hosts.outside(), || {
            run(bed.hosts.dir(), &format!("{curl}{host}"))
        })??;
    }
    for (query, value) in [
        ("sum(up)", "2"),
        (
            r#"rswarm_route_requests_total{route="web.test",class="2xx"}"#,
            "2",
        ),
        (
            r#"rswarm_route_duration_seconds_bucket{route="web.test",le="+Inf"}"#,
            "2",
        ),
        (r#"rswarm_route_errors_total{route="wrong.test"}"#, "1"),
        ("sum(rswarm_proxy_unrouted_requests_total)", "1"),
        (
            r#"rswarm_certificate_expiry_timestamp_seconds{host="safe.test"} > bool time()"#,
            "1",
        ),
        ("rswarm_certificate_failures", "0"),
        ("count(rswarm_build_info)", "2"),
        (r#"rswarm_service_tasks_wanted{service="web"}"#, "2"),
        (r#"rswarm_service_tasks_running{service="web"}"#, "2"),
        (
            r#"rswarm_service_rollout_state{service="db",state="completed"}"#,
            "1",
        ),
        (r#"rswarm_service_restarts_total{service="web"}"#, "0"),
        (r#"rswarm_service_restarts_total{service="checkout"}"#, "2"),
        (r#"rswarm_service_tasks_wanted{service="done"}"#, "0"),
        ("sum(rswarm_service_cpu_limit_cpus)", "1"),
        ("count(rswarm_service_cpu_throttled_seconds_total)", "2"),
        (
            "count(rswarm_service_cpu_throttled_periods_total <= rswarm_service_cpu_periods_total)",
            "2",
        ),
        (r#"sum(rswarm_service_memory_kills_total{service="web"})"#, "0"),
        (
            r#"count(rswarm_service_cpu_seconds_total{service="web"} > 0)"#,
            "2",
        ),
        (
            r#"count(rswarm_service_memory_bytes{service="web"} < rswarm_service_memory_limit_bytes)"#,
            "2",
        ),
        (
            r#"ALERTS{alertname="ServiceDown",alertstate="firing",service="checkout"}"#,
            "1",
        ),
        (r#"count(ALERTS{alertname="ServiceDown"})"#, "1"),
        (r#"count(rswarm_problem_open{subject="checkout"})"#, "1"),
    ] {
        prometheus.finds(query, value)?;
    }
    let dashboard: Value = serde_json::from_slice(&fs::read(Path::new(EXAMPLES).join("dashboard.json"))?)?;
    for panel in dashboard["panels"]
        .as_array()
        .ok_or("the dashboard has no panels")?
    {
        for target in panel["targets"].as_array().ok_or("a panel has no queries")? {
            let query = target["expr"].as_str().unwrap_or_default();
            let query = query.replace("$service", ".+").replace("$__rate_interval", "1m");
            prometheus.finds(&format!("count({query}) > bool 0"), "1")?;
        }
    }
    bed.ok(1, "service scale -d checkout=0")?;
    prometheus.finds(r#"absent(ALERTS{alertname="ServiceDown"})"#, "1")
}

/// A daemon whose agent has panicked ends, so that systemd starts another one, which adopts the containers.
pub(crate) fn a_panic_of_the_agent_ends_the_daemon(bed: &Bed) -> Outcome {
    let host = bed.host(1);
    host.stop();
    host.boot_with(&[("FAILPOINTS", "agent.after_start=panic")])?;
    host.answers()?;
    bed.settled(1, 0)?;
    // The daemon may end before its answer.
    bed.types(1, "service create -d --name web web:v1")?;
    until("the daemon ends", PATIENCE, || Ok(is(host.is_up(), false)))?;
    contains(&host.whole_log(), "the daemon ends because of an internal error")?;
    host.start()?;
    bed.settled(1, 0)?;
    bed.runs(1, "web", 1)?;
    equal("tasks of the service", bed.tasks(1, "web")?.len(), 1)
}

/// The client, the daemon and the list of nodes show the same version, with the commit.
pub(crate) fn the_version_names_the_commit(bed: &Bed) -> Outcome {
    let version = format!("{}+{}", env!("CARGO_PKG_VERSION"), env!("RSWARM_BUILT_FROM"));
    let version = version.trim_end_matches('+');
    equal(
        "version",
        bed.ok(1, "version")?,
        format!("Client: {version}\nServer: {version}\n"),
    )?;
    contains(&bed.ok(1, "node ls")?, version)
}
