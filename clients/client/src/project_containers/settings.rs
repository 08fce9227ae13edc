//! `update --restart`, `network connect` and `network disconnect` for the container of a project. Each updates its service.

use model::Level;
use model::spec::{NetworkAttachment, RestartCondition, TaskSpec};
use proto::host::restart_policy::When;
use proto::host::{ChangeContainerReply, ConnectContainerRequest, UpdateContainer};
use tonic::Status;

use super::{NamedService, runs};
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
        let wire = request.network.clone().unwrap_or_default();
        self.edit_networks(client, |task| {
            if wire.gw_priority != 0 || !wire.driver_options.is_empty() || !request.links.is_empty() {
                return Err(Status::invalid_argument(
                    "the container of a project joins a network only with aliases and addresses: leave out the other options",
                ));
            }
            let wanted = NetworkAttachment::try_from(wire.clone()).map_err(|error| Status::invalid_argument(error.to_string()))?;
            join(&mut task.networks, wanted);
            Ok(())
        })
        .await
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
    }

    async fn edit_networks(
        &self,
        client: &Client<Status>,
        edit: impl Fn(&mut TaskSpec) -> Result<(), Status>,
    ) -> Result<Option<Vec<String>>, Status> {
        self.check_one()?;
        if !self.is_whole() || self.is_replaced() || client.cluster().await?.level < Level::RECONNECTS {
            return Ok(None);
        }
        let mut reply = self.edit(client, true, edit).await?;
        if reply.changed {
            if self.tasks.iter().any(|task| runs(task) && task.is_live()) {
                self.await_start(client, None).await?;
            }
            reply.warnings.push(format!(
                "a change of networks restarts service {} if it runs, and lasts until the next deploy: write it into the compose file to keep it",
                self.service.spec.name
            ));
        }
        Ok(Some(reply.warnings))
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
            let (version, message) = (service.meta.version, client.service_message(&spec).await);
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
