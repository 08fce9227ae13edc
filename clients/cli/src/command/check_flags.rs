//! Options for health checks, readiness checks and hooks.

use std::time::Duration;

use deploy::healthcheck::{parse_http, parse_port};
use model::spec::{ContainerSpec, Healthcheck, Hook, NetProbe};
use model::units::parse_duration;

use super::given::set;

// Options for health checks, readiness checks and hooks.
#[derive(clap::Args, Default)]
pub(crate) struct CheckArgs {
    /// Check health by running this shell command in the container: exit code 0 means healthy
    #[arg(long, group = "health-way", value_name = "COMMAND")]
    health_cmd: Option<String>,
    /// Check health by an HTTP GET request to the container: a status from 200 to 399 means healthy
    #[arg(long, group = "health-way", value_name = "PORT[/PATH]", value_parser = parse_http)]
    health_http: Option<NetProbe>,
    /// Check health by a TCP connection to the container: an accepted connection means healthy
    #[arg(long, group = "health-way", value_name = "PORT", value_parser = parse_port)]
    health_tcp: Option<u16>,
    /// Time between health checks [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    health_interval: Option<Duration>,
    /// Maximum time of one health check [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    health_timeout: Option<Duration>,
    /// Consecutive failures after which a task is unhealthy [default: 3]. An unhealthy task is stopped, and its restart policy applies
    #[arg(long, value_name = "NUMBER")]
    health_retries: Option<u32>,
    /// Time after the start of a container in which failed health checks do not count [default: 0]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    health_start_period: Option<Duration>,
    /// Time between health checks during the start period [default: 5s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    health_start_interval: Option<Duration>,
    /// Disable the health check, also that of the image
    #[arg(long)]
    no_healthcheck: bool,
    /// Check readiness by running this shell command in the container. A task that is not ready gets no connections, but keeps running
    #[arg(long, group = "ready-way", value_name = "COMMAND")]
    ready_cmd: Option<String>,
    /// Check readiness by an HTTP GET request to the container: a status from 200 to 399 means ready
    #[arg(long, group = "ready-way", value_name = "PORT[/PATH]", value_parser = parse_http)]
    ready_http: Option<NetProbe>,
    /// Check readiness by a TCP connection to the container: an accepted connection means ready
    #[arg(long, group = "ready-way", value_name = "PORT", value_parser = parse_port)]
    ready_tcp: Option<u16>,
    /// Time between readiness checks [default: 5s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    ready_interval: Option<Duration>,
    /// Maximum time of one readiness check [default: 5s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    ready_timeout: Option<Duration>,
    /// Consecutive failures after which a task is not ready [default: 3]
    #[arg(long, value_name = "NUMBER")]
    ready_retries: Option<u32>,
    /// Time between readiness checks until the task is ready for the first time [default: 1s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    ready_start_interval: Option<Duration>,
    /// Remove the readiness check: a task is ready while it is healthy
    #[arg(long, conflicts_with = "ready-way")]
    no_readiness: bool,
    /// Run a shell command before each task starts, in a container with the same image, mounts and networks; if it fails, the task does
    /// not start (repeatable). The given commands replace those of the service; an empty text removes them
    #[arg(long, value_name = "COMMAND")]
    pre_start_cmd: Vec<String>,
    /// Run a shell command in each container after its start and before its first health check; if it fails, the task fails
    /// (repeatable). The given commands replace those of the service; an empty text removes them
    #[arg(long, value_name = "COMMAND")]
    post_start_cmd: Vec<String>,
    /// Run a shell command in each container before its stop signal, within the stop grace period (repeatable). The
    /// given commands replace those of the service; an empty text removes them
    #[arg(long, value_name = "COMMAND")]
    pre_stop_cmd: Vec<String>,
}

/// The options of either the health check or the readiness check.
struct CheckOptions<'a> {
    cmd: &'a Option<String>,
    http: &'a Option<NetProbe>,
    tcp: Option<u16>,
    retries: Option<u32>,
    /// Interval, timeout, start period and start interval.
    times: [Option<Duration>; 4],
}

impl CheckOptions<'_> {
    fn apply(&self, check: &mut Option<Healthcheck>) {
        let net = self.http.clone().or(self.tcp.map(|port| NetProbe::Tcp { port }));
        let timed = self.retries.is_some() || self.times.iter().any(Option::is_some);
        if self.cmd.is_none() && net.is_none() && !timed {
            return;
        }
        let h = check.get_or_insert_default();
        // A check has only one method, so a new method replaces the old one.
        if let Some(command) = self.cmd {
            (h.test, h.net) = (vec!["CMD-SHELL".into(), command.clone()], None);
        } else if net.is_some() {
            (h.test, h.net) = (Vec::new(), net);
        }
        set(&self.retries, &mut h.retries);
        let fields = [
            &mut h.interval,
            &mut h.timeout,
            &mut h.start_period,
            &mut h.start_interval,
        ];
        for (given, field) in self.times.iter().zip(fields) {
            set(given, field);
        }
    }
}

