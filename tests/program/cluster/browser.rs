//! The console in a real browser. Any error of a script, and any violation of the content security policy, fails the scenario.
//!
//! With `CONSOLE_PICTURES=FOLDER`, the scenario saves pictures of the forms and their results.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::time::Instant;

use libtest_mimic::Failed;
use serde_json::json;

use crate::bed::{Bed, Outcome, PATIENCE, contains, equal, fail, is, text_of, until};
use crate::git_http::HttpRepository;
use crate::registry::Registry;
use crate::webdriver::{Browser, CONTROL, ENTER, ESCAPE, Server};

/// If a page took this text for markup, it would have the element `#injected`.
const MARKUP: &str = r#""></textarea></title><img id=injected src=x onerror=alert(1)>"#;
/// The tasks run on the worker, so logs and terminals cross the cluster.
const STACK: &str = r#"
services:
  web:
    image: web:v1
    command: [sh, -c, 'printf "\033[31mred\033[m %s\n" "$$TEXT"; echo trouble >&2; exec httpd -f -p 8080 -h /www']
    environment: {TEXT: 'MARKUP', 'A<b>': c}
    labels: {'MARKUP': 'MARKUP'}
    volumes: [data:/data]
    deploy:
      labels: {'MARKUP': 'MARKUP'}
      placement: {constraints: [node.hostname==h2]}
      update_config: {monitor: 0s}
  broken:
    image: web:v1
    command: ['MARKUP']
    deploy: {restart_policy: {condition: none}}
volumes:
  data: {labels: {'MARKUP': 'MARKUP'}}
"#;

/// A project whose secret has the content of its own file.
const DESK: &str = r#"
services:
  web:
    image: web:v1
    stop_grace_period: 0s
    secrets: [key]
    configs: [{source: motd, target: /motd}]
    deploy: {update_config: {monitor: 1ms}}
  spare: {image: 'web:v1', stop_grace_period: 0s}
secrets: {key: {file: compose.yaml}}
configs: {motd: {content: "\n</textarea> one\n"}}
"#;

/// The browser, and what it looks at.
struct Tour<'a> {
    bed: &'a Bed,
    browser: Browser,
    /// The origin of `rswarm console`.
    origin: String,
    /// The ID of the first task of `shop_web`.
    task: String,
}

/// One browser visits all pages and uses all tools, through `rswarm console` and through the port of a manager.
pub(crate) fn a_browser_uses_the_console(bed: &Bed) -> Outcome {
    // On a host, each new container would look like a change of the network to the browser.
    hosts::inside(&bed.hosts.outside(), || tour(bed))?
}

fn tour(bed: &Bed) -> Outcome {
    let file = bed.hosts.dir().join("shop.yml");
    fs::write(&file, STACK.replace("MARKUP", MARKUP))?;
    bed.ok(1, &format!("stack deploy -d -c {} shop", file.display()))?;
    bed.ok(1, &format!("node update --label-add 'note={MARKUP}' h2"))?;
    let mut command = bed.host(1).command(&["console", "--no-open", "--port", "0"]);
    command.env("PRIVATE", "of the serving user");
    let (_console, link) = Server::start(command, "Open ")?;
    let tour = Tour {
        bed,
        browser: Browser::start(&bed.hosts.dir().join("browser"))?,
        origin: link.split_once("/#").ok_or("the link has no secret")?.0.into(),
        task: bed.runs(1, "shop_web", 1)?.remove(0).id,
    };
    tour.browser.open(&link)?;
    tour.browser.shows("nav", "Services")?;
    type Part = fn(&Tour) -> Outcome;
    let parts: [(&str, Part); 14] = [
        ("pages", every_page_shows_markup_as_text),
        ("terminal", a_terminal_runs_programs),
        ("logs", logs_follow_and_can_be_searched),
        ("live pages and actions", a_change_reaches_the_open_page),
        ("deploy", a_deploy_applies_the_plan_that_was_shown),
        ("empty start", a_renamed_volume_needs_the_check_box),
        ("notifications", a_receiver_is_added_and_silenced),
        ("secrets and configs", new_content_reaches_the_task),
        ("stop, start and quota", a_stack_stops_and_starts),
        ("repositories", a_stack_follows_branches),
        ("another origin", another_origin_changes_nothing),
        ("revocation", a_revocation_ends_a_terminal),
        ("the check for errors", the_browser_reports_a_violation),
        ("registry login", only_a_confirmed_login_is_stored),
    ];
    for (name, part) in parts {
        let began = Instant::now();
        part(&tour)?;
        equal(&format!("errors in {name}"), tour.browser.errors()?, Vec::new())?;
        println!("    {:.1} s: {name}", began.elapsed().as_secs_f64());
    }
    Ok(())
}

