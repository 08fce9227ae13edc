//! Makes and ends tokens and invitations. The caller makes the secret of a token, and fills in its digest.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::access::{Grant, Rights};
use model::object::{Access, AccessEntry, Key, Meta, Object, Token, TokenDigest, TokenKind};
use model::{AccessId, Timestamp};

use super::lasting::{endings, needed_tokens};
use super::rights::{ANCESTORS_MAX, find, living, rights};
use crate::admit::{Admitted, Refusal, RefusalKind};
use crate::state::{Scratch, State};

const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);
/// Default and longest lifetime of a token from `token create`. Every token has an end, so that a forgotten one stops working.
pub(super) const LIFETIME: (Duration, Duration) = (DAY.saturating_mul(90), DAY.saturating_mul(3650));
/// Default and longest time for which the link of an invitation works. It lies in a chat or a mailbox meanwhile.
const LINK_LIFETIME: (Duration, Duration) = (DAY, DAY.saturating_mul(7));
/// Lifetime of the token that an invitation gives. Its holder has no other way to log in, so it is longer than that of a session.
pub const INVITED_LIFETIME: Duration = DAY.saturating_mul(30);
/// Lifetime of the token of a command line whose user has logged in at a provider: a working day.
const COMMAND_LINE_LIFETIME: Duration = HOUR.saturating_mul(12);
/// Time for which an ended token from `token create` is kept, so that its refusal and `token ls` name the cause.
pub(crate) const KEPT_AFTER_END: Duration = DAY.saturating_mul(7);
/// Shortest time between two writes of the last use of a token.
const USE_EVERY: Duration = HOUR;
/// Maximum number of tokens. Each manager keeps them in memory, and each login reads all.
pub const TOKENS_MAX: usize = 20_000;
/// Maximum number of tokens that logins of one holder keep, so that nobody uses up [`TOKENS_MAX`]. The next login ends the oldest.
pub const PER_HOLDER_MAX: usize = 200;
/// Maximum number of ended tokens that one request removes. It keeps the entry of the log small.
const REMOVED_MAX: usize = 256;
/// Maximum number of grants of a token. Each call reads all.
const GRANTS_MAX: usize = 100;
/// Maximum length of a name from `token create` or `user invite`.
const NAME_MAX: usize = 64;

/// What an administrator asks for with `token create` or `user invite`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TokenOrder {
    /// Name of the holder.
    pub name: String,
    /// The roles, each as the text of a [`Grant`].
    pub grants: Vec<String>,
    /// Lifetime of the token or of the link; zero: the default.
    pub lifetime: Duration,
    /// Whether an invitation is wanted.
    pub is_invitation: bool,
    /// Name of the administrator.
    pub by: String,
}

/// Checks an order, and returns the draft of its token for [`issue_token`].
///
/// # Errors
/// [`RefusalKind::Invalid`] for a wrong name, grant or lifetime.
pub fn ordered_token(order: &TokenOrder, now: Timestamp) -> Result<Token, Refusal> {
    let name = &order.name;
    // Names with a colon are those of providers' users.
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.@+".contains(c);
    if name.len() > NAME_MAX
        || !name.starts_with(|c: char| c.is_ascii_alphanumeric())
        || !name.chars().all(is_plain)
    {
        return Err(Refusal::invalid(format!(
            "{:?} cannot be the name of a token: use up to {NAME_MAX} letters, digits and `-_.@+`, with a letter or digit first",
            name.chars().take(NAME_MAX).collect::<String>()
        )));
    }
    if !(1..=GRANTS_MAX).contains(&order.grants.len()) {
        return Err(Refusal::invalid(format!(
            "the token of {name} needs 1 to {GRANTS_MAX} grants: give one such as --grant deploy:shop"
        )));
    }
    let grants: Result<BTreeSet<Grant>, _> = order.grants.iter().map(|text| text.parse()).collect();
    let grants = grants.map_err(|error| Refusal::invalid(format!("the token of {name}: {error}")))?;
    let (kind, what, (default, longest)) = match order.is_invitation {
        true => (TokenKind::Invitation, "an invitation", LINK_LIFETIME),
        false => (TokenKind::Created, "a token", LIFETIME),
    };
    let lifetime = if order.lifetime.is_zero() {
        default
    } else {
        order.lifetime
    };
    if !(Duration::from_secs(1)..=longest).contains(&lifetime) {
        let days = longest.as_secs() / DAY.as_secs();
        return Err(Refusal::invalid(format!(
            "the lifetime of {what} must be between 1s and {days}d"
        )));
    }
    Ok(Token {
        digest: TokenDigest::default(),
        name: name.clone(),
        kind,
        grants: grants.into_iter().collect(),
        subject: None,
        bindings: Vec::new(),
        parent: None,
        created_by: order.by.clone(),
        expires_at: now + lifetime,
        last_used_at: None,
        is_lapsed: false,
    })
}

