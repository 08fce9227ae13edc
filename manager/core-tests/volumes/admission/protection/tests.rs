//! Tests of the standbys and backups that services and stacks give to volumes.

use std::collections::BTreeMap;

use manager_core::admit::{self, Admitted, Refusal, check_sizes};
use manager_core::network::routes::secret_named;
use manager_core::state::volumes;
use model::Bytes;
use model::object::Kind;
use model::spec::{
    Mount, MountKind, OnDisconnect, PROTECTION_LABEL_PREFIX, STOP_AFTER_MIN, SecretSpec, ServiceMode,
    ServiceSpec, StackSpec,
};

use crate::orchestrate::tests::{Sim, spec};

const BACKUP: &str = "data backup.to=/b backup.secret=key";

/// A service with one replica. Each text is the name of a volume, followed by its settings.
fn service(name: &str, volumes: &[&str]) -> ServiceSpec {
    let mount = |(number, text): (usize, &&str)| {
        let mut words = text.split(' ');
        let name = words.next().unwrap().into();
        let settings = words.filter_map(|word| word.split_once('='));
        let labels = settings
            .map(|(key, value)| (format!("{PROTECTION_LABEL_PREFIX}{key}"), value.into()))
            .collect();
        let kind = MountKind::Volume {
            name,
            no_copy: false,
            subpath: String::new(),
            driver: String::new(),
            options: BTreeMap::new(),
            labels,
        };
        Mount {
            kind,
            target: format!("/{number}"),
            read_only: false,
        }
    };
    let mut spec = ServiceSpec {
        name: name.into(),
        ..spec("db", 1)
    };
    spec.task.container.mounts = volumes.iter().enumerate().map(mount).collect();
    spec
}

fn fenced(mut spec: ServiceSpec) -> ServiceSpec {
    spec.task.on_disconnect = OnDisconnect::StopAfter(STOP_AFTER_MIN);
    spec
}

fn several(spec: ServiceSpec) -> ServiceSpec {
    ServiceSpec {
        mode: ServiceMode::Replicated { replicas: 2 },
        ..spec
    }
}

/// Deploys the services with the secret `key`, or without any.
fn deploy(sim: &mut Sim, services: Vec<ServiceSpec>, key: Option<&str>) -> Result<Admitted, Refusal> {
    let secret = |data: &str| SecretSpec {
        name: "key".into(),
        data: data.into(),
        ..SecretSpec::default()
    };
    let stack = StackSpec {
        namespace: "shop".into(),
        services,
        secrets: Vec::from_iter(key.map(secret)),
        ..StackSpec::default()
    };
    admit::deploy_stack(&sim.state, stack, true, sim.now, &mut sim.ids)
}

fn running(services: Vec<ServiceSpec>) -> Sim {
    let mut sim = Sim::new(2);
    let made = deploy(&mut sim, services, Some("one"));
    sim.admit(made);
    sim.run(10);
    sim
}

#[test]
fn settings_that_cannot_protect_the_data_are_refused() {
    let auto = "data standby.failover=auto";
    let global = |spec| ServiceSpec {
        mode: ServiceMode::Global,
        ..spec
    };
    for (services, wanted) in [
        (
            vec![
                service("a", &["data standby.copies=1"]),
                service("b", &["data standby.copies=2"]),
            ],
            "different settings for standby.copies",
        ),
        (vec![service("a", &[auto])], "service a would write on to data"),
        (
            vec![fenced(service("a", &[auto, "wal"])), service("b", &["wal"])],
            "service b would write on to wal",
        ),
        (
            vec![fenced(service("a", &[auto, "wal standby.copies=1"]))],
            "give them the same failover",
        ),
        (
            vec![several(service("a", &["data standby.copies=1"]))],
            "would get the scope node",
        ),
        (
            vec![service("a", &[BACKUP]), service("b", &["data scope=node"])],
            "a service gives it the scope node",
        ),
        (
            vec![global(service("a", &["data-{{.Task.Slot}} standby.copies=1"]))],
            "has no slots",
        ),
        (
            vec![service("a", &["data backup.to=/b backup.secret=other"])],
            "secret other for its backups does not exist",
        ),
        (
            vec![service("a", &["data backup.to=s3://shop/db backup.secret=key"])],
            "write s3://HOST/shop/db",
        ),
    ] {
        let refusal = deploy(&mut Sim::new(2), services, Some("one"))
            .unwrap_err()
            .to_string();
        assert!(
            refusal.contains(wanted) && refusal.contains("volume data"),
            "{refusal}"
        );
    }
    let mut sim = running(vec![several(service("a", &["data"]))]);
    let refusal = deploy(&mut sim, vec![service("a", &[BACKUP])], Some("one")).unwrap_err();
    assert!(refusal.to_string().contains("it has the scope node"), "{refusal}");
}

