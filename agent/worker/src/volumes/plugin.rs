//! Connects to volume plugins, which are volume drivers of other vendors. The plugins use Docker's plugin protocol:
//! JSON over HTTP.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};

use super::error::VolumeError;

/// Media type of requests and replies, with the version of the plugin protocol.
const PROTOCOL: &str = "application/vnd.docker.plugins.v1.2+json";
/// Time limit of one call to a plugin. The plugin may have to attach the volume to this host first.
const CALL_LIMIT: Duration = Duration::from_secs(120);
/// Maximum size of a plugin's reply, in bytes. It is enough for a list of some ten thousand volumes.
const ANSWER_MAX: usize = 8 << 20;

/// A volume plugin that has answered the first request.
pub(super) struct Plugin {
    name: String,
    client: reqwest::Client,
    address: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct PluginReply {
    err: String,
    mountpoint: String,
    implements: Vec<String>,
    volume: Option<PluginVolume>,
    volumes: Option<Vec<PluginVolume>>,
}

/// A volume as its plugin describes it.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct PluginVolume {
    pub(super) name: String,
    /// The time in the form of RFC 3339.
    pub(super) created_at: Option<String>,
}

/// The address at which a plugin accepts requests.
#[derive(Debug, PartialEq, Eq)]
enum PluginAddress {
    Socket(PathBuf),
    Http(String),
}

impl PluginAddress {
    /// Reads an address of the form `unix:///path`, `tcp://host:port` or `http://host:port`.
    fn read(text: &str) -> Result<Self, String> {
        let text = text.trim().trim_end_matches('/');
        if let Some(path) = text.strip_prefix("unix://") {
            return Ok(Self::Socket(path.into()));
        }
        let plain = text
            .strip_prefix("tcp://")
            .or_else(|| text.strip_prefix("http://"));
        plain
            .map(|host| Self::Http(format!("http://{host}")))
            .ok_or_else(|| {
                format!("unsupported plugin address {text}: use unix://, tcp:// or http://, without TLS")
            })
    }
}

/// Finds the address of a plugin: its Unix socket, or the address in a file with the name of the plugin.
fn find(name: &str, sockets: &Path, addresses: &[&Path]) -> Result<PluginAddress, String> {
    // Docker adds a version to the names of installed plugins, but not to their files.
    let name = name.strip_suffix(":latest").unwrap_or(name);
    if name
        .split('/')
        .any(|part| part.is_empty() || part.starts_with('.'))
    {
        return Err("this is not a valid name for a plugin".into());
    }
    let file = name.rsplit('/').next().unwrap_or(name);
    for socket in [
        sockets.join(format!("{name}.sock")),
        sockets.join(name).join(format!("{file}.sock")),
    ] {
        if socket.exists() {
            return Ok(PluginAddress::Socket(socket));
        }
    }
    for folder in addresses {
        if let Ok(text) = fs::read_to_string(folder.join(format!("{name}.spec"))) {
            return PluginAddress::read(&text);
        }
        let path = folder.join(format!("{name}.json"));
        if let Ok(text) = fs::read_to_string(&path) {
            let wrong = |e: String| format!("cannot read {}: {e}", path.display());
            let described: Value = serde_json::from_str(&text).map_err(|e| wrong(e.to_string()))?;
            let address = described["Addr"].as_str();
            return PluginAddress::read(address.ok_or_else(|| wrong("the field Addr is missing".into()))?);
        }
    }
    Err(format!(
        "no such plugin on this node: install the plugin, so that it has a socket in {}",
        sockets.display()
    ))
}

impl Plugin {
    /// Finds a plugin by its name. Returns `None` if it is not a volume driver.
    ///
    /// # Errors
    /// [`VolumeError::NoDriver`]: the plugin is not installed, or does not answer.
    pub(super) async fn open(
        name: &str,
        sockets: &Path,
        addresses: &[&Path],
    ) -> Result<Option<Self>, VolumeError> {
        let failed = |why: String| VolumeError::NoDriver {
            driver: name.into(),
            why,
        };
        // The HTTP client needs trusted certificates, although plugins speak no TLS.
        let tls = rustls::ClientConfig::builder_with_provider(proto::identity::provider())
            .with_safe_default_protocol_versions()
            .map_err(|e| failed(e.to_string()))?
            .with_root_certificates(rustls::RootCertStore::empty())
            .with_no_client_auth();
        let builder = resolver::http_client()
            .tls_backend_preconfigured(tls)
            .no_proxy()
            .timeout(CALL_LIMIT);
        let (builder, address) = match find(name, sockets, addresses).map_err(failed)? {
            PluginAddress::Socket(path) => (builder.unix_socket(path), "http://plugin".to_owned()),
            PluginAddress::Http(address) => (builder, address),
        };
        let plugin = Self {
            name: name.to_owned(),
            client: builder.build().map_err(|e| failed(e.to_string()))?,
            address,
        };
        let answer = plugin.post("Plugin.Activate", &json!({})).await.map_err(failed)?;
        let is_driver = answer.implements.iter().any(|what| what == "VolumeDriver");
        Ok(is_driver.then_some(plugin))
    }

