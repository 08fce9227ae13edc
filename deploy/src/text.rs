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

/// The text of an env file. As in Compose, its comments may be in another encoding, such as Windows-1252.
///
/// # Errors
/// As for [`decode`]. The encoding of a value is not guessed, because it may be a password.
pub fn decode_env(bytes: Vec<u8>) -> Result<String, EncodingError> {
    if bytes.contains(&0) {
        return decode(bytes);
    }
    let mut text = String::new();
    for line in model::bom::strip(bytes.as_slice()).split_inclusive(|byte| *byte == b'\n') {
        let readable = line.utf8_chunks().next().map_or("", |chunk| chunk.valid());
        if readable.len() < line.len() && !ends_in_comment(readable) {
            return Err(EncodingError);
        }
        text.push_str(readable);
        text.extend(line[readable.len()..].iter().copied().map(char::from));
    }
    Ok(text)
}

fn ends_in_comment(line: &str) -> bool {
    let is_whole_value = |before: &str| {
        let is_paired = |quote: char| before.matches(quote).count().is_multiple_of(2);
        is_paired('"') && is_paired('\'')
    };
    line.trim_start().starts_with('#')
        || line
            .split_once(" #")
            .is_some_and(|(before, _)| is_whole_value(before))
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
    fn only_the_comments_of_an_env_file_may_be_in_windows_1252() {
        let text = decode_env(b"# Gr\xf6\xdfe\r\nA='\xc3\xb6' # f\xfcr\n".to_vec());
        assert_eq!(text.as_deref(), Ok("# Größe\r\nA='ö' # für\n"));
        for wrong in [&b"A=\xf6"[..], b"A=a#\xf6", b"A='a #\xf6'"] {
            assert!(decode_env(wrong.to_vec()).is_err(), "{wrong:?}");
        }
    }
}
