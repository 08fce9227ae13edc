//! Chooses the steps of all certificates that begin now, so that many names flood neither the log nor the authority.

use std::collections::BTreeMap;
use std::time::Duration;

use model::Timestamp;
use model::object::{AcmeAccount, Certificate, Issuers, Secret, SignedChain};

use super::choice::ChainChoice;
use super::outcome::{CertificateOutcome, FailureCause, current, generation};
use super::sources::{CertificateSources, automatic_names};
use super::step::{AcmeCall, AcmeStep, LeaderClocks, LeaderFacts, back_off, next, refused};
use crate::state::State;

/// Maximum number of calls of the authority at the same time, and of orders in progress.
pub const CALLS_MAX: usize = 8;
/// Maximum number of orders and questions about renewals that begin within [`PACE_WINDOW`].
pub const PACE_MAX: usize = 60;
const PACE_WINDOW: Duration = Duration::from_secs(60);
/// Number of orders without a certificate within [`FRUITLESS_WINDOW`] from which the new names of a stack wait. All stacks share
/// the limits of the authority.
pub const FRUITLESS_MAX: usize = 20;
const FRUITLESS_WINDOW: Duration = Duration::from_secs(3600);
/// Maximum number of steps in a plan that need no ACME authority. They fit into one entry of the log.
pub const LOCAL_STEPS_MAX: usize = 200;
/// Time between two questions about a renewal if the authority names none (RFC 9773).
const ASK_EVERY: Duration = Duration::from_secs(6 * 3600);
/// Shortest time between two such questions, and between a new certificate and the first one. So an authority that always
/// wants a renewal gets one order an hour.
const ASK_EVERY_MIN: Duration = Duration::from_secs(3600);
/// Longest time between two such questions.
const ASK_EVERY_MAX: Duration = Duration::from_secs(24 * 3600);

/// Whether the ACME authority lacks the account or its address.
pub fn needs_registration(issuers: &Issuers) -> bool {
    let acme = &issuers.acme;
    let fits = |account: &AcmeAccount| account.directory == acme.directory && account.email == acme.email;
    !acme.directory.is_empty() && !issuers.account.as_ref().is_some_and(fits)
}

/// The work that begins now.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CertificatePlan {
    /// Whether the authority of the cluster must be created. Nothing is signed before.
    pub needs_authority: bool,
    /// Whether the account must be registered. The caller reports the end with [`CertificatePlanner::registered`].
    pub registers: bool,
    /// The steps by host name, without waits. The caller reports the end of each with [`CertificatePlanner::finished`].
    pub steps: Vec<(String, AcmeStep)>,
    /// Time of the next plan by the wall clock, unless something happens earlier.
    pub wake: Option<Timestamp>,
}

impl CertificatePlan {
    fn wake_at(&mut self, at: Timestamp) {
        self.wake = Some(self.wake.map_or(at, |wake| wake.min(at)));
    }
}

/// The memory of one leader about certificates. A new leader begins with an empty one.
#[derive(Debug)]
pub struct CertificatePlanner {
    since: Timestamp,
    sources: CertificateSources,
    /// The names whose calls have not ended, each with the [`Issuers::generation`] at its beginning.
    calling: BTreeMap<String, u64>,
    is_registering: bool,
    ask_at: BTreeMap<String, Timestamp>,
    /// The times at which recent calls began that count for [`PACE_MAX`].
    begun: Vec<Timestamp>,
    /// The stack of each host name.
    stacks: BTreeMap<String, String>,
    /// Stack, name and time of the orders that count for [`FRUITLESS_MAX`]. An order counts from its beginning, as it may be abandoned.
    fruitless: Vec<(String, String, Timestamp)>,
}

impl CertificatePlanner {
    /// Creates the planner of a leader that begins at `now`, by the wall clock.
    pub fn new(state: &State, now: Timestamp) -> Self {
        let mut planner = Self {
            since: now,
            sources: CertificateSources::default(),
            calling: BTreeMap::new(),
            is_registering: false,
            ask_at: BTreeMap::new(),
            begun: Vec::new(),
            stacks: BTreeMap::new(),
            fruitless: Vec::new(),
        };
        planner.read_routes(state);
        planner
    }

