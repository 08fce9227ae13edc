//! Decides who creates, sees and removes receivers. A receiver lends the rights of a user, so it is a record about access.

use std::sync::Arc;

use model::Timestamp;
use model::access::Rights;
use model::notify::{NoticeOutbox, Receiver, ReceiverFormat};
use model::object::{Access, AccessEntry, Key, Object};
use model::spec::check_name;

use crate::access::Sight;
use crate::access::lasting::{self, role_for};
use crate::admit::{Admitted, Refusal, RefusalKind};
use crate::state::{State, receiver_id};
use crate::txn::Action;

/// Maximum number of receivers of one stack, or of the cluster itself.
const SCOPE_RECEIVERS_MAX: usize = 10;
/// Maximum number of receivers of all stacks. The leader plans for each of them every second.
const STACK_RECEIVERS_MAX: usize = 200;
/// Maximum size of the settings, in bytes. Each message writes the whole record.
const SETTINGS_MAX: usize = 16 << 10;
/// Maximum number of recipients of a mail. Larger groups have a mailing list.
const RECIPIENTS_MAX: usize = 20;

const IN_DRILL: &str = "this cluster was restored and the original may still run, so it calls no receiver: if this is no drill, run `rswarm swarm update --successor`";

/// Adds a receiver to a decision, unless it is unchanged.
pub fn put(state: &State, admitted: &mut Admitted, receiver: Receiver) {
    if state.receiver(&receiver.name) == Some(&receiver) {
        return;
    }
    let id = receiver_id(&receiver.name);
    let meta = state.access(id).map(|old| old.meta).unwrap_or_default();
    let entry = AccessEntry::Receiver(Box::new(receiver));
    admitted.txn.expect.push((Key::Access(id), meta.version));
    admitted
        .txn
        .actions
        .push(Action::Put(Object::Access(Arc::new(Access { id, meta, entry }))));
}

/// The rights with which a receiver is called now. A drill has none: its heartbeat would hide the loss of the original.
pub(super) fn rights_of(state: &State, receiver: &Receiver) -> Result<Rights, Refusal> {
    if state.is_drill() {
        return Err(Refusal::not_now(IN_DRILL.into()));
    }
    lasting::of_receiver(state, receiver).ok_or_else(|| {
        Refusal::not_now(format!(
            "the token of {}, whose rights the receiver has, was revoked or lacks its role, or its holder has not used single sign-on for 30 days: with a valid token, run `rswarm notify create --replace`",
            receiver.owner.name
        ))
    })
}

/// Finds a receiver that the user sees. The name of its stack may be left out if no other receiver fits.
///
/// # Errors
/// [`Refusal`] if none or several fit.
pub fn find<'a>(sight: Sight<'a>, name: &str) -> Result<&'a Receiver, Refusal> {
    let is_seen = |r: &&Receiver| sight.sees_stack(r.stack.as_deref());
    if let Some(exact) = sight.state.receiver(name).filter(is_seen) {
        return Ok(exact);
    }
    let mut fitting =
        (sight.state.receivers().filter(is_seen)).filter(|r| r.name.rsplit('/').next() == Some(name));
    match (fitting.next(), fitting.next()) {
        (Some(only), None) => Ok(only),
        (Some(one), Some(_)) => Err(Refusal::invalid(format!(
            "several stacks have a receiver {name}: give the whole name, such as {}",
            one.name
        ))),
        (None, _) => Err(Refusal::new(
            RefusalKind::NotFound,
            format!("receiver {name:.160} not found: `rswarm notify ls` lists all"),
        )),
    }
}

/// Finds a receiver that the user may test, replace and remove.
///
/// # Errors
/// As for [`find`], and if the user lacks the role. A team cannot silence the receiver of an administrator.
pub fn find_own<'a>(sight: Sight<'a>, name: &str) -> Result<&'a Receiver, Refusal> {
    let receiver = find(sight, name)?;
    sight.require(role_for(receiver), receiver.stack.as_deref())?;
    if !sight.rights.is_admin()
        && lasting::rights_of_author(sight.state, &receiver.owner).is_some_and(|rights| rights.is_admin())
    {
        return Err(Refusal::forbidden(format!(
            "E_ROLE: receiver {} was created by an administrator: ask one to test, replace or remove it",
            receiver.name
        )));
    }
    Ok(receiver)
}

