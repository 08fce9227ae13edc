//! Decides the next step for one certificate.

use std::sync::Arc;
use std::time::Duration;

use model::Timestamp;
use model::object::{AcmeAccount, AcmeOrder, AcmeSettings, Certificate, ChallengeMethod, SignedChain};

use super::choice::{ChainChoice, lender};
use super::dns_job::{self, DnsAction, JOB_TIME_MAX, JobProgress};
use super::outcome::{AttemptFailure, CertificateOutcome, FailureCause, current, generation, methods};
use crate::state::State;

/// Time for which a certificate without routes is kept. Let's Encrypt issues only five equal certificates a week.
pub const UNUSED_AGE_MAX: Duration = Duration::from_secs(30 * 24 * 3600);
/// Longest wait for the nodes to confirm a challenge. One stuck node must not prevent all certificates.
pub const CONFIRMATION_WAIT_MAX: Duration = Duration::from_secs(60);
/// Age at which an order is given up, although the authority has never refused it.
pub const ORDER_AGE_MAX: Duration = Duration::from_secs(24 * 3600);

/// The next step for a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AcmeStep {
    /// Nothing happens before this time of the wall clock, unless the state changes or a node confirms.
    Wait(Timestamp),
    /// The authority of the cluster signs.
    Sign,
    /// The leader writes this to the log.
    Record(CertificateOutcome),
    /// The leader calls the ACME authority.
    Call(AcmeCall),
}

/// A call of the ACME authority. Repeating it never issues a second certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AcmeCall {
    /// Makes an order, and gets its challenge.
    Order {
        /// The first of these methods that the authority offers is used.
        methods: Vec<ChallengeMethod>,
        /// Whether the name must have an address.
        checks_dns: bool,
    },
    /// Lets the authority check the challenge, and waits for the result.
    Validate,
    /// Requests the certificate unless the order has one, and downloads it.
    Finalize,
    /// Asks when the certificate should be renewed.
    AskRenewal,
}

/// The times of one decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaderClocks {
    /// The wall clock.
    pub wall: Timestamp,
    /// The time of the log.
    pub log: Timestamp,
}

/// What only the present leader knows about a certificate.
#[derive(Debug, Clone, Copy)]
pub(super) struct LeaderFacts<'a> {
    /// Whether a route has the name.
    pub(super) is_used: bool,
    /// Whether the cluster must get and renew its certificate.
    pub(super) is_wanted: bool,
    /// The certificate of its secret or its wildcard.
    pub(super) offer: Option<&'a Arc<SignedChain>>,
    /// Time until which its wildcard makes an order needless, by the wall clock.
    pub(super) covered_until: Option<Timestamp>,
    /// Whether all live nodes that serve routes have the challenge.
    pub(super) is_confirmed: bool,
    /// Time at which this leader began, by the wall clock.
    pub(super) leads_since: Timestamp,
    /// Time at which the authority is asked about the renewal, by the wall clock.
    pub(super) ask_at: Timestamp,
}

/// The account at the present directory.
pub(super) fn account(state: &State) -> Option<&AcmeAccount> {
    let directory = &state.acme()?.directory;
    state
        .issuers()?
        .account
        .as_ref()
        .filter(|account| account.directory == *directory)
}

/// End of the back-off of a certificate; `None` if an attempt may begin.
pub(super) fn back_off(state: &State, certificate: &Certificate, now: Timestamp) -> Option<Timestamp> {
    let failure = current(state, certificate.failure.as_ref())?;
    Some(failure.retry_at).filter(|at| *at > now)
}