impl Tour<'_> {
    fn open(&self, path: &str) -> Result<&Browser, Failed> {
        self.browser.open(&format!("{}{path}", self.origin))?;
        Ok(&self.browser)
    }

    /// Types a line into the terminal.
    fn enter(&self, line: &str) -> Outcome {
        self.browser.press("#terminal-keys", &format!("{line}{ENTER}"))
    }

    /// Runs a script whose output goes to the log of the task.
    fn print(&self, script: &str) -> Outcome {
        let line = format!("exec {} sh -c '({script}) >/proc/1/fd/1'", self.task);
        self.bed.ok(1, &line).map(drop)
    }
}

fn every_page_shows_markup_as_text(tour: &Tour) -> Outcome {
    let node = format!("/nodes/{}", tour.bed.nodes(1)?["h2"].id);
    let broken = format!("/tasks/{}", tour.bed.tasks(1, "shop_broken")?[0].id);
    let encoded: String = MARKUP.bytes().map(|byte| format!("%{byte:02x}")).collect();
    for (path, text) in [
        ("/", "shop_broken"),
        ("/stacks", "shop"),
        ("/stacks/shop", "shop_web"),
        ("/stacks/shop", "shop_data"),
        ("/stacks/shop/source", "injected"),
        ("/stacks/shop/revisions/1", "service shop_web"),
        ("/services", "shop_web"),
        (&format!("/services?q={encoded}"), "Services"),
        ("/services/shop_web", MARKUP),
        (&format!("/services/{encoded}"), "injected"),
        ("/tasks", "shop_web.1"),
        (&broken, "injected"),
        ("/nodes", "h2"),
        (&node, MARKUP),
        ("/routes", "Routes"),
        ("/volumes", "shop_data"),
        ("/volumes/shop_data", "shop_web"),
        ("/access", "Access"),
        ("/audit", "shop_web"),
        ("/deploy?stack=shop", "injected"),
    ] {
        let browser = tour.open(path)?;
        browser.wait(&format!("$('main').textContent.includes({})", json!(text)))?;
        equal(path, browser.value("$('#injected')")?, json!(null))?;
    }
    Ok(())
}

