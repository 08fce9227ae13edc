//! Golden cases: each folder in `cases/` contains compose files and the expected result.
//!
//! The files `compose*.yaml` are loaded in the order of their names and converted to the stack `st`. `expected.txt` contains
//! the warnings, and then either the problems or the long form and the specs. The specs omit fields with default values, so
//! that a new field changes no case. `UPDATE=1 cargo test -p deploy` writes the present results.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::Path;

use deploy::{Source, StackEnvironment, load};
use model::spec::{NetworkSpec, ServiceSpec, StackSpec};

fn vars(name: &str) -> Option<String> {
    match name {
        "TAG" => Some("1.2".into()),
        "EMPTY" => Some(String::new()),
        "TOKEN" => Some("from-env".into()),
        _ => None,
    }
}

/// A value in the output of `{:#?}`.
struct Printed<'a> {
    /// All its lines, without indentation.
    text: String,
    /// The type and the field, if the value is a field of a struct.
    field: Option<(&'a str, &'a str)>,
    lines: std::ops::Range<usize>,
}

/// The values that begin in each line of the output of `{:#?}`.
fn values<'a>(lines: &[&'a str]) -> Vec<Printed<'a>> {
    let depth = |line: &str| line.len() - line.trim_start().len();
    let value = |(at, line): (usize, &&'a str)| {
        let inside = lines[at + 1..].iter().take_while(|l| depth(l) > depth(line));
        let inside = inside.count();
        let range = at..at + 1 + inside + usize::from(inside > 0);
        let parent = lines[..at].iter().rfind(|l| depth(l) < depth(line));
        let of_type = parent.and_then(|l| l.strip_suffix(" {")?.rsplit(' ').next());
        let of_type = of_type.filter(|name| name.starts_with(char::is_uppercase));
        Printed {
            text: lines[range.clone()].iter().map(|l| l.trim()).collect(),
            field: of_type.zip(line.trim().split_once(": ").map(|(name, _)| name)),
            lines: range,
        }
    };
    lines.iter().enumerate().map(value).collect()
}

/// Prints a stack without the fields that have their default value. In types without a default, it omits empty fields.
fn without_defaults(stack: &StackSpec) -> String {
    const EMPTY: [&str; 6] = ["[],", "{},", "\"\",", "None,", "false,", "0,"];
    let defaults = format!("{:#?}", (ServiceSpec::default(), NetworkSpec::default()));
    let defaults = values(&defaults.lines().collect::<Vec<_>>());
    let defaults: BTreeMap<_, _> = defaults
        .iter()
        .filter_map(|v| Some((v.field?, &v.text)))
        .collect();
    let text = format!("{stack:#?}");
    let lines: Vec<&str> = text.lines().collect();
    let (mut out, mut next) = (String::new(), 0);
    for value in values(&lines) {
        let is_default = value.field.is_some_and(|field| match defaults.get(&field) {
            Some(default) => **default == value.text,
            None => EMPTY.contains(&&value.text[field.1.len() + 2..]),
        });
        if is_default {
            next = next.max(value.lines.end);
        } else if value.lines.start >= next {
            writeln!(out, "{}", lines[value.lines.start]).unwrap();
        }
    }
    out
}

#[test]
fn a_zero_is_shown_where_the_default_is_another_value() {
    let mut stack = StackSpec::default();
    stack.services.push(ServiceSpec::default());
    stack.services[0].update.parallelism = 0;
    let shown: String = without_defaults(&stack).split_whitespace().collect();
    assert_eq!(
        shown,
        "StackSpec{services:[ServiceSpec{update:UpdateConfig{parallelism:0,},},],}"
    );
}