/// The draft of a token that has the holder and the rights of the token `from`, and ends with it.
fn child(state: &State, from: AccessId, kind: TokenKind, now: Timestamp) -> Result<Token, Refusal> {
    rights(state, from, now)?;
    let parent = living(state, from, now)?;
    Ok(Token {
        digest: TokenDigest::default(),
        kind,
        parent: Some(from),
        created_by: parent.name.clone(),
        last_used_at: None,
        ..parent.clone()
    })
}

/// The draft of the token for a certificate of Docker's command line. It ends with the token `from`.
///
/// # Errors
/// As for [`rights`].
pub fn certificate_token(state: &State, from: AccessId, now: Timestamp) -> Result<Token, Refusal> {
    child(state, from, TokenKind::Certificate, now)
}

/// The draft of the token for a command line whose login the holder of the token `from` has confirmed.
///
/// The token of a browser session gives a token of its own, which stays when the browser logs out. It cannot confirm further such
/// tokens, so nobody extends an access without the provider. Each other token gives one that ends with it.
///
/// # Errors
/// As for [`rights`].
pub fn command_line_token(state: &State, from: AccessId, now: Timestamp) -> Result<Token, Refusal> {
    let mut token = child(state, from, TokenKind::CommandLine, now)?;
    let session = living(state, from, now)?;
    if session.kind == TokenKind::Session {
        token.parent = session.parent;
        if session.subject.is_some() {
            token.expires_at = now + COMMAND_LINE_LIFETIME;
        }
    }
    Ok(token)
}

/// The token from which this one descends, or else itself.
pub(super) fn root_token(state: &State, id: AccessId) -> Option<&Token> {
    let line = std::iter::successors(state.token(id), |token| state.token(token.parent?));
    line.take(1 + ANCESTORS_MAX).last()
}

/// The name of a token from `token create`. All such records with one name are one token, with one record for each secret.
fn created_name(state: &State, id: AccessId) -> Option<&str> {
    let token = state.token(id)?;
    (token.kind == TokenKind::Created).then_some(token.name.as_str())
}

/// Whether two authors have the same token, perhaps before and after a rotation.
pub fn is_same_token(state: &State, one: Option<AccessId>, other: Option<AccessId>) -> bool {
    let name = |id: Option<AccessId>| created_name(state, id?);
    one == other || (name(one).is_some() && name(one) == name(other))
}

/// The record with the newest secret of each token from `token create`, by name. That secret always ends last.
pub fn newest_secrets(state: &State) -> BTreeMap<&str, (AccessId, &Token)> {
    let mut newest = BTreeMap::new();
    for (id, token) in state
        .tokens()
        .filter(|(_, token)| token.kind == TokenKind::Created)
    {
        let known = newest.entry(token.name.as_str()).or_insert((id, token));
        if token.expires_at > known.1.expires_at {
            *known = (id, token);
        }
    }
    newest
}

/// The time from the creation of a token to its end. The first is by the clock of the log, which can be far from the wall clock.
pub(crate) fn lifetime_of(state: &State, id: AccessId, log_time: Timestamp, now: Timestamp) -> Duration {
    let found = state.access(id).zip(state.token(id));
    found.map_or(Duration::ZERO, |(record, token)| {
        (token.expires_at + log_time.since(record.meta.created_at)).since(now)
    })
}

