//! Decides which services and volumes of a project a command means. `up`, `down` and all other commands ask here.

use std::collections::BTreeSet;

use deploy::ServiceOutline;
use model::object::Service;
use model::spec::{Companion, MountKind, ServiceSpec};

use super::declared::{StackVolumes, declared_volumes};
use crate::stack::frontend::StackError;

/// How much the files tell about a project.
#[derive(Debug, Default)]
pub enum FileState {
    /// The user has named a stack, and it has no files here.
    #[default]
    Absent,
    /// The files cannot be read.
    Unread(StackError),
    /// The files may have given other objects with the options of their deploy, as a chart does.
    Partial,
    /// The files tell all services and volumes.
    Complete,
}

/// A project as its files describe it.
#[derive(Debug, Default)]
pub struct ProjectOutline {
    /// How far the other fields can be trusted.
    pub files: FileState,
    /// The services of all profiles.
    pub services: Vec<ServiceOutline>,
    /// The names of the external volumes.
    pub external: Vec<String>,
    /// Whether every service is active, whatever the files and profiles.
    pub is_whole: bool,
}

/// Whether the first service brings the second one along.
type Relation<'a> = &'a dyn Fn(&ServiceSpec, &ServiceSpec) -> bool;

/// What a command says about its services.
#[derive(Clone, Copy, Default)]
pub struct CommandWords<'a> {
    /// These services, whatever their profiles; empty: the active ones.
    pub keys: &'a [String],
    /// The companions whose names stand for their service. The name of another one is refused.
    pub companions: Option<fn(&Companion) -> bool>,
    /// Whether the services that no profile has are added.
    pub orphans: bool,
    /// Whether a key may be that of a removed service. In a whole stack, nothing tells it from a mistyped one.
    pub may_be_gone: bool,
    /// Adds the active services that are related in this way, also through others.
    pub brings: Option<Relation<'a>>,
}

impl<'a> CommandWords<'a> {
    /// The words of a command without options.
    pub fn of(keys: &'a [String]) -> Self {
        Self {
            keys,
            ..Self::default()
        }
    }
}

impl ProjectOutline {
    /// Returns the keys that a command means. `specs` are the services on which it can act, with their keys.
    ///
    /// # Errors
    /// A key names no service, or the answer needs files that cannot be read.
    pub fn select<'a>(
        &'a self,
        specs: &[(&'a str, &ServiceSpec)],
        words: CommandWords<'_>,
    ) -> Result<BTreeSet<&'a str>, StackError> {
        if !self.is_whole && (words.keys.is_empty() || words.orphans || words.brings.is_some()) {
            self.require_files()?;
        }
        let declared = |key: &str| self.services.iter().find(|own| own.key == key);
        let is_active = |key: &str| self.is_whole || declared(key).is_some_and(|own| own.is_active);
        let is_orphan = |key: &str| !self.is_whole && declared(key).is_none();
        let mut all = BTreeSet::from_iter(specs.iter().map(|(key, _)| *key));
        all.extend(self.services.iter().map(|own| own.key.as_str()));
        let mut chosen = all;
        chosen.retain(|key| (words.keys.is_empty() && is_active(key)) || (words.orphans && is_orphan(key)));
        for key in words.keys {
            chosen.extend(self.service_of(key, specs, words)?);
        }
        if let Some(brings) = words.brings {
            let (first, mut others): (Vec<_>, Vec<_>) =
                specs.iter().partition(|(key, _)| chosen.contains(key));
            others.retain(|(key, _)| is_active(key));
            let all = with_related(first, others, |(key, spec), (other_key, other)| {
                key == other_key || brings(spec, other)
            });
            chosen.extend(all.into_iter().map(|(key, _)| key));
        }
        Ok(chosen)
    }

