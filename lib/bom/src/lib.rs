//! Turns the bytes of a user's file into text. A byte order mark tells UTF-16 from UTF-8.
#![forbid(unsafe_code)]

/// The bytes are no text in a supported encoding. The caller names the file.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("it is neither UTF-8 nor UTF-16 with a byte order mark (see line {line}): save it as UTF-8")]
pub struct EncodingError {
    line: usize,
}

/// Returns the text without its byte order mark. Data that only passes through to a container must not come here.
///
/// # Errors
/// The bytes have another encoding, or are no text.
pub fn decode(bytes: &[u8]) -> Result<String, EncodingError> {
    decode_with(bytes, true).map(|(text, _)| text)
}

/// As [`decode`], but malformed bytes become U+FFFD. Also tells whether there were any.
///
/// # Errors
/// The bytes are no text.
pub fn decode_lossy(bytes: &[u8]) -> Result<(String, bool), EncodingError> {
    decode_with(bytes, false)
}

fn decode_with(bytes: &[u8], is_strict: bool) -> Result<(String, bool), EncodingError> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    // No text has zero bytes. UTF-16 without its mark has many, and may be valid UTF-8 apart from them.
    match text.split_once(|c| c == '\0' || (is_strict && is_malformed && c == char::REPLACEMENT_CHARACTER)) {
        Some((before, _)) => Err(EncodingError {
            line: before.split('\n').count(),
        }),
        None => Ok((text.into_owned(), is_malformed)),
    }
}

#[cfg(test)]
mod tests {
    use super::{EncodingError, decode};

    #[test]
    fn a_text_is_equal_in_all_supported_encodings() {
        for text in ["", "größe: \u{fffd}\u{feff}\r\n"] {
            let marked = format!("\u{feff}{text}");
            for bytes in [
                text.as_bytes().to_vec(),
                marked.as_bytes().to_vec(),
                marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            ] {
                assert_eq!(decode(&bytes).as_deref(), Ok(text), "{bytes:?}");
            }
        }
    }

    #[test]
    fn other_encodings_are_refused_with_their_first_wrong_line() {
        let rows: [(&str, &[u8], usize); 6] = [
            ("Windows-1252", b"A=1\r\nB=gr\xf6\xdfe\r\n", 2),
            ("UTF-16LE without a mark", b"a\0b\0", 1),
            ("UTF-16BE without a mark", b"\0a\0b", 1),
            ("UTF-16 that is cut off", b"\xff\xfe\n\0b", 2),
            ("half of a surrogate pair", b"\xff\xfea\0\0\xd8", 1),
            ("UTF-32", b"\xff\xfe\0\0a\0\0\0", 1),
        ];
        for (name, bytes, line) in rows {
            assert_eq!(decode(bytes), Err(EncodingError { line }), "{name}");
        }
    }
}