pub(super) fn put(scratch: &mut Scratch, token: Token, created_at: Timestamp) -> Key {
    let id = token.digest.id();
    let new = Meta {
        version: 0,
        created_at,
        updated_at: created_at,
    };
    let meta = scratch.access(id).map_or(new, |known| known.meta);
    let entry = AccessEntry::Token(token);
    scratch.put(Object::Access(Arc::new(Access { id, meta, entry })));
    Key::Access(id)
}

/// Removes tokens, and all that were made from them.
fn remove(scratch: &mut Scratch, mut ids: BTreeSet<AccessId>) {
    while !ids.is_empty() {
        ids.iter().for_each(|id| scratch.delete(Key::Access(*id)));
        let is_orphan = |token: &Token| token.parent.is_some_and(|parent| ids.contains(&parent));
        let orphans = scratch.tokens().filter(|(_, token)| is_orphan(token));
        ids = orphans.map(|(id, _)| id).collect();
    }
}

fn admitted(scratch: Scratch, keys: Vec<Key>) -> Admitted {
    Admitted {
        txn: scratch.into_txn(),
        keys,
        ..Admitted::default()
    }
}

/// As [`admitted`], with a warning for each receiver and following that the change ends.
pub(super) fn with_endings(before: &State, scratch: Scratch, keys: Vec<Key>) -> Admitted {
    Admitted {
        warnings: endings(before, &scratch),
        ..admitted(scratch, keys)
    }
}

/// Ends the secrets of tokens, and of all that were made from them. The records that receivers and followings need stay.
fn retire(scratch: &mut Scratch, ids: BTreeSet<AccessId>, now: Timestamp) {
    if ids.is_empty() {
        return;
    }
    let needed = needed_tokens(scratch);
    for id in ids.intersection(&needed) {
        if let Some(token) = scratch.token(*id).filter(|token| token.expires_at > now).cloned() {
            put(
                scratch,
                Token {
                    expires_at: now,
                    ..token
                },
                now,
            );
        }
    }
    remove(scratch, &ids - &needed);
}

fn has_same_holder(old: &Token, new: &Token) -> bool {
    old.subject == new.subject && (new.subject.is_some() || old.name == new.name)
}

/// Takes from the ended tokens of a holder the roles that the newest one lacks. So a receiver or following ends with its author's role.
/// A login at a provider also counts as their use, because its own token is soon removed.
fn narrow_ended(scratch: &mut Scratch, new: &Token, now: Timestamp) {
    let rights = Rights(new.grants.clone());
    for id in needed_tokens(scratch) {
        let Some(old) = scratch
            .token(id)
            .filter(|old| has_same_holder(old, new) && living(scratch, id, now).is_err())
        else {
            continue;
        };
        let mut narrowed = old.clone();
        narrowed
            .grants
            .retain(|grant| rights.has(grant.role, grant.stack.as_deref()));
        narrowed.bindings.retain(|binding| new.bindings.contains(binding));
        if new.subject.is_some() && is_use_news(old, now) {
            narrowed.last_used_at = Some(now);
        }
        if narrowed != *old {
            put(scratch, narrowed, now);
        }
    }
}

/// The tokens that make way for a new one: those that have ended, and those that it replaces. Those of `spared` may share its name.
fn displaced(
    state: &State,
    new: &Token,
    spared: &BTreeSet<AccessId>,
    now: Timestamp,
) -> Result<BTreeSet<AccessId>, Refusal> {
    let is_ordered = |token: &Token| matches!(token.kind, TokenKind::Created | TokenKind::Invitation);
    let (mut gone, mut own, needed) = (BTreeSet::new(), Vec::new(), needed_tokens(state));
    for (id, old) in state
        .tokens()
        .filter(|(id, old)| old.expires_at > now || !needed.contains(id))
    {
        let kept = if old.kind == TokenKind::Created {
            KEPT_AFTER_END
        } else {
            HOUR
        };
        if old.expires_at + kept <= now && gone.len() < REMOVED_MAX {
            gone.insert(id);
        } else if !is_ordered(new) {
            if has_same_holder(old, new) && !is_ordered(old) && new.parent != Some(id) {
                own.push((old.expires_at, id));
            }
        } else if old.name == new.name && !spared.contains(&id) {
            // The audit log tells holders apart by name. So only a person has several tokens: one for each invitation.
            let is_shared = new.kind == TokenKind::Created || old.kind == TokenKind::Created;
            if is_shared && old.expires_at > now {
                let name = &new.name;
                let message = format!(
                    "the name {name} is taken by another token: choose a different name, or first run `rswarm token rm {name}`"
                );
                return Err(Refusal::new(RefusalKind::AlreadyExists, message));
            }
            gone.extend((is_shared || old.kind == TokenKind::Invitation).then_some(id));
        }
    }
    own.sort_unstable();
    let excess = (own.len() + 1).saturating_sub(PER_HOLDER_MAX);
    gone.extend(own.iter().take(excess).map(|(_, id)| *id));
    Ok(gone)
}