    /// Collects the names that need a certificate. Call this after the routes have changed.
    pub fn read_routes(&mut self, state: &State) {
        self.sources.automatic = automatic_names(state);
        self.stacks.clear();
        for service in state.services() {
            let Some(stack) = state.family(service.owner.as_deref()) else {
                continue;
            };
            let routes = service.spec.effective_routes();
            self.stacks
                .extend(routes.iter().map(|route| (route.host.clone(), stack.to_owned())));
        }
    }

    /// Refuses the first certificate of a name whose stack has too many orders without success.
    fn within_share(&self, state: &State, certificate: &Certificate, step: AcmeStep) -> AcmeStep {
        if matches!(step, AcmeStep::Call(AcmeCall::Order { .. }))
            && certificate.chains().all(|signed| signed.is_of_cluster())
            && let Some(stack) = self.stacks.get(&certificate.name)
            && self.fruitless.iter().filter(|(of, ..)| of == stack).count() >= FRUITLESS_MAX
        {
            return refused(
                state,
                format!(
                    "the order waits, because {FRUITLESS_MAX} orders of stack {stack} have failed within an hour: correct or remove its failing routes"
                ),
            );
        }
        step
    }

    /// Collects the certificates in the secrets of routes. Call this before the first plan, and after the routes or the secrets
    /// have changed. `read` returns the certificate of a secret if it is good for a host.
    pub fn read_secrets(&mut self, state: &State, read: impl Fn(&Secret, &str) -> Option<SignedChain>) {
        self.sources.read_secrets(state, read);
    }

    /// Plans the work that begins now. `is_confirmed` tells whether the nodes have the challenge with a token.
    pub fn plan(
        &mut self,
        state: &State,
        is_confirmed: &dyn Fn(&str) -> bool,
        clocks: LeaderClocks,
    ) -> CertificatePlan {
        let mut plan = CertificatePlan::default();
        self.fruitless
            .retain(|(.., at)| (*at..*at + FRUITLESS_WINDOW).contains(&clocks.wall));
        self.plan_account(state, clocks.wall, &mut plan);
        let (mut calls, mut missing) = (Vec::new(), self.sources.names());
        for certificate in state.certificates() {
            let name = certificate.name.as_str();
            let offer = self.sources.offer(state, name, clocks.wall);
            let choice = ChainChoice::new(state, name, clocks.wall);
            let ends = certificate.chains().map(|signed| choice.end(signed));
            ends.filter(|end| *end > clocks.wall)
                .for_each(|end| plan.wake_at(end));
            let facts = LeaderFacts {
                is_used: missing.remove(name),
                is_wanted: self.sources.automatic.contains(name),
                offer: offer.as_ref(),
                covered_until: self.sources.covered_until(state, name, clocks.wall),
                is_confirmed: certificate.challenge().is_some_and(|c| is_confirmed(&c.token)),
                leads_since: self.since,
                ask_at: self.ask_at.get(&certificate.name).copied().unwrap_or_default(),
            };
            if self.calling.contains_key(&certificate.name) {
                continue;
            }
            match self.within_share(state, certificate, next(state, certificate, facts, clocks)) {
                AcmeStep::Wait(at) => plan.wake_at(at),
                AcmeStep::Call(call) => calls.push((&**certificate, call)),
                step @ (AcmeStep::Sign | AcmeStep::Record(_)) => {
                    plan.steps.push((certificate.name.clone(), step))
                }
            }
        }
        for name in missing {
            let step = match self.sources.offer(state, name, clocks.wall) {
                Some(offer) => AcmeStep::Record(CertificateOutcome::Chosen(Some(offer))),
                None => AcmeStep::Sign,
            };
            plan.steps.push((name.to_owned(), step));
        }
        plan.steps.truncate(LOCAL_STEPS_MAX);
        if state.issuers().is_none_or(|issuers| issuers.authority.is_none()) {
            plan.needs_authority = plan.steps.iter().any(|(_, step)| *step == AcmeStep::Sign);
            plan.steps.retain(|(_, step)| *step != AcmeStep::Sign);
        }
        self.begin_calls(state, calls, clocks.wall, &mut plan);
        plan
    }

