//! Checks that the commands, flags and rpcs of the last release still exist, or that the changelog names them.
//!
//! `tests/promises/COMMIT.txt` lists them. A line has a gRPC service and its methods, or a command and its flags and subcommands.
//! `--flag=` takes the next word as its value, and `--flag` works without a value.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use clap::{Arg, Command, CommandFactory};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/promises");

/// The words of each command and gRPC service.
type Promises = BTreeMap<String, BTreeSet<String>>;

/// All ways to write a flag, also the hidden ones.
fn spellings(arg: &Arg) -> Vec<String> {
    let mut longs = arg.get_all_aliases().unwrap_or_default();
    longs.extend(arg.get_long());
    let mut shorts = arg.get_all_short_aliases().unwrap_or_default();
    shorts.extend(arg.get_short());
    let values = arg.get_num_args().expect("the command is built");
    let takes_word = values.takes_values() && !arg.is_require_equals_set();
    let mut words = Vec::new();
    for (end, is_accepted) in [("", values.min_values() == 0), ("=", takes_word)] {
        if is_accepted {
            words.extend(longs.iter().map(|long| format!("--{long}{end}")));
            words.extend(shorts.iter().map(|short| format!("-{short}{end}")));
        }
    }
    words
}

/// Adds a command and those below it. With `follows_aliases`, a renamed command is also found under its old name.
fn add_command(command: &Command, path: &str, follows_aliases: bool, all: &mut Promises) {
    let mut words = BTreeSet::from_iter(command.get_arguments().flat_map(spellings));
    if path != "rswarm" {
        // Every command has these.
        words.retain(|word| !matches!(word.as_str(), "-h" | "--help" | "-H=" | "--socket="));
    }
    for below in command
        .get_subcommands()
        .filter(|below| below.get_name() != "help")
    {
        for name in below.get_all_aliases().chain([below.get_name()]) {
            words.insert(name.to_owned());
            if follows_aliases || name == below.get_name() {
                add_command(below, &format!("{path} {name}"), follows_aliases, all);
            }
        }
    }
    all.insert(path.to_owned(), words);
}

fn of_this_build(follows_aliases: bool) -> Promises {
    let (mut program, mut all) = (crate::Cli::command(), Promises::new());
    program.build();
    add_command(&program, "rswarm", follows_aliases, &mut all);
    for rpc in proto::authz::TABLE {
        let (service, method) = rpc.path.rsplit_once('/').expect("a path has a method");
        all.entry(service.to_owned())
            .or_default()
            .insert(method.to_owned());
    }
    all
}

/// The list of the last release, which is the only one.
fn list() -> PathBuf {
    let entries = fs::read_dir(FOLDER).expect("the folder of the list can be read");
    let files = entries.map(|entry| entry.expect("an entry can be read").path());
    let mut lists = Vec::from_iter(files.filter(|file| file.extension().is_some_and(|end| end == "txt")));
    assert_eq!(lists.len(), 1, "{lists:?}");
    lists.remove(0)
}

fn read(list: &str) -> Promises {
    let entry = |line: &str| {
        let (path, words) = line.split_once(": ").expect("each line has a colon");
        (path.to_owned(), words.split(' ').map(str::to_owned).collect())
    };
    list.lines().map(entry).collect()
}

fn write(all: &Promises) -> String {
    let lines = all.iter().filter(|(_, words)| !words.is_empty());
    let lines = lines.map(|(path, words)| format!("{path}: {}\n", Vec::from_iter(words.clone()).join(" ")));
    lines.collect()
}

/// The names of the `promised` words that neither exist nor stand between backticks in the first section of the `changelog`.
/// Such a name is `--flag`, `stack rm` or `Control/List`. The name of a command also stands for all below it.
fn broken(promised: &Promises, existing: &Promises, changelog: &str) -> BTreeSet<String> {
    let section = changelog.split("\n## ").nth(1).unwrap_or_default();
    let is_named = |name: &str| section.contains(&format!("`{name}`"));
    let mut broken = BTreeSet::new();
    for (path, words) in promised {
        let command = Vec::from_iter(path.split(' ').skip(1));
        if !existing.contains_key(path) && (1..=command.len()).any(|n| is_named(&command[..n].join(" "))) {
            continue;
        }
        for word in words.difference(existing.get(path).unwrap_or(&BTreeSet::new())) {
            let name = match path.rsplit_once('.') {
                Some((_, service)) => format!("{service}/{word}"),
                None if word.starts_with('-') => word.trim_end_matches('=').to_owned(),
                None => [&command[..], &[word.as_str()]].concat().join(" "),
            };
            broken.extend((!is_named(&name)).then(|| format!("{path}: {name}")));
        }
    }
    broken
}

#[test]
fn the_commands_flags_and_rpcs_of_the_last_release_exist_or_are_in_the_changelog() {
    let list = list();
    let promised = read(&fs::read_to_string(&list).expect("the list is text"));
    let broken = broken(
        &promised,
        &of_this_build(true),
        include_str!("../../CHANGELOG.md"),
    );
    assert!(
        broken.is_empty(),
        "the last release has these, so keep them, or name them with their step in CHANGELOG.md: {broken:#?}"
    );

    if let Ok(commit) = std::env::var("RSWARM_NEW_RELEASE") {
        fs::remove_file(list).expect("remove the old list");
        let new = Path::new(FOLDER).join(format!("{commit}.txt"));
        fs::write(new, write(&of_this_build(false))).expect("write the list");
    }
}

#[test]
fn only_the_newest_section_of_the_changelog_ends_a_promise() {
    let promised =
        read("/a.b.Control: Get List\nrswarm: stack\nrswarm stack: --all= ls rm\nrswarm stack rm: -f");
    let existing = read("/a.b.Control: Get\nrswarm: stack\nrswarm stack: ls");
    let all = "`--all` `stack rm` `Control/List`";
    for (newest, wanted) in [
        (all, vec![]),
        ("`--all` `stack rm` `List`", vec!["/a.b.Control: Control/List"]),
        (
            "`--all-tags` `stack` `stack rm` `Control/List`",
            vec!["rswarm stack: --all"],
        ),
        (
            "`--all` `rm` `Control/List`",
            vec!["rswarm stack rm: -f", "rswarm stack: stack rm"],
        ),
    ] {
        let changelog = format!("# Changelog\n## 2\n{newest}\n## 1\n{all}");
        assert_eq!(
            Vec::from_iter(broken(&promised, &existing, &changelog)),
            wanted,
            "{newest}"
        );
    }
}
