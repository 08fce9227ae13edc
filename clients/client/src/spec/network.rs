//! Networks.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use ipnet::IpNet;
use model::spec::{Labels, NetworkSpec};
use proto::host::HostNetwork;
use serde_json::Value;

use super::choice::choice;
use super::decode::decode;
use super::form::{Form, forms, is_default, to_json};
use super::{SpecError, refuse};

/// The driver if a request has none, as in Docker.
const DRIVER_DEFAULT: &str = "bridge";

forms! {
    /// The field `CheckDuplicate` of old clients has no effect, because names are always unique.
    struct NetworkCreateJson for NetworkSpec {
        name: String => name,
        driver: String => driver,
        scope: String,
        ipv4 as "EnableIPv4": Option<bool>,
        ipv6 as "EnableIPv6": bool => ipv6,
        ipam as "IPAM": IpamJson,
        internal: bool => internal,
        attachable: bool => attachable,
        ingress: bool => ingress,
        #[serde(skip_serializing)]
        config_only: bool,
        #[serde(skip_serializing)]
        config_from: ConfigReferenceJson,
        options: BTreeMap<String, String> => options,
        labels: Labels => labels,
    }

    struct IpamJson {
        driver: String,
        #[serde(skip_serializing)]
        options: BTreeMap<String, String>,
        config: Vec<IpamConfigJson>,
    }

    /// As in Docker, a subnet shows a range and reserved addresses only if the user chose them.
    struct IpamConfigJson {
        subnet: String,
        #[serde(skip_serializing_if = "is_default")]
        range as "IPRange": String,
        gateway: String,
        #[serde(skip_serializing_if = "is_default")]
        reserved as "AuxiliaryAddresses": BTreeMap<String, String>,
    }

    /// The network whose settings a new one copies.
    struct ConfigReferenceJson {
        network: String,
    }
}

/// The address that is kept as the gateway of a subnet: the first behind its own.
fn gateway(subnet: &IpNet) -> IpAddr {
    match subnet.network() {
        IpAddr::V4(own) => Ipv4Addr::from(u32::from(own).saturating_add(1)).into(),
        IpAddr::V6(own) => Ipv6Addr::from(u128::from(own).saturating_add(1)).into(),
    }
}

/// The settings of a network of the cluster, with the subnets that it got.
pub(crate) fn shown(spec: &NetworkSpec, subnets: &[IpNet]) -> NetworkCreateJson {
    let pool = |subnet: &IpNet| IpamConfigJson {
        subnet: subnet.to_string(),
        range: (spec.ranges.iter().find(|range| subnet.contains(*range)))
            .map_or_else(String::new, ToString::to_string),
        gateway: gateway(subnet).to_string(),
        ..IpamConfigJson::default()
    };
    let mut json = NetworkCreateJson::of(spec);
    (json.scope, json.ipv4) = ("swarm".into(), Some(true));
    json.ipam.driver = "default".into();
    json.ipam.config = subnets.iter().map(pool).collect();
    json
}

/// The field `IPAM.Config` of a network of this host.
pub fn host_subnets(network: &HostNetwork) -> Vec<Value> {
    let spec = network.spec.clone().unwrap_or_default();
    let pool = |(subnet, gateway): (&String, &String)| {
        let own = subnet.parse::<IpNet>().ok();
        let has_range = |range: &&String| {
            own.zip(range.parse::<IpNet>().ok())
                .is_some_and(|(s, r)| s.contains(&r))
        };
        let has = |address: &str| {
            own.zip(address.parse::<IpAddr>().ok())
                .is_some_and(|(s, a)| s.contains(&a))
        };
        to_json(&IpamConfigJson {
            subnet: subnet.clone(),
            range: spec.ranges.iter().find(has_range).cloned().unwrap_or_default(),
            gateway: gateway.clone(),
            reserved: spec
                .reserved
                .clone()
                .into_iter()
                .filter(|(_, a)| has(a))
                .collect(),
        })
    };
    network.subnets.iter().zip(&network.gateways).map(pool).collect()
}

