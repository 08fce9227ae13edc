//! Reads the secret with the certificate of a route.

use crate::table::PemCertificate;

/// Separates the certificates in a PEM text from its key, which must not appear where a chain is shown.
pub fn split_pem(text: &str) -> PemCertificate {
    let (mut parts, mut is_certificate) = (PemCertificate::default(), false);
    for line in text.split_inclusive('\n') {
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
