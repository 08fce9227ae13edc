//! The first page of the help: the commands under headings, which clap cannot do by itself.

use std::ffi::OsString;
use std::fmt::Write;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, CommandFactory, Error};

/// Each heading with the names of its commands, the daily ones first.
const HEADINGS: &[(&str, &str)] = &[
    ("Common", "up down status console compose service stack inspect"),
    (
        "Cluster",
        "swarm node capacity route network volume secret config follow notify events migrate",
    ),
    ("Access", "context auth user token issuer grant policy audit"),
    (
        "Container",
        "container run ps logs exec attach commit cp create debug diff export kill pause port port-forward rename \
         restart rm start stats stop top unpause update wait",
    ),
    (
        "Image",
        "image images build pull push builder history import load login logout rmi save search tag",
    ),
    ("Host", "daemon doctor info system oci"),
    ("Other", "demo completion version help"),
];

/// Replaces the descriptions that are too long for one line of this page.
const SUMMARIES: &[(&str, &str)] = &[
    ("attach", "Connect this terminal to a running container"),
    ("completion", "Print a completion script for a shell"),
    ("compose", "Manage the Compose project of this folder"),
    ("context", "Manage contexts: names for daemons of other hosts"),
    ("cp", "Copy files between a container and this host"),
    ("daemon", "Run the daemon of this node"),
    ("demo", "Run a demonstration on this machine"),
    ("diff", "Show the changed files of a container"),
    ("follow", "Manage automatic deploys from Git and registries"),
    ("grant", "Manage the roles that single sign-on gives"),
    ("inspect", "Display detailed information on any object"),
    ("issuer", "Manage OpenID Connect providers for single sign-on"),
    ("load", "Load images from an archive or an OCI layout"),
    ("oci", "Run containers for other programs, as runc does"),
    ("policy", "Manage what users may deploy in a stack"),
    ("route", "Show and check the host names and paths of services"),
    ("run", "Create and run a container"),
    ("save", "Save images to an archive"),
    ("status", "Show the problems of the cluster, and what helps"),
    ("token", "Manage access tokens for programs"),
    ("up", "Run or update the Compose project of this folder"),
    ("update", "Change the limits or the restart policy of containers"),
    ("wait", "Wait until containers stop, then print their exit codes"),
];

/// Adds the headings if `answer`, the parser's answer to `words`, is the first page of the help.
/// It parses once more, so that other commands do not pay for the page.
pub(crate) fn with_headings<C: CommandFactory>(answer: Error, words: Vec<OsString>) -> Error {
    let kind = answer.kind();
    if !matches!(
        kind,
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
    ) {
        return answer;
    }
    let program = C::command();
    let page = template(&program);
    match program.help_template(page).try_get_matches_from(words) {
        Err(again) if again.kind() == kind => again,
        _ => answer,
    }
}

/// Suggests `swarm NAME` if the first of the arguments in `words` is no command, but `swarm` has it. clap looks only at one level.
pub(crate) fn with_suggestion<C: CommandFactory>(mut answer: Error, words: &[OsString]) -> Error {
    let name = match answer.get(ContextKind::InvalidSubcommand) {
        Some(ContextValue::String(name)) if words.get(1).is_some_and(|word| word == name.as_str()) => {
            name.clone()
        }
        _ => return answer,
    };
    // Helm has `get values`.
    let (group, name) = match name == "get" && words.get(2).is_some_and(|word| word == "values") {
        true => ("stack", "values"),
        false => ("swarm", name.as_str()),
    };
    let mut program = C::command();
    program.build();
    let found = program
        .find_subcommand(group)
        .and_then(|parent| parent.find_subcommand(name));
    if found.is_some_and(|command| !command.is_hide_set()) {
        answer.insert(
            ContextKind::SuggestedSubcommand,
            ContextValue::String(format!("{group} {name}")),
        );
    }
    answer
}

fn summary(program: &Command, name: &str) -> Option<String> {
    // clap adds this command only when it parses.
    if name == "help" {
        return Some("Show the help of a command".to_owned());
    }
    let about = program.find_subcommand(name)?.get_about()?;
    let short = SUMMARIES.iter().find(|row| row.0 == name);
    Some(short.map_or_else(|| about.to_string(), |row| row.1.to_owned()))
}

fn template(program: &Command) -> String {
    let styles = program.get_styles();
    let (header, literal) = (styles.get_header(), styles.get_literal());
    let mut page = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in HEADINGS {
        let _ = writeln!(page, "\n{header}{heading} Commands:{header:#}");
        for name in names.split(' ') {
            if let Some(text) = summary(program, name) {
                let _ = writeln!(page, "  {literal}{name:12}{literal:#}  {text}");
            }
        }
    }
    let _ = write!(page, "\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    page
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Cli;

    fn page(line: &str) -> String {
        let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        let Err(answer) = cli::parse::<Cli>(words.clone()) else {
            panic!("{line} shows no help");
        };
        with_headings::<Cli>(with_suggestion::<Cli>(answer, &words), words).to_string()
    }

    #[test]
    fn the_global_options_follow_those_of_a_deploy() {
        for command in ["up", "stack deploy", "compose up"] {
            let text = page(&format!("rswarm {command} --help"));
            let (_, rest) = text.split_once("Global options:\n").expect("the heading");
            assert!(!rest.contains("Waiting:") && !rest.contains("Project:"), "{text}");
        }
    }

    #[test]
    fn a_command_of_swarm_is_suggested_only_at_the_first_level() {
        assert!(page("rswarm upgrade").contains("'swarm upgrade'"));
        assert!(!page("rswarm service upgrade").contains("'swarm upgrade'"));
    }

    #[test]
    fn every_command_has_one_heading_and_a_short_line() {
        let mut program = Cli::command();
        program.build();
        let shown = program.get_subcommands().filter(|command| !command.is_hide_set());
        let mut shown: Vec<&str> = shown.map(Command::get_name).collect();
        let mut listed: Vec<&str> = HEADINGS.iter().flat_map(|row| row.1.split(' ')).collect();
        shown.sort_unstable();
        listed.sort_unstable();
        assert_eq!(shown, listed, "each command must be in HEADINGS once");
        for name in listed {
            let text = summary(&program, name).expect("a description");
            assert!(text.len() <= 64, "{name} exceeds 80 columns: add it to SUMMARIES");
        }
    }

    #[test]
    fn only_the_first_page_has_headings() {
        for line in ["rswarm", "rswarm --help", "rswarm help"] {
            let text = page(line);
            assert!(text.contains("\n\nCommon Commands:\n  up "), "{line}: {text}");
            assert!(text.contains("--socket"), "{line}: {text}");
        }
        for line in [
            "rswarm service",
            "rswarm help service",
            "rswarm run --rm=true --help",
        ] {
            let text = page(line);
            assert!(
                text.contains("Options:") && !text.contains("Common Commands:"),
                "{line}: {text}"
            );
        }
    }
}
