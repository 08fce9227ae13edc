//! Reads the files with settings, logins, keys and certificates of a user, up to a maximum size.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// Maximum size of such a file, in bytes. Real ones have a few KiB, so a larger file is damaged or was named by mistake.
const FILE_MAX: u64 = 4 << 20;

/// Reads the text of a file.
pub(crate) fn read_text(path: impl AsRef<Path>) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_MAX {
        return Err(io::Error::other(format!(
            "the file has more than {} MiB: check that it is the right one",
            FILE_MAX >> 20
        )));
    }
    text_from(bytes.as_slice())
}

/// Reads a bounded source as text. A byte order mark must not become a part of a password or an address.
pub(crate) fn text_from(mut source: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    source.read_to_end(&mut bytes)?;
    model::bom::decode(&bytes).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_that_was_saved_on_windows_has_the_same_text() {
        let saved: [&[u8]; 3] = [b"u:p", b"\xef\xbb\xbfu:p", b"\xff\xfeu\0:\0p\0"];
        for bytes in saved {
            assert_eq!(text_from(bytes).expect("a text"), "u:p");
        }
    }
}
