//! Opens the logs and backups that the real releases have written, and converts them. `tests/stored/README.md` describes the files.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use manager_core::admit::{self, Revival};
use manager_core::nodes::node_health::UnregisteredNodes;
use manager_core::state::volumes::of_task;
use manager_core::{Action, Dirty, Entry, State, Txn};
use model::fields::differences;
use model::object::{AccessEntry, Key, Node, NodeDescription, Object, Stack, Task};
use model::spec::{LOGIN_PREFIX, ServiceSpec};
use model::{Level, NodeId};

use super::{BackupError, BackupRestore, KeyRing, KeyRingState, Log, UnlockKey, no_connections};
use crate::random::RandomIds;

/// The levels of the releases.
const LEVELS: std::ops::RangeInclusive<u32> = 3..=8;
/// Number of plans after which a state must be at rest.
const PLANS_MAX: usize = 20;

fn fixture(level: u32, name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../../tests/stored/{level}/{name}"))
}

fn unpacked_host(level: u32) -> tempfile::TempDir {
    let (dir, file) = (tempfile::tempdir().unwrap(), fixture(level, "host.tar.gz"));
    let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(fs::File::open(file).unwrap()));
    archive.unpack(dir.path()).unwrap();
    dir
}

async fn open(host: &Path) -> Result<Log, String> {
    let dir = host.join("raft");
    assert!(Log::exists(&dir), "a manager without a log would start as none");
    Log::level(&dir).map_err(|e| e.to_string())?;
    let KeyRingState::Ready(keys) = KeyRing::open(&dir).map_err(|e| e.to_string())? else {
        panic!("the keys are locked");
    };
    (Log::open(&dir, no_connections(), keys).await).map_err(|e| e.to_string())
}

/// The state of a log that was just opened, with all its entries.
async fn replayed(log: &Log) -> State {
    log.propose(Txn::default()).await.unwrap();
    (*log.read()).clone()
}

fn read_backup(level: u32, bytes: &[u8]) -> Result<State, BackupError> {
    let key = fs::read_to_string(fixture(level, "backup.key")).unwrap();
    let (key, dir): (UnlockKey, _) = (key.trim().parse().unwrap(), tempfile::tempdir().unwrap());
    let mut restore = BackupRestore::new(dir.path(), &KeyRing::create(dir.path(), None).unwrap(), &key)?;
    restore.take(bytes)?;
    restore.finish()
}

/// What the nodes report when they run this program.
fn upgrade_of_nodes(state: &State) -> Txn {
    let seen = |node: &Arc<Node>| Action::NodeSeen {
        node: node.id,
        description: Some(
            NodeDescription {
                level: Level::OURS,
                ..node.description.clone()
            }
            .into(),
        ),
        status: node.status.clone(),
    };
    Txn {
        expect: Vec::new(),
        actions: state.nodes().map(seen).collect(),
    }
}

fn conversion(state: &State) -> Txn {
    manager_core::upgrade::conversion(state, state.time())
}

/// Applies a transaction at the time of the fixture, so that no result depends on the day of the test.
fn apply(state: &mut State, txn: Txn) {
    let (index, now) = (state.index() + 1, state.time());
    state.apply(&Entry { index, now, txn }).unwrap();
    state.check().unwrap();
}

fn settle(state: &mut State) {
    for _ in 0..PLANS_MAX {
        let (all, away) = (Dirty::everything(), UnregisteredNodes::default());
        let txn = manager_core::plan(state, &all, &away, state.time(), &mut RandomIds).txn;
        if txn.is_empty() {
            return;
        }
        apply(state, txn);
    }
    panic!("the planner does not come to rest");
}

fn backup_of(level: u32) -> State {
    read_backup(level, &fs::read(fixture(level, "backup")).unwrap()).unwrap()
}

fn host_name(state: &State, node: Option<NodeId>) -> &str {
    (node.and_then(|id| state.node(id))).map_or("none", |node| &node.description.hostname)
}

fn stack_lines(state: &State, stack: &Stack) -> Vec<String> {
    let names = |keys: &[Key]| {
        let mut names = Vec::from_iter(
            keys.iter()
                .filter_map(|key| Some(state.object(*key)?.name().to_owned())),
        );
        names.sort();
        names
    };
    let mut lines = vec![format!(
        "stack {}: {:?}, created separately {:?}",
        stack.name,
        stack.reading(),
        names(&stack.manual_files)
    )];
    lines.extend(stack.history.iter().map(|revision| {
        format!(
            "  revision {}: {}, {}, changed {:?}, {} earlier objects, files {:?}, release {}",
            revision.number,
            revision.origin.cause,
            (stack.result(revision.number)).map_or("no result", |own| own.result.as_str()),
            names(&revision.changed),
            revision.before.len(),
            Vec::from_iter(revision.source.iter().flat_map(|own| own.files.keys())),
            revision.release.is_some(),
        )
    }));
    lines
}

