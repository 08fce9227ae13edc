//! The options of `service create` and the common options of `service update`, and the specs that result from them.

use std::time::Duration;

use deploy::grammar;
use model::spec::{
    Amounts, Autoscale, EndpointMode, FailureAction, Limits, NO_NETWORK, OnDisconnect, PlacementStrategy,
    PortSpec, Rebalance, RestartCondition, ServiceMode, ServiceSpec, TaskSpec, UpdateOrder, parse_amount,
};
use model::units::{UnitError, parse_duration};
use model::{Bytes, NanoCpus};

use crate::caller::Caller;
use crate::choice::choice;
use crate::client::Fail;
use crate::command::check_flags::CheckArgs;
use crate::command::container_options::{OptionFlags, ShareFlags};
use crate::command::given::set;
use crate::command::image_words::ImageWords;
use crate::command::job::JobArgs;
use crate::command::network::pairs;
use crate::command::service_access::AccessArgs;
use crate::progress::Wait;
use crate::render;

/// Text below the help of a command that explains the formats of values.
pub(crate) const FORMATS: &str = "\
DURATION is one or more numbers with a unit (ns, us, ms, s, m, h), such as 500ms or 1m30s. \
BYTES is a number with an optional unit (b, k, m, g, t), such as 512m.";

/// The ports of one `--publish` option, which can have a range.
pub(super) type Ports = Vec<PortSpec>;
/// Absent if a rollout watches its tasks in the default way.
type MonitorTime = Option<Duration>;
/// Absent if the number of replicas is fixed.
type AutoscaleRule = Option<Autoscale>;
/// Absent if each task gets the same share of the traffic.
type CanaryWeight = Option<u32>;

const MODE: &[(&str, ServiceMode)] = &[
    ("replicated", ServiceMode::Replicated { replicas: 1 }),
    ("global", ServiceMode::Global),
    (
        "replicated-job",
        ServiceMode::ReplicatedJob {
            completions: 1,
            max_concurrent: 0,
        },
    ),
    ("global-job", ServiceMode::GlobalJob),
];
const RESTART: &[(&str, RestartCondition)] = &[
    ("any", RestartCondition::Any),
    ("on-failure", RestartCondition::OnFailure),
    ("none", RestartCondition::None),
];
const UPDATE_FAILURE: &[(&str, FailureAction)] = &[
    ("pause", FailureAction::Pause),
    ("continue", FailureAction::Continue),
    ("rollback", FailureAction::Rollback),
];
/// A rollback cannot be rolled back, so it lacks that action.
const ROLLBACK_FAILURE: &[(&str, FailureAction)] = &[
    ("pause", FailureAction::Pause),
    ("continue", FailureAction::Continue),
];
const ORDER: &[(&str, UpdateOrder)] = &[
    ("stop-first", UpdateOrder::StopFirst),
    ("start-first", UpdateOrder::StartFirst),
];
const JUDGE: &[(&str, bool)] = &[("manual", false), ("auto", true)];
const ENDPOINT: &[(&str, EndpointMode)] = &[("vip", EndpointMode::Vip), ("dnsrr", EndpointMode::DnsRr)];
const STRATEGY: &[(&str, PlacementStrategy)] = &[
    ("spread", PlacementStrategy::Spread),
    ("binpack", PlacementStrategy::Binpack),
];
pub(crate) const USERNS: &[(&str, bool)] = &[("auto", true), ("host", false)];
const REBALANCE: &[(&str, Rebalance)] = &[
    ("auto", Rebalance::Auto),
    ("never", Rebalance::Never),
    ("on-join", Rebalance::OnJoin),
];

