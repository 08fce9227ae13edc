//! Decides how long the managers keep the state from before the conversion.

use std::time::Duration;

use model::Timestamp;
use model::object::{AccessEntry, NodeRole, Object, Security, Token};

use crate::txn::Change;

/// Longest time for which a manager keeps the state from before the conversion.
pub const WAY_BACK_TIME: Duration = Duration::from_secs(14 * 24 * 3600);

/// Whether a return to the state before `change` could let someone in, or start a service on outdated data.
pub fn ends_way_back(change: &Change, now: Timestamp) -> bool {
    let after = change.after.as_ref();
    match &change.before {
        Some(Object::Cluster(old)) => {
            !matches!(after, Some(Object::Cluster(new)) if keeps_keys(&old.security, &new.security))
        }
        Some(Object::Node(old)) => {
            let is_demoted = |role| old.spec.role == NodeRole::Manager && role != NodeRole::Manager;
            !matches!(after, Some(Object::Node(new)) if !is_demoted(new.spec.role))
        }
        Some(Object::Volume(old)) => {
            let stays =
                matches!(after, Some(Object::Volume(new)) if (old.home, old.epoch) == (new.home, new.epoch));
            old.home.is_some() && !stays
        }
        Some(Object::Access(old)) => {
            let new = if let Some(Object::Access(new)) = after {
                Some(&new.entry)
            } else {
                None
            };
            revokes(&old.entry, new, now)
        }
        Some(_) | None => false,
    }
}

/// Whether `new` has the keys and all join tokens of `old`.
fn keeps_keys(old: &Security, new: &Security) -> bool {
    let with_old_tokens = Security {
        tokens: old.tokens.clone(),
        last_token: old.last_token,
        certificate_expiry: old.certificate_expiry,
        ..new.clone()
    };
    *old == with_old_tokens && old.tokens.iter().all(|token| new.tokens.contains(token))
}

fn revokes(old: &AccessEntry, new: Option<&AccessEntry>, now: Timestamp) -> bool {
    match old {
        AccessEntry::Token(old) => {
            let unused = |token: &Token| Token {
                last_used_at: None,
                ..token.clone()
            };
            let stays = matches!(new, Some(AccessEntry::Token(new)) if unused(old) == unused(new));
            !stays && now < old.expires_at
        }
        AccessEntry::Api(_) | AccessEntry::Provider(_) | AccessEntry::Binding(_) | AccessEntry::Policy(_) => {
            new != Some(old)
        }
        AccessEntry::Problem(_)
        | AccessEntry::Spent(_)
        | AccessEntry::Receiver(_)
        | AccessEntry::Silence(_)
        | AccessEntry::Follow(_)
        | AccessEntry::Transient(_)
        | AccessEntry::AgeSeed(_) => false,
    }
}
