//! Which files, variables and name a project has.

use std::cell::RefCell;

use super::*;

#[derive(Default)]
struct Heard(RefCell<Vec<String>>);

impl Messages for Heard {
    fn note(&self, text: &str) {
        self.0.borrow_mut().push(text.to_owned());
    }

    fn warn(&self, text: &str) {
        self.note(text);
    }
}

const WEB: &str = "services: {web: {image: 'web:${V:-none}'}}";

/// Loads a project in the folder `My.Shop/sub` or `My.Shop`. Returns its name and images, or its error, and then all messages.
fn outcome(files: &[(&str, &str)], words: &str) -> String {
    let root = tempfile::tempdir().unwrap();
    let mut folder = root.path().join("My.Shop");
    std::fs::create_dir_all(folder.join("sub")).unwrap();
    for (name, text) in files {
        std::fs::write(folder.join(name), text).unwrap();
    }
    let mut machine = Machine::of_process().unwrap();
    machine.vars.clear();
    let mut options = ProjectOptions {
        reading: Reading::Compose,
        ..ProjectOptions::default()
    };
    for word in words.split_whitespace() {
        match word.split_once('=').unwrap_or((word, "")) {
            ("cd", below) => folder.push(below),
            ("-f", name) => options.files.push(name.into()),
            ("-p", name) => options.name = Some(name.into()),
            ("--env-file", name) => options.env_files.push(name.into()),
            ("--profile", name) => options.profiles.push(name.into()),
            ("--strict", _) => options.strict = true,
            ("swarm", _) => options.reading = Reading::Swarm,
            (name, value) => drop(machine.vars.insert(name.into(), value.into())),
        }
    }
    machine.folder = folder.display().to_string();
    let heard = Heard::default();
    let result = FoundProject::find(&machine, &options, &heard).and_then(|found| {
        let mut project = found.load()?;
        project.check_name()?;
        let stack = project.convert(ProjectNode::Unknown, &[]).unwrap().stack;
        project.judge(Vec::new(), &[], &heard)?;
        let images = stack.services.iter().map(|s| s.task.container.image.as_str());
        Ok(format!("{} {}", project.name, Vec::from_iter(images).join(",")))
    });
    let mut lines = vec![result.unwrap_or_else(|error| format!("error {error}"))];
    lines.extend(heard.0.take());
    lines.join(" | ").replace(&root.path().display().to_string(), "")
}

