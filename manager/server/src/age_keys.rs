//! The age keys of stacks. Each stack name has its own, so that no team decrypts the files of another by following its repository.

use manager_core::State;
use ring::hmac;

/// The private X25519 key of a stack; `None` until a user has asked for a recipient.
pub(crate) fn identity(state: &State, stack: &str) -> Option<[u8; 32]> {
    let key = hmac::Key::new(hmac::HMAC_SHA256, state.age_seed()?.0.as_bytes());
    hmac::sign(&key, format!("age identity of stack {stack}").as_bytes())
        .as_ref()
        .try_into()
        .ok()
}

/// The public key of an identity as age writes it: in Bech32 (BIP 173), with the prefix `age`.
pub(crate) fn recipient(identity: [u8; 32]) -> String {
    const DIGITS: &[u8; 32] = b"qpzry9x8gf2tvdw0s3jn54khce6mua7l";
    const GENERATOR: [usize; 5] = [0x3b6a_57b2, 0x2650_8e6d, 0x1ea1_19fa, 0x3d42_33dd, 0x2a14_62b3];
    /// The high bits of the letters of `age`, a zero, and their low bits.
    const PREFIX: [usize; 7] = [3, 3, 3, 0, 1, 7, 5];
    let public = x25519_dalek::x25519(identity, x25519_dalek::X25519_BASEPOINT_BYTES);
    let bit = |at: usize| {
        public
            .get(at / 8)
            .map_or(0, |byte| usize::from((byte >> (7 - at % 8)) & 1))
    };
    let mut digits: Vec<usize> = (0..52)
        .map(|n| (0..5).fold(0, |digit, at| (digit << 1) | bit(5 * n + at)))
        .collect();
    let sum = PREFIX
        .iter()
        .chain(&digits)
        .chain(&[0; 6])
        .fold(1, |sum: usize, digit| {
            let terms = (0..5_usize).filter(|at| (sum >> (25 + at)) & 1 == 1);
            terms.fold(((sum & 0x1ff_ffff) << 5) ^ digit, |next: usize, at| {
                next ^ GENERATOR[at]
            })
        });
    digits.extend((0..6_usize).rev().map(|at| ((sum ^ 1) >> (5 * at)) & 31));
    "age1"
        .chars()
        .chain(digits.into_iter().map(|digit| char::from(DIGITS[digit])))
        .collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_recipient_is_written_as_age_does() {
        assert_eq!(
            super::recipient([0x42; 32]),
            "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj"
        );
    }
}
