//! Logins by OpenID Connect: which providers and bindings are valid, and which token the claims of a user earn.
//!
//! A provider is either for people or for pipelines, so the bindings of one kind never match the claims of the other.

mod claims;
pub mod providers;
mod shared_issuers;
pub mod verdict;

pub use claims::Claims;
pub use providers::{
    add_binding, check_provider, is_loopback_url, put_provider, remove_bindings, remove_providers,
};
pub use verdict::{
    confirming_session, lacks_claims, pipeline_provider, pipeline_token, provider_for_people, session_token,
    spend,
};