#[test]
fn a_project_is_found_as_compose_finds_it() {
    let other = "services: {web: {image: other}}";
    let named = "name: books\nservices: {web: {image: '${COMPOSE_PROJECT_NAME}'}}";
    let profiles = "services: {a: {image: a, profiles: [x]}, b: {image: b, profiles: [y]}}";
    let unset = "services: {web: {image: 'web${V}'}}";
    let dot_env = "Using the variables of .env";
    type Row<'a> = (&'a [(&'a str, &'a str)], &'a str, &'a str);
    #[rustfmt::skip]
    let rows: &[Row<'_>] = &[
        (&[("docker-compose.yaml", WEB)], "", "myshop web:none"),
        (&[("compose.yml", WEB), ("docker-compose.yml", other)], "", "myshop web:none | docker-compose.yml is not read, because compose.yml comes first"),
        (&[("compose.yaml", WEB), ("compose.override.yaml", other)], "", "myshop other | Using compose.yaml and compose.override.yaml"),
        (&[("compose.yaml", WEB), ("compose.override.yaml", other)], "-f=compose.yaml", "myshop web:none"),
        (&[("compose.yaml", WEB), (".env", "V=1")], "cd=sub", "myshop web:1 | Using /My.Shop/compose.yaml | Using the variables of /My.Shop/.env"),
        (&[("compose.yaml", WEB), (".env", "V=1")], "", &format!("myshop web:1 | {dot_env}")),
        (&[("compose.yaml", WEB), (".env", "V=1")], "V=shell", &format!("myshop web:shell | {dot_env}")),
        (&[("sub/a.yml", WEB), ("sub/.env", "V=2"), (".env", "V=1")], "-f=sub/a.yml", "sub web:2 | Using the variables of sub/.env"),
        (&[("compose.yaml", WEB), (".env", "V=1"), ("a", "V=2"), ("b", "V=${V}3")], "--env-file=a --env-file=b", "myshop web:23 | Using the variables of a | Using the variables of b"),
        (&[("a.yml", other), ("b.yml", WEB), (".env", "COMPOSE_FILE=a.yml:b.yml\nV=1")], "", &format!("myshop web:1 | {dot_env}")),
        (&[("a.yml", WEB), ("b.yml", other)], "COMPOSE_FILE=a.yml,b.yml COMPOSE_PATH_SEPARATOR=,", "myshop other"),
        (&[("compose.yaml", WEB), (".env", "V=1"), ("a", "V=2"), ("b", "V=${V}3")], "COMPOSE_ENV_FILES=a,b", "myshop web:23 | Using the variables of a | Using the variables of b"),
        (&[("compose.yaml", WEB), (".env", "V=1")], "COMPOSE_ENV_FILES=a --env-file=.env", &format!("myshop web:1 | {dot_env}")),
        (&[("compose.yaml", WEB), (".env", "V=1")], "COMPOSE_DISABLE_ENV_FILE=true", "myshop web:none"),
        (&[("compose.yaml", WEB), (".env", "V=1")], "COMPOSE_DISABLE_ENV_FILE=0 COMPOSE_ENV_FILES=", &format!("myshop web:1 | {dot_env}")),
        (&[("compose.yaml", named)], "", "books books"),
        (&[("compose.yaml", named), (".env", "COMPOSE_PROJECT_NAME=env")], "", &format!("env env | {dot_env}")),
        (&[("compose.yaml", named)], "COMPOSE_PROJECT_NAME=shell -p=flag", "flag flag"),
        (&[("compose.yaml", profiles), (".env", "COMPOSE_PROFILES=x, y")], "", &format!("myshop a,b | {dot_env}")),
        (&[("compose.yaml", profiles)], "COMPOSE_PROFILES=x --profile=y", "myshop b"),
        (&[("s.yml", WEB), (".env", "V=1")], "swarm -f=s.yml -p=s", "s web:none | .env is not read, as with Docker's stacks: `rswarm up` reads it, and so does --env-file .env"),
        (&[("s.yml", WEB), (".env", "V=1")], "swarm -f=s.yml -p=s --env-file=.env", &format!("s web:1 | {dot_env}")),
    ];
    for (files, words, wanted) in rows {
        assert_eq!(outcome(files, words), *wanted, "{words} with {files:?}");
    }
    #[rustfmt::skip]
    let beginnings: &[Row<'_>] = &[
        (&[], "", "error there is no compose.yaml or docker-compose.yml in /My.Shop or"),
        (&[("compose.yaml", WEB)], "--env-file=gone", "error read gone: "),
        (&[("compose.yaml", WEB), (".env", "V='open")], "", "error .env:1:"),
        (&[("compose.yaml", unset)], "", "myshop web | compose.yaml:1:"),
        (&[("compose.yaml", unset)], "--strict", "error compose.yaml:1:"),
        (&[("compose.yaml", WEB)], "-p=a/b", "error "),
    ];
    for (files, words, wanted) in beginnings {
        let got = outcome(files, words);
        assert!(got.starts_with(wanted), "{words} with {files:?}: {got}");
    }
}

#[test]
fn the_source_has_what_was_read_and_no_content_of_a_secret() {
    let file =
        "{include: [more.yml], secrets: {a: {environment: KEY}, b: {file: key}, c: {environment: IDLE}},
  services: {db: {image: 'db:$TAG', env_file: db.env, secrets: [a, b]}}}";
    let large = format!("V=1\n#{}", "x".repeat(model::spec::STACK_SOURCE_BYTES));
    for (dot_env, wanted) in [
        ("V=1", ".env compose.yaml db.env more.yml TAG"),
        ("V=1\nexport KEY=s3cret", "compose.yaml db.env more.yml TAG V"),
        ("V=1\nKEY=${UNUSED}", "compose.yaml db.env more.yml TAG V"),
        ("V=1\nIDLE=s3cret", "compose.yaml db.env more.yml TAG V"),
        (large.as_str(), ""),
    ] {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("compose.yaml", file),
            ("more.yml", WEB),
            (".env", dot_env),
            ("db.env", "A=1"),
            ("key", "s3cret"),
        ] {
            std::fs::write(folder.path().join(name), text).unwrap();
        }
        let mut machine = Machine::of_process().unwrap();
        machine.folder = folder.path().display().to_string();
        machine.vars = [("TAG", "2"), ("KEY", "s3cret"), ("UNUSED", "s3cret")]
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into();
        let options = ProjectOptions {
            reading: Reading::Compose,
            name: Some("shop".into()),
            ..ProjectOptions::default()
        };
        let mut project = FoundProject::find(&machine, &options, &Heard::default())
            .unwrap()
            .load()
            .unwrap();
        project.convert(ProjectNode::Unknown, &[]).unwrap();
        let source = project.source(ProjectNode::Unknown, "");
        let names = Vec::from_iter(source.files.keys().chain(source.variables.keys()).cloned());
        assert_eq!(names.join(" "), wanted);
        assert!(source.folder == machine.folder && !format!("{source:?}").contains("s3cret"));
    }
}

