//! The page of `-h`: one screen with the common options of a command, and an example.

use std::ffi::OsString;

use clap::builder::StyledStr;
use clap::error::ErrorKind;
use clap::{Arg, ArgAction, Command, Error, Parser};

/// The width of a terminal at its usual size.
const COLUMNS: usize = 80;
/// Maximum length of the placeholder of a value. A longer one leaves no room for the descriptions.
const PLACEHOLDER_MAX: usize = 16;
const ROWS: &str = include_str!("short_help.txt");

/// Returns the page if `answer`, the parser's answer to `words`, is the help for `-h`.
pub(crate) fn asked_for<C: Parser>(answer: &Error, words: &[OsString]) -> Option<String> {
    if answer.kind() != ErrorKind::DisplayHelp {
        return None;
    }
    // Only the parser can tell a flag, or the name of a command, from the value of an option: `-dh` asks for help, `-pshop` does not.
    let asks = |at: &usize| {
        cli::parse::<C>(words[..=*at].iter().cloned()).is_err_and(|e| e.kind() == ErrorKind::DisplayHelp)
    };
    let at = (1..words.len()).find(asks)?;
    if words[at].to_str()?.strip_prefix('-')?.starts_with('-') {
        return None;
    }
    let before = &words[..at];
    let all = C::command()
        .ignore_errors(true)
        .try_get_matches_from(before)
        .ok()?;
    let mut program = C::command();
    program.build();
    let (mut command, mut matches, mut path) = (&program, &all, Vec::new());
    while let Some((name, below)) = matches.subcommand() {
        command = command.find_subcommand(name)?;
        matches = below;
        path.push(name);
    }
    page(command, &path.join(" "))
}

/// The arguments of a command's example, and the names of its common options and subcommands.
fn row(path: &str) -> Option<(&'static str, &'static str)> {
    let find = |wanted: &str| {
        let mut rows = ROWS.lines().filter_map(|line| line.split_once('|'));
        let (_, rest) = rows.find(|(name, _)| name.trim() == wanted)?;
        Some(rest.split_once('|').unwrap_or((rest, "")))
    };
    find(path).or_else(|| match path.split_once(' ')? {
        ("builder" | "container" | "image" | "system", name) => find(name),
        _ => None,
    })
}

fn page(command: &Command, path: &str) -> Option<String> {
    let (example, common) = row(path)?;
    let is_common = |name: &str| common.is_empty() || common.split(' ').any(|word| word == name);
    let mut parts = vec![
        wrap("", &beginning(command.get_about())),
        command.clone().render_usage().to_string(),
    ];
    let (mut commands, mut others) = (Vec::new(), Vec::new());
    for below in command.get_subcommands().filter(|below| is_listed(below)) {
        let name = below.get_name();
        if is_common(name) {
            commands.push((name.to_owned(), beginning(below.get_about())));
        } else {
            others.push(name);
        }
    }
    parts.extend(table("Commands:", &commands));
    if !others.is_empty() {
        others.sort_unstable();
        parts.push(wrap("More: ", &others.join(" ")));
    }
    let options = command
        .get_arguments()
        .filter(|arg| !arg.is_hide_set() && !matches!(arg.get_action(), ArgAction::Help))
        .filter(|arg| {
            arg.get_long()
                .is_some_and(|name| name != "socket" && is_common(name))
        })
        .map(|arg| (spelling(arg), beginning(arg.get_help())));
    parts.extend(table("Options:", &Vec::from_iter(options)));
    parts.push(format!(
        "{}\n{}",
        wrap("Example: ", &format!("rswarm {path} {example}")),
        wrap("All options and details: ", &format!("rswarm {path} --help"))
    ));
    Some(parts.join("\n\n"))
}

fn is_listed(command: &Command) -> bool {
    !command.is_hide_set() && command.get_name() != "help"
}

/// An option as the user writes it, such as `-f, --file FILE`.
fn spelling(option: &Arg) -> String {
    let short = option
        .get_short()
        .map(|letter| format!("-{letter},"))
        .unwrap_or_default();
    let long = option.get_long().unwrap_or_default();
    match option.get_value_names() {
        Some([value, ..]) if option.get_action().takes_values() && !option.is_require_equals_set() => {
            let value = if value.len() > PLACEHOLDER_MAX {
                "VALUE"
            } else {
                value.as_str()
            };
            format!("{short:3} --{long} {value}")
        }
        _ => format!("{short:3} --{long}"),
    }
}