pub(super) fn issue(
    mut scratch: Scratch,
    token: Token,
    spared: &BTreeSet<AccessId>,
    now: Timestamp,
) -> Result<Admitted, Refusal> {
    if token.kind == TokenKind::Invitation && scratch.api().is_none() {
        let message = "an invitation is a link to the port for users: first open it with `rswarm swarm update --api-host HOST`";
        return Err(Refusal::new(RefusalKind::InUse, message));
    }
    if scratch.access(token.digest.id()).is_some() {
        let message = "this key has a certificate already: make a new key";
        return Err(Refusal::new(RefusalKind::AlreadyExists, message));
    }
    let gone = displaced(&scratch, &token, spared, now)?;
    let before = State::clone(&scratch);
    retire(&mut scratch, gone, now);
    // Workflows with one subject may match different bindings.
    if token.parent.is_none() && token.kind != TokenKind::Pipeline {
        narrow_ended(&mut scratch, &token, now);
    }
    if scratch.token_count() >= TOKENS_MAX {
        let message = format!(
            "the cluster has {TOKENS_MAX} tokens, which is the maximum: wait until some end, or remove some with `rswarm token rm`"
        );
        return Err(Refusal::new(RefusalKind::InUse, message));
    }
    let id = token.digest.id();
    let key = put(&mut scratch, token, now);
    living(&scratch, id, now)?;
    Ok(with_endings(&before, scratch, vec![key]))
}

/// Stores a token, and removes some that have ended. The only key of the result is that of the token.
///
/// # Errors
/// [`Refusal`] if the name is taken, the parent has ended, or there are too many tokens.
pub fn issue_token(state: &State, token: Token, now: Timestamp) -> Result<Admitted, Refusal> {
    let is_ordered = matches!(token.kind, TokenKind::Created | TokenKind::Invitation);
    let ordered = token.grants.iter().filter(|_| is_ordered);
    let unknown = Vec::from_iter(ordered.filter_map(|grant| unknown_stack(state, grant)));
    let mut admitted = issue(Scratch::new(state), token, &BTreeSet::new(), now)?;
    admitted.warnings.extend(unknown);
    Ok(admitted)
}

/// The warning for a grant whose stack has no objects, policy, repository or children. It is no error: a first deploy needs such a grant.
pub(super) fn unknown_stack(state: &State, grant: &Grant) -> Option<String> {
    let name = grant.stack.as_deref()?;
    let is_known = state.policy(name).is_some()
        || state.follow(false, name).is_some()
        || state.is_parent(name)
        || state.has_stack(name);
    (!is_known).then(|| format!("there is no stack {name} yet: check the name, or the grant {grant} holds for whichever stack gets it"))
}

/// Exchanges an invitation for a token of the kind `kind` with the digest `digest`. The invitation ends in the same transaction.
///
/// # Errors
/// [`RefusalKind::Denied`] if the invitation is used, revoked or too old; otherwise as for [`issue_token`].
pub fn accept_invitation(
    state: &State,
    invitation: &TokenDigest,
    (kind, digest): (TokenKind, TokenDigest),
    now: Timestamp,
) -> Result<Admitted, Refusal> {
    let found = find(state, invitation).and_then(|id| living(state, id, now).ok());
    let Some(invited) = found.filter(|token| token.kind == TokenKind::Invitation) else {
        return Err(Refusal::new(
            RefusalKind::Denied,
            "E_INVITATION: this invitation was used already, was revoked, or is too old: ask an administrator for a new one",
        ));
    };
    let token = Token {
        digest,
        kind,
        expires_at: now + INVITED_LIFETIME,
        ..invited.clone()
    };
    let mut scratch = Scratch::new(state);
    scratch.delete(Key::Access(invitation.id()));
    issue(scratch, token, &BTreeSet::new(), now)
}