// Options of both `service create` and `service update`. They have Docker's names and meaning where Docker has them.
#[derive(clap::Args, Default)]
pub(crate) struct SpecArgs {
    /// Number of tasks; of a replicated job, number of tasks that must complete [default: 1]
    #[arg(long, value_name = "NUMBER")]
    replicas: Option<u32>,
    #[command(flatten)]
    job: JobArgs,
    /// Replace the entrypoint of the image; quote words that contain spaces. '""' removes it, and an empty text restores it
    #[arg(long, value_name = "COMMAND")]
    entrypoint: Option<String>,
    /// Working directory inside the container [default: that of the image]
    #[arg(long, short = 'w', value_name = "PATH")]
    workdir: Option<String>,
    /// User and optional group of the container's process, by name or ID [default: those of the image]
    #[arg(long, short = 'u', value_name = "USER[:GROUP]")]
    user: Option<String>,
    /// Give each task a user namespace, whose root is no root of the node (auto), or the users of the node (host) [default: host]
    #[arg(long, value_name = "MODE", value_parser = choice(USERNS), hide_possible_values = true)]
    userns: Option<bool>,
    /// Preference of the kernel's OOM killer, from -1000 to 1000: when the node runs out of memory, processes with a high value
    /// are killed first [default: 0]
    #[arg(long, value_name = "NUMBER", allow_negative_numbers = true)]
    oom_score_adj: Option<i32>,
    /// Container hostname; templates such as {{.Node.Hostname}} are filled in [default: first 12 characters of the container ID]
    #[arg(long, value_name = "HOSTNAME")]
    hostname: Option<String>,
    /// Mount the container's root file system as read-only
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    read_only: Option<bool>,
    /// Allocate a pseudo-TTY
    #[arg(long, short = 't', num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    tty: Option<bool>,
    /// Run a small init process in each container, which forwards signals and reaps processes
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    init: Option<bool>,
    /// Signal that stops the container, such as SIGINT [default: that of the image, or else SIGTERM]
    #[arg(long, value_name = "SIGNAL")]
    stop_signal: Option<String>,
    /// Time between the stop signal and the kill of a container [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    stop_grace_period: Option<Duration>,
    /// Limit the CPUs of each container, such as 0.5 [default: no limit]
    #[arg(long, value_name = "CPUS")]
    limit_cpu: Option<NanoCpus>,
    /// Limit the memory of each container, such as 512m [default: no limit]
    #[arg(long, value_name = "BYTES")]
    limit_memory: Option<Bytes>,
    /// Limit the swap space that each container can use in addition to --limit-memory, which must be set; 0: no swap, -1: no limit
    /// [default: as much as --limit-memory]
    #[arg(long, value_name = "BYTES", allow_hyphen_values = true, value_parser = swap)]
    memory_swap: Option<Bytes>,
    /// Limit the number of processes and threads of each container; 0: no limit [default: 0]
    #[arg(long, value_name = "NUMBER")]
    limit_pids: Option<u64>,
    /// Limit the disk space for each container's own files and log, such as 2g; volumes do not count; 0: no limit [default: 0]. A
    /// container above the limit is stopped, and its restart policy applies
    #[arg(long, value_name = "BYTES")]
    limit_disk: Option<Bytes>,
    /// Reserve CPUs of the node for each task, such as 0.5 [default: 0]
    #[arg(long, value_name = "CPUS")]
    reserve_cpu: Option<NanoCpus>,
    /// Reserve memory of the node for each task, such as 256m [default: 0]
    #[arg(long, value_name = "BYTES")]
    reserve_memory: Option<Bytes>,
    /// Maximum number of tasks per node; 0: no limit [default: 0]
    #[arg(long, value_name = "NUMBER")]
    replicas_max_per_node: Option<u32>,
    /// Restart tasks that end: any (always), on-failure, or none (never) [default: any; for jobs on-failure]
    #[arg(long, value_name = "CONDITION", value_parser = choice(RESTART), hide_possible_values = true)]
    restart_condition: Option<RestartCondition>,
    /// Delay between restart attempts [default: 5s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    restart_delay: Option<Duration>,
    /// Maximum number of restarts of each replica within --restart-window; 0: no limit [default: 0]
    #[arg(long, value_name = "NUMBER")]
    restart_max_attempts: Option<u64>,
    /// Time window in which restart attempts are counted; 0: all attempts count [default: 0]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    restart_window: Option<Duration>,
    /// Double the delay with each restart in a row, from --restart-delay up to this maximum; 0: do not increase it [default: 0]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    restart_max_delay: Option<Duration>,
    /// Running time after which a task counts as stable: the delay before its next restart, which grows up to --restart-max-delay, is
    /// --restart-delay again [default: 1m]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    restart_reset_after: Option<Duration>,
    /// Action of a node that loses all managers: keep its tasks running (keep), or stop them after a time (stop-after=DURATION), so
    /// that a replacement never runs at the same time [default: keep]. With stop-after, a drain also stops each task before its
    /// replacement starts, unless --update-order is start-first
    #[arg(long, value_name = "ACTION", value_parser = grammar::parse_on_disconnect)]
    on_disconnect: Option<OnDisconnect>,
    /// Maximum number of tasks that are updated simultaneously; 0: all [default: 1]
    #[arg(long, value_name = "NUMBER")]
    update_parallelism: Option<u32>,
    /// Delay between updates of tasks [default: 0]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    update_delay: Option<Duration>,
    /// Time to monitor each updated task for failure before the next tasks are updated. Without this option, or with the word `default`, each task is monitored for 5s,
    /// but only the first group of tasks makes the others wait
    #[arg(long, value_name = "DURATION", value_parser = parse_monitor)]
    update_monitor: Option<MonitorTime>,
    /// Action when an update fails: pause, continue or rollback [default: pause]
    #[arg(long, value_name = "ACTION", value_parser = choice(UPDATE_FAILURE), hide_possible_values = true)]
    update_failure_action: Option<FailureAction>,
    /// Share of tasks that may fail during an update, from 0 to 1 [default: 0]
    #[arg(long, value_name = "RATIO")]
    update_max_failure_ratio: Option<f64>,
    /// Order in which a task is updated: stop-first (stop the old task, then start the new one) or start-first [default: stop-first;
    /// start-first for the only replica of a service with a route or, outside Compose projects, a TCP port that all nodes publish, if two
    /// of its tasks can run side by side]
    #[arg(long, value_name = "ORDER", value_parser = choice(ORDER), hide_possible_values = true)]
    update_order: Option<UpdateOrder>,
    /// Update only this number of tasks, then wait for `rswarm service promote` or `rswarm service abort`; 0: update all [default: 0]
    #[arg(long, value_name = "NUMBER")]
    update_canary: Option<u32>,
    /// Share of the requests and connections that the canary tasks get together, such as 10%; none: each task gets the same [default: none]
    #[arg(long, value_name = "PERCENT", value_parser = grammar::parse_canary_weight)]
    update_canary_weight: Option<CanaryWeight>,
    /// Who promotes or aborts canary tasks: auto (the cluster, by the errors and the latency of their routes) or manual [default: manual]
    #[arg(long, value_name = "JUDGE", value_parser = choice(JUDGE), hide_possible_values = true)]
    update_canary_judge: Option<bool>,
    /// Time within which an updated task must run, or else it counts as failed; 0: no limit [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    update_deadline: Option<Duration>,
    /// Maximum number of tasks that are rolled back simultaneously; 0: all [default: 1]
    #[arg(long, value_name = "NUMBER")]
    rollback_parallelism: Option<u32>,
    /// Delay between rollbacks of tasks [default: 0]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    rollback_delay: Option<Duration>,
    /// Time to monitor each rolled back task for failure before the next tasks are rolled back. Without this option, or with the word
    /// `default`, each task is monitored for 5s, but only the first group of tasks makes the others wait
    #[arg(long, value_name = "DURATION", value_parser = parse_monitor)]
    rollback_monitor: Option<MonitorTime>,
    /// Action when a rollback fails: pause or continue [default: pause]
    #[arg(long, value_name = "ACTION", value_parser = choice(ROLLBACK_FAILURE), hide_possible_values = true)]
    rollback_failure_action: Option<FailureAction>,
    /// Share of tasks that may fail during a rollback, from 0 to 1 [default: 0]
    #[arg(long, value_name = "RATIO")]
    rollback_max_failure_ratio: Option<f64>,
    /// Order in which a task is rolled back: stop-first or start-first [default: the order of updates]
    #[arg(long, value_name = "ORDER", value_parser = choice(ORDER), hide_possible_values = true)]
    rollback_order: Option<UpdateOrder>,
    /// Time within which a rolled back task must run, or else it counts as failed; 0: no limit [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    rollback_deadline: Option<Duration>,
    /// Let the cluster choose the number of replicas by a rule such as min=2,max=8,cpu=60,memory=80,scale_down_after=5m; none: turn
    /// this off. cpu and memory are the average usage to aim for, in percent of what each task reserves (or else of its limit, or of
    /// one CPU). requests=NUMBER is the number of requests in flight to aim for, for each task of a service with routes. With min=0,
    /// such a service sleeps after idle_after=DURATION without a request, and the next request wakes it
    #[arg(long, value_name = "RULE", value_parser = grammar::parse_autoscale)]
    autoscale: Option<AutoscaleRule>,
    #[command(flatten)]
    checks: CheckArgs,
    /// Addresses that the service's name resolves to: vip (one virtual IP) or dnsrr (the IPs of all tasks) [default: vip]
    #[arg(long, value_name = "MODE", value_parser = choice(ENDPOINT), hide_possible_values = true)]
    endpoint_mode: Option<EndpointMode>,
    #[command(flatten)]
    options: OptionFlags,
    #[command(flatten)]
    shares: ShareFlags,
    /// Add a placement preference: spread=node.labels.NAME spreads tasks evenly over the values of a node label (repeatable)
    #[arg(long, value_name = "spread=LABEL")]
    placement_pref: Vec<String>,
    /// Strategy to choose among suitable nodes: spread (the node with the fewest tasks) or binpack (the fullest node) [default: spread]
    #[arg(long, value_name = "STRATEGY", value_parser = choice(STRATEGY), hide_possible_values = true)]
    strategy: Option<PlacementStrategy>,
    /// Move running tasks to a node that joins, returns or becomes active again: one if all share a node (auto), as many as give an even
    /// spread (on-join), or none (never) [default: auto]
    #[arg(long, value_name = "WHEN", value_parser = choice(REBALANCE), hide_possible_values = true)]
    rebalance: Option<Rebalance>,
    /// Priority of the tasks, from 0 to 100: where no node has room, tasks with a lower priority are stopped [default: 0]
    #[arg(long, value_name = "NUMBER")]
    priority: Option<u32>,
    /// Ask the registry at this interval, and update the service when the tag of its image has a new digest; 0s: never [default: 0s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    follow_image: Option<Duration>,
    /// Logging driver of the containers: json-file or local (the node keeps the logs, see `rswarm service logs`), none, or journald,
    /// syslog, gelf or fluentd (the node keeps the logs, and also sends them) [default: json-file]
    #[arg(long, value_name = "DRIVER")]
    log_driver: Option<String>,
    /// Option of the logging driver, such as max-size=BYTES of a log file [default: 16m], max-file=NUMBER of log files [default: 4] or
    /// syslog-address=ADDRESS (repeatable)
    #[arg(long, value_name = "OPTION=VALUE")]
    log_opt: Vec<String>,
    /// Do not pin the image to the digest that its tag has now; each node resolves the tag itself
    #[arg(long)]
    pub(super) no_resolve_image: bool,
    /// Store your login for the image's registry in the cluster, so that its nodes can pull the image
    #[arg(long)]
    pub(super) with_registry_auth: bool,
    #[command(flatten)]
    pub(super) wait: Wait,
}

