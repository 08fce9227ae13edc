//! Removes the byte order mark that editors on Windows write at the start of a text.
#![forbid(unsafe_code)]

use std::ops::{Index, RangeFrom};

const MARK: &[u8] = "\u{feff}".as_bytes();

/// A `str` or `[u8]` without the marks at its start. Data that only passes through to a container keeps them.
pub fn strip<T>(mut text: &T) -> &T
where
    T: AsRef<[u8]> + Index<RangeFrom<usize>, Output = T> + ?Sized,
{
    while text.as_ref().starts_with(MARK) {
        text = &text[MARK.len()..];
    }
    text
}

#[cfg(test)]
mod tests {
    use super::strip;

    #[test]
    fn only_whole_marks_at_the_start_go() {
        assert_eq!(strip("\u{feff}a\u{feff}"), "a\u{feff}");
        assert_eq!(strip("\u{feff}"), "");
        assert_eq!(strip(b"\xef\xbb\xbf\xff".as_slice()), b"\xff");
        assert_eq!(strip(b"\xef\xbb".as_slice()), b"\xef\xbb");
    }
}
