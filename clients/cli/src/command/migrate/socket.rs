//! Reads a Swarm through the socket of Docker, with GET requests only.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use hyper_util::rt::TokioIo;
use serde_json::Value;

use super::dump::{JSON_MAX, SwarmDump, items, text};
use crate::client::Fail;

const SOCKET_DEFAULT: &str = "/var/run/docker.sock";
/// Longest time for one reply. A manager without a quorum gives up after 20 s, and says why.
const REPLY_LIMIT: Duration = Duration::from_secs(60);

/// The socket that an address in the form of `DOCKER_HOST` names.
pub(super) fn path(address: &str) -> Result<&Path, Fail> {
    match address.strip_prefix("unix://").unwrap_or(address) {
        "" => Ok(Path::new(SOCKET_DEFAULT)),
        path if !path.contains("://") => Ok(Path::new(path)),
        _ => Err(Fail::new(format!(
            "{address} is no Unix socket: run this command on a manager of the Swarm with --from unix://{SOCKET_DEFAULT}, or give it saved output of `docker inspect`"
        ))),
    }
}

/// Reads all objects of the Swarm, and the volumes of this manager.
pub(super) async fn read(socket: &Path) -> Result<SwarmDump, Fail> {
    let failed = |why: String| format!("read the Swarm at {}: {why}", socket.display());
    check_manager(&get(socket, "info").await.map_err(failed)?["Swarm"]).map_err(failed)?;
    let mut dump = SwarmDump::default();
    for list in [
        "services", "tasks", "networks", "configs", "secrets", "nodes", "volumes",
    ] {
        dump.add(get(socket, list).await.map_err(failed)?)
            .map_err(failed)?;
    }
    for id in dump.missing_networks() {
        dump.add(get(socket, &format!("networks/{id}")).await.map_err(failed)?)
            .map_err(failed)?;
    }
    Ok(dump)
}

/// Checks the field `Swarm` of `docker info`.
fn check_manager(swarm: &Value) -> Result<(), String> {
    let managers: Vec<&str> = items(&swarm["RemoteManagers"])
        .iter()
        .map(|m| text(&m["Addr"]))
        .collect();
    Err(match text(&swarm["LocalNodeState"]) {
        _ if swarm["ControlAvailable"] == true => return Ok(()),
        "" | "inactive" => "this Docker is in no Swarm: run the command on a manager; for a Compose project, use `rswarm migrate compose`".into(),
        "locked" => "the Swarm is locked: run `docker swarm unlock` first".into(),
        "active" => format!("this node is a worker: run the command on a manager ({})", managers.join(", ")),
        state => format!("this node is in the state {state}: look at `docker info`, or use another manager"),
    })
}

async fn get(socket: &Path, path: &str) -> Result<Value, String> {
    let stream = tokio::net::UnixStream::connect(socket)
        .await
        .map_err(|e| connect_error(&e))?;
    let exchange = async {
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        // The connection ends with the sender, and the reply has its errors.
        tokio::spawn(connection);
        let request = hyper::Request::get(format!("/{path}")).header("Host", "docker");
        let reply = sender.send_request(request.body(String::new())?).await?;
        let status = reply.status();
        let body = Limited::new(reply.into_body(), JSON_MAX).collect().await?;
        Ok::<_, Box<dyn std::error::Error + Send + Sync>>((status, body.to_bytes()))
    };
    let (status, body) = tokio::time::timeout(REPLY_LIMIT, exchange)
        .await
        .map_err(|_| {
            format!(
                "GET /{path}: no reply in {} s: look at the log of Docker",
                REPLY_LIMIT.as_secs()
            )
        })?
        .map_err(|e| format!("GET /{path}: {e}: check that this is the socket of a running Docker"))?;
    match serde_json::from_slice::<Value>(&body) {
        Ok(json) if status.is_success() => Ok(json),
        Ok(json) => Err(format!("GET /{path}: {status}: {}", text(&json["message"]))),
        Err(_) => Err(format!(
            "GET /{path}: the reply ({status}) is no JSON: check that this is the socket of Docker"
        )),
    }
}

pub(super) fn connect_error(error: &std::io::Error) -> String {
    match error.kind() {
        ErrorKind::PermissionDenied => "permission denied: run this as root, or join the group docker".into(),
        ErrorKind::NotFound | ErrorKind::ConnectionRefused => {
            "no Docker answers there: start it, name its socket with --from, or give saved output of `docker inspect`".into()
        }
        _ => error.to_string(),
    }
}
