//! The tokens of a cluster, as lists show them to administrators.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::object::{Access, AccessEntry, Token, TokenKind};
use model::units::parse_duration;
use model::{InvalidValue, Timestamp};
use proto::control::ListAccessRequest;

use crate::calls::{CallError, Client};

/// A token with its id, and with the grants that it has now.
pub struct ListedToken {
    /// The whole id.
    pub id: String,
    /// The token, without its digest.
    pub token: Token,
    /// Its own grants, and those of its bindings that still exist.
    pub grants: BTreeSet<String>,
}

/// Returns the settings of the port for users, the tokens, the providers and their bindings.
pub async fn access_records<E: CallError>(client: &Client<E>) -> Result<Vec<Access>, E> {
    Ok(records_and_authors(client).await?.0)
}

/// Returns the [`access_records`], and the IDs of the tokens that have made something lasting, such as a receiver.
pub async fn records_and_authors<E: CallError>(client: &Client<E>) -> Result<(Vec<Access>, Vec<String>), E> {
    let reply = client
        .reply(client.tokens().list_access(ListAccessRequest {}).await)
        .await?;
    let records = reply.records.into_iter().map(Access::try_from);
    Ok((records.collect::<Result<_, _>>()?, reply.authors))
}

/// Returns the tokens among the records, by name.
pub fn listed(records: &[Access]) -> Vec<ListedToken> {
    let (mut tokens, mut bindings) = (Vec::new(), BTreeMap::new());
    for Access { id, entry, .. } in records {
        match entry {
            AccessEntry::Binding(binding) => drop(bindings.insert(id, &binding.grant)),
            AccessEntry::Token(token) => tokens.push((id, token)),
            _ => {}
        }
    }
    tokens.sort_by_key(|(_, token)| (&token.name, token.expires_at));
    let with_grants = |(id, token): (&model::AccessId, &Token)| {
        let bound = token.bindings.iter().filter_map(|id| bindings.get(id).copied());
        ListedToken {
            id: id.to_string(),
            grants: token
                .grants
                .iter()
                .chain(bound)
                .map(ToString::to_string)
                .collect(),
            token: token.clone(),
        }
    };
    tokens.into_iter().map(with_grants).collect()
}

/// The word for a kind of token.
pub fn kind_name(kind: TokenKind) -> &'static str {
    match kind {
        TokenKind::Created => "token",
        TokenKind::Invitation => "invitation",
        TokenKind::Session => "browser",
        TokenKind::CommandLine => "cli",
        TokenKind::Pipeline => "pipeline",
        TokenKind::Certificate => "docker",
    }
}

/// Says when something ends, such as `in 3 months`.
pub fn ends(at_ms: u64, now: Timestamp) -> String {
    match at_ms.checked_sub(now.0) {
        Some(left) => format!("in {}", crate::time::rounded_span(left / 1000)),
        None => "expired".into(),
    }
}

/// Parses the lifetime of a token: a duration, which may also be a number of days.
pub fn lifetime(text: &str) -> Result<Duration, InvalidValue> {
    let days = text.strip_suffix('d').and_then(|days| days.parse::<u32>().ok());
    let found = days.map(|days| Duration::from_secs(u64::from(days) * 86_400));
    (found
        .or_else(|| parse_duration(text).ok())
        .filter(|found| !found.is_zero()))
    .ok_or_else(|| "write a time such as 12h or 30d: every token expires".into())
}
