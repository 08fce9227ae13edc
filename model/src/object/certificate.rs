//! The certificates of routes, and the authorities that issue them.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use super::{Authority, Meta};
use crate::{CertificateId, IssuersId, Timestamp};

/// A text that only managers and the nodes that need it may see, such as a key. The `Debug` output does not contain it.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Confidential(pub String);

impl fmt::Debug for Confidential {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("(hidden)")
    }
}

/// The certificate of one host name, and the work on its successor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certificate {
    /// Id of the certificate. It follows from the name.
    pub id: CertificateId,
    /// Version of this object, and the times of its creation and last change.
    pub meta: Meta,
    /// The host name, as its routes write it.
    pub name: String,
    /// The certificate that the nodes serve; absent: none was signed yet.
    pub issued: Option<Arc<SignedChain>>,
    /// Valid certificates of other ACME directories, which are not better than [`Certificate::issued`].
    pub spares: Vec<Arc<SignedChain>>,
    /// The open order at the ACME authority.
    pub order: Option<AcmeOrder>,
    /// The value of a TXT record that may be in the DNS. It stays until the job has removed the record.
    pub dns_value: Option<String>,
    /// The method that the next order tries first.
    pub method: ChallengeMethod,
    /// The last failure since a certificate was issued.
    pub failure: Option<AcmeFailure>,
    /// Whether an operator has asked for a new certificate.
    pub is_renewal_requested: bool,
    /// Time since which no route has the name, by the wall clock.
    pub unused_since: Option<Timestamp>,
    /// The [`birth`](super::Transient::birth) of the stack for which it was first made; 0: a lasting stack.
    pub made_by: u64,
}

impl Certificate {
    /// The served certificate, and then the spare ones.
    pub fn chains(&self) -> impl Iterator<Item = &Arc<SignedChain>> {
        self.issued.iter().chain(&self.spares)
    }

    /// The certificate of an ACME directory, served or spare.
    pub fn signed_by(&self, directory: &str) -> Option<&Arc<SignedChain>> {
        self.chains()
            .find(|signed| signed.directory.as_deref() == Some(directory))
    }

    /// The challenge that the nodes must answer. The nodes have no part in DNS-01.
    pub fn challenge(&self) -> Option<&AcmeChallenge> {
        let challenge = self.order.as_ref()?.challenge.as_ref()?;
        (challenge.method != ChallengeMethod::Dns).then_some(challenge)
    }

    /// Whether the nodes get the same from both versions of a certificate.
    pub fn serves_the_same(&self, other: &Self) -> bool {
        self.issued.as_ref().map(|i| &i.chain) == other.issued.as_ref().map(|i| &i.chain)
            && self.challenge() == other.challenge()
            && self.unused_since.is_some() == other.unused_since.is_some()
    }
}

/// A signed certificate with its key. Its times are those of the wall clock.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SignedChain {
    /// The certificate and those of the intermediate authorities, in PEM format.
    pub chain: String,
    /// The private key, as PKCS#8 in PEM format.
    pub key: Confidential,
    /// URL of the ACME directory that issued the certificate; absent: the cluster signed it, or a secret had it.
    pub directory: Option<String>,
    /// Name of the secret from which it was copied.
    pub secret: Option<String>,
    /// Whether the leader's host trusted its authority.
    pub is_trusted: bool,
    /// End of the validity.
    pub expires_at: Timestamp,
    /// Time at which the renewal begins.
    pub renew_at: Timestamp,
}

impl SignedChain {
    /// Whether the authority of the cluster signed it.
    pub fn is_of_cluster(&self) -> bool {
        self.directory.is_none() && self.secret.is_none()
    }

    /// The URL of the ACME directory, `secret` or `cluster`.
    pub fn source(&self) -> &str {
        self.directory.as_deref().unwrap_or(if self.secret.is_some() {
            "secret"
        } else {
            "cluster"
        })
    }
}

/// An order at an ACME authority (RFC 8555). It is in the log before it is used, so a new leader continues it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AcmeOrder {
    /// URL of the account that made the order.
    pub account: String,
    /// URL of the order.
    pub url: String,
    /// The private key of the ordered certificate, as PKCS#8 in PEM format.
    pub key: Confidential,
    /// The challenge; absent: the authority has validated the name.
    pub challenge: Option<AcmeChallenge>,
    /// Time of the order, by the wall clock.
    pub since: Timestamp,
}

/// The proof that an ACME authority asks for.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AcmeChallenge {
    /// The way in which the authority asks.
    pub method: ChallengeMethod,
    /// The token that the authority chose.
    pub token: String,
    /// The answer: the token and the fingerprint of the account's key. It is public.
    pub key_authorization: String,
}

