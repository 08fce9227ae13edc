//! The pages of the console tell what the commands tell, and a form shows its effect first.
//!
//! With `CONSOLE_PICTURES=FOLDER`, the scenarios save pictures of these pages.

use std::fs;

use libtest_mimic::Failed;

use crate::bed::{Bed, Outcome, PATIENCE, contains, equal, is, until};
use crate::volume_databases::folder;
use crate::webdriver::{Browser, Server};

/// The database ends only when its volume has the file `end`, and `pinned` fits only the worker.
const DRAINED: &str = r#"
services:
  db:
    image: web:v1
    command: [sh, -c, 'trap "" TERM; until [ -e /data/end ]; do sleep 0.2; done']
    stop_signal: SIGTERM
    stop_grace_period: 10m
    volumes: [data:/data]
    deploy: {placement: {constraints: [node.hostname==h2]}, update_config: {monitor: 1ms}}
  pinned:
    image: web:v1
    command: [httpd, -f, -p, '8080']
    stop_grace_period: 0s
    deploy: {placement: {constraints: [node.hostname==h2]}, update_config: {monitor: 1ms}}
  free:
    image: web:v1
    command: [httpd, -f, -p, '8080']
    stop_grace_period: 0s
    deploy: {update_config: {monitor: 1ms}}
volumes: {data: {}}
"#;

/// `web` works only with the first content of its secret, which is this file.
const DESK: &str = r#"
services:
  web:
    image: web:v1
    command: [sh, -c, 'grep -q services /run/secrets/key && exec sleep 1d']
    stop_grace_period: 0s
    secrets: [key]
    deploy: {replicas: 2, update_config: {monitor: 1s}}
  edge:
    image: web:v1
    stop_grace_period: 0s
    configs: [motd]
    ports: [{published: 8081, target: 8080, mode: host}]
    deploy: {update_config: {monitor: 1ms}}
secrets: {key: {file: desk.yml}}
configs: {motd: {content: hello}}
"#;

const VAULT: &str = r#"
services:
  db: {image: 'web:v1', stop_grace_period: 0s, volumes: ['data:/data'], deploy: {update_config: {monitor: 1ms}}}
volumes: {data: {max_pause: 20s, backup: {to: PLACE, secret: restic}}}
secrets: {restic: {file: restic.env}}
"#;

/// A browser, and the console at which it looks.
pub(crate) struct Reader<'a> {
    pub(crate) bed: &'a Bed,
    pub(crate) browser: Browser,
    origin: String,
}

type Part = fn(&Reader) -> Outcome;

pub(crate) fn a_browser_follows_a_drain(bed: &Bed) -> Outcome {
    visit(bed, &[a_drain_shows_what_is_left, a_silent_node_is_not_up])
}

pub(crate) fn a_browser_sees_what_runs(bed: &Bed) -> Outcome {
    visit(
        bed,
        &[files_ports_and_replicas_are_true, a_restore_names_its_backup],
    )
}

pub(crate) fn a_browser_sees_the_way_back(bed: &Bed) -> Outcome {
    bed.ok(1, "tag web:v1 web:v2")?;
    visit(
        bed,
        &[
            a_rollback_names_a_failed_target,
            a_late_crash_is_not_the_last_good,
        ],
    )
}

pub(crate) fn a_browser_sees_why_a_task_is_slow(bed: &Bed) -> Outcome {
    visit(bed, &[charts_show_the_effects_of_limits])
}

pub(crate) fn visit(bed: &Bed, parts: &[Part]) -> Outcome {
    // On a host, each new container would look like a change of the network to the browser.
    hosts::inside(&bed.hosts.outside(), || {
        let command = bed.host(1).command(&["console", "--no-open", "--port", "0"]);
        let (_console, link) = Server::start(command, "Open ")?;
        let reader = Reader {
            bed,
            browser: Browser::start(&bed.hosts.dir().join("browser"))?,
            origin: link.split_once("/#").ok_or("the link has no secret")?.0.into(),
        };
        reader.browser.open(&link)?;
        reader.browser.shows("nav", "Services")?;
        parts.iter().try_for_each(|part| part(&reader))?;
        equal("errors in the browser", reader.browser.errors()?, Vec::new())
    })?
}