    /// The key of the service that a name means: its own, or else that of the only service with such a container.
    fn service_of<'a>(
        &'a self,
        name: &str,
        specs: &[(&'a str, &ServiceSpec)],
        words: CommandWords<'_>,
    ) -> Result<Option<&'a str>, StackError> {
        if let Some((key, _)) = specs.iter().find(|(key, _)| *key == name) {
            return Ok(Some(key));
        }
        let mut hosts = Vec::new();
        for (key, spec) in specs.iter().filter(|(_, spec)| spec.one_off_of().is_none()) {
            let companion = spec.task.companions.iter().find(|own| own.name == name);
            hosts.extend(companion.map(|own| (*key, words.companions.is_some_and(|counts| counts(own)))));
        }
        match (self.services.iter().find(|own| own.key == name), &hosts[..]) {
            (Some(own), _) if own.host.is_none() || hosts.is_empty() => Ok(Some(&own.key)),
            (_, [(host, true)]) => Ok(Some(host)),
            (_, [(host, _), ..]) => Err(StackError::Refused(format!(
                "{name} is a container of the service {host}, and this command takes only whole services: name {host} to reach all its containers, or use `rswarm compose exec {name} COMMAND`"
            ))),
            (_, []) if words.may_be_gone && self.is_whole => Ok(None),
            (_, []) => Err(StackError::Refused(format!(
                "no such service: {name}: `rswarm compose config --services` lists those of the files"
            ))),
        }
    }

    /// Whether `down` removes a service or a job of `compose run`. A job that runs counts as an orphan.
    pub fn removes(&self, service: &Service, is_selected: bool, words: CommandWords<'_>) -> bool {
        match service.spec.one_off_of() {
            Some(_) if service.is_ended_one_off() => is_selected || words.keys.is_empty(),
            Some(_) => is_selected && (words.orphans || self.is_whole),
            None => is_selected,
        }
    }

    /// The volumes that the files give to the services with these `keys`. Where the files cannot tell, the `removed` specs do.
    ///
    /// # Errors
    /// The files cannot be read, and only they know the external volumes.
    pub fn volumes(
        &self,
        stack: &str,
        keys: &BTreeSet<&str>,
        removed: &[&ServiceSpec],
        staying: &[&ServiceSpec],
    ) -> Result<StackVolumes, StackError> {
        self.require_files()?;
        let mut volumes = StackVolumes::default();
        let (named, kept) = (&mut volumes.named, &mut volumes.kept);
        for service in self.services.iter().filter(|own| keys.contains(own.key.as_str())) {
            named.names.extend(&service.volumes | &service.anonymous.names);
            named.services.extend(service.anonymous.services.clone());
        }
        kept.names = mounted_volumes(staying);
        kept.names.extend(self.external.clone());
        if !matches!(self.files, FileState::Complete) {
            let own = declared_volumes(stack, removed.iter().copied());
            kept.names.extend(&mounted_volumes(removed) - &own);
            named.names.extend(own);
        }
        Ok(volumes)
    }

    /// Checks that no file hides a part of the project.
    ///
    /// # Errors
    /// The files cannot be read.
    pub fn require_files(&self) -> Result<(), StackError> {
        let FileState::Unread(error) = &self.files else {
            return Ok(());
        };
        Err(StackError::Refused(format!(
            "{error}\nnothing was done: correct the files, or reach the whole stack with only `-p NAME`, in a folder without them"
        )))
    }
}

/// Adds those of the `others` that a chosen item brings along, directly or through others.
pub fn with_related<T>(mut chosen: Vec<T>, mut others: Vec<T>, brings: impl Fn(&T, &T) -> bool) -> Vec<T> {
    let mut done = 0;
    while let Some(next) = chosen.get(done) {
        let brought = Vec::from_iter(others.extract_if(.., |other| brings(next, other)));
        chosen.extend(brought);
        done += 1;
    }
    chosen
}

fn mounted_volumes(specs: &[&ServiceSpec]) -> BTreeSet<String> {
    let mounts = specs.iter().flat_map(|spec| spec.task.mounts());
    let names = mounts.filter_map(|mount| match &mount.kind {
        MountKind::Volume { name, .. } => Some(name.clone()),
        _ => None,
    });
    names.collect()
}

#[cfg(test)]
mod tests {
    use model::spec::{Labels, STACK_LABEL};

    use super::*;

    const KEYS: [&str; 4] = ["db", "old", "tool", "web"];

