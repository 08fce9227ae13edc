//! The spec of a container: its image, process, files and limits.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use super::{Amounts, ContainerOptions, Healthcheck, Hook, Labels, Names, TmpfsMount};
use crate::{Bytes, ConfigId, NanoCpus, SecretId};

/// Default time between the stop signal and SIGKILL.
pub const STOP_GRACE_DEFAULT: Duration = Duration::from_secs(10);
/// Smallest CPU limit or reservation: 0.001 CPU.
pub const CPU_MIN: NanoCpus = NanoCpus(1_000_000);
/// Smallest memory limit: 4 MiB.
pub const MEMORY_MIN: Bytes = Bytes(4 << 20);

/// A value for addresses in [`ContainerSpec::hosts`]. It stands for the address at which the container reaches its own
/// node.
pub const HOST_GATEWAY: &str = "host-gateway";

/// Label of containers to which a client attaches at once; `rswarm run -it` sets it.
pub const ATTACHED_LABEL: &str = "rswarm.attached";

/// Label of the services and tasks that connect a container without a service to a network of the cluster. The value is the ID of the
/// container.
pub const ATTACHMENT_LABEL: &str = "rswarm.attachment";

/// The spec of a container, with or without a service.
#[derive(Debug, Clone, PartialEq, Eq, Default, model_derive::Spec)]
pub struct ContainerSpec {
    /// Image reference, as the user gave it. The manager may add the digest of the image that the name meant when the
    /// service was written.
    #[spec(visible)]
    pub image: String,
    /// Command that replaces the entrypoint of the image; empty: the entrypoint of the image is used.
    #[spec(visible, name = "entrypoint")]
    pub command: Vec<String>,
    /// Whether an empty `command` means no entrypoint at all, instead of that of the image.
    #[spec(visible)]
    pub no_entrypoint: bool,
    /// Arguments of the command. Without `command` they are passed to the entrypoint of the image.
    #[spec(visible, name = "command")]
    pub args: Vec<String>,
    /// Environment variables as `NAME=value`. If a name occurs twice, the last value wins. `NAME` alone removes a
    /// variable of the image.
    #[spec(hide = variables, name = "environment", diff = variables, merge = variables)]
    pub env: Vec<String>,
    /// Host name of the container; empty: the first 12 digits of the task id. The name may contain a template such as
    /// `{{.Node.Hostname}}`.
    #[spec(visible)]
    pub hostname: String,
    /// Working directory of the process; empty: that of the image.
    #[spec(visible, name = "working_dir")]
    pub dir: String,
    /// User of the process as `user[:group]`; empty: that of the image.
    #[spec(visible)]
    pub user: String,
    /// Additional groups of the process.
    #[spec(visible, name = "group_add", merge = words)]
    pub groups: Vec<String>,
    /// Whether the process gets a terminal.
    #[spec(visible)]
    pub tty: bool,
    /// Whether the standard input of the process stays open.
    #[spec(visible, name = "stdin_open")]
    pub open_stdin: bool,
    /// Whether the root file system of the container is read-only.
    #[spec(visible)]
    pub read_only: bool,
    /// Whether a small init program runs as process 1; absent: no.
    #[spec(visible)]
    pub init: Option<bool>,
    /// Labels of the container.
    #[spec(visible, merge = map)]
    pub labels: Labels,
    /// Volumes, folders of the node and in-memory file systems that are mounted in the container.
    #[spec(visible, name = "volumes", merge = mounts)]
    pub mounts: Vec<Mount>,
    /// Secrets that the container may read.
    #[spec(visible, merge = secrets)]
    pub secrets: Vec<SecretRef>,
    /// Configs that the container may read.
    #[spec(visible, merge = configs)]
    pub configs: Vec<ConfigRef>,
    /// Health check of the container. A task that fails the check is restarted. Absent: the check of the image.
    #[spec(visible, merge = optional)]
    pub healthcheck: Option<Healthcheck>,
    /// Readiness check of the container. A task that fails the check gets no connections, but continues to run. Absent:
    /// a healthy task is ready.
    #[spec(visible, merge = optional)]
    pub readiness: Option<Healthcheck>,
    /// Check that holds back both other checks until its first success. A container that fails it is restarted.
    #[spec(visible, merge = optional)]
    pub startup: Option<Healthcheck>,
    /// Hooks that run one after the other before the container is prepared. Each hook runs in a container of its own
    /// with the same image, network, mounts and limits. If one hook fails, the task is rejected.
    #[spec(visible)]
    pub pre_start: Vec<Hook>,
    /// Hooks that run in the container after its start and before its first health check. If one hook fails, the task
    /// fails.
    #[spec(visible)]
    pub post_start: Vec<Hook>,
    /// Hooks that run in the container before the stop signal, within the grace period. The failure of such a hook is
    /// only recorded.
    #[spec(visible)]
    pub pre_stop: Vec<Hook>,
    /// Additional lines of `/etc/hosts` as `(name, address)`. An address may be [`HOST_GATEWAY`].
    #[spec(visible, name = "extra_hosts")]
    pub hosts: Vec<(String, String)>,
    /// Name servers, search domains and resolver options of the container.
    #[spec(visible)]
    pub dns: DnsConfig,
    /// Signal that asks the process to stop, in a form that [`crate::signal::parse`] reads; empty: the signal of the
    /// image, or SIGTERM.
    #[spec(visible)]
    pub stop_signal: String,
    /// Time between the stop signal and SIGKILL; absent: [`STOP_GRACE_DEFAULT`].
    #[spec(visible, wire = stop_grace_ns, name = "stop_grace_period")]
    pub stop_grace: Option<Duration>,
    /// Linux capabilities that are added to the default set, such as `CAP_NET_ADMIN` or `ALL`.
    #[spec(visible, merge = words)]
    pub cap_add: Vec<String>,
    /// Linux capabilities that are removed from the default set.
    #[spec(visible, merge = words)]
    pub cap_drop: Vec<String>,
    /// Whether set-user-id programs and file capabilities give the process no additional privileges.
    #[spec(visible)]
    pub no_new_privileges: bool,
    /// Resource limits of the process (setrlimit(2)).
    #[spec(visible)]
    pub ulimits: Vec<Ulimit>,
    /// Kernel settings (sysctls) in the namespaces of the container.
    #[spec(visible, merge = map)]
    pub sysctls: BTreeMap<String, String>,
    /// Preference of the kernel's OOM killer for this container, from -1000 (never killed) to 1000 (killed first).
    #[spec(visible)]
    pub oom_score_adj: i32,
    /// Privileges, devices, namespaces and shares.
    #[spec(visible, name = "", merge = by_field)]
    pub options: ContainerOptions,
}

