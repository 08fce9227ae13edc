//! Reads the files with settings, logins, keys and certificates of a user, up to a maximum size.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// Maximum size of such a file, in bytes. Real ones have a few KiB, so a larger file is damaged or was named by mistake.
const FILE_MAX: u64 = 4 << 20;

/// Reads the bytes of a file.
pub(crate) fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_MAX {
        return Err(io::Error::other(format!(
            "the file has more than {} MiB: check that it is the right one",
            FILE_MAX >> 20
        )));
    }
    Ok(bytes)
}

/// Reads the text of a file.
pub(crate) fn read_text(path: impl AsRef<Path>) -> io::Result<String> {
    String::from_utf8(read(path)?).map_err(|_| io::Error::other("the file is not UTF-8 text"))
}
