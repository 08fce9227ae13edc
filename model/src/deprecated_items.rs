//! Constants and methods of earlier releases. rswarm does not use them, but other programs may.

use std::collections::BTreeSet;

use crate::level::Level;
use crate::object::{Service, Task};
use crate::route_ports::PortStanding;
use crate::spec::{Route, TaskPort};

impl Level {
    /// Lowest level with encrypted networks.
    #[deprecated(note = "`Level::FIRST_RELEASE` includes this level")]
    pub const ENCRYPTED: Self = Self::new(2);
    /// Lowest level with IPv6 in networks.
    #[deprecated(note = "`Level::FIRST_RELEASE` includes this level")]
    pub const IPV6: Self = Self::new(2);
    /// Lowest level with the PROXY protocol for ports.
    #[deprecated(note = "`Level::FIRST_RELEASE` includes this level")]
    pub const PROXY: Self = Self::new(2);
    /// Lowest level with revisions, pauses, canaries and deadlines of rollouts.
    #[deprecated(note = "`Level::FIRST_RELEASE` includes this level")]
    pub const ROLLOUTS: Self = Self::new(3);
    /// Lowest level with readiness checks, network probes and hooks of containers.
    #[deprecated(note = "`Level::FIRST_RELEASE` includes this level")]
    pub const HEALTH: Self = Self::new(3);
    /// Lowest level with jobs and schedules.
    #[deprecated(note = "`Level::FIRST_RELEASE` includes this level")]
    pub const JOBS: Self = Self::new(3);
    /// Lowest level with affinities, named resources, priorities and placement strategies.
    #[deprecated(note = "`Level::FIRST_RELEASE` includes this level")]
    pub const PLACEMENT: Self = Self::new(3);
    /// Lowest level at which a task leaves its node only after its replacement runs.
    #[deprecated(note = "`Level::FIRST_RELEASE` includes this level")]
    pub const MOVES: Self = Self::new(3);
    /// Lowest level with autoscaling of services.
    #[deprecated(note = "`Level::FIRST_RELEASE` includes this level")]
    pub const AUTOSCALE: Self = Self::new(3);
    /// Lowest level with dependencies between services.
    #[deprecated(note = "`Level::FIRST_RELEASE` includes this level")]
    pub const ORDER: Self = Self::new(3);
    /// Lowest level at which nodes report the ports that programs of the host use.
    #[deprecated(note = "`Level::FIRST_RELEASE` includes this level")]
    pub const PORTS: Self = Self::new(3);
    /// Lowest level at which a service can forbid new privileges.
    #[deprecated(note = "`Level::FIRST_RELEASE` includes this level")]
    pub const PRIVILEGES: Self = Self::new(4);
    /// Lowest level with driver options of volumes.
    #[deprecated(note = "`Level::FIRST_RELEASE` includes this level")]
    pub const VOLUMES: Self = Self::new(4);
    /// Lowest level at which services can use the network of their nodes.
    #[deprecated(note = "`Level::FIRST_RELEASE` includes this level")]
    pub const HOST_NETWORK: Self = Self::new(4);
    /// Lowest level at which nodes with a nearly full disk get no new tasks.
    #[deprecated(note = "`Level::FIRST_RELEASE` includes this level")]
    pub const DISK: Self = Self::new(4);
    /// Lowest level with a disk limit for the containers of a service.
    #[deprecated(note = "`Level::FIRST_RELEASE` includes this level")]
    pub const DISK_LIMIT: Self = Self::new(4);
    /// Lowest level with a swap limit for services.
    #[deprecated(note = "`Level::FIRST_RELEASE` includes this level")]
    pub const SWAP: Self = Self::new(4);
    /// Lowest level with an owner and executable programs for file systems in memory.
    #[deprecated(note = "`Level::FIRST_RELEASE` includes this level")]
    pub const TMPFS: Self = Self::new(4);
    /// Lowest level with functions and service labels in templates.
    #[deprecated(note = "`Level::FIRST_RELEASE` includes this level")]
    pub const TEMPLATES: Self = Self::new(4);
    /// Lowest level at which a service remembers that an update changed nothing.
    #[deprecated(note = "`Level::FIRST_RELEASE` includes this level")]
    pub const REPEATED: Self = Self::new(4);
    /// Lowest level at which the cluster stores earlier unlock keys.
    #[deprecated(note = "`Level::FIRST_RELEASE` includes this level")]
    pub const FORMER_KEYS: Self = Self::new(4);
}

impl Route {
    /// Whether both routes pass on the same thing to tasks.
    #[deprecated(note = "use `may_lead_to`, which also compares the guards")]
    pub fn has_kind_of(&self, other: &Self) -> bool {
        self.redirect_to.is_empty() && other.redirect_to.is_empty() && self.reads_like(other)
    }
}

impl TaskPort {
    /// Name of the secret with the authorities that sign the certificate of the task.
    #[deprecated(note = "read `ca_secret` of the field `tls`")]
    pub fn ca_secret(&self) -> Option<&str> {
        Some(self.tls.as_ref()?.ca_secret.as_str()).filter(|name| !name.is_empty())
    }
}

impl Service {
    /// Whether a rollout or a handover is incomplete, so that routes may lead to tasks from before it.
    #[deprecated(note = "use `is_between_specs` and `open_handovers`")]
    pub fn may_serve_from_old_tasks(&self) -> bool {
        self.is_between_specs() || self.open_handovers().next().is_some()
    }

    /// Whether one of the tasks has failed the check of each of these ports.
    #[deprecated(note = "use `port_standing`")]
    pub fn fails_all_ports(&self, task: &Task, ports: &BTreeSet<TaskPort>) -> bool {
        ports
            .iter()
            .all(|port| self.port_standing(task, [port]) > PortStanding::Pending)
    }
}
