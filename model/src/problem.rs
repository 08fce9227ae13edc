//! The problems of a cluster, as `rswarm status`, the console, the metrics and the notifications show them.

use std::time::Duration;

use crate::Timestamp;

/// A condition that needs a person.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClusterProblem {
    /// The rule that has found the problem.
    pub kind: ProblemKind,
    /// The name of the object. With `kind`, it identifies the problem from its beginning to its end.
    pub subject: String,
    /// How urgent the problem is.
    pub severity: Severity,
    /// One line that names the object.
    pub summary: String,
    /// The cause; empty: the managers know none. It contains no output of a container.
    pub cause: String,
    /// The beginning, by the clock of the log.
    pub since: Timestamp,
    /// The object itself, and then the objects that suffer from the problem.
    pub affected: Vec<AffectedObject>,
    /// Number of further objects for which `affected` has no room.
    pub omitted: u32,
    /// The command that helps.
    pub command: String,
}

/// An object that suffers from a [`ClusterProblem`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AffectedObject {
    /// `node`, `manager`, `service`, `volume`, `stack`, `route`, `network`, `subnet`, `receiver`, `token` or `user`.
    pub kind: String,
    /// Name of the object.
    pub name: String,
    /// The stack to which the object belongs.
    pub stack: Option<String>,
    /// How urgent the problem is for this object. The failure of a node or a disk is critical for a service only if no other task serves.
    pub severity: Severity,
    /// The command that brings the object back while the problem lasts; empty: none.
    pub remedy: String,
}

/// A credential helper with which the leader renews stored logins.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct LoginRenewal {
    /// The registry, as `HOST[:PORT]`.
    pub registry: String,
    /// The program is `docker-credential-` with this name.
    pub helper: String,
    /// The stacks that get the login.
    pub stacks: Vec<String>,
}

/// How urgent a problem is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Severity {
    /// The problem can wait for working hours.
    #[default]
    Warning,
    /// Clients get no answer, or data is in danger.
    Critical,
}

impl Severity {
    /// The name in lower case.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

impl ClusterProblem {
    /// The problem that a manager reports in place of the list while no leader answers. It concerns every user.
    pub fn no_leader(cause: String, since: Timestamp) -> Self {
        Self {
            kind: ProblemKind::NoLeader,
            subject: "cluster".into(),
            severity: Severity::Critical,
            summary: "The cluster has no leader: tasks with stop_after stop, the others run on, and nothing replaces lost ones".into(),
            cause,
            since,
            command: "rswarm doctor".into(),
            ..Self::default()
        }
    }

    /// The problem for a user or receiver that sees only some stacks; `None` if it affects none of them. The argument of `sees` is
    /// absent for the objects outside of stacks, which only those see who see everything.
    pub fn seen_by(&self, sees: &dyn Fn(Option<&str>) -> bool) -> Option<Self> {
        if sees(None) || self.kind == ProblemKind::NoLeader {
            return Some(self.clone().with_effect());
        }
        let is_seen = |object: &&AffectedObject| sees(object.stack.as_deref());
        let affected = Vec::from_iter(self.affected.iter().filter(is_seen).cloned());
        let seen = Self {
            severity: affected.iter().map(|object| object.severity).max()?,
            affected,
            omitted: 0,
            ..self.clone()
        };
        Some(seen.with_effect())
    }

