//! Converts `max_pause`, `standby` and `backup` of volumes, and fences the services of a volume that fails over by itself.

use std::collections::BTreeSet;

use model::spec::{
    Labels, Mount, OnDisconnect, PROTECTION_LABEL_PREFIX, Protection, STOP_AFTER_MIN, ServiceSpec,
};

use super::context::StackContext;
use crate::compose::{ComposeService, ComposeVolume};

/// The labels with which each mount of a volume carries its settings.
pub(super) fn labels(volume: &ComposeVolume, stack: &mut StackContext<'_>) -> Labels {
    let mut labels = Labels::new();
    for section in &volume.protection {
        let settings = section
            .settings
            .iter()
            .map(|(key, value)| (key.as_str(), value.as_str()));
        match Protection::from_settings(settings).and_then(|read| with_secret_name(read, stack)) {
            Ok(protection) => {
                let settings = protection.settings().into_iter();
                labels
                    .extend(settings.map(|(key, value)| (format!("{PROTECTION_LABEL_PREFIX}{key}"), value)));
            }
            Err(why) => {
                let path = format!("volumes.{}.{}", volume.object.key, section.name);
                // Each mount of the volume comes here.
                if stack.report.problems.iter().all(|problem| problem.path != path) {
                    stack.report.problem(section.at, &path, why);
                }
            }
        }
    }
    labels
}

fn with_secret_name(mut protection: Protection, stack: &StackContext<'_>) -> Result<Protection, String> {
    if let Some(backup) = &mut protection.backup {
        backup.secret = stack.secret_name(&backup.secret)?;
    }
    Ok(protection)
}

fn volume_names(spec: &ServiceSpec) -> impl Iterator<Item = String> {
    let volumes = spec.task.container.mounts.iter().filter_map(Mount::disk_volume);
    volumes.map(|volume| volume.name.replace("{{.Service.Name}}", &spec.name))
}

/// Gives `stop_after` to the services that use a volume with `failover: auto`, or another volume of its group.
pub(super) fn fence(services: &[ComposeService], specs: &mut [ServiceSpec], stack: &mut StackContext<'_>) {
    let fails_over = |mount: &Mount| {
        mount
            .protection()
            .is_some_and(|protection| protection.fails_over())
    };
    let (mut group, mut fenced) = (BTreeSet::new(), BTreeSet::new());
    while let Some(number) = (0..specs.len())
        .filter(|number| !fenced.contains(number))
        .find(|number| {
            let spec = &specs[*number];
            spec.task.container.mounts.iter().any(fails_over)
                || (!group.is_empty() && volume_names(spec).any(|name| group.contains(&name)))
        })
    {
        fenced.insert(number);
        group.extend(volume_names(&specs[number]));
    }
    for number in fenced {
        let name = volume_names(&specs[number]).next().unwrap_or_default();
        let (service, rule) = (&services[number], &mut specs[number].task.on_disconnect);
        if let Some(at) = service.deploy.keeps_at {
            let why = format!(
                "volume {name} has failover: auto, or moves with one that has, so the tasks must stop on a node that is cut off: remove this key, or use failover: manual"
            );
            stack.report.problem(
                at,
                &format!("services.{}.deploy.on_disconnect", service.key),
                &why,
            );
        } else if *rule == OnDisconnect::Keep {
            *rule = OnDisconnect::StopAfter(STOP_AFTER_MIN);
        }
    }
}
