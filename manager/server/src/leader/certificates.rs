//! The leader gets and renews the certificates of routes: it carries out the plans of the [`CertificatePlanner`].

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::{BoxFuture, FutureExt, join_all};
use futures::stream::{FuturesUnordered, StreamExt};
use manager_core::certificates::{
    self, AcmeStep, CertificateOutcome, CertificatePlan, CertificatePlanner, IssuerOutcome, LeaderClocks,
};
use manager_core::{Admitted, State};
use model::Timestamp;
use model::object::{Key, Object};

use super::write_queue::WriteQueue;
use super::{acme, certificate_pem};
use crate::clock::{sleep_until, wall_clock};
use crate::dispatcher::{Assignments, while_leading};
use crate::raft::LogEvent;
use crate::random::RandomIds;

/// Pause before the leader repeats a write that the log did not take, or a signature that failed.
const RETRY: Duration = Duration::from_secs(2);
/// A plan reads all certificates. The pause after it is this many times as long, so that many names leave the CPU to other work.
const PAUSE_FACTOR: u32 = 10;
/// Shortest such pause. The timer of tokio has no finer steps.
const PAUSE_MIN: Duration = Duration::from_millis(2);

/// The result of a step, for the log.
#[derive(Clone)]
enum StepResult {
    Issuer(IssuerOutcome),
    Certificate(String, CertificateOutcome),
}

impl StepResult {
    fn record(&self, state: &State, now: Timestamp, log_now: Timestamp, ids: &mut RandomIds) -> Admitted {
        match self {
            Self::Issuer(outcome) => certificates::record_issuer(state, outcome, now),
            Self::Certificate(name, outcome) => {
                certificates::record(state, name, outcome, (now, log_now), ids)
            }
        }
    }
}

type Calls = FuturesUnordered<BoxFuture<'static, StepResult>>;

/// Works on the certificates whenever this manager is the leader. Returns when the Raft log has stopped.
pub(crate) async fn run(writer: Arc<WriteQueue>, assignments: Arc<Assignments>) {
    while_leading(&writer.log, |_| (), || lead(&writer, &assignments)).await;
}

async fn lead(writer: &WriteQueue, assignments: &Assignments) {
    let log = &writer.log;
    // The orders of earlier leaders must be known before the first step.
    while log.confirm().await.is_err() {
        tokio::time::sleep(RETRY).await;
    }
    let mut subscription = log.subscribe();
    let mut planner = CertificatePlanner::new(&log.read(), wall_clock());
    let (mut calls, mut results) = (Calls::new(), Vec::new());
    let mut has_new_routes = true;
    loop {
        for result in join_all(results.drain(..).map(|result| write(writer, result))).await {
            match result {
                StepResult::Issuer(IssuerOutcome::Created(_)) => {}
                StepResult::Issuer(_) => planner.registered(),
                StepResult::Certificate(name, outcome) => planner.finished(&name, &outcome, wall_clock()),
            }
        }
        while let Some(event) = subscription.try_next() {
            has_new_routes |= changes_routes(&event);
        }
        let (began, state) = (Instant::now(), log.read());
        if std::mem::take(&mut has_new_routes) {
            planner.read_routes(&state);
            planner.read_secrets(&state, |secret, host| {
                certificate_pem::given(secret, host, wall_clock())
            });
        }
        let clocks = LeaderClocks {
            wall: wall_clock(),
            log: log.now(),
        };
        let plan = planner.plan(
            &state,
            &|token| assignments.challenges.lock().all_have(&state, token),
            clocks,
        );
        let (mut wake, pause) = (plan.wake, began.elapsed() * PAUSE_FACTOR);
        if let Err(why) = begin(plan, &state, &mut calls, &mut results).await {
            tracing::error!("the cluster's authority for routes cannot sign: {why}");
            wake = Some(clocks.wall + RETRY);
        }
        drop(state);
        if pause >= PAUSE_MIN {
            // The calls go on meanwhile, and their results share the next entry.
            let collect = async {
                while let Some(result) = calls.next().await {
                    results.push(result);
                }
                std::future::pending::<()>().await;
            };
            let _ = tokio::time::timeout(pause, collect).await;
        }
        while results.is_empty() {
            tokio::select! {
                Some(result) = calls.next() => results.push(result),
                event = subscription.next() => {
                    let Some(event) = event else { return };
                    has_new_routes = changes_routes(&event);
                    if has_new_routes || concerns_steps(&event) {
                        break;
                    }
                }
                () = assignments.challenge_confirmed.notified() => break,
                () = sleep_until(wake, wall_clock()) => break,
            }
        }
        results.extend(std::iter::from_fn(|| calls.next().now_or_never().flatten()));
    }
}

