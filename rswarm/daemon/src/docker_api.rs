//! The sockets of the Docker Engine API.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::{FileTypeExt, PermissionsExt, chown, symlink};
use std::os::unix::net;
use std::path::{Path, PathBuf};

use axum::serve::Listener;
use engine_api::{Entrance, Services};
use proto::authz::User;
use proto::identity::common_name;
use tokio::net::{TcpStream, UnixListener, UnixStream, unix};
use tokio::sync::watch;
use tokio_rustls::server::TlsStream;

use crate::kept_sockets::{self, KeptSockets};
use crate::tls_listener::TlsServer;
use crate::{DaemonError, problem};

/// The place where clients look for the socket of Docker.
const USUAL: &str = "/var/run/docker.sock";
/// The socket of a daemon that was started without options. Only such a daemon has the two sockets below without being asked for them,
/// and links [`USUAL`] to the first of them.
const DAEMON: &str = "/run/rswarm/rswarm.sock";
const FULL: &str = "/run/rswarm/docker.sock";
const READING: &str = "/run/rswarm/docker-read.sock";

/// This API for other hosts. Its clients are root, so each one needs a certificate.
const TLS: TlsServer = TlsServer {
    name: "the Docker Engine API",
    address_option: "--docker-tls-addr",
    needs_authority: true,
};

/// The options of the daemon for this API.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Socket of the Docker Engine API, or `none`. Whoever can open it is root on all nodes [default: /run/rswarm/docker.sock, if
    /// --socket has its default]
    #[arg(long, value_name = "PATH", env = "RSWARM_DOCKER_SOCKET")]
    docker_socket: Option<PathBuf>,
    /// Socket of the Docker Engine API for dashboards and proxies, or `none`: its clients can only read, and see no secrets [default:
    /// /run/rswarm/docker-read.sock, if --socket has its default]
    #[arg(long, value_name = "PATH", env = "RSWARM_DOCKER_READ_SOCKET")]
    docker_read_socket: Option<PathBuf>,
    /// Group whose members may open these sockets, by name or ID [default: rswarm, if the host has this group]
    #[arg(long, value_name = "GROUP", env = "RSWARM_DOCKER_GROUP")]
    docker_group: Option<String>,
    /// Serve the Docker Engine API at this address too, over TLS. Clients need a certificate, and are root on all nodes
    #[arg(long, value_name = "IP:PORT", env = "RSWARM_DOCKER_TLS_ADDR")]
    docker_tls_addr: Option<SocketAddr>,
    /// Folder with ca.pem, which signs the certificates of clients, and cert.pem and key.pem of this server
    #[arg(long, value_name = "PATH", default_value = "/etc/rswarm/docker-tls")]
    docker_tls_folder: PathBuf,
}

/// Whether the socket of a daemon is the usual one, so that no other daemon of this host claims the usual places.
pub(crate) fn is_default(daemon: &Path) -> bool {
    daemon == Path::new(DAEMON)
}

/// The path of a socket, if the daemon should have it. `asked` is the option of the operator.
fn socket(asked: Option<PathBuf>, usual: &str, daemon: &Path) -> Option<PathBuf> {
    match asked {
        Some(path) if path == Path::new("none") => None,
        Some(path) => Some(path),
        None => is_default(daemon).then(|| usual.into()),
    }
}

/// Serves the API as the options say, until `stopping` is set. `daemon` is the socket of this daemon, and `full` and `reading` do the work
/// for administrators and for viewers. Fails if another program, such as Docker, uses a path.
pub(crate) async fn serve(
    options: Options,
    daemon: &Path,
    full: &Services,
    reading: &Services,
    stopping: &watch::Receiver<bool>,
) -> Result<(), DaemonError> {
    let mut kept = KeptSockets::take();
    let group = group(options.docker_group.as_deref())?;
    let sockets = [
        (options.docker_socket, FULL, full, Entrance::Full),
        (options.docker_read_socket, READING, reading, Entrance::ReadOnly),
    ];
    for (asked, usual, services, entrance) in sockets {
        let Some(path) = socket(asked, usual, daemon) else {
            continue;
        };
        let (listener, is_kept) = match kept.find(&path) {
            Some(listener) => (listener, true),
            None => {
                let listener = listen(&path)?;
                let is_kept = kept_sockets::keep(&listener);
                (listener, is_kept)
            }
        };
        protect(&path, group)?;
        listener.set_nonblocking(true)?;
        let listener = UnixListener::from_std(listener)?;
        let link = (path == Path::new(FULL))
            .then(|| link_usual_place(&path))
            .flatten();
        let served = run(listener, services, entrance, local_user, stopping.clone());
        tokio::spawn(async move {
            served.await;
            // The next daemon continues with a kept socket.
            if !is_kept {
                let _ = fs::remove_file(&path);
            }
            if let Some(link) = link {
                let _ = fs::remove_file(link);
            }
        });
    }
    if let Some(address) = options.docker_tls_addr {
        let listener = TLS.bind(address, &options.docker_tls_folder).await?;
        tokio::spawn(run(listener, full, Entrance::Full, remote_user, stopping.clone()));
    }
    Ok(())
}