fn a_terminal_runs_programs(tour: &Tour) -> Outcome {
    let browser = tour.open(&format!("/tasks/{}/terminal", tour.task))?;
    let shows = |text: &str| browser.shows("#terminal-screen", text);
    shows("#")?;
    tour.enter("X=4; echo \"$TEXT\"")?;
    shows(MARKUP)?;
    browser.post("/refresh", json!({}))?;
    shows(MARKUP)?;
    tour.enter("busybox vi /note")?;
    shows("~\n~")?;
    browser.press("#terminal-keys", &format!("iwritten{ESCAPE}"))?;
    shows("- /note [Modified]")?;
    tour.enter(":wq")?;
    browser.wait("!text('#terminal-screen').includes('~\\n~')")?;
    tour.enter("busybox yes")?;
    shows("y\ny\ny")?;
    browser.press("#terminal-keys", &format!("{CONTROL}c"))?;
    browser
        .wait("$('#terminal-history').childElementCount > 0 && /^\\/ #/m.test(text('#terminal-screen'))")?;
    let paste =
        "{clipboardData: (d => (d.setData('text', 'echo $X$(cat /note)\\n'), d))(new DataTransfer())}";
    browser.value(&format!(
        "$('#terminal-keys').dispatchEvent(new ClipboardEvent('paste', {paste}))"
    ))?;
    shows("4written")?;
    let rows = "$('#terminal-screen').childElementCount";
    let before = browser.value(rows)?;
    browser.post("/window/rect", json!({"width": 1280, "height": 1000}))?;
    browser.wait(&format!("{rows} > {before}"))?;
    tour.enter("echo size $(busybox stty size)")?;
    shows(&format!("size {} ", browser.value(rows)?))?;
    // The page keeps sending, so the console has unread input when the process ends.
    browser.value(
        "(send => { WebSocket.prototype.send = function (text) { window.socket = this; send.call(this, text) }; \
         setInterval(() => window.socket?.readyState == 1 && socket.send('\"drawn\"')) })(WebSocket.prototype.send)",
    )?;
    tour.enter("echo $X$X")?;
    shows("44")?;
    browser.value("(socket.onmessage = null)")?;
    tour.enter("exit")?;
    browser.shows("#terminal-state", "has ended while the connection was lost")?;
    browser.click("#terminal-again button")?;
    browser.shows("#terminal-state", "Connected")?;
    tour.enter("busybox rm /bin/sh; exit 3")?;
    browser.shows("#terminal-state", "exit code 3")?;
    browser.click("#terminal-again button")?;
    browser.shows("#terminal-state", "no shell")?;
    browser.press(
        "#terminal-command",
        &format!("busybox ln -s busybox /bin/sh{ENTER}"),
    )?;
    browser.shows("#terminal-state", "exit code 0")
}

fn logs_follow_and_can_be_searched(tour: &Tour) -> Outcome {
    let browser = tour.open("/services/shop_web/logs")?;
    browser.shows("#log", &format!("red {MARKUP}"))?;
    browser.shows("#log .ansi", "red")?;
    browser.shows("#log .log-stderr", "trouble")?;
    tour.print("busybox head -c 10000000 /dev/zero | busybox tr \"\\0\" x; echo; echo after")?;
    browser.shows("#log > :last-child", "after")?;
    browser.wait("$('#log').childElementCount == 4 && $('#log').textContent.length < 10000")?;
    tour.print("busybox seq 12000")?;
    browser.shows("#log > :last-child .log-text", "12000")?;
    browser.wait("$('#log').childElementCount <= 2000")?;
    browser.wait("($('#log').scrollTop -= 100, !$('#log-follow').hidden)")?;
    tour.print("echo later")?;
    browser.shows("#log-follow", "1 new")?;
    browser.shows("#log > :last-child .log-text", "12000")?;
    browser.click("#log-follow")?;
    browser.shows("#log > :last-child", "later")?;
    tour.open(&format!("/tasks/{}/logs", tour.task))?;
    let file = browser.value("fetch('?q=TROUB&since=1h&download=true').then(answer => answer.text())")?;
    contains(&file.to_string(), "shop_web.1 | trouble")?;
    browser.press("#log-form input", &format!("TROUB{ENTER}"))?;
    browser.wait("text('#log mark') == 'troub' && $('#log').childElementCount == 1")
}

fn a_change_reaches_the_open_page(tour: &Tour) -> Outcome {
    let browser = tour.open("/services")?;
    browser.value("window.isSamePage = true")?;
    tour.bed
        .ok(1, "service create -d -q --name fresh --replicas 0 web:v1")?;
    browser.wait("text('main').includes('fresh') && window.isSamePage")?;
    browser.shows("#s-fresh [data-th=Image]", "web:v1")?;
    tour.open("/services/fresh")?;
    browser.click("details:has(form[action$=scale]) summary")?;
    browser.fill("form[action$=scale] input[type=number]", &format!("1{ENTER}"))?;
    tour.bed.runs(1, "fresh", 1)?;
    browser.shows("main", "fresh.1")
}

