//! Converts `max_pause`, `standby` and `backup` of volumes, and fences the services of a volume that fails over by itself.

use model::spec::{
    Labels, Mount, OnDisconnect, PROTECTION_LABEL_PREFIX, Protection, STOP_AFTER_MIN, ServiceSpec,
    volume_group,
};
use model::{InvalidValue, ServiceId, template};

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

fn with_secret_name(
    mut protection: Protection,
    stack: &StackContext<'_>,
) -> Result<Protection, InvalidValue> {
    if let Some(backup) = &mut protection.backup {
        backup.secret = stack.secret_name(&backup.secret)?;
    }
    Ok(protection)
}

/// The name of the volume of a mount. The first slot stands for all slots with volumes of their own.
fn volume_name(spec: &ServiceSpec, mount: &Mount) -> Option<String> {
    let name = mount.disk_volume()?.name;
    Some(template::volume_name_in(name, ServiceId::NIL, spec, 1).unwrap_or_else(|| name.to_owned()))
}

/// Gives `stop_after` to the services that use a volume with `failover: auto`, or another volume of its group.
pub(super) fn fence(services: &[ComposeService], specs: &mut [ServiceSpec], stack: &mut StackContext<'_>) {
    let (mut users, mut auto) = (Vec::<Vec<String>>::new(), Vec::new());
    for spec in specs.iter() {
        let mounts = spec.task.mounts();
        users.push(mounts.clone().filter_map(|m| volume_name(spec, m)).collect());
        let failing_over = mounts.filter(|m| m.protection().is_some_and(|own| own.fails_over()));
        auto.extend(failing_over.filter_map(|m| volume_name(spec, m)));
    }
    let group = volume_group(auto, |name| {
        let sharing = users.iter().filter(|names| names.iter().any(|own| own == name));
        sharing.flatten().cloned().collect()
    });
    for (number, names) in users.iter().enumerate() {
        let Some(name) = names.first().filter(|name| group.contains(*name)) else {
            continue;
        };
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
