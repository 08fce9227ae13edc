//! The unlock key, which an operator keeps outside the cluster, and encryption with it.

use std::fmt;
use std::str::FromStr;

use proto::unlock_key::{self, PREFIX};
use zeroize::Zeroizing;

use super::seal::{Cipher, MasterKey};

/// Format version of the encrypted data. It is the first byte of the data.
const FORMAT: u8 = 1;

/// The key that unlocks a manager. It is printed as `SWMKEY-1-…`, and its debug text hides it.
#[derive(Clone, PartialEq, Eq)]
pub struct UnlockKey(MasterKey);

/// The given text is not an unlock key. The error message does not repeat the text, because it may be a real key with a
/// typing error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "this is not an unlock key: an unlock key is {PREFIX} followed by 43 characters; copy the complete key that \
     rswarm swarm unlock-key prints"
)]
pub struct UnlockKeyError;

/// Encrypted bytes cannot be decrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the unlock key is wrong, or the encrypted bytes are damaged")]
pub(crate) struct UnsealError;

impl UnlockKey {
    /// Creates a new random unlock key.
    pub fn random() -> Self {
        Self(MasterKey::random())
    }

    /// A digest by which managers compare their unlock keys; empty for no key.
    pub(crate) fn digest(key: Option<&Self>) -> Vec<u8> {
        let digest = |key| ring::digest::digest(&ring::digest::SHA256, format!("lock of {key}").as_bytes());
        key.map(|key| digest(key).as_ref().to_vec()).unwrap_or_default()
    }

    /// Derives the key for one use. Another `salt` or `purpose` gives another key.
    pub(crate) fn derive(&self, salt: &[u8], purpose: &[u8]) -> Cipher {
        self.0.derive(salt, purpose)
    }

    /// Makes a key from 32 bytes. Returns none for any other number of bytes.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        MasterKey::from_bytes(bytes).map(Self)
    }
}

impl fmt::Debug for UnlockKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("UnlockKey(..)")
    }
}

impl fmt::Display for UnlockKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&unlock_key::print(self.0.bytes()))
    }
}

impl FromStr for UnlockKey {
    type Err = UnlockKeyError;

    fn from_str(text: &str) -> Result<Self, UnlockKeyError> {
        let bytes = unlock_key::parse(text).ok_or(UnlockKeyError)?;
        MasterKey::from_bytes(&bytes).map(Self).ok_or(UnlockKeyError)
    }
}

/// Encrypts the content of a small file. The same `purpose` is necessary to decrypt it, so one file cannot be put into
/// the place of another.
///
/// # Errors
/// More than 64 GiB cannot be encrypted at once.
pub(crate) fn seal_bytes(key: &UnlockKey, purpose: &str, plain: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut sealed = vec![FORMAT];
    sealed.extend_from_slice(
        &key.0
            .derive(b"rswarm unlock key", purpose.as_bytes())
            .seal(&[FORMAT], plain)?,
    );
    Ok(sealed)
}

/// Decrypts the result of [`seal_bytes`]. The plain bytes are overwritten when they are dropped.
///
/// # Errors
/// [`UnsealError`] for another key, another purpose or changed bytes. These cases cannot be distinguished.
pub(crate) fn open_bytes(
    key: &UnlockKey,
    purpose: &str,
    sealed: &[u8],
) -> Result<Zeroizing<Vec<u8>>, UnsealError> {
    let rest = sealed.strip_prefix(&[FORMAT]).ok_or(UnsealError)?;
    let cipher = key.0.derive(b"rswarm unlock key", purpose.as_bytes());
    cipher
        .open(&[FORMAT], rest)
        .map(Zeroizing::new)
        .ok_or(UnsealError)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_printed_unlock_key_can_be_parsed_and_the_debug_text_hides_it() {
        let key = UnlockKey::random();
        let text = key.to_string();
        assert_eq!((text.len(), text.parse()), (52, Ok(key.clone())));
        assert!(unlock_key::random().parse::<UnlockKey>().is_ok());
        assert_eq!(
            format!("{text}=\n").parse(),
            Ok(key.clone()),
            "padding and a line break"
        );
        let debug = format!("{key:?}");
        assert!(!debug.contains(&text[9..20]), "{debug}");
        let bad = [
            String::new(),
            "SWMKEY-1-".into(),
            text[9..].into(),
            text[..51].into(),
            format!("{text}AAAA"),
            text.replace("SWMKEY-1", "SWMKEY-2"),
            text.replace(&text[20..21], "!"),
        ];
        for text in bad {
            assert_eq!(text.parse::<UnlockKey>(), Err(UnlockKeyError), "{text}");
        }
    }

    #[test]
    fn encrypted_bytes_need_the_same_key_and_purpose_and_notice_every_changed_bit() {
        let key = UnlockKey::random();
        let sealed = seal_bytes(&key, "node key", b"PRIVATE").unwrap();
        assert_eq!(
            open_bytes(&key, "node key", &sealed).unwrap().as_slice(),
            b"PRIVATE"
        );
        assert!(!sealed.windows(7).any(|w| w == b"PRIVATE"));
        let other = UnlockKey::random();
        assert_eq!(open_bytes(&other, "node key", &sealed), Err(UnsealError));
        assert_eq!(open_bytes(&key, "raft keys", &sealed), Err(UnsealError));
        for bit in 0..sealed.len() * 8 {
            let mut changed = sealed.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(
                open_bytes(&key, "node key", &changed),
                Err(UnsealError),
                "bit {bit}"
            );
        }
        for end in 0..sealed.len() {
            assert_eq!(
                open_bytes(&key, "node key", &sealed[..end]),
                Err(UnsealError),
                "cut at {end}"
            );
        }
    }
}
