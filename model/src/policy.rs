//! The exceptions that let users of a stack reach beyond it.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::Ipv4Net;

use crate::InvalidValue;

/// The addresses of the links between a host and its dataplanes.
pub const UPLINK_RANGE: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 64, 0), 18);

/// The metadata services of clouds whose addresses are not link-local.
const METADATA_ADDRESSES: [IpAddr; 8] = [
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)), // Alibaba
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0x100, 0, 0, 0, 0, 0x100, 0x200)), // Alibaba
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)), // AWS
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x23)), // AWS, identities of pods
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)), // Google
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xa9fe, 0xa9fe, 0, 0, 0, 0, 0x1)), // Linode
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xc1, 0, 0, 0, 0, 0xa9fe, 0xa9fe)), // Oracle
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0x42, 0, 0, 0, 0, 0, 0x42)), // Scaleway
];

/// The addresses of metadata services that containers must not reach, if the operator has `allowed` some.
pub fn blocked_addresses(allowed: &[IpAddr]) -> Vec<IpAddr> {
    Vec::from_iter(METADATA_ADDRESSES.into_iter().filter(|ip| !allowed.contains(ip)))
}

/// Parses an address that the operator may allow.
///
/// # Errors
/// [`InvalidValue`] with the possible addresses.
pub fn parse_metadata_address(text: &str) -> Result<IpAddr, InvalidValue> {
    let found = text.parse().ok().filter(|ip| METADATA_ADDRESSES.contains(ip));
    found.ok_or_else(|| {
        let all = METADATA_ADDRESSES.map(|ip| ip.to_string()).join(", ");
        InvalidValue(format!("only these addresses can be allowed: {all}"))
    })
}

/// Whether a policy can open this address, which is closed to containers because a cloud may have its metadata service there.
pub fn is_metadata_address(address: IpAddr) -> bool {
    METADATA_ADDRESSES.contains(&address) || matches!(address, IpAddr::V4(ip) if ip.is_link_local())
}

/// Whether an address is not one that only its host reaches, such as loopback or a metadata service.
pub fn is_beyond_host(address: IpAddr) -> bool {
    match address.to_canonical() {
        ip if METADATA_ADDRESSES.contains(&ip) => false,
        IpAddr::V4(ip) => !(ip.is_loopback() || ip.is_link_local() || ip.octets()[0] == 0),
        IpAddr::V6(ip) => !(ip.is_loopback() || ip.is_unicast_link_local() || ip.is_unspecified()),
    }
}

/// What the services of one stack may do that could harm hosts or other stacks. A stack without a policy has no exception.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Policy {
    /// Name of the stack.
    pub stack: String,
    /// Whether the policy also holds for administrators.
    pub is_enforced: bool,
    /// The exceptions, sorted.
    pub allowed: Vec<Allowance>,
    /// The bounds on the resources of the stack.
    pub quota: crate::quota::Quota,
    /// Whether the policy would not exist without its quota and its demand for user namespaces.
    pub is_only_quota: bool,
    /// Whether each deploy gives the services of the stack [user namespaces](crate::spec::TaskSpec::own_users).
    pub demands_own_users: bool,
}

impl Policy {
    /// The metadata services that the tasks of the stack may ask. [`PolicySetting::Everything`] opens none, because no file asks for one.
    pub fn metadata_addresses(&self) -> Vec<IpAddr> {
        let flag = PolicySetting::MetadataAddress.flag();
        let given = self.allowed.iter().filter(|given| given.setting == flag);
        given.filter_map(|given| given.value.parse().ok()).collect()
    }

    /// Whether the tasks of the stack may run on managers.
    pub fn allows_managers(&self) -> bool {
        let settings = [PolicySetting::Managers, PolicySetting::Everything].map(PolicySetting::flag);
        (self.allowed.iter()).any(|given| settings.contains(&given.setting.as_str()))
    }
}

/// One exception of a [`Policy`], as a flag of `rswarm policy allow` gives it: `--bind /srv/media:ro`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Allowance {
    /// The flag without its dashes, such as `bind`. An unknown one allows nothing.
    pub setting: String,
    /// The value of the flag; empty for a flag without one.
    pub value: String,
}

/// Whether the value of an exception covers a name. A final `*` stands for any rest.
pub fn covers_name(given: &str, name: &str) -> bool {
    (given.strip_suffix('*')).map_or(given == name, |prefix| name.starts_with(prefix))
}

/// The name of the policy for the objects that belong to no stack. No stack can have this name.
pub const NO_STACK: &str = "-";

/// Label of a mount whose volume must belong to the stack in its value. The managers do not know every folder, so the node checks it.
pub const VOLUME_OWNER_LABEL: &str = "rswarm.volume.owner";

/// Defines the settings, each with its flag, the name of its value, what it lets a stack do, and its help.
macro_rules! settings {
    ($($name:ident $flag:literal $value:literal $action:literal $help:literal,)*) => {
        /// Something that a stack may do only with an [`Allowance`].
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum PolicySetting {
            $(#[doc = $help] $name,)*
        }

        impl PolicySetting {
            /// All settings.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// The flag without its dashes.
            pub const fn flag(self) -> &'static str {
                match self { $(Self::$name => $flag,)* }
            }

            /// The form of the flag's value; empty if the flag has none.
            pub const fn value_name(self) -> &'static str {
                match self { $(Self::$name => $value,)* }
            }

            /// The words between "may not" and the value.
            pub const fn action(self) -> &'static str {
                match self { $(Self::$name => $action,)* }
            }

            /// The help of the flag.
            pub const fn help(self) -> &'static str {
                match self { $(Self::$name => $help,)* }
            }
        }
    };
}

