//! Turns a running stack into a file that the user can edit.

use client::stack::label;
use deploy::export::{SwarmSpecs, divide, stack_file};
use model::spec::{ImageRef, ServiceSpec};
use proto::control::StackHistoryRequest;
use proto::types::Reading;

use super::steps::StackDraft;
use crate::error::PageError;
use crate::visit::Daemon;

/// Returns the form for a stack. Its file is empty for a Compose project, which a file for Swarm's reading would change.
pub(super) async fn draft(daemon: &Daemon, name: String) -> Result<StackDraft, PageError> {
    let request = StackHistoryRequest {
        namespace: name.clone(),
        to: None,
    };
    let history = daemon.control().stack_history(request).await;
    let compose = history.is_ok_and(|history| {
        let last = history.get_ref().revisions.last();
        last.is_some_and(|revision| revision.reading() == Reading::Compose)
    });
    let filter = [label(&name)];
    let (services, networks) = tokio::try_join!(daemon.services(&filter), daemon.networks(&filter))?;
    // Without their specs, secrets and configs become external. The browser could not send their files.
    let specs = SwarmSpecs {
        services: services
            .iter()
            .map(|(service, ..)| as_written(&service.spec))
            .collect(),
        networks: networks.iter().map(|network| network.spec.clone()).collect(),
        ..SwarmSpecs::default()
    };
    let stacks = divide(&specs).stacks;
    let stack = stacks.iter().find(|stack| stack.namespace == name && !compose);
    Ok(StackDraft {
        file: stack.map(stack_file).unwrap_or_default(),
        name,
        compose,
        ..StackDraft::default()
    })
}

/// Gives a service the name that its image had in the file, unless it has got another image since.
fn as_written(spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = spec.clone();
    let image = &mut spec.task.container.image;
    let is_same = |name: &&String| ImageRef::parse(name).key() == ImageRef::parse(image).key();
    if let Some(written) = spec.labels.get(deploy::IMAGE_LABEL).filter(is_same) {
        image.clone_from(written);
    }
    spec
}