// Create a new service
#[derive(clap::Args)]
#[command(after_help = FORMATS, next_display_order = None)]
pub(crate) struct CreateArgs {
    /// Service name [default: svc- and a number]
    #[arg(long, default_value = "", hide_default_value = true, value_name = "NAME")]
    name: String,
    /// Service mode: replicated, global (one task on each node), replicated-job or global-job (tasks that run until they complete)
    #[arg(long, default_value = "replicated", value_name = "MODE", value_parser = choice(MODE), hide_possible_values = true)]
    mode: ServiceMode,
    /// Set an environment variable; without =VALUE, it is copied from your environment (repeatable)
    #[arg(long, short, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// Read environment variables from a file with one NAME=VALUE on each line (repeatable)
    #[arg(long, value_name = "FILE")]
    env_file: Vec<String>,
    /// Add a label to the service (repeatable)
    #[arg(long, short, value_name = "KEY=VALUE")]
    label: Vec<String>,
    /// Add a label to the containers (repeatable)
    #[arg(long, value_name = "KEY=VALUE")]
    container_label: Vec<String>,
    /// Publish a port of the tasks (repeatable). Without PUBLISHED, the cluster chooses a port from 30000 to 32767. The long form is
    /// published=PORT,target=PORT with the optional fields protocol=tcp|udp|sctp, mode=ingress|host (all nodes, or only those with a
    /// task), host_ip=IP, name=NAME and proxy_protocol=v2 (tasks receive the client's address in a PROXY protocol header)
    #[arg(long, short, value_name = "[[HOST_IP:]PUBLISHED:]TARGET[/PROTOCOL]", value_parser = grammar::parse_ports)]
    publish: Vec<Ports>,
    #[command(flatten)]
    access: AccessArgs,
    /// Attach a volume, a folder of the node or a memory file system to the containers (repeatable): type=volume|bind|tmpfs [default:
    /// volume], source=NAME|PATH, target=PATH, readonly, and options such as volume-driver=NAME, volume-standby.copies=1 or
    /// tmpfs-size=BYTES
    #[arg(long, value_name = "type=TYPE,source=SOURCE,target=PATH")]
    mount: Vec<String>,
    /// Attach the service to a network (repeatable); host: use the network of the node; none: only loopback. The long form is name=NETWORK with the
    /// optional fields alias=NAME (a further DNS name), ip=IP and ip6=IP (the virtual IPs of the service)
    #[arg(long, value_name = "NETWORK")]
    network: Vec<String>,
    /// Add a placement constraint, such as node.labels.zone==a or node.role!=manager (repeatable)
    #[arg(long, value_name = "CONSTRAINT")]
    constraint: Vec<String>,
    /// Place tasks only on nodes with a task of another service (service==NAME), or without one (service!=NAME) (repeatable)
    #[arg(long, value_name = "service==NAME")]
    affinity: Vec<String>,
    /// Reserve generic resources of the node for each task, such as gpu=1 (repeatable)
    #[arg(long, value_name = "KIND=NUMBER")]
    generic_resource: Vec<String>,
    /// Give the containers a secret as a file in /run/secrets (repeatable). The long form is source=SECRET with the optional fields
    /// target=FILE, uid=ID, gid=ID and mode=0444. source=SECRET,variable=NAME sets an environment variable instead
    #[arg(long, value_name = "SECRET")]
    secret: Vec<String>,
    /// Give the containers a config as a file /CONFIG (repeatable). The long form is source=CONFIG with the optional fields
    /// target=PATH, uid=ID, gid=ID and mode=0444
    #[arg(long, value_name = "CONFIG")]
    config: Vec<String>,
    /// Add a hostname to /etc/hosts of the containers (repeatable); the address host-gateway stands for the node
    #[arg(long, value_name = "HOST:IP")]
    host: Vec<String>,
    /// Set a DNS server for names outside the cluster (repeatable) [default: those of the node]
    #[arg(long, value_name = "IP")]
    dns: Vec<String>,
    /// Set a DNS search domain (repeatable)
    #[arg(long, value_name = "DOMAIN")]
    dns_search: Vec<String>,
    /// Set a DNS option, such as ndots:2 (repeatable)
    #[arg(long, value_name = "OPTION")]
    dns_option: Vec<String>,
    /// Set a resource limit of the container's processes, such as nofile=1024:2048; -1: unlimited (repeatable)
    #[arg(long, value_name = "NAME=SOFT[:HARD]")]
    ulimit: Vec<String>,
    /// Set a kernel parameter of the container, such as net.core.somaxconn=1024 (repeatable)
    #[arg(long, value_name = "NAME=VALUE")]
    sysctl: Vec<String>,
    /// Add a supplementary group to the container's process, by name or ID (repeatable)
    #[arg(long, value_name = "GROUP")]
    group: Vec<String>,
    /// Start tasks only after another service has started, is healthy or has completed [default: started]; optional: ignore the
    /// dependency while that service does not exist; restart: replace the tasks after those of that service (repeatable)
    #[arg(long, value_name = "SERVICE[=started|healthy|completed][,optional][,restart]")]
    depends_on: Vec<String>,
    #[command(flatten)]
    pub(super) spec: SpecArgs,
    #[command(flatten)]
    program: ImageWords,
}

