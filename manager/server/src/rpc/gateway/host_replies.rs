//! Removes from the replies of hosts what the user of a token may not see.

use std::collections::BTreeSet;

use bytes::Bytes;
use manager_core::Kind;
use manager_core::access::Sight;
use manager_core::state::volumes::owner;
use model::access::{Rights, Role};
use model::spec::ImageRef;
use prost::{DecodeError, Message};
use proto::authz::{HideSecrets, HostRpc};
use proto::host as w;
use proto::roles::Confined;
use proto::secrets::Classified;

use super::messages::Rewrite;
use crate::node::Manager;

/// The attributes by which an agent names the service of a container in an event. Labels of users cannot replace them.
const SERVICE_OF_EVENT: [&str; 2] = ["com.docker.swarm.service.id", "com.docker.swarm.service.name"];

/// Returns the filter for the replies of the call `name`. It takes the state anew for each message, so that a stream shows new services.
pub(super) fn filter(name: HostRpc, manager: Manager, rights: Rights, hide: HideSecrets) -> Rewrite {
    let is_unchecked = name.rpc().confined == Confined::ByReply;
    Box::new(move |message| {
        let state = manager.known_state().unwrap_or_default();
        let sight = Sight::new(&state, &rights);
        match name {
            HostRpc::InspectContainer => edit(message, |details: w::ContainerDetails| {
                let task = details.container.as_ref().map_or("", |container| &container.task);
                Some(match role_for_task(sight, task) {
                    Some(Role::Deploy | Role::Admin) => details,
                    Some(Role::Operate) => w::ContainerDetails {
                        health_log: details.health_log.clone(),
                        ..details.for_viewer()
                    },
                    Some(Role::Read) | None => details.for_viewer(),
                })
            }),
            HostRpc::ListVolumes => edit(message, |reply: w::ListVolumesReply| {
                let volumes = reply
                    .volumes
                    .into_iter()
                    .filter_map(|volume| shown_volume(sight, volume));
                let volumes = volumes.collect();
                Some(w::ListVolumesReply { volumes, ..reply })
            }),
            _ if sight.sees_all() => hide(message).map(Some),
            HostRpc::ListContainers => edit(message, |mut reply: w::ListContainersReply| {
                (reply.containers).retain(|container| role_for_task(sight, &container.task).is_some());
                Some(reply.for_viewer())
            }),
            HostRpc::Stats => edit(message, |mut reply: w::StatsReply| {
                // The name of a task's container ends with the ID of the task.
                let task = |name: &str| role_for_task(sight, name.rsplit('.').next().unwrap_or_default());
                reply
                    .containers
                    .retain(|container| task(&container.name).is_some());
                Some(reply.for_viewer())
            }),
            HostRpc::ListImages => edit(message, |mut reply: w::ListImagesReply| {
                let used = images_of_services(sight);
                let names = |image: &w::Image| {
                    let digests = image
                        .digests
                        .iter()
                        .filter_map(|name| ImageRef::parse(name).digest);
                    let mut all = (image.references.iter().map(String::as_str)).chain(digests);
                    used.contains(image.id.as_str()) || all.any(|name| used.contains(name))
                };
                reply.images.retain(names);
                Some(reply.for_viewer())
            }),
            HostRpc::ListHostNetworks => Ok(Some(w::ListHostNetworksReply::default().encode_to_vec())),
            HostRpc::Events => edit(message, |event| {
                sees_event(sight, &event).then(|| event.for_viewer())
            }),
            // Nothing has checked the request, so a reply without a filter must not pass.
            _ if is_unchecked => Ok(None),
            _ => hide(message).map(Some),
        }
    })
}

fn edit<M: Message + Default>(
    message: &[u8],
    change: impl FnOnce(M) -> Option<M>,
) -> Result<Option<Vec<u8>>, DecodeError> {
    Ok(change(M::decode(Bytes::copy_from_slice(message))?).map(|changed| changed.encode_to_vec()))
}

fn role_for_task(sight: Sight<'_>, id: &str) -> Option<Role> {
    sight.role_for_task(sight.state.task(model::TaskId::of_runtime_id(id)?.0)?)
}

fn shown_volume(sight: Sight<'_>, volume: w::Volume) -> Option<w::Volume> {
    let owner = owner::of_folder(sight.state, &volume.name, &volume.labels, volume.is_unmanaged);
    let role = sight.rights.role_in(owner.stack());
    if role >= Some(Role::Deploy) {
        return Some(volume);
    }
    let is_seen = role.is_some() || sight.borrows_volume(&volume.name);
    // Containers of other stacks may use it too.
    let users = if sight.sees_all() {
        volume.users
    } else {
        Vec::new()
    };
    is_seen.then(|| w::Volume { users, ..volume }.for_viewer())
}

/// The digests of the images that the user's services name, or their names if they have no digest.
fn images_of_services(sight: Sight<'_>) -> BTreeSet<&str> {
    let own = (sight.state.services()).filter(|service| sight.role_for_service(service).is_some());
    let images = own.flat_map(|service| service.spec.task.images());
    images
        .map(|image| ImageRef::parse(image).digest.unwrap_or(image))
        .collect()
}

fn sees_event(sight: Sight<'_>, event: &w::Event) -> bool {
    let attribute = |key: &str| event.attributes.get(key).map_or("", String::as_str);
    let named = [Kind::Service, Kind::Network, Kind::Secret, Kind::Config];
    match (event.kind.as_str(), event.cluster) {
        ("container", _) => {
            let [id, name] = SERVICE_OF_EVENT.map(attribute);
            match id.parse().map(|id| sight.state.service(id)) {
                Ok(Some(service)) => sight.role_for_service(service).is_some(),
                Ok(None) => sight.sees_service(name),
                Err(_) => false,
            }
        }
        ("volume", _) => sight.sees_volume(&event.id) && !event.attributes.contains_key("container"),
        ("node", true) => true,
        (word, true) => {
            (named.iter()).any(|kind| kind.as_str() == word && sight.sees_named(*kind, attribute("name")))
        }
        (_, false) => false,
    }
}
