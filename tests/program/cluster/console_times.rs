//! Times, logs and the timeline in a browser whose zone is not UTC.
//!
//! With `CONSOLE_PICTURES=FOLDER`, the scenario saves pictures of these pages.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::{SystemTime, UNIX_EPOCH};

use libtest_mimic::Failed;
use serde_json::json;

use crate::bed::{Bed, Outcome, PATIENCE, equal, is, until};
use crate::console_facts::{Reader, visit};
use crate::webdriver::{Browser, ENTER};

/// The replicas of `web` and `api` write their lines at the same time, 1,600 in all.
const STACK: &str = r#"
services:
  web: &writer
    image: web:v1
    command: [sh, -c, 'for n in $$(busybox seq 200); do echo line $$n; busybox usleep 10000; done; exec sleep 1d']
    deploy: {replicas: 4, update_config: {monitor: 1ms}}
  api: *writer
  odd:
    image: web:v1
    command: [sh, -c, 'printf "%20000s needle\n10%%\r20%%\rdone\n" x; exec sleep 1d']
    deploy: {update_config: {monitor: 1ms}}
"#;
/// Its offset of 5:45 hours shows each time that was not translated.
const ZONE: &str = "Asia/Katmandu";
/// Whether each exact time of the page is that of [`ZONE`], with its date and seconds.
const TIMES_ARE_LOCAL: &str = "$('time.exact') && [...document.querySelectorAll('time.exact')].every(time => \
    time.textContent == new Date(Date.parse(time.dateTime) + 345 * 60000).toISOString().slice(0, 19).replace('T', ' '))";

/// A browser, and the console at which it looks.
pub(crate) fn a_browser_in_another_zone_reads_logs_and_events(bed: &Bed) -> Outcome {
    let file = bed.hosts.dir().join("shop.yml");
    fs::write(&file, STACK)?;
    bed.ok(1, &format!("stack deploy -c {} shop", file.display()))?;
    until("all lines are written", PATIENCE, || {
        Ok(is(
            bed.ok(1, "stack logs shop --grep line")?.lines().count(),
            1600,
        ))
    })?;
    commands_sort_earlier_lines(bed)?;
    visit(
        bed,
        &[
            a_time_of_day_may_be_yesterday,
            all_forms_take_and_show_local_times,
            a_silence_ends_in_the_nearest_hour,
            earlier_lines_are_sorted,
            odd_lines_stay_legible,
            the_timeline_has_pages_and_filters,
            a_lost_node_is_named_in_sight,
            each_role_sees_the_events_of_its_stacks,
        ],
    )
}

fn commands_sort_earlier_lines(bed: &Bed) -> Outcome {
    // The end in the future keeps a command that lacks lines from waiting for ever.
    for (line, count) in [
        ("service logs -f --until -30s shop_web", 800),
        ("stack logs -f --until -30s shop", 1600),
        ("stack logs shop", 1600),
    ] {
        let words = Vec::from_iter(line.split(' ').chain(["-t", "--grep", "line"]));
        let mut child = bed.host(1).command(&words).stdout(Stdio::piped()).spawn()?;
        let lines = BufReader::new(child.stdout.take().ok_or("no output")?).lines();
        let lines = lines.map_while(Result::ok).take(count);
        let times = Vec::from_iter(lines.map(|line| String::from_iter(line.chars().take(30))));
        child.kill()?;
        child.wait()?;
        equal(line, (times.len(), times.is_sorted()), (count, true))?;
    }
    Ok(())
}

impl Reader<'_> {
    fn move_to(&self, zone: &str) -> Outcome {
        let command = json!({"cmd": "Emulation.setTimezoneOverride", "params": {"timezoneId": zone}});
        self.browser.post("/goog/cdp/execute", command).map(drop)
    }

    /// Sends the form of a page with these times, and waits until the next page shows them again.
    fn search(&self, path: &str, since: &str, until: &str) -> Result<&Browser, Failed> {
        let browser = self.open(path)?;
        browser.fill("[name=since]", since)?;
        browser.fill("[name=until]", &format!("{until}{ENTER}"))?;
        browser.wait(&format!(
            "location.search.includes('since=') && $('[name=since]').value == '{since}' && $('[name=until]').value == '{until}'"
        ))?;
        Ok(browser)
    }
}

fn a_time_of_day_may_be_yesterday(reader: &Reader) -> Outcome {
    // The zone in which the day has just begun. The signs of these names are inverted.
    let hour = i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs() / 3600 % 24)?;
    reader.move_to(&format!("Etc/GMT{:+}", if hour > 12 { hour - 24 } else { hour }))?;
    for until in ["", "01:30"] {
        let browser = reader.search("/services/shop_odd/logs", "23:50", until)?;
        browser.shows("#log", "done")?;
    }
    reader.move_to(ZONE)
}