/// The way in which an ACME authority checks that the cluster controls a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ChallengeMethod {
    /// A request to port 80.
    #[default]
    Http,
    /// A TLS handshake at port 443.
    TlsAlpn,
    /// A TXT record.
    Dns,
}

impl ChallengeMethod {
    /// Name of the method in its RFC.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Http => "HTTP-01",
            Self::TlsAlpn => "TLS-ALPN-01",
            Self::Dns => "DNS-01",
        }
    }
}

/// The last of a series of failed attempts.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AcmeFailure {
    /// The cause, for people.
    pub message: String,
    /// Number of attempts in the series.
    pub count: u32,
    /// Number of these attempts that the authority has refused.
    pub refusals: u32,
    /// Time of the next attempt, by the wall clock.
    pub retry_at: Timestamp,
    /// The [`Issuers::generation`] at the attempt. Other settings end the series.
    pub generation: u64,
}

/// The authorities that issue the certificates of routes. The state contains at most one such object.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Issuers {
    /// Always [`Issuers::ID`].
    pub id: IssuersId,
    /// Version of this object, and the times of its creation and last change.
    pub meta: Meta,
    /// The cluster's own authority for routes; absent: no route has needed it yet. It is not the authority of the nodes.
    pub authority: Option<Authority>,
    /// The settings for ACME.
    pub acme: AcmeSettings,
    /// Number of the settings. It grows with each change.
    pub generation: u64,
    /// The account that was used last.
    pub account: Option<AcmeAccount>,
    /// The accounts of earlier settings, beginning with the latest.
    pub spare_accounts: Vec<AcmeAccount>,
    /// The last failure to register the account.
    pub failure: Option<AcmeFailure>,
    /// Time before which no order begins, by the wall clock, because the authority has failed or asked for a pause.
    pub paused_until: Option<Timestamp>,
}

impl Issuers {
    /// Id of the only object of this kind.
    pub const ID: IssuersId = IssuersId(1);
}

impl Default for IssuersId {
    fn default() -> Self {
        Issuers::ID
    }
}

/// The settings for an ACME authority.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AcmeSettings {
    /// URL of the directory; empty: the cluster does not use ACME.
    pub directory: String,
    /// Address to which the authority may write; empty: none.
    pub email: String,
    /// Root certificates for the connection to the directory, in PEM format, in addition to those of the host.
    pub roots: String,
    /// Key id of an external account (RFC 8555, section 7.3.4); empty: none.
    pub eab_kid: String,
    /// Key of the external account, in base64url.
    pub eab_key: Confidential,
    /// Name of the service whose copies set the TXT records of DNS-01.
    pub dns_job: Option<String>,
    /// Whether names are ordered although the leader finds no address for them.
    pub skips_dns_check: bool,
}

impl AcmeSettings {
    /// The directory of Let's Encrypt.
    pub const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
    /// The directory of Let's Encrypt for trials.
    pub const LETS_ENCRYPT_STAGING: &str = "https://acme-staging-v02.api.letsencrypt.org/directory";

    /// Whether a directory is meant for trials, so that no client trusts its certificates.
    pub fn is_staging(directory: &str) -> bool {
        directory.contains("staging")
    }

    /// Whether the authority is asked for this name. The cluster signs the other names.
    pub fn signs(&self, name: &str) -> bool {
        /// Domains that are not in the public DNS.
        const PRIVATE: [&str; 10] = [
            "test",
            "example",
            "invalid",
            "local",
            "internal",
            "arpa",
            "lan",
            "home",
            "corp",
            "localdomain",
        ];
        let last = name.rsplit('.').next().unwrap_or(name);
        let is_private = PRIVATE.contains(&last) || !name.trim_start_matches("*.").contains('.');
        let is_public_authority =
            [Self::LETS_ENCRYPT, Self::LETS_ENCRYPT_STAGING].contains(&&*self.directory);
        let is_address = name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
        !(self.directory.is_empty()
            || is_address
            || name == "*"
            || last == "localhost"
            || (is_private && is_public_authority))
    }
}

/// An account at an ACME authority.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AcmeAccount {
    /// URL of the directory.
    pub directory: String,
    /// URL of the account.
    pub url: String,
    /// The address that the authority knows; empty: none.
    pub email: String,
    /// Key id of the external account to which it is bound; empty: none, or that of the settings.
    pub eab_kid: String,
    /// The private key of the account, as PKCS#8 in base64url.
    pub key: Confidential,
}