    /// Tells the failure of a node by the services that are down, and by the command that brings them back. The stored texts
    /// cannot, because users of other stacks read them.
    fn with_effect(mut self) -> Self {
        if !matches!(self.kind, ProblemKind::NodeDown | ProblemKind::DiskUnwritable) {
            return self;
        }
        let is_down =
            |object: &&AffectedObject| object.kind == "service" && object.severity == Severity::Critical;
        let down = Vec::from_iter(
            self.affected
                .iter()
                .filter(is_down)
                .map(|object| object.name.as_str()),
        );
        self.summary += &match down[..] {
            [] => (self.affected.iter())
                .find(|object| object.kind == "service" && !object.remedy.is_empty())
                .map(|object| format!(", so service {} lacks a member", object.name))
                .unwrap_or_default(),
            [one] => format!(", so service {one} does not work"),
            [one, other] => format!(", so the services {one} and {other} do not work"),
            [one, ref rest @ ..] => format!(", so {one} and {} more services do not work", rest.len()),
        };
        let helped = self.affected.iter().filter(|object| !object.remedy.is_empty());
        if let Some(object) =
            helped.min_by_key(|object| (object.severity != Severity::Critical, object.kind != "volume"))
        {
            self.command.clone_from(&object.remedy);
        }
        self
    }
}

/// Defines the kinds, each with its name and its waiting time in seconds.
macro_rules! kinds {
    ($($(#[$about:meta])* $kind:ident = $name:literal, $wait:literal;)*) => {
        /// The rule that has found a [`ClusterProblem`]. Causes come before their usual consequences.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
        pub enum ProblemKind {
            /// A kind that only a later release knows.
            #[default]
            Other,
            $($(#[$about])* $kind,)*
        }

        impl ProblemKind {
            /// All kinds that this release finds.
            pub const ALL: &[Self] = &[$(Self::$kind),*];

            /// The name in messages, files and metrics.
            pub const fn as_str(self) -> &'static str {
                match self {
                    Self::Other => "other",
                    $(Self::$kind => $name,)*
                }
            }

            /// The time for which a problem must last before receivers are told.
            pub const fn wait(self) -> Duration {
                const SECONDS: &[u64] = &[0, $($wait),*];
                Duration::from_secs(SECONDS[self as usize])
            }
        }
    };
}

kinds! {
    /// The managers have no leader, or the leader has no quorum.
    NoLeader = "no_leader", 0;
    /// The daemon of a node is silent.
    NodeDown = "node_down", 60;
    /// Containers of other nodes cannot reach those of a node.
    NodeCutOff = "node_cut_off", 60;
    /// A second host uses the identity of a node.
    NodeDuplicate = "node_duplicate", 0;
    /// A manager lacks entries of the log.
    ManagerLags = "manager_lags", 60;
    /// The clock of a node differs from that of the leader.
    ClockWrong = "clock_wrong", 300;
    /// A worker still runs the previous release, although the state is converted.
    NodeOutdated = "node_outdated", 600;
    /// A round of reboots has failed, or one of its steps has waited for long.
    RebootStalled = "reboot_stalled", 0;
    /// A disk of a node takes no writes.
    DiskUnwritable = "disk_unwritable", 0;
    /// The firewall of a node seems to drop the packets of its containers.
    FirewallBlocks = "firewall_blocks", 60;
    /// The table in which the kernel of a node tracks connections is nearly full.
    ConnectionsShort = "connections_short", 60;
    /// A network has addresses that the node of one of its tasks reaches by a route.
    SubnetOverlaps = "subnet_overlaps", 60;
    /// A disk of a node is nearly full.
    DiskShort = "disk_short", 300;
    /// A node has nearly run out of memory.
    MemoryShort = "memory_short", 60;
    /// A node serves no routes.
    ProxyDown = "proxy_down", 60;
    /// No task can use a volume.
    VolumeUnavailable = "volume_unavailable", 60;
    /// No task of a service is ready.
    ServiceDown = "service_down", 60;
    /// A service has fewer ready tasks than it wants.
    ServiceLacksTasks = "service_lacks_tasks", 600;
    /// Tasks of a service get no node.
    TasksUnplaced = "tasks_unplaced", 60;
    /// Tasks of a service end again and again.
    CrashLoop = "crash_loop", 60;
    /// The last run of a job has failed.
    JobFailed = "job_failed", 0;
    /// A run of a job is still active, and two later ones were left out.
    RunsMissed = "runs_missed", 60;
    /// A rollout has paused, was rolled back or cannot go on, because of its failures.
    RolloutFailed = "rollout_failed", 60;
    /// The newest deploy of a stack has failed, and no other problem tells it.
    DeployFailed = "deploy_failed", 60;
    /// A task is near its memory limit, or loses processes at it.
    MemoryNearLimit = "memory_near_limit", 600;
    /// A credential helper fails to renew the stored login of a registry.
    LoginNotRenewed = "login_not_renewed", 300;
    /// A new commit or image cannot be fetched or deployed.
    FollowFailed = "follow_failed", 300;
    /// A stack has expired or lost its branch, and some of its objects stay.
    StackNotRemoved = "stack_not_removed", 600;
    /// Another program of a node has a port that a service publishes.
    PortTaken = "port_taken", 60;
    /// A task listens on none of the TCP ports that its service publishes.
    PortClosed = "port_closed", 60;
    /// Many requests of a route fail.
    RouteFails = "route_fails", 300;
    /// Routes with `allow` refuse the clients of a trusted proxy that nobody has confirmed.
    ProxyUnconfirmed = "proxy_unconfirmed", 0;
    /// A certificate ends soon, or browsers refuse it.
    CertificateEnds = "certificate_ends", 600;
    /// The authority issues no certificate.
    CertificateNotIssued = "certificate_not_issued", 600;
    /// A failover has just dropped the last writes to a volume.
    WritesLost = "writes_lost", 0;
    /// A volume lacks a current standby.
    StandbyLate = "standby_late", 600;
    /// A check has found damage in a standby.
    StandbyDamaged = "standby_damaged", 60;
    /// The last backup of a volume has failed.
    BackupFailed = "backup_failed", 60;
    /// The newest backup of a volume could not be read back.
    BackupNotProven = "backup_not_proven", 60;
    /// The schedule of a volume has not given a backup for too long.
    BackupOld = "backup_old", 600;
    /// A volume is near its size.
    VolumeNearSize = "volume_near_size", 600;
    /// The pause of the snapshots of a volume is near its limit.
    PauseNearLimit = "pause_near_limit", 600;
    /// A copy of a volume may have writes that its home lacks.
    CopyDiverged = "copy_diverged", 600;
    /// A setting that should protect a volume has no effect.
    ProtectionIneffective = "protection_ineffective", 600;
    /// One node runs most members of a service, although other nodes could take some.
    MembersShareNode = "members_share_node", 600;
    /// One node runs all replicas of a service, although the cluster has other nodes for them.
    ReplicasShareNode = "replicas_share_node", 600;
    /// The replicas of a service have written to one host path on several nodes.
    PathSplit = "path_split", 600;
    /// Containers lack entries of a project's folder that a copy cannot carry.
    FolderOutdated = "folder_outdated", 60;
    /// A token that is in use expires soon, or has just expired.
    TokenExpires = "token_expires", 600;
    /// A receiver or a following has the rights of a person who no longer logs in at the provider.
    AuthorAbsent = "author_absent", 600;
    /// A receiver of notifications accepts none.
    ReceiverFails = "receiver_fails", 300;
}

impl ProblemKind {
    /// The kind with this name.
    pub fn named(name: &str) -> Self {
        let found = Self::ALL.iter().find(|kind| kind.as_str() == name);
        found.copied().unwrap_or(Self::Other)
    }
}
