//! `update --restart`, `network connect` and `network disconnect` for the container of a project. Each updates its service.

use std::collections::BTreeSet;
use std::time::Instant;

use model::object::Task;
use model::spec::{NetworkAttachment, RestartCondition, TaskSpec};
use proto::control::spec::Spec;
use proto::host::restart_policy::When;
use proto::host::{ChangeContainerReply, ConnectContainerRequest, UpdateContainer};
use tonic::{Code, Status};

use super::{NamedService, POLL, START_LIMIT, runs, tasks_of};
use crate::bridges::{self, ReplacedBridge};
use crate::calls::Client;

/// Most attempts to update a service that others change too.
const ATTEMPTS: u32 = 5;

impl NamedService {
    /// Changes the restart policy of all replicas, which keep running. Absent: the change is for the host.
    pub(super) async fn update(
        &self,
        client: &Client<Status>,
        update: &UpdateContainer,
    ) -> Result<Option<ChangeContainerReply>, Status> {
        let others = UpdateContainer {
            restart: None,
            ..update.clone()
        };
        let is_of_service =
            self.in_project().is_some() && self.companion.is_empty() && !self.service.spec.mode.is_job();
        let Some(policy) = update
            .restart
            .filter(|_| is_of_service && !self.is_replaced() && others == UpdateContainer::default())
        else {
            return Ok(None);
        };
        let condition = match policy.when() {
            When::No => RestartCondition::None,
            When::OnFailure => RestartCondition::OnFailure,
            When::Always | When::UnlessStopped => RestartCondition::Any,
        };
        let edit = |task: &mut TaskSpec| {
            task.restart.condition = condition;
            task.restart.max_attempts = policy.max_retries.into();
            Ok(())
        };
        let mut reply = self
            .edit(client, condition != RestartCondition::None, edit)
            .await?;
        if reply.changed {
            reply.warnings.push(format!(
                "all containers of service {} have this restart policy until the next deploy: write it into the compose file to keep it",
                self.service.spec.name
            ));
        }
        Ok(Some(reply))
    }

    /// Adds the service to a network of the cluster, and returns warnings. Absent: the request is for the host.
    ///
    /// # Errors
    /// The request has an option that services lack, the manager refuses, or the container does not start again.
    pub async fn connect(
        &self,
        client: &Client<Status>,
        request: &ConnectContainerRequest,
    ) -> Result<Option<Vec<String>>, Status> {
        if !self.chooses_networks()? {
            return Ok(None);
        }
        let wire = request.network.clone().unwrap_or_default();
        if wire.gw_priority != 0 || !wire.driver_options.is_empty() || !request.links.is_empty() {
            return Err(Status::invalid_argument(
                "the container of a project joins a network only with aliases and addresses: leave out the other options",
            ));
        }
        let wanted =
            NetworkAttachment::try_from(wire).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let replaced = replace_bridge(client, &wanted.name).await?;
        let edit = |task: &mut TaskSpec| {
            join(&mut task.networks, wanted.clone());
            Ok(())
        };
        match (self.edit_networks(client, edit).await, replaced) {
            (result, None) => result.map(Some),
            (Ok(mut warnings), Some(_)) => {
                warnings.push(format!(
                    "a network of the cluster has replaced the unused bridge {}",
                    wanted.name
                ));
                Ok(Some(warnings))
            }
            (Err(status), Some(bridge)) => {
                let outcome = bridge.put_back().await;
                Err(Status::new(
                    status.code(),
                    format!("{}\n{outcome}", status.message()),
                ))
            }
        }
    }

    /// Takes the service out of a network, and returns warnings. Absent: the request is for the host.
    ///
    /// # Errors
    /// The service is not in this network or in no other, the manager refuses, or the container does not start again.
    pub async fn disconnect(
        &self,
        client: &Client<Status>,
        network: &str,
    ) -> Result<Option<Vec<String>>, Status> {
        if !self.chooses_networks()? {
            return Ok(None);
        }
        let name = &self.service.spec.name;
        self.edit_networks(client, |task| match position(&task.networks, network) {
            None => Err(Status::failed_precondition(format!(
                "service {name} is not connected to network {network}: `rswarm service inspect {name}` shows its networks"
            ))),
            // Without a network, a service still has its ports and the internet.
            Some(_) if task.networks.len() == 1 => Err(Status::failed_precondition(format!(
                "{network} is the last network of service {name}: connect another one first, or write `network_mode: none`"
            ))),
            Some(at) => {
                task.networks.remove(at);
                Ok(())
            }
        })
        .await
        .map(Some)
    }

    /// Whether a change of the container's networks is one of its service.
    fn chooses_networks(&self) -> Result<bool, Status> {
        self.check_one()?;
        Ok(self.is_whole() && !self.is_replaced())
    }

    async fn edit_networks(
        &self,
        client: &Client<Status>,
        edit: impl Fn(&mut TaskSpec) -> Result<(), Status>,
    ) -> Result<Vec<String>, Status> {
        let mut reply = self.edit(client, true, edit).await?;
        // A repeated command changes nothing, but the first one may have had no effect yet.
        if let Some(task) = self.tasks.iter().find(|task| runs(task) && task.is_live()) {
            self.await_networks(client, task).await?;
        }
        if reply.changed {
            reply.warnings.push(format!(
                "service {} has these networks until the next deploy: write them into the compose file to keep them",
                self.service.spec.name
            ));
        }
        Ok(reply.warnings)
    }

