//! Checks that the modules of a crate do not import each other in circles, and that documentation pages name only files
//! that exist.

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
    "runtime",
    "image",
    "net",
    "hosts",
    "client",
    "engine-api",
    "daemon",
    "cli",
    "devtools",
];

type Imports = BTreeMap<String, BTreeSet<String>>;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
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

/// The first name in each imported path. `path` is the text after `crate::`: one path, or several paths in braces.
fn first_names(path: &str) -> Vec<String> {
    let name = |text: &str| -> String {
        let text = text.trim_start();
        text.chars()
            .take_while(|c| c.is_alphanumeric() || *c == '_')
            .collect()
    };
    let Some(list) = path.strip_prefix('{') else {
        return vec![name(path)];
    };
    let (mut depth, mut names) = (0, vec![name(list)]);
    for (at, c) in list.char_indices() {
        match c {
            '{' => depth += 1,
            '}' if depth == 0 => break,
            '}' => depth -= 1,
            ',' if depth == 0 => names.push(name(&list[at + 1..])),
            _ => {}
        }
    }
    names
}

/// For each top-level module of a crate, the other top-level modules that it imports.
fn imports(folder: &Path) -> Imports {
    let source = folder.join("src");
    let mut all = Vec::new();
    files(&source, ".rs", &mut all);
    let own = |path: &Path| -> Vec<String> {
        let path = path.strip_prefix(&source).unwrap_or(path).with_extension("");
        path.iter()
            .map(|part| part.to_string_lossy().into_owned())
            .collect()
    };
    let tops: BTreeSet<String> = all.iter().filter_map(|path| own(path).first().cloned()).collect();
    let mut imports = Imports::new();
    for path in all {
        let parts = own(&path);
        if parts
            .iter()
            .any(|part| part.ends_with("tests") || part == "lib" || part == "main")
        {
            continue;
        }
        let text = code(&fs::read_to_string(&path).unwrap_or_default());
        // `super` of a file at the top is the crate as well.
        let ways: &[&str] = if parts.len() == 1 {
            &["crate::", "super::"]
        } else {
            &["crate::"]
        };
        let used = ways
            .iter()
            .flat_map(|way| text.split(way).skip(1).flat_map(first_names));
        let used = used.filter(|name| tops.contains(name) && *name != parts[0]);
        imports.entry(parts[0].clone()).or_default().extend(used);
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
    let names = first_names("{self, client::{Client, Fail}, render}; use crate::x");
    assert_eq!(names, ["self", "client", "render"]);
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
