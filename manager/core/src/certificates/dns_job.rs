//! The jobs that set and remove the TXT record of DNS-01. Each is a copy of the service that the operator has named.

use std::sync::Arc;
use std::time::Duration;

use model::Timestamp;
use model::ids::IdSource;
use model::job::RunState;
use model::object::{Certificate, Key, Kind, Service};
use model::spec::{RestartCondition, STACK_LABEL, ServiceMode, ServiceSpec};

use crate::admit::{self, Refusal, RefusalKind};
use crate::state::State;
use crate::txn::{Action, Txn};

/// Label of a job with the value of its record. Only services with this label are ever removed here.
const VALUE_LABEL: &str = "rswarm.acme.value";
/// Longest time of a job. It includes the download of the image, and the wait until the name servers have the record.
pub const JOB_TIME_MAX: Duration = Duration::from_secs(15 * 60);

/// What a job does with the TXT record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DnsAction {
    /// It adds the record.
    Present,
    /// It removes the record.
    Cleanup,
}

impl DnsAction {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Present => "present",
            Self::Cleanup => "cleanup",
        }
    }
}

/// The state of the job for the present record of a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum JobProgress {
    Missing,
    /// The job may run until this time of the log.
    Runs(Timestamp),
    Completed,
    Failed,
}

/// Name of the service of a job.
pub(super) fn name(certificate: &Certificate, action: DnsAction) -> String {
    format!("acme-{}-{}", certificate.id.short(), action.as_str())
}

fn service_named<'a>(state: &'a State, name: &str) -> Option<&'a Arc<Service>> {
    let Key::Service(id) = state.named(Kind::Service, name)? else {
        return None;
    };
    state.service(id)
}

/// The job of a certificate, also that for an earlier record.
fn find<'a>(state: &'a State, certificate: &Certificate, action: DnsAction) -> Option<&'a Arc<Service>> {
    service_named(state, &name(certificate, action)).filter(|job| job.spec.labels.contains_key(VALUE_LABEL))
}

/// Whether the cluster has made this job for a certificate, which then shows its failure.
pub(crate) fn is_dns_job(service: &Service) -> bool {
    service.spec.labels.contains_key(VALUE_LABEL)
}

fn run_state(job: &Service) -> RunState {
    let run = job.job.as_ref().and_then(|job| job.runs.last());
    run.map_or(RunState::Failed, |run| run.state)
}

pub(super) fn progress(state: &State, certificate: &Certificate, action: DnsAction) -> JobProgress {
    let job = find(state, certificate, action);
    let Some(job) = job.filter(|job| job.spec.labels.get(VALUE_LABEL) == certificate.dns_value.as_ref())
    else {
        return JobProgress::Missing;
    };
    match run_state(job) {
        RunState::Active => JobProgress::Runs(job.meta.created_at + JOB_TIME_MAX),
        RunState::Completed => JobProgress::Completed,
        RunState::Failed | RunState::Replaced => JobProgress::Failed,
    }
}

/// Removes the jobs of a certificate whose state `goes` accepts.
pub(super) fn remove(
    state: &State,
    certificate: &Certificate,
    goes: impl Fn(RunState) -> bool,
) -> Vec<Action> {
    let jobs = [DnsAction::Present, DnsAction::Cleanup].map(|action| find(state, certificate, action));
    let jobs = jobs.into_iter().flatten().filter(|job| goes(run_state(job)));
    jobs.map(|job| Action::Delete(Key::Service(job.id))).collect()
}

/// Creates a job. If another job of the certificate is in the way, the transaction only removes that one.
///
/// # Errors
/// [`Refusal`] if the operator's service is missing, or its copy is refused.
pub(super) fn start(
    state: &State,
    certificate: &Certificate,
    action: DnsAction,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Result<Txn, Refusal> {
    let mut actions = remove(state, certificate, |run| run == RunState::Active);
    actions.extend(find(state, certificate, action).map(|old| Action::Delete(Key::Service(old.id))));
    if !actions.is_empty() {
        let expect = Vec::new();
        return Ok(Txn { expect, actions });
    }
    let wanted = state
        .issuers()
        .and_then(|issuers| issuers.acme.dns_job.as_deref());
    let template = wanted.and_then(|name| service_named(state, name)).ok_or_else(|| {
        let message = "the service for DNS-01 does not exist: name one with rswarm swarm update --acme-dns-job SERVICE";
        Refusal::new(RefusalKind::NotFound, message)
    })?;
    Ok(admit::create_service(state, copy(template, certificate, action), now, ids)?.txn)
}

fn copy(template: &Service, certificate: &Certificate, action: DnsAction) -> ServiceSpec {
    let value = certificate.dns_value.clone().unwrap_or_default();
    let domain = certificate.name.trim_start_matches("*.");
    let mut task = template.spec.task.clone();
    for container in task.containers_mut() {
        container.env.extend([
            format!("ACME_ACTION={}", action.as_str()),
            format!("ACME_DOMAIN={domain}"),
            format!("ACME_NAME=_acme-challenge.{domain}"),
            format!("ACME_VALUE={value}"),
        ]);
        // The copy belongs to no stack.
        container.labels.remove(STACK_LABEL);
    }
    // The back-off of the certificate decides about the next attempt.
    task.restart.condition = RestartCondition::None;
    // Several copies run at once.
    task.depends_on.clear();
    for network in &mut task.networks {
        (network.aliases, network.address, network.address6) = Default::default();
    }
    ServiceSpec {
        name: name(certificate, action),
        labels: [(VALUE_LABEL.to_owned(), value)].into(),
        task,
        mode: ServiceMode::ReplicatedJob {
            completions: 1,
            max_concurrent: 1,
        },
        ..ServiceSpec::default()
    }
}
