//! Decides about an external network that `docker network create` has made without a driver. The managers do not know such a bridge.

use model::spec::NetworkSpec;

use super::view::{ClusterView, Halt, ViewQuestion, need};
use crate::bridges::PREDEFINED_NETWORKS;
use crate::stack::frontend::StackError;

/// Returns the bridges that become networks of the cluster, and refuses the others.
pub(super) fn bridges(
    view: &ClusterView,
    external: &[String],
    may_replace: bool,
) -> Result<Vec<NetworkSpec>, Halt> {
    let mut replacements = Vec::new();
    for name in external {
        let question = ViewQuestion::HostNetworks(external.to_vec());
        if !PREDEFINED_NETWORKS.contains(&name.as_str())
            && let Some(bridge) = need(view.host_networks.as_ref(), question)?.get(name)
            && !need(view.networks.as_ref(), ViewQuestion::Networks)?.contains(name)
        {
            let Some(spec) = bridge.replacement().filter(|_| may_replace) else {
                return Err(StackError::Refused(format!("the external {}", bridge.refusal())).into());
            };
            if !replacements.contains(&spec) {
                replacements.push(spec);
            }
        }
    }
    Ok(replacements)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bridges::HostBridge;

    #[test]
    fn only_an_unused_plain_bridge_is_replaced() {
        for (is_unused, subnet, may_replace, is_replaced) in [
            (true, None, true, true),
            (false, None, true, false),
            (true, Some("10.9.0.0/24"), true, false),
            (true, None, false, false),
        ] {
            let spec = NetworkSpec {
                internal: true,
                subnets: Vec::from_iter(subnet.map(|text| text.parse().unwrap())),
                ..NetworkSpec::default()
            };
            let view = ClusterView {
                host_networks: Some([("proxy".to_owned(), HostBridge { spec, is_unused })].into()),
                networks: Some(Vec::new()),
                ..ClusterView::default()
            };
            let made = bridges(&view, &["proxy".to_owned()], may_replace).ok();
            assert_eq!(
                made.map(|all| all[0].attachable && all[0].internal),
                is_replaced.then_some(true),
                "{is_unused} {subnet:?} {may_replace}"
            );
        }
    }
}
