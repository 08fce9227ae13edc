//! Keeps `up` and `create` from putting a renamed service on files that it still writes under its old name.

use model::Level;
use model::object::{Key, Service};
use model::spec::{ImageRef, Mount, ServiceMode, Starts};

use super::{Refusal, RefusalKind, owner};
use crate::state::State;

/// Refuses the start of a service beside an orphan of the stack that runs the same program on the same files. The lock file of a
/// database does not prevent that, because each container has its own process IDs. A deploy that starts nothing is checked for
/// the services that it has `sent`, because their later start does not tell which services the files have.
pub(super) fn check(
    before: &State,
    after: &State,
    namespace: &str,
    starts: &Starts,
    sent: &[String],
) -> Result<(), Refusal> {
    let meant = if starts.stops_changed {
        sent
    } else {
        starts.started.as_slice()
    };
    if before.level() < Level::STOPPED || meant.is_empty() {
        return Ok(());
    }
    let orphans = after.services().filter(|s| {
        owner::belongs(after, Key::Service(s.id), namespace)
            && !meant.contains(&s.spec.name)
            && !starts.kept.contains(&s.spec.name)
            && after.tasks_of_service(s.id).any(|t| t.is_live())
    });
    for old in orphans {
        let starting = after.services().filter(|s| {
            before.service(s.id).is_none_or(|was| was.is_stopped) && meant.contains(&s.spec.name)
        });
        for new in starting {
            // A stopped app may return beside its worker, which has a profile and differs only in its variables.
            let has_other_role = before.tasks_of_service(new.id).any(|t| t.running_at.is_some())
                && old.spec.task.container.env != new.spec.task.container.env;
            if !has_other_role && let Some(files) = common_files(old, new) {
                let (old, new) = (&old.spec.name, &new.spec.name);
                let text = format!(
                    "service {new} would run the same program on {files} as service {old}, which these files and profiles do not have. Two writers can destroy the data: if the service was renamed, add --remove-orphans. If both are meant to run, deploy them together"
                );
                return Err(Refusal::new(RefusalKind::InUse, text));
            }
        }
    }
    Ok(())
}

/// The volume or path to which two single instances of one program write.
fn common_files(old: &Service, new: &Service) -> Option<String> {
    let (was, is) = (&old.spec.task.container, &new.spec.task.container);
    let is_single = |s: &Service| s.spec.mode == ServiceMode::Replicated { replicas: 1 };
    let is_alike = is_single(old)
        && is_single(new)
        && ImageRef::parse(&was.image).name == ImageRef::parse(&is.image).name
        && (&was.command, &was.args) == (&is.command, &is.args);
    if !is_alike {
        return None;
    }
    let paths = new.spec.task.host_paths();
    let written = |mount: &Mount| {
        let volume = mount.disk_volume().filter(|v| !v.name.contains("{{"));
        let path = mount.node_path().filter(|path| paths.contains(path));
        volume
            .map(|v| format!("volume {}", v.name))
            .or(path)
            .filter(|_| !mount.read_only)
    };
    let had = Vec::from_iter(old.spec.task.mounts().filter_map(written));
    new.spec
        .task
        .mounts()
        .filter_map(written)
        .find(|files| had.contains(files))
}
