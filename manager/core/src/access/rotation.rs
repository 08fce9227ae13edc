//! Gives a token a new secret. The id of a record follows from its secret, so the earlier record stays for the work that it has set up.

use std::collections::BTreeSet;
use std::time::Duration;

use model::audit::Actor;
use model::object::{Token, TokenDigest, TokenKind};
use model::{AccessId, Timestamp};

use super::lasting::needed_tokens;
use super::tokens::{
    LIFETIME, TokenOrder, issue, lifetime_of, newest_secrets, ordered_token, put, referenced, root_token,
};
use crate::admit::{Admitted, Refusal};
use crate::state::{Scratch, State};

/// Longest time for which an earlier secret still works. Lists show only the newest one.
const KEEP_OLD_MAX: Duration = Duration::from_secs(7 * 86_400);
/// Maximum number of receivers and followings in a warning. The log stores it.
const NAMED_MAX: usize = 10;

/// What an administrator asks for with `token rotate`.
#[derive(Debug, Clone, Default)]
pub struct TokenRotation {
    /// Name of the token, its id or a prefix of that.
    pub reference: String,
    /// Lifetime of the new secret; zero: that of the last one.
    pub lifetime: Duration,
    /// Longest time for which the earlier secrets still work.
    pub keep_old: Duration,
    /// The administrator.
    pub by: Actor,
    /// The present time by the clock of the log.
    pub log_time: Timestamp,
}

/// The record for the new secret, without its digest.
fn successor(state: &State, wanted: &TokenRotation, now: Timestamp) -> Result<Token, Refusal> {
    let ids = referenced(state, &wanted.reference)?;
    let created = ids
        .iter()
        .filter_map(|id| state.token(*id))
        .find(|token| token.kind == TokenKind::Created);
    let Some((id, old)) = created.and_then(|token| newest_secrets(state).remove(token.name.as_str())) else {
        return Err(Refusal::invalid(format!(
            "{:.100} is a login or an invitation, and only a token from `token create` can be rotated: log in again, or use `rswarm user invite`",
            wanted.reference
        )));
    };
    let lifetime = if wanted.lifetime.is_zero() {
        let exact = lifetime_of(state, id, wanted.log_time, now);
        Duration::from_secs((exact + Duration::from_millis(500)).as_secs()).min(LIFETIME.1)
    } else {
        wanted.lifetime
    };
    let order = TokenOrder {
        name: old.name.clone(),
        grants: old.grants.iter().map(ToString::to_string).collect(),
        lifetime,
        is_invitation: false,
        by: wanted.by.name.clone(),
    };
    ordered_token(&order, now)
}

/// Says what ends with the `earlier` records of a token, and what goes on.
fn consequences(state: &State, name: &str, earlier: &BTreeSet<AccessId>, now: Timestamp) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut records = earlier.iter().filter_map(|id| state.token(*id));
    if records.any(|token| token.parent.is_some() && token.expires_at > now) {
        warnings.push(format!(
            "the logins and Docker contexts of {name} end with the old secret: repeat `rswarm auth login` and `rswarm auth docker-context`"
        ));
    }
    if !needed_tokens(state).is_disjoint(earlier) {
        let is_own = |author: &Actor| author.token.is_some_and(|id| earlier.contains(&id));
        let receivers =
            (state.receivers().filter(|own| is_own(&own.owner))).map(|own| format!("receiver {}", own.name));
        let followings = (state
            .follows()
            .filter(|own| own.parent.is_none() && is_own(&own.owner)))
        .map(|own| format!("the following of {}", own.subject()));
        let mut named = Vec::from_iter(followings.chain(receivers));
        let more = named.len().saturating_sub(NAMED_MAX);
        named.truncate(NAMED_MAX);
        named.extend((more > 0).then(|| format!("{more} more")));
        let work = if named.is_empty() {
            "its deploys".to_owned()
        } else {
            named.join(", ")
        };
        warnings.push(format!(
            "the work of {name} goes on ({work}): if the old secret has leaked, end that too with `rswarm token rm {name}`"
        ));
    }
    warnings
}

/// Gives a token the secret with `digest`, and ends its earlier secrets and all that was made from them. The only key of the result is
/// that of the new record.
///
/// # Errors
/// [`Refusal`] if the reference means no token from `token create`, a time is wrong, or the caller would lose access at once.
pub fn rotate_token(
    state: &State,
    wanted: &TokenRotation,
    digest: TokenDigest,
    now: Timestamp,
) -> Result<Admitted, Refusal> {
    let new = Token {
        digest,
        ..successor(state, wanted, now)?
    };
    let name = &new.name;
    if wanted.keep_old > KEEP_OLD_MAX || now + wanted.keep_old >= new.expires_at {
        return Err(Refusal::invalid(format!(
            "token {name} was not rotated: --keep-old must be at most 7d, and shorter than the lifetime of the new secret"
        )));
    }
    let end = now + wanted.keep_old;
    let is_earlier = |id: &AccessId| {
        root_token(state, *id).is_some_and(|root| root.kind == TokenKind::Created && root.name == *name)
    };
    let earlier = BTreeSet::from_iter(state.tokens().map(|(id, _)| id).filter(is_earlier));
    if end == now && wanted.by.token.is_some_and(|id| earlier.contains(&id)) {
        return Err(Refusal::invalid(format!(
            "token {name} was not rotated, because you use it, and a lost answer would lock you out: add --keep-old 1h"
        )));
    }
    let (mut scratch, mut spared) = (Scratch::new(state), BTreeSet::new());
    for (id, old) in state.tokens().filter(|(id, _)| earlier.contains(id)) {
        if old.expires_at > end {
            put(
                &mut scratch,
                Token {
                    expires_at: end,
                    ..old.clone()
                },
                now,
            );
        }
        if old.expires_at.min(end) > now {
            spared.insert(id);
        }
    }
    let warnings = consequences(state, name, &earlier, now);
    let mut admitted = issue(scratch, new, &spared, now)?;
    admitted.warnings.extend(warnings);
    Ok(admitted)
}