impl CheckArgs {
    /// Applies the given options to a spec. Everything else in the spec stays unchanged.
    pub(super) fn apply(&self, c: &mut ContainerSpec) {
        if self.no_healthcheck {
            c.healthcheck = Some(Healthcheck {
                test: vec!["NONE".into()],
                ..Healthcheck::default()
            });
        } else {
            let health = CheckOptions {
                cmd: &self.health_cmd,
                http: &self.health_http,
                tcp: self.health_tcp,
                retries: self.health_retries,
                times: [
                    self.health_interval,
                    self.health_timeout,
                    self.health_start_period,
                    self.health_start_interval,
                ],
            };
            health.apply(&mut c.healthcheck);
        }
        if self.no_readiness {
            c.readiness = None;
        }
        let ready = CheckOptions {
            cmd: &self.ready_cmd,
            http: &self.ready_http,
            tcp: self.ready_tcp,
            retries: self.ready_retries,
            times: [
                self.ready_interval,
                self.ready_timeout,
                None,
                self.ready_start_interval,
            ],
        };
        ready.apply(&mut c.readiness);
        hooks(&self.pre_start_cmd, &mut c.pre_start);
        hooks(&self.post_start_cmd, &mut c.post_start);
        hooks(&self.pre_stop_cmd, &mut c.pre_stop);
    }
}

/// Replaces the hooks in a spec if any were given; an empty text removes them.
fn hooks(given: &[String], into: &mut Vec<Hook>) {
    if given.is_empty() {
        return;
    }
    let shell = |text: &String| Hook {
        command: vec!["/bin/sh".into(), "-c".into(), text.clone()],
        ..Hook::default()
    };
    *into = given.iter().filter(|text| !text.is_empty()).map(shell).collect();
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        checks: CheckArgs,
    }

    fn apply_line(line: &str, c: &mut ContainerSpec) -> Result<(), String> {
        let words = shlex::split(line).expect("closed quotes");
        let line =
            Line::try_parse_from(["x".to_owned()].into_iter().chain(words)).map_err(|e| e.to_string())?;
        line.checks.apply(c);
        Ok(())
    }

    #[test]
    fn a_new_method_replaces_the_old_one_and_keeps_the_times() {
        let mut c = ContainerSpec::default();
        apply_line(
            "--health-cmd 'ask me' --health-interval 2s --ready-tcp 80 --ready-retries 1",
            &mut c,
        )
        .unwrap();
        apply_line("--health-http 8080/live --ready-timeout 1s", &mut c).unwrap();
        let health = c.healthcheck.clone().expect("a check");
        assert_eq!((health.test.len(), health.interval.as_secs()), (0, 2));
        assert!(matches!(health.net, Some(NetProbe::Http { port: 8080, ref path, .. }) if path == "/live"));
        let ready = c.readiness.clone().expect("a check");
        assert_eq!(ready.net, Some(NetProbe::Tcp { port: 80 }));
        assert_eq!((ready.retries, ready.timeout.as_secs()), (1, 1));
        apply_line("--health-cmd again", &mut c).unwrap();
        let again = c.healthcheck.clone().expect("a check");
        assert_eq!((again.test[1].as_str(), again.net), ("again", None));
        apply_line("--no-healthcheck --no-readiness", &mut c).unwrap();
        assert!(c.healthcheck.is_some_and(|h| h.is_none()) && c.readiness.is_none());
    }

    #[test]
    fn new_hooks_replace_the_old_ones() {
        let mut c = ContainerSpec::default();
        let commands = |hooks: &[Hook]| hooks.iter().map(|h| h.command[2].clone()).collect::<Vec<_>>();
        apply_line("--pre-start-cmd 'a b' --pre-start-cmd c --pre-stop-cmd d", &mut c).unwrap();
        apply_line("--post-start-cmd e --health-tcp 80", &mut c).unwrap();
        assert_eq!(commands(&c.pre_start), ["a b", "c"]);
        assert_eq!(
            (commands(&c.post_start), commands(&c.pre_stop)),
            (vec!["e".into()], vec!["d".into()])
        );
        apply_line("--pre-start-cmd f --pre-stop-cmd ''", &mut c).unwrap();
        assert_eq!(
            (commands(&c.pre_start), c.pre_stop),
            (vec!["f".into()], Vec::new())
        );
    }

    #[test]
    fn contradictory_options_are_refused() {
        for (line, part) in [
            ("--health-cmd x --health-tcp 80", "cannot be used with"),
            ("--ready-http 80 --ready-tcp 80", "cannot be used with"),
            ("--no-readiness --ready-tcp 80", "cannot be used with"),
            ("--ready-tcp 0", "'--ready-tcp <PORT>': \"0\" is not a port"),
            ("--health-http x/y", "'--health-http <PORT[/PATH]>': x/y"),
            (
                "--ready-interval soon",
                "'--ready-interval <DURATION>': \"soon\" is not a duration",
            ),
        ] {
            let error = apply_line(line, &mut ContainerSpec::default()).expect_err(line);
            assert!(error.contains(part), "{line}: {error}");
        }
    }
}
