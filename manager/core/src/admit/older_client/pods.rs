//! Keeps companions and the other settings that a client below [`Level::COMPANIONS`] does not know.

use model::Level;
use model::object::Key;
use model::spec::{ContainerSpec, Healthcheck, MountKind, NetProbe, ServiceSpec, TaskSpec, TmpfsMount};

use crate::state::State;

/// The tasks of the `stored` service, if they have settings that the client does not know.
pub(super) fn at_risk<'a>(
    state: &'a State,
    client: Option<Level>,
    stored: Option<Key>,
    sent: &ServiceSpec,
) -> Option<&'a TaskSpec> {
    let Key::Service(id) = stored? else { return None };
    let old = &state.service(id)?.spec.task;
    let knows = client.map_or_else(
        || setting_of_pods(&sent.task).is_some(),
        |level| level >= Level::COMPANIONS,
    );
    (!knows && setting_of_pods(old).is_some()).then_some(old)
}

/// The spec of such a client with those settings. `None` if it loses none by mistake.
pub(super) fn completed(sent: &ServiceSpec, old: &TaskSpec) -> Option<ServiceSpec> {
    let mut whole = sent.clone();
    whole.task.companions.clone_from(&old.companions);
    whole.task.container_name.clone_from(&old.container_name);
    whole.task.share_processes = old.share_processes;
    container(&mut whole.task.container, &old.container);
    (whole != *sent).then_some(whole)
}

fn container(new: &mut ContainerSpec, old: &ContainerSpec) {
    new.options.copy_settings_of_pods(&old.options);
    new.startup.clone_from(&old.startup);
    for pair in [
        (&mut new.healthcheck, &old.healthcheck),
        (&mut new.readiness, &old.readiness),
    ] {
        if let (Some(new), Some(old)) = pair {
            check(new, old);
        }
    }
    // The client takes a scratch folder for a plain tmpfs, and a variable for a file.
    for mount in &mut new.mounts {
        if mount.kind == MountKind::Tmpfs(TmpfsMount::default())
            && let Some(was) = old.mounts.iter().find(|was| was.target == mount.target)
            && matches!(was.kind, MountKind::Scratch { .. })
        {
            mount.kind.clone_from(&was.kind);
        }
    }
    let mut left = Vec::from_iter(&old.secrets);
    for secret in &mut new.secrets {
        if let Some(at) = left
            .iter()
            .position(|was| was.name == secret.name && was.target == secret.target)
        {
            secret.variable.clone_from(&left.remove(at).variable);
        }
    }
}

fn check(new: &mut Healthcheck, old: &Healthcheck) {
    (new.delay, new.assume_healthy, new.successes) = (old.delay, old.assume_healthy, old.successes);
    if new.net.is_none() && new.test.is_empty() && matches!(old.net, Some(NetProbe::Grpc { .. })) {
        new.net.clone_from(&old.net);
    }
    if let Some(NetProbe::Http { headers, https, .. }) = &mut new.net
        && let Some(NetProbe::Http {
            headers: had,
            https: was_https,
            ..
        }) = &old.net
    {
        headers.clone_from(had);
        *https = *was_https;
    }
}

/// The first setting of a task that needs [`Level::COMPANIONS`].
fn setting_of_pods(task: &TaskSpec) -> Option<&'static str> {
    let c = &task.container;
    let checks = || c.healthcheck.iter().chain(&c.readiness);
    let is_newer = |net: &NetProbe| match net {
        NetProbe::Http { headers, https, .. } => *https || !headers.is_empty(),
        NetProbe::Tcp { .. } => false,
        NetProbe::Grpc { .. } => true,
    };
    let settings = [
        (!task.companions.is_empty(), "companions"),
        (!task.container_name.is_empty(), "main_container"),
        (task.share_processes, "share_processes"),
        (
            c.mounts
                .iter()
                .any(|m| matches!(m.kind, MountKind::Scratch { .. })),
            "a scratch folder",
        ),
        (
            c.secrets.iter().any(|s| !s.variable.is_empty()),
            "a secret as a variable",
        ),
        (c.options.expand_variables, "expand_variables"),
        (c.options.fs_group.is_some(), "fs_group"),
        (c.options.non_root, "non_root"),
        (c.options.create_subpaths, "create_subpaths"),
        (c.options.open_new_volumes, "open_new_volumes"),
        (c.options.primary_group.is_some(), "primary_group"),
        (c.startup.is_some(), "a startup check"),
        (
            checks().any(|h| !h.delay.is_zero() || h.assume_healthy || h.successes > 0),
            "delay, assume_healthy or successes of a check",
        ),
        (
            checks().filter_map(|h| h.net.as_ref()).any(is_newer),
            "a probe with headers, https or grpc",
        ),
    ];
    settings
        .into_iter()
        .find_map(|(is_used, setting)| is_used.then_some(setting))
}
