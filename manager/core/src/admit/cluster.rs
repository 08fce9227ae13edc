//! Creates the cluster, and changes its settings.

pub mod duplicate;
pub(super) mod floating;
pub mod join;
pub mod join_address;
pub(super) mod node;
pub mod node_effects;

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use model::ids::IdSource;
use model::object::{
    Availability, Cluster, Key, Meta, Network, Node, NodeDescription, NodeIdentity, NodeRole, NodeSpec,
    Object, Security,
};
use model::spec::{Family, Labels, NetworkSpec};
use model::{ClusterId, NetworkId, NodeId, Timestamp};

use crate::admit::route::balancer::{self, BalancerChanges};
use crate::admit::{route, validate};
use crate::allocate;
use crate::decision::{Admitted, Refusal, RefusalKind};
use crate::state::{Scratch, State};

/// Address pool for networks without a requested subnet (Docker's default).
const POOL_DEFAULT: &str = "10.0.0.0/8";
/// Prefix length of the subnets from the address pool. A network of this size has addresses for 4,093 tasks and
/// services; Docker's /24 is full at about 200.
const PREFIX_DEFAULT: u8 = 20;
/// The ports that a cluster can choose for its plain networks, as in Docker.
const DATA_PATH_PORTS: RangeInclusive<u16> = 1024..=49_151;
/// Default number of ended tasks that are kept for each slot, as in Docker.
const HISTORY_DEFAULT: i32 = 5;
/// Default time between two heartbeats of a node. With this value, a lost node is down within 6 s.
const HEARTBEAT_DEFAULT: Duration = Duration::from_millis(1500);
/// Shortest and longest time between two heartbeats. With a shorter time, heartbeats cost too much; with a longer time,
/// lost tasks are replaced too late.
const HEARTBEAT_BOUNDS: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(60));

/// The settings of a new cluster and of its first node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterRequest {
    /// Id of the new cluster; zero: the manager chooses one.
    pub id: ClusterId,
    /// Number of ended tasks that are kept for each slot; absent: 5.
    pub task_history_limit: Option<i32>,
    /// Time between two heartbeats of a node; zero: 1.5 s.
    pub heartbeat: Duration,
    /// Address pools for the subnets of networks; empty: 10.0.0.0/8.
    pub address_pools: Vec<IpNet>,
    /// Prefix length of the subnets from the address pools; 0: 20.
    pub subnet_prefix: u8,
    /// UDP port of the plain networks between the nodes; 0: 4789.
    pub data_path_port: u32,
    /// Whether the first node takes tasks.
    pub availability: Availability,
    /// The new certificate authority, join tokens and keys.
    pub security: Security,
    /// The fingerprints of the first node's key and certificate, and its Raft id.
    pub identity: NodeIdentity,
    /// The name and address of the first node.
    pub description: NodeDescription,
    /// The labels of the first node.
    pub labels: Labels,
}

impl Default for ClusterRequest {
    fn default() -> Self {
        Self {
            id: ClusterId::NIL,
            task_history_limit: None,
            heartbeat: Duration::ZERO,
            address_pools: Vec::new(),
            subnet_prefix: 0,
            data_path_port: 0,
            availability: Availability::default(),
            security: Security::default(),
            identity: NodeIdentity::default(),
            description: NodeDescription::default(),
            labels: Labels::default(),
        }
    }
}

/// Changes of the cluster's settings. Absent fields change nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClusterChanges {
    /// New number of ended tasks that are kept for each slot.
    pub task_history_limit: Option<i32>,
    /// New time between two heartbeats of a node.
    pub heartbeat: Option<Duration>,
    /// New lifetime of node certificates.
    pub certificate_expiry: Option<Duration>,
    /// New key that encrypts the private keys on the disks of managers; empty: autolock is switched off.
    pub unlock_key: Option<Vec<u8>>,
    /// New floating address, as `IP` or `IP/PREFIX`; empty: none.
    pub floating_address: Option<String>,
    /// New driver of the floating address; empty: none.
    pub floating_driver: Option<String>,
    /// New subnets of the load balancers in front of the nodes.
    pub trusted_proxies: Option<Vec<IpNet>>,
    /// Changes of the other settings for load balancers.
    pub balancer: Option<BalancerChanges>,
    /// New constraints for the nodes that serve routes.
    pub ingress_constraints: Option<Vec<String>>,
    /// Whether a restored cluster becomes the successor of the original.
    pub successor: bool,
    /// New limit of the waiting and quiet times of problems; zero: none.
    pub problem_wait: Option<Duration>,
}

/// Shortest and longest lifetime of a node certificate: Docker's minimum, and ten years.
const EXPIRY_BOUNDS: (Duration, Duration) =
    (Duration::from_secs(3600), Duration::from_secs(3650 * 24 * 3600));