impl Reader<'_> {
    pub(crate) fn open(&self, path: &str) -> Result<&Browser, Failed> {
        self.browser.open(&format!("{}{path}", self.origin))?;
        Ok(&self.browser)
    }

    pub(crate) fn lacks(&self, selector: &str, part: &str) -> Outcome {
        let script = format!("$({selector:?}) && !text({selector:?}).includes({part:?})");
        self.browser.wait(&script)
    }

    pub(crate) fn deploy(&self, stack: &str, text: &str, flags: &str) -> Outcome {
        let file = self.bed.hosts.dir().join(format!("{stack}.yml"));
        fs::write(&file, text)?;
        let line = format!("stack deploy {flags} -c {} {stack}", file.display());
        self.bed.ok(1, &line).map(drop)
    }

    /// Opens a page on the port for users, as a new person with this grant.
    pub(crate) fn open_as(&self, name: &str, grant: &str, path: &str) -> Result<&Browser, Failed> {
        let host = self.bed.host(1).address();
        self.bed.ok(1, &format!("swarm update --api-host {host}"))?;
        let invitation = self.bed.ok(1, &format!("user invite {name} --grant '{grant}'"))?;
        let link = invitation
            .split_whitespace()
            .find(|word| word.contains("/invitation#"));
        let link = link.ok_or("the invitation has no link")?;
        until("the port is open", PATIENCE, || {
            let stream = std::net::TcpStream::connect((host, 2378));
            Ok(stream.map(drop).map_err(|error| error.to_string()))
        })?;
        self.browser.open(link)?;
        self.browser.click("main form button")?;
        self.browser.shows(".visitor", name)?;
        let (origin, _) = link.split_once("/invitation").ok_or("no origin")?;
        self.browser.open(&format!("{origin}{path}"))?;
        Ok(&self.browser)
    }
}

fn a_drain_shows_what_is_left(reader: &Reader) -> Outcome {
    let bed = reader.bed;
    reader.deploy("shop", DRAINED, "--detach=false")?;
    let database = bed.runs(1, "shop_db", 1)?.remove(0).id;
    let browser = reader.open("/nodes/h2")?;
    browser.click("#action-drain")?;
    browser.shows(".confirm", "shop_db stops, and waits")?;
    browser.shows(
        ".confirm",
        "shop_pinned can run only on h2: its task runs on there",
    )?;
    browser.picture("drain-form")?;
    equal("the form drains", bed.ok(1, "node ls")?.contains("Drain"), false)?;
    browser.click(".confirm button.danger")?;

    browser.shows("main", "Do not switch h2 off yet: 2 tasks left")?;
    browser.shows("main", "The replacement of shop_pinned.1 has no node")?;
    browser.shows("main", "shop_data did not move")?;
    browser.shows(&format!("#t-{database}"), "stopping")?;
    browser.picture("drain-left")?;
    contains(&bed.ok(1, "node ls")?, "Drain (2 tasks left)")?;
    reader.open("/nodes")?.shows("main", "Drain (2 tasks left)")?;
    reader.open("/")?.shows(".concerns", "Drain (2 tasks left)")?;
    browser.picture("drain-overview")?;
    reader
        .open("/nodes/h1/drain")?
        .shows(".confirm", "shop_free can run only on h1")?;

    // This person sees none of these tasks.
    reader
        .open_as("eve", "deploy:blog", "/nodes/h2")?
        .shows("main", "cannot tell whether h2 may go off")?;
    reader.lacks("main", "shop")?;
    reader
        .open_as("otto", "operate:*", "/nodes/h1/drain")?
        .shows("main", "admin")?;
    reader.lacks("main", "shop_free")?;
    reader
        .open_as("ada", "admin", "/nodes/h1/drain")?
        .shows(".confirm", "shop_free can run only on h1")?;
    reader
        .open_as("rita", "read:*", "/nodes/h2")?
        .shows("main", "2 tasks left")?;
    browser.wait("!$('#action-activate')")?;

    bed.ok(1, "service rm shop_pinned")?;
    browser.shows("main", "Do not switch h2 off yet: 1 task left")?;
    fs::write(folder(bed, 2, "shop_data").join("_data/end"), "")?;
    browser.shows("main", "services wait for volumes that are still on h2")?;
    bed.ok(1, "service rm shop_db")?;
    browser.shows("main .notice.good", "h2 may go off")?;
    browser.picture("drain-done")?;
    bed.ok(1, "node update --availability active h2").map(drop)
}

