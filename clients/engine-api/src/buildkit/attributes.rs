//! The options of a build, as BuildKit's clients send them.

use std::collections::{BTreeMap, HashMap};

use deploy::grammar::parse_ulimit;
use image_spec::Repository;
use proto::host::{BuildOptions, ContainerConfig};
use serde_json::json;
use tonic::Status;

use super::results::IMAGE;
use crate::images::build_host;
use client::build_requests;
use client::spec::step_limits;

/// Options that the daemon cannot follow, and what to do instead. Others have no effect on the image.
const REFUSED: [(&str, &str); 2] = [
    ("cgroup-parent", "leave it out"),
    ("contextsubdir", "build from the folder itself"),
];
/// Beginning of the address of a build context that the client sends as one archive.
const ARCHIVE: &str = "http://buildkit-session";

/// Where the Dockerfile is.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DockerfileSource {
    /// Name of the client's folder.
    pub(super) folder: String,
    /// Path in this folder.
    pub(super) file: String,
}

/// Where the files of the build context are.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ContextSource {
    /// In the client's folder with this name.
    Folder(String),
    /// In an archive, which the client sends under this path.
    Archive(String),
    /// In an archive, which is the body of the request.
    Body,
    /// In a Git repository.
    Repository(Repository),
}

impl ContextSource {
    /// Reads the address of a build context.
    pub(super) fn read(address: &str) -> Result<Self, Status> {
        if let Some(path) = address.strip_prefix(ARCHIVE) {
            return Ok(Self::Archive(path.to_owned()));
        }
        Repository::read_context(address)
            .map(Self::Repository)
            .ok_or_else(|| Status::invalid_argument(build_requests::unknown_context(address)))
    }
}

/// What a name in the Dockerfile stands for, if the client replaces it.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum NamedContext {
    Image(String),
    /// The files of the client's folder with this name.
    Folder(String),
}

/// What a client wants to build.
#[derive(Debug, PartialEq)]
pub(super) struct Attributes {
    pub(super) options: BuildOptions,
    /// Absent: the Dockerfile is in the archive of the build context.
    pub(super) dockerfile: Option<DockerfileSource>,
    pub(super) context: ContextSource,
    /// Other build contexts, by their names in the Dockerfile.
    pub(super) named: BTreeMap<String, NamedContext>,
}

fn named_context(name: &str, address: &str) -> Result<NamedContext, Status> {
    if let Some(image) = address.strip_prefix(IMAGE) {
        return Ok(NamedContext::Image(image.to_owned()));
    }
    if let Some(folder) = address.strip_prefix("local:") {
        return Ok(NamedContext::Folder(folder.to_owned()));
    }
    Err(Status::invalid_argument(format!(
        "cannot download the build context {name:.100} from {address:.200}: use a folder, or docker-image://IMAGE"
    )))
}

/// Reads the options of a build.
pub(super) fn read(frontend: &str, all: &HashMap<String, String>) -> Result<Attributes, Status> {
    let text = |name: &str| all.get(name).map(String::as_str).unwrap_or_default();
    refuse(frontend, all)?;
    let context = match text("context") {
        "" => ContextSource::Folder("context".into()),
        address => ContextSource::read(address)?,
    };
    let file = match text("filename") {
        "" => "Dockerfile",
        file => file,
    };
    let folder = all.get("dockerfilekey").cloned();
    let folder =
        folder.or_else(|| matches!(context, ContextSource::Folder(_)).then(|| "dockerfile".to_owned()));
    let pairs_of = |prefix: &str| {
        let pairs = all.iter();
        let pairs =
            pairs.filter_map(|(key, value)| Some((key.strip_prefix(prefix)?.to_owned(), value.clone())));
        pairs.collect()
    };
    let hosts = text("add-hosts").split(',').filter(|host| !host.is_empty());
    let hosts = hosts.map(step_host).collect::<Result<_, _>>();
    let options = BuildOptions {
        dockerfile: file.to_owned(),
        build_args: pairs_of("build-arg:"),
        labels: pairs_of("label:"),
        target: text("target").to_owned(),
        platform: text("platform").to_owned(),
        // The value may name single stages. A build without the cache has the same result.
        no_cache: all.contains_key("no-cache"),
        pull: text("image-resolve-mode") == "pull",
        network: match text("force-network-mode") {
            "sandbox" => String::new(),
            network => network.to_owned(),
        },
        hosts: hosts.map_err(|error| Status::invalid_argument(error.message))?,
        limits: limits(text("shm-size"), text("ulimit"))?,
        ..BuildOptions::default()
    };
    let contexts = all
        .iter()
        .filter_map(|(key, value)| Some((key.strip_prefix("context:")?, value)));
    let contexts = contexts.map(|(name, address)| Ok((name.to_owned(), named_context(name, address)?)));
    Ok(Attributes {
        named: contexts.collect::<Result<_, Status>>()?,
        options,
        dockerfile: folder.map(|folder| DockerfileSource {
            folder,
            file: file.to_owned(),
        }),
        context,
    })
}

