//! The parameters of a build.

use std::collections::BTreeMap;
use std::net::IpAddr;

use image_spec::Repository;
use proto::host::{BuildHostName, BuildOptions, ContainerConfig};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::super::platform;
use super::super::repeated::Repeated;
use crate::error::ApiError;
use crate::http::request::Params;
use client::build_requests;
use client::spec::{decode, step_limits};

/// Parameters of builds with BuildKit. Other builds cannot follow them.
const BUILDKIT_ONLY: [(&str, &str); 2] = [
    ("session", "build with BuildKit (version=2)"),
    ("outputs", "build with BuildKit (version=2)"),
];
/// Parameters that the daemon cannot follow, and what to do instead. Others have no effect on the image: `rm`, `forcerm`, `cachefrom`
/// and `buildid`.
const REFUSED: [(&str, &str); 4] = [
    (
        "squash",
        "use a Dockerfile with several stages to get fewer layers",
    ),
    ("securityopt", "leave it out"),
    ("isolation", "leave it out"),
    ("cgroupparent", "leave it out"),
];
/// Limits for RUN steps that are numbers, and their names in `HostConfig`.
const NUMBERS: [(&str, &str); 6] = [
    ("memory", "Memory"),
    ("memswap", "MemorySwap"),
    ("cpushares", "CpuShares"),
    ("cpuperiod", "CpuPeriod"),
    ("cpuquota", "CpuQuota"),
    ("shmsize", "ShmSize"),
];

/// Whether a value means the same as a missing parameter. The docker command always sends all parameters.
fn is_default(value: &str) -> bool {
    let value = value.trim().to_ascii_lowercase();
    matches!(
        value.as_str(),
        "" | "0" | "false" | "none" | "null" | "[]" | "{}" | "default"
    )
}

fn refuse(params: &Params) -> Result<(), ApiError> {
    let remote = params.text("remote");
    if params.text("version") != "2" && !remote.is_empty() && Repository::read_context(remote).is_none() {
        return Err(ApiError::bad_request(build_requests::unknown_context(remote)));
    }
    let buildkit_only = match params.text("version") {
        "" | "1" => &BUILDKIT_ONLY[..],
        "2" => &[],
        other => {
            return Err(ApiError::bad_request(format!(
                "there is no builder with the version {other:.20}: use 1, or 2 for BuildKit"
            )));
        }
    };
    for (name, remedy) in REFUSED.iter().chain(buildkit_only) {
        if !is_default(params.text(name)) {
            return Err(ApiError::bad_request(format!(
                "the build parameter {name} is not supported: {remedy}"
            )));
        }
    }
    Ok(())
}

/// Reads a parameter that contains JSON. Its value may be secret, so errors do not repeat it.
fn json(params: &Params, name: &str) -> Result<Value, ApiError> {
    let text = params.text(name);
    if text.is_empty() {
        return Ok(Value::Null);
    }
    let invalid = |_| ApiError::bad_request(format!("error reading {name}: the parameter is not valid JSON"));
    serde_json::from_str(text).map_err(invalid)
}

/// Reads a parameter that contains an object, as [`json`] does.
fn object<T: DeserializeOwned + Default>(params: &Params, name: &str) -> Result<T, ApiError> {
    let decoded = decode::<Option<T>>(&json(params, name)?);
    let decoded = decoded.map_err(|e| ApiError::bad_request(format!("error reading {name}: {e}")));
    Ok(decoded?.unwrap_or_default())
}

/// Reads the limits for RUN steps.
fn limits(params: &Params) -> Result<Option<ContainerConfig>, ApiError> {
    let mut limits = Map::new();
    for (name, field) in NUMBERS {
        let text = params.text(name);
        if !text.is_empty() {
            let number: i64 = text.parse().map_err(|_| {
                ApiError::bad_request(format!("the build parameter {name} is not a number: {text:.50}"))
            })?;
            limits.insert(field.to_owned(), number.into());
        }
    }
    for (name, field) in [("cpusetcpus", "CpusetCpus"), ("cpusetmems", "CpusetMems")] {
        limits.insert(field.to_owned(), params.text(name).into());
    }
    limits.insert("Ulimits".to_owned(), json(params, "ulimits")?);
    Ok(step_limits(limits)?)
}

/// Reads a host name with its address. IPv6 addresses contain colons as well, and may be in brackets.
pub(crate) fn host(text: &str) -> Result<BuildHostName, ApiError> {
    let (name, address) = text.split_once(['=', ':']).unwrap_or((text, ""));
    let address = address.trim_start_matches('[').trim_end_matches(']');
    if name.is_empty() || (address != "host-gateway" && address.parse::<IpAddr>().is_err()) {
        return Err(ApiError::bad_request(format!(
            "invalid extrahosts \"{text:.200}\": write NAME:ADDRESS, such as db:10.0.0.5"
        )));
    }
    Ok(BuildHostName {
        name: name.to_owned(),
        address: address.to_owned(),
    })
}

