//! `network`: creates, lists, changes and removes networks.

mod addresses;
mod host;
mod ignored;
mod members;

use ipnet::IpNet;
use model::object::Object;
use model::spec::NetworkSpec;
use proto::control::{CreateRequest, Spec, UpdateRequest, spec};
use proto::types::Kind;
use serde_json::json;

use self::addresses::AddressArgs;
pub(crate) use self::host::{inspect as inspect_of_host, list as of_host};
use self::ignored::IgnoredDockerFlags;
pub(crate) use self::members::with_members;
use crate::client::{Client, Fail};
use crate::command::prune;
use crate::command::remove::{remove_each, remove_one};
use crate::render::{self, InspectArgs, ListArgs};

/// Manage networks
#[derive(clap::Subcommand)]
#[command(defer = true)]
pub(crate) enum Command {
    /// Create a network
    Create {
        #[command(flatten)]
        ignored_flags: IgnoredDockerFlags,
        /// Driver of the network: overlay (for all nodes) or bridge (only for single containers of this node)
        #[arg(long, short, value_name = "DRIVER", default_value = "overlay")]
        driver: String,
        /// Allow single containers to join the network [default: only services]
        #[arg(long)]
        attachable: bool,
        /// Restrict external access: containers reach only each other through this network
        #[arg(long)]
        internal: bool,
        /// Assign IPv6 addresses in addition to IPv4 addresses
        #[arg(long)]
        ipv6: bool,
        /// Subnet in CIDR format, such as 10.1.0.0/16, or an IPv6 subnet with --ipv6 (repeatable) [default: chosen by the cluster]
        #[arg(long, value_name = "SUBNET")]
        subnet: Vec<String>,
        #[command(flatten)]
        addresses: AddressArgs,
        /// Add a label to the network (repeatable)
        #[arg(long, value_name = "KEY=VALUE")]
        label: Vec<String>,
        /// Set a driver option (repeatable); encrypted: encrypt all traffic between nodes with WireGuard
        #[arg(long, short, value_name = "OPTION[=VALUE]")]
        opt: Vec<String>,
        /// Name of the new network
        name: String,
    },
    /// List networks
    #[command(
        alias = "list",
        after_help = "Keys of --filter: id, name, label, driver, scope, type, dangling"
    )]
    Ls(ListArgs),
    /// Display detailed information on one or more networks, with their services and tasks on all nodes
    Inspect {
        /// Networks to inspect, by name or ID
        #[arg(required = true, value_name = "NETWORK")]
        networks: Vec<String>,
        /// Has no effect: services and tasks are always shown
        #[arg(long, short)]
        verbose: bool,
        #[command(flatten)]
        how: InspectArgs,
    },
    /// Add subnets to a network, or change its labels
    Update {
        /// Add a subnet in CIDR format, such as 10.2.0.0/16, which is used when the earlier ones are full (repeatable)
        #[arg(long, value_name = "SUBNET")]
        subnet_add: Vec<String>,
        /// Add or update a label (repeatable)
        #[arg(long, value_name = "KEY=VALUE")]
        label_add: Vec<String>,
        /// Remove a label (repeatable)
        #[arg(long, value_name = "KEY")]
        label_rm: Vec<String>,
        /// Network to update, by name or ID
        network: String,
    },
    /// Remove all networks that no service, no task and no container uses
    Prune(prune::NetworkArgs),
    /// Remove one or more networks
    #[command(alias = "remove")]
    Rm {
        /// Do not fail if a network does not exist
        #[arg(long, short)]
        force: bool,
        /// Networks to remove, by name or ID
        #[arg(required = true, value_name = "NETWORK")]
        networks: Vec<String>,
    },
    /// Connect a container without a service to a network
    Connect(host::ConnectArgs),
    /// Disconnect a container without a service from a network
    Disconnect(host::DisconnectArgs),
}

/// Parses `NAME=VALUE` texts. A text without `=` is a name with an empty value.
pub(crate) fn pairs(list: &[String]) -> std::collections::BTreeMap<String, String> {
    list.iter()
        .map(|l| {
            l.split_once('=')
                .map_or((l.clone(), String::new()), |(k, v)| (k.into(), v.into()))
        })
        .collect()
}

fn subnets(flag: &str, texts: &[String]) -> Result<Vec<IpNet>, Fail> {
    let one = |s: &String| {
        s.parse().map_err(|_| {
            Fail::new(format!(
                "{flag} {s}: write a network such as 10.1.0.0/16 or fd12:3456::/64"
            ))
        })
    };
    texts.iter().map(one).collect()
}