    /// Waits until the node has given a running task the networks of its service, or has started a successor.
    async fn await_networks(&self, client: &Client<Status>, old: &Task) -> Result<(), Status> {
        let (began, name) = (Instant::now(), &self.service.spec.name);
        while began.elapsed() < START_LIMIT {
            let service = client.service(&self.service.id.to_string()).await?;
            let tasks = tasks_of(client, &service).await?;
            let Some(task) = tasks.iter().find(|task| task.id == old.id && task.is_live()) else {
                return self.await_start(client, None).await;
            };
            if task.spec.networks == service.spec.task.networks && is_connected(client, task).await {
                return Ok(());
            }
            tokio::time::sleep(POLL).await;
        }
        Err(Status::deadline_exceeded(format!(
            "the container of service {name} still waits for its networks: look at `rswarm service ps {name}`, `rswarm node ls` and the log of its node"
        )))
    }

    /// Updates the service with the rights of the caller. `may_start`: the edit can make an ended program run again.
    async fn edit(
        &self,
        client: &Client<Status>,
        may_start: bool,
        edit: impl Fn(&mut TaskSpec) -> Result<(), Status>,
    ) -> Result<ChangeContainerReply, Status> {
        let (id, mut service, mut attempt) = (self.service.id.to_string(), self.service.clone(), 1);
        let has_ended = self.task().is_some() && !self.tasks.iter().any(|task| task.is_live());
        loop {
            let mut spec = (*service.spec).clone();
            edit(&mut spec.task)?;
            if spec == *service.spec {
                return Ok(ChangeContainerReply::default());
            }
            if may_start && has_ended && !service.is_stopped {
                return Err(Status::failed_precondition(format!(
                    "service {} has ended, and this change could run it again: run `rswarm compose stop SERVICE` first",
                    spec.name
                )));
            }
            let (version, message) = (service.meta.version, Spec::Service((&spec).into()));
            match client.update(id.clone(), version, message).await {
                Ok(reply) => {
                    return Ok(ChangeContainerReply {
                        changed: true,
                        warnings: reply.warnings,
                    });
                }
                Err(status) => {
                    service = client.service(&id).await?;
                    if service.meta.version == version || attempt == ATTEMPTS {
                        return Err(status);
                    }
                    attempt += 1;
                }
            }
        }
    }
}

/// Replaces or refuses a bridge as `up` does, if only a bridge has this name.
async fn replace_bridge(client: &Client<Status>, name: &str) -> Result<Option<ReplacedBridge>, Status> {
    let Some(bridge) = bridges::list(client, &[name.to_owned()]).await.remove(name) else {
        return Ok(None);
    };
    let of_cluster = client.networks(&[]).await?;
    if of_cluster.iter().any(|network| network.spec.name == name) {
        return Ok(None);
    }
    let Some(network) = bridge.replacement() else {
        return Err(Status::failed_precondition(bridge.refusal()));
    };
    bridges::replace(client, &network).await.map(Some)
}

/// Whether the node of a task shows it in exactly its networks. A caller who may not ask the node relies on the manager.
async fn is_connected(client: &Client<Status>, task: &Task) -> bool {
    let Some(node) = task.node else { return false };
    let wanted = BTreeSet::from_iter(task.spec.networks.iter().map(|n| n.network.to_string()));
    match client.at_node(node).container(&task.id.to_string()).await {
        Ok(details) => BTreeSet::from_iter(details.endpoints.into_iter().map(|e| e.network)) == wanted,
        Err(status) => status.code() == Code::PermissionDenied,
    }
}

/// Finds a network by its name, its ID or its short ID.
fn position(networks: &[NetworkAttachment], reference: &str) -> Option<usize> {
    networks.iter().position(|own| {
        own.name == reference || own.network.to_string() == reference || own.network.short() == reference
    })
}

/// Adds a network, or only the aliases and addresses if it is there.
fn join(networks: &mut Vec<NetworkAttachment>, mut wanted: NetworkAttachment) {
    let Some(at) = position(networks, &wanted.name) else {
        networks.push(wanted);
        return;
    };
    let own = &mut networks[at];
    wanted.aliases.retain(|alias| !own.aliases.contains(alias));
    own.aliases.extend(wanted.aliases);
    own.address = wanted.address.or(own.address);
    own.address6 = wanted.address6.or(own.address6);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_connect_adds_only_what_is_new() {
        let network = |name: &str, aliases: &[&str]| NetworkAttachment {
            network: model::NetworkId::NIL,
            name: name.into(),
            encrypted: false,
            aliases: aliases.iter().map(|alias| (*alias).to_owned()).collect(),
            address: None,
            address6: None,
        };
        let mut networks = vec![network("shop", &["web"])];
        for _ in 0..2 {
            join(&mut networks, network("proxy", &[]));
            join(&mut networks, network("shop", &["www"]));
            assert_eq!(
                networks,
                [network("shop", &["web", "www"]), network("proxy", &[])]
            );
        }
    }
}
