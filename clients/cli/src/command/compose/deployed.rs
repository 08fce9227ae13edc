//! The services that a project has in the cluster, by their keys, and their tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use client::stack::{self, FoundProject, Machine, NoMessages, ProjectOptions, StackError, UnreadProject};
use model::access::{Rights, Role};
use model::object::{Service, SlotKey, Task};
use model::spec::StackSource;
use proto::control::GetStackSourceRequest;
use tonic::Code;

use crate::client::{Client, Fail};
use crate::locate::{has_process, joined_name};

/// The label of a job that `up --exit-code-from` runs in place of its service.
pub(super) const STAND_IN_LABEL: &str = "compose.stand-in";

/// The keys of the services in the active profiles.
pub(super) fn active_keys(options: &ProjectOptions) -> Result<Vec<String>, Fail> {
    let machine = Machine::of_process()?;
    let project = FoundProject::find(&machine, options, &NoMessages)?.load()?;
    Ok(project.compose.service_names())
}

/// Whether the user has named the project and no file. As in Compose, that means all deployed services, whatever the profiles.
pub(super) fn means_all_deployed(options: &ProjectOptions) -> bool {
    options.name.is_some() && options.files.is_empty()
}

/// Whether an error is an answer: there is no such thing, or none for this level, release, node or user.
fn means_none(code: Code) -> bool {
    matches!(
        code,
        Code::NotFound | Code::FailedPrecondition | Code::Unimplemented | Code::PermissionDenied
    )
}

/// The rights of the user. If the daemon has none to tell, it judges each call.
pub(super) async fn known_rights(client: &Client) -> Result<Rights, Fail> {
    match client.rights().await {
        Err(error) if error.code.is_some_and(means_none) => Ok(Rights::everywhere(Role::Admin)),
        rights => rights,
    }
}

