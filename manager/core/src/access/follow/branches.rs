//! Keeps a stack, with a following of its own, for each branch that matches the pattern of a parent.

use std::collections::{BTreeMap, BTreeSet};

use model::object::{AccessEntry, Follow, FollowedRepository, Key, Transient, TransientLife};

use super::put;
use crate::access::transients::{self, CHILDREN_MAX};
use crate::admit::{Admitted, Refusal};
use crate::state::{Scratch, State, follow_id};

/// Maximum number of branches without a stack that the record of a parent names.
const SKIPPED_MAX: usize = 20;
/// Maximum length of a pattern and of the name of a branch, in bytes.
const BRANCH_MAX: usize = 255;
/// The pause of a child that ends with the pause of its parent.
const WITH_PARENT: &str = "with its parent";

/// The children of a parent that live as long as their branches, by these.
fn living<'a>(state: &'a State, parent: &'a str) -> BTreeMap<&'a str, &'a Transient> {
    let all = state.children(parent).filter(|own| own.ending.is_none());
    all.filter_map(|own| Some((own.branch()?, own))).collect()
}

fn is_branch_name(text: &str) -> bool {
    (1..=BRANCH_MAX).contains(&text.len()) && !text.contains(|c: char| c.is_whitespace() || c.is_control())
}

/// Checks what a `stack follow` means for parents and children.
pub(super) fn check_order(state: &State, name: &str, new: &FollowedRepository) -> Result<(), Refusal> {
    let (pattern, has_pattern) = (&new.branches, !new.branches.is_empty());
    let old = state.follow(false, name).and_then(|old| old.repository.as_ref());
    let is_moved = old.is_some_and(|old| (&old.url, &old.branches) != (&new.url, pattern));
    let why = if state.transient(name).is_some() {
        format!(
            "it ends by itself: change the following of its parent, or choose another name. `rswarm stack rm --purge {name}` deletes its data, and a branch then starts afresh"
        )
    } else if is_moved && !living(state, name).is_empty() {
        format!(
            "another URL or pattern could delete the stacks of its branches with their data: first end them with `rswarm stack unfollow --purge {name}`"
        )
    } else if !has_pattern && state.children(name).next().is_some() {
        "it is the parent of other stacks, so it can have no service: add --branches, or choose another name"
            .to_owned()
    } else if !has_pattern && new.max_branches > 0 {
        "--max-branches needs --branches".to_owned()
    } else if !has_pattern {
        return Ok(());
    } else if pattern.matches('*').count() != 1 || !is_branch_name(pattern) {
        "--branches needs a pattern with one star, such as 'try/*'".to_owned()
    } else if !new.reference.is_empty() {
        "--branches chooses the branches: remove the name after # from the URL".to_owned()
    } else if new.max_branches > CHILDREN_MAX {
        format!("--max-branches can be at most {CHILDREN_MAX}")
    } else {
        return transients::check_parent(state, name);
    };
    Err(Refusal::invalid(format!(
        "stack {name} cannot follow this repository: {why}"
    )))
}

