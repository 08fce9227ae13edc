//! Checks the health checks, readiness checks and hooks of a container.

use std::time::Duration;

use crate::spec::{ContainerSpec, HOOKS_MAX, Healthcheck, Hook, NetProbe, PROBE_HEADERS_MAX, PROBE_PATH_MAX};
use crate::units::format_duration;

use super::{Problems, SpecPart, duration};

/// Shortest duration for the interval, timeout and other times of a health check.
const TIME_MIN: Duration = Duration::from_millis(1);
/// Maximum size of all headers of a probe, in bytes. Servers refuse more.
const HEADER_BYTES_MAX: usize = 16 << 10;

/// Checks the probes and the hooks of a container.
pub(super) fn check(c: &ContainerSpec, out: &mut Problems<'_>) {
    for (part, kind, hooks) in kinds(c) {
        if hooks.len() > HOOKS_MAX {
            out.add(
                part,
                format!("the container has more than {HOOKS_MAX} {kind} hooks, which is the maximum"),
            );
        }
        out.note(part, hooks.iter().try_for_each(|hook| command(kind, hook)));
    }
    if let Some(h) = &c.healthcheck {
        out.note(SpecPart::Healthcheck, one("health", h));
    }
    if let Some(r) = &c.readiness {
        out.note(SpecPart::Readiness, readiness(r));
    }
    if let Some(s) = &c.startup {
        out.note(SpecPart::Startup, startup(s));
    }
    for (part, check) in checks(c) {
        if check.assume_healthy && part != SpecPart::Healthcheck {
            out.add(part, "assume_healthy is only for the health check: remove it");
        }
    }
}

pub(super) fn checks(c: &ContainerSpec) -> impl Iterator<Item = (SpecPart, &Healthcheck)> {
    let all = [
        (SpecPart::Healthcheck, &c.healthcheck),
        (SpecPart::Readiness, &c.readiness),
        (SpecPart::Startup, &c.startup),
    ];
    all.into_iter()
        .filter_map(|(part, check)| Some((part, check.as_ref()?)))
}

fn startup(s: &Healthcheck) -> Result<(), String> {
    one("startup", s)?;
    if !s.asks() {
        return Err(
            "the startup check has no probe: give it a test, http, tcp or grpc, or leave it out".into(),
        );
    }
    Ok(())
}

fn readiness(r: &Healthcheck) -> Result<(), String> {
    one("readiness", r)?;
    if !r.asks() {
        return Err(
            "the readiness check has no probe: give it a test, http or tcp, or leave it out: then a task is ready \
             while it is healthy"
                .into(),
        );
    }
    if !r.start_period.is_zero() {
        return Err(
            "the readiness check has a start period, which has no effect: a new task is not ready before its first success".into(),
        );
    }
    Ok(())
}