#[test]
fn a_deploy_warns_once_about_effects_that_the_file_does_not_show() {
    for (services, wanted) in [
        (
            vec![service("a", &["data standby.copies=1"]), service("b", &["data"])],
            None,
        ),
        (
            vec![several(service("a", &["data-{{.Task.Slot}} standby.copies=1"]))],
            None,
        ),
        (
            vec![service("a", &["data standby.copies=2"])],
            Some(
                "needs 3 nodes for itself and its standbys, but its tasks can run on 2, because each other node is down, drained",
            ),
        ),
        (
            vec![service("a", &["data standby.copies=1", "wal"])],
            Some("with wal, so these get the same standbys"),
        ),
        (vec![service("a", &[BACKUP, "wal"])], Some("do not contain wal")),
        (
            vec![fenced(service("a", &["data standby.failover=auto"]))],
            Some("lose their quorum: a after 10s"),
        ),
    ] {
        let mut sim = Sim::new(2);
        let made = deploy(&mut sim, services.clone(), Some("one"));
        let mut warnings = sim.admit(made).warnings;
        warnings.retain(|text| text.starts_with("volume"));
        assert_eq!(warnings.len(), usize::from(wanted.is_some()), "{warnings:?}");
        assert!(
            warnings.concat().contains(wanted.unwrap_or_default()),
            "{warnings:?}"
        );
        assert_eq!(deploy(&mut sim, services, Some("one")).unwrap().warnings, [""; 0]);
    }
}

#[test]
fn other_settings_and_their_rollback_replace_no_task() {
    let mut sim = running(vec![service("web", &["data"])]);
    let first = sim.running()[0].id;
    let made = deploy(&mut sim, vec![service("web", &[BACKUP])], Some("one"));
    sim.admit(made);
    sim.run(10);
    assert!(sim.web().spec.task.container.mounts[0].has_protection());
    let back = admit::rollback_stack(&sim.state, "shop", None, sim.now, &mut sim.ids);
    sim.admit(back);
    sim.run(10);
    assert!(!sim.web().spec.task.container.mounts[0].has_protection());
    assert_eq!(
        Vec::from_iter(sim.tasks("web").iter().map(|task| task.id)),
        [first]
    );
}

#[test]
fn the_secret_of_backups_stays_although_no_container_has_it() {
    let mut sim = running(vec![service("web", &[BACKUP])]);
    let refusal = admit::remove_unused(&sim.state, Kind::Secret, &["key".into()]).unwrap_err();
    assert!(refusal.to_string().contains("in use by service web"), "{refusal}");
    for (key, wanted) in [(Some("two"), "two"), (None, "two")] {
        let made = deploy(&mut sim, vec![service("web", &[BACKUP])], key);
        sim.admit(made);
        sim.run(10);
        assert_eq!(
            secret_named(&sim.state, "key").unwrap().spec.data,
            wanted.as_bytes()
        );
    }
}

