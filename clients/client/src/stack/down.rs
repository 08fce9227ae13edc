//! Chooses what `down` removes: the services and volumes that its files, profiles and arguments name, as Compose does.

use std::sync::Arc;

use deploy::{ProjectVolumes, ServiceOutline};
use model::object::Service;
use model::spec::MountKind;

use super::frontend::StackError;
use super::remove::{StackVolumes, declared_volumes};

/// The services that a `down` means.
#[derive(Debug, Clone, Copy)]
pub struct DownSelection<'a> {
    /// Name of the stack.
    pub stack: &'a str,
    /// The services of the files; absent: the command means the stack as it is deployed.
    pub outline: Option<&'a [ServiceOutline]>,
    /// The keys of services; empty: all of the active profiles.
    pub keys: &'a [String],
    /// Whether the services that no profile has are removed too, and the running jobs of `compose run`.
    pub removes_orphans: bool,
}

/// What a `down` changes.
#[derive(Debug)]
pub struct DownPlan {
    /// The services and jobs that it removes.
    pub removed: Vec<Arc<Service>>,
    /// The others. Without any, the networks, secrets and configs of the stack go too.
    pub staying: Vec<Arc<Service>>,
    /// The volumes that `-v` removes.
    pub volumes: StackVolumes,
}

impl DownSelection<'_> {
    /// Divides the `deployed` services, and narrows the `volumes` of the project to those of the selection.
    ///
    /// # Errors
    /// A key names no service.
    pub fn plan(&self, deployed: &[Arc<Service>], mut volumes: StackVolumes) -> Result<DownPlan, StackError> {
        let name = |key: &String| deploy::service_name(self.stack, key);
        for key in self
            .keys
            .iter()
            .filter(|key| deployed.iter().all(|s| s.spec.name != name(key)))
        {
            self.check_key(key, deployed)?;
        }
        let is_removed = |service: &Arc<Service>| {
            let own = service.spec.one_off_of().unwrap_or(&service.spec.name);
            let is_named = self.keys.iter().any(|key| name(key) == own);
            let Some(outline) = self.outline else {
                return is_named || self.keys.is_empty();
            };
            let is_selected = match outline.iter().find(|declared| name(&declared.key) == own) {
                Some(declared) => self.selects(declared),
                None => is_named || self.removes_orphans,
            };
            match service.spec.one_off_of() {
                Some(_) if service.is_ended_one_off() => is_selected || self.keys.is_empty(),
                Some(_) => is_selected && self.removes_orphans,
                None => is_selected,
            }
        };
        let (removed, staying): (Vec<_>, Vec<_>) = deployed.iter().cloned().partition(is_removed);
        volumes.declared = declared_volumes(self.stack, removed.iter().map(|service| &*service.spec));
        if let Some(outline) = self.outline {
            volumes.of_files = Some(self.volumes(outline));
        } else if !self.keys.is_empty() {
            volumes.of_files = Some(ProjectVolumes {
                names: volumes.declared.clone(),
                ..ProjectVolumes::default()
            });
        }
        for mount in staying.iter().flat_map(|service| service.spec.task.mounts()) {
            if let MountKind::Volume { name, .. } = &mount.kind {
                volumes.in_use.names.insert(name.clone());
            }
        }
        Ok(DownPlan {
            removed,
            staying,
            volumes,
        })
    }

    /// Checks the key of a service that is not deployed. Without files, nothing tells a removed service from a mistyped one.
    fn check_key(&self, key: &str, deployed: &[Arc<Service>]) -> Result<(), StackError> {
        let host = deployed
            .iter()
            .find(|s| s.spec.task.joined_services().any(|own| own.name == key));
        let why = match (host, self.outline) {
            (Some(host), _) => format!(
                "{key} is a container of the service {}: name that service",
                host.spec.name
            ),
            (None, Some(outline)) if outline.iter().all(|own| own.key != key) => {
                format!("no such service: {key}: `rswarm compose config --services` lists them")
            }
            (None, _) => return Ok(()),
        };
        Err(StackError::Refused(format!("nothing was removed: {why}")))
    }

    fn selects(&self, service: &ServiceOutline) -> bool {
        self.keys.contains(&service.key) || (self.keys.is_empty() && service.is_active)
    }

    fn volumes(&self, outline: &[ServiceOutline]) -> ProjectVolumes {
        let mut volumes = ProjectVolumes::default();
        for service in outline.iter().filter(|service| self.selects(service)) {
            volumes.names.extend(&service.volumes | &service.anonymous.names);
            volumes.services.extend(service.anonymous.services.clone());
        }
        volumes
    }
}

#[cfg(test)]
mod tests {
    use model::spec::ServiceSpec;

    use super::*;

    #[test]
    fn down_removes_what_its_files_profiles_and_arguments_name() {
        let outline = ["db", "web", "tool"].map(|key| ServiceOutline {
            key: key.into(),
            is_active: key != "tool",
            volumes: [key.to_owned()].into(),
            ..ServiceOutline::default()
        });
        let deployed = ["db", "web", "tool", "old"].map(|key| {
            let mut spec = ServiceSpec {
                name: format!("p_{key}"),
                ..ServiceSpec::default()
            };
            let mount = deploy::grammar::parse_mount(&format!("src={key},dst=/d"));
            spec.task.container.mounts.push(mount.unwrap());
            Arc::new(Service::new(model::ServiceId(1), Default::default(), spec))
        });
        // The result has the removed services and volumes.
        for row @ (has_files, key, removes_orphans, wanted) in [
            (true, None, false, Some("p_db p_web: db web")),
            (true, None, true, Some("p_db p_web p_old: db web")),
            (true, Some("db"), false, Some("p_db: db")),
            (true, Some("web"), false, Some("p_web: web")),
            (true, Some("tool"), false, Some("p_tool: tool")),
            (true, Some("old"), false, Some("p_old: ")),
            (true, Some("typo"), false, None),
            (
                false,
                None,
                false,
                Some("p_db p_web p_tool p_old: db web tool old"),
            ),
            (false, Some("typo"), true, Some(": ")),
        ] {
            let key = key.map(String::from);
            let selection = DownSelection {
                stack: "p",
                outline: has_files.then_some(&outline[..]),
                keys: key.as_slice(),
                removes_orphans,
            };
            let found = selection
                .plan(&deployed, StackVolumes::default())
                .ok()
                .map(|plan| {
                    let services = Vec::from_iter(plan.removed.iter().map(|s| s.spec.name.as_str()));
                    let mut volumes = vec!["db", "web", "tool", "old"];
                    volumes.retain(|name| plan.volumes.includes(name, &Default::default()));
                    format!("{}: {}", services.join(" "), volumes.join(" "))
                });
            assert_eq!(found.as_deref(), wanted, "{row:?}");
        }
    }
}