/// Parses the size of the swap space; -1 means unlimited.
fn swap(text: &str) -> Result<Bytes, UnitError> {
    match text {
        "-1" => Ok(Limits::SWAP_MAX),
        text => text.parse(),
    }
}

/// Parses generic resources, such as `gpu=1`.
pub(super) fn amounts(texts: &[String]) -> Result<Amounts, Fail> {
    let mut all = Amounts::new();
    for text in texts {
        let (kind, count) = parse_amount(text).map_err(Fail::new)?;
        if all.insert(kind.clone(), count).is_some() {
            return Err(Fail::new(format!("generic resource {kind} is asked for twice")));
        }
    }
    Ok(all)
}

impl SpecArgs {
    /// Applies the given options to a spec. Everything else in the spec stays unchanged.
    pub(super) fn apply(&self, s: &mut ServiceSpec) -> Result<(), Fail> {
        let words = |t: &str| shlex::split(t).ok_or_else(|| Fail::new(format!("{t}: a quote is not closed")));
        self.job.apply(self.replicas, s)?;
        let c = &mut s.task.container;
        if let Some(text) = &self.entrypoint {
            c.set_command(words(text)?);
        }
        set(&self.workdir, &mut c.dir);
        set(&self.user, &mut c.user);
        set(&self.oom_score_adj, &mut c.oom_score_adj);
        set(&self.hostname, &mut c.hostname);
        set(&self.stop_signal, &mut c.stop_signal);
        set(&self.read_only, &mut c.read_only);
        set(&self.tty, &mut c.tty);
        c.init = self.init.or(c.init);
        c.stop_grace = self.stop_grace_period.or(c.stop_grace);
        self.shares.apply(&mut c.options);
        self.options.apply(c, &Caller::this())?;
        self.checks.apply(c);
        let r = &mut s.task.resources;
        set(&self.limit_cpu, &mut r.limits.cpu);
        set(&self.limit_memory, &mut r.limits.memory);
        r.limits.swap = self.memory_swap.or(r.limits.swap);
        set(&self.limit_pids, &mut r.limits.pids);
        set(&self.limit_disk, &mut r.limits.disk);
        set(&self.reserve_cpu, &mut r.reservations.cpu);
        set(&self.reserve_memory, &mut r.reservations.memory);
        set(
            &self.replicas_max_per_node,
            &mut s.task.placement.max_replicas_per_node,
        );
        s.task
            .placement
            .spread
            .extend(parse_all(&self.placement_pref, preference)?);
        set(&self.strategy, &mut s.task.placement.strategy);
        set(&self.rebalance, &mut s.rebalance);
        set(&self.priority, &mut s.task.priority);
        set(&self.userns, &mut s.task.own_users);
        if let Some(interval) = self.follow_image {
            model::object::set_follow_image(&mut s.labels, interval);
        }
        set(&self.log_driver, &mut s.task.log.name);
        s.task.log.options.extend(pairs(&self.log_opt));
        if self.log_driver.is_some() || !self.log_opt.is_empty() {
            s.task.log.warning().iter().for_each(|text| render::warn(text));
        }
        let restart = &mut s.task.restart;
        set(&self.restart_condition, &mut restart.condition);
        set(&self.restart_delay, &mut restart.delay);
        set(&self.restart_window, &mut restart.window);
        set(&self.restart_max_delay, &mut restart.max_delay);
        set(&self.restart_reset_after, &mut restart.reset_after);
        set(&self.restart_max_attempts, &mut restart.max_attempts);
        set(&self.on_disconnect, &mut s.task.on_disconnect);
        self.rollout(s);
        set(&self.autoscale, &mut s.autoscale);
        set(&self.endpoint_mode, &mut s.endpoint.mode);
        Ok(())
    }

