//! The services that a project has in the cluster, by their keys, and their tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use client::calls::means_none;
use client::stack::{
    self, CommandWords, FileState, FoundProject, LoadedProject, Machine, Messages, NoMessages,
    ProjectOptions, ProjectOutline,
};
use model::access::{Rights, Role};
use model::compose_names::ProjectContainer;
use model::object::{Service, SlotKey, Task};
use model::spec::{Companion, Labels, ServiceSpec};
use proto::control::RemovedProject;

use crate::client::{Client, Fail};
use crate::locate::{has_process, joined_name};

/// The label of a job that `up --exit-code-from` runs in place of its service.
pub(super) const STAND_IN_LABEL: &str = "compose.stand-in";

/// The rights of the user. If the daemon has none to tell, it judges each call.
pub(super) async fn known_rights(client: &Client) -> Result<Rights, Fail> {
    match client.rights().await {
        Err(error) if error.code.is_some_and(means_none) => Ok(Rights::everywhere(Role::Admin)),
        rights => rights,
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
        let all = first.into_iter().chain(views);
        all.map(|(short, view)| (self.name_in_ps(&view).unwrap_or(short), view))
            .collect()
    }

    /// The name that its node shows for a container. The managers know it also while the node is silent.
    fn name_in_ps(&self, view: &Task) -> Option<String> {
        ProjectContainer::of_service(&self.service.spec)
            .into_iter()
            .find(|own| own.companion == view.viewed_name())
            .and_then(|own| own.name(view.slot).or(own.given_name.map(str::to_owned)))
            .or_else(|| view.has_started().then(|| view.runtime_name()))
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
    pub(super) outline: ProjectOutline,
    pub(super) members: Vec<Member>,
    /// Whether the user has the role that removes services and asks the planner.
    pub(super) may_deploy: bool,
    /// Whether the files are for Kubernetes.
    pub(super) has_manifests: bool,
    /// The files as the planner judges them.
    origin: Option<RemovedProject>,
    /// Whether the command has `-p`.
    is_named: bool,
}

/// Whether the files count. Manifests that the folder of a named stack happens to have do only if they guard some data.
async fn is_related(client: &Client, project: &LoadedProject<'_>) -> Result<bool, Fail> {
    if !project.may_be_unrelated() {
        return Ok(true);
    }
    let mut own = deploy::ProjectVolumes::default();
    own.names
        .extend(project.outline().into_iter().flat_map(|s| s.volumes));
    let known = stack::cluster_volumes(client).await?;
    Ok(known.iter().any(|volume| own.has(&volume.name, &Labels::new())))
}

/// The services of a project with their keys, sorted by name.
fn members_among(services: Vec<Arc<Service>>, project: &str, outline: &ProjectOutline) -> Vec<Member> {
    let declared = outline.services.iter().map(|own| own.key.as_str());
    let by_name = BTreeMap::from_iter(declared.map(|key| (deploy::service_name(project, key), key)));
    let (mut members, prefix) = (Vec::new(), format!("{project}_"));
    for service in services {
        let own = service.spec.one_off_of().unwrap_or(&service.spec.name);
        let key = by_name.get(own).copied().or(own.strip_prefix(&prefix));
        let key = key.unwrap_or(own).to_owned();
        members.push(Member { key, service });
    }
    members.sort_by(|a, b| a.service.spec.name.cmp(&b.service.spec.name));
    members
}

impl Deployed {
    /// Opens the project. A command that `acts` refuses a namesake.
    pub(super) async fn read(client: &Client, options: &ProjectOptions, acts: bool) -> Result<Self, Fail> {
        let project = Self::open(client, options, acts, options.stack_as_a_whole(), &NoMessages).await?;
        project.ask_planner(client, project.origin(false)).await?;
        Ok(project)
    }

    /// Reads the files and the services. Without readable files, `-p` must name the stack; for reading, a variable may.
    pub(super) async fn open(
        client: &Client,
        options: &ProjectOptions,
        acts: bool,
        is_whole: bool,
        out: &impl Messages,
    ) -> Result<Self, Fail> {
        let machine = Machine::of_process()?;
        let loaded = FoundProject::load_whole(&machine, options, out);
        let name = match &loaded {
            Ok(project) => project.name.clone(),
            Err(unread) => {
                let name = if acts { &options.name } else { &unread.name };
                let advice = "nothing was done: correct the files, or name the stack with -p NAME";
                name.clone()
                    .ok_or_else(|| Fail::new(format!("{}\n{advice}", unread.error)))?
            }
        };
        let rights = known_rights(client).await?;
        // Lists leave out a foreign project, so a command would find nothing to do, and succeed.
        if !rights.has(Role::Read, Some(&name)) {
            let role = if acts { Role::Deploy } else { Role::Read };
            return Err(Fail::new(rights.refusal(role, Some(&name))));
        }
        let services = stack::services_on_manager(client, &name).await?;
        let (mut outline, mut keys, mut origin) = (ProjectOutline::default(), Vec::new(), None);
        outline.is_whole = is_whole;
        let has_manifests = loaded.as_ref().is_ok_and(LoadedProject::has_manifests);
        match loaded {
            Ok(mut project) => {
                keys = project.compose.service_names();
                outline.services = project.outline();
                outline.external = project.compose.external_volumes();
                outline.is_whole |= project.has_manifests() && !project.may_be_unrelated();
                if acts && is_related(client, &project).await? {
                    origin = Some(project.for_removal(client, false).await?);
                    outline.files = match project.depends_on_options() {
                        true => FileState::Partial,
                        false => FileState::Complete,
                    };
                }
            }
            Err(unread) if is_whole && !unread.has_files && options.folder.is_none() => {}
            Err(unread) => outline.files = FileState::Unread(unread.error),
        }
        let members = members_among(services, &name, &outline);
        Ok(Self {
            is_named: options.name.is_some(),
            has_manifests,
            may_deploy: rights.has(Role::Deploy, Some(&name)),
            name,
            keys,
            outline,
            members,
            origin,
        })
    }

    /// Reads the services again, but not the files.
    pub(super) async fn read_members(&mut self, client: &Client) -> Result<(), Fail> {
        let services = stack::services_on_manager(client, &self.name).await?;
        self.members = members_among(services, &self.name, &self.outline);
        Ok(())
    }

    /// The files, if the planner must judge them. Those of a named stack only guard its volumes.
    pub(super) fn origin(&self, removes_volumes: bool) -> Option<RemovedProject> {
        let mut files = self.origin.clone()?;
        files.removes_volumes = removes_volumes;
        (removes_volumes || !self.is_named).then_some(files)
    }

    /// Fails if the planner refuses these files.
    pub(super) async fn ask_planner(
        &self,
        client: &Client,
        files: Option<RemovedProject>,
    ) -> Result<(), Fail> {
        match files.filter(|_| self.may_deploy) {
            Some(files) => stack::ask_planner(client, &self.name, files).await,
            None => Ok(()),
        }
    }

    /// The keys that the words mean, also of services that are not deployed.
    pub(super) fn select(&self, words: CommandWords<'_>) -> Result<BTreeSet<&str>, Fail> {
        let specs = Vec::from_iter(self.members.iter().map(|m| (m.key.as_str(), &*m.service.spec)));
        Ok(self.outline.select(&specs, words)?)
    }

    /// The services that the words mean, or all without words. With `one_offs`, also their jobs of `compose run`.
    fn members(&self, words: Option<CommandWords<'_>>, one_offs: bool) -> Result<Vec<&Member>, Fail> {
        let keys = words.map(|words| self.select(words)).transpose()?;
        let mut members = Vec::from_iter(self.members.iter().filter(|m| one_offs || !m.is_one_off()));
        members.retain(|m| keys.as_ref().is_none_or(|keys| keys.contains(m.key.as_str())));
        Ok(members)
    }

    /// The services with these keys, or the active ones.
    pub(super) fn active(&self, keys: &[String], one_offs: bool) -> Result<Vec<&Member>, Fail> {
        self.members(Some(CommandWords::of(keys)), one_offs)
    }

    /// The services with these keys, or all.
    pub(super) fn choose(&self, keys: &[String], one_offs: bool) -> Result<Vec<&Member>, Fail> {
        self.members((!keys.is_empty()).then(|| CommandWords::of(keys)), one_offs)
    }

    /// As [`Self::choose`], but the key of a joined service means the service that has its container.
    pub(super) fn with_hosts(&self, keys: &[String], one_offs: bool) -> Result<Vec<&Member>, Fail> {
        let mut words = CommandWords::of(keys);
        words.companions = Some(Companion::is_joined);
        self.members((!keys.is_empty()).then_some(words), one_offs)
    }

    /// As [`Self::active`], with the services that restart with them.
    pub(super) fn with_dependents(&self, keys: &[String]) -> Result<Vec<&Member>, Fail> {
        let restarts = |spec: &ServiceSpec, other: &ServiceSpec| {
            let mut needs = other.task.depends_on.iter();
            let is_service = other.schedule.is_none() && other.one_off_of().is_none();
            is_service && needs.any(|d| d.restart && d.service == spec.name)
        };
        let mut words = CommandWords::of(keys);
        words.brings = Some(&restarts);
        self.members(Some(words), false)
    }

    /// The key of the service that a name means. The name of a companion also chooses the `container`, unless the user has.
    pub(super) fn resolve(&self, name: &str, container: &mut Option<String>) -> String {
        let keys = [name.to_owned()];
        let mut words = CommandWords::of(&keys);
        words.companions = Some(|_| true);
        // The command fails for an unknown name when it looks for the tasks.
        let key = self.select(words).unwrap_or_default().pop_first().unwrap_or(name);
        if key != name {
            container.get_or_insert_with(|| name.to_owned());
        }
        key.to_owned()
    }

    /// Replaces the names of companions by the keys of their services, and says so.
    pub(super) fn hosts_of(&self, names: &[String]) -> Vec<String> {
        let keys = Vec::from_iter(names.iter().map(|name| self.resolve(name, &mut None)));
        for (name, key) in names.iter().zip(&keys).filter(|(name, key)| name != key) {
            crate::render::progress(&format!(
                "{name} is a part of service {key}, whose containers start together"
            ));
        }
        keys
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

    /// Returns the running tasks of one service, and at least one.
    pub(super) async fn some_running(
        &self,
        client: &Client,
        key: &str,
        index: Option<u32>,
    ) -> Result<Vec<Arc<Task>>, Fail> {
        let mut tasks = Vec::new();
        for member in self.choose(&[key.to_owned()], false)? {
            tasks.extend(member.tasks(client, index).await?);
        }
        tasks.retain(|task| has_process(task));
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
            has_manifests: false,
            name: "shop".into(),
            keys: Vec::new(),
            outline: ProjectOutline::default(),
            may_deploy: true,
            is_named: true,
            origin: None,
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
        assert!(stack::last_source(&client, "shop").await.is_err());
    }
}
