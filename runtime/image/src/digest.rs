//! Computes SHA-256 digests, which identify layers, configs and build steps.

use std::io::{self, Write};

use ring::digest::{Context, SHA256};

/// Computes a SHA-256 digest from bytes that arrive in pieces.
pub(crate) struct Sha256(Context);

impl Sha256 {
    pub(crate) fn new() -> Self {
        Self(Context::new(&SHA256))
    }

    pub(crate) fn update(&mut self, bytes: impl AsRef<[u8]>) {
        self.0.update(bytes.as_ref());
    }

    pub(crate) fn bytes(self) -> [u8; 32] {
        let mut bytes = [0; 32];
        bytes.copy_from_slice(self.0.finish().as_ref());
        bytes
    }

    /// Returns the digest as 64 lower-case hexadecimal digits.
    pub(crate) fn hex(self) -> String {
        hex::encode(self.bytes())
    }

    /// Returns the digest in the form that images use: `sha256:` and 64 hexadecimal digits.
    pub(crate) fn name(self) -> String {
        format!("sha256:{}", self.hex())
    }

    /// Starts a digest with these bytes.
    pub(crate) fn of(bytes: impl AsRef<[u8]>) -> Self {
        let mut digest = Self::new();
        digest.update(bytes);
        digest
    }
}

/// Passes all written bytes on to `inner`, and computes their number and their digest.
pub(crate) struct HashingWriter<W> {
    pub(crate) inner: W,
    hash: Sha256,
    pub(crate) size: u64,
}

impl<W> HashingWriter<W> {
    pub(crate) fn new(inner: W) -> Self {
        Self {
            inner,
            hash: Sha256::new(),
            size: 0,
        }
    }

    /// Returns the digest of all written bytes, in the form `sha256:…`.
    pub(crate) fn digest(self) -> String {
        self.hash.name()
    }
}

impl<W: Write> Write for HashingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let n = self.inner.write(bytes)?;
        self.hash.update(&bytes[..n]);
        self.size += n as u64;
        Ok(n)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

/// Passes on the bytes of `inner`, and computes their digest.
pub(crate) struct HashingReader<R> {
    inner: R,
    hash: Sha256,
}

impl<R> HashingReader<R> {
    pub(crate) fn new(inner: R) -> Self {
        Self {
            inner,
            hash: Sha256::new(),
        }
    }

    /// Returns the digest of all bytes that were read, in the form `sha256:…`.
    pub(crate) fn digest(self) -> String {
        self.hash.name()
    }
}

impl<R: io::Read> io::Read for HashingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let n = self.inner.read(buffer)?;
        self.hash.update(&buffer[..n]);
        Ok(n)
    }
}

/// Returns the digest of some bytes in the form that registries and images use: `sha256:` and 64 hexadecimal digits.
pub(crate) fn digest_of(bytes: &[u8]) -> String {
    Sha256::of(bytes).name()
}

/// Whether a text is `sha256:` and 64 hexadecimal digits, so that it can be a file name.
pub(crate) fn is_digest(text: &str) -> bool {
    text.strip_prefix("sha256:").is_some_and(|h| {
        h.len() == 64
            && h.bytes()
                .all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b))
    })
}
