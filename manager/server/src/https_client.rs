//! The HTTP client for the servers that an operator has named: ACME authorities, providers of logins and receivers.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustls::RootCertStore;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use server_trust::{ServerVerifier, tls_client_config};

/// Reads the root certificates that an operator has given with `option`.
///
/// # Errors
/// A sentence for the operator.
pub(crate) fn given_roots(pem: &str, option: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let wrong = |why: &dyn std::fmt::Display| {
        format!("the file of {option} cannot be used: {why}: give root certificates in PEM format")
    };
    let text = model::bom::decode(pem.as_bytes()).map_err(|e| wrong(&e))?;
    let roots: Vec<_> =
        (CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<_, _>>()).map_err(|e| wrong(&e))?;
    for root in &roots {
        RootCertStore::empty().add(root.clone()).map_err(|e| wrong(&e))?;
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

/// A verifier that trusts `roots` and those of the host.
pub(crate) async fn verifier(roots: Vec<CertificateDer<'static>>) -> Result<ServerVerifier, String> {
    let mut verifier =
        (tokio::task::spawn_blocking(ServerVerifier::of_system).await).map_err(causes::chain)?;
    for root in roots {
        verifier.trust(root).map_err(causes::chain)?;
    }
    Ok(verifier)
}

/// Begins a client that trusts `roots` and those of the host, and follows no redirect.
pub(crate) async fn builder(roots: Vec<CertificateDer<'static>>) -> Result<reqwest::ClientBuilder, String> {
    let tls = tls_client_config(Arc::new(verifier(roots).await?), None);
    let client = resolver::http_client().tls_backend_preconfigured(tls);
    Ok(client.redirect(reqwest::redirect::Policy::none()))
}
