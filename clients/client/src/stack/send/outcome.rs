//! What a user wants to know after a deploy: the addresses of the services, and the last words of a failed task.

use std::net::{IpAddr, SocketAddr};

use model::object::Task;
use model::spec::{PortSpec, Protocol, PublishMode, Route, RouteProtocol, RouteTls};
use proto::host::LogsRequest;

use crate::calls::{CallError, Client};
use crate::container_states::ContainerStates;
use crate::logs::{AT_ONCE, Follower, LogItem, Subject};

/// Number of log lines that are shown of a failed task.
const LAST_LINES: usize = 15;
/// Usual ports of programs that speak no HTTP: remote shells, mail, names, directories, databases and queues.
const NO_WEB: &[u16] = &[
    21, 22, 25, 53, 110, 143, 389, 445, 465, 587, 636, 993, 995, 1025, 1433, 1521, 1883, 2181, 2222, 3306,
    4222, 5432, 5672, 6379, 9042, 9092, 11211, 25565, 27017,
];

/// A place where a service answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceAddress {
    /// Name of the service.
    pub service: String,
    /// A URL if the port may be that of a web server, else `HOST:PORT`.
    pub address: String,
}

fn address(host: IpAddr, port: &PortSpec) -> String {
    let bound = port
        .host_ip
        .parse::<IpAddr>()
        .ok()
        .filter(|ip| !ip.is_unspecified());
    let socket = SocketAddr::new(bound.unwrap_or(host), port.published);
    match (port.protocol, port.target) {
        (Protocol::Udp, _) => format!("{socket}/udp"),
        (Protocol::Sctp, _) => format!("{socket}/sctp"),
        (Protocol::Tcp, 443 | 8443 | 9443) => format!("https://{socket}"),
        (Protocol::Tcp, target) if NO_WEB.contains(&target) => socket.to_string(),
        (Protocol::Tcp, _) => format!("http://{socket}"),
    }
}

fn route_address(route: &Route) -> String {
    let scheme = if route.protocol == RouteProtocol::Tcp {
        "tls"
    } else if route.tls == RouteTls::Off {
        "http"
    } else {
        "https"
    };
    format!("{scheme}://{}{}", route.host, route.path)
}

/// Returns the routes of a stack, and its published ports: at the node of `client`, or at the node of a task if only that one has the port.
/// A stopped service has none.
///
/// # Errors
/// The manager does not answer.
pub async fn addresses<E: CallError>(client: &Client<E>, stack: &str) -> Result<Vec<ServiceAddress>, E> {
    let filter = [crate::stack::label(stack)];
    let (info, services, tasks, nodes) = tokio::try_join!(
        client.info(),
        client.services(&filter),
        client.tasks(&filter),
        client.nodes(&[])
    )?;
    let ip_of = |id: &str| {
        let (node, _) = nodes.iter().find(|(node, _)| node.id.to_string() == id)?;
        Some(node.description.address.parse::<SocketAddr>().ok()?.ip())
    };
    let here = ip_of(&info.node_id);
    let mut all = Vec::new();
    for (service, ..) in services.iter().filter(|(service, ..)| !service.is_stopped) {
        all.extend(
            service
                .spec
                .effective_routes()
                .iter()
                .map(|route| ServiceAddress {
                    service: service.spec.name.clone(),
                    address: route_address(route),
                }),
        );
        let shared = service
            .endpoint
            .ports
            .iter()
            .filter(|port| port.mode == PublishMode::Ingress);
        let mut ports: Vec<_> = shared.map(|port| (here, port)).collect();
        if let Some(task) = tasks
            .iter()
            .find(|task| task.service == service.id && task.is_live())
        {
            let host = task.node.and_then(|node| ip_of(&node.to_string()));
            ports.extend(task.host_ports.iter().map(|port| (host, port)));
        }
        all.extend(
            ports
                .into_iter()
                .filter(|(_, port)| port.published != 0)
                .filter_map(|(host, port)| {
                    Some(ServiceAddress {
                        service: service.spec.name.clone(),
                        address: address(host?, port),
                    })
                }),
        );
    }
    Ok(all)
}

/// The end of the log of a task.
#[derive(Debug, Default)]
pub struct TaskLogTail {
    /// The container that wrote the lines; empty: the first one.
    pub companion: String,
    /// The lines, oldest first.
    pub lines: Vec<Vec<u8>>,
    /// The first reason why lines are missing.
    pub warning: Option<String>,
}

impl TaskLogTail {
    fn add(&mut self, item: LogItem) {
        match item {
            LogItem::Line(_, entry) => self.lines.push(entry.line),
            LogItem::Warning(text) if self.warning.is_none() => self.warning = Some(text),
            _ => {}
        }
        // A long line comes in many pieces.
        if self.lines.len() > LAST_LINES {
            self.lines.remove(0);
        }
    }
}

/// Returns the last lines that a task wrote, in the container that has failed. The caller limits the time.
///
/// # Errors
/// The error of the call.
pub async fn last_lines<E: CallError>(client: &Client<E>, task: &Task) -> Result<TaskLogTail, E> {
    let subject = Subject {
        service: task.service,
        task: Some(task.id),
    };
    let states = ContainerStates::of(client, &[task]).await;
    let request = LogsRequest {
        companion: states.first_failure(task).unwrap_or_default().into(),
        tail: Some(LAST_LINES as u64),
        ..LogsRequest::default()
    };
    let mut last = TaskLogTail::default();
    if request.companion != task.spec.main_name() {
        last.companion.clone_from(&request.companion);
    }
    let mut follower = Follower::open(client, &[subject], request, AT_ONCE).await?;
    while let Some(item) = follower.next().await? {
        last.add(item);
    }
    Ok(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_lines_come_with_a_warning_wherever_it_arrives() {
        for (before, after, kept) in [(0, 0, 0..0), (2, 0, 0..2), (0, 2, 0..2), (10, 10, 5..20)] {
            let line = |number: u8| {
                let entry = proto::host::LogEntry {
                    line: vec![number],
                    ..Default::default()
                };
                LogItem::Line(model::NodeId(1), entry)
            };
            let mut last = TaskLogTail::default();
            (0..before).for_each(|number| last.add(line(number)));
            last.add(LogItem::Warning("node h2 is down".into()));
            (before..before + after).for_each(|number| last.add(line(number)));
            assert_eq!(last.lines.concat(), Vec::<u8>::from_iter(kept));
            assert_eq!(last.warning.as_deref(), Some("node h2 is down"));
        }
    }

    #[test]
    fn an_address_is_a_url_unless_its_port_is_known_to_speak_no_http() {
        for (host, text, wanted) in [
            ("192.0.2.1", "8080:80", "http://192.0.2.1:8080"),
            ("2001:db8::1", "444:443", "https://[2001:db8::1]:444"),
            ("192.0.2.1", "127.0.0.1:15432:5432", "127.0.0.1:15432"),
            ("192.0.2.1", "0.0.0.0:53:53/udp", "192.0.2.1:53/udp"),
        ] {
            let port = &deploy::grammar::parse_ports(text).unwrap()[0];
            assert_eq!(address(host.parse().unwrap(), port), wanted);
        }
    }
}
