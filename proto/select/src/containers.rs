//! The filters of `ps`.

use model::spec::{ImageRef, Protocol};
use proto::control::Filter;
use proto::host::Container;
use proto::types::PortSpec;

use crate::filter::{
    FilterError, Selection, Test, boolean, has_label, invalid, number, one_of, pattern, unknown,
};

/// The keys of the filters.
pub const KEYS: &str = "ancestor, before, exited, expose, health, id, is-task, label, name, network, publish, since, status, volume";

/// All states of a container in Docker.
const STATES: [&str; 7] = [
    "created",
    "running",
    "paused",
    "restarting",
    "removing",
    "exited",
    "dead",
];

/// Whether Docker counts a container as running: also while it is paused, or waits for its restart.
pub fn is_running(container: &Container) -> bool {
    ["running", "paused", "restarting"].contains(&container.state.as_str())
}

/// The name that users see: in a project, the one that Compose would give.
pub fn shown_name(container: &Container) -> &str {
    if container.compose_name.is_empty() {
        &container.name
    } else {
        &container.compose_name
    }
}

/// The name of a container, and the one that Compose would give to it.
pub fn names(container: &Container) -> impl Iterator<Item = &str> {
    [container.name.as_str(), container.compose_name.as_str()]
        .into_iter()
        .filter(|name| !name.is_empty())
}

/// Keeps the containers that match. Those that do not run stay only with `all`, or if a filter asks for them. `image_id` finds an
/// image of the host by its name.
///
/// # Errors
/// [`FilterError`] if a filter is wrong, or names a container that is not in the list.
pub fn keep(
    containers: &mut Vec<Container>,
    all: bool,
    filters: &[Filter],
    image_id: &dyn Fn(&str) -> Option<String>,
) -> Result<(), FilterError> {
    let wanted = Selection::read(filters, |filter| test(filter, containers, image_id))?;
    let all = all || filters.iter().any(|f| f.key == "status" || f.key == "exited");
    containers.retain(|c| (all || is_running(c)) && wanted.matches(c));
    Ok(())
}

/// Finds a container by its name, its ID, or a unique beginning of its ID.
///
/// # Errors
/// [`FilterError`] if there is no such container, or several.
pub fn find<'a>(containers: &'a [Container], reference: &str) -> Result<&'a Container, FilterError> {
    let name = reference.trim_start_matches('/');
    if let Some(found) = containers.iter().find(|c| c.id == name || c.name == name) {
        return Ok(found);
    }
    let mut matching = containers
        .iter()
        .filter(|c| !name.is_empty() && c.id.starts_with(name));
    match (matching.next(), matching.next()) {
        (Some(found), None) => Ok(found),
        (Some(_), Some(_)) => Err(FilterError::Invalid(format!(
            "multiple IDs found with provided prefix: {name:.200}"
        ))),
        (None, _) => Err(FilterError::Missing {
            kind: "container",
            reference: name.into(),
        }),
    }
}

fn test(
    filter: &Filter,
    containers: &[Container],
    image_id: &dyn Fn(&str) -> Option<String>,
) -> Result<Test<Container>, FilterError> {
    let value = filter.value.clone();
    Ok(match filter.key.as_str() {
        "id" => Box::new(move |c| c.id.starts_with(&value)),
        "name" => {
            let name = pattern(filter)?;
            // Scripts write `^web$` as well as `^/web$`.
            Box::new(move |c| names(c).any(|own| name.is_match(own) || name.is_match(&format!("/{own}"))))
        }
        "label" => Box::new(move |c| has_label(&c.labels, &value)),
        "status" => {
            one_of(filter, &STATES)?;
            Box::new(move |c| c.state == value)
        }
        "health" => {
            one_of(filter, &["none", "starting", "healthy", "unhealthy"])?;
            Box::new(move |c| c.health == value || (value == "none" && c.health.is_empty()))
        }
        "exited" => {
            let code = number(filter)?;
            Box::new(move |c| !is_running(c) && c.exit_code == Some(code))
        }
        "is-task" => {
            let is_task = boolean(filter)?;
            Box::new(move |c| is_task != c.task.is_empty())
        }
        // The isolation of containers is a setting of Windows.
        "isolation" => {
            one_of(filter, &["default"])?;
            Box::new(|_| true)
        }
        "before" | "since" => {
            let (at, is_before) = (find(containers, &value)?.created_at_ms, filter.key == "before");
            Box::new(move |c| c.created_at_ms != at && (c.created_at_ms < at) == is_before)
        }
        "ancestor" => {
            let (id, key) = (image_id(&value), ImageRef::parse(&value).key());
            Box::new(move |c| match &id {
                // A name that has moved to another image no longer means the containers of the former one.
                Some(id) => c.image_id == *id,
                None if ImageRef::parse(&c.image).key() == key && !value.contains('@') => true,
                None => c.image == value || begins_id(&value, &c.image_id),
            })
        }
        "network" => Box::new(move |c| {
            let mut endpoints = c.endpoints.iter();
            (c.network_mode == value && c.endpoints.is_empty())
                || endpoints.any(|e| e.name == value || begins_id(&value, &e.network))
        }),
        "volume" => Box::new(move |c| {
            let mut mounts = c.mounts.iter();
            mounts.any(|m| m.target == value || value == *if m.name.is_empty() { &m.source } else { &m.name })
        }),
        "expose" => has_port(filter, |port| port.target)?,
        "publish" => has_port(filter, |port| port.published)?,
        _ => return Err(unknown(filter, KEYS)),
    })
}

