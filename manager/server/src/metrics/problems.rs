//! The list of problems as metrics.

use std::collections::BTreeSet;

use manager_core::State;
use model::problem::{ClusterProblem, Severity};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// Adds the number of problems, and two series for each. Causes change too often to be labels.
pub(super) fn add(registry: &mut Registry, state: &State, problems: &[ClusterProblem]) {
    let [counts, since, open] =
        std::array::from_fn(|_| Family::<Vec<(&'static str, String)>, Gauge>::default());
    let label = |severity: Severity| vec![("severity", severity.as_str().to_owned())];
    for severity in [Severity::Warning, Severity::Critical] {
        counts.get_or_create(&label(severity)).set(0);
    }
    let stored: BTreeSet<_> = state
        .problems()
        .map(|problem| (problem.kind, &problem.subject))
        .collect();
    for problem in problems {
        let mut labels = label(problem.severity);
        counts.get_or_create(&labels).inc();
        let stack = problem.affected.first().and_then(|object| object.stack.clone());
        labels.extend([
            ("kind", problem.kind.as_str().to_owned()),
            ("subject", problem.subject.clone()),
            ("stack", stack.unwrap_or_default()),
        ]);
        let is_open = stored.contains(&(problem.kind, &problem.subject));
        open.get_or_create(&labels).set(is_open.into());
        since
            .get_or_create(&labels)
            .set(i64::try_from(problem.since.0 / 1000).unwrap_or(i64::MAX));
    }
    registry.register("rswarm_problems", "Number of problems of the cluster", counts);
    let help = "Beginning of the problem, in seconds since 1970";
    registry.register("rswarm_problem_start_timestamp_seconds", help, since);
    registry.register(
        "rswarm_problem_open",
        "Whether the problem has outlasted its waiting time",
        open,
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_is_counted_before_it_is_open() {
        let problem = ClusterProblem {
            subject: "a.test/\"b".into(),
            ..ClusterProblem::default()
        };
        let (mut registry, mut text) = (Registry::default(), String::new());
        add(&mut registry, &State::new(), &[problem]);
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        for line in [
            r#"rswarm_problems{severity="critical"} 0"#,
            r#"rswarm_problems{severity="warning"} 1"#,
            r#"rswarm_problem_open{severity="warning",kind="other",subject="a.test/\"b",stack=""} 0"#,
        ] {
            assert!(text.contains(line), "{line} is not in {text}");
        }
    }
}