pub(crate) fn read(params: &Params, repeated: &Repeated) -> Result<BuildOptions, ApiError> {
    refuse(params)?;
    // An argument without a value is one that the client's environment does not have.
    let build_args: BTreeMap<String, Option<String>> = object(params, "buildargs")?;
    let build_args = build_args.into_iter();
    Ok(BuildOptions {
        dockerfile: params.text("dockerfile").to_owned(),
        tags: repeated.all("t"),
        build_args: build_args
            .filter_map(|(name, value)| Some((name, value?)))
            .collect(),
        labels: object(params, "labels")?,
        target: params.text("target").to_owned(),
        platform: platform::parse(params.text("platform"))?,
        no_cache: params.is_set("nocache"),
        pull: params.is_set("pull"),
        network: params.text("networkmode").to_owned(),
        hosts: (repeated.all("extrahosts").iter())
            .map(|text| host(text))
            .collect::<Result<_, _>>()?,
        limits: limits(params)?,
        ..BuildOptions::default()
    })
}

#[cfg(test)]
mod tests {
    use axum::extract::FromRequestParts;
    use axum::http::Request;

    use super::*;

    async fn options(query: &str) -> Result<BuildOptions, ApiError> {
        let request = Request::get(format!("/build?{query}")).body(()).unwrap();
        let (mut parts, ()) = request.into_parts();
        let params = Params::from_request_parts(&mut parts, &()).await?;
        read(&params, &Repeated::from_request_parts(&mut parts, &()).await?)
    }

    #[tokio::test]
    async fn the_docker_command_sends_all_parameters() {
        let query = "buildargs=%7B%22A%22%3A%221%22%2C%22B%22%3Anull%7D&cachefrom=%5B%5D&cgroupparent=&cpuperiod=0&cpuquota=0&cpusetcpus=\
            &cpusetmems=&cpushares=0&dockerfile=Dockerfile&labels=%7B%22a%22%3A%22b%22%7D&memory=0&memswap=0&networkmode=default&rm=1\
            &shmsize=0&t=shop%2Fweb%3A1&t=shop%2Fweb&target=&ulimits=null&version=1&extrahosts=db%3A10.0.0.5&extrahosts=v6%3A%5B%3A%3A1%5D\
            &extrahosts=up%3Dhost-gateway&nocache=1&pull=True&platform=linux%2Farm64";
        let host = |name: &str, address: &str| BuildHostName {
            name: name.into(),
            address: address.into(),
        };
        let wanted = BuildOptions {
            dockerfile: "Dockerfile".into(),
            tags: vec!["shop/web:1".into(), "shop/web".into()],
            build_args: [("A".into(), "1".into())].into(),
            labels: [("a".into(), "b".into())].into(),
            platform: "linux/arm64".into(),
            no_cache: true,
            pull: true,
            network: "default".into(),
            hosts: vec![
                host("db", "10.0.0.5"),
                host("v6", "::1"),
                host("up", "host-gateway"),
            ],
            ..BuildOptions::default()
        };
        assert_eq!(options(query).await, Ok(wanted));
        assert_eq!(options("").await, Ok(BuildOptions::default()));
    }

    #[tokio::test]
    async fn steps_have_the_limits_of_containers() {
        let query = "memory=1000&memswap=-1&cpuquota=50000&cpusetcpus=0-1&shmsize=2000&\
                     ulimits=%5B%7B%22Name%22%3A%22nofile%22%2C%22Soft%22%3A1%2C%22Hard%22%3A2%7D%5D";
        let limits = options(query).await.unwrap().limits.unwrap();
        let (task, settings) = (limits.task.unwrap(), limits.options.unwrap());
        let common = task.resources.unwrap().limits.unwrap();
        assert_eq!(
            (common.memory_bytes, common.swap_bytes, common.nano_cpus),
            (1000, Some(u64::MAX), 500_000_000)
        );
        assert_eq!((settings.cpuset_cpus.as_str(), settings.shm_bytes), ("0-1", 2000));
        let files = &task.container.unwrap().ulimits[0];
        assert_eq!((files.name.as_str(), files.soft, files.hard), ("nofile", 1, 2));
    }

    #[tokio::test]
    async fn what_a_build_cannot_do_is_refused_by_name() {
        for (query, name) in [
            (
                "remote=https://example.invalid/a.tar",
                "build context https://example.invalid/a.tar",
            ),
            ("squash=1", "squash"),
            ("memory=1g", "memory"),
            ("memory=1000&memswap=500", "MemorySwap"),
            ("ulimits=%5B%7B%22Name%22%3A1%7D%5D", "Ulimits"),
            ("version=3", "version 3:"),
            ("session=ab", "session"),
            ("buildargs=hidden", "buildargs"),
            ("labels=%7B%22a%22%3A%7B%7D%7D", "labels"),
            ("extrahosts=db", "extrahosts"),
            ("extrahosts=%3A10.0.0.5", "extrahosts"),
            ("platform=%7B%7D", "platform"),
        ] {
            let error = options(query).await.unwrap_err();
            assert_eq!(error.status, 400, "{query}");
            assert!(error.message.contains(name), "{query}: {}", error.message);
            assert!(!error.message.contains("hidden"), "{}", error.message);
        }
    }
}