/// The user at the other end of a socket.
fn local_user(client: &UnixStream, _: &unix::SocketAddr) -> Option<User> {
    client.peer_cred().ok().map(|peer| User::Local(peer.uid()))
}

/// The owner of the certificate at the other end of a TLS connection.
fn remote_user(client: &TlsStream<TcpStream>, address: &SocketAddr) -> Option<User> {
    let (_, tls) = client.get_ref();
    let name = common_name(tls.peer_certificates()?.first()?)?;
    let address = address.ip();
    Some(User::Remote { name, address })
}

fn run<L>(
    listener: L,
    services: &Services,
    entrance: Entrance,
    user: fn(&L::Io, &L::Addr) -> Option<User>,
    mut stopping: watch::Receiver<bool>,
) -> impl Future<Output = ()> + Send + 'static
where
    L: Listener,
    L::Addr: std::fmt::Debug,
{
    let services = services.clone();
    async move {
        let stop = async move {
            let _ = stopping.wait_for(|s| *s).await;
        };
        if let Err(error) = engine_api::serve(listener, services, entrance, user, stop).await {
            tracing::error!(%error, "the Docker Engine API has stopped");
        }
    }
}

fn listen(path: &Path) -> Result<net::UnixListener, DaemonError> {
    if net::UnixStream::connect(path).is_ok() {
        return Err(DaemonError::new(format!(
            "another program answers at {}: stop it, or choose another --docker-socket",
            path.display()
        )));
    }
    // An earlier daemon left its socket. Other files stay, and the next step reports them.
    if fs::symlink_metadata(path).is_ok_and(|found| found.file_type().is_socket()) {
        fs::remove_file(path).map_err(problem("remove the old socket", path))?;
    }
    net::UnixListener::bind(path).map_err(problem("listen at", path))
}

/// Lets only root and the members of `group` open a socket.
fn protect(path: &Path, group: Option<u32>) -> Result<(), DaemonError> {
    chown(path, Some(0), group).map_err(problem("set the group of", path))?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o660)).map_err(problem("protect", path))
}

/// Finds the ID of a group in the text of /etc/group.
fn group_id(groups: &str, name: &str) -> Option<u32> {
    let line = groups.lines().find(|line| line.split(':').next() == Some(name))?;
    line.split(':').nth(2)?.parse().ok()
}

/// The group that may open the sockets. Without an option, the group `rswarm` may, if the host has it.
fn group(asked: Option<&str>) -> Result<Option<u32>, DaemonError> {
    let groups = fs::read_to_string("/etc/group").unwrap_or_default();
    let Some(name) = asked else {
        return Ok(group_id(&groups, "rswarm"));
    };
    let id = name.parse().ok().or_else(|| group_id(&groups, name));
    id.map(Some).ok_or_else(|| {
        DaemonError::new(format!(
            "this host has no group {name}: create it with `groupadd {name}`, or choose another --docker-group"
        ))
    })
}

/// Makes a link at the usual place of Docker's socket, if Docker does not use it. Returns the link.
fn link_usual_place(path: &Path) -> Option<PathBuf> {
    let usual = PathBuf::from(USUAL);
    let is_free = match fs::read_link(&usual) {
        Ok(target) => target == path && fs::remove_file(&usual).is_ok(),
        Err(_) => !usual.exists(),
    };
    (is_free && symlink(path, &usual).is_ok()).then_some(usual)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_of_a_group_is_found_by_its_whole_name() {
        let groups = "root:x:0:\nrswarm-old:x:7:\nrswarm:x:998:ann,bob\nbroken\n";
        for (name, id) in [
            ("rswarm", Some(998)),
            ("root", Some(0)),
            ("rsw", None),
            ("broken", None),
        ] {
            assert_eq!(group_id(groups, name), id, "{name}");
        }
    }
}