pub(crate) async fn run(client: &Client, command: Command) -> Result<u8, Fail> {
    match command {
        Command::Create {
            ignored_flags,
            driver,
            attachable,
            internal,
            ipv6,
            subnet,
            addresses,
            label,
            opt,
            name,
        } => {
            let mut ignored = ignored_flags.warnings()?;
            let subnets = subnets("--subnet", &subnet)?;
            let mut network = NetworkSpec {
                name,
                labels: pairs(&label),
                driver,
                options: pairs(&opt),
                internal,
                attachable,
                ipv6,
                subnets,
                ..NetworkSpec::default()
            };
            if network.driver == "bridge" {
                addresses.add_to(&mut network)?;
                ignored.iter().for_each(|w| render::warn(w));
                render::line(host::create(client, &network).await?);
                return Ok(0);
            }
            network.ranges = addresses.ranges()?;
            ignored.extend(addresses.warnings());
            client::bridges::check_name_is_free(client, &network.name).await?;
            let spec = Some(Spec {
                spec: Some(spec::Spec::Network((&network).into())),
            });
            let reply = client
                .control()
                .create(CreateRequest {
                    spec,
                    ..CreateRequest::default()
                })
                .await?
                .into_inner();
            let warnings = ignored.iter().chain(&reply.warnings);
            warnings.for_each(|w| render::warn(w));
            render::line(reply.id);
        }
        Command::Ls(args) => {
            let of_cluster = match client.networks(&args.filter).await {
                Ok(networks) => networks,
                // A worker, or a host without a cluster, has only its own networks.
                Err(error) if host::is_elsewhere(&error) => Vec::new(),
                Err(error) => return Err(error),
            };
            let mut rows: Vec<_> = of_cluster
                .iter()
                .map(|n| json!({"ID": n.id.to_string(), "Shown": render::short(&n.id.to_string(), args.no_trunc), "Name": n.spec.name, "Driver": n.spec.driver, "Scope": "swarm", "IPv4": true, "IPv6": n.spec.ipv6, "Internal": n.spec.internal, "Labels": n.spec.labels, "CreatedAt": n.meta.created_at.rfc3339()}))
                .collect();
            let of_host = host::list(&mut client.host(), &args.filter).await?;
            rows.extend(of_host.iter().map(|n| host::row(n, args.no_trunc)));
            render::list(
                &rows,
                &[
                    ("NETWORK ID", "Shown"),
                    ("NAME", "Name"),
                    ("DRIVER", "Driver"),
                    ("SCOPE", "Scope"),
                ],
                &args,
            )?;
        }
        Command::Inspect {
            networks,
            verbose: _,
            how,
        } => {
            let mut values = Vec::new();
            for name in &networks {
                match client.get(Kind::Network, name).await {
                    Ok(Object::Network(n)) => values.push(with_members(client, &n).await?.into()),
                    Ok(_) => {}
                    Err(error) if host::is_elsewhere(&error) => {
                        values.push(host::inspect(client, name).await?.ok_or(error)?.into());
                    }
                    Err(error) => return Err(error),
                }
            }
            render::inspect(values, &how)?;
        }
        Command::Update {
            subnet_add,
            label_add,
            label_rm,
            network,
        } => {
            let Object::Network(known) = client.get(Kind::Network, &network).await? else {
                return Err(Fail::new("the manager answered something else than a network"));
            };
            let mut spec = known.spec.clone();
            spec.labels.extend(pairs(&label_add));
            if let Some(label) = label_rm.iter().find(|label| !spec.labels.contains_key(*label)) {
                return Err(Fail::new(format!("network {network} has no label {label}")));
            }
            spec.labels.retain(|label, _| !label_rm.contains(label));
            if !subnet_add.is_empty() {
                spec.subnets = [known.subnets.clone(), subnets("--subnet-add", &subnet_add)?].concat();
            }
            let request = UpdateRequest {
                reference: known.id.to_string(),
                version: known.meta.version,
                spec: Some(Spec {
                    spec: Some(spec::Spec::Network((&spec).into())),
                }),
                ..UpdateRequest::default()
            };
            client.control().update(request).await?;
            render::line(network);
        }
        Command::Prune(args) => return prune::networks(client, args).await,
        Command::Rm {
            force: false,
            networks,
        } => {
            let mut of_cluster = Vec::new();
            for name in networks {
                match host::inspect(client, &name).await? {
                    Some(_) => {
                        host::remove(client, &name).await?;
                        render::line(&name);
                    }
                    None => of_cluster.push(name),
                }
            }
            remove_each(client, Kind::Network, &of_cluster, false).await?;
        }
        Command::Rm {
            force: true,
            networks,
        } => {
            let mut kept = None;
            for name in &networks {
                match remove_one(client, Kind::Network, name, false).await {
                    Err(gone) if gone.code == Some(tonic::Code::NotFound) => {}
                    // The last error is returned at the end, so only earlier ones are printed here.
                    Err(used) => {
                        if let Some(earlier) = kept.replace(used) {
                            render::warn(&earlier.message);
                        }
                    }
                    Ok(()) => render::line(name),
                }
            }
            if let Some(kept) = kept {
                return Err(kept);
            }
        }
        Command::Connect(args) => host::connect(client, args).await?,
        Command::Disconnect(args) => host::disconnect(client, args).await?,
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(clap::Parser)]
    struct Line {
        #[command(subcommand)]
        command: Command,
    }

    #[test]
    fn a_network_can_be_created_with_ipv6() {
        let words = "network create --ipv6 --subnet fd12:3456::/64 --subnet 10.9.0.0/24 n";
        let line = Line::try_parse_from(words.split(' ')).expect("a line");
        let Command::Create { ipv6, subnet, .. } = line.command else {
            panic!("another command");
        };
        assert!(ipv6);
        let read = subnets("--subnet", &subnet).unwrap();
        let read: Vec<String> = read.iter().map(ToString::to_string).collect();
        assert_eq!(read, ["fd12:3456::/64", "10.9.0.0/24"]);
        let plain = Line::try_parse_from(["network", "create", "n"]).expect("a line");
        assert!(matches!(plain.command, Command::Create { ipv6: false, .. }));
    }
}
