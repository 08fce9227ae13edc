//! Decrypts the values of one file in their order, and verifies the MAC over them.

use aes_gcm::AesGcm;
use aes_gcm::aead::consts::U32;
use aes_gcm::aead::{Aead, KeyInit, Payload};
use aes_gcm::aes::Aes256;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::digest::{Context, SHA256, SHA512, digest};

use super::SOPS_MARK;
use super::SopsError::{self, Damaged};

/// Most bytes of the keys that lead to a value. Each value is authenticated with them.
pub(super) const PATH_MAX: usize = 1024;
/// Most recipients that are looked at.
pub(super) const RECIPIENTS_MAX: usize = 1000;
/// Most bytes of an encrypted data key. SOPS writes about 400, and the time for parsing grows with the square of the size.
pub(super) const SEALED_KEY_MAX: usize = 4096;

/// SOPS uses nonces of 32 bytes.
type DataKey = AesGcm<Aes256, U32>;

/// The entries that SOPS adds to a file.
pub(super) struct SopsMetadata<'a> {
    /// Each age recipient, and the data key for it.
    pub keys: Vec<(&'a str, &'a str)>,
    pub modified: &'a str,
    pub mac: &'a str,
    pub mac_only_encrypted: bool,
}

pub(super) struct ValueCipher {
    key: DataKey,
    mac: Vec<u8>,
    mac_only_encrypted: bool,
    seen: Context,
}

/// Returns the bytes and the type of an encrypted value.
fn open<'a>(key: &DataKey, value: &'a str, context: &str) -> Option<(Vec<u8>, &'a str)> {
    let (data, rest) = value
        .strip_prefix(SOPS_MARK)?
        .strip_prefix("data:")?
        .strip_suffix(']')?
        .split_once(",iv:")?;
    let (nonce, rest) = rest.split_once(",tag:")?;
    let (tag, kind) = rest.split_once(",type:")?;
    let nonce: [u8; 32] = STANDARD.decode(nonce).ok()?.try_into().ok()?;
    let sealed = [STANDARD.decode(data).ok()?, STANDARD.decode(tag).ok()?].concat();
    let payload = Payload {
        msg: &sealed,
        aad: context.as_bytes(),
    };
    Some((key.decrypt(&nonce.into(), payload).ok()?, kind))
}

impl ValueCipher {
    pub(super) fn new(metadata: &SopsMetadata<'_>, identity: &[u8; 32]) -> Result<Self, SopsError> {
        let own = manager_server::age_recipient(identity);
        let found = metadata.keys.iter().find(|(recipient, _)| *recipient == own);
        let (_, sealed) = found.ok_or(SopsError::OtherRecipient(own))?;
        if sealed.len() > SEALED_KEY_MAX {
            return Err(Damaged);
        }
        let identity = manager_server::age_identity(identity);
        let key = age::decrypt(&identity, sealed.as_bytes()).map_err(|_| Damaged)?;
        let key = DataKey::new_from_slice(&key).map_err(|_| Damaged)?;
        let (mac, _) = open(&key, metadata.mac, metadata.modified).ok_or(Damaged)?;
        let mut seen = Context::new(&SHA512);
        if metadata.mac_only_encrypted {
            seen.update(digest(&SHA256, b"sops").as_ref());
        }
        Ok(Self {
            key,
            mac,
            mac_only_encrypted: metadata.mac_only_encrypted,
            seen,
        })
    }

    /// Takes note of the next value, which is not encrypted.
    pub(super) fn plain(&mut self, value: &str) {
        if !self.mac_only_encrypted {
            self.seen.update(value.as_bytes());
        }
    }

    /// Returns the bytes and the type of the next value. `path` has its keys, each followed by a colon.
    pub(super) fn bytes<'a>(&mut self, value: &'a str, path: &str) -> Result<(Vec<u8>, &'a str), SopsError> {
        if !value.starts_with(SOPS_MARK) {
            self.plain(value);
            return Ok((value.into(), "str"));
        }
        let (bytes, kind) = open(&self.key, value, path).ok_or(Damaged)?;
        self.seen.update(&bytes);
        Ok((bytes, kind))
    }

    /// Like [`Self::bytes`], for a text.
    pub(super) fn text<'a>(&mut self, value: &'a str, path: &str) -> Result<(String, &'a str), SopsError> {
        let (bytes, kind) = self.bytes(value, path)?;
        Ok((String::from_utf8(bytes).map_err(|_| Damaged)?, kind))
    }

    /// Returns the result if no value was changed, added, removed or moved.
    pub(super) fn verified<T>(self, result: T) -> Result<T, SopsError> {
        if hex::encode_upper(self.seen.finish()).into_bytes() == self.mac {
            Ok(result)
        } else {
            Err(Damaged)
        }
    }
}
