//! Tests of launch plans.

use super::*;
use crate::config::Resources;

fn config() -> ContainerConfig {
    ContainerConfig {
        id: "c1".into(),
        argv: vec!["/a".into()],
        layers: vec!["/l".into()],
        resources: Resources {
            nano_cpus: 500_000_000,
            memory: 64 << 20,
            pids: 10,
            ..Resources::default()
        },
        ..ContainerConfig::default()
    }
}

fn facts(v2: bool, controllers: &[&str]) -> HostFacts {
    HostFacts {
        cgroup_v2: v2,
        controllers: controllers.iter().map(|c| (*c).to_owned()).collect(),
        swap: true,
        devices: true,
        disk_weight: None,
        masked: vec!["/sys/hot".into()],
    }
}

fn planned(config: &ContainerConfig, facts: &HostFacts) -> Result<LaunchPlan, String> {
    let place = CgroupPlace {
        root: Path::new("/cg"),
        parent: "p",
        id: &config.id,
        extra: &[],
    };
    let found = Findings {
        held: u64::MAX,
        ..Findings::default()
    };
    plan(config, facts, &found, Path::new("/d"), place)
}

#[test]
fn limits_are_written_where_the_kernel_reads_them() {
    let at = |v2, controllers: &[&str]| planned(&config(), &facts(v2, controllers)).map(|p| p.cgroups);
    let v2 = at(true, &["memory", "cpu", "pids"]).unwrap();
    assert_eq!(v2.folders, [PathBuf::from("/cg/p/c1")]);
    assert_eq!(
        v2.writes,
        [
            ("/cg/p/c1/memory.max".into(), "67108864".to_owned()),
            ("/cg/p/c1/memory.swap.max".into(), "67108864".to_owned()),
            ("/cg/p/c1/cpu.max".into(), "50000 100000".to_owned()),
            ("/cg/p/c1/pids.max".into(), "10".to_owned()),
        ]
    );
    let v1 = at(false, &["memory", "cpu", "cpuacct", "pids"]).unwrap();
    assert_eq!(v1.folders.len(), 4);
    assert!(
        v1.writes
            .contains(&("/cg/cpu/p/c1/cpu.cfs_quota_us".into(), "50000".into()))
    );
    let both = "/cg/memory/p/c1/memory.memsw.limit_in_bytes".into();
    assert!(v1.writes.contains(&(both, "134217728".into())));
    for (swap, v2, v1) in [
        (0, "0", "67108864"),
        (1 << 20, "1048576", "68157440"),
        (u64::MAX, "max", "-1"),
    ] {
        let mut config = config();
        config.resources.swap = Some(swap);
        for (is_v2, file, want) in [
            (true, "memory.swap.max", v2),
            (false, "memory.memsw.limit_in_bytes", v1),
        ] {
            let writes = planned(&config, &facts(is_v2, &["memory", "cpu", "pids"]))
                .unwrap()
                .cgroups
                .writes;
            let found = writes.iter().find(|(path, _)| path.ends_with(file));
            assert_eq!(found.map(|(_, text)| text.as_str()), Some(want), "{swap}");
        }
    }
    let bare = HostFacts {
        swap: false,
        ..facts(false, &["memory", "cpu", "pids"])
    };
    let writes = planned(&config(), &bare).unwrap().cgroups.writes;
    assert!(
        !writes
            .iter()
            .any(|(file, _)| file.ends_with("memory.memsw.limit_in_bytes"))
    );
    assert!(at(false, &["cpu", "pids"]).unwrap_err().contains("memory"));
}

#[test]
fn settings_of_the_host_are_refused() {
    let mut c = config();
    c.sysctls.insert("kernel.core_pattern".into(), "x".into());
    assert!(planned(&c, &facts(true, &["memory", "cpu", "pids"])).is_err());
}

#[test]
fn mknod_is_allowed_only_if_device_access_is_restricted() {
    let makes = |devices, cap_add: &[&str]| {
        let facts = HostFacts {
            devices,
            ..facts(true, &["memory", "cpu", "pids"])
        };
        let config = ContainerConfig {
            cap_add: cap_add.iter().map(|c| (*c).to_owned()).collect(),
            ..config()
        };
        planned(&config, &facts)
            .unwrap()
            .process
            .capabilities
            .contains(&27)
    };
    assert_eq!(
        [
            makes(true, &[]),
            makes(false, &[]),
            makes(false, &["cap_mknod"]),
            makes(false, &["ALL"])
        ],
        [true, false, true, true]
    );
}

#[test]
fn a_container_has_the_defaults_of_docker_and_can_change_them() {
    let mut c = config();
    c.hostname = "box".into();
    c.env = vec!["A=1".into(), "REMOVED".into()];
    c.sysctls
        .insert("net.ipv4.ip_unprivileged_port_start".into(), "1024".into());
    let facts = facts(false, &["memory", "cpu", "pids", "cpuset"]);
    let made = planned(&c, &facts).unwrap();
    assert_eq!(made.process.env, ["A=1", "HOSTNAME=box"]);
    let ports: Vec<&str> = (made.sysctls.iter())
        .filter(|(key, _)| key.ends_with("port_start"))
        .map(|(_, value)| value.as_str())
        .collect();
    assert_eq!(ports, ["0", "1024"], "requested settings are written last");
    assert!(made.rootfs.masked.contains(&"/sys/hot".to_owned()));
    let seen: Vec<String> = (made.rootfs.cgroups.iter())
        .map(|view| view.folder.display().to_string())
        .collect();
    assert_eq!(
        seen,
        ["/cg/memory/p/c1", "/cg/cpu/p/c1", "/cg/pids/p/c1", "/cg/cpuset/p"]
    );
    c.env = vec!["HOSTNAME=own".into()];
    c.network = NetworkNamespace::Path("/n".into());
    let made = planned(&c, &facts).unwrap();
    assert_eq!(
        (made.process.env, made.sysctls.len()),
        (vec!["HOSTNAME=own".to_owned()], 1)
    );
}