fn all_forms_take_and_show_local_times(reader: &Reader) -> Outcome {
    let earlier = "new Date(Date.now() + 335 * 60000).toISOString().slice(11, 19)";
    let earlier = reader.browser.value(earlier)?;
    let earlier = earlier.as_str().ok_or("no time")?;
    for (name, path) in [
        ("logs", "/services/shop_web/logs"),
        ("audit", "/audit"),
        ("timeline", "/timeline"),
    ] {
        let browser = reader.search(path, earlier, "")?;
        browser.wait(TIMES_ARE_LOCAL)?;
        browser.wait("/^Asia.Kath?mandu$/.test(text('.time-zone'))")?;
        browser
            .wait("Math.round((Date.now() - Date.parse($('[name=since]').defaultValue)) / 600000) == 1")?;
        browser.picture(&format!("times-{name}"))?;
        // The link of a colleague.
        reader.open(&format!("{path}?since=2024-02-29T12:00:10Z"))?;
        browser.wait("$('[name=since]').value == '2024-02-29 17:45:10'")?;
        reader.search(path, "2023-02-29 10:00", "")?;
        browser.shows("main", "is not a time")?;
    }
    Ok(())
}

fn a_silence_ends_in_the_nearest_hour(reader: &Reader) -> Outcome {
    let receiver = crate::notifications::HookCalls::default().listen(reader.bed)?;
    reader
        .bed
        .ok(1, &format!("notify create pager http://{receiver}/"))?;
    reader.bed.ok(1, "notify silence --for 1h53m shop_odd")?;
    let browser = reader.open("/notifications")?;
    browser.shows("main", "in 2 hours")?;
    browser.wait("$('td time').title.includes('mandu')")
}

fn earlier_lines_are_sorted(reader: &Reader) -> Outcome {
    for _ in 0..6 {
        let browser = reader.open("/services/shop_web/logs")?;
        browser.wait("$('#log').childElementCount == 800")?;
        let times =
            browser.value("[...document.querySelectorAll('#log time')].map(time => time.dateTime)")?;
        let times: Vec<String> = serde_json::from_value(times)?;
        equal("the lines are sorted", times.is_sorted(), true)?;
    }
    Ok(())
}

fn odd_lines_stay_legible(reader: &Reader) -> Outcome {
    let browser = reader.open("/services/shop_odd/logs")?;
    browser.wait(
        "[...document.querySelectorAll('.log-text')].slice(1).map(row => row.innerText) == '10%,20%,done'",
    )?;
    reader.open("/services/shop_odd/logs?q=needle")?;
    browser.shows("#log mark", "needle")
}

fn the_timeline_has_pages_and_filters(reader: &Reader) -> Outcome {
    let names = Vec::from_iter((0..201).map(|number| format!("many{number:03}")));
    for name in &names {
        reader.bed.ok(2, &format!("volume create {name}"))?;
    }
    let browser = reader.open("/timeline")?;
    browser.fill("[name=name]", &format!("many{ENTER}"))?;
    browser
        .wait("location.search && $('tbody').rows.length == 200 && /h2.*many200/s.test(text('tbody tr'))")?;
    browser.click("[rel=next]")?;
    browser.wait("$('tbody').rows.length == 1 && text('tbody').includes('many000')")
}

fn a_lost_node_is_named_in_sight(reader: &Reader) -> Outcome {
    reader.bed.host(2).kill();
    let browser = reader.open("/services/shop_web/logs")?;
    browser.shows("#log-warnings", "node h2 cannot be reached")?;
    browser.wait("$('#log').scrollTop > 0")?;
    browser.wait(
        "(box => box.top > 0 && box.bottom < innerHeight)($('#log-warnings').getBoundingClientRect())",
    )?;
    browser.picture("times-logs-warning")?;
    reader.open("/timeline?name=shop")?;
    browser.shows("main .notice:not([hidden])", "h2 does not answer")?;
    browser.shows("tbody", "shop_web")?;
    browser.picture("times-timeline-warning")
}

fn each_role_sees_the_events_of_its_stacks(reader: &Reader) -> Outcome {
    for (name, grant, sees_shop) in [
        ("rita", "read:shop", true),
        ("otto", "operate:blog", false),
        ("dora", "deploy:shop", true),
        ("adam", "admin", true),
    ] {
        let browser = reader.open_as(name, grant, "/")?;
        browser.click("nav [href='/timeline']")?;
        browser.shows(".timeline", "h2")?;
        equal(
            grant,
            browser.value("text('.timeline').includes('shop_')")?,
            json!(sees_shop),
        )?;
    }
    Ok(())
}
