//! Converts health, readiness and startup checks.

use model::spec::Healthcheck;

use super::context::StackContext;
use crate::compose::{ComposeCheck, ComposeProbe};

pub(super) fn check(
    check: Option<&ComposeCheck>,
    path: &str,
    stack: &mut StackContext<'_>,
) -> Option<Healthcheck> {
    let check = check?;
    if check.disable {
        return Some(Healthcheck {
            test: vec!["NONE".to_owned()],
            ..Healthcheck::default()
        });
    }
    if let Some(second) = check.probes.get(1) {
        let message = "has several probes: use only one of test, http, tcp and grpc";
        stack.report.problem(second.at, path, message);
    }
    let (test, net) = match check.probes.first().map(|probe| &probe.value) {
        Some(ComposeProbe::Test(test)) => (test.clone(), None),
        Some(ComposeProbe::Net(probe)) => (Vec::new(), Some(probe.clone())),
        None => (Vec::new(), None),
    };
    Some(Healthcheck {
        test,
        net,
        interval: check.interval.unwrap_or_default(),
        timeout: check.timeout.unwrap_or_default(),
        retries: check.retries.unwrap_or(0),
        start_period: check.start_period.unwrap_or_default(),
        start_interval: check.start_interval.unwrap_or_default(),
        delay: check.delay.unwrap_or_default(),
        assume_healthy: check.assume_healthy,
        successes: check.successes.unwrap_or(0),
    })
}
