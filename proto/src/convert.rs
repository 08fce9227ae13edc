//! Converts between messages and types of the model. The conversion to a message always succeeds; the conversion from a
//! message can fail.

use std::str::FromStr;
use std::time::Duration;

#[macro_use]
mod table;

mod access;
mod assignment;
mod certificate;
mod dependencies;
mod generated;
mod health;
mod ingress;
mod job;
mod object;
mod options;
mod plain;
mod reboot;
mod route;
mod route_rules;
mod socket_ports;
mod spec;
mod stack;
mod upkeep;
mod volume;

/// Error in the content of a received message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "received an invalid message: its field \"{field}\" {problem}; the sender may have another version of rswarm"
)]
pub struct WireError {
    /// Name of the field.
    pub field: &'static str,
    /// What is wrong with the field, as the end of a sentence such as `is missing`.
    pub problem: String,
}

impl From<std::convert::Infallible> for WireError {
    fn from(never: std::convert::Infallible) -> Self {
        match never {}
    }
}

impl From<WireError> for tonic::Status {
    fn from(error: WireError) -> Self {
        Self::invalid_argument(error.to_string())
    }
}

fn need<T>(value: Option<T>, field: &'static str) -> Result<T, WireError> {
    value.ok_or_else(|| WireError {
        field,
        problem: "is missing".into(),
    })
}

