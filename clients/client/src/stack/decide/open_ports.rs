//! Judges the ports that a deploy opens by Docker's settings, and by the rules in `DOCKER-USER`.

use std::sync::Arc;

use model::object::Service;
use model::spec::{PortSpec, ServiceSpec};

use super::docker_data::DockerAnswer;
use crate::stack::frontend::StackError;

/// Refuses a new port of a project that has no address, if Docker's settings would keep it closed. In Docker, they do not hold for
/// the services of a Swarm. A port of the `earlier` specs is not new, so a project starts again after `down`.
pub(crate) fn check_addresses(
    services: &[ServiceSpec],
    earlier: &[Arc<ServiceSpec>],
    answers: &[DockerAnswer],
) -> Result<(), StackError> {
    let refusal = answers.iter().find_map(|(host, answer)| {
        let why = &answer.as_ref().ok()?.open_port_refusal;
        (!why.is_empty()).then_some((host, why))
    });
    let Some((host, why)) = refusal else { return Ok(()) };
    for new in services.iter().filter(|new| new.task.rules().expects_one_host) {
        let old = earlier.iter().find(|old| old.name == new.name);
        let is_new = |port: &PortSpec| old.is_none_or(|old| !old.endpoint.ports.contains(port));
        if let Some(port) = new
            .endpoint
            .ports
            .iter()
            .find(|port| port.host_ip.is_empty() && is_new(port))
        {
            return Err(StackError::Refused(format!(
                "nothing was deployed, because service {} publishes the port {} without an address: on {host}, {why}",
                new.name, port.target
            )));
        }
    }
    Ok(())
}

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
                    "the rules in DOCKER-USER and the bans in FORWARD on {host} do not hold for routes, whose clients pass INPUT"
                ));
            }
            if !without.is_empty() && self.ports.iter().any(|port| port.host_ip.is_empty()) {
                let others = without.join(", ");
                gaps.push(format!(
                    "the rules in DOCKER-USER and the bans in FORWARD on {host} do not close the published ports on {others:.200}"
                ));
            }
        }
        gaps.into_iter()
            .map(|gap| gap + ": see \"Firewalls\" in the manual")
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use model::spec::{Protocol, PublishMode};
    use proto::host::DockerProject;

    use super::*;

    #[test]
    fn a_new_port_of_a_project_needs_an_address_where_docker_would_close_it() {
        // Docker's setting, the address of the port, whether the service is of a project, and whether it had the port.
        for (setting, address, is_project, had_port, is_refused) in [
            ("ip", "", true, false, true),
            ("", "", true, false, false),
            ("ip", "127.0.0.1", true, false, false),
            ("ip", "0.0.0.0", true, false, false),
            ("ip", "", false, false, false),
            ("ip", "", true, true, false),
        ] {
            let mut spec = ServiceSpec::default();
            spec.task.available_at_start = is_project;
            spec.endpoint.ports.push(PortSpec {
                name: String::new(),
                protocol: Protocol::Tcp,
                target: 80,
                published: 8080,
                mode: PublishMode::Ingress,
                host_ip: address.into(),
                proxy: false,
            });
            let earlier = Vec::from_iter(had_port.then(|| Arc::new(spec.clone())));
            let docker = DockerProject {
                open_port_refusal: setting.into(),
                ..DockerProject::default()
            };
            let checked = check_addresses(&[spec], &earlier, &[("h1".into(), Ok(docker))]);
            assert_eq!(
                checked.is_err(),
                is_refused,
                "{setting} {address} {is_project} {had_port}"
            );
        }
    }
}