#[test]
fn a_link_with_another_name_than_the_project_needs_a_written_name() {
    let root = tempfile::tempdir().unwrap();
    let at = |name: &str| root.path().canonicalize().unwrap().join(name);
    std::fs::create_dir(at("r1")).unwrap();
    std::os::unix::fs::symlink("r1", at("current")).unwrap();
    for (shell, line, wanted) in [
        ("current", "", true),
        ("current", "name: shop", false),
        ("current", "name: r1", false),
        ("r1", "", false),
        ("gone", "", false),
    ] {
        std::fs::write(at("r1/compose.yaml"), format!("{line}\n{WEB}")).unwrap();
        let mut machine = Machine::of_process().unwrap();
        machine.folder = at("r1").display().to_string();
        machine.vars = [("PWD".to_owned(), at(shell).display().to_string())].into();
        let options = ProjectOptions {
            reading: Reading::Compose,
            ..ProjectOptions::default()
        };
        let heard = Heard::default();
        let found = FoundProject::find(&machine, &options, &heard).unwrap();
        assert_eq!(
            found.load().unwrap().link_advice().is_some(),
            wanted,
            "{shell} {line}"
        );
    }
}

const POD: &str = "apiVersion: v1
kind: Pod
metadata: {name: db}
spec:
  containers: [{name: db, image: db, envFrom: [{secretRef: {name: db}}]}]
---
apiVersion: v1
kind: Secret
metadata: {name: db}
stringData: {fixed: s3cret, random: RANDOM}
";

#[test]
fn manifests_are_found_in_files_and_folders() {
    for (words, wanted) in [
        ("-f=sub", "sub db"),
        ("cd=sub", "sub db | Using the Kubernetes files"),
        ("swarm -p=shop -f=sub/pod.yml", "shop db"),
        ("-f=.", "error read .: it is a folder without"),
    ] {
        let found = outcome(&[("sub/pod.yml", POD), ("sub/README", "text")], words);
        assert!(found.starts_with(wanted), "{words}: {found}");
    }
}

#[test]
fn a_file_in_another_encoding_hides_no_problem_of_other_manifests() {
    let wrong = POD.replace("kind: Pod", "kind: Pood");
    for words in ["-f=sub", "-f=sub/a.yml -f=sub/b.yml"] {
        for (text, is_wrong) in [(POD, false), (wrong.as_str(), true)] {
            let found = outcome(&[("sub/a.yml", "a\0\0\0"), ("sub/b.yml", text)], words);
            assert!(
                found.starts_with("error read sub/a.yml: it is neither"),
                "{found}"
            );
            assert_eq!(found.contains("sub/b.yml:"), is_wrong, "{found}");
        }
    }
}

