//! Refuses a request that would give a route a certificate or users that no proxy can read, or a worse certificate.

use manager_core::State;
use manager_core::admit::{
    Admitted, Refusal, SecretOfRoute, new_default_certificate, new_secrets_of_logins, new_secrets_of_routes,
};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

use crate::route_certificates::RouteCertificates;

/// Checks the content of the secrets that routes get by a request.
pub(super) fn checked(state: &State, mut admitted: Admitted) -> Result<Admitted, Refusal> {
    let mut certificates = RouteCertificates::new(state);
    if let Some(secret) = new_default_certificate(state, &admitted.txn)? {
        let about = |why| format!("default certificate: secret {}: {why}", secret.spec.name);
        let warning = certificates
            .admit_default(secret)
            .map_err(|why| Refusal::invalid(about(why)))?;
        admitted.warnings.extend(warning.map(about));
    }
    for SecretOfRoute {
        service,
        route,
        secret,
    } in new_secrets_of_routes(state, &admitted.txn)
    {
        let name = secret.spec.name.as_str();
        let what = format!("service {service}: route \"{}\": secret {name}", route.name());
        let refused = |why: String| Refusal::invalid(format!("{what}: {why}"));
        if route.ca_secret() == Some(name) {
            check_authorities(&secret.spec.data).map_err(refused)?;
        }
        if route.users_secret() == Some(name) {
            check_users(&secret.spec.data).map_err(refused)?;
        }
        if route.tls_secret() == Some(name) {
            let warning = certificates.admit(secret, &route.host).map_err(refused)?;
            admitted
                .warnings
                .extend(warning.map(|why| format!("{what}: {why}")));
        }
    }
    for (login, secret) in new_secrets_of_logins(state, &admitted.txn) {
        let refused =
            |why: String| Refusal::invalid(format!("login {login}: secret {}: {why}", secret.spec.name));
        check_users(&secret.spec.data).map_err(refused)?;
    }
    Ok(admitted)
}

fn check_users(data: &[u8]) -> Result<(), String> {
    let text = str::from_utf8(data).map_err(|_| "it is not a text: write it with `htpasswd -nB USER`")?;
    routing::check_users(text).map_err(|error| error.to_string())
}

fn check_authorities(pem: &[u8]) -> Result<(), String> {
    let chain = routing::split_pem(&String::from_utf8_lossy(pem)).chain;
    let all = CertificateDer::pem_slice_iter(chain.as_bytes()).collect::<Result<Vec<_>, _>>();
    let (usable, _) = rustls::RootCertStore::empty().add_parsable_certificates(all.unwrap_or_default());
    if usable == 0 {
        return Err(
            "it has no readable certificate: put the authorities of the tasks into one PEM file".into(),
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use manager_core::Action;
    use model::object::{Meta, Object, Secret, Service};
    use model::spec::{Route, RouteAuth, RouteTls, SecretSpec, ServiceSpec};
    use model::{SecretId, ServiceId};

    use super::*;

    fn secret(id: u128, data: &str) -> Object {
        Object::Secret(Arc::new(Secret {
            id: SecretId(id),
            meta: Meta::default(),
            owner: None,
            is_earlier: false,
            spec: Arc::new(SecretSpec {
                name: "s".into(),
                data: data.into(),
                ..SecretSpec::default()
            }),
        }))
    }

    #[test]
    fn a_new_route_and_new_content_are_checked_and_other_changes_are_not() {
        let made = |name: &str| rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
        let (one, wild) = (made("a.test"), made("*.a.test"));
        let (certificate, key) = (one.cert.pem(), one.signing_key.serialize_pem());
        let wild_key = wild.signing_key.serialize_pem();
        let tls = |host: &str| Route {
            host: host.into(),
            tls: RouteTls::Secret("s".into()),
            ..Route::default()
        };
        let trusting = || Route {
            task_tls: Some(model::spec::TaskTls {
                ca_secret: "s".into(),
                ..Default::default()
            }),
            ..Route::default()
        };
        let basic = || Route {
            auth: Some(RouteAuth::Basic { secret: "s".into() }),
            ..Route::default()
        };
        for (route, data, wanted) in [
            (tls("a.test"), certificate.clone() + &key, "self-signed"),
            (tls("a.test"), key.clone() + &certificate, "self-signed"),
            (tls("*.a.test"), wild.cert.pem() + &wild_key, "self-signed"),
            (
                tls("*.a.test"),
                certificate.clone() + &key,
                "browsers will refuse",
            ),
            (tls("a.test"), certificate.clone() + &wild_key, "does not belong"),
            (tls("a.test"), certificate.clone(), "no readable private key"),
            (tls("a.test"), key.clone(), "no readable certificate"),
            (basic(), "ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=".into(), ""),
            (basic(), "ann:plain".into(), "line 1"),
            (trusting(), certificate.clone(), ""),
            (trusting(), key.clone(), "authorities of the tasks"),
        ] {
            let spec = ServiceSpec {
                name: "web".into(),
                routes: vec![route],
                ..ServiceSpec::default()
            };
            let service = Object::Service(Arc::new(Service::new(ServiceId(1), Meta::default(), spec)));
            for (stored, put, wanted) in [
                (vec![secret(2, &data)], service.clone(), wanted),
                (vec![secret(3, "old"), service.clone()], secret(2, &data), wanted),
                (vec![secret(2, &data), service.clone()], service, ""),
            ] {
                let mut admitted = Admitted::default();
                admitted.txn.actions.push(Action::Put(put));
                let answer = checked(&State::from_objects(1, stored), admitted);
                let said = answer.map_or_else(|refusal| refusal.to_string(), |a| a.warnings.concat());
                assert!(
                    said.contains(wanted) && said.is_empty() == wanted.is_empty(),
                    "{wanted}: {said}"
                );
            }
        }
    }
}
