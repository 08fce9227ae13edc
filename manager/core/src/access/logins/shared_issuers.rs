//! The issuers at which anybody can get an account, and the claims that tell their customers apart.

use model::object::IdProvider;

/// For each host: the claims of pipelines, and those of people, that nobody can take over. Names are not among them,
/// because a name becomes free when its owner renames or deletes the account.
const SHARED: [(&str, &[&str], &[&str]); 5] = [
    (
        "token.actions.githubusercontent.com",
        &["repository_id", "repository_owner_id"],
        &["sub"],
    ),
    ("gitlab.com", &["project_id", "namespace_id"], &["sub", "email"]),
    ("accounts.google.com", &["sub"], &["sub", "email", "hd"]),
    (
        "agent.buildkite.com",
        &["pipeline_id", "organization_id"],
        &["sub"],
    ),
    (
        "app.terraform.io",
        &["terraform_workspace_id", "terraform_organization_id"],
        &["sub"],
    ),
];

/// The claims of which a binding for this provider needs one, the narrowest first; empty: the provider is not shared.
pub(super) fn identifying_claims(provider: &IdProvider) -> &'static [&'static str] {
    let host = provider.url.trim_start_matches("https://").trim_end_matches('/');
    match SHARED
        .iter()
        .find(|(shared, ..)| shared.eq_ignore_ascii_case(host))
    {
        Some((_, of_pipelines, _)) if provider.client_id.is_empty() => of_pipelines,
        Some((_, _, of_people)) => of_people,
        None => &[],
    }
}
