//! Who may use the cluster: rights, tokens, issuers, grants and policies.

use client::tokens::{self, ListedToken};
use maud::{Html as Markup, html};
use model::Timestamp;
use model::access::{Rights, Role};
use model::object::{Access, AccessEntry};
use model::policy::{NO_STACK, Policy};
use model::quota::{OTHER_STACKS, quota_flags};
use proto::control::{Identity, NewToken};

use super::actions::{ActionOrder, PageAction, quoted};
use super::parts::{self, Tone, card, command, table};
use crate::form::{FormFields, with_query};

/// Maximum number of tokens in the table. A cluster may have 20,000; the search finds the others.
const TOKENS_SHOWN_MAX: usize = 100;

fn permits(role: Role) -> &'static str {
    match role {
        Role::Read => "See lists, events and charts, without the values of variables.",
        Role::Operate => {
            "See all but the values of variables. Read logs, scale, restart, steer rollouts, roll back services."
        }
        Role::Deploy => {
            "Operate, and also deploy, remove and open terminals, within the policy of the stack."
        }
        Role::Admin => "Do everything, as root on all nodes.",
    }
}

/// Stands in place of an empty table.
fn hint(text: &str, line: &str) -> Markup {
    html! { p.muted { (text) } (command(line)) }
}

fn end(at: Timestamp, now: Timestamp) -> Markup {
    html! {
        @if at <= now { (parts::badge(Tone::Idle, "expired")) }
        @else { (parts::ahead(at, now)) }
    }
}

/// The top of the page.
pub(crate) fn head(rights: &Rights) -> Markup {
    let buttons = html! {
        @if rights.is_admin() {
            .actions { a.button href="/access/token" { "Create a token" } a.button.primary href="/access/invitation" { "Invite a person" } }
        }
    };
    parts::heading(&[], "Access", buttons)
}

/// The name and the rights of the visitor.
pub(crate) fn own(identity: &Identity, rights: &Rights, now: Timestamp) -> Markup {
    let rows = html! { @for grant in &rights.0 { tr {
        td { @match &grant.stack { Some(stack) => (parts::link("stacks", stack)), None => "all" } }
        td { (grant.role.as_str()) }
        td.wrap { (permits(grant.role)) }
    } } };
    let content = html! {
        p {
            "You are " strong { (identity.name) }
            @if identity.token_id.is_empty() { ", a user of the socket, and need no token." }
            @else { ". Your token ends " (end(Timestamp(identity.expires_at_ms), now)) "." }
        }
        (table(&["Stack", "Role", "You may"], rows))
    };
    card("Your rights", content)
}

fn token_row(listed: &ListedToken, own: &str, now: Timestamp) -> Markup {
    let ListedToken { id, token, grants } = listed;
    html! { tr {
        td.wrap {
            a href=(with_query("/audit", &[("who", &token.name)])) title="Show the audit log of this name" { (token.name) }
            @if id == own { span.muted { " (this one)" } }
        }
        td { (tokens::kind_name(token.kind)) }
        td.wrap.mono { (parts::cut(&Vec::from_iter(grants.iter().cloned()).join(", "))) }
        td { (end(token.expires_at, now)) }
        td { @match token.last_used_at { Some(at) => (parts::ago(at, now)), None => span.muted { "never" } } }
        td { (ActionOrder::new(PageAction::Revoke, id, None).link()) }
    } }
}

fn token_table(records: &[Access], own: &str, search: &str, now: Timestamp) -> Markup {
    let mut found = tokens::listed(records);
    if found.is_empty() {
        return hint(
            "Nobody has a token yet. Invite a person, or create a token for a program:",
            "rswarm token create ci --grant deploy:STACK",
        );
    }
    let (is_long, needle) = (found.len() > TOKENS_SHOWN_MAX, search.to_lowercase());
    found.retain(|listed| listed.token.name.to_lowercase().contains(&needle));
    let rows = html! { @for listed in found.iter().take(TOKENS_SHOWN_MAX) { (token_row(listed, own, now)) } };
    html! {
        @if is_long || !search.is_empty() {
            form.filters role="search" {
                label.field { "Name" input type="search" name="q" value=(search); }
                button { "Search" }
                span.muted { (found.len().min(TOKENS_SHOWN_MAX)) " of " (parts::counted(found.len(), "token")) }
            }
        }
        (table(&["Name", "Kind", "Grants", "Ends", "Last used", ""], rows))
    }
}

