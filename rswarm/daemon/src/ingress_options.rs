//! The options of the daemon that say where its ingress proxy listens.

use std::net::IpAddr;

use agent_worker::IngressAddresses;
use model::spec::ROUTE_PORTS;

use crate::DaemonError;

/// Where this node serves routes.
#[derive(clap::Args)]
pub(crate) struct IngressOptions {
    /// Serve routes only at this address of the host (repeatable) [default: all addresses]
    #[arg(
        long,
        value_name = "IP",
        value_delimiter = ',',
        env = "RSWARM_INGRESS_ADDRESS"
    )]
    ingress_address: Vec<IpAddr>,
    /// Port at which this node serves routes over HTTP
    #[arg(
        long,
        value_name = "PORT",
        default_value_t = ROUTE_PORTS[0],
        value_parser = clap::value_parser!(u16).range(1..),
        env = "RSWARM_INGRESS_HTTP_PORT"
    )]
    ingress_http_port: u16,
    /// Port at which this node serves routes over HTTPS
    #[arg(
        long,
        value_name = "PORT",
        default_value_t = ROUTE_PORTS[1],
        value_parser = clap::value_parser!(u16).range(1..),
        env = "RSWARM_INGRESS_HTTPS_PORT"
    )]
    ingress_https_port: u16,
}

impl IngressOptions {
    /// Checks the options.
    pub(crate) fn addresses(self) -> Result<IngressAddresses, DaemonError> {
        let (mut addresses, most) = (self.ingress_address, IngressAddresses::MAX);
        addresses.sort_unstable();
        addresses.dedup();
        if addresses.len() > most {
            return Err(DaemonError::new(format!(
                "--ingress-address names more than {most} addresses: leave it out to serve routes at all addresses"
            )));
        }
        if self.ingress_http_port == self.ingress_https_port {
            return Err(DaemonError::new(format!(
                "--ingress-http-port and --ingress-https-port are both {}: choose two ports",
                self.ingress_http_port
            )));
        }
        Ok(IngressAddresses {
            addresses,
            http_port: self.ingress_http_port,
            https_port: self.ingress_https_port,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_ports_and_too_many_addresses_are_refused() {
        for (addresses, https_port, is_accepted) in [(8, 443, true), (9, 443, false), (0, 80, false)] {
            let options = IngressOptions {
                ingress_address: (0..addresses).map(|n| [10, 0, 0, n].into()).collect(),
                ingress_http_port: 80,
                ingress_https_port: https_port,
            };
            assert_eq!(
                options.addresses().is_ok(),
                is_accepted,
                "{addresses} {https_port}"
            );
        }
    }
}