fn a_deploy_applies_the_plan_that_was_shown(tour: &Tour) -> Outcome {
    let (bed, browser) = (tour.bed, tour.open("/deploy")?);
    let file = bed.hosts.dir().join("blog.yml");
    let upload = |text: &str, shown: &str| {
        fs::write(&file, text)?;
        browser.press("#deploy-upload", &file.display().to_string())?;
        browser.wait(&format!(
            "($('#deploy-file').value + text('#deploy-state')).includes('{shown}')"
        ))
    };
    upload(&"#".repeat(1 << 20), "was not read")?;
    let service = "services:\n  web:\n    image: web:v1\n    environment: {SEEN: '$OWN-$PRIVATE'}\n    deploy: {replicas: 0}\n";
    upload(
        &format!("{service}    env_file: {}\n", file.display()),
        "env_file",
    )?;
    browser.fill("[name=name]", "blog")?;
    browser.fill("#deploy-variables", "OWN=mine")?;
    browser.click("#deploy-plan")?;
    browser.shows("#deploy-problems", "stack.yml:6:")?;
    upload(&format!("{service}# fine\n"), "fine")?;
    browser.click("#deploy-plan")?;
    browser.shows("#deploy-changes", "+ create service blog_web")?;
    browser.click("#deploy-apply")?;
    browser.wait("location.pathname == '/stacks/blog'")?;
    contains(&bed.ok(1, "service inspect blog_web")?, "\"SEEN=mine-\"")?;
    until("the first deploy has succeeded", PATIENCE, || {
        let results = bed.ok(1, "stack history --format {{.Result}} blog")?;
        Ok(is(results.trim(), "succeeded"))
    })?;

    tour.open("/deploy?stack=blog")?.click("#deploy-plan")?;
    browser.shows("main", "nothing to do")?;
    browser.wait("$('#deploy-file').value.includes('# fine')")?;
    browser.fill("#deploy-variables", "OWN=new")?;
    // The draft survives another page.
    tour.open("/deploy?stack=blog")?
        .shows("#deploy-state", "your draft")?;
    browser.click("#deploy-plan")?;
    browser.shows("#deploy-changes", "mine- → new-")?;
    bed.ok(1, "service update -d --env-add OTHER=1 blog_web")?;
    browser.click("#deploy-apply")?;
    browser.shows("main", "Nothing was deployed")?;
    contains(&bed.ok(1, "service inspect blog_web")?, "SEEN=mine-")?;
    browser.click("#deploy-apply")?;
    browser.wait("location.pathname == '/stacks/blog'")?;
    let service = bed.ok(1, "service inspect blog_web")?;
    contains(&service, "OTHER=1")?;
    contains(&service, "SEEN=new-")?;

    browser.shows("#back-to-good", "last good")?;
    browser.click("#back-to-good")?;
    browser.shows("main", "new- → mine-")?;
    contains(&bed.ok(1, "service inspect blog_web")?, "SEEN=new-")?;
    browser.click(".confirm button.danger")?;
    browser.shows("main", "The rollback of blog has begun")?;
    contains(&bed.ok(1, "service inspect blog_web")?, "SEEN=mine-")
}

fn a_renamed_volume_needs_the_check_box(tour: &Tour) -> Outcome {
    for (page, earlier, volume) in [
        ("/deploy", "", "one"),
        ("/deploy", "one", "two"),
        ("/deploy?stack=notes", "two", "three"),
    ] {
        let db = format!(
            "image: 'web:v1', command: sh -c 'echo {volume} >>/data/rows; sleep 1d', stop_signal: SIGKILL"
        );
        let text =
            format!("services: {{db: {{{db}, volumes: ['{volume}:/data']}}}}\nvolumes: {{{volume}: {{}}}}");
        let browser = tour.open(page)?;
        if page == "/deploy" {
            browser.fill("[name=name]", "notes")?;
            browser.click("[name=compose]")?;
        }
        browser.fill("#deploy-file", &text)?;
        browser.click("#deploy-plan")?;
        if !earlier.is_empty() {
            browser.shows("main", &format!("has its data in volume notes_{earlier}"))?;
            browser.click("[name=start-empty]")?;
            browser.click("#deploy-plan")?;
        }
        browser.click("#deploy-apply")?;
        browser.wait("location.pathname == '/stacks/notes'")?;
        until("the new volume has only the new row", PATIENCE, || {
            let rows = tour.bed.ok(1, "exec notes-db-1 cat /data/rows");
            Ok(is(rows.as_deref().map(str::trim).map_err(text_of), Ok(volume)))
        })?;
    }
    Ok(())
}

