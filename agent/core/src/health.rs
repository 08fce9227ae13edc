//! Decides from the results of probes whether a container is healthy, by the same rules as Docker. Readiness checks use
//! these rules too.

use std::time::Duration;

use model::Timestamp;
use model::object::{CheckStanding, QuotedText, Task};
use model::spec::{Healthcheck, Mount, MountKind, NetProbe};

/// Result of the health check of a running container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Health {
    /// No result yet.
    Starting,
    /// A probe succeeded, or the container has no health check.
    Healthy,
    /// The configured number of probes failed in a row.
    Unhealthy,
}

impl Health {
    /// The word that clients of Docker know.
    pub fn word(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Healthy => "healthy",
            Self::Unhealthy => "unhealthy",
        }
    }
}

/// Maximum number of bytes that are stored of a probe's output.
pub const OUTPUT_MAX: usize = 4096;

/// The text about a task whose health check fails. `probe` is the last result, and `has_passed` tells
/// whether the check ever succeeded.
pub fn failure(probe: QuotedText, has_passed: bool) -> QuotedText {
    // The advice comes first, because tables cut long texts.
    let what = if has_passed {
        "unhealthy container"
    } else {
        "unhealthy container: its health check never passed; if it needs longer to start, raise start_period"
    };
    if has_passed || probe == QuotedText::default() {
        probe.about(what)
    } else {
        probe.about(&format!("{what}. Last probe"))
    }
}

/// Whether a probe failed because the container lacks its program. The usual `|| exit 1` hides the exit code of the shell.
pub fn lacks_program(exit_code: i32, output: &str) -> bool {
    let is_of_shell = |line: &str| {
        let program = line.split(':').next().and_then(|path| path.rsplit('/').next());
        matches!(program, Some("sh" | "ash" | "bash" | "dash")) && line.ends_with(" not found")
    };
    // The dynamic loader also ends with 127, and then the image is broken.
    let is_of_loader = ["shared librar", "symbol"]
        .iter()
        .any(|words| output.contains(words));
    (exit_code == 127 && !is_of_loader)
        || (exit_code != 0 && !output.is_empty() && output.lines().all(is_of_shell))
}

/// Adds a failed probe to `standing`, and returns the health by which the task is treated. A check without its program says
/// nothing about the service, so the task serves, as in Compose.
pub fn excuse(standing: &mut CheckStanding, health: Health, lacks_program: bool) -> Health {
    let is_over = health == Health::Unhealthy;
    if lacks_program {
        let found = if is_over {
            CheckStanding::StillMissing
        } else {
            CheckStanding::Missing
        };
        *standing = found.max(*standing);
    }
    if standing.is_missing() && (lacks_program || !is_over) {
        Health::Healthy
    } else {
        health
    }
}

/// Tolerance for comparing timestamps, which are rounded to milliseconds.
const ROUNDING: Duration = Duration::from_millis(1);
/// Shortest pause before an extra probe. A small server listens within this time.
const EXTRA_PAUSE_MIN: Duration = Duration::from_millis(5);

/// The pause before the next extra probe, when the check has `waited` so long for its first regular one.
pub fn extra_pause(waited: Duration) -> Duration {
    (waited / 2).max(EXTRA_PAUSE_MIN)
}

/// Whether one of the `serving` tasks shows that the program of `task` outlives the pause before its first regular probe. Only then
/// may it have extra probes: a program that answers and crashes at once must replace no task.
///
/// Another task says nothing about a program that may fail at its data, or at a port of the host.
pub fn is_proven<'a>(task: &Task, mut serving: impl Iterator<Item = &'a Task>) -> bool {
    let has_data = |mount: &Mount| {
        !mount.read_only && matches!(mount.kind, MountKind::Volume { .. } | MountKind::Bind { .. })
    };
    let version = |task: &Task| (task.service, task.spec_version);
    !task.spec.host_network
        && !task.spec.mounts().any(has_data)
        && serving.any(|other| other.id != task.id && version(other) == version(task))
}

