//! The services that a project has in the cluster, by their keys, and their tasks.

use std::collections::BTreeMap;
use std::sync::Arc;

use client::stack::{self, FoundProject, Machine, Messages, ProjectOptions};
use model::access::{Rights, Role};
use model::object::{Service, SlotKey, Task};
use proto::control::GetStackSourceRequest;

use crate::client::{Client, Fail};
use crate::locate::has_process;

/// The label of a job that `up --exit-code-from` runs in place of its service.
pub(super) const STAND_IN_LABEL: &str = "compose.stand-in";

/// Drops the notes about the files, so that a nightly backup prints nothing.
pub(super) struct NoMessages;

impl Messages for NoMessages {
    fn note(&self, _: &str) {}
    fn warn(&self, _: &str) {}
}

/// The keys of the services in the active profiles.
pub(super) fn active_keys(options: &ProjectOptions) -> Result<Vec<String>, Fail> {
    let machine = Machine::of_process()?;
    let project = FoundProject::find(&machine, options, &NoMessages)?.load()?;
    Ok(project.compose.service_names())
}

/// The rights of the user. If the daemon does not tell them, it judges each call.
pub(super) async fn known_rights(client: &Client) -> Rights {
    (client.rights().await).unwrap_or_else(|_| Rights::everywhere(Role::Admin))
}

/// Lists leave out a foreign project, so a command would find nothing to do, and succeed.
fn check_visible(rights: &Rights, project: &str) -> Result<(), Fail> {
    if rights.has(Role::Read, Some(project)) {
        return Ok(());
    }
    Err(Fail::new(format!(
        "E_ROLE: you have no role in project {project}: choose another one with -p, or ask an administrator for a token or a grant with a role in it"
    )))
}

/// A service of a project, or a job of `compose run`.
pub(super) struct Member {
    /// The key of the service in the files.
    pub(super) key: String,
    pub(super) service: Arc<Service>,
}

impl Member {
    pub(super) fn is_one_off(&self) -> bool {
        self.service.spec.one_off_of().is_some()
    }

    /// Returns one task of each slot, or of the slot `index`: the running one, or else the newest.
    pub(super) async fn tasks(&self, client: &Client, index: Option<u32>) -> Result<Vec<Arc<Task>>, Fail> {
        let mut tasks = client.tasks(&[format!("service={}", self.service.id)]).await?;
        tasks.sort_by_key(|task| (has_process(task), task.meta.created_at, task.id));
        let slots: BTreeMap<_, _> = tasks.into_iter().map(|task| (task.slot, task)).collect();
        let chosen = slots.into_values().zip(1..).filter(|(task, place)| {
            let number = if let SlotKey::Replica(slot) = task.slot {
                slot
            } else {
                *place
            };
            index.is_none_or(|index| index == number)
        });
        Ok(chosen.map(|(task, _)| task).collect())
    }
}

/// A project as the cluster has it.
pub(super) struct Deployed {
    pub(super) name: String,
    /// The keys of the files, in all profiles; none without files.
    pub(super) keys: Vec<String>,
    /// The keys whose profiles are not active.
    inactive: Vec<String>,
    members: Vec<Member>,
}

impl Deployed {
    /// Reads the services. If the command or a variable names the project, it needs no files. A command that `acts` refuses a namesake.
    pub(super) async fn read(client: &Client, options: &ProjectOptions, acts: bool) -> Result<Self, Fail> {
        let machine = Machine::of_process()?;
        let all = ProjectOptions {
            profiles: vec!["*".into()],
            ..options.clone()
        };
        let found = FoundProject::find(&machine, &all, &NoMessages);
        let given = (found.as_ref().ok().and_then(FoundProject::given_name)).or(options.name.clone());
        let loaded = (found.and_then(FoundProject::load))
            .or_else(|_| FoundProject::find(&machine, options, &NoMessages)?.load());
        let rights = known_rights(client).await;
        let (name, keys) = match (loaded, given) {
            (Ok(mut project), _) => {
                if acts && options.name.is_none() && rights.has(Role::Deploy, Some(&project.name)) {
                    let request = GetStackSourceRequest {
                        project: Some(project.for_removal(client, false).await?),
                        namespace: project.name.clone(),
                        point: None,
                    };
                    // An older daemon gives no verdict.
                    if let Err(status) = client.control().get_stack_source(request).await
                        && status.code() == tonic::Code::AlreadyExists
                    {
                        return Err(status.into());
                    }
                }
                (project.name, project.compose.service_names())
            }
            (Err(_), Some(name)) => (name, Vec::new()),
            (Err(error), None) => return Err(error.into()),
        };
        check_visible(&rights, &name)?;
        let by_name = BTreeMap::from_iter(
            keys.iter()
                .map(|key| (deploy::service_name(&name, key), key.as_str())),
        );
        let (mut members, prefix) = (Vec::new(), format!("{name}_"));
        for service in stack::services_on_manager(client, &name).await? {
            let own = service.spec.one_off_of().unwrap_or(&service.spec.name);
            let key = by_name.get(own).copied().or(own.strip_prefix(&prefix));
            let key = key.unwrap_or(own).to_owned();
            members.push(Member { key, service });
        }
        members.sort_by(|a, b| a.service.spec.name.cmp(&b.service.spec.name));
        let active = active_keys(options).unwrap_or_else(|_| keys.clone());
        let inactive = keys.iter().filter(|key| !active.contains(key)).cloned().collect();
        Ok(Self {
            name,
            keys,
            inactive,
            members,
        })
    }