/// Decides the next step for a certificate.
pub(super) fn next(
    state: &State,
    certificate: &Certificate,
    facts: LeaderFacts<'_>,
    clocks: LeaderClocks,
) -> AcmeStep {
    let now = clocks.wall;
    if facts.is_used == certificate.unused_since.is_some() {
        return AcmeStep::Record(CertificateOutcome::Used(facts.is_used));
    }
    let choice = ChainChoice::new(state, &certificate.name, now);
    let ranked = choice.ranked(certificate, facts.offer);
    if certificate.issued.as_ref() != ranked.first() || !certificate.chains().eq(&ranked) {
        return AcmeStep::Record(CertificateOutcome::Chosen(facts.offer.cloned()));
    }
    // The order and its TXT record belong to the original cluster.
    if state.is_drill() && (certificate.order.is_some() || certificate.dns_value.is_some()) {
        return AcmeStep::Wait(Timestamp(u64::MAX));
    }
    if let Some(order) = &certificate.order {
        return continue_order(state, certificate, order, facts, clocks);
    }
    if certificate.dns_value.is_some() {
        let ended = |problem| AcmeStep::Record(CertificateOutcome::CleanedUp { problem });
        return match follow_job(state, certificate, DnsAction::Cleanup, clocks) {
            Ok(step) => step.unwrap_or_else(|| ended(None)),
            Err(problem) => ended(Some(problem)),
        };
    }
    if let Some(since) = certificate.unused_since {
        // The limits of an authority make its certificates and its failures worth keeping.
        let is_ordered = certificate.chains().any(|signed| signed.directory.is_some());
        let is_kept = (is_ordered || certificate.failure.is_some()) && now < since + UNUSED_AGE_MAX;
        let is_orphan =
            certificate.made_by != 0 && state.transients().all(|own| own.birth != certificate.made_by);
        return if is_kept && !is_orphan {
            AcmeStep::Wait(since + UNUSED_AGE_MAX)
        } else {
            AcmeStep::Record(CertificateOutcome::Removed)
        };
    }
    if !facts.is_wanted {
        return AcmeStep::Wait(Timestamp(u64::MAX));
    }
    renewal(state, certificate, choice, facts, now)
}

/// The next step for a name with `tls: auto` that has no open order.
fn renewal(
    state: &State,
    certificate: &Certificate,
    choice: ChainChoice<'_>,
    facts: LeaderFacts<'_>,
    now: Timestamp,
) -> AcmeStep {
    let is_due_at_cluster = |issued: &SignedChain| issued.is_of_cluster() && issued.renew_at <= now;
    let Some(issued) = certificate
        .issued
        .as_ref()
        .filter(|issued| !is_due_at_cluster(issued))
    else {
        return AcmeStep::Sign;
    };
    let is_requested = certificate.is_renewal_requested;
    // The wildcard renews only its present certificate, and would not learn that the authority revokes another one.
    let is_own = choice.is_of_signer(issued) && lender(state, &certificate.name, issued).is_none();
    let covered_until = facts
        .covered_until
        .filter(|until| now < *until && !is_requested && !is_own);
    match (
        state.acme().filter(|acme| acme.signs(&certificate.name)),
        covered_until,
    ) {
        (None, _) if is_requested => AcmeStep::Sign,
        _ if choice.outdoes_signer(issued) => AcmeStep::Wait(choice.end(issued)),
        (None, _) if issued.is_of_cluster() => AcmeStep::Wait(issued.renew_at),
        (None, _) => AcmeStep::Sign,
        (Some(_), Some(_)) if certificate.failure.is_some() => AcmeStep::Record(CertificateOutcome::Covered),
        (Some(_), Some(until)) => AcmeStep::Wait(until),
        (Some(acme), None) => {
            let newest = certificate.signed_by(&acme.directory).unwrap_or(issued);
            begin_order(state, acme, certificate, newest, facts, now)
        }
    }
}

pub(super) fn refused(state: &State, message: String) -> AcmeStep {
    AcmeStep::Record(CertificateOutcome::Failed(AttemptFailure {
        cause: FailureCause::Refused,
        message,
        generation: generation(state),
    }))
}