/// The first statement of a help text, without its details.
fn beginning(help: Option<&StyledStr>) -> String {
    let mut text = help.map(ToString::to_string).unwrap_or_default();
    for details in ["; ", ". ", " [default", " (repeatable)"] {
        text.truncate(text.find(details).unwrap_or(text.len()));
    }
    text
}

/// Names and their descriptions under a heading; `None` without names.
fn table(heading: &str, rows: &[(String, String)]) -> Option<String> {
    let width = rows.iter().map(|(name, _)| name.len()).max()?;
    let lines = rows
        .iter()
        .map(|(name, text)| wrap(&format!("  {name:width$}  "), text));
    Some(format!("{heading}\n{}", Vec::from_iter(lines).join("\n")))
}

/// Breaks a text into lines that stand to the right of `label`.
fn wrap(label: &str, text: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if label.len() + line.len() + word.len() < COLUMNS => {
                line.push(' ');
                line.push_str(word);
            }
            _ => lines.push(word.to_owned()),
        }
    }
    let line_break = format!("\n{}", " ".repeat(label.len()));
    format!("{label}{}", lines.join(&line_break))
}

#[cfg(all(test, feature = "node"))]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::Cli;

    /// The height of a terminal at its usual size.
    const LINES: usize = 24;

    fn words(line: &str) -> Vec<OsString> {
        line.split_whitespace().map(OsString::from).collect()
    }

    fn check(command: &Command, path: &str, problems: &mut Vec<String>) {
        for below in command.get_subcommands().filter(|below| is_listed(below)) {
            check(below, format!("{path} {}", below.get_name()).trim(), problems);
        }
        let has_option = |name: &str| command.get_arguments().any(|arg| arg.get_long() == Some(name));
        // As in Docker, -h of `run` and `create` sets the host name.
        if command.is_disable_help_flag_set() && has_option("hostname") {
            return;
        }
        let (Some((example, common)), Some(text)) = (row(path), page(command, path)) else {
            problems.push(format!("{path}: add a line to short_help.txt"));
            return;
        };
        if text.lines().count() > LINES || text.lines().any(|line| line.chars().count() > COLUMNS) {
            problems.push(format!("{path}: name fewer options in short_help.txt:\n{text}"));
        }
        if let Err(error) = cli::parse::<Cli>(words(&format!("rswarm {path} {example}"))) {
            problems.push(format!("{path}: the example is wrong: {error}"));
        }
        for name in common.split_whitespace() {
            if !has_option(name) && command.find_subcommand(name).is_none() {
                problems.push(format!("{path}: {name} does not exist"));
            }
        }
    }

    #[test]
    fn the_page_of_every_command_fits_on_a_screen_and_has_a_valid_example() {
        let (mut program, mut problems) = (Cli::command(), Vec::new());
        program.build();
        check(&program, "", &mut problems);
        assert!(problems.is_empty(), "{}", problems.join("\n"));
    }

    #[test]
    fn only_the_short_flag_shows_the_page_of_its_command() {
        for (line, wanted) in [
            ("rswarm -h", Some("rswarm --help")),
            ("rswarm service -h", Some("rswarm service --help")),
            ("rswarm stack up -h", Some("rswarm stack deploy --help")),
            ("rswarm compose -p up ps -h", Some("rswarm compose ps --help")),
            (
                "rswarm service ls --quiet=true -h",
                Some("rswarm service ls --help"),
            ),
            ("rswarm up -dh", Some("rswarm up --help")),
            ("rswarm up -hd", Some("rswarm up --help")),
            ("rswarm up -pshop --help", None),
            ("rswarm help up", None),
            ("rswarm service ls --help", None),
            ("rswarm run -h box --help", None),
        ] {
            let Err(answer) = cli::parse::<Cli>(words(line)) else {
                panic!("{line} shows no help");
            };
            let text = asked_for::<Cli>(&answer, &words(line));
            assert_eq!(
                text.as_deref().and_then(|text| text.rsplit(": ").next()),
                wanted,
                "{line}"
            );
        }
    }
}
