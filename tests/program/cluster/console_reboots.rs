//! A round of reboots in a real browser. The reboot commands of the hosts do nothing, and the test cuts their power.

use hosts::Host;
use rustix::mount::MountPropagationFlags;

use crate::bed::{Bed, Outcome, PATIENCE, equal, is, until};
use crate::webdriver::{Browser, ENTER, Server};

const SUBMIT: &str = ".confirm form > button";

/// The round is watched through `rswarm console`, and through the port of the manager with each role.
pub(crate) fn a_round_is_begun_watched_and_cancelled(bed: &Bed) -> Outcome {
    for host in bed.hosts.all() {
        host.stop();
        host.wipe()?;
        std::fs::create_dir_all(host.data())?;
        // Each boot has its own mount namespace.
        rustix::mount::mount_bind(host.data(), host.data())?;
        rustix::mount::mount_change(host.data(), MountPropagationFlags::SHARED)?;
        start(host, "true")?;
    }
    bed.form(1, 1)?;
    bed.ok(1, "service create -d --name db --stop-grace-period 0s --constraint node.hostname==h2 --mount src=data,dst=/data web:v1")?;
    bed.runs(1, "db", 1)?;
    bed.ok(1, &format!("swarm update --api-host {}", bed.host(1).address()))?;
    // On a host, each new container would look like a change of the network to the browser.
    hosts::inside(&bed.hosts.outside(), || use_pages(bed))?
}

fn start(host: &Host, reboot_command: &str) -> Outcome {
    host.boot_with(&[("RSWARM_REBOOT_COMMAND", reboot_command)])?;
    Ok(host.answers()?)
}

fn use_pages(bed: &Bed) -> Outcome {
    let command = bed.host(1).command(&["console", "--no-open", "--port", "0"]);
    let (_console, link) = Server::start(command, "Open ")?;
    let (local, _) = link.split_once("/#").ok_or("the link has no secret")?;
    let port = &format!("https://{}:2378", bed.host(1).address());
    let browser = &Browser::start(&bed.hosts.dir().join("browser"))?;
    let worker = &bed.nodes(1)?["h2"].id;
    let row = &format!("#n-{worker}");

    browser.open(&link)?;
    browser.click("nav a[href='/nodes']")?;
    browser.click("a[href='/reboots']")?;
    browser.shows("main", "No reboots yet")?;
    browser.click("#begin")?;
    for text in [
        "Order: h2, h1",
        "volume data has no standby",
        "no quorum while h1",
    ] {
        browser.shows(".confirm", text)?;
    }
    browser.picture("reboots-preview")?;
    browser.click(SUBMIT)?;
    browser.shows(row, "has not shut down")?;
    browser.picture("reboots-running")?;
    browser.open(&format!("{local}/reboots/begin?node=h1"))?;
    browser.shows("[role=alert]", "Another round")?;

    for (rank, grant) in ["read:shop", "read:*", "operate:*", "deploy:*"]
        .into_iter()
        .enumerate()
    {
        log_in(bed, browser, port, (rank, grant))?;
        browser.shows(row, "rebooting")?;
        browser.wait("!$('#begin') && !$('#cancel')")?;
        for path in ["/reboots/begin?all=on", "/reboots/cancel"] {
            browser.open(&format!("{port}{path}"))?;
            browser.shows("[role=alert]", "admin")?;
        }
    }
    log_in(bed, browser, port, (4, "admin"))?;
    bed.hosts.cut_power(bed.host(2))?;
    browser.shows(row, "has not come back")?;
    browser.click("#cancel")?;
    browser.click(SUBMIT)?;
    browser.shows("#part-summary", "The round was cancelled")?;
    browser.shows("#part-turns", "skipped")?;

    let boot = |reboot_command| {
        bed.hosts.restore_power(bed.host(2))?;
        start(bed.host(2), reboot_command)?;
        bed.settled(1, 1)
    };
    let reboot_worker = || {
        browser.open(&format!("{port}/nodes/{worker}"))?;
        browser.click("#reboot")?;
        browser.shows(".confirm .command", "rswarm node reboot h2")?;
        browser.click(SUBMIT)
    };
    boot("true")?;
    reboot_worker()?;
    browser.shows(row, "has not shut down")?;
    bed.hosts.cut_power(bed.host(2))?;
    boot("echo '<b>no way' >&2; exit 3")?;
    browser.shows("#part-summary", "The round is complete")?;
    browser.picture("reboots-done")?;
    reboot_worker()?;
    browser.shows("#part-summary .bad", "<b>no way")?;
    browser.picture("reboots-failed")?;
    equal("errors of scripts", browser.errors()?, Vec::new())
}

/// Opens the page of the round on the port for users, with a new token.
fn log_in(bed: &Bed, browser: &Browser, port: &str, (number, grant): (usize, &str)) -> Outcome {
    let token = bed.ok(1, &format!("token create user{number} --grant '{grant}'"))?;
    until("the port answers", PATIENCE, || {
        let opened = browser.open(&format!("{port}/login"));
        let field = opened.and_then(|()| browser.value("Boolean($('[name=token]'))"));
        Ok(is(field.is_ok_and(|found| found == true), true))
    })?;
    browser.fill("[name=token]", &format!("{}{ENTER}", token.trim()))?;
    browser.shows(".visitor", &format!("user{number}"))?;
    browser.open(&format!("{port}/reboots"))
}