    fn refused(&self, why: String) -> VolumeError {
        let driver = self.name.clone();
        VolumeError::Refused { driver, why }
    }

    async fn call(&self, method: &str, body: &Value) -> Result<PluginReply, VolumeError> {
        self.post(method, body).await.map_err(|why| self.refused(why))
    }

    async fn post(&self, method: &str, body: &Value) -> Result<PluginReply, String> {
        let failed = |why: String| format!("{method}: {why}");
        let request = self
            .client
            .post(format!("{}/{method}", self.address))
            .header("Content-Type", PROTOCOL)
            .header("Accept", PROTOCOL)
            .body(body.to_string());
        let reason = |e: reqwest::Error| failed(causes::innermost(e));
        let mut answer = request.send().await.map_err(reason)?;
        let status = answer.status();
        let mut text = Vec::new();
        while let Some(piece) = answer.chunk().await.map_err(reason)? {
            text.extend_from_slice(&piece);
            if text.len() > ANSWER_MAX {
                return Err(failed(format!(
                    "the reply of the plugin has more than {ANSWER_MAX} bytes"
                )));
            }
        }
        let read: PluginReply = match serde_json::from_slice(&text) {
            Ok(answer) => answer,
            Err(_) if status.is_success() && text.iter().all(u8::is_ascii_whitespace) => {
                PluginReply::default()
            }
            Err(_) => {
                return Err(failed(format!(
                    "the plugin answered {status}, but the reply contains no JSON"
                )));
            }
        };
        match read.err.is_empty() && status.is_success() {
            true => Ok(read),
            false if read.err.is_empty() => Err(failed(format!("the plugin answered {status}"))),
            false => Err(failed(read.err)),
        }
    }

    /// Returns a volume that the plugin has. The protocol does not tell a missing volume from a failure.
    pub(super) async fn get(&self, volume: &str) -> Option<PluginVolume> {
        let reply = self.call("VolumeDriver.Get", &json!({"Name": volume})).await;
        reply.ok()?.volume
    }

    /// Returns all volumes that the plugin has.
    pub(super) async fn list(&self) -> Result<Vec<PluginVolume>, VolumeError> {
        let reply = self.call("VolumeDriver.List", &json!({})).await?;
        Ok(reply.volumes.unwrap_or_default())
    }

    /// Lets the plugin create a volume, unless it has this volume already.
    pub(super) async fn ensure(
        &self,
        volume: &str,
        options: &BTreeMap<String, String>,
    ) -> Result<(), VolumeError> {
        if self.get(volume).await.is_none() {
            let wanted = json!({"Name": volume, "Opts": options});
            self.call("VolumeDriver.Create", &wanted).await?;
        }
        Ok(())
    }

    /// Lets the plugin create the volume if it does not exist, and mount it on this host. Returns the path of the
    /// mount.
    pub(super) async fn mount(
        &self,
        volume: &str,
        options: &BTreeMap<String, String>,
    ) -> Result<PathBuf, VolumeError> {
        self.ensure(volume, options).await?;
        let mounted = self
            .call("VolumeDriver.Mount", &json!({"Name": volume, "ID": user(volume)}))
            .await?;
        if mounted.mountpoint.starts_with('/') {
            Ok(mounted.mountpoint.into())
        } else {
            let why = "the reply of the plugin does not contain the path of the mounted volume";
            Err(self.refused(why.into()))
        }
    }

    /// Lets the plugin unmount a volume from this host.
    pub(super) async fn unmount(&self, volume: &str) -> Result<(), VolumeError> {
        let request = json!({"Name": volume, "ID": user(volume)});
        self.call("VolumeDriver.Unmount", &request).await.map(drop)
    }

    /// Lets the plugin remove a volume and its data.
    pub(super) async fn remove(&self, volume: &str) -> Result<(), VolumeError> {
        self.call("VolumeDriver.Remove", &json!({"Name": volume}))
            .await
            .map(drop)
    }
}

/// The ID under which this host uses a volume. The plugin mounts the volume once for all containers of the host.
fn user(volume: &str) -> String {
    format!("rswarm-{volume}")
}

