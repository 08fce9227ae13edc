//! Converts the container of a service: process, files, checks and hooks.

use model::spec::{ContainerSpec, DnsConfig, Hook, Reading};

use super::check::check;
use super::context::StackContext;
use super::data::{config_refs, secret_refs};
use super::mount::mounts;
use super::variables;
use crate::compose::{ComposeHook, ComposeService};
use crate::grammar;
use crate::node::{FILE_MAX, Positioned};
use crate::problem::Report;
use crate::schema::NEEDS_UP;

pub(super) fn container<'a>(
    service: &'a ComposeService,
    image: String,
    stack: &mut StackContext<'a>,
) -> ContainerSpec {
    let path = format!("services.{}", service.key);
    let no_entrypoint = no_entrypoint(service, stack.report);
    for (i, hook) in service.pre_start.iter().enumerate() {
        if let Some(other) = hook.image.as_ref().filter(|other| other.value != image) {
            let message = "must be the image of the service: make a service of the step, and wait for it with service_completed_successfully";
            stack
                .report
                .problem(other.at, &format!("{path}.pre_start[{i}].image"), message);
        }
    }
    let labels = variables::labels(service, stack);
    let mut container = ContainerSpec {
        image,
        command: if no_entrypoint {
            Vec::new()
        } else {
            service.entrypoint.clone()
        },
        no_entrypoint,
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
        labels: stack.labels(&labels),
        mounts: mounts(service, stack),
        secrets: secret_refs(service, stack),
        configs: config_refs(service, stack),
        healthcheck: check(
            service.healthcheck.as_ref(),
            &format!("{path}.healthcheck"),
            stack,
        ),
        readiness: check(service.readiness.as_ref(), &format!("{path}.readiness"), stack),
        startup: check(service.startup.as_ref(), &format!("{path}.startup"), stack),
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
        no_new_privileges: false,
        ulimits: service.ulimits.clone(),
        sysctls: service.sysctls.clone(),
        oom_score_adj: service.oom_score_adj.unwrap_or(0),
        options: service.options.clone(),
    };
    for (i, option) in service.security_opt.iter().enumerate() {
        security_opt(
            option,
            &format!("{path}.security_opt[{i}]"),
            &mut container,
            stack,
        );
    }
    container
}

/// Whether the entrypoint of the image is left out.
fn no_entrypoint(service: &ComposeService, report: &mut Report) -> bool {
    match (service.no_entrypoint, report.reading) {
        (Some(_), Reading::Compose) => return true,
        (Some(at), Reading::Swarm) if service.entrypoint.is_empty() => {
            report.warn(at, &format!("services.{}.entrypoint", service.key), NEEDS_UP);
        }
        (Some(_) | None, _) => {}
    }
    false
}

/// Applies an entry of `security_opt`. Docker's stacks know only `no-new-privileges`.
fn security_opt(
    option: &Positioned<String>,
    path: &str,
    container: &mut ContainerSpec,
    stack: &mut StackContext<'_>,
) {
    let is_swarm = stack.report.reading == Reading::Swarm;
    if is_swarm && !option.value.starts_with("no-new-privileges") {
        return stack.report.warn(option.at, path, NEEDS_UP);
    }
    let applied = grammar::set_security_opt(&option.value, container).and_then(|file| {
        if let Some(file) = file.map(|file| stack.path(file)) {
            let bytes = stack.environment.files.read(&file, FILE_MAX);
            let content = bytes
                .and_then(|bytes| Ok(model::bom::decode(&bytes)?))
                .map_err(|why| format!("read {file}: {why}"))?;
            stack.environment.files.note_source(&file, &content);
            container.options.seccomp = grammar::parse_seccomp_profile(&file, content)?;
        }
        Ok(())
    });
    match applied {
        Ok(()) => {}
        // Docker ignores labels too, where SELinux is off.
        Err(why) if is_swarm || option.value.starts_with("label") => {
            stack.report.warn(option.at, path, format!("ignored: {why}"))
        }
        Err(why) => stack.report.problem(option.at, path, why),
    }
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