/// The port, the tokens, the issuers and their grants. `own` is the ID of the visitor's token, and `search` a part of a token's name.
pub(crate) fn records(records: &[Access], own: &str, search: &str, now: Timestamp) -> Markup {
    let (mut port, mut issuers, mut grants) = (None, Vec::new(), Vec::new());
    for record in records {
        match &record.entry {
            AccessEntry::Api(api) => port = Some(format!("https://{}:{}", api.host, api.port)),
            AccessEntry::Provider(provider) => issuers.push(provider),
            AccessEntry::Binding(binding) => grants.push((binding, record.id.to_string())),
            _ => {}
        }
    }
    issuers.sort_by_key(|provider| &provider.name);
    grants.sort_by_key(|(binding, _)| (&binding.provider, &binding.grant));
    let port = match port {
        Some(url) => {
            html! { p.muted { "Managers serve this console and the command line at:" } (command(&url)) }
        }
        None => hint(
            "The port is closed, so tokens and logins do not work yet. Open it under a name that leads to the managers:",
            "rswarm swarm update --api-host HOST",
        ),
    };
    let issuer_rows = html! { @for provider in &issuers { tr {
        td { (provider.name) }
        td { @if provider.client_id.is_empty() { "pipelines" } @else { "people" } }
        td.wrap.mono { (parts::cut(&provider.url)) }
    } } };
    let grant_rows = html! { @for (binding, id) in &grants { tr {
        td.mono { (binding.grant) }
        td { (binding.provider) }
        td.wrap.mono { @for (name, value) in &binding.claims { div { (parts::cut(&format!("{name}={value}"))) } } }
        td.mono.muted { (format!("{id:.12}")) }
    } } };
    let issuer_table = match issuers.is_empty() {
        true => hint(
            "With an issuer, people log in with the accounts that they have, and pipelines store no secret:",
            "rswarm issuer add NAME --url URL --client-id ID",
        ),
        false => table(&["Name", "For", "URL"], issuer_rows),
    };
    let grant_table = match grants.is_empty() {
        true => hint(
            "A grant gives a role to the users of an issuer who have certain claims:",
            "rswarm grant add operate:STACK --issuer NAME --claim groups=GROUP",
        ),
        false => table(&["Grant", "Issuer", "Claims", "ID"], grant_rows),
    };
    html! {
        (card("Port for users", port))
        (card("Tokens", token_table(records, own, search, now)))
        (card("Issuers", issuer_table))
        (card("Grants", grant_table))
    }
}

/// The exceptions of the stacks.
pub(crate) fn policies(policies: &[Policy]) -> Markup {
    let rows = html! { @for policy in policies { tr {
        td { @if policy.stack == NO_STACK { "outside of stacks" } @else if policy.stack == OTHER_STACKS { "all without a quota" } @else { (parts::link("stacks", &policy.stack)) } }
        td { @if policy.is_enforced { "everybody" } @else { "all but administrators" } @if policy.demands_own_users { div { "user namespaces for everybody" } } }
        td.wrap.mono { @for allowance in &policy.allowed { div { (parts::cut(&allowance.to_string())) } } }
        td.wrap.mono { (quota_flags(&policy.quota)) }
    } } };
    let content = match policies.is_empty() {
        true => hint(
            "None of your stacks has an exception, so only administrators can deploy ports, routes, binds or privileges. An administrator allows them:",
            "rswarm policy allow STACK --port 8080",
        ),
        false => table(&["Stack", "Holds for", "Allows", "Quota"], rows),
    };
    card("Policies", content)
}

/// The grants in the form for a new token.
pub(crate) fn grants_in(fields: &FormFields) -> impl Iterator<Item = &str> {
    fields
        .get("grants")
        .split([',', ' '])
        .filter(|grant| !grant.is_empty())
}

