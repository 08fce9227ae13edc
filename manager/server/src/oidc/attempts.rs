//! Logins that have begun. The client keeps each one as a signed text, and all its secrets follow from that text.
//!
//! So a stranger who begins logins takes no memory and pushes nobody out, and a login outlives a change of the leader.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use model::{AccessId, Timestamp};
use ring::{digest, hmac};
use tonic::Status;

use crate::random::random_bytes;

/// Time that a person has for a login.
pub(crate) const ATTEMPT_LIFETIME: Duration = Duration::from_secs(10 * 60);
/// The letters of codes. They form no words, and none looks like a digit.
const LETTERS: &[u8; 20] = b"BCDFGHJKLMNPQRSTVWXZ";
/// Number of the letters of a code that name the login. The other three show a typing error, or that the code is old.
const NAMING_LETTERS: usize = 9;
/// Time within which a command line must fetch its token after the confirmation. It asks every second.
const CONFIRMATION_LIFETIME: Duration = Duration::from_secs(60);
/// Maximum number of confirmations that wait. Each session has at most one.
pub(super) const CONFIRMATIONS_MAX: usize = 1000;

/// The key that signs attempts. All managers have the same one.
pub(crate) struct AttemptKey(hmac::Key);

/// A login that has begun.
pub(crate) struct LoginAttempt {
    /// The secret that the client keeps.
    pub(crate) text: String,
    /// Name of the provider; empty for the login of a command line.
    pub(crate) provider: String,
    /// The parameter `state`, which the browser brings back.
    pub(crate) state: String,
    /// The claim `nonce` of the identity token.
    pub(crate) nonce: String,
    /// The secret of PKCE, which never passes the browser.
    pub(super) verifier: String,
    /// The code that a command line shows, such as `BCDF-GHJK-LMNP`.
    pub(crate) user_code: String,
}

impl LoginAttempt {
    /// The challenge of PKCE, by the method S256.
    pub(super) fn challenge(&self) -> String {
        URL_SAFE_NO_PAD.encode(digest::digest(&digest::SHA256, self.verifier.as_bytes()))
    }
}

impl AttemptKey {
    /// Derives the key from a secret that only managers have.
    pub(crate) fn new(secret: &str) -> Self {
        let key = |bytes: &[u8]| hmac::Key::new(hmac::HMAC_SHA256, bytes);
        Self(key(
            hmac::sign(&key(b"rswarm login attempts"), secret.as_bytes()).as_ref()
        ))
    }

    fn derive(&self, purpose: &str, text: &str) -> hmac::Tag {
        hmac::sign(&self.0, format!("{purpose} {text}").as_bytes())
    }

    fn letters(&self, purpose: &str, text: &str, count: usize) -> String {
        let letter = |byte: &u8| char::from(LETTERS[usize::from(*byte) % LETTERS.len()]);
        self.derive(purpose, text)
            .as_ref()
            .iter()
            .take(count)
            .map(letter)
            .collect()
    }

    pub(super) fn user_code(&self, name: &str, began: Timestamp) -> String {
        let check = self.letters("check", &format!("{name} {}", began.0 / 60_000), 3);
        format!("{}-{}-{}{check}", &name[..4], &name[4..8], &name[8..])
    }

    fn attempt(&self, body: &str, provider: &str, began: Timestamp) -> LoginAttempt {
        let secret = |purpose| URL_SAFE_NO_PAD.encode(self.derive(purpose, body));
        LoginAttempt {
            text: format!("{body}.{}", secret("seal")),
            provider: provider.to_owned(),
            state: secret("state"),
            nonce: secret("nonce"),
            verifier: secret("verifier"),
            user_code: self.user_code(&self.letters("code", body, NAMING_LETTERS), began),
        }
    }

    /// Begins a login at this provider; without one, that of a command line.
    pub(crate) fn begin(&self, provider: &str, now: Timestamp) -> LoginAttempt {
        let random = URL_SAFE_NO_PAD.encode(random_bytes::<24>());
        self.attempt(&format!("{provider}.{}.{random}", now.0), provider, now)
    }

    /// Reads the text of an attempt.
    ///
    /// # Errors
    /// UNAUTHENTICATED if the cluster has not made the text, or if it is too old.
    pub(crate) fn resume(&self, text: &str, now: Timestamp) -> Result<LoginAttempt, Status> {
        let read = || {
            let (body, seal) = text.rsplit_once('.')?;
            let seal = URL_SAFE_NO_PAD.decode(seal).ok()?;
            hmac::verify(&self.0, format!("seal {body}").as_bytes(), &seal).ok()?;
            let mut parts = body.split('.');
            let (provider, began) = (parts.next()?, Timestamp(parts.next()?.parse().ok()?));
            (now.since(began) <= ATTEMPT_LIFETIME).then(|| self.attempt(body, provider, began))
        };
        read().ok_or_else(|| {
            let minutes = ATTEMPT_LIFETIME.as_secs() / 60;
            Status::unauthenticated(format!(
                "this login did not begin here, or took more than {minutes} minutes: log in again"
            ))
        })
    }

    /// Reads a code as a person has typed it, in any case and with any separators.
    ///
    /// # Errors
    /// NOT_FOUND if no login of the last minutes has this code.
    pub(crate) fn read_code(&self, typed: &str, now: Timestamp) -> Result<String, Status> {
        let letters = |text: &str| -> String {
            let all = text.chars().filter(char::is_ascii_alphanumeric);
            all.take(2 * NAMING_LETTERS)
                .map(|c| c.to_ascii_uppercase())
                .collect()
        };
        let typed = letters(typed);
        let found = typed.get(..NAMING_LETTERS).and_then(|name| {
            let minutes = (0..=ATTEMPT_LIFETIME.as_secs()).step_by(60);
            let mut codes = minutes.map(|ago| self.user_code(name, now - Duration::from_secs(ago)));
            codes.find(|code| letters(code) == typed)
        });
        found.ok_or_else(|| {
            Status::not_found(
                "no login waits for this code: compare it with the terminal, or run rswarm auth login again",
            )
        })
    }
}

/// The codes that people have confirmed, each with the person's session and the end of the confirmation.
#[derive(Default)]
pub(crate) struct Confirmations(BTreeMap<String, (AccessId, Timestamp)>);

impl Confirmations {
    /// Notes a confirmation. It replaces an earlier one of the same session.
    ///
    /// # Errors
    /// Another session has confirmed the code, or too many confirmations wait.
    pub(crate) fn add(&mut self, code: String, session: AccessId, now: Timestamp) -> Result<(), Status> {
        self.0
            .retain(|_, (other, until)| *other != session && now < *until);
        if self.0.contains_key(&code) {
            return Err(Status::already_exists(
                "somebody else has confirmed this code: run rswarm auth login again",
            ));
        }
        if self.0.len() >= CONFIRMATIONS_MAX {
            return Err(Status::resource_exhausted(
                "too many logins wait for their command lines: try again in a minute",
            ));
        }
        self.0.insert(code, (session, now + CONFIRMATION_LIFETIME));
        Ok(())
    }

    /// The session that has confirmed the code, once.
    pub(crate) fn take(&mut self, code: &str, now: Timestamp) -> Option<AccessId> {
        let (session, until) = self.0.remove(code)?;
        (now < until).then_some(session)
    }
}
