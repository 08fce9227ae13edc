//! An edit changes what its text changes, and keeps all else.

use model::object::{Meta, Network, Service, StoredFile};
use model::spec::{FileSpec, StackSpec};
use model::{ConfigId, NetworkId, NodeId, SecretId, ServiceId};

use super::*;
use crate::stack::load::machine::Disk;

const FILE: &str = "# The shop.
services:
  web:
    build: .
    environment: {A: one, B: $B}
    env_file: [{path: absent.env, required: false}]
    ports: ['127.0.0.1:8080:80']
    routes: [{host: Shop.example.com, port: 80}]
    volumes: ['./data:/data', './conf:/conf:ro']
    secrets: [key, word]
    depends_on: {once: {condition: service_completed_successfully}}
  once: {image: tool, restart: 'no'}
secrets: {key: {file: key.txt}, word: {environment: WORD}}
";

fn stored<Id, const IS_SECRET: bool>(id: Id, spec: FileSpec<IS_SECRET>) -> Arc<StoredFile<Id, IS_SECRET>> {
    Arc::new(StoredFile {
        id,
        meta: Meta::default(),
        owner: None,
        is_earlier: false,
        spec: Arc::new(spec),
    })
}

/// The stack after an `up` in a folder that is gone, and after commands have changed its service `web`.
fn deployed() -> OpenedStack {
    let folder = tempfile::tempdir().unwrap();
    std::fs::create_dir(folder.path().join("conf")).unwrap();
    for (name, text) in [
        ("compose.yaml", FILE),
        ("Dockerfile", "FROM a"),
        ("key.txt", "k"),
        ("conf/a", "a"),
    ] {
        std::fs::write(folder.path().join(name), text).unwrap();
    }
    let machine = Machine {
        renderer: None,
        origin: StackOrigin::Outside { host: "h".into() },
        folder: folder.path().display().to_string(),
        home: "/root".into(),
        vars: [("B".into(), "b".into()), ("WORD".into(), "w".into())].into(),
        files: Box::new(Disk),
    };
    let options = ProjectOptions {
        reading: Reading::Compose,
        name: Some("shop".into()),
        ..ProjectOptions::default()
    };
    let mut project = FoundProject::find(&machine, &options, &NoMessages)
        .unwrap()
        .load()
        .unwrap();
    let node = ProjectNode::Local(NodeId(1));
    let mut stack = project.convert(node, &[]).unwrap().stack;
    stack.services.sort_by_key(|spec| spec.name != "shop_web");
    let web = &mut stack.services[0];
    web.routes.iter_mut().for_each(Route::normalize);
    web.mode = ServiceMode::Replicated { replicas: 3 };
    web.task.container.image += &format!("@sha256:{}", "a".repeat(64));
    web.task.container.env.push("LATER=1".into());
    let mut live = Vec::from_iter(
        stack
            .services
            .into_iter()
            .map(|spec| Object::Service(Arc::new(Service::new(ServiceId(1), Meta::default(), spec)))),
    );
    live.extend(stack.networks.into_iter().map(|spec| {
        Object::Network(Arc::new(Network {
            id: NetworkId::NIL,
            meta: Meta::default(),
            owner: None,
            spec,
            subnets: Vec::new(),
            vni: 0,
        }))
    }));
    live.extend(
        stack
            .secrets
            .into_iter()
            .map(|spec| Object::Secret(stored(SecretId::NIL, spec))),
    );
    live.extend(
        stack
            .configs
            .into_iter()
            .map(|spec| Object::Config(stored(ConfigId::NIL, spec))),
    );
    OpenedStack {
        source: project.source(node, "h"),
        name: "shop".into(),
        reading: Reading::Compose,
        live,
        ..OpenedStack::default()
    }
}

fn edit(stack: &OpenedStack, from: &str, to: &str) -> Result<(StackSpec, StackSource), StackError> {
    let mut source = stack.source.clone();
    source
        .files
        .values_mut()
        .for_each(|text| *text = text.replace(from, to));
    assert_ne!(source, stack.source);
    let [opened, edited] = stack.convert(&source, &NoMessages)?;
    Ok((
        change::apply(&opened.converted.stack, &edited.converted.stack, &stack.live)?,
        edited.source,
    ))
}

#[test]
fn one_key_changes_one_field_with_and_without_a_source() {
    let mut exported = deployed();
    exported.export("/none", "stack.yml");
    for stack in [deployed(), exported] {
        let live = || Vec::from_iter(stack.services().into_iter().map(Arc::unwrap_or_clone));
        let (mut variable, mut port) = (live(), live());
        variable[0].task.container.env[0] = "A=two".into();
        port[0].endpoint.ports[0].published = 9090;
        for (from, to, wanted) in [
            ("services:", "services: # all", live()),
            ("A: one", "A: two", variable),
            ("8080", "9090", port),
        ] {
            let (made, _) = edit(&stack, from, to).unwrap();
            assert_eq!(made.services, wanted, "{to}");
            assert!(made.secrets.is_empty() && made.configs.is_empty() && made.networks.is_empty());
            assert_eq!(
                [
                    made.external_secrets,
                    made.external_configs,
                    made.external_networks
                ]
                .concat()
                .len(),
                4
            );
        }
    }
}

