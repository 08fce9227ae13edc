//! The text of a user's token: `RSWARM-1-PIN-SECRET`.
//!
//! The pin is the public key of the cluster's authority for users. With it, a client knows that it talks to a manager of this cluster
//! before it sends the token. The cluster stores only the SHA-256 of the secret.

use std::fmt;
use std::str::FromStr;

use model::object::TokenDigest;
use ring::digest::{SHA256, digest};
use rustls::RootCertStore;
use rustls::pki_types::TrustAnchor;

/// First characters of every token. Scanners for leaked secrets can search for them.
const PREFIX: &str = "RSWARM-1-";
/// The digits of the two parts: base 32 (RFC 4648) in lower case.
const DIGITS: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";
/// Number of digits of 256 bits.
const PART_LEN: usize = 52;
/// Common name of the authority for users.
pub const AUTHORITY_NAME: &str = "rswarm-users";

/// The public key (Ed25519) of a cluster's authority for users.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AuthorityPin(pub [u8; 32]);

impl AuthorityPin {
    /// The authorities that a client with this pin trusts: only this one.
    pub fn roots(&self) -> RootCertStore {
        // The contents of a name with only a common name, and of the information about a key of Ed25519 (RFC 8410), in DER.
        const NAME: &[u8] = b"\x31\x15\x30\x13\x06\x03\x55\x04\x03\x0c\x0c";
        const KEY: &[u8] = b"\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00";
        let anchor = TrustAnchor {
            subject: [NAME, AUTHORITY_NAME.as_bytes()].concat().into(),
            subject_public_key_info: [KEY, &self.0].concat().into(),
            name_constraints: None,
        };
        RootCertStore { roots: vec![anchor] }
    }
}

/// A token or an invitation, as its holder has it. The `Debug` output does not contain the secret.
#[derive(Clone, PartialEq, Eq)]
pub struct TokenText {
    /// The key by which the holder knows the cluster.
    pub pin: AuthorityPin,
    /// The random bytes by which the cluster knows the holder.
    pub secret: [u8; 32],
}

/// The error for a text that is no token. It never repeats the text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TokenTextError {
    /// The text begins differently.
    #[error(
        "E_TOKEN_FORMAT: this is not a token for users, which begins with {PREFIX}: `rswarm token create` prints one"
    )]
    Other,
    /// The text has this wrong number of characters.
    #[error("E_TOKEN_FORMAT: the token has {0} characters instead of {len}: copy the whole token, and nothing else", len = TokenText::LEN)]
    Length(usize),
    /// The text has a character that no token has at its place.
    #[error("E_TOKEN_FORMAT: the token contains a wrong character: copy it again")]
    Character,
}

fn encode(bytes: &[u8; 32]) -> String {
    let bit = |at: usize| {
        bytes
            .get(at / 8)
            .map_or(0, |byte| usize::from(byte >> (7 - at % 8) & 1))
    };
    let digit = |n: usize| (0..5).fold(0, |value, at| value << 1 | bit(n * 5 + at));
    (0..PART_LEN).map(|n| char::from(DIGITS[digit(n)])).collect()
}

fn decode(text: &str) -> Option<[u8; 32]> {
    let mut bytes = [0; 32];
    for (n, digit) in text.bytes().enumerate() {
        let value = DIGITS.iter().position(|known| *known == digit)?;
        for at in (0..5)
            .filter(|at| value >> (4 - at) & 1 == 1)
            .map(|at| n * 5 + at)
        {
            *bytes.get_mut(at / 8)? |= 0x80 >> (at % 8);
        }
    }
    (text.len() == PART_LEN).then_some(bytes)
}

impl TokenText {
    /// Number of characters of a token.
    pub const LEN: usize = PREFIX.len() + 2 * PART_LEN + 1;

    /// The digest by which the cluster finds the token.
    pub fn digest(&self) -> TokenDigest {
        sha256(&self.secret)
    }

    /// The text of the token, with its secret.
    pub fn reveal(&self) -> String {
        format!("{PREFIX}{}-{}", encode(&self.pin.0), encode(&self.secret))
    }
}

impl fmt::Debug for TokenText {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("(hidden)")
    }
}

impl FromStr for TokenText {
    type Err = TokenTextError;

    fn from_str(text: &str) -> Result<Self, TokenTextError> {
        let text = text.trim();
        let rest = text.strip_prefix(PREFIX).ok_or(TokenTextError::Other)?;
        if text.len() != Self::LEN {
            return Err(TokenTextError::Length(text.len()));
        }
        let parts = (rest.split_once('-')).and_then(|(pin, secret)| decode(pin).zip(decode(secret)));
        let (pin, secret) = parts.ok_or(TokenTextError::Character)?;
        let pin = AuthorityPin(pin);
        Ok(Self { pin, secret })
    }
}

fn sha256(bytes: &[u8]) -> TokenDigest {
    let mut found = TokenDigest::default();
    found.0.copy_from_slice(digest(&SHA256, bytes).as_ref());
    found
}

/// The digest by which the cluster finds the token with this text.
///
/// # Errors
/// [`TokenTextError`] if the text is no token.
pub fn digest_of(text: &str) -> Result<TokenDigest, TokenTextError> {
    Ok(text.parse::<TokenText>()?.digest())
}

/// The digest by which the cluster finds the token of a public key (SubjectPublicKeyInfo, DER). Such a key is longer than a secret, so
/// its public bytes cannot serve as one.
pub fn digest_of_key(key: &[u8]) -> TokenDigest {
    sha256(key)
}

/// The digest of the public key in a certificate (DER); `None` if it cannot be read.
pub fn digest_of_certificate(certificate: &[u8]) -> Option<TokenDigest> {
    let (_, x509) = x509_parser::parse_x509_certificate(certificate).ok()?;
    Some(digest_of_key(x509.public_key().raw))
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn a_token_is_read_as_it_is_written(pin: [u8; 32], secret: [u8; 32]) {
            let token = TokenText { pin: AuthorityPin(pin), secret };
            assert_eq!(format!(" {}\n", token.reveal()).parse(), Ok(token));
        }
    }

    #[test]
    fn a_damaged_token_is_refused_with_the_cause() {
        let (pin, secret) = (AuthorityPin([1; 32]), [2; 32]);
        let good = TokenText { pin, secret }.reveal();
        for (text, wanted) in [
            (String::new(), TokenTextError::Other),
            ("SWMTKN-1-abc-def".into(), TokenTextError::Other),
            (good[..100].into(), TokenTextError::Length(100)),
            (format!("{good}\""), TokenTextError::Length(115)),
            (format!("{}é", &good[..112]), TokenTextError::Character),
            (format!("{}b", &good[..113]), TokenTextError::Character),
            (
                format!("{PREFIX}a-{}", "a".repeat(103)),
                TokenTextError::Character,
            ),
        ] {
            assert_eq!(digest_of(&text), Err(wanted), "{text}");
        }
    }
}
