//! Checks that the modules of a crate do not import each other in circles, and that documentation pages name only files
//! that exist.
//!
//! The rule holds in every folder: sibling modules import each other in one direction. A module includes everything below
//! it, so an import of `a::x` in `b::y` counts as an import of `a` by `b`. A parent and its children may use each other,
//! because the parent holds their common types and is their face to the outside.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Folders of the checked crates, relative to the root of the workspace.
const CRATES: &[&str] = &[
    "model",
    "deploy",
    "proto",
    "manager/core",
    "manager/server",
    "agent/core",
    "agent/worker",
    "agent/ingress/core",
    "agent/ingress/proxy",
    "runtime",
    "runtime/image",
    "runtime/image-spec",
    "lib/tar-copy",
    "runtime/net",
    "rswarm/hosts",
    "proto/select",
    "clients/client",
    "clients/engine-api",
    "clients/console",
    "clients/follow",
    "rswarm/daemon",
    "clients/cli",
    "rswarm/demo",
    "tests/robustness",
];

type Imports = BTreeMap<String, BTreeSet<String>>;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Finds the files below a folder whose names end with `end`.
fn files(folder: &Path, end: &str, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
        if path.is_dir() && name != "target" && !name.starts_with('.') {
            files(&path, end, found);
        } else if name.ends_with(end) {
            found.push(path);
        }
    }
}

/// The code of a source file, without comments and without its test module.
fn code(text: &str) -> String {
    let text = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let lines = text
        .lines()
        .map(|line| line.split("//").next().unwrap_or_default());
    lines.collect::<Vec<_>>().join("\n")
}

/// The paths at the beginning of `text`: one path, or several with braces.
fn paths(text: &str) -> Vec<Vec<&str>> {
    let text = text.trim_start();
    let end = text.find(|c: char| !c.is_alphanumeric() && c != '_' && c != ':');
    let (head, rest) = text.split_at(end.unwrap_or(text.len()));
    let names: Vec<&str> = head.split("::").filter(|name| !name.is_empty()).collect();
    let Some(list) = rest.strip_prefix('{').filter(|_| head.ends_with("::")) else {
        return vec![names];
    };
    let (mut depth, mut tails) = (0, paths(list));
    for (at, c) in list.char_indices() {
        match c {
            '{' => depth += 1,
            '}' if depth == 0 => break,
            '}' => depth -= 1,
            ',' if depth == 0 => tails.extend(paths(&list[at + 1..])),
            _ => {}
        }
    }
    tails.iter().map(|tail| [&names[..], tail].concat()).collect()
}

/// The imports in the code of the module `own`, each as a pair of siblings: the importing one and the imported one.
fn sibling_imports(own: &str, code: &str) -> Vec<(String, String)> {
    let own: Vec<&str> = own.split("::").collect();
    let starts = code.match_indices("crate::").chain(code.match_indices("super::"));
    let starts = starts.filter(|(at, _)| !code[..*at].ends_with(':'));
    let pair = |path: Vec<&str>| {
        let mut used = own.clone();
        for name in path {
            match name {
                "crate" => used.clear(),
                "super" => drop(used.pop()),
                name => used.push(name),
            }
        }
        let fork = own.iter().zip(&used).position(|(own, used)| own != used)?;
        Some((own[..=fork].join("::"), used[..=fork].join("::")))
    };
    starts
        .flat_map(|(at, _)| paths(&code[at..]))
        .filter_map(pair)
        .collect()
}

/// For each module of a crate, the siblings that it imports.
fn imports(folder: &Path) -> Imports {
    let source = folder.join("src");
    let mut all = Vec::new();
    files(&source, ".rs", &mut all);
    let mut imports = Imports::new();
    for path in all {
        let inside = path.strip_prefix(&source).unwrap_or(&path).with_extension("");
        let own = inside
            .to_string_lossy()
            .trim_end_matches("/mod")
            .replace('/', "::");
        if own
            .split("::")
            .any(|part| part.ends_with("tests") || part == "lib" || part == "main")
        {
            continue;
        }
        for (user, used) in sibling_imports(&own, &code(&fs::read_to_string(&path).unwrap_or_default())) {
            imports.entry(user).or_default().insert(used);
        }
        imports.entry(own).or_default();
    }
    imports
}