#[test]
fn an_added_number_of_replicas_holds_also_if_it_is_the_default() {
    for (line, replicas) in [("scale: 1", 1), ("deploy: {replicas: 1}", 1), ("user: a", 3)] {
        let (made, _) = edit(&deployed(), "build: .", &format!("build: .\n    {line}")).unwrap();
        assert_eq!(
            made.services[0].mode,
            ServiceMode::Replicated { replicas },
            "{line}"
        );
    }
}

#[test]
fn the_source_of_an_edit_keeps_its_place_and_has_no_stand_in() {
    let stack = deployed();
    let mut wanted = StackSource {
        is_edited: true,
        // The texts and variables may be those of another user.
        trusted_owner: None,
        ..stack.source.clone()
    };
    wanted
        .files
        .insert("compose.yaml".into(), FILE.replace("A: one", "A: two"));
    assert_eq!(edit(&stack, "A: one", "A: two").unwrap().1, wanted);
}

#[test]
fn files_that_have_travelled_go_with_their_mount() {
    let (made, _) = edit(&deployed(), ", './conf:/conf:ro'", "").unwrap();
    let container = &made.services[0].task.container;
    assert_eq!(
        (
            container.mounts.len(),
            container.configs.len(),
            made.external_configs.len()
        ),
        (1, 0, 0)
    );
}

#[test]
fn unknown_content_is_never_deployed() {
    for (from, to) in [
        ("key.txt", "other.txt"),
        ("key.txt", "Dockerfile"),
        ("A: one", "A: $WORD"),
        ("absent.env", "/etc/hostname"),
    ] {
        assert!(edit(&deployed(), from, to).is_err(), "{to}");
    }
}

/// The stack, with a file that differs from the services.
fn with_text(from: &str, to: &str) -> OpenedStack {
    let mut stack = deployed();
    stack
        .source
        .files
        .insert("compose.yaml".into(), FILE.replace(from, to));
    stack
}

#[test]
fn an_edit_that_would_lack_its_effect_is_refused() {
    let mut stack = with_text("8080", "7070");
    stack.source.omitted.push("absent.env".into());
    for (from, to, wanted) in [
        ("env_file:", "# env_file:", "does not keep"),
        ("build: .", "build: {context: ., target: test}", "builds nothing"),
        ("7070", "9090", "in place of 7070"),
        ("ports:", "# ports:", "in place of 7070"),
    ] {
        let said = edit(&stack, from, to).unwrap_err().to_string();
        assert!(said.contains(wanted), "{to}: {said}");
    }
    edit(&stack, "7070", "8080").unwrap();
}

#[test]
fn the_renewal_of_an_image_follows_its_pull_policy() {
    let (plain, always) = ("image: tool,", "image: tool, pull_policy: always,");
    let (made, _) = edit(&deployed(), plain, always).unwrap();
    assert!(made.services[1].renews_image);
    let mut stack = with_text(plain, always);
    let live = Service::new(ServiceId(1), Meta::default(), made.services[1].clone());
    stack.live[1] = Object::Service(Arc::new(live));
    assert!(!edit(&stack, always, plain).unwrap().0.services[1].renews_image);
}

#[test]
fn a_running_service_of_an_inactive_profile_is_edited() {
    let stack = with_text("build: .", "build: .\n    profiles: [debug]");
    let (made, _) = edit(&stack, "A: one", "A: two").unwrap();
    assert_eq!(made.services[0].task.container.env[0], "A=two");
}

#[test]
fn a_setting_is_written_only_where_it_changes_nothing_else() {
    let set = |stack: &OpenedStack, service: &str, variable: Option<&str>, value: &str| {
        let setting = ServiceSetting {
            variable: variable.map(str::to_owned),
            value: value.into(),
        };
        let source = stack.with_setting(service, &setting);
        source.map(|source| source.map(|source| source.files[&source.compose_files[0]].clone()))
    };
    let mut stack = deployed();
    for (service, variable, value, wanted) in [
        (
            "shop_web",
            Some("A"),
            "{{$a}}",
            Some(FILE.replace("A: one", "A: \"{{$$a}}\"")),
        ),
        ("shop_once", None, "tool:2", Some(FILE.replace("tool", "tool:2"))),
        ("shop_web", Some("A"), "one", None),
        ("shop_absent", None, "tool:2", None),
    ] {
        assert_eq!(set(&stack, service, variable, value).unwrap(), wanted);
    }
    for text in stack.source.files.values_mut() {
        *text = text.replace("A: one", "A: &a one, C: *a");
    }
    assert!(set(&stack, "shop_web", Some("A"), "two").is_err());
    assert!(set(&stack, "shop_web", Some("C"), "two").is_ok());
}

#[test]
fn a_setting_is_stored_as_the_file_would_store_it() {
    let stack = deployed();
    let (made, _) = edit(&stack, "A: one", "A: '{{.Node.ID}}'").unwrap();
    let setting = ServiceSetting {
        variable: Some("A".into()),
        value: "{{.Node.ID}}".into(),
    };
    let line = format!("A={}", setting.stored(stack.reading).value);
    assert!(
        made.services
            .iter()
            .any(|spec| spec.task.container.env.contains(&line))
    );
}