/// Gives a token another secret, because the answer with the first one was lost. The cluster cannot repeat a secret.
///
/// # Errors
/// [`RefusalKind::Conflict`] if the token has ended or was used, so that somebody has the first answer.
pub fn replace_secret(
    state: &State,
    id: AccessId,
    digest: TokenDigest,
    now: Timestamp,
) -> Result<Admitted, Refusal> {
    let Some(old) = living(state, id, now)
        .ok()
        .filter(|old| old.last_used_at.is_none())
    else {
        let message =
            "this request has made a token already, and its text cannot be shown again: make a new request";
        return Err(Refusal::new(RefusalKind::Conflict, message));
    };
    let mut scratch = Scratch::new(state);
    remove(&mut scratch, [id].into());
    let key = put(
        &mut scratch,
        Token {
            digest,
            ..old.clone()
        },
        now,
    );
    Ok(admitted(scratch, vec![key]))
}

/// Ends the token of a login, and all that were made from it. A token from `token create` stays: others may use it too.
pub fn log_out(state: &State, id: AccessId, now: Timestamp) -> Admitted {
    let mut scratch = Scratch::new(state);
    let login = state.token(id).filter(|token| token.kind != TokenKind::Created);
    retire(&mut scratch, login.map(|_| id).into_iter().collect(), now);
    admitted(scratch, vec![Key::Access(id)])
}

/// The records that a reference means: all of the holder with that name, or else the one with that id or prefix.
pub(super) fn referenced(state: &State, reference: &str) -> Result<Vec<AccessId>, Refusal> {
    let named = state.tokens().filter(|(_, token)| token.name == reference);
    let mut found: Vec<AccessId> = named.map(|(id, _)| id).collect();
    if found.is_empty() && !reference.is_empty() {
        let all = state.tokens().map(|(id, _)| id);
        found.extend(all.filter(|id| id.to_string().starts_with(reference)));
        if found.len() > 1 {
            return Err(Refusal::invalid(format!(
                "the IDs of {} tokens begin with {reference}: give more of the ID",
                found.len()
            )));
        }
    }
    if found.is_empty() {
        let message = format!("token {reference:.100} not found: `rswarm token ls` shows all");
        return Err(Refusal::new(RefusalKind::NotFound, message));
    }
    Ok(found)
}

/// Ends tokens, and all that were made from them. A name means all tokens of that holder; an id or its prefix means one token with all its secrets.
///
/// # Errors
/// [`Refusal`] if a reference matches no token, or if a prefix matches several. Then no token ends.
pub fn revoke_tokens(state: &State, references: &[String]) -> Result<Admitted, Refusal> {
    let mut ids = BTreeSet::new();
    for reference in references.iter().collect::<BTreeSet<_>>() {
        ids.extend(referenced(state, reference)?);
    }
    let names = BTreeSet::from_iter(ids.iter().filter_map(|id| created_name(state, *id)));
    let all = state.tokens().map(|(id, _)| id);
    ids.extend(all.filter(|id| created_name(state, *id).is_some_and(|name| names.contains(name))));
    let keys = ids.iter().copied().map(Key::Access).collect();
    let mut scratch = Scratch::new(state);
    remove(&mut scratch, ids);
    Ok(with_endings(state, scratch, keys))
}

/// Whether a use of a token at `now` must be written to the log.
pub fn is_use_news(token: &Token, now: Timestamp) -> bool {
    token.last_used_at.is_none_or(|at| now.since(at) >= USE_EVERY)
}

/// Records that tokens were used at `now`, for each token at most once an hour.
pub fn note_uses(state: &State, ids: &[AccessId], now: Timestamp) -> Admitted {
    let mut scratch = Scratch::new(state);
    for token in ids.iter().filter_map(|id| state.token(*id)) {
        if is_use_news(token, now) {
            let last_used_at = Some(now);
            put(
                &mut scratch,
                Token {
                    last_used_at,
                    ..token.clone()
                },
                now,
            );
        }
    }
    admitted(scratch, Vec::new())
}
