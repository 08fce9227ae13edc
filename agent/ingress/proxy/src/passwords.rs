//! Checks the password of a basic login without blocking a worker.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::HeaderValue;
use ingress_core::PasswordHash;
use parking_lot::RwLock;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};
use tokio::sync::Semaphore;

use crate::admission::AddressLoad;

/// The most accepted logins that a route remembers. A full cache starts again.
const MAX_REMEMBERED: usize = 1024;

/// The users of one route, and the logins that were already accepted. A change of the users replaces the whole value.
pub(crate) struct Passwords {
    users: BTreeMap<String, PasswordHash>,
    accepted: RwLock<HashSet<Vec<u8>>>,
}

impl Passwords {
    pub(crate) fn new(users: BTreeMap<String, PasswordHash>) -> Self {
        Self {
            users,
            accepted: RwLock::default(),
        }
    }

    /// Whether the `Authorization` header names a user with the right password. `threads` bounds the checks at a time.
    pub(crate) async fn accept(
        &self,
        header: &HeaderValue,
        address: &AddressLoad,
        threads: &Arc<Semaphore>,
    ) -> bool {
        let fingerprint = digest(&SHA256, header.as_bytes());
        let is_known = || self.accepted.read().contains(fingerprint.as_ref());
        if is_known() {
            return true;
        }
        let Some((name, password)) = credentials(header) else {
            return false;
        };
        let _turn = address.password_turn.lock().await;
        if is_known() {
            return true;
        }
        // An unknown user takes as long as a known one, so the time reveals no name.
        let own_hash = self.users.get(&name);
        let Some(hash) = own_hash.or(self.users.values().next()).cloned() else {
            return false;
        };
        let Ok(thread) = threads.clone().acquire_owned().await else {
            return false;
        };
        let check = tokio::task::spawn_blocking(move || {
            let _thread = thread;
            fits(&password, &hash)
        });
        let is_right = check.await.unwrap_or(false) && own_hash.is_some();
        if is_right {
            let mut accepted = self.accepted.write();
            if accepted.len() >= MAX_REMEMBERED {
                accepted.clear();
            }
            accepted.insert(fingerprint.as_ref().to_vec());
        }
        is_right
    }
}

fn credentials(header: &HeaderValue) -> Option<(String, Vec<u8>)> {
    let (_, encoded) = header
        .to_str()
        .ok()?
        .split_once(' ')
        .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"))?;
    let decoded = STANDARD.decode(encoded.trim()).ok()?;
    let mut parts = decoded.splitn(2, |b| *b == b':');
    Some((
        str::from_utf8(parts.next()?).ok()?.to_owned(),
        parts.next()?.to_vec(),
    ))
}

fn fits(password: &[u8], hash: &PasswordHash) -> bool {
    match hash {
        PasswordHash::Bcrypt(hash) => bcrypt::verify(password, hash).unwrap_or(false),
        PasswordHash::Sha1(wanted) => {
            let found = STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, password));
            // The time of a comparison of digests reveals nothing about the texts.
            digest(&SHA256, found.as_bytes()).as_ref() == digest(&SHA256, wanted.as_bytes()).as_ref()
        }
    }
}
