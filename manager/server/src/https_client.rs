//! The HTTP client for the servers that an operator has named: ACME authorities, providers of logins and receivers.

use std::time::{Duration, SystemTime};

use rustls::RootCertStore;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

/// Reads the root certificates that an operator has given with `option`.
///
/// # Errors
/// A sentence for the operator.
pub(crate) fn given_roots(pem: &str, option: &str) -> Result<RootCertStore, String> {
    let wrong = |why: &dyn std::fmt::Display| {
        format!("the file of {option} cannot be used: {why}: give root certificates in PEM format")
    };
    let mut roots = RootCertStore::empty();
    for root in CertificateDer::pem_slice_iter(pem.as_bytes()) {
        roots.add(root.map_err(|e| wrong(&e))?).map_err(|e| wrong(&e))?;
    }
    if roots.is_empty() && !pem.is_empty() {
        return Err(wrong(&"it contains no certificate"));
    }
    Ok(roots)
}

/// Reads the header `Retry-After`: seconds, or a date.
pub(crate) fn retry_after(headers: &http::HeaderMap) -> Option<Duration> {
    let text = headers.get(http::header::RETRY_AFTER)?.to_str().ok()?.trim();
    let until = || {
        httpdate::parse_http_date(text)
            .ok()?
            .duration_since(SystemTime::now())
            .ok()
    };
    text.parse().ok().map(Duration::from_secs).or_else(until)
}

/// Begins a client that trusts `roots` and those of the host, and follows no redirect.
pub(crate) async fn builder(mut roots: RootCertStore) -> Result<reqwest::ClientBuilder, String> {
    let of_host = tokio::task::spawn_blocking(|| rustls_native_certs::load_native_certs().certs);
    roots.add_parsable_certificates(of_host.await.map_err(causes::chain)?);
    let tls = rustls::ClientConfig::builder_with_provider(proto::identity::provider())
        .with_safe_default_protocol_versions()
        .map_err(causes::chain)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    let client = resolver::http_client().tls_backend_preconfigured(tls);
    Ok(client.redirect(reqwest::redirect::Policy::none()))
}
