//! The cluster object: settings, certificate authority, keys and join tokens.

use std::time::Duration;

use ipnet::IpNet;

use super::{KeptHomes, Meta, NodeRole, RebootRound};
use crate::{ClusterId, Level, Timestamp};

/// The settings and keys of the cluster. The replicated state contains one such object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cluster {
    /// Id of the cluster.
    pub id: ClusterId,
    /// Version of this object, and the times of its creation and last change.
    pub meta: Meta,
    /// Number of ended tasks that are kept for each slot; negative: as many as [`Cluster::HISTORY_MAX`] allows.
    pub task_history_limit: i32,
    /// Time between two heartbeats of a node.
    pub heartbeat: Duration,
    /// Address pools from which IPv4 networks get a subnet if the user requests none. IPv6 subnets are derived from the
    /// id of the cluster.
    pub address_pools: Vec<IpNet>,
    /// Prefix length of the subnets that come from [`Cluster::address_pools`].
    pub subnet_prefix: u8,
    /// UDP port of the plain networks between the nodes; absent: [`Cluster::VXLAN_PORT`]. It never changes.
    pub data_path_port: Option<u16>,
    /// The certificate authority, the join tokens and the unlock keys.
    pub security: Security,
    /// Level (format version) with which the cluster writes its log and messages.
    pub level: Level,
    /// When the leader converted the state of an earlier release, by the clock of the log; absent: no node has run one.
    pub converted_at: Option<Timestamp>,
    /// The settings for routes.
    pub ingress: crate::spec::IngressSettings,
    /// The names of the lives that restores have begun, oldest first. See [`Cluster::lives`].
    pub later_lives: Vec<String>,
    /// Whether the cluster was restored, and no operator has made it the successor yet. The original may still run.
    pub is_drill: bool,
    /// Upper limit of the waiting and quiet times of problems; absent: none.
    pub problem_wait: Option<Duration>,
    /// The homes of written host paths, also of removed services; the last change comes first.
    pub kept_homes: Vec<KeptHomes>,
    /// The round of reboots in progress, or else the last one.
    pub reboots: Option<RebootRound>,
}

impl Cluster {
    /// Maximum number of paths in [`Cluster::kept_homes`]. Each change writes all of them to the log.
    pub const KEPT_HOMES_MAX: usize = 256;
    /// Maximum length of [`Cluster::later_lives`]. The backups of a forgotten life count as those of another cluster.
    pub const LIVES_MAX: usize = 16;
    /// What operators are told while [`Cluster::is_drill`] holds.
    pub const DRILL_ADVICE: &str = "notifications, backups of volumes and orders of certificates are OFF, because this cluster was restored and the original may still run: if this is no drill, turn them on with `rswarm swarm update --successor`";
    /// Default UDP port of the plain networks between the nodes (IANA).
    pub const VXLAN_PORT: u16 = 4789;
    /// UDP port of the encrypted networks between the nodes.
    pub const WIREGUARD_PORT: u16 = 4790;
    /// Maximum number of ended tasks that are kept for each slot, even if [`Cluster::task_history_limit`] is higher.
    pub const HISTORY_MAX: usize = 100;
    /// Number of log entries after which a manager writes a new snapshot.
    pub const SNAPSHOT_EVERY: u64 = 10_000;
    /// Number of log entries that are kept after a snapshot, for managers that have not received them yet.
    pub const KEPT_ENTRIES: u64 = 1_000;

    /// The names of the lives of the cluster, from the first to the present one. Each backup of a volume names the life that made it.
    pub fn lives(&self) -> Vec<String> {
        let first = std::iter::once(self.id.short());
        first.chain(self.later_lives.iter().cloned()).collect()
    }
}

/// The certificate authority, keys and join tokens of a cluster. The `Debug` output does not contain the keys.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Security {
    /// The certificate authority that signs the certificates of nodes.
    pub authority: Authority,
    /// The new certificate authority, while it replaces the old one and all nodes get new certificates; absent: no
    /// rotation is in progress.
    pub next: Option<NextAuthority>,
    /// Lifetime of a node's certificate.
    pub certificate_expiry: Duration,
    /// The key from which the secrets of join tokens are derived (HMAC-SHA-256).
    pub token_key: Vec<u8>,
    /// The valid join tokens.
    pub tokens: Vec<JoinToken>,
    /// Number of the newest join token.
    pub last_token: u64,
    /// The key that encrypts the private keys on the disks of managers; empty: autolock is off.
    pub unlock_key: Vec<u8>,
    /// Earlier unlock keys, the newest first. A manager that was offline when the unlock key changed needs one of them
    /// to decrypt its disk.
    pub former_unlock_keys: Vec<Vec<u8>>,
    /// This number grows when the cluster is restored from the state of one manager. The cluster then refuses managers
    /// that still have an older number.
    pub epoch: u64,
}

impl Security {
    /// The certificate authority that signs certificates now. During a rotation this is the new authority.
    pub fn signing(&self) -> &Authority {
        (self.next.as_ref()).map_or(&self.authority, |next| &next.authority)
    }

    /// Maximum number of keys in [`Security::former_unlock_keys`].
    pub const FORMER_KEYS_MAX: usize = 5;
    /// Maximum number of join tokens. Each role has one permanent token; the others are created for single hosts.
    pub const TOKENS_MAX: usize = 1000;
}

impl std::fmt::Debug for Security {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        (out.debug_struct("Security"))
            .field("certificate_expiry", &self.certificate_expiry)
            .field("tokens", &self.tokens)
            .field("rotating", &self.next.is_some())
            .field("autolock", &!self.unlock_key.is_empty())
            .field("epoch", &self.epoch)
            .finish_non_exhaustive()
    }
}

/// A certificate authority (X.509, RFC 5280).
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Authority {
    /// Certificate of the authority, in PEM format.
    pub certificate: String,
    /// Private key of the authority, as PKCS#8 in PEM format. The key never leaves the managers.
    pub key: String,
}

impl std::fmt::Debug for Authority {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("Authority")
    }
}

/// A certificate authority that will replace the current one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NextAuthority {
    /// The new certificate authority.
    pub authority: Authority,
    /// Certificate of the new authority, signed by the old authority, in PEM format. With it, nodes that trust only the
    /// old authority accept certificates of the new one.
    pub cross_signed: String,
    /// Time when the rotation began.
    pub since: Timestamp,
}

/// A token that allows hosts to join the cluster. Its secret part is not stored, but derived from
/// [`Security::token_key`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinToken {
    /// Number of the token. The secret part of the token is derived from it.
    pub serial: u64,
    /// The role of hosts that join with the token.
    pub role: NodeRole,
    /// Whether this is the permanent token of its role, which `rswarm swarm join-token` shows and rotates.
    pub standing: bool,
    /// Time when the token expires; absent: never.
    pub expires_at: Option<Timestamp>,
    /// Number of hosts that can still join with the token; absent: any number.
    pub uses_left: Option<u32>,
    /// Whether hosts that join with the token may set their own node labels.
    pub labels: bool,
}