pub(super) fn kinds(c: &ContainerSpec) -> [(SpecPart, &'static str, &[Hook]); 3] {
    [
        (SpecPart::PreStart, "pre_start", &c.pre_start),
        (SpecPart::PostStart, "post_start", &c.post_start),
        (SpecPart::PreStop, "pre_stop", &c.pre_stop),
    ]
}

/// Maximum size of one hook, in bytes. All hooks are stored in the spec of each task.
const HOOK_WORDS_MAX: usize = 64 << 10;

fn command(kind: &str, hook: &Hook) -> Result<(), String> {
    if hook.command.first().is_none_or(String::is_empty) {
        return Err(format!(
            "a {kind} hook has no command: write the program that it should run"
        ));
    }
    let words = || {
        hook.command
            .iter()
            .chain(&hook.env)
            .chain([&hook.user, &hook.dir])
    };
    if words().map(|w| w.len() + 1).sum::<usize>() > HOOK_WORDS_MAX {
        return Err(format!(
            "a {kind} hook has more than {HOOK_WORDS_MAX} bytes: put long commands into a file of the image"
        ));
    }
    if words().any(|w| w.contains('\0')) {
        return Err(format!("a {kind} hook contains a NUL byte, which is not allowed"));
    }
    if let Some(nameless) = hook
        .env
        .iter()
        .find(|e| e.split('=').next().is_none_or(str::is_empty))
    {
        return Err(format!(
            "the environment variable \"{nameless}\" of a {kind} hook has no name: write NAME=VALUE"
        ));
    }
    if !hook.dir.is_empty() && !hook.dir.starts_with('/') {
        return Err(format!(
            "the working directory {} of a {kind} hook must be an absolute path",
            hook.dir
        ));
    }
    Ok(())
}

fn one(kind: &str, h: &Healthcheck) -> Result<(), String> {
    for (name, d) in [
        ("interval", h.interval),
        ("timeout", h.timeout),
        ("start period", h.start_period),
        ("start interval", h.start_interval),
        ("delay", h.delay),
    ] {
        let name = format!("{kind} {name}");
        duration(&name, d)?;
        if !d.is_zero() && d < TIME_MIN {
            return Err(format!(
                "the {name} {} is too short: use at least 1ms",
                format_duration(d)
            ));
        }
    }
    match h.test.first().map(String::as_str) {
        None | Some("NONE" | "CMD" | "CMD-SHELL") => {}
        Some(other) => {
            return Err(format!(
                "a {kind} test begins with NONE, CMD or CMD-SHELL, not {other}"
            ));
        }
    }
    match &h.net {
        None => Ok(()),
        Some(_) if !h.test.is_empty() => Err(format!(
            "the {kind} check has a test and a network probe: use only one of test, http and tcp"
        )),
        Some(net) => probe(kind, net),
    }
}

fn probe(kind: &str, net: &NetProbe) -> Result<(), String> {
    let (NetProbe::Http { port, .. } | NetProbe::Tcp { port } | NetProbe::Grpc { port, .. }) = net;
    if *port == 0 {
        return Err(format!("the {kind} check has port 0: use a port from 1 to 65535"));
    }
    if matches!(net, NetProbe::Grpc { service, .. } if service.len() > PROBE_PATH_MAX) {
        return Err(format!(
            "the gRPC service of the {kind} check has more than {PROBE_PATH_MAX} bytes"
        ));
    }
    let NetProbe::Http {
        path,
        status,
        headers,
        ..
    } = net
    else {
        return Ok(());
    };
    request_headers(kind, headers)?;
    if !path.starts_with('/') {
        return Err(format!(
            "the path \"{path}\" of the {kind} check must begin with /"
        ));
    }
    if path.len() > PROBE_PATH_MAX {
        return Err(format!(
            "the path of the {kind} check has more than {PROBE_PATH_MAX} bytes"
        ));
    }
    if let Some(bad) = path.chars().find(|c| !c.is_ascii_graphic()) {
        return Err(format!(
            "the path of the {kind} check contains {bad:?}: encode this character as in a URL, such as %20 for a space"
        ));
    }
    if status.is_empty() || *status.start() < 100 || *status.end() > 599 {
        return Err(format!(
            "the {kind} check accepts a status from {} to {}: use a range within 100 to 599",
            status.start(),
            status.end()
        ));
    }
    Ok(())
}

fn request_headers(kind: &str, headers: &[(String, String)]) -> Result<(), String> {
    let bytes: usize = headers.iter().map(|(name, value)| name.len() + value.len()).sum();
    if headers.len() > PROBE_HEADERS_MAX || bytes > HEADER_BYTES_MAX {
        return Err(format!(
            "the {kind} check can have at most {PROBE_HEADERS_MAX} headers with {HEADER_BYTES_MAX} bytes together"
        ));
    }
    for (name, value) in headers {
        let is_name = !name.is_empty()
            && name
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
        if !is_name || value.contains(char::is_control) {
            return Err(format!(
                "the header \"{name:.80}\" of the {kind} check is not valid: write a name such as X-Probe, and a value in one line"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first_problem(c: &ContainerSpec) -> Result<(), String> {
        let mut out = Problems::of("service", "web");
        check(c, &mut out);
        out.all
            .first()
            .map_or(Ok(()), |problem| Err(problem.message.clone()))
    }

    fn http(path: &str, first: u16, last: u16) -> Healthcheck {
        Healthcheck {
            net: Some(NetProbe::Http {
                port: 80,
                path: path.into(),
                status: first..=last,
                headers: Vec::new(),
                https: false,
            }),
            ..Healthcheck::default()
        }
    }

    fn with(edit: impl FnOnce(&mut Healthcheck)) -> Healthcheck {
        let mut check = http("/", 200, 399);
        edit(&mut check);
        check
    }

    #[test]
    fn a_check_has_exactly_one_valid_probe() {
        let long = format!("/{}", "x".repeat(PROBE_PATH_MAX));
        let tcp = |port| Healthcheck {
            net: Some(NetProbe::Tcp { port }),
            ..Healthcheck::default()
        };
        for (check, wrong) in [
            (http("/ready?a=b", 200, 200), None),
            (http(&long[1..], 200, 200), Some("must begin with /")),
            (http(&long[..PROBE_PATH_MAX], 100, 599), None),
            (http(&long, 200, 200), Some("more than 2048 bytes")),
            (http("/a b", 200, 200), Some("contains ' '")),
            (http("/\r\nX: y", 200, 200), Some("contains '\\r'")),
            (http("/", 99, 200), Some("from 99 to 200")),
            (http("/", 200, 600), Some("from 200 to 600")),
            (http("/", 300, 200), Some("from 300 to 200")),
            (tcp(1), None),
            (tcp(0), Some("port 0")),
            (
                with(|h| h.test = vec!["CMD".into(), "x".into()]),
                Some("one of test, http and tcp"),
            ),
            (
                with(|h| h.timeout = Duration::from_micros(999)),
                Some("too short"),
            ),
            (with(|h| h.start_interval = TIME_MIN), None),
        ] {
            for readiness in [false, true] {
                let mut c = ContainerSpec::default();
                let place = if readiness {
                    &mut c.readiness
                } else {
                    &mut c.healthcheck
                };
                *place = Some(check.clone());
                match (first_problem(&c), wrong) {
                    (Ok(()), None) => {}
                    (Err(said), Some(part)) => assert!(said.contains(part), "{said}"),
                    (said, _) => panic!("{check:?}: {said:?}"),
                }
            }
        }
    }

    #[test]
    fn hooks_have_a_command_and_bounds() {
        let hook = |edit: fn(&mut Hook)| {
            let mut hook = Hook {
                command: vec!["x".into()],
                ..Hook::default()
            };
            edit(&mut hook);
            hook
        };
        let well = || hook(|_| {});
        for (hooks, wrong) in [
            (vec![well(); HOOKS_MAX], None),
            (vec![well(); HOOKS_MAX + 1], Some("more than 16 p")),
            (vec![hook(|h| h.command.clear())], Some("no command")),
            (vec![well(), hook(|h| h.command[0].clear())], Some("no command")),
            (vec![hook(|h| h.dir = "w".into())], Some("absolute path")),
            (vec![hook(|h| h.env = vec!["=x".into()])], Some("has no name")),
            (vec![hook(|h| h.user = "a\0".into())], Some("NUL")),
            (
                vec![hook(|h| h.command[0] = "x".repeat(HOOK_WORDS_MAX - 3))],
                None,
            ),
            (
                vec![hook(|h| h.command[0] = "x".repeat(HOOK_WORDS_MAX))],
                Some("more than 65536 bytes"),
            ),
        ] {
            for kind in 0..3 {
                let mut c = ContainerSpec::default();
                *[&mut c.pre_start, &mut c.post_start, &mut c.pre_stop][kind] = hooks.clone();
                let said = first_problem(&c).err().unwrap_or_default();
                assert_eq!(said.is_empty(), wrong.is_none(), "{said}");
                assert!(said.contains(wrong.unwrap_or_default()), "{said}");
            }
        }
    }

    #[test]
    fn a_readiness_check_needs_a_probe_and_has_no_start_period() {
        let test = |words: &[&str]| Healthcheck {
            test: words.iter().map(|w| (*w).to_owned()).collect(),
            ..Healthcheck::default()
        };
        for (check, wrong) in [
            (test(&["CMD", "x"]), None),
            (test(&["NONE"]), Some("has no probe")),
            (test(&[]), Some("has no probe")),
            (test(&["CMD"]), Some("has no probe")),
            (with(|h| h.start_period = TIME_MIN), Some("start period")),
        ] {
            let c = ContainerSpec {
                readiness: Some(check.clone()),
                ..ContainerSpec::default()
            };
            let said = first_problem(&c).err().unwrap_or_default();
            assert_eq!(said.is_empty(), wrong.is_none(), "{check:?}: {said}");
            assert!(said.contains(wrong.unwrap_or_default()), "{said}");
        }
    }
}
