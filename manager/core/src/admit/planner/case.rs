//! A command of a project, beside all that the cluster knows about its stack.

use std::path::Path;
use std::sync::Arc;

use model::object::{ObjectKind, Service};
use model::spec::{ImageRef, ProjectFacts, Reading, ServiceSpec, StackOrigin, StackSource, StackSpec};

use crate::stacks::remembered_services;
use crate::state::State;

/// A command with its whole project.
#[derive(Debug, Clone, Copy)]
pub struct ProjectRequest<'a> {
    /// Name of the stack.
    pub name: &'a str,
    /// The place of the files; absent: the client does not tell it.
    pub source: Option<&'a StackSource>,
    /// What the client has seen.
    pub facts: &'a ProjectFacts,
    /// The command.
    pub command: ProjectCommand<'a>,
}

/// What a command does to its stack.
#[derive(Debug, Clone, Copy)]
pub enum ProjectCommand<'a> {
    /// Creates and changes services.
    Deploy {
        /// The selected services, and the options.
        stack: &'a StackSpec,
        /// Whether the services that it neither sends nor keeps are removed.
        prune: bool,
    },
    /// Stops, starts, enters or removes deployed services.
    Operate {
        /// Whether the client goes on to delete volumes.
        removes_volumes: bool,
        /// Whether all services are removed, also those that the files lack.
        removes_stack: bool,
        /// Whether the history of the stack is deleted.
        purge: bool,
    },
}

/// Whether a command runs where the stack got its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CommandOrigin {
    Same,
    Other,
    Unknown,
}

/// The input of each guard.
pub(super) struct ProjectCase<'a> {
    pub(super) state: &'a State,
    pub(super) request: ProjectRequest<'a>,
    /// The source of the last deploy.
    pub(super) known: Option<&'a StackSource>,
    /// The services of the stack, without the jobs of `compose run`.
    pub(super) deployed: Vec<Arc<Service>>,
    /// Also the services in its history, because their data may still exist.
    pub(super) remembered: Vec<Arc<ServiceSpec>>,
}

impl<'a> ProjectCase<'a> {
    pub(super) fn new(state: &'a State, request: ProjectRequest<'a>) -> Self {
        let known = state.stack(request.name).and_then(|stack| stack.source());
        let objects = state.stack_objects(request.name).filter(|o| !o.is_one_off());
        Self {
            state,
            request,
            known: known.map(|source| &**source),
            deployed: objects.filter_map(Service::of).collect(),
            remembered: remembered_services(state, request.name),
        }
    }

    /// Whether no profile of the files has this service.
    pub(super) fn is_orphan(&self, name: &str) -> bool {
        self.request.facts.services.iter().all(|own| own.name != name)
    }

    /// Whether the last deploy had Compose's reading.
    pub(super) fn is_project(&self) -> bool {
        let record = self.state.stack(self.request.name);
        record.is_some_and(|stack| stack.reading() == Reading::Compose)
    }

    /// Compares the sources. Where an earlier release has told none, the mounted folders take its place.
    pub(super) fn origin(&self) -> CommandOrigin {
        match (self.known, self.request.source, self.request.command) {
            (Some(known), Some(here), _) if known.place_of_data().has_place_of(here) => CommandOrigin::Same,
            (Some(_), Some(_), _) => CommandOrigin::Other,
            (None, Some(here), _) => by_folders(self.remembered.iter().map(|spec| &**spec), here),
            (Some(known), None, ProjectCommand::Deploy { stack, .. }) => {
                by_folders(stack.services.iter(), known)
            }
            (_, None, _) => CommandOrigin::Unknown,
        }
    }
}

/// Whether services were made from the folder of `source`, as far as their nodes and paths show it.
fn by_folders<'a>(specs: impl Iterator<Item = &'a ServiceSpec>, source: &StackSource) -> CommandOrigin {
    let mut origin = CommandOrigin::Unknown;
    for spec in specs {
        let Some(node) = spec.task.placement.bound_node() else {
            continue;
        };
        for path in spec.task.host_paths() {
            if is_on_node(source, node) && Path::new(&path).starts_with(&source.folder) {
                return CommandOrigin::Same;
            }
            origin = CommandOrigin::Other;
        }
    }
    origin
}

pub(super) fn is_on_node(source: &StackSource, node: &str) -> bool {
    matches!(&source.origin, StackOrigin::Node { id, .. } if id.to_string() == node)
}

/// Whether a deploy leaves this service of its files as it is.
pub(super) fn is_kept(stack: &StackSpec, name: &String) -> bool {
    stack.starts.iter().any(|starts| starts.kept.contains(name))
}

/// The last part of an image's name, which stays with another tag or registry.
pub(super) fn repository(image: &str) -> &str {
    ImageRef::parse(image).name.rsplit('/').next().unwrap_or_default()
}
