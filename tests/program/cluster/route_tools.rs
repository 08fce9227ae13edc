//! Real clients use routes, and the commands of `route` show what they did.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Stdio};

use hosts::CommandOutput;
use libtest_mimic::Failed;
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::Value;

use crate::bed::{Bed, Outcome, PATIENCE, contains, equal, fail, is, until};
use crate::{clean_env, testapp};

/// The name of the scenario that is skipped without grpcurl, for which Debian has no package.
pub(crate) const GRPC_SCENARIO: &str = "grpcurl calls a service through its route";

/// The user `ann` with the password `secret`.
const USERS: &str = "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=\n";
/// Sets 30 KB of cookies, and reports in the path of its last request what arrived over HTTP/2 and over a WebSocket.
const PAGE: &str = r#"<script>
for (let i = 0; i < 60; i++) document.cookie = `c${i}=${"x".repeat(500)}; path=/`;
const socket = new WebSocket(`wss://${location.host}/`);
socket.onopen = () => socket.send("hello");
socket.onmessage = async (message) => {
  const cookies = (await (await fetch("/")).json()).headers.cookie.split("; ").length;
  fetch(`/seen/${performance.getEntriesByType("navigation")[0].nextHopProtocol}/${cookies}/${message.data}`);
};
</script>"#;
const STACK: &str = r#"
services:
  web:
    image: app:v1
    volumes: ["VOLUME"]
    configs: [{source: page, target: /page.html}]
    deploy: {replicas: 2}
    routes:
      - shop.test
      - {host: shop.test, path: /api, protocol: http2, strip_path: true}
      - {host: shop.test, path: /cart, sticky: true}
      - {host: shop.test, path: /staff, auth: {basic: users}}
      - {host: shop.test, path: /account, auth: {forward: "http://login:8080/login", headers: [X-User]}}
      - {host: shop.test, path: /office, allow: [192.0.2.0/24]}
      - {host: shop.test, path: /known, allow: [SUBNET]}
      - {host: www.shop.test, redirect_to: shop.test}
      - {host: shop.test, path: /rules, exact: true, maintenance: {file: page.html}}
      - host: shop.test
        path: /rules
        add_prefix: /v2
        headers: {request: {X-Price: "$$5, net", X-Mine: null}, response: {X-Shop: open}}
        hsts: true
        cors: https://app.test
        compress: true
        max_body: 4
        error_pages:
          - {status: 404, html: sold out}
          - {status: 500-599, url: "http://login:8080/{status}.html"}
      - {host: shop.test, path: /raw, raw_path: true}
      - {host: shop.test, path: /rare, rate_limit: 1/h}
      - {host: tcp.shop.test, protocol: tcp}
      - {host: "*", path: /any, tls: off}
  login:
    image: app:v1
    logins: {staff: {basic: users}}
    volumes: ["VOLUME"]
configs:
  page: {file: page.html}
secrets:
  users: {file: users}
"#;

/// A second stack, which wants a route of the first one and uses its login.
const NEXT_STACK: &str = r#"
services:
  web:
    image: app:v1
    volumes: ["VOLUME"]
    routes: [{host: shop.test, path: /cart, strip_path: true, auth: {use: staff}}]
"#;

/// A program that runs beside the scenario. It ends with it, and so do its children.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.0), Signal::KILL);
        let _ = self.0.wait();
    }
}

/// Clients outside the cluster, with the folder of their files.
struct Clients<'a> {
    bed: &'a Bed,
    dir: PathBuf,
}

impl<'a> Clients<'a> {
    fn new(bed: &'a Bed) -> Result<Self, Failed> {
        let dir = bed.hosts.dir().join("clients");
        fs::create_dir_all(&dir)?;
        testapp::load_image(bed, "v1")?;
        Ok(Self { bed, dir })
    }

    fn start(&self, line: &str) -> Result<Child, Failed> {
        let words = shlex::split(line).ok_or("a quote is not closed")?;
        let mut command = clean_env::command(&words[0]);
        command.args(&words[1..]).current_dir(&self.dir).process_group(0);
        command.env("HOME", &self.dir);
        command.stdin(Stdio::null()).stdout(Stdio::piped());
        let child = hosts::inside(&self.bed.hosts.outside(), || command.spawn())?;
        Ok(child.map_err(|e| format!("{}: {e}: `bash tests/run` installs the program", words[0]))?)
    }

