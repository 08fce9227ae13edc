//! Turns the result of a step into a change of the state.

use std::sync::Arc;
use std::time::Duration;

use model::Timestamp;
use model::ids::IdSource;
use model::job::RunState;
use model::object::{
    AcmeAccount, AcmeFailure, AcmeOrder, AcmeSettings, Authority, Certificate, ChallengeMethod, Issuers, Key,
    Meta, ObjectKind, SignedChain,
};

use super::accounts;
use super::choice::ChainChoice;
use super::dns_job::{self, DnsAction};
use crate::admit::Admitted;
use crate::state::volumes::maker::birth_of;
use crate::state::{Scratch, State};
use crate::txn::Action;

const MINUTE: Duration = Duration::from_secs(60);
/// Minutes to wait after the first, second, third and each later failure. Let's Encrypt allows five failures an hour.
const BACK_OFF_MINUTES: [u32; 4] = [1, 5, 20, 60];
/// Number of refusals from which there is one attempt a day. Let's Encrypt blocks a name that fails each hour for weeks.
pub const HOURLY_REFUSALS_MAX: u32 = 48;
const DAY: Duration = Duration::from_secs(24 * 3600);
/// Longest wait for a name without an address. The check costs the authority nothing.
const UNRESOLVED_WAIT_MAX: Duration = Duration::from_secs(5 * 60);
/// Longest `Retry-After` that is obeyed. The longest limit of Let's Encrypt lasts a week.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(7 * 24 * 3600);
/// Longest pause of all names after one failure. A limit may concern only one name.
const PAUSE_MAX: Duration = Duration::from_secs(5 * 60);
/// Maximum length of a stored message, in characters. The authority chooses a part of it.
const MESSAGE_MAX: usize = 600;

/// The result of a step for one certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CertificateOutcome {
    /// The name has got its first route, or lost its last one.
    Used(bool),
    /// The name chooses again among its certificates, and this one of its secret or its wildcard.
    Chosen(Option<Arc<SignedChain>>),
    /// A wildcard serves the name, so its own failures do not matter.
    Covered,
    /// An authority has signed a certificate.
    Issued {
        /// The certificate; [`record`] sets its `renew_at`.
        signed: SignedChain,
        /// Beginning of its validity.
        valid_from: Timestamp,
    },
    /// The ACME authority has accepted an order.
    Ordered {
        /// The order, with a new key.
        order: AcmeOrder,
        /// The value for the TXT record, if the challenge is DNS-01.
        dns_value: Option<String>,
    },
    /// A job must set or remove the TXT record.
    NeedsJob(DnsAction),
    /// The ACME authority has validated the name.
    Validated,
    /// The order is of no use any more.
    Abandoned,
    /// The job that removes the TXT record has ended.
    CleanedUp {
        /// Why the record may still be there.
        problem: Option<String>,
    },
    /// The answer of the ACME authority about the time of the renewal (RFC 9773).
    RenewalWindow {
        /// Beginning and end of the suggested time; absent: the authority suggests none.
        window: Option<(Timestamp, Timestamp)>,
        /// Time after which the authority wants to be asked again.
        ask_after: Option<Duration>,
    },
    /// The step has failed.
    Failed(AttemptFailure),
    /// Nothing needs the certificate any more.
    Removed,
}

/// The result of a step that concerns all certificates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IssuerOutcome {
    /// The authority of the cluster was created.
    Created(Authority),
    /// The ACME authority has registered the account, or its new address.
    Registered(AcmeAccount),
    /// The registration has failed.
    Failed(AttemptFailure),
}

/// A failed step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AttemptFailure {
    /// The kind of the failure.
    pub cause: FailureCause,
    /// The cause and the way out, for people.
    pub message: String,
    /// The [`Issuers::generation`] with which the step began.
    pub generation: u64,
}

/// The kinds of failures, which differ in what happens next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureCause {
    /// The name has no address.
    Unresolved,
    /// The order cannot succeed. The next attempt makes another one.
    Refused,
    /// The authority does not work or asks for a pause, with its `Retry-After`. The next attempt continues the order.
    Unavailable(Option<Duration>),
    /// The authority does not know the account any more, or has closed it.
    UnknownAccount,
}