    fn rollout(&self, s: &mut ServiceSpec) {
        let update = &mut s.update;
        set(&self.update_parallelism, &mut update.parallelism);
        set(&self.update_delay, &mut update.delay);
        set(&self.update_monitor, &mut update.monitor);
        set(&self.update_failure_action, &mut update.failure_action);
        set(&self.update_max_failure_ratio, &mut update.max_failure_ratio);
        set(&self.update_order, &mut update.order);
        if let Some(order) = self.update_order {
            update.is_stop_first_explicit = order == UpdateOrder::StopFirst;
        }
        set(&self.update_canary, &mut update.canary);
        set(&self.update_canary_weight, &mut update.canary_weight);
        set(&self.update_canary_judge, &mut update.judges_canaries);
        set(&self.update_deadline, &mut update.progress_deadline);
        let rollback = &mut s.rollback;
        set(&self.rollback_parallelism, &mut rollback.parallelism);
        set(&self.rollback_delay, &mut rollback.delay);
        set(&self.rollback_monitor, &mut rollback.monitor);
        set(&self.rollback_failure_action, &mut rollback.failure_action);
        set(&self.rollback_max_failure_ratio, &mut rollback.max_failure_ratio);
        set(&self.rollback_order, &mut rollback.order);
        if let Some(order) = self.rollback_order {
            rollback.is_stop_first_explicit = order == UpdateOrder::StopFirst;
        }
        set(&self.rollback_deadline, &mut rollback.progress_deadline);
    }
}

