//! The text form of an unlock key, `SWMKEY-1-…`. Managers and backups use such keys.

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use zeroize::Zeroizing;

/// The beginning of each key.
pub const PREFIX: &str = "SWMKEY-1-";
/// Base64 without padding, as Docker Swarm writes it. Padding that somebody added is accepted.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new()
        .with_encode_padding(false)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// Returns the text of a new random key.
pub fn random() -> Zeroizing<String> {
    let mut key = Zeroizing::new([0; 32]);
    getrandom::fill(&mut *key).expect("every supported kernel has getrandom");
    print(&*key)
}

/// Returns the text of a key.
pub fn print(key: &[u8]) -> Zeroizing<String> {
    Zeroizing::new([PREFIX, &Zeroizing::new(BASE64.encode(key))].concat())
}

/// Returns the bytes of a key, whatever their number; absent if the text has another form.
pub fn parse(text: &str) -> Option<Zeroizing<Vec<u8>>> {
    let bytes = BASE64.decode(text.trim().strip_prefix(PREFIX)?);
    bytes.ok().map(Zeroizing::new)
}