    /// As [`Self::choose`], but a service of an inactive profile must be named. It may restore a backup each time that it starts.
    pub(super) fn active(&self, keys: &[String], one_offs: bool) -> Result<Vec<&Member>, Fail> {
        let mut members = self.choose(keys, one_offs)?;
        members.retain(|member| !keys.is_empty() || !self.inactive.contains(&member.key));
        Ok(members)
    }

    /// The key of a service that `down --profile` must leave running.
    pub(super) fn of_other_profile(&self, options: &ProjectOptions) -> Option<&str> {
        let mut started = self
            .members
            .iter()
            .filter(|m| !m.is_one_off() && !m.service.is_stopped);
        let other = started.find(|m| self.inactive.contains(&m.key))?;
        (!options.profiles.is_empty()).then_some(other.key.as_str())
    }

    /// Returns the services with these keys, or all without keys. With `one_offs`, also their jobs of `compose run`.
    pub(super) fn choose(&self, keys: &[String], one_offs: bool) -> Result<Vec<&Member>, Fail> {
        let is_known = |key: &String| self.keys.contains(key) || self.members.iter().any(|m| m.key == *key);
        if let Some(key) = keys.iter().find(|key| !is_known(key)) {
            return Err(Fail::new(format!(
                "no such service: {key}: `rswarm compose config --services` lists those of project {}",
                self.name
            )));
        }
        let members = self.members.iter().filter(|m| one_offs || !m.is_one_off());
        Ok(members
            .filter(|m| keys.is_empty() || keys.contains(&m.key))
            .collect())
    }

    /// As [`Self::choose`], but begins with the jobs of `up --exit-code-from` whose services have not changed since.
    pub(super) fn with_stand_ins(&self, keys: &[String], one_offs: bool) -> Result<Vec<&Member>, Fail> {
        let stands_in = |job: &Member| {
            let mut own = self
                .members
                .iter()
                .filter(|m| m.key == job.key && !m.is_one_off());
            job.service.spec.labels.contains_key(STAND_IN_LABEL)
                && own.all(|m| m.service.meta.updated_at <= job.service.meta.created_at)
        };
        let mut members = self.choose(keys, true)?;
        members.retain(|m| one_offs || !m.is_one_off() || stands_in(m));
        members.sort_by_key(|m| !stands_in(m));
        Ok(members)
    }

    /// Returns the running tasks of the services that [`Self::choose`] returns.
    pub(super) async fn running(
        &self,
        client: &Client,
        keys: &[String],
        index: Option<u32>,
    ) -> Result<Vec<Arc<Task>>, Fail> {
        let mut tasks = Vec::new();
        for member in self.choose(keys, false)? {
            tasks.extend(member.tasks(client, index).await?);
        }
        tasks.retain(|task| has_process(task));
        Ok(tasks)
    }

    /// Returns the running tasks of one service, and at least one.
    pub(super) async fn some_running(
        &self,
        client: &Client,
        key: &str,
        index: Option<u32>,
    ) -> Result<Vec<Arc<Task>>, Fail> {
        let tasks = self.running(client, &[key.to_owned()], index).await?;
        if tasks.is_empty() {
            let which = index
                .map(|index| format!(" container #{index}"))
                .unwrap_or_default();
            return Err(Fail::new(format!(
                "service \"{key}\" is not running{which}: start it with `rswarm compose up -d {key}`, or reach its volumes with `rswarm compose run --rm {key} COMMAND`"
            )));
        }
        Ok(tasks)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_foreign_project_does_not_pass_for_an_empty_one() {
        for (grant, wanted) in [("deploy:shop", false), ("read:*", true), ("admin", true)] {
            let rights = Rights(vec![grant.parse().unwrap()]);
            assert_eq!(check_visible(&rights, "shop_hr").is_ok(), wanted, "{grant}");
        }
    }
}
