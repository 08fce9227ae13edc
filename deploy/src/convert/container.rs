//! Converts the container of a service: process, files, checks and hooks.

use model::spec::{ContainerSpec, DnsConfig, Hook};

use super::check::check;
use super::context::StackContext;
use super::data::{config_refs, secret_refs};
use super::mount::mounts;
use super::variables;
use crate::compose::{ComposeHook, ComposeService};
use crate::grammar;

pub(super) fn container(service: &ComposeService, stack: &mut StackContext<'_>) -> ContainerSpec {
    let path = format!("services.{}", service.key);
    ContainerSpec {
        image: service.image.clone(),
        command: service.entrypoint.clone(),
        args: service.command.clone(),
        env: variables::of_service(service, stack),
        hostname: service.hostname.clone(),
        dir: service.working_dir.clone(),
        user: service.user.clone(),
        groups: service.group_add.clone(),
        tty: service.tty,
        open_stdin: service.stdin_open,
        read_only: service.read_only,
        init: service.init,
        labels: stack.labels(&service.labels),
        mounts: mounts(service, stack),
        secrets: secret_refs(service, stack),
        configs: config_refs(service, stack),
        healthcheck: check(
            service.healthcheck.as_ref(),
            &format!("{path}.healthcheck"),
            stack,
        ),
        readiness: check(service.readiness.as_ref(), &format!("{path}.readiness"), stack),
        pre_start: hooks(&service.pre_start, &format!("{path}.pre_start"), stack),
        post_start: hooks(&service.post_start, &format!("{path}.post_start"), stack),
        pre_stop: hooks(&service.pre_stop, &format!("{path}.pre_stop"), stack),
        hosts: service.extra_hosts.clone(),
        dns: DnsConfig {
            servers: service.dns.clone(),
            search: service.dns_search.clone(),
            options: service.dns_opt.clone(),
        },
        stop_signal: service.stop_signal.clone(),
        stop_grace: service.stop_grace_period,
        cap_add: service.cap_add.clone(),
        cap_drop: service.cap_drop.clone(),
        no_new_privileges: no_new_privileges(service, stack),
        ulimits: service.ulimits.clone(),
        sysctls: service.sysctls.clone(),
        oom_score_adj: service.oom_score_adj.unwrap_or(0),
        // As in Docker, stacks ignore keys such as `privileged`.
        options: model::spec::ContainerOptions::default(),
        no_entrypoint: false,
    }
}

/// Whether new privileges are forbidden. Docker's stacks ignore the other options as well.
fn no_new_privileges(service: &ComposeService, stack: &mut StackContext<'_>) -> bool {
    let mut forbidden = false;
    for (i, option) in service.security_opt.iter().enumerate() {
        match grammar::parse_security_opt(&option.value) {
            Ok(wanted) => forbidden = wanted,
            Err(message) => {
                let path = format!("services.{}.security_opt[{i}]", service.key);
                let message = format!("ignored: {message}");
                stack.report.warn(option.at, &path, message);
            }
        }
    }
    forbidden
}

fn hooks(hooks: &[ComposeHook], path: &str, stack: &mut StackContext<'_>) -> Vec<Hook> {
    let hook = |(i, hook): (usize, &ComposeHook)| {
        let path = format!("{path}[{i}]");
        if hook.command.is_empty() {
            stack.report.problem(hook.at, &path, "needs a command");
        }
        Hook {
            command: hook.command.clone(),
            user: hook.user.clone(),
            dir: hook.working_dir.clone(),
            env: variables::of_hook(hook, &path, stack),
        }
    };
    hooks.iter().enumerate().map(hook).collect()
}