impl ContainerSpec {
    /// Time between the stop signal and SIGKILL; the default if the spec contains none.
    pub fn stop_grace_or_default(&self) -> Duration {
        self.stop_grace.unwrap_or(STOP_GRACE_DEFAULT)
    }

    /// Sets the command as Docker writes it: no word means the entrypoint of the image, and one empty word means none.
    pub fn set_command(&mut self, words: Vec<String>) {
        self.no_entrypoint = words == [""];
        self.command = if self.no_entrypoint { Vec::new() } else { words };
    }

    /// The command as [`ContainerSpec::set_command`] takes it.
    pub fn written_command(&self) -> Vec<String> {
        if self.no_entrypoint && self.command.is_empty() {
            return vec![String::new()];
        }
        self.command.clone()
    }
}

/// One mount of a container.
#[derive(Debug, Clone, PartialEq, Eq, model_derive::Spec)]
pub struct Mount {
    /// The source of the mount.
    #[spec(visible, name = "")]
    pub kind: MountKind,
    /// Absolute path in the container where the source is mounted.
    #[spec(visible, diff = in_path)]
    pub target: String,
    /// Whether the mount is read-only.
    #[spec(visible)]
    pub read_only: bool,
}

/// The source of a mount.
#[derive(Debug, Clone, PartialEq, Eq, model_derive::Spec)]
pub enum MountKind {
    /// A volume on the node of the task.
    Volume {
        /// Name of the volume; empty: an anonymous volume that is deleted with the task.
        name: String,
        /// Whether a new volume stays empty. Otherwise it gets a copy of the image's files at the target.
        no_copy: bool,
        /// Folder inside the volume that is mounted; empty: the whole volume.
        subpath: String,
        /// Volume driver; empty: `local`.
        driver: String,
        /// Options of the volume driver.
        options: BTreeMap<String, String>,
        /// Labels of a newly created volume.
        labels: Labels,
    },
    /// A file or folder of the node.
    Bind {
        /// Absolute path of the file or folder on the node.
        source: String,
        /// Mount propagation: `rprivate` (also when empty), `private`, `rshared`, `shared`, `rslave` or `slave`.
        propagation: String,
        /// Whether the container does not see other mounts below `source`.
        non_recursive: bool,
        /// Whether `source` is created if it is missing. Docker's Swarm never does this.
        create_source: bool,
    },
    /// A file system in memory.
    Tmpfs(#[spec(name = "tmpfs")] TmpfsMount),
    /// A folder that the containers of a task share. It is empty at the start of the task, and ends with it.
    Scratch {
        /// Name of the folder in the task. All mounts of one name agree in `in_memory` and `size`.
        name: String,
        /// Whether the files are in memory instead of on the disk.
        in_memory: bool,
        /// Maximum size; zero: no limit.
        size: Bytes,
        /// Folder inside it that is mounted; empty: the whole folder.
        subpath: String,
    },
}

/// The file in a container through which it reads a secret or config.
#[derive(Debug, Clone, PartialEq, Eq, model_derive::Spec)]
#[spec(own_conversion)]
pub struct FileTarget {
    /// Path of the file. A relative path is below `/run/secrets` for a secret, and below `/` for a config.
    #[spec(name = "target")]
    pub name: String,
    /// User id of the file's owner.
    pub uid: u32,
    /// Group id of the file.
    pub gid: u32,
    /// Permission bits of the file.
    #[spec(diff = octal)]
    pub mode: u32,
}

/// A secret that a container may read.
#[derive(Debug, Clone, PartialEq, Eq, model_derive::Spec)]
#[spec(own_conversion)]
pub struct SecretRef {
    /// Id of the secret. In a request, [`SecretId::NIL`] asks the manager to find the secret by `name`.
    #[spec(name = "version")]
    pub id: SecretId,
    /// Name of the secret, for messages and for finding its id.
    #[spec(diff = in_path)]
    pub name: String,
    /// The file in the container that contains the secret. It has no meaning with `variable`.
    #[spec(name = "")]
    pub target: FileTarget,
    /// Environment variable that gets the value instead of a file; empty: none. Its name alone in [`ContainerSpec::env`] marks its
    /// place among the variables. Otherwise it comes first.
    pub variable: String,
}

/// A config that a container may read.
#[derive(Debug, Clone, PartialEq, Eq, model_derive::Spec)]
#[spec(own_conversion)]
pub struct ConfigRef {
    /// Id of the config. In a request, [`ConfigId::NIL`] asks the manager to find the config by `name`.
    #[spec(name = "version")]
    pub id: ConfigId,
    /// Name of the config, for messages and for finding its id.
    #[spec(diff = in_path)]
    pub name: String,
    /// The file in the container that contains the config.
    #[spec(name = "")]
    pub target: FileTarget,
}

/// Name servers, search domains and resolver options of a container.
#[derive(Debug, Clone, PartialEq, Eq, Default, model_derive::Spec)]
pub struct DnsConfig {
    /// Name servers for names outside the cluster; empty: those of the host.
    #[spec(visible)]
    pub servers: Vec<String>,
    /// Search domains for host names.
    #[spec(visible)]
    pub search: Vec<String>,
    /// Resolver options such as `ndots:2`.
    #[spec(visible)]
    pub options: Vec<String>,
}

/// Address of the name server in each container. This name server knows the names of the cluster.
pub const NAME_SERVER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);

