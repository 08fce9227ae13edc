//! Receivers, followings and open deploys outlast the login of their author. The record of that token stays for them, with a secret that has ended.

use std::collections::BTreeSet;

use model::AccessId;
use model::access::{Rights, Role};
use model::audit::Actor;
use model::notify::Receiver;
use model::object::Follow;

use super::rights::{ANCESTORS_MAX, roles};
use crate::state::State;

/// The present rights of an author; `None` if the token was revoked. A user of a socket is an administrator.
pub(crate) fn rights_of_author(state: &State, author: &Actor) -> Option<Rights> {
    author
        .token
        .map_or(Some(Rights::everywhere(Role::Admin)), |token| {
            roles(state, token).ok()
        })
}

/// The role that creates and keeps a receiver.
pub(crate) fn role_for(receiver: &Receiver) -> Role {
    if receiver.stack.is_some() {
        Role::Deploy
    } else {
        Role::Admin
    }
}

/// The rights of a receiver; `None` if its author lacks the role for it.
pub(crate) fn of_receiver(state: &State, receiver: &Receiver) -> Option<Rights> {
    rights_of_author(state, &receiver.owner)
        .filter(|rights| rights.has(role_for(receiver), receiver.stack.as_deref()))
}

/// The rights of a following; `None` if its author lacks the role for it.
pub fn of_following(state: &State, follow: &Follow) -> Option<Rights> {
    rights_of_author(state, &follow.owner).filter(|rights| rights.has(Role::Deploy, follow.stack.as_deref()))
}

/// The tokens of all authors, and those from which they were made.
pub fn needed_tokens(state: &State) -> BTreeSet<AccessId> {
    // A following whose change fails returns to its earlier author.
    let followings = (state.follows()).chain(state.follows().filter_map(|own| own.earlier.as_deref()));
    let authors = (state.receivers().map(|own| &own.owner)).chain(followings.map(|own| &own.owner));
    let line = |author: &Actor| {
        std::iter::successors(author.token, |id| state.token(*id)?.parent).take(1 + ANCESTORS_MAX)
    };
    let deploys = state.stacks().flat_map(|stack| &stack.results);
    let deployers = deploys.filter_map(|record| {
        record
            .author
            .as_ref()
            .filter(|_| record.is_open() || (record.may_go_back && record.is_failed_atomic()))
    });
    authors.chain(deployers).flat_map(line).collect()
}

/// One warning for each receiver and following that a change of tokens or grants ends.
pub(super) fn endings(before: &State, after: &State) -> Vec<String> {
    let receivers = (before.receivers())
        .filter(|own| of_receiver(before, own).is_some() && of_receiver(after, own).is_none())
        .map(|own| {
            format!(
                "receiver {} of {} gets no more notifications: `rswarm notify create --replace` gives it your rights",
                own.name, own.owner.name
            )
        });
    let followings = (before.follows())
        .filter(|own| of_following(before, own).is_some() && of_following(after, own).is_none())
        .map(|own| {
            format!(
                "{} gets no more deploys, because it follows with the rights of {}: see `{}`",
                own.subject(),
                own.owner.name,
                own.command("inspect")
            )
        });
    receivers.chain(followings).collect()
}
