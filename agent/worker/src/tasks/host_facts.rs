//! Properties of this host that containers depend on.

use std::net::IpAddr;
use std::path::Path;

use model::NodeId;
use model::template::TemplateNode;

use super::resolvers::Resolvers;

/// Properties of this host that the configuration of a container depends on.
pub(crate) struct HostFacts<'a> {
    pub(crate) node: NodeId,
    pub(crate) hostname: &'a str,
    /// The address at which the containers of this host can reach the host.
    pub(crate) address: IpAddr,
    /// The address at which other nodes reach this host, as `IP:port`.
    pub(crate) node_address: String,
    /// The folder with the scratch folders of all tasks.
    pub(crate) scratch: &'a Path,
    /// The name servers, search domains and options of the host.
    pub(crate) resolvers: Resolvers,
    /// Whether the kernel of the host has IPv6.
    pub(crate) has_ipv6: bool,
    /// Whether programs get no additional privileges, even if their spec allows them.
    pub(crate) no_new_privileges: bool,
}

impl HostFacts<'_> {
    /// The facts that templates can contain.
    pub(crate) fn for_templates(&self) -> TemplateNode<'_> {
        TemplateNode {
            id: self.node,
            hostname: self.hostname,
            os: std::env::consts::OS,
            architecture: std::env::consts::ARCH,
            address: &self.node_address,
        }
    }
}
