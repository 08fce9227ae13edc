//! The results of the health checks of this host's containers, with or without a service.

use std::collections::BTreeMap;

use agent_core::health::Health;
use model::TaskId;
use model::object::QuotedText;
use parking_lot::Mutex;
use proto::host as w;

use crate::clock::now;
use crate::events::{EventLog, EventSubject};

/// Number of results that are kept, as in Docker.
const LOG_MAX: usize = 5;

/// The result of a probe.
#[derive(Debug, Clone)]
pub(crate) struct ProbeVerdict {
    /// The health of the container after the probe.
    pub(crate) health: Health,
    /// Whether this probe succeeded.
    pub(crate) is_success: bool,
    /// Whether the container lacks the program of the probe.
    pub(crate) lacks_program: bool,
    /// The output of the probe, or why it failed.
    pub(crate) output: QuotedText,
    /// Start of the probe, in milliseconds since 1970. Zero: the health is assumed, without a probe.
    pub(crate) started_ms: u64,
}

impl Default for ProbeVerdict {
    fn default() -> Self {
        Self {
            health: Health::Starting,
            is_success: false,
            lacks_program: false,
            output: QuotedText::default(),
            started_ms: 0,
        }
    }
}

/// The health of a container.
#[derive(Debug, Clone, Default)]
pub(crate) struct HealthReport {
    /// `None` if the container has no health check.
    pub(crate) health: Option<Health>,
    /// Number of failed probes in a row.
    pub(crate) failures: u32,
    /// The last results, the oldest first.
    pub(crate) log: Vec<w::HealthResult>,
}

/// The health of each container that has a health check, by the number of the container. A report stays after the end of the program.
#[derive(Default)]
pub(crate) struct HealthReports(Mutex<BTreeMap<TaskId, HealthReport>>);

impl HealthReports {
    pub(crate) fn get(&self, number: TaskId) -> HealthReport {
        self.0.lock().get(&number).cloned().unwrap_or_default()
    }

    /// The health of a container in the word of Docker; empty without a health check.
    pub(crate) fn word(&self, number: TaskId) -> String {
        let health = self.0.lock().get(&number).and_then(|report| report.health);
        health.map(Health::word).unwrap_or_default().into()
    }

    /// Begins the report of a new run.
    pub(super) fn begin(&self, number: TaskId, health: Health) {
        let report = HealthReport {
            health: Some(health),
            ..HealthReport::default()
        };
        self.0.lock().insert(number, report);
    }

    /// Adds the result of a probe, and an event if the health has changed.
    pub(crate) fn add(
        &self,
        number: TaskId,
        verdict: &ProbeVerdict,
        events: &EventLog,
        subject: &dyn EventSubject,
    ) {
        let mut reports = self.0.lock();
        let report = reports.entry(number).or_default();
        let before = report.health.replace(verdict.health);
        report.failures = if verdict.is_success {
            0
        } else {
            report.failures + 1
        };
        if report.log.len() >= LOG_MAX {
            report.log.remove(0);
        }
        report
            .log
            .extend((verdict.started_ms > 0).then(|| w::HealthResult {
                started_at_ms: verdict.started_ms,
                ended_at_ms: now().0,
                exit_code: i32::from(!verdict.is_success),
                output: verdict.output.whole(),
            }));
        drop(reports);
        if before != Some(verdict.health) && verdict.health != Health::Starting {
            // Clients such as Traefik look for exactly this text.
            events.container(subject, &format!("health_status: {}", verdict.health.word()), &[]);
        }
    }

    pub(crate) fn forget(&self, number: TaskId) {
        self.0.lock().remove(&number);
    }
}
