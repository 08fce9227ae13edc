//! Reads the files of a project that services have as copies. The managers compare them, because no client can read a secret.

use std::sync::Arc;
use std::time::Duration;

use deploy::ProjectNode;
use model::object::Service;
use model::spec::{FILE_PATH_LABEL, Labels, Life, PROJECT_FILE_LABEL, STACK_LABEL, StackSource, StackSpec};
use proto::control::CompareCopiesRequest;

use super::frontend::{NoMessages, StackError};
use super::machine::Machine;
use super::project::{FoundProject, LoadedProject, ProjectOptions};
use super::{deployed_folder, facts};
use crate::calls::{CallError, Client};

/// Longest wait for the files. Their file server may be down.
const READ_LIMIT: Duration = Duration::from_secs(10);

/// The services of a stack that may have copies, and the source of that stack.
struct CopyUsers {
    stack: String,
    services: Vec<Arc<Service>>,
    source: StackSource,
    node: ProjectNode,
    hostname: String,
}

impl CopyUsers {
    /// Absent if there are none, or if the caller lacks the role `deploy`.
    async fn among<E: CallError>(client: &Client<E>, services: &[Arc<Service>]) -> Option<Self> {
        let mut services = services.to_vec();
        services.retain(|service| {
            let task = &service.spec.task;
            task.life() == Life::Compose
                && (task.secrets().next().is_some() || task.configs().next().is_some())
        });
        let stack = services.first()?.spec.labels.get(STACK_LABEL)?.clone();
        let info = client.info().await.ok()?;
        let node = info.node_id.parse().ok().filter(|_| !client.is_remote());
        let source = facts::last_source(client, &stack).await.ok()?.unwrap_or_default();
        Some(Self {
            stack,
            services,
            source,
            node: node.map_or(ProjectNode::Remote, ProjectNode::Local),
            hostname: info.hostname,
        })
    }

    fn read(&self, machine: &Machine, options: &ProjectOptions) -> Result<StackSpec, StackError> {
        let mounts = Vec::from_iter(
            self.services
                .iter()
                .flat_map(|own| own.spec.task.mounts().cloned()),
        );
        let convert = |mut project: LoadedProject<'_>| {
            // The manager takes only the copies from these specs.
            project.compose.spare_env_files(project.compose.service_names());
            let mut stack = project
                .convert(self.node, &mounts)
                .map_err(StackError::Problems)?
                .stack;
            stack.source = Some(Arc::new(project.source(self.node, &self.hostname)));
            Ok::<_, StackError>(stack)
        };
        let whole = FoundProject::load_whole(machine, options, &NoMessages).map_err(|unread| unread.error)?;
        if whole.name != self.stack {
            return Err(StackError::Refused(format!(
                "the files are those of project {}",
                whole.name
            )));
        }
        // A profile that is not deployed may lack a file.
        let mut stack = convert(whole)
            .or_else(|_| convert(FoundProject::find(machine, options, &NoMessages)?.load()?))?;
        let is_copy =
            |labels: &Labels| labels.contains_key(PROJECT_FILE_LABEL) || labels.contains_key(FILE_PATH_LABEL);
        stack.secrets.retain(|file| is_copy(&file.labels));
        stack.configs.retain(|file| is_copy(&file.labels));
        Ok(stack)
    }

    /// As in Docker, later edits of the compose and env files do not count.
    fn read_as_deployed(&self) -> Result<Option<StackSpec>, StackError> {
        let Some((mut machine, options)) = deployed_folder::open(&self.stack, &self.source, self.node)?
        else {
            return Ok(None);
        };
        // A service may mount one of these files, such as `.env`, and must get its present content.
        let is_text = |data: &[u8]| self.source.files.values().any(|text| text.as_bytes() == data);
        if let Ok(stack) = self.read(&machine, &options)
            && !stack.secrets.iter().any(|file| is_text(&file.data))
            && !stack.configs.iter().any(|file| is_text(&file.data))
        {
            return Ok(Some(stack));
        }
        machine.files = Box::new(deployed_folder::LastingFiles::default());
        self.read(&machine, &options).map(Some)
    }
}

/// The project with the present content of its copied files: from `options`, or from the folder of the stack's source if this host may
/// read it. Absent if no service can have a copy, or if neither can be read. A start then warns about each copy that stays.
pub async fn read_copies<E: CallError>(
    client: &Client<E>,
    options: &ProjectOptions,
    services: &[Arc<Service>],
) -> Option<StackSpec> {
    let users = CopyUsers::among(client, services).await?;
    let typed = Machine::of_process().and_then(|machine| {
        users.read(
            &Machine {
                renderer: None,
                ..machine
            },
            options,
        )
    });
    // One folder may deploy its services from several files, and the source has only the last of them.
    let renewable = |project: &StackSpec| {
        let is_origin = project
            .source
            .as_ref()
            .is_some_and(|own| users.source.has_place_of(own));
        let is_named = |own: &&Arc<Service>| project.services.iter().any(|spec| spec.name == own.spec.name);
        (is_origin, users.services.iter().filter(is_named).count())
    };
    // A command in a clone must not install the files of another folder.
    if matches!(typed.as_ref().map(renewable), Ok((false, 1..))) {
        return typed.ok();
    }
    typed
        .into_iter()
        .chain(users.read_as_deployed().ok().flatten())
        .max_by_key(renewable)
}

/// As [`read_copies`], for a daemon: only the folder of the last deploy counts. The caller must be an administrator.
///
/// # Errors
/// This host has the folder, but cannot read the project in it.
pub async fn read_deployed_copies<E: CallError>(
    client: &Client<E>,
    service: &Arc<Service>,
) -> Result<Option<StackSpec>, StackError> {
    let Some(users) = CopyUsers::among(client, std::slice::from_ref(service)).await else {
        return Ok(None);
    };
    let late = StackError::Refused(format!("{} was not read in time", users.source.folder));
    let reader = tokio::task::spawn_blocking(move || users.read_as_deployed());
    let read = tokio::time::timeout(READ_LIMIT, reader).await.map_err(|_| late)?;
    read.map_err(|error| StackError::Refused(error.to_string()))?
}

/// A warning if a service has a copy that differs from its file. Absent also if that is unknown, so that the command goes on.
pub async fn outdated_copies<E: CallError>(
    client: &Client<E>,
    options: &ProjectOptions,
    service: &Arc<Service>,
) -> Option<String> {
    let project = read_copies(client, options, std::slice::from_ref(service)).await?;
    compare_copies(client, service, &project).await
}

/// As [`outdated_copies`], for files that are read already. An empty project gives a warning if the service has any copy from a folder.
pub async fn compare_copies<E: CallError>(
    client: &Client<E>,
    service: &Service,
    project: &StackSpec,
) -> Option<String> {
    let request = CompareCopiesRequest {
        service: service.id.to_string(),
        project: Some(project.into()),
    };
    let reply = client.control().compare_copies(request).await.ok()?;
    reply.into_inner().warning
}