fn begins_id(text: &str, id: &str) -> bool {
    let digits = text.trim_start_matches("sha256:");
    !digits.is_empty() && id.trim_start_matches("sha256:").starts_with(digits)
}

fn has_port(filter: &Filter, number: fn(&PortSpec) -> u32) -> Result<Test<Container>, FilterError> {
    let (ports, protocol) = filter.value.split_once('/').unwrap_or((&filter.value, "tcp"));
    let protocols = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];
    let protocol = protocols.into_iter().find(|p| p.as_str() == protocol);
    let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
    let (Some(protocol), Ok(first), Ok(last)) = (protocol, first.parse::<u16>(), last.parse::<u16>()) else {
        return Err(invalid(filter, "PORT[/PROTOCOL] or FIRST-LAST[/PROTOCOL]"));
    };
    // A port that is not published has the number 0.
    let ports = u32::from(first.max(1))..=u32::from(last);
    Ok(Box::new(move |c| {
        (c.ports.iter())
            .any(|port| Protocol::from(port.protocol()) == protocol && ports.contains(&number(port)))
    }))
}

#[cfg(test)]
mod tests {
    use proto::host::{Endpoint, MountPoint};
    use proto::types;

    use super::*;
    use crate::filter::tests::{filters, labels};

    fn containers() -> Vec<Container> {
        let port = |target, published, protocol: types::Protocol| PortSpec {
            target,
            published,
            protocol: protocol.into(),
            ..PortSpec::default()
        };
        let mount = |name: &str, source: &str, target: &str| MountPoint {
            name: name.into(),
            source: source.into(),
            target: target.into(),
            ..MountPoint::default()
        };
        let (tcp, udp) = (types::Protocol::Tcp, types::Protocol::Udp);
        let web = Container {
            id: "a1".into(),
            name: "web".into(),
            image: "nginx:1".into(),
            image_id: "sha256:77aa".into(),
            state: "running".into(),
            health: "healthy".into(),
            created_at_ms: 1,
            labels: labels("tier=front env=test"),
            ports: vec![port(80, 8080, tcp), port(443, 0, tcp), port(53, 5353, udp)],
            mounts: vec![mount("", "/srv", "/www")],
            network_mode: "host".into(),
            ..Container::default()
        };
        let db = Container {
            id: "b2".into(),
            name: "db".into(),
            image: "postgres".into(),
            state: "exited".into(),
            exit_code: Some(137),
            created_at_ms: 2,
            labels: labels("env=test"),
            mounts: vec![mount("data", "/volumes/data", "/var/lib")],
            endpoints: vec![Endpoint {
                network: "b0c1".into(),
                name: "back".into(),
                ..Endpoint::default()
            }],
            ..Container::default()
        };
        let task = Container {
            id: "b3".into(),
            name: "web.1.x".into(),
            task: "x".into(),
            created_at_ms: 3,
            ..Container::default()
        };
        vec![web, db, task]
    }