fn parse_monitor(text: &str) -> Result<MonitorTime, UnitError> {
    (text != "default").then(|| parse_duration(text)).transpose()
}

/// Parses all values of a repeatable option.
pub(super) fn parse_all<T, E: Into<String>>(
    texts: &[String],
    parse: impl Fn(&str) -> Result<T, E>,
) -> Result<Vec<T>, Fail> {
    texts.iter().map(|t| parse(t).map_err(Fail::new)).collect()
}

/// Attaches a task to networks. The network `none` is a separate field, not an entry of the list.
pub(super) fn add_networks(task: &mut TaskSpec, texts: &[String]) -> Result<(), Fail> {
    for network in parse_all(texts, grammar::parse_network)? {
        if network.name == NO_NETWORK {
            task.no_network = true;
        } else {
            task.networks.push(network);
        }
    }
    Ok(())
}

/// Parses a placement preference `spread=LABEL` and returns the label.
pub(super) fn preference(text: &str) -> Result<String, String> {
    let label = text.strip_prefix("spread=");
    label
        .map(str::to_owned)
        .ok_or_else(|| format!("{text}: write spread=node.labels.NAME"))
}

/// Returns the spec for the options of `service create`.
pub(super) fn from_create(args: &CreateArgs) -> Result<ServiceSpec, Fail> {
    let mut s = ServiceSpec {
        name: args.name.clone(),
        labels: pairs(&args.label),
        ..ServiceSpec::default()
    };
    if s.name.is_empty() {
        s.name = format!(
            "svc-{:x}",
            std::time::SystemTime::now()
                .duration_since(std::time::UNIX_EPOCH)
                .unwrap_or_default()
                .as_millis()
        );
    }
    s.mode.clone_from(&args.mode);
    if s.mode.is_job() {
        // With the usual condition `any`, a job would run again after its successful end.
        s.task.restart.condition = RestartCondition::OnFailure;
    }
    let c = &mut s.task.container;
    args.program.image().clone_into(&mut c.image);
    args.program.args().clone_into(&mut c.args);
    c.env = Caller::this().env(&args.env_file, &args.env)?;
    c.labels = pairs(&args.container_label);
    c.mounts = parse_all(&args.mount, grammar::parse_mount)?;
    c.secrets = parse_all(&args.secret, grammar::parse_secret)?;
    c.configs = parse_all(&args.config, grammar::parse_config)?;
    c.ulimits = parse_all(&args.ulimit, grammar::parse_ulimit)?;
    c.sysctls = pairs(&args.sysctl);
    c.groups.clone_from(&args.group);
    c.dns.servers.clone_from(&args.dns);
    c.dns.search.clone_from(&args.dns_search);
    c.dns.options.clone_from(&args.dns_option);
    c.hosts = parse_all(&args.host, grammar::parse_host)?;
    add_networks(&mut s.task, &args.network)?;
    s.task.placement.constraints.clone_from(&args.constraint);
    s.task.placement.affinity.clone_from(&args.affinity);
    s.task.resources.reservations.generic = amounts(&args.generic_resource)?;
    s.task.depends_on = parse_all(&args.depends_on, deploy::parse_dependency)?;
    s.endpoint.ports = args.publish.concat();
    args.access.apply(&mut s);
    args.spec.apply(&mut s)?;
    Ok(s)
}