/// The failure, if it happened with the present settings.
pub(super) fn current<'a>(state: &State, failure: Option<&'a AcmeFailure>) -> Option<&'a AcmeFailure> {
    failure.filter(|failure| failure.generation == generation(state))
}

pub(super) fn generation(state: &State) -> u64 {
    state.issuers().map_or(0, |issuers| issuers.generation)
}

/// The methods that can validate a name, beginning with that of the next order.
pub(super) fn methods(state: &State, certificate: &Certificate) -> Vec<ChallengeMethod> {
    let mut methods = Vec::new();
    if !certificate.name.starts_with("*.") {
        methods.extend([ChallengeMethod::Http, ChallengeMethod::TlsAlpn]);
    }
    if state.acme().is_some_and(|acme| acme.dns_job.is_some()) {
        methods.push(ChallengeMethod::Dns);
    }
    let first = methods.iter().position(|method| *method == certificate.method);
    methods.rotate_left(first.unwrap_or(0));
    methods
}

/// Changes the issuers, and creates them if they are missing. An edit that changes nothing writes nothing.
pub fn edit_issuers(scratch: &mut Scratch, edit: impl FnOnce(&mut Issuers)) {
    let old = scratch.issuers().map(|old| (**old).clone()).unwrap_or_default();
    let mut new = old.clone();
    edit(&mut new);
    if new != old {
        scratch.put(new.into_object());
    }
}

pub(super) fn admitted(scratch: Scratch, warnings: Vec<String>) -> Admitted {
    Admitted {
        txn: scratch.into_txn(),
        warnings,
        ..Admitted::default()
    }
}

/// Adds a failure to its series.
fn counted(
    state: &State,
    earlier: Option<&AcmeFailure>,
    failure: &AttemptFailure,
    now: Timestamp,
) -> AcmeFailure {
    let before = current(state, earlier).map_or(0, |earlier| earlier.count);
    let back_off = MINUTE * BACK_OFF_MINUTES[(before as usize).min(BACK_OFF_MINUTES.len() - 1)];
    let is_refusal = failure.cause == FailureCause::Refused;
    let refusals = current(state, earlier)
        .map_or(0, |earlier| earlier.refusals)
        .saturating_add(u32::from(is_refusal));
    let wait = match failure.cause {
        FailureCause::Refused if refusals >= HOURLY_REFUSALS_MAX => DAY,
        FailureCause::Unresolved => back_off.min(UNRESOLVED_WAIT_MAX),
        FailureCause::Unavailable(asked) => back_off.max(asked.unwrap_or_default().min(RETRY_AFTER_MAX)),
        FailureCause::Refused | FailureCause::UnknownAccount => back_off,
    };
    let printable = failure
        .message
        .chars()
        .map(|c| if c.is_control() { ' ' } else { c });
    AcmeFailure {
        message: printable.take(MESSAGE_MAX).collect(),
        count: before.saturating_add(1),
        refusals,
        retry_at: now + wait,
        generation: failure.generation,
    }
}

/// Records the result of a step that concerns all certificates. `now` is the wall clock. The warnings are for the log of the
/// daemon.
pub fn record_issuer(state: &State, outcome: &IssuerOutcome, now: Timestamp) -> Admitted {
    let (mut scratch, mut warnings) = (Scratch::new(state), Vec::new());
    edit_issuers(&mut scratch, |issuers| match outcome {
        IssuerOutcome::Created(authority) => {
            issuers.authority.get_or_insert_with(|| authority.clone());
        }
        IssuerOutcome::Registered(account) => accounts::store(issuers, account.clone()),
        IssuerOutcome::Failed(failure) if failure.generation != issuers.generation => {}
        IssuerOutcome::Failed(failure) => {
            issuers
                .account
                .take_if(|_| failure.cause == FailureCause::UnknownAccount);
            let failure = counted(state, issuers.failure.as_ref(), failure, now);
            warnings.push(failure.message.clone());
            issuers.failure = Some(failure);
        }
    });
    admitted(scratch, warnings)
}

