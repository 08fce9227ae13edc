//! Decodes text files: UTF-8 with or without a byte order mark, and UTF-16 as written by Windows programs.

/// The bytes of a file are not text.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("it is neither UTF-8 nor UTF-16: save it as UTF-8")]
pub struct EncodingError;

/// The text of a file without its byte order mark.
///
/// # Errors
/// One sentence: the file has another encoding or is not a text.
pub fn decode(mut bytes: Vec<u8>) -> Result<String, EncodingError> {
    let (word, begin): (fn([u8; 2]) -> u16, usize) = match bytes[..] {
        // UTF-32 would pass for UTF-16 or UTF-8.
        [0xff, 0xfe, 0, 0, ..] | [1..=255, 0, 0, 0, ..] | [0, 0, 0, 1..=255, ..] => {
            return Err(EncodingError);
        }
        [0xff, 0xfe, ..] => (u16::from_le_bytes, 2),
        [0xfe, 0xff, ..] => (u16::from_be_bytes, 2),
        // Files begin with an ASCII character. In UTF-16 it has a zero byte beside it.
        [1..=255, 0, ..] => (u16::from_le_bytes, 0),
        [0, 1..=255, ..] => (u16::from_be_bytes, 0),
        _ => {
            let marks = bytes.len() - model::bom::strip(bytes.as_slice()).len();
            bytes.drain(..marks);
            return String::from_utf8(bytes).map_err(|_| EncodingError);
        }
    };
    let (words, rest) = bytes[begin..].as_chunks::<2>();
    if !rest.is_empty() {
        return Err(EncodingError);
    }
    let words: Vec<u16> = words.iter().map(|pair| word(*pair)).collect();
    String::from_utf16(&words).map_err(|_| EncodingError)
}

/// The text of an env file. As in Compose, each byte that is no UTF-8 becomes U+FFFD, so a password keeps the value that it had there.
///
/// # Errors
/// The file is not a text.
pub fn decode_env(bytes: Vec<u8>) -> Result<String, EncodingError> {
    if bytes.contains(&0) || matches!(bytes[..], [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) {
        return decode(bytes);
    }
    let mut text = String::new();
    for chunk in model::bom::strip(bytes.as_slice()).utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::{decode, decode_env};

    #[test]
    fn a_text_is_equal_in_all_supported_encodings() {
        let text = "größe: 1\r\n";
        let wide = |order: fn(u16) -> [u8; 2], mark: &str| -> Vec<u8> {
            let text = format!("{mark}{text}");
            text.encode_utf16().flat_map(order).collect()
        };
        for bytes in [
            text.as_bytes().to_vec(),
            format!("\u{feff}{text}").into_bytes(),
            wide(u16::to_le_bytes, "\u{feff}"),
            wide(u16::to_be_bytes, "\u{feff}"),
            wide(u16::to_le_bytes, ""),
            wide(u16::to_be_bytes, ""),
        ] {
            assert_eq!(decode(bytes.clone()).as_deref(), Ok(text), "{bytes:?}");
        }
        assert_eq!(decode(Vec::new()).as_deref(), Ok(""));
        for wrong in [
            &b"gr\xf6\xdfe"[..],
            b"a\0b",
            b"\xff\xfea\0\0\xd8",
            b"\xff\xfe\0\0a\0\0\0",
            b"a\0\0\0",
            b"\0\0\0a",
        ] {
            assert!(decode(wrong.to_vec()).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn an_env_file_in_windows_1252_has_the_values_that_compose_gives() {
        let text = decode_env(b"A=gr\xf6\xdfe\r\nB='\xc3\xb6' # f\xfcr\n".to_vec());
        assert_eq!(
            text.as_deref(),
            Ok("A=gr\u{fffd}\u{fffd}e\r\nB='ö' # f\u{fffd}r\n")
        );
        assert!(decode_env(b"A=\xf6\0".to_vec()).is_err());
    }
}