    /// The files have `tool` in an inactive profile, and lack `old`.
    fn outline(kind: &str) -> ProjectOutline {
        let services = ["db", "web", "tool"].map(|key| ServiceOutline {
            key: key.into(),
            is_active: key != "tool",
            volumes: [key, "shared", "external"].map(String::from).into(),
            ..ServiceOutline::default()
        });
        let mut outline = ProjectOutline {
            is_whole: kind.starts_with("-p"),
            ..ProjectOutline::default()
        };
        if kind.ends_with("broken") {
            outline.files = FileState::Unread(StackError::Problems(Vec::new()));
        } else if kind.ends_with("files") {
            (outline.files, outline.services) = (FileState::Complete, services.into());
            outline.external.push("external".into());
        }
        outline
    }

    fn deployed(key: &str) -> ServiceSpec {
        let mut spec = ServiceSpec::default();
        let own = |name| format!("src={name},dst=/{name},volume-label={STACK_LABEL}=p");
        for text in [own(key), own("shared"), "src=external,dst=/e".into()] {
            let mount = deploy::grammar::parse_mount(&text).unwrap();
            spec.task.container.mounts.push(mount);
        }
        for name in [format!("{key}-side"), "log".into(), "db".into()] {
            spec.task.companions.push(Companion {
                name,
                ..Companion::default()
            });
        }
        spec
    }

    #[test]
    fn a_command_means_what_its_files_profiles_and_keys_name() {
        let specs = KEYS.map(deployed);
        let specs = Vec::from_iter(KEYS.into_iter().zip(&specs));
        let everything = |_: &ServiceSpec, _: &ServiceSpec| true;
        // The result has the services and their volumes. `!` is a refusal.
        for row @ (kind, key, flag, wanted) in [
            ("files", "", "", "db web: db web"),
            ("files", "", "orphans", "db old web: db web"),
            ("files", "db", "", "db: db"),
            ("files", "db", "brings", "db web: db web"),
            ("files", "tool", "", "tool: tool"),
            ("files", "old", "", "old: "),
            ("files", "typo", "gone", "!"),
            ("-p", "typo", "", "!"),
            ("-p", "typo", "gone", ": "),
            ("files", "web-side", "", "!"),
            ("files", "web-side", "companions", "web: web"),
            ("files", "db", "companions", "db: db"),
            ("files", "log", "companions", "!"),
            ("broken", "", "", "!"),
            ("broken", "db", "", "db: !"),
            ("broken", "db", "orphans", "!"),
            ("broken", "db", "brings", "!"),
            ("-p files", "", "", "db old tool web: db tool web shared"),
            ("-p files", "db", "orphans", "db: db"),
            ("-p broken", "", "", "db old tool web: !"),
            ("-p", "", "", "db old tool web: db old tool web shared"),
            ("-p", "old", "orphans", "old: old"),
        ] {
            let (outline, keys) = (outline(kind), key.split_whitespace().map(String::from));
            let mut words = CommandWords {
                keys: &Vec::from_iter(keys),
                ..CommandWords::default()
            };
            match flag {
                "companions" => words.companions = Some(|_| true),
                "gone" => words.may_be_gone = true,
                "brings" => words.brings = Some(&everything),
                _ => words.orphans = flag == "orphans",
            }
            let found = outline.select(&specs, words).map_or("!".into(), |keys| {
                let part = |is_chosen: bool| {
                    let own = specs.iter().filter(|(key, _)| keys.contains(key) == is_chosen);
                    Vec::from_iter(own.map(|(_, spec)| *spec))
                };
                let volumes = outline.volumes("p", &keys, &part(true), &part(false));
                let volumes = volumes.map_or("!".into(), |own| {
                    let (mut all, labels) = ([&KEYS[..], &["shared", "external"]].concat(), Labels::new());
                    all.retain(|name| own.named.has(name, &labels) && !own.kept.has(name, &labels));
                    all.join(" ")
                });
                format!("{}: {volumes}", Vec::from_iter(keys).join(" "))
            });
            assert_eq!(found, wanted, "{row:?}");
        }
    }
}