fn charts_show_the_effects_of_limits(reader: &Reader) -> Outcome {
    let text = "services:
  api:
    image: web:v1
    command: [sh, -c, 'busybox dd if=/dev/zero of=/dev/null bs=200M count=1; while :; do :; done']
    stop_grace_period: 0s
    deploy: {resources: {limits: {cpus: '0.1', memory: 32M}}, update_config: {monitor: 1ms}}
";
    reader.deploy("slow", text, "--detach=false")?;
    let browser = reader.open("/services/slow_api")?;
    browser.shows(".chart.cpu-limit strong", "0.10 CPUs")?;
    browser.shows(".chart.kills-for-memory strong", "1")?;
    browser.wait("parseInt(text('.chart.throttled strong')) > 10")?;
    browser.picture("limits")?;
    let browser = reader.open_as("rita", "read:slow", "/stacks/slow")?;
    browser.shows(".chart.cpu-limit strong", "0.10 CPUs")
}

fn a_silent_node_is_not_up(reader: &Reader) -> Outcome {
    let (browser, figure) = (reader.open("/")?, ".figures a[href='/nodes']");
    browser.shows(figure, "2 of 2")?;
    reader.bed.host(2).kill();
    browser.wait(&format!(
        "text({figure:?}).includes('1 of 2') && text('.hosts').includes('Disconnected')"
    ))?;
    Ok(reader.bed.host(2).start()?)
}

fn files_ports_and_replicas_are_true(reader: &Reader) -> Outcome {
    let bed = reader.bed;
    reader.deploy("desk", DESK, "--detach=false")?;
    let browser = reader.open("/services")?;
    browser.shows("#s-desk_edge", "8081->8080/tcp")?;

    reader
        .open("/configs/desk_motd/replace")?
        .click(".confirm button.danger")?;
    browser.shows("#receipt", "had this content already")?;
    reader.lacks("#receipt", "Follow the rollout")?;

    reader
        .open("/secrets/desk_key/replace")?
        .fill("[name=content]", "wrong")?;
    browser.click(".confirm button.danger")?;
    browser.shows("#receipt", "Follow the rollout of desk_web")?;
    reader
        .open("/services/desk_web")?
        .shows(".rollout", "Rollout paused")?;
    reader
        .open("/secrets/desk_key")?
        .shows(".facts", "Earlier version")?;
    let users = bed.ok(1, "secret history --format {{.Services}} desk_key")?;
    equal("the users of both versions", users.trim(), "desk_web\ndesk_web")?;
    reader
        .open("/services/desk_web/abort")?
        .click(".confirm button.danger")?;
    browser.shows(".rollout", "Rolled back")?;
    reader
        .open("/secrets")?
        .wait(r"/Earlier version\s+desk_web/.test(text('main'))")?;
    browser.picture("secret-users")?;

    bed.ok(1, "compose -p desk stop edge")?;
    reader
        .open("/services/desk_edge/scale")?
        .fill("[name=replicas]", "3")?;
    browser.click(".confirm button.primary")?;
    browser.shows("#receipt", "the number holds from its next start")?;
    browser.shows(".facts", "3 replicas")?;
    browser.picture("scaled-while-stopped")
}

