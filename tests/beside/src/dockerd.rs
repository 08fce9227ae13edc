//! The real dockerd on a host of a site.

use std::process::{Child, Stdio};
use std::time::Instant;
use std::{fs, io, thread};

use serde_json::{Value, json};

use crate::site::{COMMAND_LIMIT, POLL_INTERVAL, Site, exchange};

/// With a `/run` of its own, dockerd finds no containerd of the machine, and leaves no files there.
const START: &str = r#"mount -t tmpfs none /run && hostname "$1" && exec dockerd --config-file "$0""#;

/// It must be dropped before its site.
pub(crate) struct Dockerd {
    daemon: Child,
    pub(crate) version: String,
}

impl Dockerd {
    /// Each address pool is a range with the prefix length of its subnets. Without pools, dockerd uses its defaults.
    pub(crate) fn start(site: &Site, number: u8, pools: &[(&str, u8)]) -> io::Result<Self> {
        let host = site.hosts.host(number);
        let (config, log) = (host.dir().join("daemon.json"), host.dir().join("daemon.log"));
        let settings = json!({
            "hosts": [format!("unix://{}/docker.sock", host.dir().display())],
            "data-root": host.data(),
            // The crate `hosts` finds and removes the containers of a host in this cgroup.
            "cgroup-parent": format!("/rswarm/{}", host.dataplane),
            "exec-opts": ["native.cgroupdriver=cgroupfs"],
            "default-cgroupns-mode": "private",
            "storage-driver": "overlay2",
            "iptables": false,
            "ip6tables": false,
            "log-level": "warn",
        });
        fs::write(&config, with_pools(settings, pools).to_string())?;
        let mut command = site.command(host, "env");
        command
            .args(["--chdir", "/", "unshare", "--mount", "--uts", "sh", "-c", START])
            .arg(config)
            .arg(&host.name);
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(fs::File::create(log)?);
        let daemon = host.inside(|| command.spawn()).map_err(io::Error::other)??;
        let (mut started, began) = (
            Self {
                daemon,
                version: String::new(),
            },
            Instant::now(),
        );
        loop {
            if let Ok((200, answer)) = exchange(&host.dir().join("docker.sock"), "GET", "/version", "") {
                let engine: Value = serde_json::from_str(&answer)?;
                started.version = engine["Version"].as_str().unwrap_or_default().into();
                return Ok(started);
            }
            if started.daemon.try_wait()?.is_some() || began.elapsed() > COMMAND_LIMIT {
                return Err(io::Error::other(format!("start dockerd: {}", host.log())));
            }
            thread::sleep(POLL_INTERVAL);
        }
    }
}

impl Drop for Dockerd {
    fn drop(&mut self) {
        // The site then removes containerd and the containers.
        let _ = self.daemon.kill();
        let _ = self.daemon.wait();
    }
}

/// `GET /info` shows configured pools, so a comparison of that answer needs a dockerd without them.
fn with_pools(mut settings: Value, pools: &[(&str, u8)]) -> Value {
    if !pools.is_empty() {
        let pools = pools
            .iter()
            .map(|(base, size)| json!({"base": base, "size": size}));
        settings["default-address-pools"] = pools.collect();
    }
    settings
}

#[cfg(test)]
mod tests {
    use super::{json, with_pools};

    #[test]
    fn dockerd_gets_address_pools_only_on_request() {
        assert_eq!(with_pools(json!({}), &[]), json!({}));
        assert_eq!(
            with_pools(json!({}), &[("172.20.0.0/14", 20)]),
            json!({"default-address-pools": [{"base": "172.20.0.0/14", "size": 20}]})
        );
    }
}