/// Makes the children match the complete list of a server. The caller writes `parent`. If a user has asked for the poll, the children poll too.
pub(super) fn reconcile(
    state: &State,
    parent: &mut Follow,
    all: &BTreeSet<String>,
    is_asked: bool,
) -> Admitted {
    let (name, repository) = (parent.name.clone(), parent.repository.clone().unwrap_or_default());
    let Some((start, end)) = repository.branches.split_once('*') else {
        return Admitted::default();
    };
    let (mut scratch, known) = (Scratch::new(state), living(state, &name));
    for (branch, own) in &known {
        if all.contains(*branch) {
            put_child(&mut scratch, parent, own, is_asked);
        } else {
            scratch.put(state.ending_record(own));
            scratch.delete(Key::Access(follow_id(false, &own.name)));
        }
    }
    parent.skipped.clear();
    for branch in all.iter().filter(|branch| !known.contains_key(branch.as_str())) {
        let Some(part) = branch.strip_prefix(start).and_then(|rest| rest.strip_suffix(end)) else {
            continue;
        };
        let born = if is_branch_name(branch) {
            let life = TransientLife::Branch(branch.clone());
            transients::born(&scratch, &transients::child_name(&name, part), Some(&name), life)
        } else {
            Err(Refusal::invalid(format!(
                "the name of the branch has white space, or more than {BRANCH_MAX} bytes: rename it"
            )))
        };
        match born {
            Ok(own) => {
                put_child(&mut scratch, parent, &own, true);
                scratch.put(state.transient_record(own));
            }
            Err(why) if parent.skipped.len() < SKIPPED_MAX => {
                let shown = branch.chars().filter(|c| !c.is_control()).take(BRANCH_MAX);
                parent.skipped.insert(shown.collect(), why.to_string());
            }
            Err(_) if transients::check_room(&scratch, Some(&name)).is_err() => break,
            Err(_) => {}
        }
    }
    Admitted::new(scratch, Vec::new())
}

/// Gives a child the settings of its parent, which the list has just proven.
fn put_child(scratch: &mut Scratch, parent: &Follow, own: &Transient, is_asked: bool) {
    let repository = parent.repository.clone().map(|shared| FollowedRepository {
        // The short name could mean a tag or a commit.
        reference: format!("refs/heads/{}", own.branch().unwrap_or_default()),
        branches: String::new(),
        max_branches: 0,
        webhook_secret: String::new(),
        allow_force_push: true,
        prune: true,
        take_over: false,
        ..shared
    });
    let mut child = scratch.follow(false, &own.name).cloned().unwrap_or_default();
    let has_new_options = child.repository != repository;
    if has_new_options {
        child.deployed.clear();
        child.specs.clear();
    }
    if (is_asked || has_new_options) && child.paused.is_empty() {
        child.asked += 1;
    }
    let child = Follow {
        name: own.name.clone(),
        stack: Some(own.name.clone()),
        parent: own.parent.clone(),
        birth: own.birth,
        repository,
        interval: parent.interval,
        owner: parent.owner.clone(),
        host_keys: parent.host_keys.clone(),
        ..child
    };
    let record = scratch.access_with(follow_id(false, &own.name), AccessEntry::Follow(Box::new(child)));
    scratch.put(record);
}

/// Pauses the children of a paused parent, and resumes those of another one. A child keeps a pause of its own.
pub(super) fn share_pause(state: &State, admitted: &mut Admitted, parent: &Follow) {
    let (from, to) = if parent.paused.is_empty() {
        (WITH_PARENT, "")
    } else {
        ("", WITH_PARENT)
    };
    for child in state.follows().filter(|_| parent.has_branches()) {
        if child.parent.as_ref() == Some(&parent.name) && child.paused == from {
            put(
                state,
                admitted,
                Follow {
                    paused: to.to_owned(),
                    ..child.clone()
                },
            );
        }
    }
}

/// Adds to the end of a following that of its branches' stacks. Only `purge` deletes data.
pub(super) fn end(
    state: &State,
    admitted: &mut Admitted,
    follow: &Follow,
    purge: bool,
) -> Result<(), Refusal> {
    let (name, children) = (&follow.name, living(state, &follow.name));
    if follow.parent.is_some() {
        return Err(Refusal::invalid(format!(
            "stack {name} follows for as long as its branch exists: delete the branch, or run `{}`",
            follow.command("pause")
        )));
    }
    if purge && !follow.has_branches() {
        return Err(Refusal::invalid(format!(
            "stack {name} follows no pattern of branches: leave out --purge"
        )));
    }
    if !purge && !children.is_empty() {
        return Err(Refusal::not_now(format!(
            "the branches of {name} still have stacks: `rswarm stack unfollow --purge {name}` deletes them with their data, and `{}` keeps them",
            follow.command("pause")
        )));
    }
    for own in children.into_values() {
        transients::add_record(state, admitted, state.ending_record(own));
    }
    Ok(())
}
