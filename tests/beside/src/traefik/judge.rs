//! The real Traefik on a host without rswarm. This process plays Docker and the containers, so no fault of rswarm reaches the judge.

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::{Child, Stdio};
use std::{fs, io};

use bytes::Bytes;
use futures::stream;
use http_body_util::{BodyExt, StreamBody};
use hyper::{Response, http};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

use super::task::{self, REPLICAS, SSO, TaskBody};
use super::visitor::Visitor;
use super::website::{SiteHosts, Website};
use crate::site::Site;

const DOCKER_ADDRESS: &str = "127.0.0.1:2375";
const DOCKER_API_VERSION: &str = "1.44";

pub(super) struct TraefikHost {
    traefik: Child,
    certificate: String,
    /// Docker and the tasks end with it.
    _runtime: Runtime,
    site: Site,
}

/// The address of each replica on the loopback device of Traefik's host.
fn replicas() -> impl Iterator<Item = (&'static str, Ipv4Addr)> {
    let services = REPLICAS
        .into_iter()
        .flat_map(|(service, count)| std::iter::repeat_n(service, count.into()));
    services.zip((2..).map(|number| Ipv4Addr::new(127, 0, 0, number)))
}

impl TraefikHost {
    /// The websites must have the same entry points, and the first must exist.
    pub(super) fn start(program: &Path, websites: &[&Website]) -> io::Result<Self> {
        let site = Site::new(program, 1)?;
        let (host, containers) = (site.hosts.host(1), containers(websites));
        // The threads of the runtime inherit the network of the host.
        let runtime = host
            .inside(|| start_docker(containers))
            .map_err(io::Error::other)??;
        let names = websites
            .iter()
            .filter(|website| website.has_https())
            .flat_map(|website| {
                let starts: &[&str] = match website.hosts {
                    SiteHosts::One => &[""],
                    SiteHosts::WithWww => &["", "www."],
                    SiteHosts::WithSubdomains => &["", "*.", "*.b."],
                };
                starts.iter().map(|start| format!("{start}{}", website.domain()))
            });
        let own = rcgen::generate_simple_self_signed(Vec::from_iter(names)).map_err(io::Error::other)?;
        let pair = json!({"certFile": own.cert.pem(), "keyFile": own.signing_key.serialize_pem()});
        let (dynamic, names) = (host.dir().join("certificate.yml"), host.dir().join("hosts"));
        fs::write(
            &dynamic,
            json!({"tls": {"stores": {"default": {"defaultCertificate": pair}}}}).to_string(),
        )?;
        let logins = replicas().filter(|(service, _)| *service == SSO);
        fs::write(
            &names,
            String::from_iter(logins.map(|(service, address)| format!("{address} {service}\n"))),
        )?;
        host.show(&names, Path::new("/etc/hosts"));
        let log = fs::File::create(host.dir().join("daemon.log"))?;
        let mut command = site.command(host, program);
        command
            .env_remove("DOCKER_HOST")
            .args(websites[0].entry_points.flags())
            .arg(format!("--providers.docker.endpoint=tcp://{DOCKER_ADDRESS}"))
            .arg(format!("--providers.file.filename={}", dynamic.display()))
            .args(["--providers.providersthrottleduration=10ms", "--log.nocolor"])
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        Ok(Self {
            traefik: host.inside(|| command.spawn()).map_err(io::Error::other)??,
            certificate: own.cert.pem(),
            _runtime: runtime,
            site,
        })
    }

    pub(super) fn visitor(&self) -> io::Result<Visitor<'_>> {
        Visitor::new(&self.site, &self.certificate)
    }
}

impl Drop for TraefikHost {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.traefik.kill();
        let _ = self.traefik.wait();
    }
}

/// The containers as Docker describes them. Each has its index as its ID.
fn containers(websites: &[&Website]) -> Vec<Value> {
    let mut containers = Vec::new();
    for (service, labels) in websites.iter().flat_map(|website| website.labels()) {
        for (_, address) in replicas().filter(|(own, _)| *own == service) {
            let id = containers.len().to_string();
            containers.push(json!({
                "Id": id,
                "Name": format!("/{service}-{id}"),
                "State": {"Running": true, "Status": "running"},
                "Config": {"Labels": labels},
                "HostConfig": {"NetworkMode": "shop"},
                "NetworkSettings": {"Networks": {"shop": {"IPAddress": address}}},
            }));
        }
    }
    containers
}

fn start_docker(containers: Vec<Value>) -> io::Result<Runtime> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()?;
    runtime.block_on(async {
        for (service, address) in replicas() {
            task::start(service, &address.to_string(), address).await?;
        }
        let containers = std::sync::Arc::new(containers);
        task::listen(TcpListener::bind(DOCKER_ADDRESS).await?, None, move |request| {
            std::future::ready(answer_as_docker(request.uri().path(), &containers))
        });
        io::Result::Ok(())
    })?;
    Ok(runtime)
}

fn answer_as_docker(path: &str, containers: &[Value]) -> http::Result<Response<TaskBody>> {
    let answer = Response::builder()
        .header("api-version", DOCKER_API_VERSION)
        .header("content-type", "application/json");
    let body = match Vec::from_iter(path.split('/'))[..] {
        [.., "events"] => return answer.body(StreamBody::new(stream::pending()).boxed_unsync()),
        [.., "containers", "json"] => containers.iter().map(|one| json!({"Id": one["Id"]})).collect(),
        [.., "containers", id, "json"] => containers
            .iter()
            .find(|one| one["Id"] == id)
            .cloned()
            .unwrap_or_default(),
        _ => json!({"ApiVersion": DOCKER_API_VERSION}),
    };
    answer.body(task::whole(Bytes::from(body.to_string())))
}