fn a_receiver_is_added_and_silenced(tour: &Tour) -> Outcome {
    let (bed, browser) = (tour.bed, &tour.browser);
    bed.ok(
        1,
        "service create -d -q --name shy --constraint node.labels.zone==none web:v1",
    )?;
    let web = crate::notifications::HookCalls::default().listen(bed)?;
    let closed = std::net::SocketAddr::new(web.ip(), 1);
    for (name, address, result) in [
        ("pager", web, "has accepted the test"),
        ("pager", closed, "exists already"),
        ("typo", closed, "has failed"),
    ] {
        tour.open("/notifications/receiver")?;
        browser.fill("main [name=name]", name)?;
        browser.fill("[name=address]", &format!("http://{address}/s3cret"))?;
        browser.fill("[name=remind]", &format!("4h{ENTER}"))?;
        browser.shows("main", result)?;
        browser.wait("!(location.href + $('html').outerHTML).includes('s3cret')")?;
    }
    browser.shows("main", "reminders every 4h")?;
    browser.shows("main .badge.bad", "Failing")?;
    contains(&bed.ok(1, "notify ls")?, "failing")?;
    for (action, result) in [("pager/test", "has accepted"), ("typo/remove", "is removed")] {
        browser.click(&format!("a[href='/receivers/{action}']"))?;
        browser.click(".confirm form > button")?;
        browser.shows("#receipt", result)?;
    }
    browser.wait("!$('main .badge.bad')")?;

    browser.click("a[href$='/silence']")?;
    browser.fill("[name=targets]", "shy")?;
    browser.fill("[name=for]", &format!("200d{ENTER}"))?;
    browser.shows("main", "between 1s and 7d")?;
    browser.fill("[name=for]", &format!("2h{ENTER}"))?;
    browser.shows("main", "service/shy")?;
    contains(&bed.ok(1, "notify ls")?, "service/shy")?;
    tour.open("/")?.shows(".problems", "Silenced for pager")?;
    browser.click("nav a[href='/notifications']")?;
    browser.click("form[action$=unsilence] button")?;
    browser.shows("main", "Nothing is silenced")?;
    bed.refused(1, "notify unsilence shy", "no silence")?;
    bed.ok(1, "notify rm pager").map(drop)
}

fn new_content_reaches_the_task(tour: &Tour) -> Outcome {
    let (bed, file) = (tour.bed, tour.bed.hosts.dir().join("compose.yaml"));
    fs::write(&file, DESK)?;
    bed.ok(1, &format!("stack deploy -d -c {} desk", file.display()))?;
    let reads = |path: &str, wanted: &str| {
        until("the task has the new content", PATIENCE, || {
            let found = bed.ok(1, &format!("exec desk_web.1 sh -c 'echo [; cat {path}; echo ]'"));
            Ok(is(
                found.as_deref().map(str::trim).map_err(text_of),
                Ok(format!("[\n{wanted}]").as_str()),
            ))
        })
        .map(drop)
    };
    for (kind, name, path, wanted) in [
        ("secret", "desk_key", "/run/secrets/key", " top\nsecret "),
        ("config", "desk_motd", "/motd", "\n</textarea> one\n top\nsecret "),
    ] {
        let browser = tour.open(&format!("/{kind}s/{name}"))?;
        browser.click("a[href$=replace]")?;
        browser.shows(".confirm", "replaces the tasks of desk_web")?;
        browser.press("[name=content]", &format!(" top{ENTER}secret "))?;
        browser.picture(&format!("replace-{kind}"))?;
        browser.click(".confirm button.danger")?;
        browser.shows("#receipt", "in the files of stack desk too")?;
        browser.picture(&format!("replaced-{kind}"))?;
        reads(path, wanted)?;
    }
    let browser = tour.open("/secrets/desk_key/replace")?;
    fs::write(&file, "by command")?;
    bed.ok(1, &format!("secret replace -q desk_key {}", file.display()))?;
    browser.press("[name=content]", "too-late")?;
    browser.click(".confirm button.danger")?;
    browser.shows("[role=alert]", "Nothing was changed")?;
    browser.wait("!$('html').outerHTML.includes('too-late')")?;
    reads("/run/secrets/key", "by command")
}

