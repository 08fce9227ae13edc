//! Options of `network create` that choose addresses inside the subnets.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use model::spec::NetworkSpec;

use super::subnets;
use crate::client::Fail;

// Options that choose addresses inside the subnets of a network. Networks of the cluster follow only the ranges.
#[derive(clap::Args, Default)]
pub(crate) struct AddressArgs {
    /// Address of the host in its subnet, only with the driver bridge (repeatable) [default: the first one]
    #[arg(long, value_name = "IP")]
    gateway: Vec<IpAddr>,
    /// Part of a subnet from which containers get addresses (repeatable) [default: the whole subnet]
    #[arg(long, value_name = "SUBNET")]
    ip_range: Vec<String>,
    /// Reserve an address that no container gets, only with the driver bridge (repeatable)
    #[arg(long, value_name = "NAME=IP")]
    aux_address: Vec<String>,
}

impl AddressArgs {
    pub(super) fn ranges(&self) -> Result<Vec<IpNet>, Fail> {
        subnets("--ip-range", &self.ip_range)
    }

    /// Adds the chosen addresses to a network of a host.
    ///
    /// # Errors
    /// [`Fail`] if a text is no address or subnet. The daemon checks whether the choices fit to the subnets.
    pub(super) fn add_to(&self, spec: &mut NetworkSpec) -> Result<(), Fail> {
        let reserved = |text: &String| {
            let (name, address) = text.split_once('=').unwrap_or(("", text));
            match address.parse() {
                Ok(address) if !name.is_empty() => Ok((name.to_owned(), address)),
                _ => Err(Fail::new(format!(
                    "--aux-address {text}: write a name and an address, such as router=10.1.0.5"
                ))),
            }
        };
        spec.gateways.clone_from(&self.gateway);
        spec.ranges = self.ranges()?;
        spec.reserved = (self.aux_address.iter())
            .map(reserved)
            .collect::<Result<BTreeMap<_, _>, _>>()?;
        Ok(())
    }

    /// Returns a warning for each option that a network of the cluster does not follow, with the same reason as for stack files.
    pub(super) fn warnings(&self) -> Vec<String> {
        let given = [
            ("gateway", !self.gateway.is_empty(), deploy::NO_GATEWAY),
            ("aux-address", !self.aux_address.is_empty(), deploy::WHOLE_SUBNET),
        ];
        let given = given.into_iter().filter(|(_, given, _)| *given);
        given.map(|(flag, _, why)| format!("--{flag}: {why}")).collect()
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        addresses: AddressArgs,
    }

    fn read(flags: &str) -> AddressArgs {
        let words = format!("create {flags}");
        let line = Line::try_parse_from(words.split_whitespace()).expect("a line");
        line.addresses
    }

    #[test]
    fn only_networks_of_a_host_follow_chosen_addresses() {
        let all = read(
            "--gateway 10.1.0.9 --ip-range 10.1.0.0/25 --aux-address a=10.1.0.5 --aux-address b=fd00::5",
        );
        let mut spec = NetworkSpec::default();
        all.add_to(&mut spec)
            .map_err(|e| e.message)
            .expect("valid choices");
        assert_eq!(spec.gateways, ["10.1.0.9".parse::<IpAddr>().expect("an address")]);
        assert_eq!(spec.ranges, ["10.1.0.0/25".parse().expect("a subnet")]);
        assert_eq!(spec.reserved["b"].to_string(), "fd00::5");
        let expected = [
            "--gateway: ignored: containers have a route of their own",
            "--aux-address: ignored: the whole subnet is used",
        ];
        assert_eq!(all.warnings(), expected);
        assert!(read("").warnings().is_empty());
    }

    #[test]
    fn a_wrong_address_is_refused_with_an_example() {
        for (flags, error) in [
            ("--aux-address 10.1.0.5", "router=10.1.0.5"),
            ("--aux-address a=b", "router=10.1.0.5"),
            ("--ip-range 10.1.0.0-10.1.0.9", "--ip-range"),
        ] {
            let refused = read(flags).add_to(&mut NetworkSpec::default());
            let text = refused.err().map(|e| e.message).unwrap_or_default();
            assert!(text.contains(error), "{flags}: {text}");
        }
    }
}
