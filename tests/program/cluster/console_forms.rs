//! The forms of the console in a real browser: sent twice, refused, and without a daemon.

use std::fs;

use libtest_mimic::Failed;
use serde_json::json;

use crate::bed::{Bed, Outcome, PATIENCE, contains, equal, is, until};
use crate::webdriver::{Browser, ENTER, Server};

const SHOP: &str = "services:
  web:
    image: web:v1
    stop_grace_period: 0s
    secrets: [key]
    configs: [motd]
    volumes: [data:/data]
    deploy: {update_config: {monitor: 1ms}}
volumes: {data: {}}
secrets: {key: {file: key}}
configs: {motd: {content: one}}
";
const IDLE: &str = "services: {web: {image: 'web:v1', deploy: {replicas: 0}}}";
const ROLES: [&str; 4] = ["read:*", "operate:*", "deploy:*", "admin"];

/// A browser at one entrance of the console.
struct Desk<'a> {
    bed: &'a Bed,
    browser: &'a Browser,
    origin: String,
}

/// The same forms are used through `rswarm console`, and through the port of a manager with each role.
pub(crate) fn forms_keep_their_text_and_act_once(bed: &Bed) -> Outcome {
    // On a host, each new container would look like a change of the network to the browser.
    hosts::inside(&bed.hosts.outside(), || use_forms(bed))?
}

fn use_forms(bed: &Bed) -> Outcome {
    let command = bed.host(1).command(&["console", "--no-open", "--port", "0"]);
    let (_console, link) = Server::start(command, "Open ")?;
    let browser = &Browser::start(&bed.hosts.dir().join("browser"))?;
    let at = |origin: &str| Desk {
        bed,
        browser,
        origin: origin.into(),
    };
    let local = at(link.split_once("/#").ok_or("the link has no secret")?.0);
    browser.open(&link)?;
    browser.wait("$('.empty a[href=\"/deploy\"]')")?;
    browser.picture("empty")?;
    fs::write(bed.hosts.dir().join("key"), "first")?;
    local.deploy("shop", SHOP)?;
    bed.runs(1, "shop_web", 1)?;
    a_form_that_is_sent_twice_acts_once(&local)?;
    drafts_stay_apart(&local)?;
    a_stack_offers_only_what_it_can_do(&local)?;
    errors_speak_of_the_page(&local)?;
    a_terminal_leads_to_the_next_task(&local)?;

    bed.ok(1, &format!("swarm update --api-host {}", bed.host(1).address()))?;
    let port = at(&format!("https://{}:2378", bed.host(1).address()));
    each_role_gets_its_forms(&port)?;
    a_lost_daemon_loses_no_text(&local, &port)?;
    equal("errors of scripts", browser.errors()?, Vec::new())
}

impl Desk<'_> {
    fn open(&self, path: &str) -> Result<&Browser, Failed> {
        self.browser.open(&format!("{}{path}", self.origin))?;
        Ok(self.browser)
    }

    fn deploy(&self, stack: &str, text: &str) -> Outcome {
        let file = self.bed.hosts.dir().join(format!("{stack}.yml"));
        fs::write(&file, text)?;
        self.bed
            .ok(1, &format!("stack deploy -d -c {} {stack}", file.display()))?;
        until("the deploy has succeeded", PATIENCE, || {
            let results = self
                .bed
                .ok(1, &format!("stack history --format {{{{.Result}}}} {stack}"))?;
            Ok(is(results.lines().last(), Some("succeeded")))
        })
        .map(drop)
    }

    /// Presses a button. The first answer is lost, so the console gets the form twice.
    fn click_twice(&self, button: &str) -> Outcome {
        self.browser.wait(&format!("$({})", json!(button)))?;
        self.browser.value(
            "(send => { window.fetch = async (...request) => { \
             if (request[1]?.method == 'POST') { await send(...request); window.fetch = send; } return send(...request); } })(fetch)",
        )?;
        self.browser.click(button)
    }

    fn has_value(&self, field: &str, text: &str) -> Outcome {
        self.browser
            .wait(&format!("$({}).value == {}", json!(field), json!(text)))
    }

    fn port_opens(&self) -> Outcome {
        until("the port answers", PATIENCE, || {
            let title = self
                .open("/login")
                .and_then(|browser| browser.value("document.title"));
            Ok(is(
                title.is_ok_and(|title| title.to_string().contains("rswarm")),
                true,
            ))
        })
        .map(drop)
    }

    fn restarts(&self) -> Result<usize, Failed> {
        let count = self.bed.ok(
            1,
            "service inspect -f '{{.Spec.TaskTemplate.ForceUpdate}}' shop_web",
        )?;
        Ok(count.trim().parse()?)
    }

    /// Each page restarts the service once, also if the page before it has just done the same.
    fn restart_twice(&self) -> Outcome {
        let before = self.restarts()?;
        for count in 1..=2 {
            self.open("/services/shop_web/restart")?;
            self.click_twice(".confirm button.danger")?;
            self.browser
                .shows("#receipt", "The restart of shop_web has begun")?;
            equal("restarts", self.restarts()?, before + count)?;
        }
        Ok(())
    }
}

