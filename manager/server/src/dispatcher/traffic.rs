//! Collects the reports of the nodes about the traffic of routes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use manager_core::traffic::idle::{Idle, IdleWatch};
use manager_core::traffic::judge::{Judge, Ruling};
use manager_core::traffic::{RequestCounts, RouteFigures, ServiceTraffic, Traffic, TrafficReport};
use model::object::NodeState;
use parking_lot::Mutex;
use proto::dispatch as wire;
use tokio::sync::Notify;

use super::Sessions;

/// The traffic that the nodes have reported to this leader.
pub(crate) struct TrafficReports {
    sessions: Arc<Sessions>,
    pub(super) traffic: Mutex<Traffic>,
    judge: Mutex<Judge>,
    idle: Mutex<IdleWatch>,
    /// Notified by each report.
    pub(crate) reported: Notify,
}

impl TrafficReports {
    pub(super) fn new(sessions: Arc<Sessions>) -> Self {
        Self {
            sessions,
            traffic: Mutex::default(),
            judge: Mutex::default(),
            idle: Mutex::default(),
            reported: Notify::new(),
        }
    }

    /// Forgets everything, because another manager may have got the reports meanwhile.
    pub(crate) fn clear(&self) {
        *self.traffic.lock() = Traffic::default();
        *self.judge.lock() = Judge::default();
        *self.idle.lock() = IdleWatch::default();
    }

    /// Adds the report of a node, and returns its content.
    pub(crate) fn report(&self, request: wire::ReportTrafficRequest) -> TrafficReport {
        let report = TrafficReport {
            routes: (request.routes.into_iter())
                .map(|route| (route.name, counts(route.requests)))
                .collect(),
            services: request.services.into_iter().filter_map(service).collect(),
        };
        let (state, now) = (self.sessions.log.read(), self.sessions.uptime());
        self.traffic.lock().take(&state, &report, now);
        self.judge.lock().take(&state, &report, now);
        self.reported.notify_one();
        report
    }

    /// The figures of the routes that had a request in the last minute, by their names.
    pub(crate) fn routes(&self) -> BTreeMap<String, RouteFigures> {
        self.traffic.lock().routes(self.sessions.uptime())
    }

    /// The requests of the canaries of a service, and of its old tasks.
    pub(crate) fn canary_sides(&self, service: &model::object::Service) -> Option<[RequestCounts; 2]> {
        self.judge.lock().sides(service).cloned()
    }

    /// The verdicts about canaries that must be written now, and the services that should fall asleep.
    pub(crate) fn review(&self) -> (Vec<Ruling>, Vec<Idle>) {
        let (state, now) = (self.sessions.log.read(), self.sessions.uptime());
        let hears_all = {
            let nodes = self.sessions.nodes();
            (state.nodes()).all(|n| n.status.state != NodeState::Ready || nodes.watch.is_heard(n.id, now))
        };
        let rulings = self.judge.lock().review(&state, now);
        let mut traffic = self.traffic.lock();
        traffic.expire(&state, now);
        (rulings, self.idle.lock().review(&state, &traffic, hears_all, now))
    }
}

fn counts(counts: Option<wire::RequestCounts>) -> RequestCounts {
    let counts = counts.unwrap_or_default();
    let bounds = counts.bounds_us.into_iter().map(Duration::from_micros);
    RequestCounts {
        requests: counts.requests,
        errors: counts.errors,
        unanswered: counts.unanswered,
        durations: bounds.zip(counts.in_bucket).collect(),
    }
}

fn service(service: wire::ServiceTraffic) -> Option<(model::ServiceId, ServiceTraffic)> {
    let traffic = ServiceTraffic {
        busy: Duration::from_micros(service.busy_us),
        known_canary: service.known_canary.parse().ok(),
        old: counts(service.old),
        canary: counts(service.canary),
    };
    Some((service.service.parse().ok()?, traffic))
}