/// Default lifetime of a node certificate: 90 days, as in Docker.
pub const EXPIRY_DEFAULT: Duration = Duration::from_secs(90 * 24 * 3600);

fn check_heartbeat(heartbeat: Duration) -> Result<(), Refusal> {
    if heartbeat < HEARTBEAT_BOUNDS.0 || heartbeat > HEARTBEAT_BOUNDS.1 {
        return Err(Refusal::invalid(
            "the dispatcher heartbeat must be between 100ms and 1m",
        ));
    }
    Ok(())
}

fn check_expiry(expiry: Duration) -> Result<(), Refusal> {
    if expiry < EXPIRY_BOUNDS.0 || expiry > EXPIRY_BOUNDS.1 {
        return Err(Refusal::invalid(
            "the lifetime of certificates must be between 1h and 3650 days",
        ));
    }
    Ok(())
}

/// Changes the cluster's settings.
///
/// # Errors
/// [`Refusal`] if there is no cluster, if the cluster changed since the version `expected`, or if a value is out of
/// range.
pub fn update_cluster(
    state: &State,
    expected: Option<u64>,
    changes: &ClusterChanges,
) -> Result<Admitted, Refusal> {
    let mut warnings = Vec::new();
    let mut admitted = edit_cluster(state, expected, |cluster| {
        cluster.is_drill &= !changes.successor;
        if let Some(limit) = changes.task_history_limit {
            cluster.task_history_limit = limit;
        }
        if let Some(heartbeat) = changes.heartbeat {
            check_heartbeat(heartbeat)?;
            cluster.heartbeat = heartbeat;
        }
        if let Some(expiry) = changes.certificate_expiry {
            check_expiry(expiry)?;
            cluster.security.certificate_expiry = expiry;
        }
        if let Some(key) = &changes.unlock_key {
            let former = std::mem::replace(&mut cluster.security.unlock_key, key.clone());
            if !former.is_empty() {
                let kept = &mut cluster.security.former_unlock_keys;
                kept.insert(0, former);
                kept.truncate(Security::FORMER_KEYS_MAX);
            }
        }
        if let Some(wait) = changes.problem_wait {
            cluster.problem_wait = Some(wait).filter(|wait| !wait.is_zero());
        }
        if let Some(subnets) = &changes.trusted_proxies {
            balancer::set_trusted(&mut cluster.ingress, subnets);
        }
        if let Some(changes) = &changes.balancer {
            changes.apply(&mut cluster.ingress.balancer);
        }
        if let Some(constraints) = &changes.ingress_constraints {
            cluster.ingress.constraints.clone_from(constraints);
        }
        if changes.trusted_proxies.is_some()
            || changes.ingress_constraints.is_some()
            || changes.balancer.is_some()
        {
            let mut after = Scratch::new(state);
            after.put(Object::Cluster(Arc::new(cluster.clone())));
            if changes.balancer.is_some() {
                balancer::check(&after, &cluster.ingress.balancer)?;
            }
            warnings = route::check_settings(state, &after, &cluster.ingress)?;
            if changes.trusted_proxies.is_some()
                || changes
                    .balancer
                    .as_ref()
                    .is_some_and(|new| new.proxy_protocol.is_some())
            {
                warnings.extend(cluster.ingress.balancer.trust_warning());
            }
        }
        let (address, driver) = (
            changes.floating_address.as_deref(),
            changes.floating_driver.as_deref(),
        );
        warnings.extend(floating::change(state, cluster, address, driver)?);
        Ok(())
    })?;
    if let Some(new) = (changes.balancer.as_ref()).and_then(|new| new.default_certificate.as_deref()) {
        warnings.extend(balancer::withdraw_default(state, new, &mut admitted.txn));
    }
    Ok(Admitted { warnings, ..admitted })
}

/// Changes the cluster object with `edit`, and refuses the change if the object has another version than `expected`.
pub(super) fn edit_cluster(
    state: &State,
    expected: Option<u64>,
    edit: impl FnOnce(&mut Cluster) -> Result<(), Refusal>,
) -> Result<Admitted, Refusal> {
    let Some(known) = state.cluster() else {
        return Err(Refusal::new(RefusalKind::NotFound, "there is no cluster"));
    };
    if let Some(expected) = expected.filter(|e| *e != known.meta.version) {
        return Err(Refusal::new(
            RefusalKind::Conflict,
            format!(
                "update out of sequence: the cluster settings have version {}, but the request was based on version {expected}: read the settings again and repeat the request",
                known.meta.version
            ),
        ));
    }
    let mut cluster = (**known).clone();
    edit(&mut cluster)?;
    let mut scratch = Scratch::new(state);
    scratch.put(Object::Cluster(Arc::new(cluster)));
    Ok(Admitted::new(scratch, vec![Key::Cluster]))
}

