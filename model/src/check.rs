//! The rules for specs that need no state of the cluster. The manager refuses a spec for its first problem; the crate `deploy`
//! shows all problems with their places in a file.

mod companion;
mod container;
mod endpoint;
mod file;
mod health;
mod job;
mod names_and_slots;
mod network;
mod own_users;
mod placement;
mod route;
mod route_claims;
mod route_logins;
mod route_map;
#[cfg(test)]
mod route_tests;
mod service;
mod stack;
mod volume;

use std::time::Duration;

use crate::fields::{EncodedSize, SPEC_BYTES_MAX};
use crate::spec::{COMPANIONS_MAX, ContainerSpec, Labels, Resources, TaskSpec, check_name};

pub use endpoint::{
    KnownNetwork, assignable, can_be_given, endpoint, fixed_addresses, is_of_node, is_on_host, ports_clash,
};
pub use file::file;
pub use network::{added_subnets, network, overlap, predefined_network};
pub use route::{cannot_answer, host as route_host, routes};
pub use route_claims::RouteClaims;
pub use route_map::RouteMap;
pub use service::{changed_service, reserved_label, service};
pub use stack::{StackObject, stack};

/// Maximum size of one argument or `NAME=VALUE` with its final NUL, in bytes (`MAX_ARG_STRLEN` in execve(2)).
pub const WORD_MAX: usize = 128 << 10;

/// Maximum number of problems that one check returns.
pub const PROBLEMS_MAX: usize = 100;
/// Maximum number of labels of one object.
const LABELS_MAX: usize = 1_000;
/// Maximum size of one label with its name, in bytes.
const LABEL_MAX: usize = 16 << 10;
/// Longest duration that any setting accepts: a year.
const DURATION_MAX: Duration = Duration::from_secs(365 * 86_400);

/// The part of a spec that has a problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "each variant has the name of a field of a spec")]
pub enum SpecPart {
    // Of all objects.
    Name,
    Labels,
    // Of a service.
    Replicas,
    Autoscale,
    Rebalance,
    Schedule,
    Update,
    Rollback,
    OnDisconnect,
    Restart,
    Constraints,
    Affinity,
    Spread,
    Priority,
    Dependencies,
    Ports,
    Routes,
    Logins,
    AllowFrom,
    Namespace,
    Names,
    Reach,
    AllowStacks,
    Slots,
    Networks,
    Log,
    Limits,
    Reservations,
    Companions,
    MainContainer,
    // Of a container.
    ContainerLabels,
    Image,
    Command,
    Environment,
    Hostname,
    WorkingDir,
    OomScore,
    StopSignal,
    StopGrace,
    DnsServers,
    DnsSearch,
    DnsOptions,
    Hosts,
    Sysctls,
    ContainerOptions,
    Healthcheck,
    Readiness,
    Startup,
    PreStart,
    PostStart,
    PreStop,
    Mounts,
    Secrets,
    Configs,
    // Of a network, secret or config.
    Driver,
    DriverOptions,
    Subnets,
    Data,
}

/// A broken rule in a spec. It is displayed with the name of its object.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{subject}{message}")]
pub struct SpecProblem {
    /// The part of the spec.
    pub part: SpecPart,
    /// Name of the companion that has the part; empty: the object itself has it.
    pub companion: String,
    /// The entry, if the part is a list or a map: its text, its key or its target. Empty: the whole part.
    pub entry: String,
    /// The problem, and what to do.
    pub message: String,
    /// The words that name the object, unless the message names it.
    subject: String,
}

/// Collects the problems of one object.
struct Problems<'a> {
    kind: &'static str,
    name: &'a str,
    all: Vec<SpecProblem>,
}

impl<'a> Problems<'a> {
    fn of(kind: &'static str, name: &'a str) -> Self {
        let all = Vec::new();
        Self { kind, name, all }
    }

    fn add(&mut self, part: SpecPart, message: impl Into<String>) {
        self.add_entry(part, "", message);
    }