/// Reads the limits for RUN steps. `ulimits` is a list as `nofile=1024:2048,nproc=100`.
fn limits(shm_size: &str, ulimits: &str) -> Result<Option<ContainerConfig>, Status> {
    let shm_bytes: u64 = match shm_size {
        "" => 0,
        text => text.parse().map_err(|_| {
            Status::invalid_argument(format!("the build option shm-size is not a number: {text:.50}"))
        })?,
    };
    let ulimits = ulimits.split(',').filter(|ulimit| !ulimit.is_empty());
    let ulimits = ulimits.map(|text| {
        let ulimit = parse_ulimit(text).map_err(Status::invalid_argument)?;
        Ok::<_, Status>(json!({"Name": ulimit.name, "Soft": ulimit.soft, "Hard": ulimit.hard}))
    });
    let limits = [
        ("ShmSize".to_owned(), shm_bytes.into()),
        ("Ulimits".to_owned(), ulimits.collect::<Result<_, _>>()?),
    ];
    step_limits(limits.into_iter().collect()).map_err(|error| Status::invalid_argument(error.to_string()))
}

fn refuse(frontend: &str, all: &HashMap<String, String>) -> Result<(), Status> {
    let source = all.get("source").map(String::as_str).unwrap_or_default();
    let is_dockerfile = frontend == "dockerfile.v0" || source.contains("docker/dockerfile");
    if !is_dockerfile {
        return Err(Status::unimplemented(format!(
            "only Dockerfiles can be built, without the frontend {frontend:.50} {source:.100}"
        )));
    }
    if let Some(request) = all.get("requestid") {
        // Clients look for these words.
        return Err(Status::unimplemented(format!(
            "unsupported request {request:.100}"
        )));
    }
    for (name, remedy) in REFUSED {
        if all
            .get(name)
            .is_some_and(|value| !matches!(value.as_str(), "" | "0"))
        {
            return Err(Status::invalid_argument(format!(
                "the build option {name} is not supported: {remedy}"
            )));
        }
    }
    if all.get("platform").is_some_and(|list| list.contains(',')) {
        return Err(Status::invalid_argument(
            "an image for several platforms is not supported: build one image for each platform",
        ));
    }
    Ok(())
}

/// The address that clients write in place of `host-gateway`. The real one depends on the network of each step. No host has this one
/// (RFC 3927, section 2.1).
pub(super) const GATEWAY_PLACEHOLDER: &str = "169.254.0.1";

/// Reads a host name with its address.
fn step_host(text: &str) -> Result<proto::host::BuildHostName, crate::error::ApiError> {
    let mut host = build_host(text)?;
    if host.address == GATEWAY_PLACEHOLDER {
        host.address = model::spec::HOST_GATEWAY.to_owned();
    }
    Ok(host)
}

#[cfg(test)]
mod tests {
    use proto::host::BuildHostName;

    use super::*;

    fn attributes(pairs: &[(&str, &str)]) -> Result<Attributes, Status> {
        let pairs = pairs.iter();
        let all = pairs.map(|&(key, value)| (key.to_owned(), value.to_owned()));
        read("dockerfile.v0", &all.collect())
    }

