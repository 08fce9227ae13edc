//! Warns where a deploy opens a port for which the rules in `DOCKER-USER` do not hold.

use std::sync::Arc;

use model::object::Service;
use model::spec::{PortSpec, ServiceSpec};

use super::docker_data::DockerAnswer;

/// The ways to its services that a deploy adds.
#[derive(Default)]
pub(crate) struct NewPorts {
    ports: Vec<PortSpec>,
    has_routes: bool,
}

impl NewPorts {
    pub(crate) fn of(services: &[ServiceSpec], deployed: &[Arc<Service>]) -> Self {
        let mut added = Self::default();
        for new in services {
            let old = deployed
                .iter()
                .map(|old| &old.spec)
                .find(|old| old.name == new.name);
            let is_new = |port: &&PortSpec| old.is_none_or(|old| !old.endpoint.ports.contains(port));
            added
                .ports
                .extend(new.endpoint.ports.iter().filter(is_new).cloned());
            added.has_routes |=
                new.effective_routes().len() > old.map_or(0, |old| old.effective_routes().len());
        }
        added
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.ports.is_empty() && !self.has_routes
    }

    pub(crate) fn warnings(&self, answers: &[DockerAnswer]) -> Vec<String> {
        let (mut gaps, mut with_rules, mut without) = (Vec::new(), None, Vec::new());
        for (host, answer) in answers.iter().filter(|_| !self.is_empty()) {
            let Ok(docker) = answer else {
                gaps.push(format!("the rules in DOCKER-USER on {host} are unknown"));
                continue;
            };
            if !docker.firewall_warning.is_empty() {
                gaps.push(format!("on {host}, {}", docker.firewall_warning));
            }
            if docker.has_firewall_rules {
                with_rules = Some(host);
            } else {
                without.push(host.as_str());
            }
        }
        if let Some(host) = with_rules {
            if self.has_routes {
                gaps.push(format!(
                    "the rules in DOCKER-USER on {host} do not hold for routes"
                ));
            }
            if !without.is_empty() && self.ports.iter().any(|port| port.host_ip.is_empty()) {
                let others = without.join(", ");
                gaps.push(format!(
                    "the rules in DOCKER-USER on {host} do not close the published ports on {others:.200}"
                ));
            }
        }
        gaps.into_iter()
            .map(|gap| gap + ": see \"Firewalls\" in the manual")
            .collect()
    }
}
