//! The data that all steps of a conversion share, and the names of objects in the cluster.

use std::collections::BTreeSet;

use model::NodeId;
use model::spec::{Labels, Mount, NAME_MAX, Reading, STACK_LABEL, check_name, check_volume_name};
pub(crate) use model::spec::{derived_name, short_hash};

use crate::Files;
use crate::compose::{ComposeFile, ComposeObject};
use crate::interpolate::Vars;
use crate::node::Position;
use crate::paths::absolute;
use crate::problem::Report;

/// The environment of a stack on the user's machine.
#[derive(Clone, Copy)]
pub struct StackEnvironment<'a> {
    /// Absolute folder of the first file. Relative paths begin there.
    pub folder: &'a str,
    /// Home folder of the user, for `~`.
    pub home: &'a str,
    /// Variables of the environment.
    pub vars: Vars<'a>,
    /// The files of the user's machine.
    pub files: &'a dyn Files,
    /// Mounts of the services that the stack has already. Their volumes may keep unsupported driver options.
    pub stored: &'a [Mount],
    /// The node that has the files of the user's machine.
    pub node: ProjectNode,
}

/// The node that has the paths of a project.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProjectNode {
    /// The client calls the local socket of this node.
    Local(NodeId),
    /// No node was asked. All paths are accepted, and services get no constraint for them.
    Unknown,
    /// The client is on another machine.
    Remote,
    /// The files are a commit, which no node keeps. The home folder is the top of its repository.
    Repository,
}

/// The stack during its conversion.
pub(super) struct StackContext<'a> {
    pub file: &'a ComposeFile,
    /// Name of the stack.
    pub namespace: &'a str,
    pub environment: &'a StackEnvironment<'a>,
    /// Keys of the services whose mounts others take with `volumes_from`.
    pub lenders: BTreeSet<&'a str>,
    pub report: &'a mut Report,
}

impl StackContext<'_> {
    /// Whether tasks behave as containers of Compose. With `rules: kubernetes`, a file only has the syntax and keys of Compose.
    pub(super) fn acts_as_compose(&self) -> bool {
        self.report.reading == Reading::Compose && self.file.kubernetes.is_none()
    }

    /// The name of an object in the cluster: its given name, or its key. Objects of the stack have their key with the
    /// prefix of the stack.
    pub(super) fn name(&self, object: &ComposeObject) -> String {
        object_name(self.namespace, object)
    }

    /// The name in the cluster of the secret with this key.
    pub(super) fn secret_name(&self, key: &str) -> Result<String, String> {
        let declared = self.file.secrets.by_key(key);
        let declared = declared.ok_or_else(|| format!("undefined secret \"{key}\""))?;
        Ok(self.name(&declared.object))
    }

    /// The key of a service with the prefix of the stack. Compose has no limit for names, so its reading shortens long ones.
    /// Other services still reach the service by its key.
    pub(super) fn scoped(&self, key: &str) -> String {
        match self.report.reading {
            Reading::Compose => service_name(self.namespace, key),
            Reading::Swarm => format!("{}_{key}", self.namespace),
        }
    }

    /// A valid name for an object that the file does not name. The same text always gives the same name.
    pub(super) fn derived_name(&self, text: &str) -> String {
        derived_name(self.namespace, text)
    }

    /// Reports a name that an object of this kind cannot have.
    pub(super) fn check_name(&mut self, kind: &'static str, key: &str, at: Position, name: &str) {
        let checked = match kind {
            "volume" => check_volume_name(name),
            _ => check_name(kind, name),
        };
        if let Err(e) = checked {
            self.report.problem(at, &format!("{kind}s.{key}"), e.to_string());
        }
    }

    /// Adds the label with the name of the stack.
    pub(super) fn labels(&self, labels: &Labels) -> Labels {
        let mut labels = labels.clone();
        labels.insert(STACK_LABEL.to_owned(), self.namespace.to_owned());
        labels
    }

    /// An absolute path, relative to the project if it is inside. It then stays when the project moves to another folder.
    pub(super) fn in_project<'p>(&self, path: &'p str) -> &'p str {
        let folder = format!("{}/", self.environment.folder.trim_end_matches('/'));
        path.strip_prefix(&folder).unwrap_or(path)
    }

    /// Makes a path on the user's machine absolute.
    pub(super) fn path(&self, path: &str) -> String {
        absolute(path, self.environment.folder, self.environment.home)
    }
}

/// As [`StackContext::name`], for the stack `namespace`.
pub(crate) fn object_name(namespace: &str, object: &ComposeObject) -> String {
    match &object.name {
        Some(name) => name.clone(),
        None if object.external => object.key.clone(),
        None => format!("{namespace}_{}", object.key),
    }
}

/// The name that a service of the Compose project `namespace` has in the cluster.
pub fn service_name(namespace: &str, key: &str) -> String {
    let name = format!("{namespace}_{key}");
    if name.len() > NAME_MAX {
        return derived_name(namespace, key);
    }
    name
}