fn a_restore_names_its_backup(reader: &Reader) -> Outcome {
    let (bed, place) = (reader.bed, reader.bed.hosts.dir().join("backups"));
    fs::create_dir(&place)?;
    fs::write(
        bed.hosts.dir().join("restic.env"),
        "RESTIC_PASSWORD=only-for-tests\n",
    )?;
    reader.deploy(
        "vault",
        &VAULT.replace("PLACE", &place.display().to_string()),
        "--detach=false",
    )?;
    let id = bed.ok(1, "volume backup -q vault_data")?;
    let browser = reader.open("/volumes/vault_data/history")?;
    browser.click("a[href*='restore?id=']")?;
    browser.shows(".confirm", &format!("Contents: {}, made ", id.trim()))?;
    browser.picture("restore-form")?;
    let unknown = format!("/volumes/vault_data/restore?id={}", "0".repeat(64));
    reader
        .open(&unknown)?
        .shows(".confirm", "the date of this backup are not known")
}

fn a_rollback_names_a_failed_target(reader: &Reader) -> Outcome {
    let bed = reader.bed;
    let flags = "--stop-grace-period 0s --restart-delay 100ms --update-monitor 1s --update-order stop-first";
    bed.ok(
        1,
        &format!("service create -q --name app {flags} web:v1 sleep 1d"),
    )?;
    bed.ok(1, "service update -d --image web:v2 --args 'cat /missing' app")?;
    let browser = reader.open("/services/app")?;
    browser.shows(".crashes", "Restarted")?;
    browser.shows(".crashes", "of revision 2 (web:v2)")?;
    browser.picture("crashes")?;
    reader
        .open("/services/app/abort")?
        .shows(".confirm", "revision 1 (web:v1)")?;
    browser.click(".confirm button.danger")?;
    browser.shows(".rollout", "Rolled back")?;
    browser.wait("!$('.crashes')")?;

    browser.click("#action-rollback")?;
    browser.shows(".confirm .notice.bad", "revision 2 (web:v2), which has failed")?;
    browser.picture("rollback-to-failed")?;
    reader.open("/services/app/history")?.shows("#r-2", "failed")?;
    contains(&bed.ok(1, "service history app")?, "previous failed")?;
    reader
        .open_as("otto", "operate:*", "/services/app/rollback")?
        .shows(".confirm", "which has failed")?;

    // The form has the refusal of the command.
    bed.ok(1, "service restart app")?;
    reader
        .open("/services/app/rollback")?
        .shows(".confirm", "its last change was only a restart")
}

fn a_late_crash_is_not_the_last_good(reader: &Reader) -> Outcome {
    let file = |image: &str, script: &str| {
        let deploy = "{update_config: {monitor: 1ms}, restart_policy: {delay: 100ms}}";
        format!(
            "services: {{web: {{image: '{image}', command: [sh, -c, '{script}'], stop_grace_period: 0s, deploy: {deploy}}}}}"
        )
    };
    reader.deploy("blog", &file("web:v1", "exec sleep 1d"), "--detach=false")?;
    reader.deploy("blog", &file("web:v2", "sleep 4; exit 1"), "--detach=false")?;
    let browser = reader.open("/services/blog_web")?;
    browser.shows(".crashes", "Restarted")?;
    reader.deploy("blog", &file("web:v2", "exit 2"), "-d")?;
    until("the mend has failed", PATIENCE, || {
        let results = reader.bed.ok(1, "stack history --format {{.Result}} blog")?;
        Ok(is(results.contains("running"), false))
    })?;
    reader.open("/stacks/blog")?.click("#back-to-good")?;
    browser.shows(".confirm", "revision 1 (web web:v1)")?;
    browser.picture("last-good")
}