settings! {
    Bind "bind" "PATH[:ro|:rw|:shared]" "bind" "Mount exactly this path of the nodes",
    VolumeDriver "volume-driver" "NAME" "use the volume driver" "Use this volume driver, with any options",
    VolumeDevice "volume-device" "TYPE:DEVICE" "mount the file system" "Mount this file system as a volume",
    SecretDriver "secret-driver" "NAME" "use the secret driver" "Use this secret driver, with any options",
    HostNetwork "host-network" "" "use the network of the nodes" "Use the network of the nodes",
    HostNamespace "host-namespace" "pid|ipc|uts|cgroup" "share the node's namespace" "Share this namespace with the node",
    MetadataAddress "metadata-address" "IP" "ask the metadata service at" "Ask the cloud's metadata service at this address, and so get the keys of the node",
    Privileged "privileged" "" "run privileged containers" "Run privileged containers",
    CapAdd "cap-add" "CAPABILITY" "add the capability" "Add this Linux capability",
    SecurityOpt "security-opt" "OPTION=VALUE" "set the security option" "Set this security option",
    Device "device" "DEVICE" "use the device" "Use this device, or this rule for devices",
    GenericResource "generic-resource" "KIND" "reserve the generic resource" "Reserve generic resources of this kind",
    CgroupParent "cgroup-parent" "PATH" "use the parent cgroup" "Run containers below this cgroup",
    LogTarget "log-target" "TARGET" "let its log driver use" "Let log drivers use this address or file, or journald",
    BackupTarget "backup-target" "PLACE" "keep backups in" "Keep backups of volumes in exactly this folder of the nodes, or on this server without TLS",
    BackupSecret "backup-secret" "NAME" "make backups with the secret" "Use this secret from outside the stack for backups, without reading it",
    LowerKeep "lower-keep" "" "remove earlier backups by a lower keep" "Lower keep for a volume that has backups, and so remove some of them",
    Network "network" "NAME" "join the network" "Join this network from outside the stack",
    Secret "secret" "NAME" "read the secret" "Read this secret from outside the stack",
    Config "config" "NAME" "read the config" "Read this config from outside the stack",
    Volume "volume" "NAME" "mount the volume" "Mount this volume from outside the stack",
    Service "service" "NAME" "refer to the service" "Name this outside service in depends_on, affinities and logins",
    Image "image" "NAME" "run the private image" "Run this private image, or this image ID",
    Name "name" "NAME" "take the name" "Create an object with this name, which lacks the prefix STACK_",
    Alias "alias" "NAME" "answer in a shared network to the name" "Have this alias, host name or address in shared networks",
    Subnet "subnet" "SUBNET" "choose the subnet" "Choose subnets within this one",
    Label "label" "KEY" "set the reserved label" "Set this reserved label",
    RestartDependents "restart-dependents" "" "restart its dependents outside the stack" "Restart outside services that ask for it in depends_on",
    Port "port" "PORT[-PORT][/udp]|auto" "publish the port" "Publish these ports",
    Route "route" "HOST" "serve the host name" "Serve routes for this host name, or for *.DOMAIN",
    SharedRoute "shared-route" "HOST[/PATH]" "share with other stacks the route" "Serve routes at and below this path, also if they take requests from other stacks",
    Login "login" "NAME" "use the login" "Use this login from outside the stack in routes, and so see the passwords and cookies of its users",
    Priority "priority" "NUMBER" "have the priority" "Have a priority up to this one, and so stop other tasks",
    Precedence "precedence" "OPTION" "take precedence on its node by" "Take precedence on a node by this option, such as cpu-shares",
    Ulimit "ulimit" "NAME" "raise the ulimit" "Raise this ulimit",
    Managers "managers" "" "run on managers" "Run tasks on managers, although the cluster has workers",
    Tasks "tasks" "NUMBER" "raise its number of tasks to" "Have this number of tasks, in place of 100",
    Objects "objects" "NUMBER" "raise its number of networks, secrets and configs to" "Have this number of networks, secrets and configs, in place of 500",
    Everything "everything" "" "have a setting that no narrower exception covers" "Have every setting, also binds with templates",
}

impl PolicySetting {
    /// The setting with this flag.
    pub fn named(flag: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|setting| setting.flag() == flag)
    }

    /// The exception for one value of this setting.
    pub fn with(self, value: impl Into<String>) -> Allowance {
        Allowance {
            setting: self.flag().to_owned(),
            value: value.into(),
        }
    }
}

/// Writes the flag for a shell. The value comes from a user of the stack, and an administrator pastes it, so it is quoted.
impl fmt::Display for Allowance {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { setting, value } = self;
        let gap = if value.starts_with('-') { '=' } else { ' ' };
        if value.is_empty() {
            write!(out, "--{setting}")
        } else if (value.chars()).all(|c| c.is_ascii_alphanumeric() || "-_./:=@,+".contains(c)) {
            write!(out, "--{setting}{gap}{value}")
        } else {
            write!(out, "--{setting}{gap}'{}'", value.replace('\'', r"'\''"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_operator_allows_single_metadata_addresses() {
        let own = parse_metadata_address("FD00:42:0::42").unwrap();
        assert_eq!(blocked_addresses(&[]), METADATA_ADDRESSES);
        assert_eq!(blocked_addresses(&[own]), METADATA_ADDRESSES[..7]);
        assert!(parse_metadata_address("169.254.169.254").is_err());
    }
}
