//! Tests of the limits and options of a load, with files that are made up on demand.

use deploy::{Compose, Files, FolderEntry, Project, ReadError, Source};
use model::spec::Reading;

/// A machine on which each file `/p/N.yaml` has the text that the function gives for N.
struct NumberedFiles<'a>(&'a dyn Fn(usize) -> String);

impl Files for NumberedFiles<'_> {
    fn read(&self, path: &str, _: usize) -> Result<Vec<u8>, ReadError> {
        let number = path
            .strip_prefix("/p/")
            .and_then(|name| name.strip_suffix(".yaml")?.parse().ok());
        number.map(|n| self.0(n).into_bytes()).ok_or(ReadError::Missing)
    }

    fn list(&self, _: &str) -> Result<Vec<FolderEntry>, ReadError> {
        Err(ReadError::Missing)
    }

    fn entry(&self, _: &str) -> Result<FolderEntry, ReadError> {
        Err(ReadError::Missing)
    }
}

/// Loads the file 0, `copies` times. The error has all problems.
fn load(copies: usize, interpolate: bool, text: &dyn Fn(usize) -> String) -> Result<Compose, String> {
    let project = Project {
        reading: Reading::Compose,
        sources: &vec![
            Source {
                name: "0.yaml".into(),
                text: text(0)
            };
            copies
        ],
        folder: "/p",
        home: "/home/me",
        vars: &|name| (name == "LARGE").then(|| "x".repeat(1 << 20)),
        interpolate,
        profiles: &deploy::ChosenProfiles::default(),
        files: &NumberedFiles(text),
    };
    deploy::load(&project).map_err(|all| all.iter().map(|problem| format!("{problem}\n")).collect())
}

#[test]
fn a_project_beyond_a_limit_is_told_the_limit() {
    let until = |last: usize, n: usize, text: String| {
        if n < last {
            text
        } else {
            "services: {a: {image: x}}".into()
        }
    };
    let extends = |last, n| {
        until(
            last,
            n,
            format!(
                "services: {{a: {{extends: {{file: {}.yaml, service: a}}}}}}",
                n + 1
            ),
        )
    };
    let include = |last, n, times| {
        until(
            last,
            n,
            format!("include: [{}]", format!("{}.yaml,", n + 1).repeat(times)),
        )
    };
    let copies: String = (0..80).map(|n| format!("s{n}: {{extends: a}},")).collect();
    let rows: [(&dyn Fn(usize) -> String, &str); 9] = [
        (&|n| extends(32, n), ""),
        (&|n| extends(33, n), "more than 32 services"),
        (&|n| include(16, n, 1), ""),
        (&|n| include(17, n, 1), "more than 16 levels"),
        (&|n| include(1, n, 1_000), ""),
        (&|n| include(1, n, 1_001), "more than 1000 files"),
        (&|n| include(15, n, 8), "more than 1000 files"),
        (
            &|_| format!("services: {{a: {{image: $LARGE}}, {copies}}}"),
            "or 67108864 bytes",
        ),
        (
            &|_| format!("services: {{a: {{command: [{}]}}}}", "$LARGE,".repeat(10_000)),
            "or 67108864 bytes",
        ),
    ];
    for (text, part) in rows {
        let said = load(1, true, text).err().unwrap_or_default();
        assert!(
            said.contains(part) && said.is_empty() == part.is_empty(),
            "{part}: {said}"
        );
    }
    assert!(load(deploy::FILES_MAX, true, &|n| extends(0, n)).is_ok());
    assert!(load(deploy::FILES_MAX + 1, true, &|n| extends(0, n)).is_err());
}

#[test]
fn a_thousand_services_may_share_anchors() {
    let services: String = (0..1_000)
        .map(|n| format!("  s{n}: {{<<: *all, environment: *env}}\n"))
        .collect();
    let text = format!("x-all: &all {{image: x}}\nx-env: &env {{A: b}}\nservices:\n{services}");
    assert_eq!(
        load(1, true, &|_| text.clone()).unwrap().service_names().len(),
        1_000
    );
}

#[test]
fn without_variables_their_text_stays() {
    let text = "services: {web: {image: 'x:${TAG:-1}', environment: [A=$$B]}}";
    let yaml = load(1, false, &|_| text.into()).unwrap().to_yaml();
    assert!(yaml.contains("x:${TAG:-1}") && yaml.contains("A: $$B"), "{yaml}");
}

#[test]
fn the_name_of_the_project_is_a_variable() {
    for (top, name, image) in [
        ("name: ${X:-shop}", Some("shop"), "image: shop"),
        ("", None, "image: p"),
    ] {
        let compose = load(1, true, &|_| {
            format!("{top}\nservices: {{a: {{image: $COMPOSE_PROJECT_NAME}}}}")
        })
        .unwrap();
        assert_eq!(compose.name(), name);
        assert!(compose.to_yaml().contains(image));
    }
}

#[test]
fn paths_become_absolute() {
    let text = "services: {web: {image: x, env_file: e, volumes: ['./a:/a', 'v:/v', '../up:/u'], secrets: [s], configs: [c]}}\n\
                volumes: {v: }\nsecrets: {s: {file: ./k}}\nconfigs: {c: {file: ~/c}}";
    let mut compose = load(1, true, &|_| text.into()).unwrap();
    compose.absolute("/src/app", "/home/me");
    let yaml = compose.to_yaml();
    for part in [
        "path: /src/app/e",
        "source: /src/app/a",
        "source: v",
        "source: /src/up",
        "/src/app/k",
        "/home/me/c",
    ] {
        assert!(yaml.contains(part), "{part} in {yaml}");
    }
}

#[test]
fn too_many_ports_lead_to_the_network_of_the_host() {
    assert!(deploy::grammar::parse_ports("10000-14095:10000-14095/udp").is_ok());
    let said = deploy::grammar::parse_ports("10000-14096:10000-14096/udp").unwrap_err();
    assert!(said.to_string().contains("network_mode: host"), "{said}");
}
