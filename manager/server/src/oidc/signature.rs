//! Reads identity tokens (JWT) and the public keys of providers, and verifies signatures with ring.

use jsonwebtoken::crypto::{CryptoProvider, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::signature::{Error, Verifier};
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind, Header};
use manager_core::access::logins::Claims;
use ring::signature as ring_algorithms;
use ring::signature::{RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::{Map, Value};
use tonic::Status;

/// Maximum size of an identity token, in bytes. One with 1,000 groups of 100 characters fits.
pub(super) const TOKEN_MAX: usize = 192 * 1024;
/// Maximum number of keys of one provider. A token without `kid` is tried with each.
const KEYS_MAX: usize = 64;
/// Maximum length of the name of a claim, in bytes. The name of a nested claim repeats those of its parents.
const CLAIM_NAME_MAX: usize = 256;

static RING: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::InvalidAlgorithm.into()),
    verifier_factory: |algorithm, key| Ok(Box::new(RingVerifier(*algorithm, key.clone()))),
    key_utils: KeyUtils::new_unimplemented(),
};

struct RingVerifier(Algorithm, DecodingKey);

impl JwtVerifier for RingVerifier {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

impl Verifier<Vec<u8>> for RingVerifier {
    /// Only algorithms with public keys are here. With HMAC, anybody who knows the public key could sign.
    fn verify(&self, text: &[u8], signature: &Vec<u8>) -> Result<(), Error> {
        let result = match self.1.kind() {
            DecodingKeyKind::RsaModulusExponent { n, e } => {
                let algorithm = match self.0 {
                    Algorithm::RS256 => &ring_algorithms::RSA_PKCS1_2048_8192_SHA256,
                    Algorithm::RS384 => &ring_algorithms::RSA_PKCS1_2048_8192_SHA384,
                    Algorithm::RS512 => &ring_algorithms::RSA_PKCS1_2048_8192_SHA512,
                    Algorithm::PS256 => &ring_algorithms::RSA_PSS_2048_8192_SHA256,
                    _ => return Err(Error::new()),
                };
                // Some providers write the modulus with a leading zero, which ring refuses.
                let n = n.strip_prefix(&[0]).unwrap_or(n);
                RsaPublicKeyComponents { n, e: e.as_slice() }.verify(algorithm, text, signature)
            }
            DecodingKeyKind::SecretOrDer(key) => {
                let algorithm: &dyn ring_algorithms::VerificationAlgorithm = match self.0 {
                    Algorithm::ES256 => &ring_algorithms::ECDSA_P256_SHA256_FIXED,
                    Algorithm::ES384 => &ring_algorithms::ECDSA_P384_SHA384_FIXED,
                    Algorithm::EdDSA => &ring_algorithms::ED25519,
                    _ => return Err(Error::new()),
                };
                UnparsedPublicKey::new(algorithm, key).verify(text, signature)
            }
        };
        result.map_err(|_| Error::new())
    }
}

/// A public key of a provider.
pub(super) struct ProviderKey {
    id: Option<String>,
    key: DecodingKey,
}

/// The keys of a key set that are public and for signatures.
pub(super) fn read_keys(set: &Map<String, Value>) -> Vec<ProviderKey> {
    let read = |entry: &Value| {
        let is_usable = entry["kty"] != "oct" && (entry["use"].is_null() || entry["use"] == "sig");
        let jwk: Jwk = serde_json::from_value(entry.clone()).ok().filter(|_| is_usable)?;
        let key = DecodingKey::from_jwk(&jwk).ok()?;
        Some(ProviderKey {
            id: jwk.common.key_id,
            key,
        })
    };
    let entries = set.get("keys").and_then(Value::as_array).into_iter().flatten();
    entries.filter_map(read).take(KEYS_MAX).collect()
}

/// Turns a JSON object into claims. A nested claim gets a name such as `realm_access.roles`.
pub(super) fn claims_of(object: &Map<String, Value>) -> Claims {
    let text = |value: &Value| match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    };
    let mut claims = Claims::default();
    let mut objects = vec![(String::new(), object)];
    while let Some((prefix, object)) = objects.pop() {
        for (name, value) in object
            .iter()
            .filter(|(name, _)| prefix.len() + name.len() <= CLAIM_NAME_MAX)
        {
            let values = match value {
                Value::Null => continue,
                Value::Object(inner) => {
                    objects.push((format!("{prefix}{name}."), inner));
                    continue;
                }
                Value::Array(items) => items.iter().filter_map(text).collect(),
                other => Vec::from_iter(text(other)),
            };
            claims.0.entry(format!("{prefix}{name}")).or_insert(values);
        }
    }
    claims
}

/// An identity token whose signature is not verified yet.
pub(crate) struct SignedClaims {
    /// What the token says. Before the verification, only `iss` may be used, to find the keys.
    pub(crate) unverified: Claims,
    /// The token without its signature.
    pub(crate) signed_text: String,
    header: Header,
    signature: String,
}

impl SignedClaims {
    /// Takes a token apart.
    ///
    /// # Errors
    /// UNAUTHENTICATED if the text is no signed JWT.
    pub(crate) fn read(text: &str) -> Result<Self, Status> {
        let wrong = |why: &str| Status::unauthenticated(format!("the identity token cannot be read: {why}"));
        if text.len() > TOKEN_MAX {
            return Err(wrong(&format!(
                "it has more than {TOKEN_MAX} bytes: let the issuer send fewer groups"
            )));
        }
        let text = text.trim();
        let parts = jsonwebtoken::dangerous::insecure_decode::<Map<String, Value>>(text).ok();
        let (Some(parts), Some((signed_text, signature))) = (parts, text.rsplit_once('.')) else {
            return Err(wrong(
                "give the whole signed JWT, three parts with dots between them",
            ));
        };
        if parts.header.crit.is_some() {
            return Err(wrong(
                "its header demands extensions (crit), and rswarm knows none",
            ));
        }
        Ok(Self {
            unverified: claims_of(&parts.claims),
            signed_text: signed_text.to_owned(),
            header: parts.header,
            signature: signature.to_owned(),
        })
    }

    /// Whether one of these keys has signed the token. Keys and URLs in the token's own header are never used.
    pub(super) fn is_signed_by(&self, keys: &[ProviderKey]) -> bool {
        // Only the first call installs it, and nothing else in the program uses this library.
        let _ = RING.install_default();
        let is_named = |key: &&ProviderKey| self.header.kid.is_none() || key.id == self.header.kid;
        let (text, algorithm) = (self.signed_text.as_bytes(), self.header.alg);
        let verify =
            |key: &ProviderKey| jsonwebtoken::crypto::verify(&self.signature, text, &key.key, algorithm);
        keys.iter()
            .filter(is_named)
            .any(|key| verify(key).unwrap_or(false))
    }
}
