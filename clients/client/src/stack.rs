//! The steps from the files of a project to a running stack, and back.

// The user's side.
mod frontend;
mod lookup;
mod machine;
mod render;
pub use frontend::{Frontend, Messages, NoMessages, StackError};
pub use machine::{Disk, Machine};
pub use render::{RenderCall, Renderer};

// From files to a request.
mod builder_node;
mod builds;
mod chart;
mod docker_data;
mod edit;
mod external_networks;
mod facts;
mod folder_facts;
mod generated;
mod host_paths;
mod image_commands;
mod image_volumes;
mod images;
mod left_out;
mod manifest_gaps;
mod manifest_removal;
mod manifests;
mod merge;
mod next_release;
mod node_volumes;
mod open_ports;
mod outline;
mod per_container;
mod prepare;
mod project;
mod recorder;
mod release;
mod selection;
mod takeover;
mod unnamed_workloads;
pub use chart::{ChartChoices, EarlierValues};
pub use docker_data::{
    VolumePair, docker_restart_warning, docker_stop_command, hidden_by_options, volume_pairs,
    volume_with_options,
};
pub use edit::{OpenedStack, ServiceSetting};
pub use facts::last_source;
pub use folder_facts::real_paths_of_rollback;
pub use image_commands::{NewerImages, PullOptions, build, chosen_services, pull};
pub use images::ImageOptions;
pub use left_out::orphan_warning;
pub use manifest_removal::{ManifestRemoval, manifest_removal};
pub use manifests::ManifestChoices;
pub use node_volumes::{cluster_volumes, list_volumes};
pub use outline::{CommandWords, FileState, ProjectOutline, with_related};
pub use prepare::{DeployOptions, check, judge, prepare};
pub use project::{
    FoundProject, GatheredProject, LoadedProject, ProjectOptions, STANDARD_INPUT, UnreadProject,
    shell_removes_orphans,
};
pub use selection::{ServiceSelection, Start};

// Before and after a deploy.
mod copies;
mod deployed_folder;
pub mod diff;
mod outcome;
mod remove;
mod shown_plan;
mod switch;
pub use copies::{compare_copies, outdated_copies, read_copies, read_deployed_copies};
pub use outcome::{ServiceAddress, TaskLogTail, addresses, last_lines};
pub use remove::{
    StackVolumes, declared_volumes, preview_volumes, remove_from_cluster, remove_volumes, wait_until_gone,
};
pub use shown_plan::ShownPlan;
pub use switch::{
    drop_files, is_kill, kill, restart, start, stop, stop_with, switch_with_copies, timeout_warning,
};

use std::sync::Arc;

use model::object::Service;
use model::spec::{STACK_LABEL, ServiceSpec};
use proto::control::{GetStackSourceRequest, RemovedProject};
use tonic::Code;

use crate::calls::{CallError, Client};

/// Returns the filter for the objects of a stack.
pub fn label(stack: &str) -> String {
    format!("label={STACK_LABEL}={stack}")
}

/// Returns the services of a stack.
///
/// # Errors
/// The node is no manager. On a worker, the error names the managers.
pub async fn services_on_manager<E>(client: &Client<E>, stack: &str) -> Result<Vec<Arc<Service>>, E>
where
    E: CallError + From<StackError>,
{
    let error = match client.services(&[label(stack)]).await {
        Ok(services) => return Ok(services.into_iter().map(|(service, ..)| service).collect()),
        Err(error) => error,
    };
    let info = client.info().await?;
    let hosts = info
        .known_managers
        .iter()
        .filter_map(|peer| Some(peer.address.rsplit_once(':')?.0));
    match Vec::from_iter(hosts).as_slice() {
        all @ [first, ..] if info.active && !info.manager && !info.locked => Err(StackError::Refused(format!(
            "this node is not a manager: run this command on a manager ({}), or from here with --socket ssh://{first}",
            all.join(", ")
        ))
        .into()),
        _ => Err(error),
    }
}

/// Asks whether a command of `project` may act on the services of a stack.
///
/// # Errors
/// The planner refuses, or the command removes volumes and the daemon is too old to judge that.
pub async fn ask_planner<E>(client: &Client<E>, stack: &str, project: RemovedProject) -> Result<(), E>
where
    E: CallError + From<StackError>,
{
    let removes_volumes = project.removes_volumes;
    let request = GetStackSourceRequest {
        namespace: stack.to_owned(),
        point: None,
        project: Some(project),
    };
    // An earlier release that has no objection goes on to look for the source, which it or its level may lack.
    let lacks_source = [
        Code::NotFound,
        Code::InvalidArgument,
        Code::FailedPrecondition,
        Code::Unimplemented,
    ];
    let is_admitted = match client.control().get_stack_source(request).await {
        Err(status) if lacks_source.contains(&status.code()) => false,
        reply => client.reply(reply).await?.is_admitted,
    };
    if removes_volumes && !is_admitted {
        return Err(StackError::Refused(format!(
            "nothing was removed: this daemon is too old to check whether the volumes of stack {stack} belong to this folder. Upgrade it, leave out -v, or add --change-origin"
        )).into());
    }
    Ok(())
}

/// The platform of a service's image; absent if the service names none.
fn platform(service: &ServiceSpec) -> Option<String> {
    let platform = service.task.placement.platforms.first()?;
    Some(format!("{}/{}", platform.os, platform.arch))
}