fn begin_order(
    state: &State,
    acme: &AcmeSettings,
    certificate: &Certificate,
    issued: &SignedChain,
    facts: LeaderFacts<'_>,
    now: Timestamp,
) -> AcmeStep {
    let is_good = issued.directory.as_ref() == Some(&acme.directory)
        && now < issued.renew_at
        && !certificate.is_renewal_requested;
    let pause = state.issuers().and_then(|issuers| issuers.paused_until);
    let mut not_before = pause
        .max(back_off(state, certificate, now))
        .max(is_good.then_some(facts.ask_at));
    if account(state).is_none() || state.is_drill() {
        not_before = Some(Timestamp(u64::MAX));
    }
    if let Some(at) = not_before.filter(|at| *at > now) {
        return AcmeStep::Wait(if now < issued.renew_at {
            at.min(issued.renew_at)
        } else {
            at
        });
    }
    if is_good {
        return AcmeStep::Call(AcmeCall::AskRenewal);
    }
    let methods = methods(state, certificate);
    let Some(first) = methods.first() else {
        let message =
            "a wildcard needs DNS-01: name a service with rswarm swarm update --acme-dns-job SERVICE";
        return refused(state, message.into());
    };
    let checks_dns = *first != ChallengeMethod::Dns && !acme.skips_dns_check;
    AcmeStep::Call(AcmeCall::Order { methods, checks_dns })
}

fn continue_order(
    state: &State,
    certificate: &Certificate,
    order: &AcmeOrder,
    facts: LeaderFacts<'_>,
    clocks: LeaderClocks,
) -> AcmeStep {
    let now = clocks.wall;
    // After the validation the authority may have issued the certificate, so it is fetched even without a route.
    let is_useless = !facts.is_wanted && order.challenge.is_some();
    let is_foreign = account(state).is_none_or(|account| account.url != order.account);
    if is_useless || is_foreign || order.since + ORDER_AGE_MAX <= now {
        return AcmeStep::Record(CertificateOutcome::Abandoned);
    }
    if let Some(at) = back_off(state, certificate, now) {
        return AcmeStep::Wait(at.min(order.since + ORDER_AGE_MAX));
    }
    let Some(challenge) = &order.challenge else {
        return AcmeStep::Call(AcmeCall::Finalize);
    };
    let validate = AcmeStep::Call(AcmeCall::Validate);
    if challenge.method == ChallengeMethod::Dns {
        return match follow_job(state, certificate, DnsAction::Present, clocks) {
            Ok(step) => step.unwrap_or(validate),
            Err(problem) => refused(state, format!("the TXT record for DNS-01 was not set: {problem}")),
        };
    }
    let deadline = order.since.max(facts.leads_since) + CONFIRMATION_WAIT_MAX;
    if facts.is_confirmed || deadline <= now {
        validate
    } else {
        AcmeStep::Wait(deadline)
    }
}

/// The step that brings a job to its end; `None` if the job has completed.
///
/// # Errors
/// A sentence about the failure of the job.
fn follow_job(
    state: &State,
    certificate: &Certificate,
    action: DnsAction,
    clocks: LeaderClocks,
) -> Result<Option<AcmeStep>, String> {
    let job = dns_job::name(certificate, action);
    match dns_job::progress(state, certificate, action) {
        JobProgress::Missing => Ok(Some(AcmeStep::Record(CertificateOutcome::NeedsJob(action)))),
        JobProgress::Runs(end) if clocks.log < end => {
            Ok(Some(AcmeStep::Wait(clocks.wall + end.since(clocks.log))))
        }
        JobProgress::Runs(_) => Err(format!(
            "the job {job} did not end within {} minutes: check that a node can run it, and that its program exits",
            JOB_TIME_MAX.as_secs() / 60
        )),
        JobProgress::Completed => Ok(None),
        JobProgress::Failed => Err(format!("the job {job} failed: see rswarm service logs {job}")),
    }
}
