//! The filters of `network ls` for the networks of one host, and the networks that every host has.

use proto::control::Filter;
use proto::host::HostNetwork;
use proto::types::NetworkSpec;

use crate::filter::{FilterError, Selection, Test, boolean, has_label, one_of, pattern, unknown};

/// The keys of the filters.
pub const KEYS: &str = "dangling, driver, id, label, name, scope, type";

/// The ID of `host` or `none`. No record contains these networks, so their IDs are their names in hexadecimal digits.
pub fn predefined_id(name: &str) -> String {
    format!("{:0<64}", hex::encode(name))
}

/// The networks `host` and `none`.
pub fn without_record() -> [HostNetwork; 2] {
    [("host", "host"), ("none", "null")].map(|(name, driver)| HostNetwork {
        id: predefined_id(name),
        spec: Some(NetworkSpec {
            name: name.into(),
            driver: driver.into(),
            ..NetworkSpec::default()
        }),
        ..HostNetwork::default()
    })
}

/// The name of a network.
pub fn name(network: &HostNetwork) -> &str {
    network.spec.as_ref().map_or("", |spec| &spec.name)
}

/// The driver of a network.
pub fn driver(network: &HostNetwork) -> &str {
    let named = network.spec.as_ref().filter(|spec| !spec.driver.is_empty());
    named.map_or("bridge", |spec| &spec.driver)
}

/// The scope of a network, in Docker's words.
pub fn scope(network: &HostNetwork) -> &'static str {
    if driver(network) == "overlay" {
        "swarm"
    } else {
        "local"
    }
}

fn is_predefined(network: &HostNetwork) -> bool {
    ["bridge", "host", "none"].contains(&name(network))
}

/// Keeps the networks that match.
///
/// # Errors
/// [`FilterError`] if a filter is wrong.
pub fn keep(networks: &mut Vec<HostNetwork>, filters: &[Filter]) -> Result<(), FilterError> {
    let wanted = Selection::read(filters, test)?;
    networks.retain(|network| wanted.matches(network));
    Ok(())
}

fn test(filter: &Filter) -> Result<Test<HostNetwork>, FilterError> {
    let value = filter.value.clone();
    Ok(match filter.key.as_str() {
        "id" => Box::new(move |n| n.id.starts_with(&value)),
        "name" => {
            let wanted = pattern(filter)?;
            Box::new(move |n| wanted.is_match(name(n)))
        }
        "driver" => Box::new(move |n| driver(n) == value),
        "label" => Box::new(move |n| n.spec.as_ref().is_some_and(|s| has_label(&s.labels, &value))),
        "scope" => Box::new(move |n| scope(n) == value),
        "type" => {
            one_of(filter, &["builtin", "custom"])?;
            Box::new(move |n| is_predefined(n) == (value == "builtin"))
        }
        "dangling" => {
            let wanted = boolean(filter)?;
            Box::new(move |n| (n.members.is_empty() && !is_predefined(n)) == wanted)
        }
        _ => return Err(unknown(filter, KEYS)),
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use proto::host::HostNetworkMember;

    use super::*;
    use crate::filter::tests::{filters, labels};

    /// The names of the networks that match.
    pub(crate) fn found(filters: &[Filter]) -> Option<String> {
        let network = |name: &str, members| HostNetwork {
            id: format!("id-{name}"),
            spec: Some(NetworkSpec {
                name: name.into(),
                labels: labels(&format!("env={name}")),
                ..NetworkSpec::default()
            }),
            members: vec![HostNetworkMember::default(); members],
            ..HostNetwork::default()
        };
        let mut all = vec![
            network("bridge", 0),
            network("back", 0),
            network("front", 0),
            network("used", 2),
        ];
        all.extend(without_record());
        keep(&mut all, filters).ok()?;
        Some(all.iter().map(name).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn filters_choose_networks_as_in_docker() {
        for (text, wanted) in [
            ("", Some("bridge back front used host none")),
            ("name=ron", Some("front")),
            ("name=^ron", Some("")),
            ("name=back name=host", Some("back host")),
            ("id=id-u", Some("used")),
            ("driver=bridge", Some("bridge back front used")),
            ("label=env=back", Some("back")),
            ("label=env label=other", Some("")),
            ("scope=local type=custom", Some("back front used")),
            ("type=builtin", Some("bridge host none")),
            ("dangling=true", Some("back front")),
            ("dangling=0", Some("bridge used host none")),
            ("scope=swarm", Some("")),
            ("type=other", None),
            ("colour=red", None),
        ] {
            assert_eq!(found(&filters(text)).as_deref(), wanted, "{text}");
        }
    }
}
