//! The metrics of the certificates of routes.

use manager_core::State;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::route_certificates::RouteCertificates;

/// Adds two numbers for each host of a route with TLS, and the end of the default certificate.
pub(super) fn add(registry: &mut Registry, state: &State) {
    let [end, failures] = std::array::from_fn(|_| Family::<[(&str, String); 1], Gauge>::default());
    let mut certificates = RouteCertificates::new(state);
    for service in state.services() {
        for route in service.spec.effective_routes().iter() {
            let Some(certificate) = certificates.of(route) else {
                continue;
            };
            let labels = [("host", route.host.clone())];
            failures.get_or_create(&labels).set(certificate.failures.into());
            // Clients do not trust a stand-in, so its end says nothing.
            if certificate.expires_at_ms != 0 && !certificate.is_stand_in {
                let seconds = i64::try_from(certificate.expires_at_ms / 1000).unwrap_or(i64::MAX);
                end.get_or_create(&labels).set(seconds);
            }
        }
    }
    if let Some(report) = certificates.default_report() {
        let seconds = i64::try_from(report.expires_at.0 / 1000).unwrap_or(i64::MAX);
        end.get_or_create(&[("host", "(default)".to_owned())])
            .set(seconds);
    }
    let help = "End of the certificate of a host, in seconds since 1970";
    registry.register("rswarm_certificate_expiry_timestamp_seconds", help, end);
    let help = "Attempts to get the certificate of a host that failed in a row";
    registry.register("rswarm_certificate_failures", help, failures);
}