fn parse<T: FromStr>(text: &str, field: &'static str) -> Result<T, WireError>
where
    T::Err: std::fmt::Display,
{
    text.parse().map_err(|e: T::Err| WireError {
        field,
        problem: format!("is invalid: {e}"),
    })
}

/// Parses an ID. An empty text becomes `nil`, the ID that stands for no object.
fn parse_or_nil<T: FromStr>(text: &str, nil: T, field: &'static str) -> Result<T, WireError>
where
    T::Err: std::fmt::Display,
{
    if text.is_empty() {
        Ok(nil)
    } else {
        parse(text, field)
    }
}

fn small<T: TryFrom<u32>>(value: u32, field: &'static str) -> Result<T, WireError> {
    T::try_from(value).map_err(|_| WireError {
        field,
        problem: format!("is out of range: {value}"),
    })
}

fn nanos(d: Duration) -> u64 {
    u64::try_from(d.as_nanos()).unwrap_or(u64::MAX)
}

fn all<W, M: TryFrom<W, Error = WireError>>(items: Vec<W>) -> Result<Vec<M>, WireError> {
    items.into_iter().map(M::try_from).collect()
}

fn wire<M, W: From<M>>(items: impl IntoIterator<Item = M>) -> Vec<W> {
    items.into_iter().map(W::from).collect()
}

/// Converts the ID of an object to text. The ID `nil`, which stands for no object, becomes an empty text.
fn id_or_empty<T: PartialEq + ToString>(id: T, nil: T) -> String {
    if id == nil { String::new() } else { id.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::assignment::{ServiceEndpoints, ServiceNetwork};
    use model::object::{NodeDescription, NodeState, NodeStatus};
    use model::spec::{
        Dependency, DependencyCondition, EndpointMode, GenericResources, NetworkAttachment, OnDisconnect,
        PlacementStrategy, TaskSpec,
    };
    use model::{NetworkId, ServiceId};

    #[test]
    fn task_specs_and_node_descriptions_survive_the_conversion() {
        for rule in [
            OnDisconnect::Keep,
            OnDisconnect::StopAfter(Duration::from_millis(12_345)),
        ] {
            let spec = TaskSpec {
                on_disconnect: rule,
                ..TaskSpec::default()
            };
            let wire = crate::types::TaskSpec::from(&spec);
            assert_eq!(TaskSpec::try_from(wire), Ok(spec));
        }
        let mut spec = TaskSpec {
            priority: 90,
            ..TaskSpec::default()
        };
        let conditions = ["started", "healthy", "completed"].map(DependencyCondition::parse);
        for (n, condition) in conditions.into_iter().flatten().enumerate() {
            spec.depends_on.push(Dependency {
                service: format!("s{n}"),
                condition,
                optional: n == 1,
                restart: false,
            });
        }
        spec.placement.strategy = PlacementStrategy::Binpack;
        spec.placement.affinity = vec!["service==db".into()];
        spec.resources.reservations.generic = [("gpu".to_owned(), 2)].into();
        spec.resources.reservations.named = [("gpu".to_owned(), ["A".to_owned()].into())].into();
        assert_eq!(TaskSpec::try_from(crate::types::TaskSpec::from(&spec)), Ok(spec));
        let has = NodeDescription {
            generic: GenericResources::parse(["gpu=A", "gpu=B", "fpga=2"]).unwrap(),
            ports_in_use: [(22, None), (53, Some([127, 0, 0, 53].into()))]
                .map(|(port, address)| model::object::PortInUse {
                    protocol: model::spec::Protocol::Udp,
                    port,
                    address,
                    program: "sshd".into(),
                })
                .into(),
            disk_is_short: true,
            routes: ["10.0.0.0/16".parse().unwrap()].into(),
            volume_disk: model::Bytes(1 << 40),
            volumes: [
                (
                    "data".to_owned(),
                    model::object::ReportedVolume {
                        content: model::object::VolumeContent::Files,
                        owner: Some(model::object::VolumeOwner::Project("hr".into())),
                    },
                ),
                (
                    "cache".to_owned(),
                    model::object::VolumeContent::Unwritten { epoch: 2 }.into(),
                ),
            ]
            .into(),
            ..NodeDescription::default()
        };
        assert_eq!(
            NodeDescription::from(crate::types::NodeDescription::from(&has)),
            has
        );
        let status = NodeStatus {
            state: NodeState::Down,
            message: "silent".into(),
            silent: Duration::from_millis(16_500),
            host_answers: true,
            lease_extension: Duration::from_secs(120),
            shut_down_at: Some(model::Timestamp(5)),
            arrived_at: Some(model::Timestamp(6)),
            unreached: vec![model::NodeId(3)],
            used: model::object::NodeUse {
                cpu: 7,
                memory: 1_000,
            },
        };
        assert_eq!(NodeStatus::from(crate::types::NodeStatus::from(&status)), status);
    }

    #[test]
    fn jobs_survive_the_conversion_and_old_restart_policies_stay_valid() {
        use model::job::{JobRun, JobStatus, RunState};
        use model::spec::{Concurrency, RestartPolicy, Schedule, ServiceMode, ServiceSpec};
        let modes = [
            ServiceMode::GlobalJob,
            ServiceMode::ReplicatedJob {
                completions: 20,
                max_concurrent: 3,
            },
        ];
        for (mode, concurrency) in modes.into_iter().zip([Concurrency::Allow, Concurrency::Replace]) {
            let mut spec = ServiceSpec {
                mode,
                schedule: Some(Schedule {
                    cron: "@daily".into(),
                    timezone: "Europe/Berlin".into(),
                    concurrency,
                    history: 3,
                    starting_deadline: Duration::from_secs(5),
                }),
                ..ServiceSpec::default()
            };
            spec.task.restart.max_delay = Duration::from_secs(300);
            spec.task.restart.reset_after = Duration::from_secs(7);
            let wire = crate::types::ServiceSpec::from(&spec);
            assert_eq!(ServiceSpec::try_from(wire), Ok(spec));
        }
        let states = [
            RunState::Active,
            RunState::Completed,
            RunState::Failed,
            RunState::Replaced,
        ];
        let run = |(n, state)| JobRun {
            iteration: n,
            due_at: (n > 1).then_some(model::Timestamp(n)),
            started_at: model::Timestamp(n + 1),
            ended_at: (n > 1).then_some(model::Timestamp(n + 2)),
            state,
            completed: 4,
            failed: 5,
        };
        let status = JobStatus {
            iteration: 4,
            runs: (1..).zip(states).map(run).collect(),
            next_at: Some(model::Timestamp(9)),
            missed: 2,
            fired: vec![model::job::FiredSpan {
                first: model::Timestamp(3),
                last: model::Timestamp(7),
            }],
        };
        assert_eq!(JobStatus::from(crate::types::JobStatus::from(&status)), status);
        let old = crate::types::RestartPolicy {
            delay_ns: 5_000_000_000,
            ..crate::types::RestartPolicy::default()
        };
        assert_eq!(RestartPolicy::try_from(old), Ok(RestartPolicy::default()));
    }

    #[test]
    fn all_addresses_survive_the_conversion_and_older_builds_read_the_first() {
        for (name, vips, first, more) in [
            ("dnsrr", &[][..], "", &[][..]),
            ("IPv4", &["10.0.0.9"], "10.0.0.9", &[]),
            ("both", &["10.0.0.9", "fd00::9"], "10.0.0.9", &["fd00::9"]),
        ] {
            let service = ServiceEndpoints {
                id: ServiceId(1),
                name: "web".into(),
                stack: "shop".into(),
                is_single: true,
                mode: EndpointMode::Vip,
                networks: vec![ServiceNetwork {
                    network: NetworkId(2),
                    aliases: Vec::new(),
                    vips: vips.iter().map(|a| a.parse().unwrap()).collect(),
                }],
                ports: Vec::new(),
                backends: Vec::new(),
                others: Vec::new(),
                encrypted: Vec::new(),
                gone: vips.len() > 1,
                access: Default::default(),
            };
            let wire = crate::dispatch::ServiceEndpoints::from(&service);
            assert_eq!(wire.networks[0].vip, first, "{name}");
            assert_eq!(wire.networks[0].more_vips, more, "{name}");
            assert_eq!(ServiceEndpoints::try_from(wire), Ok(service), "{name}");
        }
        let asked = NetworkAttachment {
            encrypted: false,
            network: NetworkId(2),
            name: "n".into(),
            aliases: Vec::new(),
            address: Some("10.0.0.9".parse().unwrap()),
            address6: Some("fd00::9".parse().unwrap()),
        };
        let mut wire = crate::types::NetworkAttachment::from(&asked);
        assert_eq!(NetworkAttachment::try_from(wire.clone()), Ok(asked));
        wire.address = "fd00::9".into();
        assert!(
            NetworkAttachment::try_from(wire).is_err(),
            "an IPv6 address in the field for IPv4"
        );
    }
}
