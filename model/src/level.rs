//! Levels are version numbers of the format of log entries and messages. With them, old and new builds can work in one
//! cluster.

use std::fmt;

/// A version number for the format of log entries and messages. It grows by one with each release that writes something
/// that older builds cannot read.
///
/// A cluster uses the format of its current level until an operator raises the level. This is possible only when the
/// builds of all nodes know the new level. Until then, every host can go back to its earlier build.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Level(u32);

impl Level {
    /// The lowest level.
    pub const FIRST: Self = Self(1);
    /// The level of the oldest release in `tests/releases.txt`. The constants for the features up to this level are deprecated.
    pub const FIRST_RELEASE: Self = Self(4);
    /// Lowest level at which the managers know the volumes and their nodes. An older manager would lose them, and an
    /// older agent would create an empty folder for a volume that is lost.
    pub const HOMES: Self = Self(5);
    /// Lowest level at which objects belong to a stack. An older manager would lose the owner.
    pub const OWNERS: Self = Self(5);
    /// Lowest level at which services can publish one port at several addresses. An older agent would mix their clients.
    pub const PORT_ADDRESSES: Self = Self(5);
    /// Lowest level at which a service can reserve a generic resource by its name. An older manager would lose the name.
    pub const RESOURCE_NAMES: Self = Self(5);
    /// Lowest level at which tasks can be spread over any property of nodes. An older manager knows only labels.
    pub const SPREAD: Self = Self(5);
    /// Lowest level at which a cluster can choose its VXLAN port. An older agent would use the default port.
    pub const DATA_PATH_PORT: Self = Self(5);
    /// Lowest level with privileges, devices, namespaces and shares for the containers of services. An older manager would lose them.
    pub const CONTAINER_OPTIONS: Self = Self(5);
    /// Lowest level at which services can send their logs over TLS. An older agent would send no line.
    pub const LOG_TLS: Self = Self(5);
    /// Lowest level with Compose's reading of files, the history of stacks, and versions and drivers of secrets. An older
    /// manager would lose them.
    pub const PROJECTS: Self = Self(5);
    /// Lowest level with routes, certificates, weights and judges of canaries, scaling by requests, and `allow_from`. An
    /// older agent would serve no route, and would let every service in.
    pub const ROUTES: Self = Self(5);
    /// Lowest level with rules, exact paths, TCP and TLS to tasks in routes, and with a route for any host. An older agent would
    /// ignore them.
    pub const ROUTE_KEYS: Self = Self(6);
    /// Lowest level with tokens, policies and the audit log. An older manager could not read them, and an older agent would
    /// let every user into every task.
    pub const ACCESS: Self = Self(5);
    /// Lowest level with quotas. An older manager would lose them.
    pub const QUOTAS: Self = Self(6);
    /// Lowest level with names inside a stack, mapped ports and rules for slots. Older hosts would ignore them.
    pub const NAMES_AND_SLOTS: Self = Self(6);
    /// Lowest level at which stacks share hosts and named logins. An older manager would lose the logins.
    pub const SHARED_ROUTES: Self = Self(6);
    /// Lowest level at which volumes move, and have snapshots, backups and standbys. An older agent would start a task on a sealed
    /// folder.
    pub const COPIES: Self = Self(5);
    /// Lowest level at which the monitor time of a rollout can be left out. An older manager takes only 5 s for the default.
    pub const UNSET_MONITOR: Self = Self(5);
    /// Lowest level whose builds tell the clients of level 4 from those of level 5. Neither says its level.
    pub const TELLS_CLIENTS: Self = Self(6);
    /// Lowest level at which a node with a silent daemon keeps its tasks. An older manager could not read the state of such a
    /// node.
    pub const SILENT_DAEMONS: Self = Self(6);
    /// Lowest level with the PROXY protocol for routes, a default certificate and a health path. An older agent would ignore them.
    pub const BALANCERS: Self = Self(6);
    /// Lowest level at which a stored task names its spec instead of containing it. An older manager would find no spec.
    pub const SHARED_SPECS: Self = Self(6);
    /// Lowest level at which nodes report the open ports of tasks, and a route stays with its old service until the new one is ready.
    /// An older manager would lose both.
    pub const READY_ROUTES: Self = Self(6);
    /// Lowest level at which a job records the times of its schedule that have fired. An older manager would lose the record.
    pub const FIRED_TIMES: Self = Self(6);
    /// Lowest level at which a service is stopped and started. An older manager would lose both.
    pub const STOPPED: Self = Self(6);
    /// Lowest level at which the certificates and accounts of several authorities are kept. An older manager would lose them.
    pub const SPARE_CERTIFICATES: Self = Self(6);
    /// Lowest level at which a restored cluster begins a new life. An older agent would remove the backups of other lives.
    pub const LIVES: Self = Self(6);
    /// Lowest level at which the revisions of a stack keep its files and their origin. An older manager would lose them.
    pub const SOURCES: Self = Self(6);
    /// The state has the open problems, and the limit of their waiting times.
    pub const PROBLEMS: Self = Self(6);
    /// Lowest level with a floating address. An older manager would lose the setting, and an older agent would not hold the address.
    pub const FLOATING: Self = Self(6);
    /// Lowest level at which stacks follow repositories, and services their images. An older manager could not read the records.
    pub const FOLLOW: Self = Self(6);
    /// Receivers of notifications.
    pub const NOTIFY: Self = Self(6);
    /// Lowest level at which a volume has an owner, and remembers that it had a backup. An older manager would lose both.
    pub const VOLUME_OWNERS: Self = Self(6);
    /// Lowest level at which the managers have the files of a removed volume deleted. An older agent would confirm, and keep them.
    pub const REMOVALS: Self = Self(6);
    /// Lowest level at which nodes report the volumes of images to which nothing was written. An older manager would lose the report.
    pub const UNWRITTEN: Self = Self(6);
    /// Lowest level with ordinals and addresses in templates. An older node would reject the tasks.
    pub const TASK_FIELDS: Self = Self(6);
    /// Lowest level at which a volume goes back if its services do not start after a move. An older manager would lose the record.
    pub const WAY_BACK: Self = Self(6);
    /// Lowest level with the jobs of `compose run`. An older leader would keep them in the history, and a rollback would run them again.
    pub const ONE_OFFS: Self = Self(6);
    /// Lowest level at which standbys and backups are verified on request, or by a setting. An older agent would take a snapshot instead.
    pub const VERIFY: Self = Self(6);
    /// All managers renew the copied files of a service at its start.
    pub const RENEWED_COPIES: Self = Self(7);
    /// The source of a stack records with which rights it was deployed.
    pub const SOURCE_RIGHTS: Self = Self(7);
    /// A job of `compose run` can publish the ports of its stopped service.
    pub const LENT_PORTS: Self = Self(7);
    /// All nodes apply the pattern of a request for logs.
    pub const LOG_SEARCH: Self = Self(6);
    /// Lowest level at which a service records the architecture of its image.
    pub const ARCHITECTURES: Self = Self(6);
    /// Lowest level with companions, scratch folders, and the settings of containers and probes that pods have. An older agent would
    /// ignore them.
    pub const COMPANIONS: Self = Self(6);
    /// Lowest level at which each leader reads the facts of a project. An older leader would drop them.
    pub const PROJECT_FACTS: Self = Self(7);
    /// Lowest level whose clients give a Compose service no restart policy that its file lacks.
    pub const UNWRITTEN_RESTART: Self = Self(7);
    /// Lowest level at which a command gives its own grace period to the tasks that it stops. An older agent would ignore it.
    pub const STOP_TIMEOUTS: Self = Self(7);
    /// Lowest level at which a rollout can ignore the budget for stops, and knows the replicas that came with it. An older manager
    /// would lose both.
    pub const STOP_BUDGET: Self = Self(8);
    /// Lowest level at which a service reaches the names of another stack. An older agent would not resolve them.
    pub const REACH: Self = Self(7);
    /// Lowest level at which a service records that its users know the rule for unhealthy containers.
    pub const HEALTH_NOTICE: Self = Self(7);
    /// Lowest level at which a task names its companions that have not started.
    pub const UNSTARTED_COMPANIONS: Self = Self(7);
    /// Lowest level at which a task names the ports on which it listens, and a service those of `expose`. An older manager
    /// would lose them.
    pub const LISTENING: Self = Self(8);
    /// Lowest level at which a stack remembers its manifests and the values of its charts. An older manager would lose them.
    pub const RELEASES: Self = Self(7);
    /// Lowest level at which the scheduler keeps the services of tokens off managers. An older leader would place them there.
    pub const CONFINED_SERVICES: Self = Self(7);
    /// Lowest level at which a host records that it has shut down in order. An older manager would lose the record.
    pub const ORDERLY_SHUTDOWNS: Self = Self(7);
    /// Lowest level at which a backup by hand leaves the older ones to the schedule. An older agent would remove them.
    pub const BACKUPS_BY_HAND: Self = Self(7);
    /// Lowest level with receivers for Microsoft Teams. An older leader would send them a plain webhook.
    pub const TEAMS: Self = Self(7);
    /// Lowest level at which a stored problem has the commands of its affected objects.
    pub const REMEDIES: Self = Self(7);
    /// Lowest level of a build whose heartbeats have [`crate::node_facts::NodeFacts`].
    pub const NODE_FACTS: Self = Self(7);
    /// Lowest level at which a route records the version of its `ca`. An older manager would lose it.
    pub const AUTHORITY_VERSIONS: Self = Self(7);
    /// Lowest level at which a removed service answers a login until its successor does. An older manager would stop it.
    pub const KEPT_LOGINS: Self = Self(7);
    /// Lowest level at which a promotion can skip the proof of its copy. An older agent would read the copy all the same.
    pub const UNVERIFIED_PROMOTIONS: Self = Self(7);
    /// Lowest level at which a stack follows its repository in Swarm's dialect. An older leader would read the files as Compose does.
    pub const FOLLOWED_DIALECT: Self = Self(8);
    /// Lowest level at which the log shows the times without a leader. An older leader would write no pulse.
    pub const LEADER_PULSE: Self = Self(8);
    /// A node that knows this level fits its heartbeats to the leases of its tasks with `stop_after`.
    pub const FITTED_HEARTBEATS: Self = Self(8);
    /// Lowest level with the problem `members_share_node`. An older manager would lose its kind.
    pub const CROWDED_MEMBERS: Self = Self(8);
    /// Lowest level with the problem `login_not_renewed`. An older manager would lose its kind.
    pub const FAILED_RENEWALS: Self = Self(8);
    /// Lowest level with rotated tokens, and with the problems of tokens. An older leader would revoke only one secret of a token.
    pub const TOKEN_ROTATION: Self = Self(8);
    /// Lowest level at which a seal can lie outside the disk of its volume. An older agent would not read it there.
    pub const SPARE_SEALS: Self = Self(8);
    /// An update that replaces tasks takes the newest image of a name that was sent without a digest.
    pub const RENEWED_IMAGES: Self = Self(8);
    /// Lowest level at which a stack knows its separately created secrets and configs. An older manager would lose the list.
    pub const MANUAL_FILES: Self = Self(8);
    /// Lowest level at which the calls of one `docker stack deploy` are one revision. An older manager would lose their ID.
    pub const DOCKER_DEPLOYS: Self = Self(8);
    /// Lowest level at which the revisions of a stack have results. An older manager would lose them.
    pub const DEPLOY_RESULTS: Self = Self(8);
    /// Lowest level at which the leader takes the steps of a deploy with hooks. An older manager would lose them.
    pub const DEPLOY_STEPS: Self = Self(8);
    /// A node that knows this level answers probes on paths of less than 1,280 bytes, and the trials of `doctor`.
    pub const NARROW_PATHS: Self = Self(8);
    /// Lowest level at which the description of a node has the routes of its host. An older manager would lose them.
    pub const HOST_ROUTES: Self = Self(8);
    /// Lowest level at which a policy opens a metadata service. An older agent would keep it closed.
    pub const METADATA_GRANTS: Self = Self(8);
    /// A service may have more than 32 dependencies, and a container more than 15 MiB of secrets and configs.
    pub const LARGE_SERVICES: Self = Self(8);
    /// The source of a stack names the data in Docker that its user has declined.
    pub const DECLINED_DATA: Self = Self(8);
    /// Lowest level at which projects share networks, and keep ranges and earlier addresses. An older manager would ignore them.
    pub const PROJECT_NETWORKS: Self = Self(8);
    /// Lowest level at which a spec knows what its client has left out, a task takes a new placement, and a replaced config can be
    /// removed during the rollout. An older manager would lose the first.
    pub const DOCKER_MODEL: Self = Self(8);
    /// Lowest level with handovers of published ports, and of a path below another stack's route. An older agent would apply the
    /// rules of one stack to the tasks of another.
    pub const WIDER_HANDOVERS: Self = Self(8);
    /// A secret records that it has only hashes of given passwords. An older manager would lose that.
    pub const GIVEN_HASHES: Self = Self(8);
    /// A stopped service holds no port. An older leader would start it beside the service that has taken one.
    pub const FREED_PORTS: Self = Self(8);
    /// The container of a project keeps running when an update changes only its networks. An older agent would not connect it.
    pub const RECONNECTS: Self = Self(8);
    /// Lowest level at which a Compose project has a home. An older manager would lose it.
    pub const PROJECT_HOMES: Self = Self(8);
    /// Lowest level at which a service records the paths from which a node renews its copied files. An older manager would lose them.
    pub const NAMED_COPIES: Self = Self(8);
    /// Lowest level at which a service records the guards that commands have added to its routes. An older manager would lose them.
    pub const MANUAL_GUARDS: Self = Self(8);
    /// Lowest level with stacks that end with their branch, or expire. An older manager could not read their records.
    pub const TRANSIENT_STACKS: Self = Self(8);
    /// Lowest level at which tasks have user namespaces. An older agent would run them with the users of its host.
    pub const OWN_USERS: Self = Self(8);
    /// Lowest level with silences and reminders. An older manager could not read the first, and would lose the second.
    pub const SILENCES: Self = Self(8);
    /// Lowest level at which a command replaces the content of a secret or config. It needs the record of [`Self::MANUAL_FILES`].
    pub const REPLACED_FILES: Self = Self(8);
    /// Lowest level at which a spread preference may name no property of nodes. An older manager would refuse each update of its service.
    pub const UNKNOWN_SPREAD: Self = Self(8);
    /// The managers tell which completed jobs have outlived their time to live.
    pub const EXPIRED_JOBS: Self = Self(8);
    /// Lowest level at which a schedule can be suspended. An older leader would begin its runs.
    pub const SUSPENDED_JOBS: Self = Self(8);
    /// Lowest level at which a restore records the ID of its backup in the history, beside restic's.
    pub const LISTED_RESTORES: Self = Self(8);
    /// The level of the release before this one.
    pub const PREVIOUS: Self = Self(8);
    /// The highest level that this build knows. The lower ones are released, and therefore closed.
    pub const OURS: Self = Self(8);

    /// Creates a level from its number. The number 0 means that a message contained no level, and gives the lowest
    /// level.
    pub const fn new(number: u32) -> Self {
        Self(if number == 0 { 1 } else { number })
    }

    /// Number of the level, from 1.
    pub const fn number(self) -> u32 {
        self.0
    }

    /// The level that "newest" means for a cluster at this level, whose nodes know the levels `known`: the highest one that all
    /// know. If that raises nothing, it is the highest one that any node knows, so that the request is refused with the names of the others.
    #[must_use]
    pub fn newest(self, known: &[Self]) -> Self {
        let of_all = known.iter().min().filter(|level| **level > self);
        of_all.or(known.iter().max()).copied().unwrap_or(self)
    }
}

impl Default for Level {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_is_raised_with_each_level() {
        assert_eq!(
            env!("CARGO_PKG_VERSION_MINOR"),
            Level::OURS.to_string(),
            "operators tell releases apart by their version: set it to 0.LEVEL.0 in Cargo.toml"
        );
    }
}