fn order_command(is_invitation: bool, fields: &FormFields) -> Markup {
    let verb = if is_invitation {
        "user invite"
    } else {
        "token create"
    };
    if fields.get("name").is_empty() {
        return command(&format!("rswarm {verb} NAME --grant ROLE:STACK"));
    }
    let grants = String::from_iter(grants_in(fields).map(|grant| format!(" --grant {}", quoted(grant))));
    command(&format!(
        "rswarm {verb} {}{grants} --expires {}",
        quoted(fields.get("name")),
        quoted(fields.get("expires"))
    ))
}

/// The form for a new token or invitation, with the fields of a refused one and the reason.
pub(crate) fn order(is_invitation: bool, fields: &FormFields, refusal: &str) -> Markup {
    let (name, lifetime, usual, button) = match is_invitation {
        true => ("ada", "The link works for", "24h", "Make the link"),
        false => ("ci", "The token works for", "90d", "Create the token"),
    };
    let expires = Some(fields.get("expires")).filter(|text| !text.is_empty());
    html! {
        @if !refusal.is_empty() { div role="alert" { (parts::notice(Tone::Bad, parts::sentence(refusal))) } }
        form method="post" {
            label.field { "Name, as the audit log shows it" input name="name" required autocomplete="off" placeholder=(name) value=(fields.get("name")); }
            label.field { "Grants" input.mono name="grants" required autocomplete="off" placeholder="deploy:shop, read:*" value=(fields.get("grants")); }
            .muted { (parts::facts(&Role::ALL.map(|role| (role.as_str(), html! { (permits(role)) })))) }
            label.field { (lifetime) input name="expires" required value=(expires.unwrap_or(usual)); }
            (order_command(is_invitation, fields))
            button.primary { (button) }
        }
    }
}

/// A new token or invitation, with its secret.
pub(crate) fn issued(is_invitation: bool, fields: &FormFields, new: &NewToken, now: Timestamp) -> Markup {
    let end = end(
        Timestamp(new.identity.as_ref().map_or(0, |identity| identity.expires_at_ms)),
        now,
    );
    html! {
        (parts::notice(Tone::Good, "Copy it now. The cluster cannot show it again."))
        @for warning in &new.warnings { (parts::notice(Tone::Warn, parts::sentence(warning))) }
        @if is_invitation {
            p { "Send this link to " strong { (fields.get("name")) } ". It works once, and ends " (end) "." }
            #secret { (command(&format!("{}/invitation#{}", new.url, new.token))) }
        } @else {
            p { "This is the token of " strong { (fields.get("name")) } ". It ends " (end) "." }
            #secret { (command(&new.token)) }
        }
        p.muted { "This command does the same:" }
        (order_command(is_invitation, fields))
        p { a href="/access" { "Back to Access" } }
    }
}

#[cfg(test)]
mod tests {
    use model::AccessId;
    use model::object::{Binding, Meta, Token, TokenKind};

    use super::*;

    #[test]
    fn many_tokens_are_cut_and_found_and_claims_stay_text() {
        let record = |id, entry| Access {
            id: AccessId(id),
            meta: Meta::default(),
            entry,
        };
        let token = |number| Token {
            digest: Default::default(),
            name: format!("t{number:03}"),
            kind: TokenKind::Session,
            grants: Vec::new(),
            subject: None,
            bindings: vec![AccessId(999)],
            parent: None,
            created_by: String::new(),
            expires_at: Timestamp(1),
            last_used_at: None,
            is_lapsed: false,
        };
        let mut all: Vec<_> = (0..150)
            .map(|number| record(number, AccessEntry::Token(token(number))))
            .collect();
        let (grant, claims) = (
            "read:shop".parse().unwrap(),
            [("<i>".into(), "<i>".into())].into(),
        );
        all.push(record(
            999,
            AccessEntry::Binding(Binding {
                grant,
                provider: "<i>".into(),
                claims,
            }),
        ));
        for (search, rows) in [("", TOKENS_SHOWN_MAX), ("T149", 1), ("\"><i>", 0)] {
            let html = records(&all, "", search, Timestamp(2)).into_string();
            assert_eq!(
                (html.matches("/revoke").count(), html.matches("read:shop").count()),
                (rows, rows + 1)
            );
            assert!(!html.contains("<i>"), "{html}");
        }
    }
}