#[cfg(test)]
pub(super) mod tests {
    use std::io::{Read, Write};
    use std::os::unix::net::UnixListener;
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn a_plugin_is_found_where_docker_looks_for_it() {
        let dir = tempfile::tempdir().unwrap();
        let (sockets, files) = (dir.path().join("run"), dir.path().join("etc"));
        fs::create_dir_all(sockets.join("nested")).unwrap();
        fs::create_dir_all(&files).unwrap();
        for socket in ["plain.sock", "nested/nested.sock"] {
            fs::write(sockets.join(socket), "").unwrap();
        }
        fs::write(files.join("tcp.spec"), "tcp://127.0.0.1:9000\n").unwrap();
        fs::write(
            files.join("described.json"),
            r#"{"Name": "x", "Addr": "unix:///x.sock"}"#,
        )
        .unwrap();
        fs::write(files.join("tls.spec"), "https://127.0.0.1:9000").unwrap();
        for (name, want) in [
            ("plain", Ok(PluginAddress::Socket(sockets.join("plain.sock")))),
            (
                "plain:latest",
                Ok(PluginAddress::Socket(sockets.join("plain.sock"))),
            ),
            (
                "nested",
                Ok(PluginAddress::Socket(sockets.join("nested/nested.sock"))),
            ),
            ("tcp", Ok(PluginAddress::Http("http://127.0.0.1:9000".into()))),
            ("described", Ok(PluginAddress::Socket("/x.sock".into()))),
            ("tls", Err("without TLS")),
            ("acme/cloud", Err("no such plugin")),
            ("../plain", Err("not a valid name")),
        ] {
            match (find(name, &sockets, &[&files]), want) {
                (Ok(got), Ok(want)) => assert_eq!(got, want, "{name}"),
                (Err(got), Err(part)) => assert!(got.contains(part), "{name}: {got}"),
                (got, _) => panic!("{name}: {got:?}"),
            }
        }
    }

    /// Starts a test plugin that reports each request, and has fixed replies. It has the volume `old`, and refuses the option `colour`.
    pub(in crate::volumes) fn serve(socket: &Path) -> mpsc::Receiver<String> {
        let listener = UnixListener::bind(socket).unwrap();
        let (asked, questions) = mpsc::channel();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let mut text = Vec::new();
                let mut piece = [0u8; 4096];
                // The body is JSON, so it ends with the last `}`.
                while !text.ends_with(b"}") {
                    match stream.read(&mut piece) {
                        Ok(n @ 1..) => text.extend_from_slice(&piece[..n]),
                        Ok(_) | Err(_) => break,
                    }
                }
                let text = String::from_utf8_lossy(&text).into_owned();
                let path = text.split(' ').nth(1).unwrap_or_default().to_owned();
                let answer = match path.as_str() {
                    "/Plugin.Activate" => r#"{"Implements":["VolumeDriver"]}"#,
                    "/VolumeDriver.List" => r#"{"Volumes":[{"Name":"old"},{"Name":"../odd"}]}"#,
                    "/VolumeDriver.Get" if text.contains("\"old\"") => {
                        r#"{"Volume":{"Name":"old","CreatedAt":"1970-01-01T00:00:02Z"}}"#
                    }
                    "/VolumeDriver.Create" if text.contains("colour") => r#"{"Err":"no option colour"}"#,
                    "/VolumeDriver.Get" => r#"{"Err":"no such volume"}"#,
                    "/VolumeDriver.Mount" => r#"{"Mountpoint":"/mnt/data"}"#,
                    "/VolumeDriver.Remove" => r#"{"Err":"it is in use elsewhere"}"#,
                    _ => "{}",
                };
                let _ = asked.send(format!(
                    "{path} {}",
                    text.rsplit("\r\n").next().unwrap_or_default()
                ));
                let length = answer.len();
                let _ = write!(
                    stream,
                    "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{answer}"
                );
            }
        });
        questions
    }

    #[tokio::test]
    async fn a_volume_is_mounted_and_unmounted_by_its_plugin() {
        let dir = tempfile::tempdir().unwrap();
        let asked = serve(&dir.path().join("acme.sock"));
        let plugin = Plugin::open("acme", dir.path(), &[])
            .await
            .expect("the plugin answers")
            .expect("a volume driver");
        let options = BTreeMap::from([("size".to_owned(), "1g".to_owned())]);
        assert_eq!(
            plugin.mount("data", &options).await.unwrap(),
            Path::new("/mnt/data")
        );
        plugin.unmount("data").await.unwrap();
        let refused = plugin.remove("data").await.expect_err("the plugin refuses");
        assert!(matches!(refused, VolumeError::Refused { .. }));
        assert_eq!(
            refused.to_string(),
            "volume driver acme: VolumeDriver.Remove: it is in use elsewhere"
        );
        let all: Vec<String> = asked.try_iter().collect();
        assert_eq!(
            all,
            [
                "/Plugin.Activate {}",
                r#"/VolumeDriver.Get {"Name":"data"}"#,
                r#"/VolumeDriver.Create {"Name":"data","Opts":{"size":"1g"}}"#,
                r#"/VolumeDriver.Mount {"ID":"rswarm-data","Name":"data"}"#,
                r#"/VolumeDriver.Unmount {"ID":"rswarm-data","Name":"data"}"#,
                r#"/VolumeDriver.Remove {"Name":"data"}"#,
            ]
        );
    }
}
