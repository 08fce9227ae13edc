//! `console`: serves the console on this machine, and opens it in a browser.

use std::io::Write;
use std::process::Stdio;

use ::console::LocalConsole;
use tokio::signal::unix::{SignalKind, signal};

use crate::client::{Client, Fail};
use crate::render;

#[derive(clap::Args)]
#[command(
    after_help = "The command prints a link, and serves the console until Ctrl-C. It listens on the loopback addresses only. Everyone on this machine who has the link acts with your rights. With -H ssh://HOST, the other host opens no port."
)]
pub(crate) struct Args {
    /// Listen on this port; 0 takes a free one [default: 8417, or a free one]
    #[arg(long, short, value_name = "PORT")]
    port: Option<u16>,
    /// Only print the link, and open no browser
    #[arg(long)]
    no_open: bool,
}

pub(crate) async fn run(client: &Client, args: Args) -> Result<u8, Fail> {
    // A wrong socket is an error here, and not a page.
    client.info().await?;
    let console = LocalConsole::bind(client, args.port).await.map_err(|error| {
        let port = args.port.map_or("a port".into(), |port| format!("port {port}"));
        Fail::new(format!(
            "listen on {port} of this machine: {error}: choose another one with --port"
        ))
    })?;
    let (mut interrupted, mut ended) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    render::line(format!("Open {}", console.link()));
    render::progress("Press Ctrl-C to close the console.");
    let _page = (!args.no_open).then(|| open_browser(&console.link()));
    tokio::select! {
        () = console.serve() => {}
        _ = interrupted.recv() => {}
        _ = ended.recv() => {}
    }
    Ok(0)
}

/// Starts the browser of a desktop, if there is one. All users can read the arguments of a process, so the browser gets a private file
/// that leads to the link. The file is removed when the result is dropped.
fn open_browser(link: &str) -> Option<tempfile::NamedTempFile> {
    let is_set = |name| std::env::var_os(name).filter(|value| !value.is_empty());
    let desktop = is_set("DISPLAY").or(is_set("WAYLAND_DISPLAY"));
    let usual = if cfg!(target_os = "macos") {
        Some("open")
    } else {
        desktop.map(|_| "xdg-open")
    };
    let program = is_set("BROWSER").or(usual.map(Into::into))?;
    let mut page = tempfile::Builder::new().suffix(".html").tempfile().ok()?;
    write!(
        page,
        "<!DOCTYPE html><meta http-equiv=\"refresh\" content=\"0;url={link}\">"
    )
    .ok()?;
    let mut browser = tokio::process::Command::new(program);
    browser
        .arg(page.path())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    // Ctrl-C must not close the browser.
    browser.process_group(0).spawn().ok()?;
    Some(page)
}
