//! Reads the secret with the certificate of a route.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A certificate with its private key.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PemCertificate {
    /// The certificate, followed by those of its issuers.
    pub chain: String,
    /// The private key.
    pub key: String,
}

impl fmt::Debug for PemCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PemCertificate")
            .field("chain", &self.chain)
            .finish_non_exhaustive()
    }
}

/// Separates the certificates in a PEM text from its key, which must not appear where a chain is shown.
pub fn split_pem(text: &str) -> PemCertificate {
    let (mut parts, mut is_certificate) = (PemCertificate::default(), false);
    // `cat` leaves the byte order mark of each file.
    for line in text
        .split_inclusive('\n')
        .map(|line| line.trim_start_matches('\u{feff}'))
    {
        if let Some((_, label)) = line.split_once("-----BEGIN ") {
            is_certificate = label.starts_with("CERTIFICATE");
        }
        let part = if is_certificate {
            &mut parts.chain
        } else {
            &mut parts.key
        };
        part.push_str(line);
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joined_files_lose_their_byte_order_marks() {
        let [chain, key] = ["CERTIFICATE", "PRIVATE KEY"].map(|kind| format!("-----BEGIN {kind}-----\r\n"));
        let parts = split_pem(&format!("\u{feff}{chain}\u{feff}{key}"));
        assert_eq!([parts.chain, parts.key], [chain, key]);
    }
}