/// Counts the failed probes of one container, and decides whether the container is healthy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeCounter {
    /// The settings of the health check, with all defaults filled in.
    check: Healthcheck,
    started: Timestamp,
    /// When the last failed probe was counted. Before the first failure, the end of the delay.
    counted: Timestamp,
    failures: u32,
    successes: u32,
    /// Whether the check has ever passed, which ends the start period.
    has_passed: bool,
    /// Whether this is a startup or readiness check without any result.
    is_eager: bool,
    /// The present health of the container.
    pub health: Health,
}

fn or_default(d: Duration, default: Duration) -> Duration {
    if d.is_zero() { default } else { d }
}

impl ProbeCounter {
    /// Begins to count the probes of the health check of a container that started at `started`.
    pub fn new(check: Healthcheck, started: Timestamp) -> Self {
        let s = Duration::from_secs;
        let mut counter = Self::with(check, started, [s(30), s(30), s(5)]);
        if counter.check.assume_healthy {
            counter.health = Health::Healthy;
        }
        counter
    }

    /// Begins to count the probes of a startup check.
    pub fn for_startup(check: Healthcheck, started: Timestamp) -> Self {
        let s = Duration::from_secs;
        Self {
            is_eager: true,
            ..Self::with(check, started, [s(30), s(30), s(1)])
        }
    }

    /// Begins to count the probes of a readiness check. Until the first success, probes are frequent and failures do
    /// not count, because the container is not ready anyway.
    pub fn for_readiness(check: Healthcheck, started: Timestamp) -> Self {
        let s = Duration::from_secs;
        let mut counter = Self::with(check, started, [s(5), s(5), s(1)]);
        counter.check.start_period = Duration::MAX;
        counter.is_eager = true;
        counter
    }

    /// Marks the container as healthy from the beginning, because an earlier agent has already found it healthy.
    pub fn already_healthy(mut self) -> Self {
        (self.health, self.has_passed) = (Health::Healthy, true);
        self
    }

    fn with(check: Healthcheck, started: Timestamp, [interval, timeout, first]: [Duration; 3]) -> Self {
        let check = Healthcheck {
            interval: or_default(check.interval, interval),
            timeout: or_default(check.timeout, timeout),
            retries: if check.retries == 0 { 3 } else { check.retries },
            start_interval: or_default(check.start_interval, first),
            ..check
        };
        Self {
            counted: started + check.delay,
            check,
            started,
            failures: 0,
            successes: 0,
            has_passed: false,
            is_eager: false,
            health: Health::Starting,
        }
    }

    /// The settings of the health check, with all defaults filled in.
    pub fn check(&self) -> &Healthcheck {
        &self.check
    }

    /// Time limit of one probe.
    pub fn timeout(&self) -> Duration {
        self.check.timeout
    }

    fn is_starting(&self, now: Timestamp) -> bool {
        !self.has_passed && now.since(self.started) < self.check.start_period
    }

    /// Time until the next probe. It is short until the container is healthy or unhealthy, so that a healthy container
    /// gets clients as soon as possible.
    pub fn pause(&self, now: Timestamp) -> Duration {
        let Healthcheck {
            interval,
            start_interval,
            ..
        } = self.check;
        let delay = self.check.delay.saturating_sub(now.since(self.started));
        if delay > ROUNDING {
            return delay;
        }
        match self.health {
            Health::Starting if self.successes > 0 => interval,
            Health::Starting if self.is_starting(now) => start_interval,
            Health::Starting => start_interval.min(interval),
            Health::Healthy | Health::Unhealthy => interval,
        }
    }

    /// The probe that may be tried during the pause that begins at `now`. Only its success counts. A command costs a process, and
    /// the success of a health check ends its start period, so neither has extra probes.
    pub fn extra_probe(&self, now: Timestamp) -> Option<&NetProbe> {
        let is_due = self.is_eager && !self.has_passed && now.since(self.started) >= self.check.delay;
        self.check.net.as_ref().filter(|_| is_due)
    }