fn a_form_that_is_sent_twice_acts_once(desk: &Desk) -> Outcome {
    let browser = desk.open("/deploy")?;
    browser.fill("[name=name]", "blog")?;
    browser.fill("#deploy-file", IDLE)?;
    browser.click("#deploy-plan")?;
    desk.click_twice("#deploy-apply")?;
    browser.wait("location.pathname == '/stacks/blog'")?;
    browser.wait("$('a[href$=remove]') && !$('.heading a[href*=rollback]')")?;
    desk.open("/deploy")?;
    desk.has_value("#deploy-file", "")?;

    desk.open("/configs/shop_motd/replace")?
        .fill("[name=content]", "two")?;
    desk.click_twice(".confirm button.danger")?;
    browser.shows("#receipt", "has the content that you sent")?;

    desk.open("/access/token")?.fill("main [name=name]", "typo")?;
    browser.fill("[name=grants]", "read:shpo read:shop")?;
    desk.click_twice(".confirm button.primary")?;
    browser.shows("#secret", "RSWARM")?;
    browser.wait("text('main').includes('no stack shpo') && !text('main').includes('no stack shop')")?;
    browser.picture("token")?;

    desk.open("/stacks/blog/remove")?.fill("[name=confirm]", "blog")?;
    browser.value("(button => (button.click(), button.click()))($('.confirm button.danger'))")?;
    browser.shows("#receipt", "The stack blog is removed")
}

fn drafts_stay_apart(desk: &Desk) -> Outcome {
    let browser = desk.open("/deploy")?;
    browser.fill("#deploy-file", "# mine")?;
    desk.open("/deploy?stack=shop")?.shows("h1", "Edit: shop")?;
    browser.fill("#deploy-variables", "OWN=edit")?;
    desk.bed.ok(1, "image tag web:v1 web:v2")?;
    desk.open("/services/shop_web/change")?;
    browser.fill("[name=image]", &format!("web:v2{ENTER}"))?;
    browser.shows("#deploy-changes", "image: web:v1")?;
    browser.wait("!text('#deploy-changes').includes('labels')")?;
    browser.picture("change")?;
    desk.open("/deploy")?;
    desk.has_value("#deploy-file", "# mine")?;
    desk.open("/deploy?stack=shop")?;
    desk.has_value("#deploy-variables", "OWN=edit")?;
    browser.wait("!$('#deploy-file').value.includes('web:v2')")?;
    browser.click("#deploy-discard")?;
    desk.has_value("#deploy-variables", "")?;

    desk.bed.ok(1, "service scale -d shop_web=3")?;
    let file = browser.value("$('#deploy-file').value.replace('deploy: {', 'deploy: {replicas: 1, ')")?;
    browser.fill("#deploy-file", file.as_str().ok_or("no text")?)?;
    browser.click("#deploy-plan")?;
    browser.shows("#deploy-changes", "replicas: 3 → 1")?;
    browser.click("#deploy-apply")?;
    browser.wait("location.pathname == '/stacks/shop'")?;
    desk.bed.runs(1, "shop_web", 1).map(drop)
}

fn a_stack_offers_only_what_it_can_do(desk: &Desk) -> Outcome {
    let browser = desk.open("/stacks")?;
    browser.wait("$('#removed-blog a')")?;
    browser.picture("removed-stacks")?;
    browser.click("#removed-blog a")?;
    browser.shows(".heading .badge", "Removed")?;
    browser.wait("!$('a[href$=remove]') && !$('a[href^=\"/deploy?\"]')")?;
    browser.picture("removed-stack")?;
    browser.click(".heading a[href*=rollback]")?;
    browser.click(".confirm button.danger")?;
    browser.shows("#receipt", "has begun")?;
    browser.shows("main", "blog_web")?;

    for version in ["one", "two"] {
        desk.deploy(
            "blog",
            &IDLE.replace("deploy:", &format!("hostname: {version}, deploy:")),
        )?;
    }
    browser.click("#back-to-good")?;
    browser.click(".confirm button.danger")?;
    browser.shows("#receipt", "has begun")?;
    browser.wait("!$('#back-to-good') && $('.heading a[href$=rollback]')")
}