/// The source of a stack, if it has one.
pub(super) async fn stored_source(client: &Client, stack: &str) -> Result<Option<StackSource>, Fail> {
    let request = GetStackSourceRequest {
        namespace: stack.to_owned(),
        ..GetStackSourceRequest::default()
    };
    match client.control().get_stack_source(request).await {
        Err(status) if means_none(status.code()) => Ok(None),
        reply => Ok(reply?.into_inner().source.map(StackSource::from)),
    }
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

    /// The task and a view for each joined service, with their names. Unless `keys` is empty, only those with these keys.
    pub(super) fn shown(&self, task: &Task, keys: &[String]) -> Vec<(String, Task)> {
        let is_asked = |key: &String| keys.is_empty() || keys.contains(key);
        let first = is_asked(&self.key).then(|| (task.name(), task.clone()));
        let joined = task.spec.joined_services().filter(|own| is_asked(&own.name));
        let views = joined.map(|own| (joined_name(task, own), task.view_of(&own.name)));
        first.into_iter().chain(views).collect()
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
    /// The keys of the active profiles, or the mistakes of the files that hide them; absent: the command means all services.
    active: Result<Option<BTreeSet<String>>, StackError>,
    members: Vec<Member>,
}

impl Deployed {
    /// Reads the services. If the command or a variable names the project, it needs no files. A command that `acts` refuses a namesake.
    pub(super) async fn read(client: &Client, options: &ProjectOptions, acts: bool) -> Result<Self, Fail> {
        let machine = Machine::of_process()?;
        let loaded = FoundProject::load_whole(&machine, options, &NoMessages);
        let may_be_namesake = acts && options.name.is_none();
        let (name, keys, active, here) = match loaded {
            Ok(mut project) => {
                let here = if may_be_namesake {
                    Some(project.for_removal(client, false).await?)
                } else {
                    None
                };
                let (keys, inactive) = (project.compose.service_names(), project.inactive_services());
                let files_select = !means_all_deployed(options) && !project.has_manifests();
                let active = files_select.then(|| &BTreeSet::from_iter(keys.clone()) - &inactive);
                (project.name, keys, Ok(active), here)
            }
            Err(UnreadProject {
                name: None, error, ..
            }) => return Err(error.into()),
            Err(UnreadProject {
                name: Some(name),
                has_files,
                error,
            }) => {
                if may_be_namesake {
                    return Err(Fail::new(format!(
                        "{error}\nnothing was done: correct the files, or add -p {name} if you mean that stack"
                    )));
                }
                let active = if has_files { Err(error) } else { Ok(None) };
                (name, Vec::new(), active, None)
            }
        };
        let rights = known_rights(client).await?;
        // Lists leave out a foreign project, so a command would find nothing to do, and succeed.
        if !rights.has(Role::Read, Some(&name)) {
            let role = if acts { Role::Deploy } else { Role::Read };
            return Err(Fail::new(rights.refusal(role, Some(&name))));
        }
        if let Some(project) = here.filter(|_| rights.has(Role::Deploy, Some(&name))) {
            stack::ask_planner(client, &name, project).await?;
        }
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
        Ok(Self {
            name,
            keys,
            active,
            members,
        })
    }

    /// As [`Self::choose`], but an orphan or a service of an inactive profile must be named, unless the command means the whole stack.
    pub(super) fn active(&self, keys: &[String], one_offs: bool) -> Result<Vec<&Member>, Fail> {
        let mut members = self.choose(keys, one_offs)?;
        if keys.is_empty() {
            let active = self.active.as_ref().map_err(|error| {
                Fail::new(format!(
                    "{error}\nnothing was done, because the profiles of project {} are unknown: correct the files, or name the services, as in `rswarm compose -p {0} COMMAND SERVICE`",
                    self.name
                ))
            })?;
            members.retain(|member| active.as_ref().is_none_or(|keys| keys.contains(&member.key)));
        }
        Ok(members)
    }

    fn is_known(&self, key: &str) -> bool {
        self.keys.iter().any(|own| own == key) || self.members.iter().any(|m| m.key == key)
    }

    /// The services that have a companion with this name.
    fn hosts_of(&self, name: &str) -> Vec<&Member> {
        let has_it = |m: &&Member| {
            !m.is_one_off()
                && m.service
                    .spec
                    .task
                    .companions
                    .iter()
                    .any(|other| other.name == name)
        };
        self.members.iter().filter(has_it).collect()
    }

    /// The key of the service that a name means. The name of a companion also chooses the `container`, unless the user has.
    pub(super) fn resolve(&self, name: &str, container: &mut Option<String>) -> String {
        match self.hosts_of(name)[..] {
            [host] if !self.is_known(name) => {
                container.get_or_insert_with(|| name.to_owned());
                host.key.clone()
            }
            _ => name.to_owned(),
        }
    }

    /// Returns the services with these keys, or all without keys. With `one_offs`, also their jobs of `compose run`.
    pub(super) fn choose(&self, keys: &[String], one_offs: bool) -> Result<Vec<&Member>, Fail> {
        if let Some(key) = keys.iter().find(|key| !self.is_known(key)) {
            if let Some(host) = self.hosts_of(key).first() {
                return Err(Fail::new(format!(
                    "{key} is a container of the service {0}: name {0}; logs, exec and cp choose it with --container {key}",
                    host.key
                )));
            }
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

    /// As [`Self::choose`], but the key of a joined service means the service that has its container.
    pub(super) fn with_hosts(&self, keys: &[String], one_offs: bool) -> Result<Vec<&Member>, Fail> {
        let of_hosts = keys.iter().map(|key| {
            let has_it = |m: &&Member| m.service.spec.task.joined_services().any(|own| own.name == *key);
            let host = self.members.iter().find(has_it);
            host.filter(|_| !self.is_known(key))
                .map_or(key, |m| &m.key)
                .clone()
        });
        self.choose(&Vec::from_iter(of_hosts), one_offs)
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
    fn the_name_of_a_companion_means_its_container_if_it_is_unique() {
        let member = |key: &str, names: [&str; 2]| {
            let mut spec = model::spec::ServiceSpec::default();
            spec.task
                .companions
                .extend(names.map(|name| model::spec::Companion {
                    name: name.into(),
                    ..Default::default()
                }));
            Member {
                key: key.into(),
                service: Arc::new(Service::new(model::ServiceId(1), Default::default(), spec)),
            }
        };
        let project = Deployed {
            name: "shop".into(),
            keys: Vec::new(),
            active: Ok(None),
            members: vec![member("vpn", ["app", "log"]), member("db", ["vpn", "log"])],
        };
        for (name, key, wanted) in [
            ("app", "vpn", Some("app")),
            ("vpn", "vpn", None),
            ("log", "log", None),
        ] {
            let mut container = None;
            assert_eq!(project.resolve(name, &mut container), key);
            assert_eq!(container.as_deref(), wanted);
        }
    }

    #[test]
    fn a_joined_service_is_listed_as_itself() {
        let mut own = model::spec::Companion {
            name: "app".into(),
            ..Default::default()
        };
        own.container
            .labels
            .insert(model::spec::JOINED_LABEL.into(), "app".into());
        let mut task = Task::default();
        Arc::make_mut(&mut task.spec).companions.push(own);
        let spec = model::spec::ServiceSpec::default();
        let member = Member {
            key: "vpn".into(),
            service: Arc::new(Service::new(model::ServiceId(1), Default::default(), spec)),
        };
        for (key, wanted) in [
            (None, vec!["", "app"]),
            (Some("vpn"), vec![""]),
            (Some("app"), vec!["app"]),
        ] {
            let shown = member.shown(&task, key.map(String::from).as_slice());
            assert_eq!(
                Vec::from_iter(shown.iter().map(|(_, view)| view.viewed_name())),
                wanted
            );
        }
    }

    #[test]
    fn with_broken_files_the_services_must_be_named() {
        let project = Deployed {
            name: "shop".into(),
            keys: vec!["web".into()],
            active: Err(StackError::Problems(Vec::new())),
            members: Vec::new(),
        };
        assert!(project.active(&[], false).is_err());
        assert!(project.active(&project.keys, false).is_ok());
    }

    #[test]
    fn a_profile_is_inactive_also_if_no_service_is_left() {
        let options = ProjectOptions {
            files: vec![stack::STANDARD_INPUT.into()],
            standard_input: b"services: {restore: {image: app, profiles: [tools]}}".to_vec(),
            ..ProjectOptions::default()
        };
        let machine = Machine::of_process().unwrap();
        let project = FoundProject::load_whole(&machine, &options, &NoMessages).unwrap();
        assert_eq!(project.compose.service_names(), ["restore"]);
        assert!(project.inactive_services().contains("restore"));
    }

    #[tokio::test]
    async fn a_failed_call_is_no_answer() {
        let folder = tempfile::tempdir().unwrap();
        let client = Client::new(folder.path().join("absent"));
        assert!(known_rights(&client).await.is_err());
        assert!(stored_source(&client, "shop").await.is_err());
    }
}
