//! What follows the removal of a stack: the wait for its tasks, and the removal of its volumes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use deploy::ProjectVolumes;
use model::NodeId;
use model::object::VolumeOwner;
use model::spec::{Labels, MountKind, STACK_LABEL, ServiceSpec};
use proto::control::{ClusterVolume, DescribeVolumesRequest, PendingRemoval, RemoveRequest};
use proto::host::RemoveVolumesRequest;
use proto::types::Kind;
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

use super::frontend::Messages;
use super::node_volumes::{NodeVolumeList, POLL_INTERVAL, cluster_volumes, node_volumes};
use crate::calls::{CallError, Client};

/// Longest wait for the nodes to remove the last containers of a volume, or to report that a volume is gone.
const SETTLE_LIMIT: Duration = Duration::from_secs(10);
/// Longest wait for a node that deletes the files of a volume. It goes on afterwards.
const DELETE_LIMIT: Duration = Duration::from_mins(30);

/// Waits until the tasks of a removed stack are gone. Tasks of a node that is down get a warning instead.
///
/// # Errors
/// The manager does not answer.
pub async fn wait_until_gone<E: CallError>(
    client: &Client<E>,
    stack: &str,
    out: &impl Messages,
) -> Result<(), E> {
    let filter = [super::label(stack)];
    loop {
        let (services, nodes) = (client.services(&filter).await?, client.nodes(&[]).await?);
        let mut tasks = client.tasks(&filter).await?;
        // Somebody may deploy the stack again meanwhile.
        tasks.retain(|task| services.iter().all(|(service, ..)| service.id != task.service));
        let mut stranded = BTreeSet::new();
        tasks.retain(
            |task| match nodes.iter().find(|(node, _)| Some(node.id) == task.node) {
                Some((node, _)) if node.status.is_away() => {
                    stranded.insert(&node.description.hostname);
                    false
                }
                found => found.is_some(),
            },
        );
        if tasks.is_empty() {
            for host in stranded {
                out.warn(&format!(
                    "{host} is down: its tasks of stack {stack} stop when it is back"
                ));
            }
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The volumes that the specs of a stack declare as its own.
pub fn declared_volumes<'a>(
    stack: &str,
    services: impl Iterator<Item = &'a ServiceSpec>,
) -> BTreeSet<String> {
    let mounts = services.flat_map(|service| service.task.mounts());
    let own = mounts.filter_map(|mount| match &mount.kind {
        MountKind::Volume { name, labels, .. } if labels.get(STACK_LABEL).is_some_and(|s| s == stack) => {
            Some(name.clone())
        }
        _ => None,
    });
    own.collect()
}

/// What happens to the volumes of a stack.
#[derive(Debug, Default, PartialEq, Eq)]
struct VolumePlan {
    /// The volumes to remove, each with the numbers of the nodes that have it.
    remove: BTreeMap<String, Vec<usize>>,
    /// A sentence for each volume that should go, and stays.
    stay: Vec<String>,
    /// A sentence for each volume that is right to stay.
    notes: Vec<String>,
}

fn plan(stack: &str, names: &StackVolumes, nodes: &[NodeVolumeList], known: &[ClusterVolume]) -> VolumePlan {
    let mut plan = VolumePlan::default();
    let is_owned = |volume: &ClusterVolume| {
        let owner = volume.owner.parse::<VolumeOwner>();
        owner.is_ok_and(|owner| owner.borrowed().stack() == Some(stack))
    };
    let (mut foreign, mut others, mut used) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    for (number, node) in nodes.iter().enumerate() {
        for volume in node.volumes.iter().flatten() {
            let labels = Labels::from_iter(volume.labels.clone());
            let is_own = match labels.get(STACK_LABEL) {
                Some(owner) => owner == stack,
                // The user has made the folder, as with `run -v`. A namesake on another node is not the stack's.
                None => {
                    known.iter().any(|own| {
                        own.name == volume.name
                            && is_owned(own)
                            && (own.home == node.host || own.copies.contains(&node.host))
                    }) && names.of_files.is_some()
                }
            };
            if is_own && names.includes(&volume.name, &labels) {
                plan.remove.entry(volume.name.clone()).or_default().push(number);
            } else if names.in_use.has(&volume.name, &labels) {
                used.extend(names.declared.get(&volume.name).cloned());
            } else if is_own {
                others.insert(&volume.name);
            } else if names.declared.contains(&volume.name) {
                foreign.insert(&volume.name);
            }
        }
    }
    // The managers may know a volume that has no folder yet.
    for volume in known.iter().filter(|volume| {
        names.declared.contains(&volume.name) && names.includes(&volume.name, &Labels::new())
    }) {
        plan.remove.entry(volume.name.clone()).or_default();
    }
    plan.remove.retain(|name, _| !foreign.contains(name));
    let mut given_away = BTreeSet::new();
    for volume in known.iter().filter(|volume| volume.is_reassigned) {
        if !is_owned(volume) && plan.remove.remove(&volume.name).is_some() {
            given_away.insert(&volume.name);
        }
    }
    for (kept, why) in [
        (&given_away, "it has another owner now"),
        (&foreign, "the stack did not make it"),
        (&others, "no service of this command mounts it"),
    ] {
        let kept = kept.iter().filter(|name| !names.external.contains(**name));
        plan.notes.extend(kept.map(|name| {
            format!("Volume {name} stays, because {why}: `rswarm volume rm --cluster {name}` removes it")
        }));
    }
    plan.notes.extend(
        used.iter()
            .map(|name| format!("Volume {name} stays, because another service uses it")),
    );
    for ClusterVolume {
        name, home, copies, ..
    } in known.iter().filter(|volume| {
        !names.external.contains(&volume.name) && !names.in_use.has(&volume.name, &Labels::new())
    }) {
        let may_be_own = plan.remove.contains_key(name) || name.starts_with(&format!("{stack}_"));
        let silent = nodes.iter().filter(|node| node.volumes.is_none() && may_be_own);
        for NodeVolumeList { host, .. } in
            silent.filter(|node| node.host == *home || copies.contains(&node.host))
        {
            plan.stay.push(format!(
                "volume {name} stays on {host}, which does not answer: run this command again when it is back"
            ));
            // Without its home, the next deploy would begin with an empty volume beside the old one.
            if host == home {
                plan.remove.remove(name);
            }
        }
    }
    plan
}

/// What is known about the volumes of a stack, apart from the labels that they have on their nodes.
#[derive(Debug, Default)]
pub struct StackVolumes {
    /// The result of [`declared_volumes`].
    pub declared: BTreeSet<String>,
    /// Volumes that the files mark as external. They stay, even if the stack once made them.
    pub external: BTreeSet<String>,
    /// The volumes of the files: no others go, because another project may have had the same name. Absent: there are no files.
    pub of_files: Option<ProjectVolumes>,
    /// The volumes of the services that stay.
    pub in_use: ProjectVolumes,
}

impl StackVolumes {
    /// Whether a volume of the stack is to be removed.
    pub(super) fn includes(&self, name: &str, labels: &Labels) -> bool {
        let is_named = self.of_files.as_ref().is_none_or(|own| own.has(name, labels));
        is_named && !self.external.contains(name) && !self.in_use.has(name, labels)
    }

    /// The volumes that the managers know, and that the files do not exclude.
    ///
    /// # Errors
    /// The manager does not answer.
    pub async fn known<E: CallError>(&self, client: &Client<E>) -> Result<Vec<String>, E> {
        let all = cluster_volumes(client).await?.into_iter();
        let mut names = Vec::from_iter(all.map(|volume| volume.name));
        names.retain(|name| self.includes(name, &Labels::new()));
        Ok(names)
    }

    /// Whether a volume is one of [`Self::declared`], whose names may be templates.
    pub fn declares(&self, name: &str) -> bool {
        let own = ProjectVolumes {
            names: self.declared.iter().cloned().collect(),
            ..ProjectVolumes::default()
        };
        own.has(name, &Labels::new())
    }

    /// Counts the volumes of a deployed service as those of the files. A chart shows them only with the values of its deploy.
    pub fn add_deployed(&mut self, stack: &str, service: &ServiceSpec) {
        let own = declared_volumes(stack, std::iter::once(service));
        for mount in service.task.mounts() {
            if let MountKind::Volume { name, .. } = &mount.kind
                && !own.contains(name)
            {
                self.external.insert(name.clone());
            }
        }
        self.of_files.get_or_insert_default().names.extend(own);
    }
}

/// Returns the volumes that [`remove_volumes`] would remove, and tells why others would stay.
///
/// # Errors
/// The manager does not answer.
pub async fn preview_volumes<E: CallError>(
    client: &Client<E>,
    stack: &str,
    names: &StackVolumes,
    out: &impl Messages,
) -> Result<Vec<String>, E> {
    let (nodes, known) = tokio::try_join!(node_volumes(client), cluster_volumes(client))?;
    let plan = plan(stack, names, &nodes, &known);
    plan.notes
        .iter()
        .chain(&plan.stay)
        .for_each(|text| out.note(text));
    Ok(plan.remove.into_keys().collect())
}

/// Removes the volumes of a stack, on all nodes. Calls `removed` with the name of each. Returns a sentence for each volume that
/// should go, and stays.
///
/// # Errors
/// The manager does not answer.
pub async fn remove_volumes<E: CallError>(
    client: &Client<E>,
    stack: &str,
    names: &StackVolumes,
    out: &impl Messages,
    mut removed: impl FnMut(&str),
) -> Result<Vec<String>, E> {
    let nodes = node_volumes(client).await?;
    let known = cluster_volumes(client).await?;
    let VolumePlan {
        remove,
        mut stay,
        notes,
    } = plan(stack, names, &nodes, &known);
    let mut gone = BTreeSet::new();
    let deadline = Instant::now() + SETTLE_LIMIT;
    for (name, numbers) in remove {
        let volume = known.iter().find(|volume| volume.name == name);
        match remove_volume(
            client,
            (&name, volume),
            numbers.iter().map(|n| &nodes[*n]),
            deadline,
        )
        .await
        {
            Ok(left) if left.is_empty() => {
                removed(&name);
                gone.insert(name);
            }
            Ok(left) => stay.extend(left),
            Err(why) => stay.push(format!("volume {name} stays: {why}")),
        }
    }
    notes.iter().for_each(|text| out.note(text));
    // The managers would send the next deploy to the files that a node has last reported.
    let deadline = Instant::now() + SETTLE_LIMIT;
    while Instant::now() < deadline
        && cluster_volumes(client)
            .await?
            .iter()
            .any(|v| gone.contains(&v.name))
    {
        sleep(POLL_INTERVAL).await;
    }
    Ok(stay)
}

/// Removes one volume, also on the `nodes` that list it. A node may need until `deadline` to remove the containers of ended tasks.
/// Returns a sentence for each node that still has files.
async fn remove_volume<E: CallError>(
    client: &Client<E>,
    (name, known): (&str, Option<&ClusterVolume>),
    nodes: impl Iterator<Item = &NodeVolumeList>,
    deadline: Instant,
) -> Result<Vec<String>, String> {
    // The managers first, because they refuse a volume that another service uses.
    let left = match remove_from_cluster(client, name, known).await {
        Ok(left) => left,
        Err(status) if status.code() == Code::NotFound => Vec::new(),
        Err(status) => return Err(status.message().to_owned()),
    };
    for node in nodes {
        let request = RemoveVolumesRequest {
            names: vec![name.to_owned()],
            ..RemoveVolumesRequest::default()
        };
        let removed = remove_until(client, node.id, request, deadline).await;
        removed.map_err(|status| format!("on {}: {}", node.host, status.message()))?;
    }
    Ok(left)
}

/// Removes a volume that the managers know, and waits until its nodes have deleted the files. `known` is its line in the list. Returns a
/// sentence for each node that still has files.
///
/// # Errors
/// The managers refuse, or do not answer.
pub async fn remove_from_cluster<E: CallError>(
    client: &Client<E>,
    name: &str,
    known: Option<&ClusterVolume>,
) -> Result<Vec<String>, Status> {
    let request = RemoveRequest {
        kind: Kind::Volume.into(),
        references: vec![name.to_owned()],
        force: false,
    };
    let reply = client.control().remove(request).await?.into_inner();
    match known {
        Some(volume) if !reply.deletes_files => Ok(delete_files(client, volume).await),
        Some(_) | None => wait_for_deletion(client, name).await,
    }
}

/// Waits until each node has deleted the files of a removed volume, is away, or keeps failing.
async fn wait_for_deletion<E: CallError>(client: &Client<E>, name: &str) -> Result<Vec<String>, Status> {
    let began = Instant::now();
    loop {
        let names = vec![name.to_owned()];
        let pending = match client
            .volumes()
            .describe_volumes(DescribeVolumesRequest { names })
            .await
        {
            Ok(reply) => Vec::from_iter(reply.into_inner().volumes.into_iter().flat_map(|v| v.removals)),
            Err(status) if status.code() == Code::NotFound => Vec::new(),
            Err(status) => return Err(status),
        };
        let is_awaited = |node: &PendingRemoval| {
            let limit = if node.problem.is_empty() {
                DELETE_LIMIT
            } else {
                SETTLE_LIMIT
            };
            !node.is_away && began.elapsed() < limit
        };
        if !pending.iter().any(is_awaited) {
            let words = |node| {
                format!(
                    "volume {name} is removed, but {}",
                    crate::volumes::pending_removal(node)
                )
            };
            return Ok(pending.iter().map(words).collect());
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Deletes the files of a volume in a cluster below [`model::Level::REMOVALS`], whose managers only forget it.
async fn delete_files<E: CallError>(client: &Client<E>, volume: &ClusterVolume) -> Vec<String> {
    let (name, deadline) = (&volume.name, Instant::now() + SETTLE_LIMIT);
    let mut holders = vec![(&volume.home_id, &volume.home)];
    if let Some(details) = &volume.details {
        for copy in &details.copies {
            holders.push((&copy.node_id, &copy.node));
        }
    }
    let mut left = Vec::new();
    for (id, host) in holders {
        let request = RemoveVolumesRequest {
            names: vec![name.clone()],
            force: true,
            local_only: true,
        };
        let Ok(node) = id.parse::<NodeId>() else { continue };
        if let Err(status) = remove_until(client, node, request, deadline).await {
            left.push(format!(
                "the cluster has forgotten volume {name}, but its files are still on {host}: {}: run `rswarm volume rm {name}` there",
                status.message()
            ));
        }
    }
    left
}

/// Removes volumes on one node, which may need some seconds to learn that nothing uses them any more. A missing volume is no error.
async fn remove_until<E: CallError>(
    client: &Client<E>,
    node: NodeId,
    request: RemoveVolumesRequest,
    deadline: Instant,
) -> Result<(), Status> {
    loop {
        match client.host_of(Some(node)).remove_volumes(request.clone()).await {
            Err(status) if status.code() == Code::FailedPrecondition && Instant::now() < deadline => {
                sleep(POLL_INTERVAL).await
            }
            // Nodes share the volume of a plugin, so an earlier one may have removed it.
            Err(status) if status.code() != Code::NotFound => return Err(status),
            Ok(_) | Err(_) => return Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::host::Volume;

    use super::*;

    #[test]
    fn only_volumes_of_the_stack_go_and_those_out_of_reach_are_named() {
        let volume = |(name, owner): &(&str, &str)| Volume {
            name: (*name).into(),
            labels: (!owner.is_empty())
                .then(|| (STACK_LABEL.to_owned(), (*owner).to_owned()))
                .into_iter()
                .collect(),
            ..Volume::default()
        };
        let node = |number: u8, volumes: Option<&[(&str, &str)]>| NodeVolumeList {
            id: NodeId(number.into()),
            host: format!("h{number}"),
            volumes: volumes.map(|list| list.iter().map(volume).collect()),
        };
        let at = |name: &str, home: &str| ClusterVolume {
            name: name.into(),
            home: home.into(),
            ..ClusterVolume::default()
        };
        let first = [
            ("shop_cache", "shop"),
            ("shop_db_data", "shop_db"),
            ("kept", "shop"),
            ("shop_old", ""),
            ("shop_filled", ""),
            ("shop_far", "shop"),
            ("shop_other", "shop"),
            ("shop_given", "shop"),
        ];
        let nodes = [
            node(1, Some(&first)),
            node(2, Some(&[("shop_cache", "shop"), ("shop_filled", "")])),
            node(3, None),
        ];
        let names = StackVolumes {
            declared: ["shop_old".into(), "shop_new".into()].into(),
            in_use: ProjectVolumes::default(),
            external: ["kept".into()].into(),
            of_files: Some(ProjectVolumes {
                names: [
                    "shop_cache",
                    "shop_far",
                    "shop_old",
                    "shop_new",
                    "shop_given",
                    "shop_filled",
                ]
                .map(String::from)
                .into(),
                ..ProjectVolumes::default()
            }),
        };
        let known = [
            at("shop_far", "h3"),
            at("other", "h3"),
            at("shop_new", "h1"),
            at("shop_old", "h1"),
            ClusterVolume {
                owner: "stack:shop".into(),
                ..at("shop_filled", "h1")
            },
            ClusterVolume {
                owner: "stack:hr".into(),
                is_reassigned: true,
                ..at("shop_given", "h1")
            },
        ];
        let plan = plan("shop", &names, &nodes, &known);
        let wanted = [
            ("shop_cache".to_owned(), vec![0, 1]),
            ("shop_filled".to_owned(), vec![0]),
            ("shop_new".to_owned(), vec![]),
        ];
        assert_eq!(plan.remove, wanted.into());
        let named = |lines: &[String]| {
            Vec::from_iter(lines.iter().filter_map(|line| line.split(' ').nth(1))).join(" ")
        };
        assert_eq!(named(&plan.stay), "shop_far");
        assert_eq!(named(&plan.notes), "shop_given shop_old shop_other");
    }
}
