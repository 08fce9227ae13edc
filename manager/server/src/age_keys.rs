//! The age keys of stacks. Each stack name has its own, so that no team decrypts the files of another by following its repository.

use age::x25519::Identity;
use bech32::{Bech32, Hrp};
use manager_core::State;
use ring::hmac;

/// The private X25519 key of a stack; `None` until a user has asked for a recipient. Children share a key that no stack
/// with the name of their parent has had.
pub(crate) fn identity(state: &State, stack: &str, of_children: bool) -> Option<[u8; 32]> {
    let as_parent = (of_children || state.is_parent(stack)).then_some(stack);
    let text = match state.parent_of(Some(stack)).or(as_parent) {
        Some(parent) => format!("age identity of children of {parent}"),
        None => format!("age identity of stack {stack}"),
    };
    let key = hmac::Key::new(hmac::HMAC_SHA256, state.age_seed()?.0.as_bytes());
    hmac::sign(&key, text.as_bytes()).as_ref().try_into().ok()
}

/// A private key as the crate `age` takes it. That crate reads keys only as text.
pub fn age_identity(key: &[u8; 32]) -> Identity {
    let text = bech32::encode_upper::<Bech32>(Hrp::parse_unchecked("AGE-SECRET-KEY-"), key);
    let text = text.expect("32 bytes are short enough");
    text.parse().expect("any 32 bytes are an X25519 key")
}

/// The public key of an identity, as age writes it.
pub fn recipient(identity: &[u8; 32]) -> String {
    age_identity(identity).to_public().to_string()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_recipient_is_written_as_age_does() {
        assert_eq!(
            super::recipient(&[0x42; 32]),
            "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj"
        );
    }
}
