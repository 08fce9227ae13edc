//! Reaches the daemon of another host over ssh: `--socket ssh://USER@HOST`.
//!
//! A socket in a folder of this process stands for the other daemon. Each connection to it starts `ssh`, which runs `rswarm system
//! dial-stdio` on the other host.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, copy};
use tokio::net::{UnixListener, UnixStream};
use tokio::process::Command;

use crate::client::Fail;

/// The way to the daemon of another host. Dropping this value ends it.
pub struct Remote {
    folder: tempfile::TempDir,
    task: tokio::task::JoinHandle<()>,
}

impl Drop for Remote {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A host that `ssh` can log in to.
pub(crate) struct Destination {
    /// `[USER@]HOST`.
    host: String,
    port: Option<u16>,
}

impl Destination {
    /// Reads `[USER@]HOST[:PORT]`. An IPv6 address stands in brackets.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let text = text.trim_end_matches('/');
        let (host, port) = match text.rsplit_once(':').filter(|_| !text.ends_with(']')) {
            Some((host, port)) => (host, Some(port.parse().ok()?)),
            None => (text, None),
        };
        // A name that begins with a dash would be an option of ssh.
        let is_valid = !(host.is_empty() || host.starts_with('-') || host.contains(char::is_whitespace));
        let is_clear = !host.contains(':') || host.ends_with(']');
        (is_valid && is_clear).then(|| Self {
            host: host.replace(['[', ']'], ""),
            port,
        })
    }

    /// The arguments of `ssh` between its options and the command.
    pub(crate) fn arguments(&self) -> Vec<String> {
        let port = self
            .port
            .into_iter()
            .flat_map(|port| ["-p".into(), port.to_string()]);
        // A command in the user's settings for the host would exclude ours.
        let plain = ["-oRemoteCommand=none".into(), "--".into(), self.host.clone()];
        port.chain(plain).collect()
    }
}

/// The arguments of `ssh` for an address such as `ssh://me@host:2222`.
fn arguments(address: &str) -> Result<Vec<String>, Fail> {
    let destination = address.strip_prefix("ssh://").and_then(Destination::parse);
    let wrong = || Fail::new(format!("{address} is not valid: write ssh://[USER@]HOST[:PORT]"));
    let mut arguments = destination.ok_or_else(wrong)?.arguments();
    arguments.extend(["rswarm", "system", "dial-stdio", "--daemon"].map(str::to_owned));
    Ok(arguments)
}

impl Remote {
    /// Prepares the way to the daemon at `address`, such as `ssh://me@host`.
    ///
    /// # Errors
    /// [`Fail`] if the address is not valid.
    pub fn open(address: &str) -> Result<Self, Fail> {
        Self::through(arguments(address)?, Stdio::inherit)
    }

    /// Prepares the way through `ssh` with these arguments. `errors` receives its messages.
    pub(crate) fn through(arguments: Vec<String>, errors: fn() -> Stdio) -> Result<Self, Fail> {
        let folder = tempfile::tempdir()?;
        let listener = UnixListener::bind(folder.path().join("socket"))?;
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(carry(stream, arguments.clone(), errors()));
            }
        });
        Ok(Self { folder, task })
    }

    /// Checks an address without connecting.
    pub(crate) fn check(address: &str) -> Result<(), Fail> {
        arguments(address).map(drop)
    }

    /// The socket that stands for the other daemon.
    pub fn socket(&self) -> PathBuf {
        self.folder.path().join("socket")
    }
}

async fn carry(stream: UnixStream, arguments: Vec<String>, errors: Stdio) {
    let child = Command::new("ssh")
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(errors)
        .kill_on_drop(true)
        .spawn();
    let mut child = match child {
        Ok(child) => child,
        Err(error) => {
            eprintln!("cannot run ssh: {error}");
            return;
        }
    };
    if let (Some(stdin), Some(stdout)) = (child.stdin.take(), child.stdout.take()) {
        let (from, to) = stream.into_split();
        join(from, stdin, stdout, to).await;
    }
}

/// Copies both ways until the other side has sent everything. The end of one direction is passed on.
async fn join(
    mut from: impl AsyncRead + Unpin,
    mut to_other: impl AsyncWrite + Unpin,
    mut from_other: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
) {
    let sending = async {
        let _ = copy(&mut from, &mut to_other).await;
        let _ = to_other.shutdown().await;
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = sending => {}
        _ = copy(&mut from_other, &mut to) => {}
    }
    let _ = to.shutdown().await;
}

/// Connects standard input and output with a socket of this host.
pub(crate) async fn dial(socket: &Path) -> Result<(), Fail> {
    let stream = UnixStream::connect(socket).await;
    let stream = stream.map_err(|e| Fail::new(format!("cannot connect to {}: {e}", socket.display())))?;
    let (from, to) = stream.into_split();
    join(tokio::io::stdin(), to, from, tokio::io::stdout()).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_becomes_arguments_of_ssh() {
        let line = |address: &str| {
            let words = arguments(address).ok()?.join(" ");
            let (port, rest) = words.split_once("-oRemoteCommand=none ")?;
            Some(format!("{port}{rest}"))
        };
        let command = "rswarm system dial-stdio --daemon";
        for (address, expected) in [
            ("ssh://h1", Some(format!("-- h1 {command}"))),
            ("ssh://me@h1:2222/", Some(format!("-p 2222 -- me@h1 {command}"))),
            ("ssh://me@[fd00::1]", Some(format!("-- me@fd00::1 {command}"))),
            ("ssh://[fd00::1]:22", Some(format!("-p 22 -- fd00::1 {command}"))),
            ("ssh://fd00::1", None),
            ("ssh://", None),
            ("ssh://-oProxyCommand=x", None),
            ("ssh://h1:port", None),
            ("ssh://a b", None),
            ("tcp://h1", None),
        ] {
            assert_eq!(line(address), expected, "{address}");
        }
    }
}
