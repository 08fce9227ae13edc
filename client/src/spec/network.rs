//! Networks.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;
use model::spec::{Labels, NetworkSpec};
use serde::Deserialize;
use serde_json::Value;

use super::choice::choice;
use super::decode::decode;
use super::{SpecError, refuse};
use crate::docker;

/// The driver if a request has none, as in Docker.
const DRIVER_DEFAULT: &str = "bridge";

/// The body of a request. The field `CheckDuplicate` of old clients has no effect, because names are always unique.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct NetworkCreateJson {
    name: String,
    driver: String,
    scope: String,
    #[serde(rename = "EnableIPv4")]
    ipv4: Option<bool>,
    #[serde(rename = "EnableIPv6")]
    ipv6: bool,
    #[serde(rename = "IPAM")]
    ipam: IpamJson,
    internal: bool,
    attachable: bool,
    ingress: bool,
    config_only: bool,
    config_from: ConfigReferenceJson,
    options: BTreeMap<String, String>,
    labels: Labels,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct IpamJson {
    driver: String,
    options: BTreeMap<String, String>,
    config: Vec<IpamConfigJson>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct IpamConfigJson {
    subnet: String,
    #[serde(rename = "IPRange")]
    range: String,
    gateway: String,
    #[serde(rename = "AuxiliaryAddresses")]
    reserved: BTreeMap<String, String>,
}

/// The network whose settings a new one copies.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct ConfigReferenceJson {
    network: String,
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
    let driver = if body.driver.is_empty() {
        DRIVER_DEFAULT.to_owned()
    } else {
        body.driver
    };
    refuse(
        driver == "overlay" && body.scope == "local",
        &what("the scope local for the driver overlay"),
        "leave out the scope",
    )?;
    let mut spec = NetworkSpec {
        name: body.name,
        labels: body.labels,
        driver,
        options: body.options,
        internal: body.internal,
        attachable: body.attachable,
        ingress: body.ingress,
        ipv6: body.ipv6,
        ..NetworkSpec::default()
    };
    for pool in &body.ipam.config {
        add_pool(&mut spec, pool)?;
    }
    Ok(spec)
}

/// Adds a wanted subnet. Only the networks of a host can have another gateway than the first address, a range or reserved addresses.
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
    if spec.driver == "overlay" {
        check_pool_of_cluster(&subnet, pool, &what)?;
        spec.subnets.push(subnet);
        return Ok(());
    }
    // Each choice is valid only in the subnet beside it, and not in another one of the same network.
    let outside = |setting: &str, choice: &str| {
        let text = format!("the {setting} {choice:.80} is outside of the subnet {subnet}: choose one inside");
        SpecError::Invalid(what(&text))
    };
    let gateway: Option<IpAddr> = (!pool.gateway.is_empty())
        .then(|| parse(&pool.gateway, "gateway", "10.20.0.1", &what))
        .transpose()?;
    if gateway.is_some_and(|address| !subnet.contains(&address)) {
        return Err(outside("gateway", &pool.gateway));
    }
    let range: Option<IpNet> = (!pool.range.is_empty())
        .then(|| parse(&pool.range, "IPRange", "10.20.0.128/25", &what))
        .transpose()?;
    if range.is_some_and(|range| !subnet.contains(&range)) {
        return Err(outside("IPRange", &pool.range));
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
        !pool.range.is_empty() && pool.range != pool.subnet,
        &what("IPRange"),
        "tasks get addresses from the whole subnet, so write a smaller subnet",
    )?;
    refuse(
        !pool.reserved.is_empty(),
        &what("AuxiliaryAddresses"),
        "leave them out",
    )?;
    let gateway = docker::gateway(subnet);
    refuse(
        !pool.gateway.is_empty() && pool.gateway.parse() != Ok(gateway),
        &what(&format!("the gateway {:.80}", pool.gateway)),
        &format!("the gateway of {subnet} is {gateway}"),
    )
}