/// Records the result of a step for the certificate of `name`. `now` is the wall clock, and `log_now` the time of the log. The
/// warnings are for the log of the daemon.
pub fn record(
    state: &State,
    name: &str,
    outcome: &CertificateOutcome,
    (now, log_now): (Timestamp, Timestamp),
    ids: &mut dyn IdSource,
) -> Admitted {
    let mut edit = CertificateEdit::new(state, name, now);
    let mut actions = Vec::new();
    let certificate = &mut edit.certificate;
    match outcome {
        CertificateOutcome::Used(is_used) => {
            certificate.unused_since = (!is_used).then_some(now);
            if *is_used && certificate.made_by != 0 {
                certificate.made_by = maker_of(state, name);
            }
        }
        CertificateOutcome::Chosen(offer) => {
            let choice = ChainChoice::new(state, name, now);
            choice.apply(certificate, offer.as_ref().filter(|_| !choice.is_api));
        }
        CertificateOutcome::Covered => certificate.failure = None,
        CertificateOutcome::Issued { signed, valid_from } => edit.issue(signed, *valid_from),
        CertificateOutcome::Ordered { order, dns_value } => {
            certificate.method = order.challenge.as_ref().map_or(certificate.method, |c| c.method);
            (certificate.order, certificate.dns_value) = (Some(order.clone()), dns_value.clone());
        }
        CertificateOutcome::NeedsJob(action) => {
            match dns_job::start(state, certificate, *action, log_now, ids) {
                Ok(txn) => {
                    return Admitted {
                        txn,
                        ..Admitted::default()
                    };
                }
                Err(refusal) => match action {
                    DnsAction::Present => edit.refuse(format!("the job for DNS-01 cannot start: {refusal}")),
                    DnsAction::Cleanup => actions = edit.clean_up(Some(&refusal.to_string())),
                },
            }
        }
        CertificateOutcome::Validated => certificate
            .order
            .iter_mut()
            .for_each(|order| order.challenge = None),
        CertificateOutcome::Abandoned => certificate.order = None,
        CertificateOutcome::CleanedUp { problem } => actions = edit.clean_up(problem.as_deref()),
        CertificateOutcome::RenewalWindow { window, .. } => {
            window.iter().for_each(|window| edit.renew_within(*window))
        }
        CertificateOutcome::Failed(failure) => edit.fail(failure),
        CertificateOutcome::Removed => {
            actions = dns_job::remove(state, certificate, |_| true);
            actions.push(Action::Delete(Key::Certificate(certificate.id)));
        }
    }
    if state.certificate(name).map(|old| &**old) != Some(&edit.certificate) {
        edit.scratch.put(edit.certificate.into_object());
    }
    let mut admitted = admitted(edit.scratch, edit.warnings);
    admitted.txn.actions.extend(actions);
    admitted
}

/// The birth of the transient stack that serves a host name; 0 if a lasting stack does, or none.
fn maker_of(state: &State, name: &str) -> u64 {
    if state.transients().next().is_none() {
        return 0;
    }
    let users = state
        .services()
        .filter(|s| s.spec.effective_routes().iter().any(|route| route.host == name));
    users.map(|user| birth_of(state, user)).min().unwrap_or(0)
}

/// A certificate during one change.
struct CertificateEdit {
    scratch: Scratch,
    certificate: Certificate,
    warnings: Vec<String>,
    now: Timestamp,
}

impl CertificateEdit {
    fn new(state: &State, name: &str, now: Timestamp) -> Self {
        let new = || Certificate {
            id: State::certificate_id(name),
            meta: Meta::default(),
            name: name.to_owned(),
            issued: None,
            spares: Vec::new(),
            order: None,
            dns_value: None,
            method: ChallengeMethod::default(),
            failure: None,
            is_renewal_requested: false,
            unused_since: None,
            made_by: maker_of(state, name),
        };
        Self {
            scratch: Scratch::new(state),
            certificate: state.certificate(name).map_or_else(new, |old| (**old).clone()),
            warnings: Vec::new(),
            now,
        }
    }

