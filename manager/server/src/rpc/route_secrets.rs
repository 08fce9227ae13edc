//! Refuses a request that would give a route a certificate or users that no proxy can read.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use manager_core::State;
use manager_core::admit::{
    Admitted, Refusal, SecretOfRoute, new_default_certificate, new_secrets_of_logins, new_secrets_of_routes,
};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};

/// Checks the content of the secrets that routes get by a request. A certificate for another host gives a warning, because a
/// load balancer in front of the nodes may accept it.
pub(super) fn checked(state: &State, mut admitted: Admitted) -> Result<Admitted, Refusal> {
    if let Some(secret) = new_default_certificate(state, &admitted.txn)? {
        let name = &secret.spec.name;
        first_certificate(&secret.spec.data)
            .map_err(|why| Refusal::invalid(format!("default certificate: secret {name}: {why}")))?;
    }
    let mut certificates = BTreeMap::new();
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
            let certificate = match certificates.entry(secret.id) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => new.insert(first_certificate(&secret.spec.data).map_err(refused)?),
            };
            if !is_for(certificate, &route.host) {
                let warning = format!(
                    "{what}: the certificate is not for {}, so browsers will refuse it",
                    route.host
                );
                admitted.warnings.push(warning);
            }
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
    ingress_core::check_users(text).map_err(|error| error.to_string())
}

fn check_authorities(pem: &[u8]) -> Result<(), String> {
    let all = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>();
    let (usable, _) = rustls::RootCertStore::empty().add_parsable_certificates(all.unwrap_or_default());
    if usable == 0 {
        return Err(
            "it has no readable certificate: put the authorities of the tasks into one PEM file".into(),
        );
    }
    Ok(())
}

/// The first certificate of a text with a chain and the key for it.
fn first_certificate(pem: &[u8]) -> Result<CertificateDer<'static>, String> {
    let advice = "put the certificate, its issuers and then its key without a password into one PEM file";
    let chain = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>();
    let chain = chain.unwrap_or_default();
    let first =
        (chain.first().cloned()).ok_or_else(|| format!("it has no readable certificate: {advice}"))?;
    let key = PrivateKeyDer::from_pem_slice(pem)
        .map_err(|_| format!("it has no readable private key: {advice}"))?;
    match CertifiedKey::from_der(chain, key, &rustls::crypto::ring::default_provider()) {
        Ok(_) => Ok(first),
        Err(rustls::Error::InconsistentKeys(_)) => Err(format!(
            "its private key does not belong to its first certificate: {advice}"
        )),
        Err(error) => Err(format!("its certificate or key cannot be used: {error}")),
    }
}

fn is_for(certificate: &CertificateDer<'_>, host: &str) -> bool {
    // Only a certificate for the wildcard is for an arbitrary name below it.
    let name = host.replace('*', "any-name-at-all").replace(['[', ']'], "");
    match (
        ParsedCertificate::try_from(certificate),
        ServerName::try_from(name),
    ) {
        (Ok(parsed), Ok(name)) => rustls::client::verify_server_name(&parsed, &name).is_ok(),
        _ => false,
    }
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
            (tls("a.test"), certificate.clone() + &key, ""),
            (tls("a.test"), key.clone() + &certificate, ""),
            (tls("*.a.test"), wild.cert.pem() + &wild_key, ""),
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