/// Begins the calls of a plan, and carries out its other steps.
///
/// # Errors
/// Why a signature has failed. The other steps are carried out nevertheless.
async fn begin(
    plan: CertificatePlan,
    state: &State,
    calls: &mut Calls,
    results: &mut Vec<StepResult>,
) -> Result<(), String> {
    let (issuers, mut done) = (state.issuers().cloned().unwrap_or_default(), Ok(()));
    if let Some(cluster) = state.cluster().filter(|_| plan.needs_authority) {
        done = certificate_pem::new_authority(cluster.id, wall_clock())
            .map(|authority| results.push(StepResult::Issuer(IssuerOutcome::Created(authority))));
    }
    if plan.registers {
        calls.push(acme::register(issuers.clone()).map(StepResult::Issuer).boxed());
    }
    for (name, step) in plan.steps {
        match (step, &issuers.authority, state.certificate(&name)) {
            (AcmeStep::Record(outcome), ..) => results.push(StepResult::Certificate(name, outcome)),
            (AcmeStep::Sign, Some(authority), _) => {
                let signed = certificate_pem::sign(authority, &name, wall_clock());
                done = done.and(signed.map(|outcome| results.push(StepResult::Certificate(name, outcome))));
                tokio::task::yield_now().await;
            }
            (AcmeStep::Call(call), _, Some(certificate)) => {
                let call = acme::call(issuers.clone(), certificate.clone(), call);
                calls.push(call.map(|outcome| StepResult::Certificate(name, outcome)).boxed());
            }
            // A plan has no such steps.
            (AcmeStep::Wait(_), ..) | (AcmeStep::Sign, None, _) | (AcmeStep::Call(_), _, None) => {}
        }
    }
    done
}

/// Writes a result to the log, however long that takes: a lost one would cost another call. Results that are written at the same
/// time share an entry.
async fn write(writer: &WriteQueue, result: StepResult) -> StepResult {
    let warnings = loop {
        let (result, now) = (result.clone(), wall_clock());
        match writer
            .write(move |state, log_now, ids| Ok(result.record(state, now, log_now, ids)))
            .await
        {
            Ok((admitted, _)) => break admitted.warnings,
            Err(error) => tracing::debug!("a change of a certificate is not in the Raft log yet: {error}"),
        }
        tokio::time::sleep(RETRY).await;
    };
    match &result {
        StepResult::Issuer(_) => warnings
            .iter()
            .for_each(|why| tracing::warn!("the ACME account is not registered: {why}")),
        StepResult::Certificate(name, _) if !warnings.is_empty() => {
            tracing::warn!("certificate for {name}: {}", warnings.join("; "));
        }
        StepResult::Certificate(name, CertificateOutcome::Issued { signed, .. }) => {
            if let Some(directory) = &signed.directory {
                tracing::info!(
                    directory,
                    until = signed.expires_at.rfc3339(),
                    "got a certificate for {name}"
                );
            }
        }
        StepResult::Certificate(..) => {}
    }
    result
}

/// Whether names may need other certificates after an event.
fn changes_routes(event: &LogEvent) -> bool {
    let LogEvent::Applied(changes) = event else {
        return true;
    };
    changes
        .items
        .iter()
        .any(|change| match (&change.before, &change.after) {
            (Some(Object::Service(old)), Some(Object::Service(new))) => {
                old.spec.effective_routes() != new.spec.effective_routes()
                    || old.kept_routes().ne(new.kept_routes())
            }
            (Some(Object::Service(only)), None) | (None, Some(Object::Service(only))) => {
                only.spec.has_routes()
            }
            (_, Some(Object::Secret(_))) => true,
            (Some(Object::Access(ended)), None) if ended.entry.transient().is_some() => true,
            _ => [Key::Cluster, Key::Access(manager_core::state::API_ID)].contains(&change.key),
        })
}

/// Whether an event can change the next step of a certificate: by a request, the end of a job, or the loss of a node.
fn concerns_steps(event: &LogEvent) -> bool {
    let LogEvent::Applied(changes) = event else {
        return true;
    };
    changes
        .items
        .iter()
        .any(|change| match (&change.before, &change.after) {
            (Some(Object::Node(old)), Some(Object::Node(new))) => old.status.state != new.status.state,
            (Some(Object::Service(service)), _) => service.job.is_some(),
            _ => matches!(change.key, Key::Certificate(_) | Key::Issuers(_) | Key::Node(_)),
        })
}