impl DnsConfig {
    /// Name servers that [`NAME_SERVER`] asks about names outside the cluster; none: it asks those of the host. The
    /// list never contains [`NAME_SERVER`] itself.
    pub fn upstream(&self) -> impl Iterator<Item = IpAddr> {
        (self.servers.iter())
            .filter_map(|server| server.parse().ok())
            .filter(|server| *server != IpAddr::V4(NAME_SERVER))
    }
}

/// A resource limit of a process (setrlimit(2)). The value -1 means no limit.
#[derive(Debug, Clone, PartialEq, Eq, Default, model_derive::Spec)]
pub struct Ulimit {
    /// Name of the limit without `RLIMIT_`, in lower case, such as `nofile`.
    #[spec(visible, diff = in_path)]
    pub name: String,
    /// Soft limit.
    #[spec(visible)]
    pub soft: i64,
    /// Hard limit.
    #[spec(visible)]
    pub hard: i64,
}

/// The limits and reservations of a task.
#[derive(Debug, Clone, PartialEq, Eq, Default, model_derive::Spec)]
pub struct Resources {
    /// Maximum amounts that the task may use. The kernel enforces all limits except the disk limit, which the agent
    /// checks.
    #[spec(visible, merge = by_field)]
    pub limits: Limits,
    /// Amounts that the scheduler keeps free for the task on its node.
    #[spec(visible, merge = by_field)]
    pub reservations: Reservations,
}

/// Maximum amounts that a task may use; zero: no limit.
#[derive(Debug, Clone, PartialEq, Eq, Default, model_derive::Spec)]
pub struct Limits {
    /// Maximum CPU time per second.
    #[spec(visible, wire = nano_cpus, name = "cpus")]
    pub cpu: NanoCpus,
    /// Maximum memory.
    #[spec(visible, wire = memory_bytes)]
    pub memory: Bytes,
    /// Maximum number of processes and threads.
    #[spec(visible)]
    pub pids: u64,
    /// Maximum disk space for the files and the log of a container. The agent checks the limit from time to time.
    #[spec(visible, wire = disk_bytes)]
    pub disk: Bytes,
    /// Maximum swap in addition to memory; absent: as much as the memory limit. [`Self::SWAP_MAX`]: no limit.
    #[spec(visible, wire = swap_bytes)]
    pub swap: Option<Bytes>,
}

impl Limits {
    /// The value of [`Limits::swap`] for swap without a limit.
    pub const SWAP_MAX: Bytes = Bytes(u64::MAX);
}

/// Amounts that the scheduler keeps free for a task on its node; zero: none.
#[derive(Debug, Clone, PartialEq, Eq, Default, model_derive::Spec)]
#[spec(own_conversion)]
pub struct Reservations {
    /// Reserved CPU time per second.
    #[spec(name = "cpus")]
    pub cpu: NanoCpus,
    /// Reserved memory.
    pub memory: Bytes,
    /// Number of reserved generic resources of each kind.
    pub generic: Amounts,
    /// The resources that the task must get, by name. They are part of the numbers in `generic`.
    pub named: Names,
}
