//! Converts the certificates of routes and their authorities.

use model::object as m;

use crate::types as w;

checked_messages! {
    c: m::Certificate, w::Certificate {
        id, meta, name, issued, spares, order, dns_value, method, failure, is_renewal_requested, made_by; unused_since: unused_since_ms
    };
    i: m::Issuers, w::Issuers { id, meta, authority, acme, generation, account, spare_accounts, failure; paused_until: paused_until_ms };
}

messages! {
    s: m::SignedChain, w::SignedChain { chain, key, directory, secret, is_trusted; expires_at: expires_at_ms, renew_at: renew_at_ms };
    o: m::AcmeOrder, w::AcmeOrder { account, url, key, challenge; since: since_ms };
    c: m::AcmeChallenge, w::AcmeChallenge { method, token, key_authorization };
    f: m::AcmeFailure, w::AcmeFailure { message, count, refusals, generation; retry_at: retry_at_ms };
    s: m::AcmeSettings, w::AcmeSettings { directory, email, roots, eab_kid, eab_key, dns_job, skips_dns_check };
    a: m::AcmeAccount, w::AcmeAccount { directory, url, email, eab_kid, key };
}

enums! {
    m::ChallengeMethod, w::ChallengeMethod { Http: Http01, TlsAlpn: TlsAlpn01, Dns: Dns01 }
}

values! {
    m::Confidential, String: |text| text.0.clone(), m::Confidential;
}