    fn found(text: &str, all: bool) -> Result<String, FilterError> {
        let mut found = containers();
        let image_id = |name: &str| match name {
            "nginx" => Some("sha256:77aa".to_owned()),
            "postgres" => Some("sha256:newer".to_owned()),
            _ => None,
        };
        keep(&mut found, all, &filters(text), &image_id)?;
        Ok(found.into_iter().map(|c| c.name).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn each_filter_chooses_containers_as_in_docker() {
        for (text, wanted) in [
            ("", "web db web.1.x"),
            ("name=web", "web web.1.x"),
            ("name=/db", "db"),
            ("name=^/web$", "web"),
            ("name=^we$", ""),
            ("name=db name=^web$", "web db"),
            ("name=db status=running", ""),
            ("id=b", "db web.1.x"),
            ("id=2", ""),
            ("id=a id=b2", "web db"),
            ("label=env", "web db"),
            ("label=env=test label=tier=front", "web"),
            ("label=tier label=tier=back", ""),
            ("status=created status=exited", "db"),
            ("exited=137", "db"),
            ("exited=0", ""),
            ("health=healthy", "web"),
            ("health=none isolation=default", "db web.1.x"),
            ("is-task=true", "web.1.x"),
            ("is-task=false", "web db"),
            ("ancestor=nginx", "web"),
            ("ancestor=nginx:1", "web"),
            ("ancestor=docker.io/library/postgres", "db"),
            ("ancestor=postgres", ""),
            ("ancestor=postgres@sha256:00", ""),
            ("ancestor=77a", "web"),
            ("ancestor=redis", ""),
            ("before=db", "web"),
            ("since=a1", "db web.1.x"),
            ("before=web.1.x since=web", "db"),
            ("network=back", "db"),
            ("network=b0", "db"),
            ("network=host", "web"),
            ("network=bridge", ""),
            ("volume=data", "db"),
            ("volume=dat", ""),
            ("volume=/var/lib", "db"),
            ("volume=/srv", "web"),
            ("publish=8080", "web"),
            ("publish=8000-8090/tcp", "web"),
            ("publish=5000-6000/udp", "web"),
            ("publish=8080/udp", ""),
            ("publish=5353", ""),
            ("publish=0-443", ""),
            ("expose=443", "web"),
            ("expose=53/udp", "web"),
        ] {
            assert_eq!(found(text, true).as_deref(), Ok(wanted), "{text}");
        }
    }

    #[test]
    fn only_a_state_or_an_exit_code_asks_for_stopped_containers() {
        for (text, wanted) in [
            ("", "web"),
            ("label=env", "web"),
            ("before=db", "web"),
            ("status=exited", "db"),
            ("exited=137", "db"),
        ] {
            assert_eq!(found(text, false).as_deref(), Ok(wanted), "{text}");
        }
    }

    #[test]
    fn unknown_filters_and_values_are_refused() {
        for (text, part) in [
            ("colour=red", "ancestor"),
            ("status=stopped", "exited"),
            ("health=ill", "unhealthy"),
            ("exited=x", "a number"),
            ("publish=80/icmp", "PORT"),
            ("expose=a-b", "PORT"),
            ("is-task=perhaps", "true or false"),
            ("before=nobody", "No such container: nobody"),
            ("name=(", "regular expression"),
        ] {
            let error = found(text, true).expect_err(text).to_string();
            assert!(error.contains(part), "{error}");
        }
    }

    #[test]
    fn a_container_is_found_by_its_name_or_the_beginning_of_its_id() {
        let container = |id: &str, name: &str| Container {
            id: id.into(),
            name: name.into(),
            ..Container::default()
        };
        let all = [
            container("ab1", "web"),
            container("ab2", "ab"),
            container("c3", "web.1"),
        ];
        for (reference, expected) in [
            ("web", Ok("ab1")),
            ("/web", Ok("ab1")),
            ("ab", Ok("ab2")),
            ("c", Ok("c3")),
            ("a", Err(tonic::Code::InvalidArgument)),
            ("we", Err(tonic::Code::NotFound)),
            ("", Err(tonic::Code::NotFound)),
        ] {
            let found = find(&all, reference).map(|c| c.id.as_str());
            assert_eq!(
                found.map_err(|e| tonic::Status::from(e).code()),
                expected,
                "{reference}"
            );
        }
    }
}