#[test]
fn secrets_that_helm_may_have_made_up_are_marked_and_no_source_has_them() {
    use std::sync::atomic::{AtomicU8, Ordering};

    use model::spec::SecretWish::{Ask, Keep, Replace, Retain};

    use crate::stack::load::render::{RenderCall, Renderer};

    fn output(number: u8) -> Vec<u8> {
        format!("---\n# Source: shop/templates/db.yaml\n{POD}")
            .replace("RANDOM", &format!("p{number}"))
            .into_bytes()
    }
    struct CountingHelm(AtomicU8);
    impl Renderer for CountingHelm {
        fn render(&self, _: &RenderCall) -> Result<Vec<u8>, StackError> {
            let release = serde_json::json!({
                "manifest": String::from_utf8(output(self.0.fetch_add(1, Ordering::Relaxed))).unwrap(),
                "info": {},
                "chart": {"metadata": {"version": "1"}, "files": [{"name": "crds/a.yaml"}]},
            });
            Ok(release.to_string().into())
        }
    }
    let mut machine = Machine::of_process().unwrap();
    let folder = tempfile::tempdir().unwrap();
    std::fs::create_dir(folder.path().join("shop")).unwrap();
    std::fs::write(folder.path().join("shop/Chart.yaml"), "name: shop").unwrap();
    machine.folder = folder.path().display().to_string();
    machine.renderer = Some(Box::new(CountingHelm(AtomicU8::new(0))));
    for (file, keeps_secrets, new, wanted) in [
        ("shop", false, None, [None, Some(Keep)]),
        ("shop", false, Some("*"), [None, Some(Replace)]),
        ("shop", false, Some("db"), [None, Some(Replace)]),
        ("-", false, None, [Some(Ask), Some(Ask)]),
        ("-", true, Some("shop_db.fixed"), [Some(Replace), Some(Retain)]),
    ] {
        let options = ProjectOptions {
            files: vec![file.into()],
            name: Some("shop".into()),
            standard_input: output(0),
            manifests: ManifestChoices {
                keeps_secrets,
                new_secrets: Vec::from_iter(new.map(String::from)),
                ..ManifestChoices::default()
            },
            ..ProjectOptions::default()
        };
        let mut project = FoundProject::find(&machine, &options, &Heard::default())
            .unwrap()
            .load()
            .unwrap();
        let name = &project.found.texts.next.sources[0][0].name;
        assert_eq!(name.ends_with("db.yaml (rendered document 1)"), file != "-");
        let warns = project.found.warnings.iter().any(|w| w.message.contains("crds/"));
        assert_eq!(warns, file != "-");
        let secrets = project.convert(ProjectNode::Unknown, &[]).unwrap().stack.secrets;
        assert_eq!(
            Vec::from_iter(
                secrets
                    .iter()
                    .map(|spec| spec.generated.as_ref().map(|own| own.wish))
            ),
            wanted
        );
        assert!(!format!("{:?}", project.source(ProjectNode::Unknown, "")).contains("s3cret"));
    }
}

#[test]
fn a_chart_that_does_not_render_still_names_its_stack_but_a_mistyped_one_does_not() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(folder.path().join("shop/empty")).unwrap();
    std::fs::write(folder.path().join("shop/Chart.yaml"), "").unwrap();
    let mut machine = Machine::of_process().unwrap();
    machine.folder = folder.path().display().to_string();
    for (file, wanted) in [
        ("shop", Some("shop")),
        ("shop/empty", None),
        ("shop/none.tgz", None),
    ] {
        let options = ProjectOptions {
            reading: Reading::Compose,
            files: vec![file.into()],
            ..ProjectOptions::default()
        };
        let loaded = FoundProject::load_whole(&machine, &options, &Heard::default());
        assert_eq!(loaded.ok().map(|project| project.name).as_deref(), wanted);
    }
}

#[test]
fn manifests_that_nobody_has_named_may_be_unrelated_to_a_named_stack() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("pod.yml"), POD).unwrap();
    let mut machine = Machine::of_process().unwrap();
    machine.folder = folder.path().display().to_string();
    for (name, file, wanted) in [
        (Some("k"), None, true),
        (Some("k"), Some("pod.yml"), false),
        (None, None, false),
    ] {
        let options = ProjectOptions {
            name: name.map(String::from),
            files: Vec::from_iter(file.map(String::from)),
            ..ProjectOptions::default()
        };
        let project = FoundProject::load_whole(&machine, &options, &Heard::default()).unwrap();
        assert_eq!(project.may_be_unrelated(), wanted);
    }
}

#[test]
fn a_problem_of_a_commit_names_the_path_in_the_repository() {
    let mut machine = Machine::of_process().unwrap();
    machine.renderer = None;
    machine.origin = model::spec::StackOrigin::Commit {
        repository: String::new(),
        reference: String::new(),
        path: "charts/shop/".into(),
        commit: String::new(),
    };
    assert_eq!(machine.shown("."), "charts/shop");
    let mut texts = ProjectTexts::default();
    texts.add_other(&machine, "./a.tgz", &ManifestChoices::default());
    assert_eq!(texts.problems[0].file, "render charts/shop/a.tgz");
}