/// The server checks the addresses, with the parsers that send the messages.
fn check_settings(r: &Receiver) -> Result<(), &'static str> {
    let is_mail = r.format == ReceiverFormat::Mail;
    let texts = [&r.address.0, &r.login.0, &r.roots, &r.mail_from]
        .into_iter()
        .chain(&r.mail_to);
    let mistakes = [
        (
            texts.map(String::len).sum::<usize>() > SETTINGS_MAX,
            "the settings have more than 16 KiB: check that you have named the right files",
        ),
        (
            r.login.0.contains(char::is_control),
            "the login must be one line: TOKEN or USER:PASSWORD",
        ),
        (
            is_mail && (r.mail_from.is_empty() || r.mail_to.is_empty()),
            "a mail needs --from and --to",
        ),
        (
            !is_mail && r.mail_from.len() + r.mail_to.len() > 0,
            "--from and --to need an address with smtp:// or smtps://",
        ),
        (
            r.mail_to.len() > RECIPIENTS_MAX,
            "a mail has at most 20 recipients: use a mailing list",
        ),
        (
            r.heartbeat.is_some()
                && (r.format != ReceiverFormat::Webhook
                    || r.wants_deploys
                    || r.is_critical_only
                    || r.remind.is_some()),
            "a heartbeat is a webhook that gets no messages: create another receiver for them",
        ),
        (
            r.heartbeat
                .is_some_and(|every| !(1..=24 * 3600).contains(&every.as_secs())),
            "the heartbeat must be between 1s and 24h",
        ),
        (
            r.remind
                .is_some_and(|every| !(10..=7 * 24 * 3600).contains(&every.as_secs())),
            "the time between reminders must be between 10s and 7d",
        ),
    ];
    mistakes
        .into_iter()
        .find(|(is, _)| *is)
        .map_or(Ok(()), |(_, why)| Err(why))
}

/// Creates a receiver. `wanted` has its owner, and a name without the stack. A replaced receiver passes its outbox on.
///
/// # Errors
/// [`Refusal`] if a setting is not valid, the name is taken, or the user lacks the role.
pub fn create(
    sight: Sight<'_>,
    mut wanted: Receiver,
    replaces: bool,
    now: Timestamp,
) -> Result<Admitted, Refusal> {
    let state = sight.state;
    if wanted.stack.is_none() && !sight.rights.is_admin() {
        return Err(Refusal::forbidden(
            "E_ROLE: a receiver for the whole cluster needs the role admin: name your stack with --stack",
        ));
    }
    sight.require(role_for(&wanted), wanted.stack.as_deref())?;
    check_name("receiver", &wanted.name)?;
    if let Some(stack) = &wanted.stack {
        check_name("stack", stack)?;
        wanted.name = format!("{stack}/{}", wanted.name);
    }
    let name = wanted.name.clone();
    let no = |why: &str| Refusal::invalid(format!("cannot create receiver {name}: {why}"));
    check_settings(&wanted).map_err(no)?;
    (wanted.failure, wanted.failing_since) = (String::new(), None);
    wanted.outbox = NoticeOutbox::default();
    let mut keeps_deploys = false;
    if let Some(old) = state.receiver(&name) {
        if !replaces {
            let message = format!(
                "receiver {name} exists already: choose another name, or replace it with `rswarm notify create --replace`"
            );
            return Err(Refusal::new(RefusalKind::AlreadyExists, message));
        }
        find_own(sight, &name)?;
        if wanted.heartbeat.is_none() {
            wanted.outbox.clone_from(&old.outbox);
            wanted
                .outbox
                .due
                .take_if(|due| due.notices.iter().any(super::is_last));
        }
        keeps_deploys = old.wants_deploys && wanted.wants_deploys;
    } else if state.receivers().filter(|r| r.stack == wanted.stack).count() >= SCOPE_RECEIVERS_MAX
        || wanted.stack.is_some()
            && state.receivers().filter(|r| r.stack.is_some()).count() >= STACK_RECEIVERS_MAX
    {
        return Err(no(&format!(
            "the cluster and each stack have at most {SCOPE_RECEIVERS_MAX} receivers, and all stacks {STACK_RECEIVERS_MAX}: remove one with `rswarm notify rm`"
        )));
    }
    if !keeps_deploys {
        (wanted.outbox.deploys, wanted.outbox.deploys_from) = (Vec::new(), now);
    }
    let mut admitted = Admitted {
        warnings: warnings(state, &wanted),
        ..Admitted::default()
    };
    put(state, &mut admitted, wanted);
    Ok(admitted)
}

/// The reasons why a new receiver may stay silent.
fn warnings(state: &State, receiver: &Receiver) -> Vec<String> {
    let empty = (receiver.stack.as_deref())
        .filter(|stack| state.stack_objects(stack).next().is_none() && !state.is_parent(stack))
        .map(|stack| format!("stack {stack} does not exist yet: check its name"));
    let drill = state.is_drill().then(|| IN_DRILL.to_owned());
    [empty, drill].into_iter().flatten().collect()
}

/// Removes a receiver with the messages that it has yet to get.
///
/// # Errors
/// As for [`find_own`].
pub fn remove(sight: Sight<'_>, name: &str) -> Result<Admitted, Refusal> {
    let key = Key::Access(receiver_id(&find_own(sight, name)?.name));
    let mut admitted = Admitted::default();
    admitted.txn.expect.push((key, sight.state.version(key)));
    admitted.txn.actions.push(Action::Delete(key));
    Ok(admitted)
}