    fn run(&self, line: &str) -> Result<String, Failed> {
        let said = self.start(line)?.wait_with_output()?;
        let text = String::from_utf8_lossy(&said.stdout).into_owned();
        if said.status.success() {
            Ok(text)
        } else {
            fail(format!("{line}: {}\n{text}", said.status))
        }
    }

    /// Returns the answer, and after it the status and the target of a redirect.
    fn curl(&self, host: u8, words: &str) -> Result<String, Failed> {
        let address = self.bed.host(host).address();
        self.run(&format!(
            "curl -sS -m 30 --cacert ca.pem --connect-to ::{address}: -w ' => %{{http_code}} %{{redirect_url}}' {words}"
        ))
    }

    fn check(&self, words: &str) -> Result<CommandOutput, Failed> {
        let line = format!("route check {words}");
        hosts::inside(&self.bed.hosts.outside(), || self.bed.types(1, &line))?
    }

    /// Waits until the check of a URL finds no problem, and saves the authority of the cluster.
    fn wait_for(&self, url: &str) -> Outcome {
        until("the route works", PATIENCE, || {
            let said = self.check(&format!("--address {} {url}", self.bed.host(1).address()))?;
            Ok(if said.ok() { Ok(()) } else { Err(said.all()) })
        })?;
        Ok(fs::write(self.dir.join("ca.pem"), self.bed.ok(1, "route ca")?)?)
    }
}

/// curl, h2load and Chromium get what the keys of a route promise, and the commands of `route` show it.
pub(crate) fn clients_use_routes_and_the_commands_show_them(bed: &Bed) -> Outcome {
    bed.refused(1, "route ca", "no authority for routes yet")?;
    let clients = Clients::new(bed)?;
    let [a, b, c, _] = bed.host(1).address().octets();
    let stack = STACK
        .replace("VOLUME", testapp::VOLUME)
        .replace("SUBNET", &format!("{a}.{b}.{c}.0/24"));
    for (name, text) in [
        ("stack.yml", stack.as_str()),
        ("page.html", PAGE),
        ("users", USERS),
    ] {
        fs::write(clients.dir.join(name), text)?;
    }
    bed.ok(
        1,
        &format!("stack deploy -c {}/stack.yml shop", clients.dir.display()),
    )?;
    clients.wait_for("shop.test")?;
    let browser = Running(clients.start(&format!(
        "chromium --headless --no-sandbox --disable-gpu --no-first-run --disable-background-networking --log-level=3 \
         --user-data-dir=profile --remote-debugging-port=0 --ignore-certificate-errors \
         '--host-resolver-rules=MAP shop.test {}, MAP * ~NOTFOUND' https://shop.test/file?path=/page.html",
        bed.host(2).address()
    ))?);
    keys_have_their_effect(&clients)?;
    rules_have_their_effect(&clients)?;
    until("the browser reports", PATIENCE, || {
        let log = bed.ok(1, "route logs shop.test")?;
        Ok(if log.contains("/seen/h2/60/hello 200") {
            Ok(())
        } else {
            Err(log)
        })
    })?;
    drop(browser);
    the_list_and_the_log_show_traffic(&clients)?;
    another_stack_takes_a_route(&clients)?;
    checks_find_problems(&clients)
}

