//! Writes docs/reference/commands.md from the command line itself, and fails where the page says something else.
//!
//! `UPDATE=1 cargo test -p rswarm --bin rswarm reference` writes the page anew.

use std::fmt::Write;
use std::path::Path;

use clap::{Arg, Command, CommandFactory};

const PAGE: &str = "../docs/reference/commands.md";

const BEGIN: &str = "# Commands

This page lists every command and option, as `rswarm COMMAND --help` does. It is generated from the program: do not edit it.

Every command takes `-H, --socket PATH`: the socket of the daemon, or [the address of another host](../operate/contexts.md).

```sh
rswarm -H ssh://root@192.0.2.1 service ls
```
";

/// Text within a table: one line, without what would end its cell.
fn cell(text: &str) -> String {
    text.split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
        .replace('|', "\\|")
}

fn option(arg: &Arg) -> String {
    let names = match (arg.get_short(), arg.get_long()) {
        (Some(short), Some(long)) => format!("`-{short}`, `--{long}`"),
        (Some(short), None) => format!("`-{short}`"),
        (None, Some(long)) => format!("`--{long}`"),
        (None, None) => String::new(),
    };
    let value = match arg.get_value_names() {
        Some([name, ..]) if arg.get_action().takes_values() => format!(" `{}`", cell(name)),
        _ => String::new(),
    };
    let mut help = arg
        .get_help()
        .map(|help| cell(&help.to_string()))
        .unwrap_or_default();
    let choices: Vec<String> = (arg.get_possible_values().iter())
        .filter(|choice| !choice.is_hide_set() && arg.get_action().takes_values())
        .map(|choice| format!("`{}`", choice.get_name()))
        .collect();
    if !choices.is_empty() && !arg.is_hide_possible_values_set() {
        let _ = write!(help, ": {}", choices.join(", "));
    }
    let default = arg
        .get_default_values()
        .iter()
        .map(|v| v.to_string_lossy())
        .collect::<Vec<_>>()
        .join(", ");
    if !default.is_empty() && arg.get_action().takes_values() && !arg.is_hide_default_value_set() {
        let _ = write!(help, " (default `{}`)", cell(&default));
    }
    format!("| {names}{value} | {help} |\n")
}

fn describe(command: &Command, path: &str, text: &mut String) {
    if command.is_hide_set() || command.get_name() == "help" {
        return;
    }
    let path = format!("{path} {}", command.get_name());
    let about = command
        .get_long_about()
        .or(command.get_about())
        .map(ToString::to_string)
        .unwrap_or_default();
    let below: Vec<&Command> = command.get_subcommands().collect();
    if below.is_empty() {
        let mut words = String::new();
        for arg in command.get_positionals().filter(|arg| !arg.is_hide_set()) {
            let _ = write!(words, " {arg}");
        }
        let _ = write!(
            text,
            "\n## {}\n\n`{} [OPTIONS]{words}`\n\n{about}\n",
            path.trim(),
            path.trim()
        );
        let shown = |arg: &&Arg| !arg.is_hide_set() && !arg.is_global_set() && arg.get_id() != "help";
        let positionals: Vec<&Arg> = command.get_positionals().filter(shown).collect();
        if !positionals.is_empty() {
            text.push('\n');
        }
        for arg in positionals {
            let help = arg
                .get_help()
                .map(|help| cell(&help.to_string()))
                .unwrap_or_default();
            let _ = writeln!(text, "- `{arg}`: {help}");
        }
        let options: Vec<String> = command
            .get_opts()
            .chain(flags(command))
            .filter(shown)
            .map(option)
            .collect();
        if !options.is_empty() {
            let _ = write!(text, "\n| option | meaning |\n|---|---|\n{}", options.concat());
        }
        if let Some(closing) = command.get_after_long_help().or(command.get_after_help()) {
            let closing = closing.to_string();
            let _ = match closing.trim_end() {
                lines if lines.contains('\n') => write!(text, "\n```text\n{lines}\n```\n"),
                line => write!(text, "\n{line}\n"),
            };
        }
    }
    for command in below {
        describe(command, &path, text);
    }
}

/// Options without a value.
fn flags(command: &Command) -> impl Iterator<Item = &Arg> {
    let is_flag = |arg: &&Arg| !arg.is_positional() && !arg.get_action().takes_values();
    command.get_arguments().filter(is_flag)
}

#[test]
fn the_reference_lists_every_command_and_option() {
    let mut program = crate::Cli::command();
    program.build();
    let mut text = BEGIN.to_owned();
    for command in program.get_subcommands() {
        describe(command, "rswarm", &mut text);
    }
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(PAGE);
    if std::env::var_os("UPDATE").is_some() {
        std::fs::create_dir_all(file.parent().expect("a folder")).expect("make the folder of the page");
        std::fs::write(&file, &text).expect("write the page");
    }
    let known = std::fs::read_to_string(&file).unwrap_or_default();
    assert!(
        known == text,
        "{PAGE} is out of date: UPDATE=1 cargo test -p rswarm --bin rswarm reference"
    );
}

/// The arguments of each command of rswarm in the blocks of a page, up to a pipe or a redirection.
fn commands_in(page: &str) -> Vec<Vec<String>> {
    let blocks = page.split("\n```").skip(1).step_by(2);
    let text = Vec::from_iter(blocks).join("\n").replace("\\\n", " ");
    let commands = text.lines().filter_map(|line| {
        let prompted = line
            .split_once("# ")
            .filter(|(host, _)| !host.contains(' ') && !host.is_empty());
        let words = shlex::split(
            prompted
                .map_or(line, |(_, command)| command)
                .strip_prefix("rswarm ")?,
        )?;
        let is_of_shell = |word: &String| {
            word.starts_with(['|', '<', '>', '&', '…']) || word.starts_with("2>") || word.contains("$(")
        };
        Some(Vec::from_iter(
            words.into_iter().take_while(|word| !is_of_shell(word)),
        ))
    });
    commands.collect()
}

/// Values are not judged, because examples have placeholders.
#[test]
fn the_examples_of_the_manual_name_commands_and_options_that_exist() {
    use clap::error::ErrorKind::{InvalidSubcommand, UnknownArgument};
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let (mut paths, mut program) = (
        vec![root.join("README.md"), root.join("docs")],
        crate::Cli::command(),
    );
    let (mut count, mut problems) = (0, Vec::new());
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|end| end == "md") {
            for words in commands_in(&std::fs::read_to_string(&path).unwrap()) {
                count += 1;
                let all = std::iter::once("rswarm").chain(words.iter().map(String::as_str));
                if let Err(error) = program.try_get_matches_from_mut(all)
                    && matches!(error.kind(), InvalidSubcommand | UnknownArgument)
                {
                    problems.push(format!("{}: rswarm {}", path.display(), words.join(" ")));
                }
            }
        }
    }
    assert!(count > 200, "only {count} commands were found");
    assert!(problems.is_empty(), "{problems:#?}");
}