    fn plan_account(&mut self, state: &State, now: Timestamp, plan: &mut CertificatePlan) {
        let Some(issuers) = state.issuers() else { return };
        // A call with a dropped account may still report that it is unknown, which would drop the new one.
        let awaits_calls =
            issuers.account.is_none() && self.calling.values().any(|began| *began == issuers.generation);
        if self.is_registering || awaits_calls || !needs_registration(issuers) {
            return;
        }
        let failure = current(state, issuers.failure.as_ref());
        match failure.filter(|failure| failure.retry_at > now) {
            Some(failure) => plan.wake_at(failure.retry_at),
            None => (self.is_registering, plan.registers) = (true, true),
        }
    }

    fn begin_calls(
        &mut self,
        state: &State,
        mut calls: Vec<(&Certificate, AcmeCall)>,
        now: Timestamp,
        plan: &mut CertificatePlan,
    ) {
        self.begun.retain(|at| *at <= now && now < *at + PACE_WINDOW);
        // Names that always fail must not keep the others waiting, and new names must not let a certificate expire.
        calls.sort_by_key(|(certificate, call)| {
            let failures = current(state, certificate.failure.as_ref()).map_or(0, |failure| failure.count);
            let is_new = certificate
                .issued
                .as_ref()
                .is_none_or(|issued| issued.is_of_cluster());
            (
                certificate.order.is_none(),
                *call == AcmeCall::AskRenewal,
                is_new,
                failures,
            )
        });
        let is_open = |c: &Certificate| c.order.is_some() && back_off(state, c, now).is_none();
        let mut open = state
            .certificates()
            .filter(|c| is_open(c) || self.calling.contains_key(&c.name))
            .count();
        for (certificate, call) in calls {
            // Questions about renewals leave half of the room to orders.
            let share = if call == AcmeCall::AskRenewal { 2 } else { 1 };
            let is_first = certificate.order.is_none();
            if self.calling.len() >= CALLS_MAX || (is_first && open >= CALLS_MAX / share) {
                return;
            }
            if is_first && self.begun.len() >= PACE_MAX / share {
                return plan.wake_at(self.begun[0] + PACE_WINDOW);
            }
            self.begun.extend(is_first.then_some(now));
            open += usize::from(is_first);
            if let (AcmeCall::Order { .. }, Some(stack)) = (&call, self.stacks.get(&certificate.name)) {
                self.fruitless
                    .push((stack.clone(), certificate.name.clone(), now));
            }
            self.calling.insert(certificate.name.clone(), generation(state));
            plan.steps.push((certificate.name.clone(), AcmeStep::Call(call)));
        }
    }

    /// Takes note that a step has ended. The next plan must see the state with its outcome.
    pub fn finished(&mut self, name: &str, outcome: &CertificateOutcome, now: Timestamp) {
        let is_excused = matches!(outcome, CertificateOutcome::Issued { .. })
            || matches!(outcome, CertificateOutcome::Failed(failure) if failure.cause != FailureCause::Refused);
        if self.calling.remove(name).is_some()
            && is_excused
            && let Some(at) = self.fruitless.iter().rposition(|(_, of, _)| of == name)
        {
            self.fruitless.remove(at);
        }
        if let CertificateOutcome::RenewalWindow { ask_after, .. } = outcome {
            let wait = ask_after.unwrap_or(ASK_EVERY).clamp(ASK_EVERY_MIN, ASK_EVERY_MAX);
            self.ask_at.insert(name.to_owned(), now + wait);
        } else if matches!(outcome, CertificateOutcome::Issued { .. }) {
            self.ask_at.insert(name.to_owned(), now + ASK_EVERY_MIN);
        } else if *outcome == CertificateOutcome::Removed {
            self.ask_at.remove(name);
        }
    }

    /// Takes note that the registration has ended. The next plan must see the state with its outcome.
    pub fn registered(&mut self) {
        self.is_registering = false;
    }
}