fn a_stack_stops_and_starts(tour: &Tour) -> Outcome {
    tour.bed.ok(1, "policy quota desk --tasks 9")?;
    let browser = tour.open("/stacks/desk")?;
    browser.wait("$('#q-tasks progress').max == 9 && $('#q-tasks progress').value >= 2")?;
    browser.click("a[href$=stop]")?;
    browser.fill("[name=confirm]", &format!("dusk{ENTER}"))?;
    browser.shows("main", "Type the name")?;
    browser.fill("[name=confirm]", "desk")?;
    browser.picture("stop")?;
    browser.click(".confirm button.danger")?;
    browser.shows(".heading .badge", "Stopped")?;
    tour.bed.runs(1, "desk_web", 0)?;
    browser.click("a[href$=start]")?;
    browser.click("[value=desk_spare]")?;
    browser.picture("start")?;
    browser.click(".confirm button.primary")?;
    browser.shows("#receipt", "rswarm compose -p desk start web")?;
    tour.bed.runs(1, "desk_web", 1)?;
    browser.shows(".heading .badge", "Partly stopped")?;
    browser.shows("#s-desk_spare", "Stopped")?;
    browser.picture("stack")
}

fn a_stack_follows_branches(tour: &Tour) -> Outcome {
    let (git, browser) = (HttpRepository::start(&tour.bed.hosts)?, &tour.browser);
    let idle = "services: {web: {image: 'web:v1', secrets: [key], deploy: {replicas: 0}}}\nsecrets: {key: {file: key}}";
    git.push(&[("compose.yaml", idle), ("key", "word")])?;
    for (stack, field, value, shown) in [
        ("desk", "reference", "main", "Type the name desk"),
        ("live", "reference", "mian", "no branch or tag mian"),
        ("live", "reference", "main", "live_web"),
        ("live", "reference", "main", "follows a repository already"),
        ("pre", "branches", "m*", "pre-ain"),
    ] {
        tour.open("/stacks")?.click("a[href='/follow']")?;
        browser.fill("[name=stack]", stack)?;
        browser.fill("[name=url]", &git.url("shop"))?;
        browser.fill("[name=credential]", &format!("s3cret-{value}"))?;
        browser.fill(&format!("[name={field}]"), value)?;
        browser.click(".confirm button.primary")?;
        browser.shows("main", shown)?;
        browser.picture(&format!("follow-{stack}"))?;
        browser.wait("!$('html').outerHTML.includes('s3cret')")?;
        if value == "mian" {
            browser.click("a[href$=unfollow]")?;
            browser.click(".confirm button.danger")?;
            browser.shows("#receipt", "follows no repository")?;
        }
    }
    contains(&tour.bed.ok(1, "follow inspect live")?, "live_follow-login")?;
    tour.open("/stacks")?
        .shows("#k-pre-ain [data-th=Parent]", "pre")?;
    browser.shows("#k-pre-ain [data-th=Ends]", "with the branch main")?;
    browser.picture("stacks")?;
    tour.open("/secrets/live_key/replace")?
        .shows("[role=alert]", "the next commit would undo that")
}

