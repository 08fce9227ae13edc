//! Checks that the commands, flags and rpcs of each release still exist, and that a program for `client` still compiles.
//!
//! `tests/promises/COMMIT.txt` lists the additions of one release. A line has a gRPC service and its methods, or a command and its
//! flags and subcommands. `--flag=` takes the next word as its value, and `--flag` works without a value.

// As dead code, the program is checked but not linked. In another crate than `client`, it sees only the public items.
#[allow(dead_code, deprecated, clippy::all, reason = "the program must not change")]
#[path = "../../tests/promises/client_program.rs"]
mod client_program;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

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

fn of_releases() -> Promises {
    let mut all = Promises::new();
    for entry in fs::read_dir(FOLDER).expect("the folder of the lists can be read") {
        let file = entry.expect("an entry can be read").path();
        if file.extension().is_some_and(|extension| extension == "txt") {
            for line in fs::read_to_string(&file).expect("a list is text").lines() {
                let (path, words) = line.split_once(": ").expect("each line has a colon");
                all.entry(path.to_owned())
                    .or_default()
                    .extend(words.split(' ').map(str::to_owned));
            }
        }
    }
    all
}

/// The lines of a list with the words of `all` that `known` lacks.
fn beyond(all: &Promises, known: &Promises) -> String {
    let (mut text, none) = (String::new(), BTreeSet::new());
    for (path, words) in all {
        let rest = Vec::from_iter(words.difference(known.get(path).unwrap_or(&none)).cloned());
        if !rest.is_empty() {
            text += &format!("{path}: {}\n", rest.join(" "));
        }
    }
    text
}

#[test]
fn the_commands_flags_and_rpcs_of_each_release_still_exist() {
    let promised = of_releases();
    let lost = beyond(&promised, &of_this_build(true));
    assert!(
        lost.is_empty(),
        "a release has these words, so keep them, if only as hidden aliases:\n{lost}"
    );

    let list = |commit: &str| Path::new(FOLDER).join(format!("{commit}.txt"));
    if let Ok(commit) = std::env::var("RSWARM_NEW_RELEASE") {
        assert!(!list(&commit).exists(), "release {commit} has a list already");
        fs::write(list(&commit), beyond(&of_this_build(false), &promised)).expect("write the list");
    }
    for line in include_str!("../../tests/releases.txt").lines() {
        let commit = line.split(' ').nth(1).expect("a level and a commit");
        assert!(
            list(commit).exists(),
            "release {commit} has no list: run tests/promises/write at that commit"
        );
    }
}