    #[test]
    fn the_announced_gateway_stands_for_the_host() {
        let address = |text: &str| step_host(text).unwrap().address;
        assert_eq!(address(&format!("up={GATEWAY_PLACEHOLDER}")), "host-gateway");
        assert_eq!(address("db=10.0.0.5"), "10.0.0.5");
    }

    #[test]
    fn the_options_of_the_docker_command_are_read() {
        let read = attributes(&[
            ("filename", "web.Dockerfile"),
            ("build-arg:A", "1"),
            ("label:a.b", "c"),
            ("target", "app"),
            ("platform", "linux/arm64"),
            ("no-cache", ""),
            ("image-resolve-mode", "pull"),
            ("force-network-mode", "host"),
            ("add-hosts", "db=10.0.0.5,v6=::1"),
            ("shm-size", "1000"),
            ("ulimit", "nofile=1:2,nproc=3"),
            ("context:base", "docker-image://alpine"),
            ("context:docs", "local:docs"),
        ]);
        let host = |name: &str, address: &str| BuildHostName {
            name: name.into(),
            address: address.into(),
        };
        let mut read = read.unwrap();
        let limits = read.options.limits.take().unwrap();
        assert_eq!(limits.options.unwrap().shm_bytes, 1000);
        let ulimits = limits.task.unwrap().container.unwrap().ulimits;
        let ulimits = ulimits.iter().map(|u| (u.name.as_str(), u.soft, u.hard));
        assert_eq!(ulimits.collect::<Vec<_>>(), [("nofile", 1, 2), ("nproc", 3, 3)]);
        let wanted = Attributes {
            options: BuildOptions {
                dockerfile: "web.Dockerfile".into(),
                build_args: [("A".into(), "1".into())].into(),
                labels: [("a.b".into(), "c".into())].into(),
                target: "app".into(),
                platform: "linux/arm64".into(),
                no_cache: true,
                pull: true,
                network: "host".into(),
                hosts: vec![host("db", "10.0.0.5"), host("v6", "::1")],
                ..BuildOptions::default()
            },
            dockerfile: Some(DockerfileSource {
                folder: "dockerfile".into(),
                file: "web.Dockerfile".into(),
            }),
            context: ContextSource::Folder("context".into()),
            named: [
                ("base".into(), NamedContext::Image("alpine".into())),
                ("docs".into(), NamedContext::Folder("docs".into())),
            ]
            .into(),
        };
        assert_eq!(read, wanted);
    }

    #[test]
    fn an_archive_contains_its_dockerfile() {
        let read = attributes(&[("context", "http://buildkit-session/ab")]).unwrap();
        assert_eq!(read.context, ContextSource::Archive("/ab".into()));
        let read = attributes(&[("context", "https://h.test/a.git#v1")]).unwrap();
        assert!(matches!(read.context, ContextSource::Repository(_)));
        assert_eq!(read.dockerfile, None);
    }

    #[test]
    fn what_a_build_cannot_do_is_refused_by_name() {
        for (key, value, message) in [
            (
                "context",
                "https://example.invalid/a.tar",
                "build context https://example.invalid/a.tar",
            ),
            (
                "context:base",
                "https://example.invalid/a.tar",
                "build context base",
            ),
            ("platform", "linux/amd64,linux/arm64", "several platforms"),
            ("ulimit", "nofile", "nofile: write NAME=SOFT[:HARD]"),
            ("shm-size", "1g", "option shm-size"),
            ("cgroup-parent", "a", "option cgroup-parent"),
            ("requestid", "frontend.lint", "unsupported request frontend.lint"),
            ("add-hosts", "db", "db"),
        ] {
            let error = attributes(&[(key, value)]).unwrap_err();
            assert!(error.message().contains(message), "{key}: {}", error.message());
        }
        let error = read("gateway.v0", &[("source".into(), "r.io/other".into())].into()).unwrap_err();
        assert!(error.message().contains("r.io/other"), "{}", error.message());
    }
}