/// The port that a new cluster stores for its plain networks; `None` for the default one.
fn data_path_port(request: &ClusterRequest) -> Result<Option<u16>, Refusal> {
    let asked = request.data_path_port;
    match u16::try_from(asked) {
        Ok(0 | Cluster::VXLAN_PORT) => Ok(None),
        Ok(port) if DATA_PATH_PORTS.contains(&port) && port != Cluster::WIREGUARD_PORT => Ok(Some(port)),
        Ok(_) | Err(_) => Err(Refusal::invalid(format!(
            "the data path port {asked} is not valid: choose one from {} to {}, but not {}, which encrypted networks use",
            DATA_PATH_PORTS.start(),
            DATA_PATH_PORTS.end(),
            Cluster::WIREGUARD_PORT
        ))),
    }
}

/// Creates the cluster, its first node and the ingress network.
///
/// # Errors
/// [`Refusal`] if there is a cluster already, or an address pool or a time is not valid.
pub fn init_cluster(
    state: &State,
    request: &ClusterRequest,
    node: NodeId,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> Result<Admitted, Refusal> {
    if state.cluster().is_some() {
        return Err(Refusal::new(
            RefusalKind::InUse,
            "this node already belongs to a cluster: leave it first with `rswarm swarm leave`",
        ));
    }
    let heartbeat = if request.heartbeat.is_zero() {
        HEARTBEAT_DEFAULT
    } else {
        request.heartbeat
    };
    check_heartbeat(heartbeat)?;
    let mut security = request.security.clone();
    if security.certificate_expiry.is_zero() {
        security.certificate_expiry = EXPIRY_DEFAULT;
    }
    check_expiry(security.certificate_expiry)?;
    validate::labels("node", &request.description.hostname, &request.labels)?;
    let mut pools = request.address_pools.clone();
    if pools.is_empty() {
        pools.extend(POOL_DEFAULT.parse::<IpNet>());
    }
    let prefix = if request.subnet_prefix == 0 {
        PREFIX_DEFAULT
    } else {
        request.subnet_prefix
    };
    if let Some(pool) = pools.iter().find(|p| Family::of_subnet(p) == Family::V6) {
        return Err(Refusal::invalid(format!(
            "address pool {pool} is an IPv6 subnet: leave it out, because the cluster chooses IPv6 subnets from a prefix of its own"
        )));
    }
    if prefix > 29 || pools.iter().any(|p| p.prefix_len() > prefix) {
        return Err(Refusal::invalid(format!(
            "subnets of /{prefix} do not fit: each address pool must be at least that large, and a subnet must be at least a /29"
        )));
    }
    let meta = Meta {
        version: 0,
        created_at: now,
        updated_at: now,
    };
    let cluster = Cluster {
        id: if request.id == ClusterId::NIL {
            ClusterId::new(ids)
        } else {
            request.id
        },
        meta,
        task_history_limit: request.task_history_limit.unwrap_or(HISTORY_DEFAULT),
        heartbeat,
        address_pools: pools,
        subnet_prefix: prefix,
        data_path_port: data_path_port(request)?,
        security,
        level: request.description.level,
        ingress: Default::default(),
        later_lives: Vec::new(),
        problem_wait: None,
        is_drill: false,
        kept_homes: Vec::new(),
        reboots: None,
        converted_at: None,
    };
    let mut scratch = Scratch::new(state);
    scratch.put(Object::Node(Arc::new(Node {
        id: node,
        meta,
        spec: NodeSpec {
            role: NodeRole::Manager,
            availability: request.availability,
            labels: request.labels.clone(),
            drain: None,
        },
        description: request.description.clone(),
        status: Default::default(),
        identity: request.identity.clone(),
    })));
    let subnet = allocate::free_subnet(&scratch, &cluster, Family::V4, &[])
        .ok_or_else(|| Refusal::invalid("the address pools contain no free IPv4 subnet for the ingress network: choose a larger address pool"))?;
    scratch.put(Object::Cluster(Arc::new(cluster)));
    let ingress = NetworkSpec {
        name: "ingress".into(),
        driver: "overlay".into(),
        ingress: true,
        ..NetworkSpec::default()
    };
    let vni = allocate::free_vni(&scratch).unwrap_or_default();
    scratch.put(Object::Network(Arc::new(Network {
        owner: None,
        id: NetworkId::new(ids),
        meta,
        spec: ingress,
        subnets: vec![subnet],
        vni,
    })));
    Ok(Admitted::new(scratch, vec![Key::Cluster]))
}
