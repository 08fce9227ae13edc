//! Ids of clusters, nodes, services and other objects. Only this module parses ids.

use std::fmt;
use std::str::FromStr;

/// Length of a printed id: 25 digits in base 36, as Docker's clients expect.
pub const ID_LEN: usize = 25;

/// Number of base-36 digits that always fit into a 64-bit number.
const WORD_DIGITS: usize = 12;
/// Number of different values that [`WORD_DIGITS`] digits can have.
const WORD: u128 = 36u128.pow(12);

/// The error for a text that is not a valid id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("\"{text}\" is not an id: an id has 25 digits 0-9a-z")]
pub struct IdError {
    /// The invalid text, cut to 64 characters.
    pub text: String,
}

/// Creates new ids. A function that makes decisions gets an `IdSource` as an argument, so that it stays a pure
/// function.
pub trait IdSource {
    /// Returns an id that differs from every earlier one.
    fn next_id(&mut self) -> u128;
}

fn format_id(value: u128, out: &mut fmt::Formatter<'_>) -> fmt::Result {
    let mut digits = [b'0'; ID_LEN];
    let mut rest = value;
    // Processors divide 64-bit numbers quickly, and longer ones slowly.
    for part in digits.rchunks_mut(WORD_DIGITS) {
        let mut word = u64::try_from(rest % WORD).unwrap_or(0);
        rest /= WORD;
        for digit in part.iter_mut().rev() {
            *digit = b"0123456789abcdefghijklmnopqrstuvwxyz"[(word % 36) as usize];
            word /= 36;
        }
    }
    out.write_str(std::str::from_utf8(&digits).unwrap_or("?"))
}

fn parse_id(text: &str) -> Result<u128, IdError> {
    let wrong = || IdError {
        text: text.chars().take(64).collect(),
    };
    if text.len() != ID_LEN {
        return Err(wrong());
    }
    let mut value: u128 = 0;
    for byte in text.bytes() {
        let digit = match byte {
            b'0'..=b'9' => byte - b'0',
            b'a'..=b'z' => byte - b'a' + 10,
            _ => return Err(wrong()),
        };
        value = value
            .checked_mul(36)
            .and_then(|v| v.checked_add(u128::from(digit)))
            .ok_or_else(wrong)?;
    }
    Ok(value)
}

macro_rules! ids {
    ($($(#[$doc:meta])* $name:ident),* $(,)?) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u128);

        impl $name {
            /// Creates a new id with `source`.
            pub fn new(source: &mut dyn IdSource) -> Self { Self(source.next_id()) }

            /// The id that stands for no object. In a request it means that the manager must find the object by its
            /// name.
            pub const NIL: Self = Self(0);

            /// The first 12 digits of the id, as tables show them.
            pub fn short(&self) -> String { self.to_string()[..12].to_owned() }
        }
        impl fmt::Display for $name {
            fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result { format_id(self.0, out) }
        }
        impl fmt::Debug for $name {
            fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result { format_id(self.0, out) }
        }
        impl FromStr for $name {
            type Err = IdError;
            fn from_str(text: &str) -> Result<Self, IdError> { parse_id(text).map(Self) }
        }
    )*};
}

ids! {
    /// Id of a cluster.
    ClusterId,
    /// Id of a node. A node is one host of the cluster.
    NodeId,
    /// Id of a service.
    ServiceId,
    /// Id of a task. A task is one attempt to run one container of a service.
    TaskId,
    /// Id of a network.
    NetworkId,
    /// Id of a secret.
    SecretId,
    /// Id of a config.
    ConfigId,
    /// Identifies a volume that the managers know. It follows from the name of the volume.
    VolumeId,
    /// Identifies the record of a stack. It follows from the name of the stack.
    StackId,
    /// Identifies the certificate of a host name. It follows from the name.
    CertificateId,
    /// Identifies the authorities that issue the certificates of routes.
    IssuersId,
    /// Identifies a token, or another record about access.
    AccessId,
}

impl TaskId {
    /// ID of the task's container for clients. It has 64 hexadecimal digits, as the IDs of all containers, so that nobody takes a
    /// container for its task.
    pub fn container_id(self) -> String {
        format!("{:032x}{:032x}", self.0, self.0.reverse_bits())
    }

    /// Host name of the task's container if its spec has none: the first 12 digits of [`TaskId::container_id`].
    pub fn hostname(self) -> String {
        format!("{:012x}", self.0 >> 80)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_of_a_container_differs_from_that_of_its_task() {
        let id = TaskId(0x4f1e_0000_0000_0000_0000_0000_0000_0001).container_id();
        assert_eq!(
            id,
            "4f1e0000000000000000000000000001800000000000000000000000000078f2"
        );
    }

    #[test]
    fn an_id_reads_back_as_it_was_printed() {
        let (word, words) = (36u128.pow(12), 36u128.pow(24));
        for value in [
            0,
            1,
            35,
            36,
            word - 1,
            word,
            word + 1,
            words - 1,
            words,
            words + 1,
            u128::MAX,
        ] {
            let id = TaskId(value);
            assert_eq!(id.to_string().len(), ID_LEN);
            assert_eq!(id.to_string().parse(), Ok(id));
        }
        assert_eq!(TaskId(words + 37).to_string(), "1000000000000000000000011");
    }

    #[test]
    fn texts_that_are_not_ids_are_refused() {
        for text in [
            "",
            "abc",
            "zzzzzzzzzzzzzzzzzzzzzzzzz",
            "ABCDEFGHIJKLMNOPQRSTUVWXY",
            "00000000000000000000000000",
        ] {
            assert!(text.parse::<TaskId>().is_err(), "{text}");
        }
    }
}
