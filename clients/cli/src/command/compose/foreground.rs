//! `up --foreground`, which lives as long as its services. A unit of systemd needs that.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use client::stack::{self, CommandWords, FoundProject, Machine, NoMessages, ProjectOptions, ProjectOutline};
use client::time::now_ns;
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::containers::{self, ComposeLogsArgs};
use super::deployed::Deployed;
use super::end::{POLL, until_ended};
use super::lifecycle::{names, stop_members, warn};
use crate::client::{Client, Fail};
use crate::command::up::{self as plain, UpOptions};
use crate::command::up_flags::UpLogFlags;
use crate::progress::INTERRUPTED;
use crate::render;

/// Pause before a look for the services of a deploy that is being sent.
const SEARCH_PAUSE: Duration = Duration::from_millis(100);

struct StopSignals {
    interrupt: Signal,
    terminate: Signal,
}

impl StopSignals {
    async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}

/// Runs `up`, with or without `--foreground`.
pub(in crate::command) async fn up(
    client: &Client,
    options: ProjectOptions,
    mut args: UpOptions,
) -> Result<u8, Fail> {
    let is_dry_run = args.deploy.preview.dry_run;
    if std::mem::take(&mut args.flags.foreground) && !is_dry_run {
        return Box::pin(stay(client, options, args)).await;
    }
    let waiting = &args.deploy.waiting;
    let names_flag =
        !(is_dry_run || waiting.detach || waiting.quiet || args.deploy.wait || args.flags.no_start);
    let code = plain::up(client, options, args).await?;
    if code == 0 && names_flag {
        render::progress(
            "The services go on in the background. With --foreground, `up` stays and shows their logs",
        );
    }
    Ok(code)
}

/// Refuses a name in `--attach` or `--no-attach` that the files lack. The deploy reports files that cannot be read.
fn check_names(options: &ProjectOptions, logs: &UpLogFlags) -> Result<(), Fail> {
    let names = [logs.attach.as_slice(), logs.no_attach.as_slice()].concat();
    let machine = Machine::of_process()?;
    if !names.is_empty()
        && let Ok(project) = FoundProject::load_whole(&machine, options, &NoMessages)
    {
        let outline = ProjectOutline {
            services: project.outline(),
            ..ProjectOutline::default()
        };
        outline.select(&[], CommandWords::of(&names))?;
    }
    Ok(())
}

async fn stay(client: &Client, options: ProjectOptions, mut args: UpOptions) -> Result<u8, Fail> {
    if options.files.iter().any(|file| file == "-") {
        return Err(Fail::new(
            "--foreground cannot take the project from standard input: name a file",
        ));
    }
    let logs = std::mem::take(&mut args.flags.logs);
    check_names(&options, &logs)?;
    let (named, is_sent) = (args.flags.services.clone(), args.deploy.is_sent.clone());
    let mut life = Box::pin(live(client, &options, args));
    tokio::select! {
        code = &mut life => code,
        () = Box::pin(show_logs(client, &options, &named, &logs, &is_sent)) => life.await,
    }
}

/// Deploys the project, and waits for its end. A signal stops it.
async fn live(client: &Client, options: &ProjectOptions, mut args: UpOptions) -> Result<u8, Fail> {
    let mut signals = StopSignals {
        interrupt: signal(SignalKind::interrupt())?,
        terminate: signal(SignalKind::terminate())?,
    };
    let (keys, limit) = (args.flags.services.clone(), args.flags.stop_limit());
    // The logs must not wait for the health of the containers.
    args.deploy.waiting.detach = true;
    let is_sent = args.deploy.is_sent.clone();
    let code = tokio::select! {
        biased;
        () = signals.next() => INTERRUPTED,
        code = Box::pin(plain::up(client, options.clone(), args)) => code?,
    };
    // Who gives up a build or a pull keeps the services of the last deploy.
    if !matches!(code, 0 | INTERRUPTED) || !is_sent.load(Ordering::Relaxed) {
        return Ok(code);
    }
    // One Ctrl-C can end the deploy and also wait here. It must not count twice.
    if code == INTERRUPTED {
        signals.interrupt = signal(SignalKind::interrupt())?;
    }
    let project = Deployed::read(client, options, true).await?;
    let keys = project.hosts_of(&keys);
    let members = project.active(&keys, false)?;
    let services = names(&members);
    if code == 0 {
        tokio::select! {
            () = signals.next() => {}
            () = until_ended(client, &project.name, Some(&services)) => return Ok(0),
        }
    }
    // `down` may have removed some meanwhile.
    let present = stack::services_on_manager(client, &project.name).await?;
    let mut left = members.clone();
    left.retain(|member| {
        present
            .iter()
            .any(|own| own.spec.name == member.service.spec.name)
    });
    // systemd sends its signal right after `ExecStop`, when Compose has already ended with 0.
    let is_over = present
        .iter()
        .all(|own| own.is_stopped || !services.contains(&own.spec.name));
    if code == 0 && is_over {
        return Ok(0);
    }
    if left.is_empty() {
        return Ok(INTERRUPTED);
    }
    render::progress("Stopping the services. A second signal kills them");
    tokio::select! {
        stopped = stop_members(client, &left, limit) => stopped?,
        () = signals.next() => warn(&stack::kill(client, &names(&left)).await?),
    }
    tokio::time::sleep(POLL).await;
    Ok(INTERRUPTED)
}

/// The keys whose logs are shown, or none for all. `None`: the flags leave no service.
fn attached(project: &Deployed, named: &[String], flags: &UpLogFlags) -> Option<Vec<String>> {
    let mut shown = flags.attach.clone();
    if shown.is_empty() {
        shown.extend(named.iter().map(|name| project.resolve(name, &mut None)));
    }
    if shown.is_empty() && !flags.no_attach.is_empty() {
        shown.extend(project.keys.iter().map(|name| project.resolve(name, &mut None)));
    }
    shown.retain(|key| !flags.no_attach.contains(key));
    (!shown.is_empty() || flags.no_attach.is_empty()).then_some(shown)
}

/// Follows the logs as soon as the deploy is sent, also across restarts of the daemon. Returns when no further line can be shown.
async fn show_logs(
    client: &Client,
    options: &ProjectOptions,
    named: &[String],
    flags: &UpLogFlags,
    is_sent: &AtomicBool,
) {
    let (mut since_ns, mut told) = (now_ns(), String::new());
    while !is_sent.load(Ordering::Relaxed) {
        tokio::time::sleep(SEARCH_PAUSE).await;
    }
    loop {
        tokio::time::sleep(SEARCH_PAUSE).await;
        // The deploy reports files that cannot be read, and a daemon that does not answer.
        let Ok(project) =
            Deployed::open(client, options, false, options.stack_as_a_whole(), &NoMessages).await
        else {
            tokio::time::sleep(POLL).await;
            continue;
        };
        let Some(keys) = attached(&project, named, flags) else {
            return;
        };
        let hosts = Vec::from_iter(keys.iter().map(|name| project.resolve(name, &mut None)));
        if !project.choose(&hosts, false).is_ok_and(|found| found.is_empty()) {
            let args = ComposeLogsArgs::following(&keys, flags, since_ns);
            // The services are gone, or the output is closed.
            let Err(error) = containers::show_logs(client, project, &args, None).await else {
                return;
            };
            since_ns = now_ns();
            if told != error.message {
                render::warn(&format!(
                    "some lines may show only in `rswarm compose logs`: {}",
                    error.message
                ));
                told = error.message;
            }
        }
        tokio::time::sleep(POLL).await;
    }
}