    fn issue(&mut self, signed: &SignedChain, valid_from: Timestamp) {
        let (now, end) = (self.now, signed.expires_at);
        if end <= now {
            let (end, now) = (end.rfc3339(), now.rfc3339());
            return self.refuse(format!(
                "the new certificate ends at {end}, but the leader has the time {now}: correct its clock"
            ));
        }
        // An authority that dates its certificates far back must not cause one renewal after the other.
        let renew_at = (end - end.since(valid_from) / 3).max(now + end.since(now) / 2);
        let certificate = &mut self.certificate;
        let choice = ChainChoice::new(&self.scratch, &certificate.name, now);
        let is_stand_in = signed.is_of_cluster() && !choice.is_of_signer(signed);
        // An operator who asks for a new certificate wants it served, unless it is a trial.
        let is_demanded = certificate.is_renewal_requested && !AcmeSettings::is_staging(signed.source());
        if choice.is_of_signer(signed) && is_demanded {
            (certificate.issued, certificate.spares) = (None, Vec::new());
        }
        let new = Arc::new(SignedChain {
            renew_at,
            ..signed.clone()
        });
        choice.apply(certificate, Some(&new));
        if !is_stand_in {
            (
                certificate.order,
                certificate.failure,
                certificate.is_renewal_requested,
            ) = (None, None, false);
        }
    }

    fn renew_within(&mut self, (start, end): (Timestamp, Timestamp)) {
        let place = self.certificate.id.0;
        let choice = ChainChoice::new(&self.scratch, &self.certificate.name, self.now);
        let mut all = self
            .certificate
            .issued
            .iter_mut()
            .chain(&mut self.certificate.spares);
        let Some(issued) = all.find(|signed| choice.is_of_signer(signed)) else {
            return;
        };
        let length = end.min(issued.expires_at).since(start).as_millis();
        // The id spreads the renewals over the window, and each answer with the same window gives the same time.
        if let Some(offset) = place
            .checked_rem(length)
            .and_then(|offset| u64::try_from(offset).ok())
        {
            Arc::make_mut(issued).renew_at = start + Duration::from_millis(offset);
        }
    }

    /// Forgets the TXT record, and returns the removal of its jobs. A failed job stays for its log.
    fn clean_up(&mut self, problem: Option<&str>) -> Vec<Action> {
        let value = self.certificate.dns_value.take().unwrap_or_default();
        let domain = self.certificate.name.trim_start_matches("*.");
        self.warnings.extend(problem.map(|problem| {
            format!("the TXT record _acme-challenge.{domain} may still have the value {value}: {problem}")
        }));
        dns_job::remove(&self.scratch, &self.certificate, |run| run != RunState::Failed)
    }

    fn refuse(&mut self, message: String) {
        self.fail(&AttemptFailure {
            cause: FailureCause::Refused,
            message,
            generation: generation(&self.scratch),
        });
    }

    fn fail(&mut self, failure: &AttemptFailure) {
        if failure.generation != generation(&self.scratch) {
            return;
        }
        let (certificate, now) = (&mut self.certificate, self.now);
        let methods = methods(&self.scratch, certificate);
        match failure.cause {
            // DNS-01 needs no address.
            FailureCause::Unresolved if methods.contains(&ChallengeMethod::Dns) => {
                certificate.method = ChallengeMethod::Dns;
                return;
            }
            FailureCause::Unresolved => {}
            FailureCause::Refused => {
                if certificate
                    .order
                    .take()
                    .is_some_and(|order| order.challenge.is_some())
                {
                    certificate.method = methods.get(1).copied().unwrap_or(certificate.method);
                }
            }
            FailureCause::Unavailable(asked) => edit_issuers(&mut self.scratch, |issuers| {
                let pause = asked.unwrap_or_default().clamp(MINUTE, PAUSE_MAX);
                issuers.paused_until = issuers.paused_until.max(Some(now + pause));
            }),
            FailureCause::UnknownAccount => {
                certificate.order = None;
                edit_issuers(&mut self.scratch, |issuers| issuers.account = None);
            }
        }
        let failure = counted(&self.scratch, certificate.failure.as_ref(), failure, now);
        self.warnings.push(failure.message.clone());
        certificate.failure = Some(failure);
    }
}
