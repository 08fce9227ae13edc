//! Gives each `RUN` step of a build a network namespace of its own, in a network of this host.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use agent_core::host_network::HostContainer;
use model::TaskId;
use model::spec::DnsConfig;

use super::networks::DEFAULT_NETWORK;
use super::place::to_network;
use super::{ContainerError, HostContainers};
use crate::tasks::resolver_file;
use causes::chain;

/// The numbers of build steps have these bits in their middle. A new daemon recognizes the namespaces of interrupted builds by them.
const MARK: u128 = 0x6275_696c_6473_7465 << 32;
/// The bits of a number that contain [`MARK`].
const MARK_BITS: u128 = 0xffff_ffff_ffff_ffff << 32;

/// The membership of a build step in a network. [`HostContainers::disconnect_step`] ends it.
pub(crate) struct StepEndpoint {
    container: String,
    number: TaskId,
    /// Path of the network namespace.
    pub(crate) namespace: PathBuf,
}

impl HostContainers {
    /// Connects the container of a build step to a network of this host; `None` means the default one.
    ///
    /// # Errors
    /// A sentence that says why the step has no network.
    pub(crate) async fn connect_step(
        &self,
        container: &str,
        network: Option<&str>,
    ) -> Result<StepEndpoint, String> {
        let network = network.unwrap_or(DEFAULT_NETWORK);
        let failed = |why: String| format!("cannot connect the step to the network {network:.100}: {why}");
        let mut random = [0; 16];
        getrandom::fill(&mut random)
            .map_err(|e| failed(format!("the kernel gives no random numbers: {e}")))?;
        let number = TaskId((u128::from_le_bytes(random) & !MARK_BITS) | MARK);
        let fixed = self.fixed_addresses_of_others(container);
        let addresses = self
            .networks
            .join(container, &[to_network(network)], &[], &[], &fixed);
        let addresses = addresses.map_err(|error| match error {
            ContainerError::NoNetwork { .. } => failed(
                "this host has no such network: use default, none, host, or a network with the driver bridge"
                    .into(),
            ),
            other => failed(other.to_string()),
        })?;
        let member = HostContainer {
            id: number,
            name: container.to_owned(),
            mac: None,
            addresses,
            interfaces: BTreeMap::new(),
            ports: Vec::new(),
            has_own_resolvers: false,
            links: Vec::new(),
        };
        let plane = &self.tasks.network;
        let attached = async {
            let namespace = plane
                .attach_host_container(member, Vec::new(), Vec::new())
                .await?;
            plane.apply().await.map(|()| namespace)
        };
        match attached.await {
            Ok(namespace) => Ok(StepEndpoint {
                container: container.to_owned(),
                number,
                namespace,
            }),
            Err(error) => {
                self.release_step(container, number).await;
                Err(failed(chain(error)))
            }
        }
    }

    /// Removes the network namespace of an ended build step, and frees its addresses.
    pub(crate) async fn disconnect_step(&self, endpoint: StepEndpoint) {
        self.release_step(&endpoint.container, endpoint.number).await;
    }

    async fn release_step(&self, container: &str, number: TaskId) {
        if let Err(error) = self.tasks.network.detach_host_container(number).await {
            tracing::warn!(%error, container, "cannot remove the network of a build step");
        }
        self.networks.leave(container);
    }

    /// Removes the network namespaces that the builds of an earlier daemon left. Call this before any build starts.
    pub(super) async fn disconnect_interrupted_steps(&self) {
        let is_of_step = |id: &String| id.parse().is_ok_and(|id: TaskId| id.0 & MARK_BITS == MARK);
        for id in self.tasks.network.namespaces().into_iter().filter(is_of_step) {
            if let Err(error) = self.tasks.network.remove_namespace(&id).await {
                tracing::warn!(%error, id, "cannot remove the network of an interrupted build");
            }
        }
    }

    /// Returns the file `/etc/resolv.conf` of a connected build step.
    pub(crate) fn step_resolvers(&self) -> String {
        resolver_file(&DnsConfig::default(), &self.tasks.facts().resolvers)
    }

    /// Returns the address at which a connected build step reaches this host.
    pub(crate) fn host_address(&self) -> IpAddr {
        self.tasks.network.host_address()
    }
}
