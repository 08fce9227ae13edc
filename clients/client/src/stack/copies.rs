//! Reads the files of a project that services have as copies. The managers compare them, because no client can read a secret.

use std::sync::Arc;

use deploy::ProjectNode;
use model::object::Service;
use model::spec::{FILE_PATH_LABEL, Labels, Life, PROJECT_FILE_LABEL, STACK_LABEL, StackSpec};
use proto::control::CompareCopiesRequest;

use super::frontend::NoMessages;
use super::machine::Machine;
use super::project::{FoundProject, LoadedProject, ProjectOptions};
use crate::calls::{CallError, Client};

/// The project with the present content of its copied files. Absent if no service can have a copy, or if the files are missing, broken or
/// those of another project. A start then warns about each copy that stays.
pub async fn read_copies<E: CallError>(
    client: &Client<E>,
    options: &ProjectOptions,
    services: &[Arc<Service>],
) -> Option<StackSpec> {
    let with_files = services.iter().map(|service| &service.spec).find(|spec| {
        spec.task.life() == Life::Compose
            && (spec.task.secrets().next().is_some() || spec.task.configs().next().is_some())
    });
    let name = with_files?.labels.get(STACK_LABEL)?;
    let info = client.info().await.ok()?;
    let node = info.node_id.parse().ok().filter(|_| !client.is_remote());
    let node = node.map_or(ProjectNode::Remote, ProjectNode::Local);
    let machine = Machine {
        renderer: None,
        ..Machine::of_process().ok()?
    };
    let mounts = Vec::from_iter(
        services
            .iter()
            .flat_map(|service| service.spec.task.mounts().cloned()),
    );
    let convert = |mut project: LoadedProject<'_>| {
        let mut stack = (project.name == *name)
            .then(|| project.convert(node, &mounts))?
            .ok()?
            .stack;
        stack.source = Some(Arc::new(project.source(node, &info.hostname)));
        Some(stack)
    };
    // A profile that is not deployed may lack a file.
    let mut stack =
        convert(FoundProject::load_whole(&machine, options, &NoMessages).ok()?).or_else(|| {
            convert(
                FoundProject::find(&machine, options, &NoMessages)
                    .ok()?
                    .load()
                    .ok()?,
            )
        })?;
    let is_copy =
        |labels: &Labels| labels.contains_key(PROJECT_FILE_LABEL) || labels.contains_key(FILE_PATH_LABEL);
    stack.secrets.retain(|file| is_copy(&file.labels));
    stack.configs.retain(|file| is_copy(&file.labels));
    Some(stack)
}

/// A warning if a service has a copy that differs from its file. Absent also if that is unknown, so that the command goes on.
pub async fn outdated_copies<E: CallError>(
    client: &Client<E>,
    options: &ProjectOptions,
    service: &Arc<Service>,
) -> Option<String> {
    let project = read_copies(client, options, std::slice::from_ref(service)).await?;
    let request = CompareCopiesRequest {
        service: service.id.to_string(),
        project: Some((&project).into()),
    };
    client
        .control()
        .compare_copies(request)
        .await
        .ok()?
        .into_inner()
        .warning
}
