//! Reaches a repository with `ssh`. Polls with the same keys share a connection, so a poll needs no key exchange.

use std::io;
use std::net::IpAddr;
use std::process::Stdio;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest::{SHA256, digest};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;

use super::address::{GitAddress, SshPlace};
use super::{GitAccess, GitError, MemoryFiles, RefListing, refs, setting};

/// Seconds after which an unused connection ends by itself, also if this process was killed.
const IDLE_SECONDS: u32 = if cfg!(test) { 1 } else { 330 };
/// Most bytes of messages that are read.
const ERRORS_MAX: usize = 16 << 10;
/// The exit code for failures of `ssh` itself.
const SSH_FAILED: i32 = 255;
const SETTINGS: &str = "BatchMode yes
IdentitiesOnly yes
IdentityAgent none
PreferredAuthentications publickey
StrictHostKeyChecking yes
GlobalKnownHostsFile /dev/null
UpdateHostKeys no
CheckHostIP no
ConnectTimeout 10
ServerAliveInterval 30
ServerAliveCountMax 2
LogLevel ERROR";
/// Words of `ssh` for failures that only the user can end, and their meaning.
const LASTING: [(&str, &str); 4] = [
    (
        "Host key verification failed",
        "the server has none of the pinned host keys: ask its administrator for the key, because somebody may pretend to be the server",
    ),
    (
        "Load key",
        "the secret is no private SSH key without a passphrase",
    ),
    (
        "Permission denied",
        "the server refuses the deploy key: add its public key to the repository, and use no passphrase",
    ),
    (
        "Unable to negotiate",
        "the server has no algorithm that ssh accepts",
    ),
];

/// Returns the path of a settings file, which replaces those of the user and the system.
fn settings(
    place: &SshPlace,
    peer: IpAddr,
    access: &GitAccess,
    memory: &mut MemoryFiles,
) -> io::Result<String> {
    let SshPlace { user, host, port, .. } = place;
    let alias = if *port == 22 {
        host.clone()
    } else {
        format!("[{host}]:{port}")
    };
    let with_host = |line: &str| match line.split_whitespace().nth(1) {
        Some(key) if key.starts_with("AAAA") => format!("{alias} {line}\n"),
        Some(_) | None => format!("{line}\n"),
    };
    let known = memory.add(&access.host_keys.lines().map(with_host).collect::<String>())?;
    // `ssh` refuses a key whose last line has no end, and the line ends of Windows.
    let key = String::from_utf8_lossy(access.secret.trim_ascii()).replace('\r', "");
    let key = memory.add(&format!("{key}\n"))?;
    memory.add(&format!("{SETTINGS}\nHostName {peer}\nPort {port}\nUser {user}\nHostKeyAlias {alias}\nUserKnownHostsFile {known}\nIdentityFile {key}\n"))
}

/// The address and the settings with which `git` reaches the repository at `peer`. It logs in anew, so a withdrawn key gets no files.
pub(super) fn for_git(
    place: &SshPlace,
    peer: IpAddr,
    access: &GitAccess,
    memory: &mut MemoryFiles,
) -> io::Result<(String, String)> {
    let command = format!("ssh -F {}", settings(place, peer, access, memory)?);
    Ok((
        format!("server:{}", place.path),
        setting("core", "sshCommand", &command),
    ))
}

/// Asks the first address that answers for all references. `sockets` is the folder for shared connections.
pub(super) async fn list(
    place: &SshPlace,
    peers: &[IpAddr],
    sockets: &str,
    access: &GitAccess,
) -> Result<RefListing, GitError> {
    if access.secret.is_empty() || access.host_keys.trim().is_empty() {
        return Err(GitError::lasting(
            "SSH needs a secret with a deploy key, and the host keys of the server, which ssh-keyscan prints",
        ));
    }
    let mut failure = GitError::passing("the server has no address");
    for &peer in peers {
        match ask(place, peer, sockets, access).await {
            Ok(packets) => {
                return Ok(RefListing {
                    packets,
                    address: GitAddress::Ssh(place.clone()),
                    peer,
                });
            }
            Err(error) if error.is_passing => failure = error,
            Err(error) => return Err(error),
        }
    }
    Err(failure)
}

/// Reads at most one byte more than `max`.
async fn read(pipe: Option<impl AsyncRead + Unpin>, max: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe {
        pipe.take(max as u64 + 1).read_to_end(&mut bytes).await?;
    }
    Ok(bytes)
}

async fn ask(place: &SshPlace, peer: IpAddr, sockets: &str, access: &GitAccess) -> Result<Vec<u8>, GitError> {
    // With a whole path, the start of the program does not copy this process.
    let folders = std::env::var_os("PATH").unwrap_or_else(|| "/usr/bin".into());
    let program = std::env::split_paths(&folders)
        .map(|folder| folder.join("ssh"))
        .find(|path| path.is_file());
    let program = program.ok_or_else(|| GitError::passing("ssh is missing: install it on each manager"))?;
    // Only a caller who could open a connection may share it.
    let login = format!(
        "{:?}",
        (
            &place.user,
            &place.host,
            place.port,
            peer,
            &access.host_keys,
            &access.secret
        )
    );
    let socket = URL_SAFE_NO_PAD.encode(digest(&SHA256, login.as_bytes()));
    let mut memory = MemoryFiles::default();
    let mut child = Command::new(program)
        .env_clear()
        .arg("-F")
        .arg(settings(place, peer, access, &mut memory)?)
        .arg("-oControlMaster=auto")
        .arg(format!("-oControlPersist={IDLE_SECONDS}"))
        .arg(format!("-oControlPath={sockets}/{socket}"))
        .arg("server")
        .arg(format!("git-upload-pack '{}'", place.path))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    if let Some(mut input) = child.stdin.take() {
        // This packet asks for no commit. If `ssh` has ended already, its messages say why.
        let _ = input.write_all(b"0000").await;
    }
    let (output, errors) = (child.stdout.take(), child.stderr.take());
    let (packets, errors) = tokio::try_join!(read(output, refs::LIST_MAX), read(errors, ERRORS_MAX))?;
    if packets.len() > refs::LIST_MAX {
        return Err(refs::too_long());
    }
    let errors = String::from_utf8_lossy(errors.trim_ascii());
    match child.wait().await?.code() {
        Some(SSH_FAILED) | None => Err(match LASTING.iter().find(|(words, _)| errors.contains(words)) {
            Some((_, meaning)) => GitError::lasting(*meaning),
            None => GitError::passing(format!("the connection failed: {errors}")),
        }),
        Some(_) if packets.is_empty() => Err(GitError::lasting(format!(
            "the repository does not exist, or the deploy key may not read it: {errors}"
        ))),
        Some(_) => Ok(packets),
    }
}
