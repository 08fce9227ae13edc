//! Tests: the words of a difference, and that no difference stays unseen.

use std::sync::Arc;
use std::time::Duration;

use model::object::{Meta, Secret};
use model::spec::{FileTarget, Healthcheck, SecretRef, ServiceMode};
use model::{Bytes, SecretId};
use prost::Message;

use super::lines::LINES_MAX;
use super::*;
use crate::spec::tests::variants::{Change, DOCKERS, OURS, SAME_JSON, base, changed, with_all, words};

fn shown(changes: &[FieldChange]) -> String {
    let side = |value: &Option<String>| value.clone().unwrap_or_else(|| "-".into());
    let line = |c: &FieldChange| format!("{}: {} > {}", c.path, side(&c.old), side(&c.new));
    changes.iter().map(line).collect::<Vec<_>>().join("; ")
}

fn secret(id: SecretId) -> SecretRef {
    let target = FileTarget {
        name: "key".into(),
        uid: 0,
        gid: 0,
        mode: 0o400,
    };
    let name = "shop_key".into();
    SecretRef {
        id,
        name,
        target,
        variable: String::new(),
    }
}

#[test]
fn a_difference_has_the_path_the_old_and_the_new_value() {
    let rows: &[(Change, &str)] = &[
        (|_| {}, ""),
        (
            |s| s.task.container.image = "nginx:2".into(),
            "image: nginx:1 > nginx:2",
        ),
        (
            |s| s.mode = ServiceMode::Replicated { replicas: 0 },
            "replicas: 1 > 0",
        ),
        (
            |s| s.update.delay = Duration::from_millis(1500),
            "update_config.delay: 0s > 1.5s",
        ),
        (|s| s.task.container.init = Some(false), "init: - > false"),
        (
            |s| s.task.container.args = words(&["sh", "a b", ""]),
            r#"command: - > sh "a b" """#,
        ),
        (
            |s| s.task.container.env = words(&["C=", "A=1", "B=3"]),
            "environment.B: 2 > 3; environment.C: - > ",
        ),
        (
            |s| s.task.container.env.reverse(),
            "environment (order): A, B > B, A",
        ),
        (
            |s| s.task.container.env.push("A=1".into()),
            "environment.A (2): - > 1",
        ),
        (
            |s| s.task.resources.limits.memory = Bytes(64 << 20),
            "resources.limits.memory: 0B > 64MiB",
        ),
        (
            |s| s.task.resources.limits.memory = Bytes((64 << 20) + 1),
            "resources.limits.memory: 0B > 67108865B",
        ),
        (
            |s| s.task.container.healthcheck = Some(Healthcheck::default()),
            "healthcheck.interval: - > 0s",
        ),
        (
            |s| s.task.container.secrets = vec![secret(SecretId::NIL)],
            "secrets.shop_key: version=000000000000 target=key mode=0400 > version=new target=key mode=0400",
        ),
    ];
    let mut old = base();
    old.task.container.env = words(&["A=1", "B=2"]);
    old.task.container.secrets = vec![secret(SecretId(7))];
    for (change, want) in rows {
        let mut new = old.clone();
        change(&mut new);
        assert_eq!(shown(&fields(&old, &new)), *want);
    }
}

#[test]
fn all_specs_that_differ_have_a_field_that_differs() {
    let variants = || DOCKERS.iter().chain(OURS).chain(SAME_JSON);
    let specs: Vec<_> = variants()
        .map(|(name, change)| (name, changed(*change)))
        .collect();
    for (one, a) in &specs {
        for (other, b) in &specs {
            assert_eq!(fields(a, b).is_empty(), a == b, "{one}, and {other}");
        }
    }
}

/// A field that the tables list, but drop or round, would be found here.
#[test]
fn a_change_of_any_byte_of_an_encoded_spec_is_seen() {
    let mut spec = with_all(&[DOCKERS, OURS].concat());
    // Ids are shown by their first digits.
    let ids = |s: &ServiceSpec| {
        let (task, container) = (&s.task, &s.task.container);
        let secrets = container.secrets.iter().map(|r| r.id.0);
        let configs = container.configs.iter().map(|r| r.id.0);
        let networks = task.networks.iter().map(|n| n.network.0);
        secrets.chain(configs).chain(networks).collect::<Vec<_>>()
    };
    let encoded = proto::types::ServiceSpec::from(&spec).encode_to_vec();
    let decode = |bytes: &[u8]| ServiceSpec::try_from(proto::types::ServiceSpec::decode(bytes).ok()?).ok();
    spec = decode(&encoded).expect("the spec can be read");
    let mut seen = 0;
    for at in 0..encoded.len() {
        let mut bytes = encoded.clone();
        bytes[at] ^= 1;
        if let Some(other) = decode(&bytes).filter(|other| *other != spec && ids(other) == ids(&spec)) {
            assert!(!fields(&spec, &other).is_empty(), "byte {at}: {other:?}");
            seen += 1;
        }
    }
    assert!(seen > 200, "only {seen} changes were readable");
}

#[test]
fn nothing_of_the_data_of_a_secret_is_shown() {
    let spec = |data: &str| SecretSpec {
        data: data.into(),
        ..SecretSpec::default()
    };
    let hidden = [FieldChange::hidden_content()];
    assert_eq!(fields(&spec("hunter2"), &spec("correct horse")), hidden);
    let stored = |id| {
        Object::Secret(Arc::new(Secret {
            id: SecretId(id),
            meta: Meta::default(),
            owner: None,
            is_earlier: false,
            spec: Arc::new(spec("")),
        }))
    };
    assert_eq!(objects(Some(&stored(1)), Some(&stored(2))), hidden);
    assert_eq!(objects(Some(&stored(1)), Some(&stored(1))), []);
}

#[test]
fn a_config_shows_the_lines_that_differ() {
    let rows: &[(&[u8], &[u8], &[&str])] = &[
        (b"a\nb\nc\n", b"a\nB\nc\n", &["-2: b", "+2: B"]),
        (b"a\nb\nc\nd\n", b"b\nc\nx\nd\ne\n", &["-1: a", "+3: x", "+5: e"]),
        (b"a\n", b"a", &["-1: a", "+1: a (no line end)"]),
        (b"a\n", b"a\na\n", &["+2: a"]),
        (b"a\n", b"\xff\n", &[]),
    ];
    let lines = |old: &[u8], new: &[u8]| {
        let spec = |data: &[u8]| ConfigSpec {
            data: data.into(),
            ..ConfigSpec::default()
        };
        fields(&spec(old), &spec(new)).remove(0).lines
    };
    for (old, new, want) in rows {
        assert_eq!(lines(old, new), *want);
    }
    let many = lines("a\n".repeat(100_000).as_bytes(), "b\n".repeat(100_000).as_bytes());
    assert_eq!(many[LINES_MAX..], ["and 199980 more"]);
}