fn run(folder: &Path) -> String {
    let mut names: Vec<_> = std::fs::read_dir(folder)
        .unwrap()
        .map(|e| e.unwrap().file_name().into_string().unwrap())
        .filter(|n| n.starts_with("compose"))
        .collect();
    names.sort();
    let files: Vec<_> = names
        .into_iter()
        .map(|name| Source {
            text: std::fs::read_to_string(folder.join(&name)).unwrap(),
            name,
        })
        .collect();
    let mut out = String::new();
    let read = |path: &str, max: usize| {
        let inside = path
            .strip_prefix("/src/")
            .ok_or_else(|| format!("{path}: no such file"))?;
        let bytes = std::fs::read(folder.join(inside)).map_err(|_| format!("{path}: no such file"))?;
        assert!(bytes.len() <= max);
        Ok(bytes)
    };
    // A service that was stored when unsupported volume options were still accepted.
    let stored = deploy::grammar::parse_mount(
        "source=st_data,target=/data,volume-opt=type=tmpfs,volume-opt=device=tmpfs",
    );
    let from = StackEnvironment {
        folder: "/src",
        home: "/home/me",
        vars: &vars,
        read: &read,
        stored: &[stored.unwrap()],
    };
    let loaded = load(&files, Some(&vars));
    let (warnings, rest) = match loaded {
        Err(problems) => (Vec::new(), Err(problems)),
        Ok(mut compose) => {
            let yaml = compose.to_yaml();
            let again = [Source {
                name: "again".into(),
                text: yaml.clone(),
            }];
            let again = load(&again, Some(&vars)).map(|c| c.to_yaml());
            assert_eq!(
                again.as_ref(),
                Ok(&yaml),
                "{}: the long form changes when read",
                folder.display()
            );
            let stack = compose.convert("st", &from);
            (compose.warnings().to_vec(), stack.map(|s| (yaml, s)))
        }
    };
    for w in warnings {
        writeln!(out, "warning: {w}").unwrap();
    }
    match rest {
        Err(problems) => {
            for p in problems {
                writeln!(out, "{p}").unwrap();
            }
        }
        Ok((yaml, stack)) => write!(out, "{yaml}\n---\n{}", without_defaults(&stack)).unwrap(),
    }
    out
}

#[test]
fn every_case_gives_what_it_says() {
    let all = Path::new(env!("CARGO_MANIFEST_DIR")).join("cases");
    let mut wrong = Vec::new();
    let mut folders: Vec<_> = std::fs::read_dir(&all)
        .unwrap()
        .map(|e| e.unwrap().path())
        .collect();
    folders.sort();
    assert!(folders.len() >= 10, "the cases are missing");
    for folder in folders {
        let got = run(&folder);
        let file = folder.join("expected.txt");
        if std::env::var_os("UPDATE").is_some() {
            std::fs::write(&file, &got).unwrap();
        }
        if std::fs::read_to_string(&file).unwrap_or_default() != got {
            wrong.push(format!("{}:\n{got}", folder.display()));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn without_variables_their_text_stays() {
    let files = [Source {
        name: "a".into(),
        text: "services: {web: {image: 'x:${TAG:-1}', environment: [A=$$B]}}".into(),
    }];
    let yaml = load(&files, None).unwrap().to_yaml();
    assert!(yaml.contains("x:${TAG:-1}") && yaml.contains("A: $$B"), "{yaml}");
}

#[test]
fn too_many_files_are_refused() {
    let file = Source {
        name: "a".into(),
        text: "services: {}".into(),
    };
    assert!(load(&vec![file.clone(); deploy::FILES_MAX], None).is_ok());
    assert!(load(&vec![file; deploy::FILES_MAX + 1], None).is_err());
}

#[test]
fn paths_become_absolute() {
    let files = [Source {
        name: "a".into(),
        text: "services: {web: {image: x, env_file: e, volumes: ['./a:/a', 'v:/v', '../up:/u']}}\n\
               volumes: {v: }\nsecrets: {s: {file: ./k}}\nconfigs: {c: {file: ~/c}}"
            .into(),
    }];
    let mut compose = load(&files, None).unwrap();
    compose.absolute("/src/app", "/home/me");
    let yaml = compose.to_yaml();
    for part in [
        "- /src/app/e",
        "source: /src/app/a",
        "source: v",
        "source: /src/up",
        "/src/app/k",
        "/home/me/c",
    ] {
        assert!(yaml.contains(part), "{part} in {yaml}");
    }
}