fn keys_have_their_effect(clients: &Clients<'_>) -> Outcome {
    for (words, parts) in [
        (
            "https://shop.test/a?b",
            &[r#""path":"/a?b""#, r#""x-forwarded-proto":"https""#, "=> 200"][..],
        ),
        (
            "https://shop.test/api/items",
            &[r#""path":"/items""#, r#""protocol":"HTTP/2.0""#],
        ),
        ("http://shop.test/a?b", &["=> 308 https://shop.test/a?b"]),
        ("https://www.shop.test/a", &["=> 308 https://shop.test/a"]),
        ("http://other.test/", &["=> 404"]),
        ("https://shop.test/staff", &["=> 401"]),
        ("-u ann:wrong https://shop.test/staff", &["=> 401"]),
        ("-u ann:secret https://shop.test/staff", &["=> 200"]),
        (
            "-H 'X-User: ann' https://shop.test/account",
            &["log in first => 401"],
        ),
        (
            "-b user=bob -H 'X-User: ann' https://shop.test/account",
            &[r#""x-user":"bob""#],
        ),
        ("https://shop.test/office", &["=> 403"]),
        ("https://shop.test/known", &["=> 200"]),
    ] {
        let answer = clients.curl(2, words)?;
        parts.iter().try_for_each(|part| contains(&answer, part))?;
    }
    // The cookie of one node holds on the other one.
    let urls = "https://shop.test/cart?[1-10]";
    let answers = [1, 2].map(|host| clients.curl(host, &format!("-b jar -c jar {urls}")));
    let answers = answers.into_iter().collect::<Result<String, _>>()?;
    let mut tasks: Vec<_> = answers
        .split(r#""hostname":""#)
        .skip(1)
        .map(|rest| rest.split('"').next())
        .collect();
    equal("sticky answers", tasks.len(), 20)?;
    tasks.dedup();
    equal("tasks of a sticky client", tasks.len(), 1)
}

fn rules_have_their_effect(clients: &Clients<'_>) -> Outcome {
    let long = format!("-i --compressed https://shop.test/rules/{}", "a".repeat(2_000));
    for (words, part) in [
        ("https://shop.test/rules", "</script> => 503"),
        ("https://shop.test/rules/a?status=404", "sold out => 404"),
        ("https://shop.test/rules/a?status=500", r#""path":"/500.html""#),
        ("-d 12345 https://shop.test/rules/a", "=> 413"),
        (long.as_str(), "content-encoding: "),
        ("--path-as-is https://shop.test/raw//a", r#""path":"/raw//a""#),
        ("https://shop.test/rare", "=> 200"),
        ("https://shop.test/rare", "=> 429"),
        ("--http1.1 https://tcp.shop.test//a", r#""path":"//a""#),
        ("http://other.test/any", "=> 200"),
    ] {
        contains(&clients.curl(2, words)?, part)?;
    }
    let answer = clients.curl(
        2,
        "-i -H 'X-Mine: a' -H 'Origin: https://app.test' https://shop.test/rules/a",
    )?;
    for part in [
        r#""path":"/v2/rules/a""#,
        r#""x-price":"$5, net""#,
        "x-shop: open",
        "strict-transport-security: max-age=31536000",
        "access-control-allow-origin: https://app.test",
    ] {
        contains(&answer, part)?;
    }
    equal("a removed header", answer.contains("x-mine"), false)
}

fn the_list_and_the_log_show_traffic(clients: &Clients<'_>) -> Outcome {
    let bed = clients.bed;
    // With `curl` above, the route has 200 requests, of which 50 fail.
    for (host, count, query) in [(1, 149, ""), (2, 50, "?status=500")] {
        let address = bed.host(host).address();
        let said = clients.run(&format!(
            "h2load -n {count} -c 2 -m 8 --connect-to {address}:443 https://shop.test/api/{query}"
        ))?;
        contains(&said, "Application protocol: h2")?;
        contains(&said, &format!("{count} done"))?;
    }
    let list = "route ls -f name=shop.test/api -f stack=shop --format '{{.Service}} {{.Tasks}} {{.Errors}}'";
    until("the leader has the traffic", PATIENCE, || {
        Ok(is(bed.ok(1, list)?.as_str(), "shop_web 2 25.0 %\n"))
    })?;
    contains(&bed.ok(1, "route ls -f host=www.shop.test")?, "days left")?;
    bed.refused(1, "route ls -f colour=red", "name, host, service, stack")?;
    bed.refused(1, "route logs shop_login", "route ls")?;
    let log = bed.ok(1, "route logs --format json shop.test/api")?;
    let lines: Vec<Value> = log.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
    let count = |node: &str, status: u16| {
        lines
            .iter()
            .filter(|l| l["Node"] == node && l["Status"] == status)
            .count()
    };
    equal(
        "lines",
        (lines.len(), count("h1", 200), count("h2", 500)),
        (200, 149, 50),
    )?;
    equal(
        "order",
        lines.is_sorted_by_key(|line| line["Time"].as_str()),
        true,
    )?;
    equal("queries in the log", log.contains("status="), false)?;
    equal("later lines", bed.ok(1, "route logs --since -1h")?.as_str(), "")?;

    let mut command = bed
        .host(1)
        .command(&["route", "logs", "-f", "-n", "1", "shop_web"]);
    let mut follower = Running(command.process_group(0).stdout(Stdio::piped()).spawn()?);
    let output = follower.0.stdout.take().ok_or("the follower has no output")?;
    let (sender, lines) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        BufReader::new(output)
            .lines()
            .try_for_each(|line| sender.send(line))
    });
    contains(&lines.recv_timeout(PATIENCE)??, "GET shop.test/api/ 500")?;
    clients.curl(2, "https://shop.test/new")?;
    contains(&lines.recv_timeout(PATIENCE)??, "GET shop.test/new 200")
}

fn another_stack_takes_a_route(clients: &Clients<'_>) -> Outcome {
    let (bed, dir) = (clients.bed, clients.dir.display());
    fs::write(
        clients.dir.join("next.yml"),
        NEXT_STACK.replace("VOLUME", testapp::VOLUME),
    )?;
    let answers = |words: &str, part: &str| {
        until(part, PATIENCE, || {
            let answer = clients.curl(2, &format!("{words} https://shop.test/cart/a"))?;
            Ok(if answer.contains(part) {
                Ok(())
            } else {
                Err(answer)
            })
        })
    };
    bed.ok(1, &format!("stack deploy --take-routes -c {dir}/next.yml next"))?;
    answers("-u ann:secret", r#""path":"/a""#)?;
    answers("", "=> 401")?;
    bed.refused(
        1,
        &format!("stack deploy -c {dir}/stack.yml shop"),
        "of stack next",
    )?;
    bed.ok(1, "service update -d --login-rm staff shop_login")?;
    answers("-u ann:secret", "=> 401")?;
    Ok(())
}

fn checks_find_problems(clients: &Clients<'_>) -> Outcome {
    let bed = clients.bed;
    let finds = |url: &str, problem: &str| {
        let said = clients.check(&format!("--address {} {url}", bed.host(1).address()))?;
        contains(&said.out, problem)?;
        equal(
            "exit code and problems",
            (said.code, said.out.matches("problem  ").count()),
            (Some(1), 1),
        )
    };
    finds("other.test/x", "no route matches other.test/x")?;
    let wrong = "service update -q --route-add shop.test/wrong,port=81 shop_web";
    bed.refused(1, wrong, "port 81 of a route accepts no connections")?;
    finds("shop.test/wrong", "the tasks must listen at the port")?;
    finds("shop.test/rules", "shop.test/rules$ is closed for maintenance")?;
    finds("shop.test:444", "open the port in the firewalls")?;
    bed.refused(1, "route renew other.test", "other.test")?;
    let end = || bed.ok(1, "route ls -f host=www.shop.test --format {{.CertificateEnd}}");
    let before = end()?;
    bed.ok(1, "route renew www.shop.test")?;
    until("the certificate is new", PATIENCE, || {
        Ok(is(end()? > before, true))
    })?;
    bed.host(2).kill();
    finds("shop.test", "node h2 does not answer")?;
    let said = bed.types(1, "route logs -n 1")?;
    contains(&said.err, "the requests of node h2 are missing")?;
    contains(&said.out, " h1 ")?;
    Ok(bed.host(2).start()?)
}

/// A stream of messages and the status in the trailers pass the proxy, and the status counts as an error.
pub(crate) fn grpcurl_calls_a_service(bed: &Bed) -> Outcome {
    let clients = Clients::new(bed)?;
    fs::write(
        clients.dir.join("echo.proto"),
        include_str!("../../../rswarm/demo/src/testapp/echo.proto"),
    )?;
    for (name, percent) in [("good", 0), ("bad", 100)] {
        let route = format!("--route {name}.test,protocol=http2");
        bed.ok(
            1,
            &format!(
                "service create -q --name {name} -e ERROR_PERCENT={percent} {route} {} app:v1",
                testapp::MOUNT
            ),
        )?;
    }
    clients.wait_for("good.test")?;
    let call = |name: &str| {
        format!(
            r#"grpcurl -max-time 30 -cacert ca.pem -authority {name}.test -proto echo.proto -d '{{"text":"one"}} {{"text":"two"}}' {}:443 testapp.Echo/Say"#,
            bed.host(1).address()
        )
    };
    let answer = clients.run(&call("good"))?;
    ["one", "two"]
        .iter()
        .try_for_each(|text| contains(&answer, text))?;
    // grpcurl ends with 64 plus the status, and INTERNAL is 13.
    equal(
        "exit code",
        clients.start(&call("bad"))?.wait_with_output()?.status.code(),
        Some(64 + 13),
    )?;
    let list = "route ls -f service=bad --format {{.Errors}}";
    until("the error is counted", PATIENCE, || {
        Ok(is(bed.ok(1, list)?.as_str(), "100.0 %\n"))
    })
    .map(drop)
}
