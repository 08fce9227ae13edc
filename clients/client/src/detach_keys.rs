//! The keys with which a client leaves a process without ending it.

use crate::spec::SpecError;

/// Maximum number of keys in a sequence.
const KEYS_MAX: usize = 32;

/// Finds the detach keys in the input of a terminal. Bytes that may be the beginning of the keys wait for the next ones.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DetachKeys {
    /// Empty: the client has no such keys.
    keys: Vec<u8>,
    waiting: Vec<u8>,
}

impl DetachKeys {
    /// The keys of Docker.
    pub const DEFAULT: &str = "ctrl-p,ctrl-q";

    /// Reads a sequence such as `ctrl-p,ctrl-q` or `ctrl-a,x`. An empty text means the default.
    pub fn parse(text: &str) -> Result<Self, SpecError> {
        let invalid = || {
            SpecError::Invalid(format!(
                "invalid detach keys ({text:.100}): write up to {KEYS_MAX} characters or ctrl-CHARACTER, with commas between them, such as ctrl-p,ctrl-q"
            ))
        };
        let key = |word: &str| match (word.strip_prefix("ctrl-"), word.as_bytes()) {
            (None, [key]) => Some(*key),
            (None, b"DEL") => Some(127),
            (Some(letter), _) => match letter.as_bytes() {
                // A terminal sends the code of the letter without its upper three bits.
                [letter @ (b'a'..=b'z' | b'@' | b'[' | b'\\' | b']' | b'^' | b'_')] => Some(*letter & 0x1f),
                _ => None,
            },
            (None, _) => None,
        };
        let words = if text.is_empty() { Self::DEFAULT } else { text };
        let keys = (words.split(',').map(key).collect::<Option<_>>())
            .filter(|keys: &Vec<u8>| keys.len() <= KEYS_MAX)
            .ok_or_else(invalid)?;
        Ok(Self {
            keys,
            waiting: Vec::new(),
        })
    }

    /// Takes input of the client. Returns the bytes for the process, and whether the client typed all keys.
    pub fn take(&mut self, input: &[u8]) -> (Vec<u8>, bool) {
        if self.keys.is_empty() {
            return (input.to_vec(), false);
        }
        let mut passed = Vec::with_capacity(input.len());
        for byte in input {
            self.waiting.push(*byte);
            while !self.keys.starts_with(&self.waiting) {
                passed.push(self.waiting.remove(0));
            }
            if self.waiting == self.keys {
                self.waiting.clear();
                return (passed, true);
            }
        }
        (passed, false)
    }

    /// Returns the bytes that still wait, at the end of the input.
    pub fn rest(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.waiting)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_written_as_for_docker() {
        for (text, expected) in [
            ("", Some(&[16, 17][..])),
            ("ctrl-a,x", Some(&[1, b'x'])),
            ("ctrl-@,ctrl-\\,DEL", Some(&[0, 28, 127])),
            ("ctrl-@,ctrl-[,ctrl-_", Some(&[0, 27, 31])),
            ("q", Some(b"q")),
            ("ctrl-1", None),
            ("ctrl-p ctrl-q", None),
            ("é", None),
            ("ctrl-A", None),
            ("ctrl-", None),
            ("ctrl-é", None),
            ("a,,b", None),
            ("ab", None),
            (&"a,".repeat(40), None),
        ] {
            let keys = DetachKeys::parse(text).ok().map(|found| found.keys);
            assert_eq!(keys.as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn only_the_whole_sequence_is_taken_from_the_input() {
        for (keys, pieces, expected, left) in [
            ("", &["ab\x10", "\x11cd"][..], "ab", true),
            ("", &["a\x10b\x10"], "a\x10b\x10", false),
            ("", &["\x10\x10\x11"], "\x10", true),
            ("a,a,b", &["aa", "ab"], "a", true),
            ("a,b", &["xa", "cab"], "xac", true),
            ("q", &["no", "q"], "no", true),
            ("a,b,a,c", &["abab", "ac"], "ab", true),
        ] {
            let mut finder = DetachKeys::parse(keys).unwrap();
            let (mut passed, mut found) = (Vec::new(), false);
            for piece in pieces {
                let (bytes, end) = finder.take(piece.as_bytes());
                passed.extend(bytes);
                found |= end;
            }
            passed.extend(finder.rest());
            assert_eq!(
                (passed.as_slice(), found),
                (expected.as_bytes(), left),
                "{pieces:?}"
            );
        }
        let (passed, found) = DetachKeys::default().take(b"\x10\x11");
        assert_eq!((passed.as_slice(), found), (&b"\x10\x11"[..], false));
    }
}