    /// Adds the result of a probe that ended at `now`.
    pub fn observe(&mut self, success: bool, now: Timestamp) {
        self.is_eager = false;
        if success {
            self.failures = 0;
            self.successes = self.successes.saturating_add(1);
            if self.successes >= self.check.successes {
                (self.health, self.has_passed) = (Health::Healthy, true);
            }
            return;
        }
        self.successes = 0;
        if self.is_starting(now) {
            return;
        }
        // Early probes are more frequent than `interval`. They must not end a slow start sooner than regular probes
        // would.
        let is_early = now.since(self.counted) + ROUNDING < self.check.interval;
        if self.health == Health::Starting && is_early {
            return;
        }
        self.counted = now;
        self.failures += 1;
        if self.failures >= self.check.retries {
            self.health = Health::Unhealthy;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_program_differs_from_a_missing_page() {
        for (code, output, wanted) in [
            (127, "", true),
            (
                127,
                "app: error while loading shared libraries: libssl.so.3",
                false,
            ),
            (1, "/bin/sh: 1: curl: not found", true),
            (1, "bash: line 1: curl: command not found", true),
            (1, "sh: curl: not found\nwget: connection refused", false),
            (1, "error: not found", false),
            (1, "", false),
        ] {
            assert_eq!(lacks_program(code, output), wanted, "{output}");
        }
    }

    #[test]
    fn a_task_serves_from_the_first_probe_that_lacks_its_program() {
        use CheckStanding::{Missing, Passed, StillMissing, Unknown};
        use Health::{Healthy, Starting, Unhealthy};
        for (mut standing, health, lacks, wanted) in [
            (Unknown, Starting, false, (Starting, Unknown)),
            (Unknown, Starting, true, (Healthy, Missing)),
            (Missing, Unhealthy, true, (Healthy, StillMissing)),
            (Missing, Starting, false, (Healthy, Missing)),
            (Missing, Unhealthy, false, (Unhealthy, Missing)),
            (Passed, Unhealthy, true, (Unhealthy, Passed)),
        ] {
            assert_eq!((excuse(&mut standing, health, lacks), standing), wanted);
        }
    }

    #[test]
    fn failures_count_in_a_row_and_not_in_the_start_period() {
        let check = Healthcheck {
            test: vec!["CMD".into()],
            retries: 2,
            start_period: Duration::from_secs(10),
            ..Healthcheck::default()
        };
        let mut c = ProbeCounter::new(check, Timestamp(0));
        assert_eq!(c.pause(Timestamp(0)), Duration::from_secs(5));
        for (at, success, want) in [
            (1, false, Health::Starting),
            (2, false, Health::Starting),
            (3, false, Health::Starting),
            (4, true, Health::Healthy),
            (5, false, Health::Healthy),
            (6, true, Health::Healthy),
            (7, false, Health::Healthy),
            (8, false, Health::Unhealthy),
        ] {
            c.observe(success, Timestamp(at * 1000));
            assert_eq!(c.health, want, "at {at} s");
        }
        assert_eq!(c.pause(Timestamp(9_000)), Duration::from_secs(30));
    }

    #[test]
    fn early_probes_are_frequent_and_do_not_end_a_slow_start() {
        let check = Healthcheck {
            test: vec!["CMD".into()],
            interval: Duration::from_secs(300),
            ..Healthcheck::default()
        };
        let mut c = ProbeCounter::new(check, Timestamp(0));
        let ended = (1..).map(|n| Timestamp(n * 5_000)).find(|now| {
            assert_eq!(c.pause(*now), Duration::from_secs(5));
            c.observe(false, *now);
            c.health != Health::Starting
        });
        assert_eq!((ended, c.health), (Some(Timestamp(900_000)), Health::Unhealthy));
        c.observe(true, Timestamp(900_001));
        assert_eq!(c.pause(Timestamp(900_001)), Duration::from_secs(300));
    }

    #[test]
    fn readiness_is_probed_often_until_the_first_success() {
        let check = Healthcheck {
            test: vec!["CMD".into()],
            ..Healthcheck::default()
        };
        let mut c = ProbeCounter::for_readiness(check, Timestamp(0));
        let s = Duration::from_secs;
        assert_eq!(c.timeout(), s(5));
        for (at, success, want, pause) in [
            (1, false, Health::Starting, s(1)),
            (10_000, false, Health::Starting, s(1)),
            (10_001, true, Health::Healthy, s(5)),
            (10_002, false, Health::Healthy, s(5)),
            (10_003, false, Health::Healthy, s(5)),
            (10_004, false, Health::Unhealthy, s(5)),
            (10_005, true, Health::Healthy, s(5)),
        ] {
            let now = Timestamp(at * 1000);
            c.observe(success, now);
            assert_eq!((c.health, c.pause(now)), (want, pause), "at {at} s");
        }
    }

    #[test]
    fn only_a_serving_task_of_the_same_version_proves_a_program() {
        let task = |id, service, spec_version| Task {
            id: model::TaskId(id),
            service: model::ServiceId(service),
            spec_version,
            ..Task::default()
        };
        let new = task(1, 1, 2);
        let (mut in_host_network, mut with_data) = (new.clone(), new.clone());
        std::sync::Arc::make_mut(&mut in_host_network.spec).host_network = true;
        let spec = std::sync::Arc::make_mut(&mut with_data.spec);
        spec.container.mounts.push(Mount {
            kind: MountKind::Bind {
                source: "/srv".into(),
                propagation: String::new(),
                non_recursive: false,
                create_source: false,
            },
            target: "/data".into(),
            read_only: false,
        });
        for (name, starting, serving, wanted) in [
            ("same version", &new, task(2, 1, 2), true),
            ("old version", &new, task(2, 1, 1), false),
            ("other service", &new, task(2, 2, 2), false),
            ("itself", &new, task(1, 1, 2), false),
            ("host network", &in_host_network, task(2, 1, 2), false),
            ("data", &with_data, task(2, 1, 2), false),
        ] {
            assert_eq!(is_proven(starting, std::iter::once(&serving)), wanted, "{name}");
        }
    }

    #[test]
    fn extra_probes_come_only_between_the_delay_and_the_first_result() {
        let check = Healthcheck {
            net: Some(NetProbe::Tcp { port: 80 }),
            delay: Duration::from_secs(1),
            successes: 2,
            ..Healthcheck::default()
        };
        let (start, now) = (Timestamp(0), Timestamp(1_000));
        let ready = ProbeCounter::for_readiness(check.clone(), start);
        assert_eq!(ready.extra_probe(Timestamp(999)), None);
        let after = |success| {
            let mut counter = ready.clone();
            counter.observe(success, now);
            counter
        };
        for (counter, wanted) in [
            (ready.clone(), true),
            (ProbeCounter::for_startup(check.clone(), start), true),
            (after(true), false),
            (after(false), false),
            (ready.clone().already_healthy(), false),
            (ProbeCounter::new(check, start), false),
            (ProbeCounter::for_readiness(Healthcheck::default(), start), false),
        ] {
            assert_eq!(counter.extra_probe(now).is_some(), wanted, "{counter:?}");
        }
    }

    #[test]
    fn probes_begin_after_the_delay_and_pass_after_enough_successes() {
        use Health::{Healthy, Starting, Unhealthy};
        let s = Duration::from_secs;
        let check = Healthcheck {
            delay: s(60),
            interval: s(2),
            retries: 2,
            successes: 2,
            assume_healthy: true,
            ..Healthcheck::default()
        };
        let start = Timestamp(0);
        for (mut counter, results, before, end) in [
            (
                ProbeCounter::new(check.clone(), start),
                "--",
                Healthy,
                (62_000, Unhealthy),
            ),
            (
                ProbeCounter::for_startup(check.clone(), start),
                "-----",
                Starting,
                (64_000, Unhealthy),
            ),
            (
                ProbeCounter::for_readiness(check, start),
                "+-++",
                Starting,
                (65_000, Healthy),
            ),
        ] {
            let mut now = start;
            for result in results.chars() {
                assert_eq!(counter.health, before, "{results}");
                now = now + counter.pause(now);
                counter.observe(result == '+', now);
            }
            assert_eq!((now.0, counter.health), end, "{results}");
        }
    }
}