/// The modules that import each other in a circle, and those that lie between two circles.
fn circles(mut imports: Imports) -> Imports {
    loop {
        let used: BTreeSet<String> = imports.values().flatten().cloned().collect();
        let before = imports.len();
        imports.retain(|name, uses| !uses.is_empty() && used.contains(name));
        let left: BTreeSet<String> = imports.keys().cloned().collect();
        imports
            .values_mut()
            .for_each(|uses| uses.retain(|name| left.contains(name)));
        if imports.len() == before {
            return imports;
        }
    }
}

#[test]
fn modules_import_each_other_in_one_direction() {
    let mut problems = Vec::new();
    for folder in CRATES {
        let imports = imports(&root().join(folder));
        assert!(imports.len() > 1, "{folder}: no modules were found");
        for (name, uses) in circles(imports) {
            problems.push(format!(
                "{folder}: module {name} imports {uses:?}, which import {name} again"
            ));
        }
    }
    assert!(problems.is_empty(), "\n{}\n", problems.join("\n"));
}

#[test]
fn a_circle_is_found() {
    let of = |all: &[(&str, &[&str])]| -> Imports {
        let own = |uses: &[&str]| uses.iter().map(|u| (*u).to_owned()).collect();
        all.iter()
            .map(|(name, uses)| ((*name).to_owned(), own(uses)))
            .collect()
    };
    assert!(circles(of(&[("a", &["b", "c"]), ("b", &["c"]), ("c", &[])])).is_empty());
    let found = circles(of(&[
        ("a", &["b"]),
        ("b", &["c"]),
        ("c", &["b", "d"]),
        ("d", &[]),
    ]));
    assert_eq!(found.keys().collect::<Vec<_>>(), ["b", "c"]);
    for (own, code, wanted) in [
        ("a", "use crate::{b::{B, C}, c}; super::d::f()", "a>b a>b a>c a>d"),
        ("a::x", "use super::{y, z::Z};", "a::x>a::y a::x>a::z"),
        ("a::x", "use crate::a::y::Y;", "a::x>a::y"),
        (
            "a::x::deep",
            "use super::super::y; use crate::b::z;",
            "a>b a::x>a::y",
        ),
        ("a", "use crate::a::x::X;", ""),
    ] {
        let found = sibling_imports(own, code)
            .into_iter()
            .map(|(user, used)| format!("{user}>{used}"));
        assert_eq!(found.collect::<Vec<_>>().join(" "), wanted, "{own}: {code}");
    }
}

#[test]
fn pages_name_files_that_exist() {
    let (root, mut pages, mut problems) = (root(), Vec::new(), Vec::new());
    files(&root, ".md", &mut pages);
    assert!(pages.len() > 20, "only {} pages were found", pages.len());
    for page in pages {
        let text = fs::read_to_string(&page).unwrap_or_default();
        let at = page.strip_prefix(&root).unwrap_or(&page).display().to_string();
        // Source files stand in backticks, relative to the workspace.
        for word in text.split('`').skip(1).step_by(2) {
            let is_source =
                word.contains('/') && word.ends_with(".rs") && !word.contains(['*', ' ', '{', '$']);
            if is_source && !root.join(word).exists() {
                problems.push(format!("{at}: there is no file {word}"));
            }
        }
        for link in text
            .split("](")
            .skip(1)
            .filter_map(|rest| rest.split([')', '#']).next())
        {
            let is_file = !link.is_empty() && !link.contains("://") && !link.contains(' ');
            if is_file && !page.parent().is_some_and(|folder| folder.join(link).exists()) {
                problems.push(format!("{at}: the link to {link} leads nowhere"));
            }
        }
    }
    assert!(problems.is_empty(), "\n{}\n", problems.join("\n"));
}