/// An object as text. A spec has the fields that differ from their defaults.
fn lines_of(state: &State, object: &Object) -> Vec<String> {
    let (name, stack) = (object.name(), object.stack().unwrap_or("none"));
    let line = match object {
        Object::Cluster(own) => format!(
            "cluster: heartbeat {:?}, pools {:?}, {} join tokens",
            own.heartbeat,
            own.address_pools,
            own.security.tokens.len()
        ),
        Object::Node(own) => format!(
            "node {name}: {:?} at {}, labels {:?}",
            own.spec.role, own.description.address, own.spec.labels
        ),
        Object::Service(own) => {
            let head = format!(
                "service {name}: stack {stack}, version {}, {} earlier specs",
                own.spec_version,
                own.history.len()
            );
            let fields = differences(&ServiceSpec::default(), &*own.spec).into_iter();
            let fields =
                fields.map(|field| format!("  {} = {}", field.path, field.new.as_deref().unwrap_or("none")));
            return [head].into_iter().chain(fields).collect();
        }
        Object::Task(own) => format!(
            "task {}: {} of version {} on {}, {:?}, desired {:?}, claims {:?}",
            own.name(),
            own.id.short(),
            own.spec_version,
            host_name(state, own.node),
            own.status.state,
            own.desired,
            Vec::from_iter(own.volumes.iter().map(|claim| &claim.name)),
        ),
        Object::Network(own) => format!(
            "network {name}: stack {stack}, {:?}, VNI {:?}",
            own.subnets, own.vni
        ),
        Object::Secret(own) if name.contains(LOGIN_PREFIX) => {
            let password = |image| {
                proto::stored_login::decode(&own.spec.data, image)
                    .unwrap()
                    .map(|login| login.password)
            };
            format!(
                "secret {name}: {:?} for its registry, {:?} for another",
                password("127.0.0.1:5000/app"),
                password("other.test/app")
            )
        }
        Object::Secret(own) => format!(
            "secret {name}: stack {stack}, {:?}",
            String::from_utf8_lossy(&own.spec.data)
        ),
        Object::Config(own) => format!(
            "config {name}: stack {stack}, {:?}",
            String::from_utf8_lossy(&own.spec.data)
        ),
        Object::Volume(own) => format!(
            "volume {}: home {}, epoch {}, owner {}",
            own.name,
            host_name(state, own.home),
            own.epoch,
            own.owner
                .as_ref()
                .map_or("not recorded".into(), ToString::to_string),
        ),
        Object::Stack(own) => return stack_lines(state, own),
        Object::Access(own) => match &own.entry {
            AccessEntry::Token(token) => format!(
                "token {}: {:?}",
                token.name,
                Vec::from_iter(token.grants.iter().map(ToString::to_string))
            ),
            AccessEntry::Api(_) => "port for users".into(),
            _ => "another record of access".into(),
        },
        Object::Certificate(_) => "certificate of a route".into(),
        Object::Issuers(_) => "issuers of certificates".into(),
    };
    vec![line]
}

