//! Finds the certificates of routes and their authorities in the state.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::CertificateId;
use model::assignment::{Challenge, ChallengeKind, ServedCertificate};
use model::object::{AcmeSettings, Certificate, ChallengeMethod, Issuers};

use super::{Kind, State, name_key};

fn served(certificate: &Certificate) -> ServedCertificate {
    let issued = certificate.issued.as_deref().cloned().unwrap_or_default();
    ServedCertificate {
        chain: issued.chain,
        key: issued.key.0,
        challenge: certificate.challenge().map(|challenge| Challenge {
            kind: match challenge.method {
                ChallengeMethod::Http | ChallengeMethod::Dns => ChallengeKind::Http,
                ChallengeMethod::TlsAlpn => ChallengeKind::TlsAlpn,
            },
            token: challenge.token.clone(),
            key_authorization: challenge.key_authorization.clone(),
        }),
    }
}

impl State {
    /// The id of the certificate for a host name.
    pub fn certificate_id(name: &str) -> CertificateId {
        CertificateId(u128::from_be_bytes(name_key(Kind::Certificate, name).1))
    }
    /// The certificates and challenges that the nodes serve, by host name. Only managers have the key for the port for users.
    pub fn served_certificates(&self) -> BTreeMap<String, Arc<ServedCertificate>> {
        let used = self.certificates().filter(|c| c.unused_since.is_none());
        let for_nodes = |certificate: &Certificate| {
            let mut served = served(certificate);
            if self.api().is_some_and(|api| api.host == certificate.name) {
                served = ServedCertificate {
                    chain: String::new(),
                    key: String::new(),
                    challenge: Some(served.challenge?),
                };
            }
            Some((certificate.name.clone(), Arc::new(served)))
        };
        used.filter_map(|c| for_nodes(c)).collect()
    }
    /// Whether the nodes must answer a challenge for the host name of the port for users, also if no service has a route.
    pub fn has_api_challenge(&self) -> bool {
        let certificate = self.api().and_then(|api| self.certificate(&api.host));
        certificate.is_some_and(|certificate| certificate.challenge().is_some())
    }
    /// Index of a log entry after which [`State::served_certificates`] has not changed. It grows with each such change.
    pub fn certificates_changed(&self) -> u64 {
        self.certificates_changed
    }
    /// Whether the authority of a host name can validate it. A wildcard needs DNS-01, unless the cluster signs it.
    pub fn can_issue(&self, name: &str) -> bool {
        let lacks_dns = |acme: &AcmeSettings| acme.signs(name) && acme.dns_job.is_none();
        !(name.starts_with("*.") && self.acme().is_some_and(lacks_dns))
    }
    pub(super) fn put_certificate(&mut self, new: &Arc<Certificate>) {
        let old = self.certificates.insert(new.id, new.clone());
        if !old.is_some_and(|old| old.serves_the_same(new)) {
            self.certificates_changed = self.index;
        }
    }
    pub(super) fn delete_certificate(&mut self, id: CertificateId) {
        self.certificates.remove(&id);
        self.certificates_changed = self.index;
    }
    /// The certificate for a host name, as its routes write it.
    pub fn certificate(&self, name: &str) -> Option<&Arc<Certificate>> {
        self.certificates.get(&Self::certificate_id(name))
    }
    /// All certificates, also those that no route uses.
    pub fn certificates(&self) -> impl Iterator<Item = &Arc<Certificate>> {
        self.certificates.values()
    }
    /// The authorities for routes; `None` until a route or an operator needs them.
    pub fn issuers(&self) -> Option<&Arc<Issuers>> {
        self.issuers.as_ref()
    }
    /// The settings for ACME; `None` if the cluster does not use it.
    pub fn acme(&self) -> Option<&AcmeSettings> {
        Some(&self.issuers()?.acme).filter(|acme| !acme.directory.is_empty())
    }
}
