//! The routes of the cluster as operators see them: their list, their requests, and the check of a URL.

pub mod check;
pub mod floating;
pub mod logs;
mod request;
pub mod steps;

use std::time::Duration;

use model::Timestamp;
use model::spec::Route;
use proto::control::{ListRoutesReply, ListRoutesRequest, RouteCertificate, RouteStatus, ServingNode};
use tonic::Status;

use crate::calls::{CallError, Client, Host, read_filters};

/// Time limit for the first answer of a node. After it, the node is named as one that does not answer.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the routes that match the filters, and the nodes that should serve routes. Each filter is `key=value`.
pub async fn list<E: CallError>(client: &Client<E>, filters: &[String]) -> Result<ListRoutesReply, E> {
    let filters = read_filters(filters)?;
    let reply = client.control().list_routes(ListRoutesRequest { filters }).await;
    client.reply(reply).await
}

/// Returns the name of a route, such as `shop.example.com/api`.
pub fn name(status: &RouteStatus) -> String {
    (status.route.as_ref()).map_or_else(String::new, |route| {
        Route::name_of(&route.host, &route.path, route.exact)
    })
}

fn is_in_maintenance(status: &RouteStatus) -> bool {
    let rules = status.route.as_ref().and_then(|route| route.rules.as_ref());
    rules.is_some_and(|rules| rules.maintenance.is_some())
}

fn is_tcp(status: &RouteStatus) -> bool {
    status.route.as_ref().is_some_and(|route| route.tcp)
}

/// The reason why a route has no certificate of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoCertificate {
    /// The route has no TLS.
    Off,
    /// The tasks have the certificate.
    Passthrough,
    /// The route is for any host, and has the default certificate of the cluster.
    AnyHost,
}

impl NoCertificate {
    /// The reason for a route whose status has no certificate.
    pub fn of(status: &RouteStatus) -> Self {
        match &status.route {
            Some(route) if route.tls_passthrough => Self::Passthrough,
            Some(route) if route.host == "*" && !route.tls_off => Self::AnyHost,
            Some(_) | None => Self::Off,
        }
    }

    /// The word in lists.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Passthrough => "passthrough",
            Self::AnyHost => "default",
        }
    }
}

/// Says how long a certificate is valid, such as `61 days left`.
pub fn validity(certificate: &RouteCertificate, now: Timestamp) -> String {
    match Timestamp(certificate.expires_at_ms) {
        Timestamp(0) => "none".into(),
        end if end <= now => "expired".into(),
        end => format!("{} left", rough(end.since(now))),
    }
}

/// Writes a time of a request in milliseconds, with a decimal only for short ones.
pub fn milliseconds(micros: u64) -> String {
    format!("{:.*} ms", usize::from(micros < 10_000), micros as f64 / 1000.0)
}

/// Writes a number of requests per second, with a decimal only for small ones.
pub fn rate(rate: f64) -> String {
    format!("{rate:.*}", usize::from(rate > 0.0 && rate < 10.0))
}

/// Says how many tasks of a route are ready.
pub fn tasks(status: &RouteStatus) -> String {
    match (status.ready_tasks, status.wanted_tasks) {
        _ if is_in_maintenance(status) => "maintenance".into(),
        (ready, wanted) if status.is_in_handover => format!("{ready}/{wanted}, handover"),
        (0, _) if status.is_asleep => "asleep".into(),
        (ready, wanted) if ready == wanted => ready.to_string(),
        (ready, wanted) => format!("{ready}/{wanted}"),
    }
}

/// Says in a few words in which state a certificate is.
pub fn certificate(certificate: &RouteCertificate, now: Timestamp) -> String {
    let has_failed = !certificate.error.is_empty();
    match (
        certificate.is_stand_in || certificate.expires_at_ms == 0,
        has_failed,
    ) {
        (true, true) => "failed".into(),
        (true, false) => "ordered".into(),
        (false, true) => format!("{}, renewal failed", validity(certificate, now)),
        (false, false) if certificate.expires_at_ms <= now.0 => validity(certificate, now),
        (false, false) if !certificate.flaw.is_empty() => "invalid".into(),
        (false, false) if certificate.is_untrusted => format!("{}, untrusted", validity(certificate, now)),
        (false, false) => validity(certificate, now),
    }
}

/// Writes a duration in its largest unit of which it has two.
fn rough(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let units = [(86_400, "days"), (3600, "hours"), (60, "minutes")];
    let (size, unit) = (units.into_iter().find(|(size, _)| seconds >= 2 * size)).unwrap_or((1, "s"));
    format!("{} {unit}", seconds / size)
}

/// Makes a call to a node. The error says why the node gave no answer.
async fn ask<E: CallError, T, F: Future<Output = Result<T, Status>>>(
    client: &Client<E>,
    node: &ServingNode,
    call: impl FnOnce(Host) -> F,
) -> Result<T, Status> {
    if node.is_down {
        return Err(Status::unavailable("it is down"));
    }
    let id = (node.id.parse()).map_err(|_| Status::internal(format!("{} is no ID of a node", node.id)))?;
    let answer = tokio::time::timeout(NODE_TIMEOUT, call(client.host_of(Some(id)))).await;
    answer.map_err(|_| Status::unavailable(format!("no answer within {} s", NODE_TIMEOUT.as_secs())))?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_that_browsers_refuse_does_not_look_good() {
        for (flaw, now, wanted) in [
            ("", 0, "9 s left, untrusted"),
            ("bad", 0, "invalid"),
            ("bad", 9000, "expired"),
        ] {
            let shown = RouteCertificate {
                expires_at_ms: 9000,
                flaw: flaw.into(),
                is_untrusted: true,
                ..RouteCertificate::default()
            };
            assert_eq!(certificate(&shown, Timestamp(now)), wanted);
        }
    }

    #[test]
    fn the_tasks_of_a_route_show_its_handover() {
        let status = RouteStatus {
            wanted_tasks: 2,
            is_in_handover: true,
            ..RouteStatus::default()
        };
        assert_eq!(tasks(&status), "0/2, handover");
    }

    #[test]
    fn the_validity_has_a_unit_that_fits() {
        const NOW: u64 = 1_000_000;
        for (expires_at_ms, wanted) in [
            (0, "none"),
            (NOW, "expired"),
            (NOW + 90_000, "90 s left"),
            (NOW + 47 * 3_600_000, "47 hours left"),
            (NOW + 61 * 86_400_000 + 5, "61 days left"),
        ] {
            let certificate = RouteCertificate {
                expires_at_ms,
                ..RouteCertificate::default()
            };
            assert_eq!(validity(&certificate, Timestamp(NOW)), wanted);
        }
    }
}