fn text_of(state: &State) -> String {
    let mut objects = Vec::from_iter(state.objects().map(|object| lines_of(state, &object)));
    objects.sort();
    objects.concat().join("\n") + "\n"
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_of_each_release_opens_to_its_objects() {
    for level in LEVELS {
        let host = unpacked_host(level);
        let log = open(host.path()).await.unwrap();
        let stored = replayed(&log).await;
        assert_eq!(stored.level().number(), level);
        assert_eq!(
            text_of(&stored),
            text_of(&backup_of(level)),
            "log and backup of level {level}"
        );
        log.propose(upgrade_of_nodes(&stored)).await.unwrap();
        log.propose(conversion(&log.read())).await.unwrap();
        let converted = Vec::from_iter(log.read().objects());
        log.close().await;
        drop(log);

        let log = open(host.path()).await.unwrap();
        let state = replayed(&log).await;
        log.close().await;
        assert!(state.objects().eq(converted), "a restart at level {level}");
        assert_eq!(state.level(), Level::OURS);
        assert_eq!(
            conversion(&state),
            Txn::default(),
            "level {level}, converted again"
        );
        let (path, found) = (fixture(level, "objects.txt"), text_of(&state));
        if std::env::var_os("UPDATE").is_some() {
            fs::write(&path, &found).unwrap();
        }
        let wanted = fs::read_to_string(&path).unwrap();
        assert!(
            found == wanted,
            "level {level} has other objects: run this test with UPDATE=1, and read the diff"
        );
    }
}

#[test]
fn the_conversion_and_the_plans_after_it_change_no_spec_and_no_task() {
    for level in LEVELS {
        let before = backup_of(level);
        let mut state = before.clone();
        apply(&mut state, upgrade_of_nodes(&before));
        let txn = conversion(&state);
        apply(&mut state, txn);
        settle(&mut state);
        let tasks = |state: &State| {
            let of = |t: &Task| {
                (
                    t.id,
                    t.spec.clone(),
                    t.node,
                    t.desired,
                    t.status.state,
                    t.addresses.clone(),
                )
            };
            Vec::from_iter(state.tasks().map(|task| of(task)))
        };
        let services = |state: &State| {
            Vec::from_iter(
                state
                    .services()
                    .map(|s| (s.spec.clone(), s.spec_version, s.endpoint.clone())),
            )
        };
        assert!(before.tasks().any(|task| task.is_running()));
        assert_eq!(tasks(&state), tasks(&before), "level {level}");
        assert_eq!(services(&state), services(&before), "level {level}");
    }
}

#[test]
fn after_the_restore_of_each_release_only_the_tasks_with_volumes_wait() {
    for level in LEVELS {
        let mut state = backup_of(level);
        let old = state.managers().next().unwrap().clone();
        let revival = Revival {
            node: NodeId(1),
            identity: old.identity.clone(),
            description: NodeDescription {
                level: Level::OURS,
                volumes: Default::default(),
                ..old.description.clone()
            },
            keep_nodes: false,
        };
        let txn = admit::revive(&state, &revival, state.time()).unwrap().txn;
        apply(&mut state, txn);
        assert!(state.level() == Level::OURS && state.is_drill(), "level {level}");
        assert_eq!(conversion(&state), Txn::default(), "level {level}");
        let ready = Action::NodeSeen {
            node: revival.node,
            description: None,
            status: old.status.clone(),
        };
        apply(
            &mut state,
            Txn {
                expect: Vec::new(),
                actions: vec![ready],
            },
        );
        settle(&mut state);
        let is_placed = |service: &str| {
            let mut own = state
                .tasks()
                .filter(|t| t.is_live() && t.service_name == service)
                .peekable();
            assert!(own.peek().is_some(), "level {level}: {service} has no task");
            own.any(|task| task.node.is_some())
        };
        assert_eq!(
            ["api", "shop_web", "ledger", "shop_db"].map(is_placed),
            [true, true, false, false],
            "level {level}"
        );
        let mut placed = state.tasks_of_node(revival.node);
        assert!(placed.all(|task| of_task(task).next().is_none()), "level {level}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_log_of_each_release_is_refused() {
    const SEGMENT: &str = "0000000000000000.seg";
    let flip: fn(&Path) = |path| {
        let mut bytes = fs::read(path).unwrap();
        // A segment ends with zeros.
        let middle = bytes.iter().rposition(|byte| *byte != 0).unwrap() / 2;
        bytes[middle] ^= 1;
        fs::write(path, bytes).unwrap();
    };
    let cut: fn(&Path) = |path| fs::write(path, &fs::read(path).unwrap()[..12]).unwrap();
    let remove: fn(&Path) = |path| fs::remove_file(path).unwrap();
    for level in LEVELS {
        for file in ["snapshot", SEGMENT, "keys", "identity"] {
            for (how, damage) in [("changed", flip), ("cut", cut), ("missing", remove)] {
                let host = unpacked_host(level);
                damage(&host.path().join("raft").join(file));
                let Err(message) = open(host.path()).await else {
                    panic!("level {level} opens although its file {file} is {how}");
                };
                let names_place = message.contains(host.path().to_str().unwrap());
                assert!(names_place, "level {level}, {file} {how}: {message}");
            }
        }
    }
}

#[test]
fn a_damaged_backup_of_each_release_is_refused() {
    for level in LEVELS {
        let whole = fs::read(fixture(level, "backup")).unwrap();
        let mut changed = whole.clone();
        changed[whole.len() / 2] ^= 1;
        for bytes in [
            &changed[..],
            &whole[..whole.len() - 1],
            &whole[..whole.len() / 2],
            &[],
        ] {
            let message = read_backup(level, bytes).map(drop).unwrap_err().to_string();
            assert!(message.contains("backup"), "level {level}: {message}");
        }
    }
}
