//! restic's encryption, for the files that rustic does not read or write as this crate needs it.

use aes256ctr_poly1305aes::aead::Aead;
use aes256ctr_poly1305aes::{Aes256CtrPoly1305Aes, Key, Nonce};
use rustic_core::Id;
use rustic_core::repofile::MasterKey;
use serde::Serialize;
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};

const NONCE_SIZE: usize = 16;
/// The first byte of a compressed file.
const COMPRESSED: u8 = 2;
/// Maximum size of the JSON of [`Cipher::open_json`], in bytes. A snapshot may have 500 KiB of secrets, in Base64.
const JSON_MAX: usize = 2 << 20;

/// The key of a repository.
#[derive(Clone)]
pub(crate) struct Cipher(Key);

/// The name that restic gives to these bytes.
pub(crate) fn id_of(bytes: &[u8]) -> Id {
    Id::new(Sha256::digest(bytes).into())
}

impl Cipher {
    pub(crate) fn new(key: &MasterKey) -> Self {
        Self(
            key.encrypt
                .iter()
                .chain(&key.mac.k)
                .chain(&key.mac.r)
                .copied()
                .collect(),
        )
    }

    /// Decrypts bytes. `None`: they were changed.
    pub(crate) fn open(&self, sealed: &[u8]) -> Option<Vec<u8>> {
        let (nonce, rest) = sealed.split_first_chunk::<NONCE_SIZE>()?;
        Aes256CtrPoly1305Aes::new(&self.0)
            .decrypt(&Nonce::from(*nonce), rest)
            .ok()
    }

    /// Reads a small file. `None`: it is damaged.
    pub(crate) fn open_json<T: DeserializeOwned>(&self, sealed: &[u8]) -> Option<T> {
        let json = match self.open(sealed)? {
            plain if plain.first() == Some(&COMPRESSED) => {
                zstd::bulk::decompress(&plain[1..], JSON_MAX).ok()?
            }
            plain => plain,
        };
        serde_json::from_slice(&json).ok()
    }

    /// Returns the bytes of a file with this value.
    pub(crate) fn seal_json(&self, value: &impl Serialize) -> Result<Vec<u8>, String> {
        let json = serde_json::to_vec(value).map_err(causes::chain)?;
        let mut nonce = [0; NONCE_SIZE];
        getrandom::fill(&mut nonce).map_err(|e| format!("cannot get random bytes: {e}"))?;
        let sealed = Aes256CtrPoly1305Aes::new(&self.0).encrypt(&Nonce::from(nonce), &json[..]);
        Ok([&nonce[..], &sealed.map_err(|e| format!("cannot encrypt: {e}"))?].concat())
    }
}