fn errors_speak_of_the_page(desk: &Desk) -> Outcome {
    let browser = desk.open("/deploy")?;
    browser.fill("[name=name]", "lost")?;
    browser.fill(
        "#deploy-file",
        "services: {web: {image: a, env_file: [a.env, ../b.env]}}",
    )?;
    browser.click("#deploy-plan")?;
    browser.shows("#deploy-problems", "a.env")?;
    browser.wait("!text('main').includes('(browser)')")?;

    desk.bed.ok(1, "volume snapshot shop_data first")?;
    desk.bed.ok(1, "volume restore --to taken shop_data first")?;
    desk.open("/volumes/shop_data/restore?id=first")?;
    browser.fill("[name=new]", &format!("taken{ENTER}"))?;
    browser.shows("[role=alert]", "choose another name")?;
    browser.picture("taken-name")?;
    desk.has_value("[name=new]", "taken")?;

    // The answer has a new form, which gets the text without the daemon repeating it.
    desk.open("/secrets/shop_key/replace")?
        .fill("[name=content]", "too-late")?;
    let file = desk.bed.hosts.dir().join("blog.yml");
    desk.bed
        .ok(1, &format!("secret replace -q shop_key {}", file.display()))?;
    browser.click(".confirm button.danger")?;
    browser.shows("[role=alert]", "Nothing was changed")?;
    desk.has_value("[name=content]", "too-late")?;
    browser.wait("!($('html').outerHTML + JSON.stringify(sessionStorage)).includes('too-late')")
}

fn a_terminal_leads_to_the_next_task(desk: &Desk) -> Outcome {
    let task = desk.bed.runs(1, "shop_web", 1)?.remove(0).id;
    let browser = desk.open(&format!("/tasks/{task}/terminal"))?;
    browser.shows("#terminal-screen", "#")?;
    desk.bed.ok(1, "service restart -d shop_web")?;
    browser.wait("$('#successor') && !/running/i.test(text('.heading .badge'))")?;
    browser.picture("ended-terminal")?;
    browser.click("#successor")?;
    browser.wait(&format!(
        "!location.href.includes('{task}') && text('#terminal-state') == 'Connected'"
    ))?;
    desk.open("/audit")?.shows("main", "service restart")
}

fn each_role_gets_its_forms(desk: &Desk) -> Outcome {
    desk.port_opens()?;
    for (rank, grant) in ROLES.into_iter().enumerate() {
        let token = desk
            .bed
            .ok(1, &format!("token create user{rank} --grant '{grant}'"))?;
        let browser = desk.open("/login")?;
        browser.fill("[name=token]", &format!("{}{ENTER}", token.trim()))?;
        browser.shows(".visitor", &format!("user{rank}"))?;
        for page in ["/deploy", "/follow"] {
            let text = desk.open(page)?.value("text('main')")?.to_string();
            equal(grant, text.contains("needs the role deploy"), rank < 2)?;
        }
        desk.open("/services/shop_web/scale")?;
        browser.fill("[name=replicas]", &format!("4000000000{ENTER}"))?;
        browser.shows("[role=alert]", "Nothing was changed")?;
        desk.has_value("[name=replicas]", "4000000000")?;
        if rank > 0 {
            desk.restart_twice()?;
        }
    }
    // A form of a live page stays open.
    let browser = desk.open("/services/shop_web")?;
    browser.click("#action-scale summary")?;
    browser.fill("[name=replicas]", &format!("4000000000{ENTER}"))?;
    browser.shows("[role=alert]", "Nothing was changed")?;
    browser.picture("refused-scale")?;
    desk.has_value("[name=replicas]", "4000000000")
}

/// The daemon serves the port itself, so no answer at all comes from there.
fn a_lost_daemon_loses_no_text(local: &Desk, port: &Desk) -> Outcome {
    let (bed, browser) = (local.bed, local.browser);
    for (desk, text, error) in [
        (local, "s3cret-a", "daemon"),
        (port, "s3cret-b", "does not answer"),
    ] {
        desk.open("/secrets/shop_key/replace")?
            .fill("[name=content]", text)?;
        bed.host(1).kill();
        browser.click(".confirm button.danger")?;
        browser.shows("[role=alert]", error)?;
        browser.picture(&format!("lost-{text}"))?;
        desk.has_value("[name=content]", text)?;
        browser.wait("!$('html').outerHTML.includes('s3cret')")?;
        if desk.origin == local.origin {
            for page in [
                "/deploy",
                "/deploy?stack=shop",
                "/services/shop_web/change",
                "/follow",
            ] {
                let answer = format!("fetch('{page}').then(async own => own.status + await own.text())");
                let answer = browser.value(&answer)?.to_string();
                contains(&answer[..5], "502")?;
                contains(&answer, "No answer from the daemon")?;
            }
        }
        bed.host(1).start()?;
        bed.settled(1, 0)?;
        until("the form is accepted", PATIENCE, || {
            // It fails while the next page loads.
            let _ = browser.value("$('.confirm button.danger')?.click()");
            Ok(is(
                browser.value("text('#receipt').includes('the content')").ok(),
                Some(json!(true)),
            ))
        })?;
    }
    port.open("/services/shop_web/scale")?;
    bed.ok(1, "token rm user3")?;
    browser.fill("[name=replicas]", &format!("2{ENTER}"))?;
    browser.shows("[role=alert]", "Your session has ended")?;
    port.has_value("[name=replicas]", "2")
}