#[test]
fn a_new_size_below_the_use_is_refused() {
    let mut sim = running(vec![service("web", &["data size=10m"])]);
    for (mount, used, is_refused) in [
        ("data size=1m", 2 << 20, true),
        ("data size=3m", 2 << 20, false),
        ("data size=1m", 0, false),
        // A volume that has outgrown its size must not block other changes.
        ("data size=10m max_pause=1s", 20 << 20, false),
    ] {
        let admitted = deploy(&mut sim, vec![service("web", &[mount])], None).unwrap();
        assert_eq!(
            check_sizes(&sim.state, &admitted, |_| Bytes(used)).is_err(),
            is_refused,
            "{mount}"
        );
    }
}

#[test]
fn the_volume_of_each_slot_needs_stop_after_for_failover_auto() {
    let sim = running(vec![several(service("web", &["data-{{.Task.Slot}}"]))]);
    let auto = BTreeMap::from([("standby.failover".to_owned(), "auto".to_owned())]);
    for name in ["data-1", "data-2"] {
        let refusal = admit::update_volume(&sim.state, &sim.reports, name, &auto, sim.now).unwrap_err();
        let wanted = format!("service web would write on to {name}");
        assert!(refusal.to_string().contains(&wanted), "{refusal}");
    }
}

#[test]
fn each_request_that_weakens_a_protection_says_so() {
    let said = |sim: &Sim, made: Result<Admitted, Refusal>| {
        let made = made.unwrap();
        manager_core::volumes::replication::weakened(&sim.state, &made.txn, &made.leaving_volumes).join("\n")
    };
    let backup = |more: &str| format!("{BACKUP} {more}");
    let standby = |more: &str| format!("data standby.copies=1 {more}");
    for (old, new, wanted) in [
        (backup(""), "data".to_owned(), "volume data: its backups end"),
        (backup(""), backup("standby.copies=1"), ""),
        (backup(""), backup("backup.to=/c"), "at another place"),
        (backup(""), backup("backup.keep.last=9"), "keeps fewer"),
        (
            backup("backup.keep.last=9"),
            backup("backup.keep.last=2"),
            "keeps fewer",
        ),
        (backup("backup.keep.last=9"), backup(""), ""),
        (backup("backup.schedule=@daily"), backup(""), "no schedule"),
        (standby(""), "data".to_owned(), "its standbys end"),
        (standby("standby.copies=2"), standby(""), "from 2 to 1"),
        (standby(""), standby("standby.interval=1h"), "sync only every"),
        (standby("standby.failover=auto"), standby(""), "failover ends"),
    ] {
        let mut sim = running(vec![fenced(service("web", &[&old]))]);
        let made = deploy(&mut sim, vec![fenced(service("web", &[&new]))], Some("one"));
        let text = said(&sim, made);
        assert!(
            text.contains(wanted) && text.is_empty() == wanted.is_empty(),
            "{old} to {new}: {text}"
        );
    }
    let mut sim = running(vec![service("web", &["data"])]);
    let made = deploy(
        &mut sim,
        vec![service("web", &[&backup("standby.copies=1")])],
        Some("one"),
    );
    sim.admit(made);
    sim.run(10);
    let (state, home) = (&sim.state, sim.state.volume("data").unwrap().home.unwrap());
    let home = [volumes::host_name(state, home)];
    let with_data = admit::take_down_stacks(state, &["shop".into()], false, &["data".into()]);
    assert_eq!(said(&sim, with_data), "");
    for (made, wanted) in [
        (
            admit::rollback_service(state, "web", None, None, sim.now),
            "its backups end",
        ),
        (
            admit::remove_stacks(state, &["shop".into()]),
            "their secret key is missing",
        ),
        (admit::remove_nodes(state, &home, true), "so its tasks wait"),
        (admit::remove_nodes(state, &home, true), "needs 2 nodes"),
    ] {
        let text = said(&sim, made);
        assert!(text.contains(wanted), "{wanted}: {text}");
    }
}