/// It restarts the daemons, so it comes last.
fn only_a_confirmed_login_is_stored(tour: &Tour) -> Outcome {
    let bed = tour.bed;
    let registry = Registry::start(bed)?.ok_or("docker-registry is missing: `bash tests/run` installs it")?;
    registry.trusted(bed)?;
    bed.settled(1, 1)?;
    registry.until_it_answers(bed)?;
    for (password, shown, is_stored) in [
        ("mistyped", "was not stored", false),
        ("secret", "has the new login", true),
    ] {
        let browser = tour.open("/stacks/desk")?;
        browser.click("a[href^='/registry-login']")?;
        browser.fill("[name=registry]", &registry.address)?;
        browser.fill("[name=username]", "user")?;
        browser.fill("[name=password]", &format!("{password}{ENTER}"))?;
        browser.shows("main", shown)?;
        browser.wait("!$('html').outerHTML.includes('mistyped')")?;
        browser.picture(&format!("login-{password}"))?;
        equal(
            shown,
            bed.ok(1, "secret ls")?.contains("desk_registry-login."),
            is_stored,
        )?;
    }
    registry.ok(
        bed,
        &format!("login --stack blog -u user -p secret {}", registry.address),
        &[],
    )?;
    contains(&bed.ok(1, "secret ls")?, "blog_registry-login.")
}

/// Another port of the same name is the same site, so the browser sends the cookie with its requests.
fn another_origin_changes_nothing(tour: &Tour) -> Outcome {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let (site, _) = tour.origin.rsplit_once(':').ok_or("no port")?;
    let other = format!("{site}:{}/", listener.local_addr()?.port());
    let form = format!(
        "<form method=post action={}/services/fresh/scale><input name=replicas value=2><button>",
        tour.origin
    );
    // The thread ends with the program.
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let answer = format!("HTTP/1.0 200 OK\r\ncontent-type: text/html\r\n\r\n{form}");
            let _ = stream
                .read(&mut [0; 8192])
                .and_then(|_| stream.write_all(answer.as_bytes()));
        }
    });
    let browser = &tour.browser;
    browser.open(&other)?;
    let socket = format!(
        "{}/tasks/{}/terminal/socket?rows=9&columns=9&session=&command=",
        tour.origin, tour.task
    );
    let opens = format!(
        "new Promise(r => Object.assign(new WebSocket('{socket}'), {{onopen: () => r(true), onclose: () => r(false)}}))"
    );
    equal("a foreign WebSocket opens", browser.value(&opens)?, json!(false))?;
    browser.click("button")?;
    browser.shows("main", "did not come from a page of the console")?;
    equal("tasks of fresh", tour.bed.tasks(1, "fresh")?.len(), 1)?;
    equal("our WebSocket opens", browser.value(&opens)?, json!(true))
}

fn a_revocation_ends_a_terminal(tour: &Tour) -> Outcome {
    let (bed, browser) = (tour.bed, &tour.browser);
    bed.ok(1, &format!("swarm update --api-host {}", bed.host(1).address()))?;
    let invitation = bed.ok(1, "user invite ada --grant deploy:shop")?;
    let Some(link) = invitation
        .split_whitespace()
        .find(|word| word.contains("/invitation#"))
    else {
        return fail(format!("no link in {invitation}"));
    };
    let (origin, _) = link.split_once("/invitation").ok_or("no origin")?;
    until("the port is open", PATIENCE, || {
        let stream = std::net::TcpStream::connect((bed.host(1).address(), 2378));
        Ok(stream.map(drop).map_err(|error| error.to_string()))
    })?;
    browser.open(link)?;
    browser.click("main form button")?;
    browser.shows(".visitor", "ada")?;
    browser.open(&format!("{origin}/tasks/{}/terminal", tour.task))?;
    browser.shows("#terminal-screen", "#")?;
    bed.ok(1, "user rm ada")?;
    browser.shows("#terminal-state", "The terminal has ended")
}

fn the_browser_reports_a_violation(tour: &Tour) -> Outcome {
    let browser = tour.open("/routes")?;
    browser.value("$('main').setAttribute('style', 'color: red')")?;
    until("the violation is reported", PATIENCE, || {
        Ok(contains(&browser.errors()?.concat(), "Content Security Policy").map_err(|_| "not yet".into()))
    })
    .map(drop)
}