    fn add_entry(&mut self, part: SpecPart, entry: impl ToString, message: impl Into<String>) {
        self.push(SpecProblem {
            part,
            companion: String::new(),
            entry: entry.to_string(),
            message: message.into(),
            subject: format!("{} {}: ", self.kind, self.name),
        });
    }

    /// Adds a message that names the object itself.
    fn add_sentence(&mut self, part: SpecPart, message: String) {
        self.push(SpecProblem {
            part,
            companion: String::new(),
            entry: String::new(),
            message,
            subject: String::new(),
        });
    }

    /// Adds the error of a rule, if it has one.
    fn note(&mut self, part: SpecPart, result: Result<(), impl Into<String>>) {
        if let Err(message) = result {
            self.add(part, message);
        }
    }

    fn note_entry(&mut self, part: SpecPart, entry: &str, result: Result<(), impl Into<String>>) {
        if let Err(message) = result {
            self.add_entry(part, entry, message);
        }
    }

    /// Applies a rule to each container of a task, with its resources.
    fn of_containers<'t>(
        &mut self,
        task: &'t TaskSpec,
        rule: &mut dyn FnMut(&'t ContainerSpec, &Resources, &mut Self),
    ) {
        rule(&task.container, &task.resources, self);
        for other in task.companions.iter().take(COMPANIONS_MAX) {
            self.of_companion(&other.name, &mut |out| {
                rule(&other.container, &other.resources, out)
            });
        }
    }

    /// Names a companion in the problems that a rule finds.
    fn of_companion(&mut self, name: &str, rule: &mut dyn FnMut(&mut Self)) {
        let known = self.all.len();
        rule(self);
        for problem in &mut self.all[known..] {
            name.clone_into(&mut problem.companion);
            problem.subject = format!("{}container {name:.80}: ", problem.subject);
        }
    }

    fn push(&mut self, problem: SpecProblem) {
        if self.all.len() < PROBLEMS_MAX {
            self.all.push(problem);
        }
    }

    /// Bounds the sum of all fields, also of those without a limit of their own.
    fn check_size(&mut self, spec: &impl EncodedSize) {
        self.check_size_within(spec, SPEC_BYTES_MAX);
    }

    fn check_size_within(&mut self, spec: &impl EncodedSize, bytes_max: usize) {
        let bytes = spec.encoded_size();
        if bytes > bytes_max {
            self.add(SpecPart::Name, format!(
                "its settings have {bytes} bytes together, but at most {bytes_max} are allowed: use fewer or shorter labels, options and variables"
            ));
        }
    }

    fn check_name_and_labels(&mut self, labels: &Labels) {
        if let Err(error) = check_name(self.kind, self.name) {
            self.add_sentence(SpecPart::Name, error.to_string());
        }
        self.check_labels(SpecPart::Labels, self.kind, labels);
    }

    fn check_labels(&mut self, part: SpecPart, kind: &str, labels: &Labels) {
        let name = self.name;
        let is_wrong =
            |(key, value): (&String, &String)| key.is_empty() || key.len() + value.len() > LABEL_MAX;
        if labels.len() > LABELS_MAX {
            self.add_sentence(part, format!("{kind} {name} has more than {LABELS_MAX} labels"));
        } else if labels.iter().any(is_wrong) {
            self.add_sentence(part, format!(
                "{kind} {name}: a label needs a name, and its name and value can have at most {LABEL_MAX} bytes together"
            ));
        }
    }
}

/// Checks the labels of an object.
pub fn labels(kind: &'static str, name: &str, labels: &Labels) -> Vec<SpecProblem> {
    let mut out = Problems::of(kind, name);
    out.check_labels(SpecPart::Labels, kind, labels);
    out.check_size(labels);
    out.all
}

/// Checks the bound for all durations in a spec.
fn duration(what: &str, d: Duration) -> Result<(), String> {
    if d > DURATION_MAX {
        Err(format!("the {what} is longer than a year"))
    } else {
        Ok(())
    }
}