/// Converts the body of `POST /networks/create`.
///
/// The driver is always set. Only `overlay` is a network of the cluster; the default is `bridge`, as in Docker.
///
/// # Errors
/// [`SpecError`] if the JSON does not fit, or if it contains a setting that such a network does not have.
pub fn network(json: &Value) -> Result<NetworkSpec, SpecError> {
    let body: NetworkCreateJson = decode(json)?;
    let what = |setting: &str| format!("network {}: {setting}", body.name);
    refuse(
        body.config_only || !body.config_from.network.is_empty(),
        &what("ConfigOnly and ConfigFrom"),
        "give the settings to the network itself",
    )?;
    refuse(
        body.ipv4 == Some(false),
        &what("a network without IPv4"),
        "leave out EnableIPv4",
    )?;
    choice(&what("IPAM.Driver"), &body.ipam.driver, &[("default", ())])?;
    refuse(
        !body.ipam.options.is_empty(),
        &what("IPAM.Options"),
        "leave them out",
    )?;
    let mut spec = body.onto(NetworkSpec::default());
    if spec.driver.is_empty() {
        spec.driver = DRIVER_DEFAULT.into();
    }
    refuse(
        spec.driver == "overlay" && body.scope == "local",
        &what("the scope local for the driver overlay"),
        "leave out the scope",
    )?;
    for pool in &body.ipam.config {
        add_pool(&mut spec, pool)?;
    }
    Ok(spec)
}

/// Adds a wanted subnet. Only the networks of a host can have another gateway than the first address, or reserved addresses.
fn add_pool(spec: &mut NetworkSpec, pool: &IpamConfigJson) -> Result<(), SpecError> {
    let what = |setting: &str| format!("network {}: {setting}", spec.name);
    if pool.subnet.is_empty() {
        let is_empty = pool.gateway.is_empty() && pool.range.is_empty() && pool.reserved.is_empty();
        return refuse(
            !is_empty,
            &what("a gateway, a range or a reserved address without a subnet"),
            "write the subnet as well",
        );
    }
    let subnet: IpNet = parse(&pool.subnet, "subnet", "10.20.0.0/24", &what)?;
    // Each choice is valid only in the subnet beside it, and not in another one of the same network.
    let outside = |setting: &str, choice: &str| {
        let text = format!("the {setting} {choice:.80} is outside of the subnet {subnet}: choose one inside");
        SpecError::Invalid(what(&text))
    };
    let range: Option<IpNet> = (!pool.range.is_empty())
        .then(|| parse(&pool.range, "IPRange", "10.20.0.128/25", &what))
        .transpose()?;
    if range.is_some_and(|range| !subnet.contains(&range)) {
        return Err(outside("IPRange", &pool.range));
    }
    if spec.driver == "overlay" {
        check_pool_of_cluster(&subnet, pool, &what)?;
        spec.subnets.push(subnet);
        spec.ranges.extend(range.filter(|range| *range != subnet));
        return Ok(());
    }
    let gateway: Option<IpAddr> = (!pool.gateway.is_empty())
        .then(|| parse(&pool.gateway, "gateway", "10.20.0.1", &what))
        .transpose()?;
    if gateway.is_some_and(|address| !subnet.contains(&address)) {
        return Err(outside("gateway", &pool.gateway));
    }
    let mut reserved = BTreeMap::new();
    for (name, text) in &pool.reserved {
        let address: IpAddr = parse(text, "auxiliary address", "10.20.0.5", &what)?;
        if !subnet.contains(&address) {
            return Err(outside("auxiliary address", text));
        }
        reserved.insert(name.clone(), address);
    }
    spec.subnets.push(subnet);
    spec.gateways.extend(gateway);
    spec.ranges.extend(range);
    spec.reserved.extend(reserved);
    Ok(())
}

/// Reads an address or a subnet. `setting` and `example` are for the error, and `what` adds the name of the network to it.
fn parse<T: FromStr>(
    text: &str,
    setting: &str,
    example: &str,
    what: &impl Fn(&str) -> String,
) -> Result<T, SpecError> {
    text.parse().map_err(|_| {
        SpecError::Invalid(what(&format!(
            "\"{text:.80}\" is not a valid {setting}: write one such as {example}"
        )))
    })
}

/// Refuses the choices that networks of the cluster do not have: their gateway is always the first address.
fn check_pool_of_cluster(
    subnet: &IpNet,
    pool: &IpamConfigJson,
    what: &impl Fn(&str) -> String,
) -> Result<(), SpecError> {
    refuse(
        !pool.reserved.is_empty(),
        &what("AuxiliaryAddresses"),
        "leave them out",
    )?;
    let gateway = gateway(subnet);
    refuse(
        !pool.gateway.is_empty() && pool.gateway.parse() != Ok(gateway),
        &what(&format!("the gateway {:.80}", pool.gateway)),
        &format!("the gateway of {subnet} is {gateway}"),
    )
}
