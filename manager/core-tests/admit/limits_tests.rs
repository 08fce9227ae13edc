//! Tests of `admit::limits`.

use manager_core::admit;
use model::ConfigId;
use model::check::WORD_MAX;
use model::spec::{CONFIG_MAX, ConfigRef, ConfigSpec, Dependency, FileTarget, ServiceSpec, StackSpec};

use crate::orchestrate::tests::{Sim, spec};

fn large(number: usize) -> ConfigSpec {
    ConfigSpec {
        name: format!("large{number}"),
        data: vec![b'x'; CONFIG_MAX],
        ..ConfigSpec::default()
    }
}

#[test]
fn the_files_of_a_container_have_a_limit() {
    for (configs, dependencies, wanted) in [(32, 33, ""), (33, 0, "more than 32 MiB")] {
        let mut sim = Sim::new(0);
        let made = admit::create_file(&sim.state, large(0), sim.now, &mut sim.ids);
        sim.admit(made);
        let mut web = spec("a", 1);
        web.task.container.configs = Vec::from_iter((0..configs).map(|n| ConfigRef {
            id: ConfigId::NIL,
            name: "large0".into(),
            target: FileTarget {
                name: format!("/f{n}"),
                uid: 0,
                gid: 0,
                mode: 0o444,
            },
        }));
        web.task.depends_on = Vec::from_iter((0..dependencies).map(|n| Dependency {
            service: format!("s{n}"),
            optional: true,
            ..Dependency::default()
        }));
        let refusal = admit::create_service(&sim.state, web, sim.now, &mut sim.ids).err();
        let said = refusal.map(|why| why.to_string()).unwrap_or_default();
        assert!(
            said.contains(wanted) && said.is_empty() == wanted.is_empty(),
            "{wanted}: {said}"
        );
    }
}

#[test]
fn the_size_of_a_deploy_is_known_without_a_cluster() {
    for (count, problems) in [(31, 0), (32, 1)] {
        let stack = StackSpec {
            configs: (0..count).map(large).collect(),
            ..StackSpec::default()
        };
        assert_eq!(model::check::stack(&stack).len(), problems);
    }
}

#[test]
fn a_list_beyond_its_limit_is_told_the_limit() {
    type Fill = fn(&mut ServiceSpec, usize);
    let rows: [(Fill, &str); 3] = [
        (
            |s, n| s.task.container.env = (0..n).map(|n| format!("V{n}=")).collect(),
            "environment variables",
        ),
        (
            |s, n| s.labels = (0..n).map(|n| (format!("l{n}"), String::new())).collect(),
            "1000 labels",
        ),
        (
            |s, n| {
                let target = |n| FileTarget {
                    name: format!("/f{n}"),
                    uid: 0,
                    gid: 0,
                    mode: 0o444,
                };
                let c = &mut s.task.container;
                c.configs = Vec::from_iter((1..n).map(|n| ConfigRef {
                    id: ConfigId::NIL,
                    name: "a".into(),
                    target: target(n),
                }));
                c.secrets = vec![model::spec::SecretRef {
                    id: model::SecretId::NIL,
                    name: "a".into(),
                    target: target(0),
                    variable: String::new(),
                }];
            },
            "configs together",
        ),
    ];
    for (fill, wanted) in rows {
        let [within, beyond] = [1_000, 1_001].map(|count| {
            let mut web = spec("a", 1);
            fill(&mut web, count);
            model::check::service(&web)
        });
        assert!(within.is_empty(), "{within:?}");
        assert!(beyond[0].message.contains(wanted), "{beyond:?}");
    }
}

#[test]
fn a_variable_must_fit_the_kernel_also_if_a_secret_fills_it() {
    for (bytes, is_refused) in [(WORD_MAX - 3, false), (WORD_MAX - 2, true)] {
        let (mut sim, value) = (Sim::new(0), "x".repeat(bytes));
        let (mut plain, mut filled) = (spec("a", 1), spec("a", 1));
        plain.task.container.env = vec![format!("V={value}")];
        let secret = model::spec::SecretSpec {
            name: "long".into(),
            data: value.into_bytes(),
            ..Default::default()
        };
        let made = admit::create_file(&sim.state, secret, sim.now, &mut sim.ids);
        sim.admit(made);
        filled.task.container.secrets = vec![model::spec::SecretRef {
            id: model::SecretId::NIL,
            name: "long".into(),
            target: FileTarget {
                name: String::new(),
                uid: 0,
                gid: 0,
                mode: 0,
            },
            variable: "V".into(),
        }];
        for web in [plain, filled] {
            let refusal = admit::create_service(&sim.state, web, sim.now, &mut sim.ids).err();
            let is_named = refusal
                .as_ref()
                .map(|why| why.to_string().contains("variable V must"));
            assert_eq!(is_named, is_refused.then_some(true), "{refusal:?}");
        }
    }
}
