//! Turns the configuration of a container into a job with one task.

use model::NodeId;
use model::spec::{ATTACHED_LABEL, RestartCondition, ServiceMode, ServiceSpec, TaskSpec};
use proto::host::restart_policy::When;
use proto::host::{ContainerConfig, HostOptions};

use crate::client::Fail;
use crate::moment;

/// Returns a job with one task for this configuration.
///
/// # Errors
/// [`Fail`] if the configuration has settings that only containers of one host can have.
pub(super) fn service_spec(config: ContainerConfig, node: NodeId, detach: bool) -> Result<ServiceSpec, Fail> {
    let mut flags = host_flags(config.options.as_ref().unwrap_or(&HostOptions::default()));
    if config.publish_all {
        flags.push("--publish-all");
    }
    if config.restart.is_some_and(|r| r.when() != When::No) {
        flags.push("--restart");
    }
    if !flags.is_empty() {
        return Err(Fail::new(format!(
            "a container with a port of mode ingress cannot have {}",
            flags.join(", ")
        )));
    }
    let mut task = TaskSpec::try_from(config.task.unwrap_or_default())?;
    task.restart.condition = RestartCondition::None;
    task.placement.constraints = vec![format!("node.id=={node}")];
    for joined in config.networks {
        task.networks.push(joined.try_into()?);
    }
    if !detach {
        let labels = &mut task.container.labels;
        labels.insert(ATTACHED_LABEL.to_owned(), "true".to_owned());
    }
    let mut spec = ServiceSpec {
        name: config.name,
        mode: ServiceMode::ReplicatedJob {
            completions: 1,
            max_concurrent: 1,
        },
        task,
        ..ServiceSpec::default()
    };
    if spec.name.is_empty() {
        spec.name = format!("run-{:x}", moment::now_ms());
    }
    for port in config.ports {
        spec.endpoint.ports.push(port.try_into()?);
    }
    Ok(spec)
}

/// Returns the flags of `run` whose settings a job cannot have.
fn host_flags(options: &HostOptions) -> Vec<&'static str> {
    // A new setting does not compile until it has its row.
    let HostOptions {
        privileged,
        devices,
        device_rules,
        pid,
        ipc,
        uts,
        cgroupns,
        shm_bytes,
        cpu_shares,
        cpuset_cpus,
        cpuset_mems,
        memory_reservation_bytes,
        oom_kill_disable,
        volumes_from,
        image_mounts,
        links,
        domainname,
        seccomp,
        apparmor,
        unmasked,
        cgroup_parent,
        mac_address,
        disk_weight,
        disks,
        memory_swappiness,
    } = options;
    let rows = [
        (*privileged, "--privileged"),
        (!devices.is_empty(), "--device"),
        (!device_rules.is_empty(), "--device-cgroup-rule"),
        (!pid.is_empty(), "--pid"),
        (!ipc.is_empty(), "--ipc"),
        (!uts.is_empty(), "--uts"),
        (!cgroupns.is_empty(), "--cgroupns"),
        (*shm_bytes > 0, "--shm-size"),
        (*cpu_shares > 0, "--cpu-shares"),
        (!cpuset_cpus.is_empty(), "--cpuset-cpus"),
        (!cpuset_mems.is_empty(), "--cpuset-mems"),
        (*memory_reservation_bytes > 0, "--memory-reservation"),
        (*oom_kill_disable, "--oom-kill-disable"),
        (!volumes_from.is_empty(), "--volumes-from"),
        (!image_mounts.is_empty(), "--mount type=image"),
        (!links.is_empty(), "--link"),
        (!domainname.is_empty(), "--domainname"),
        (!seccomp.is_empty(), "--security-opt seccomp"),
        (!apparmor.is_empty(), "--security-opt apparmor"),
        (*unmasked, "--security-opt systempaths"),
        (!cgroup_parent.is_empty(), "--cgroup-parent"),
        (!mac_address.is_empty(), "--mac-address"),
        (*disk_weight > 0, "--blkio-weight"),
        (
            !disks.is_empty(),
            "--blkio-weight-device, --device-read-bps or another limit for a disk",
        ),
        (memory_swappiness.is_some(), "--memory-swappiness"),
    ];
    rows.into_iter()
        .filter_map(|(given, flag)| given.then_some(flag))
        .collect()
}

#[cfg(test)]
mod tests {
    use model::spec::PublishMode;
    use proto::host::RestartPolicy;
    use proto::types::{self as w, PortSpec};

    use super::*;

    fn config() -> ContainerConfig {
        ContainerConfig {
            name: "tool".into(),
            task: Some((&TaskSpec::default()).into()),
            networks: vec![w::NetworkAttachment {
                name: "back".into(),
                address: "10.1.0.9".into(),
                ..w::NetworkAttachment::default()
            }],
            ports: vec![PortSpec {
                target: 80,
                published: 8080,
                host_mode: true,
                ..PortSpec::default()
            }],
            ..ContainerConfig::default()
        }
    }

    #[test]
    fn the_job_has_the_networks_and_ports_of_the_container() {
        let spec = service_spec(config(), NodeId::NIL, true)
            .map_err(|e| e.message)
            .unwrap();
        assert_eq!((spec.name.as_str(), spec.mode.is_job()), ("tool", true));
        assert_eq!(spec.task.networks[0].address, "10.1.0.9".parse().ok());
        assert_eq!(spec.endpoint.ports[0].mode, PublishMode::Host);
        assert!(!spec.task.container.labels.contains_key(ATTACHED_LABEL));
        let nameless = ContainerConfig {
            name: String::new(),
            ..config()
        };
        let spec = service_spec(nameless, NodeId::NIL, false)
            .map_err(|e| e.message)
            .unwrap();
        assert!(spec.name.starts_with("run-"), "{}", spec.name);
        assert!(spec.task.container.labels.contains_key(ATTACHED_LABEL));
    }

    #[test]
    fn settings_that_a_job_cannot_have_are_refused_by_name() {
        let with = |options: HostOptions| ContainerConfig {
            options: Some(options),
            ..config()
        };
        let always = RestartPolicy {
            when: When::Always.into(),
            max_retries: 0,
        };
        for (config, flags) in [
            (
                with(HostOptions {
                    privileged: true,
                    links: vec!["db:db".into()],
                    ..HostOptions::default()
                }),
                "--privileged, --link",
            ),
            (
                ContainerConfig {
                    publish_all: true,
                    restart: Some(always),
                    ..config()
                },
                "--publish-all, --restart",
            ),
        ] {
            let error = service_spec(config, NodeId::NIL, true).expect_err(flags).message;
            assert!(error.ends_with(flags), "{error}");
        }
    }
}
