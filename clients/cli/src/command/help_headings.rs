//! Sorts the many options of a deploy under headings. Several structs declare them, and other commands share those.

use clap::{Arg, Command};

const KUBERNETES: &str = "Kubernetes and Helm";

/// Each heading with the long names of its options.
#[rustfmt::skip]
const HEADINGS: &[(&str, &str)] = &[
    ("Project", "file compose-file compose project-name project-directory env-file profile strict expires parent"),
    (KUBERNETES, "values set set-string set-file set-json set-literal reuse-values reset-then-reuse-values reset-values version repo username password devel plain-http skip host reach keep-secrets new-secrets"),
    ("Images", "build no-build pull resolve-image with-registry-auth"),
    ("Services", "prune force-recreate no-deps always-recreate-deps no-recreate no-start renew-anon-volumes scale stop-timeout ignore-budget"),
    ("After a refusal", "change-dialect change-origin open-route start-empty take-routes"),
    ("Preview", "dry-run check-index format"),
    ("Waiting", "atomic detach foreground quiet timeout wait wait-timeout exit-code-from"),
];

fn heading_of(option: &Arg) -> Option<&'static str> {
    let has_it = |names: &str| names.split(' ').any(|name| option.get_long() == Some(name));
    let found = HEADINGS.iter().find(|(_, names)| has_it(names));
    found.map(|(heading, _)| *heading)
}

/// Gives an option of a deploy its heading.
pub(super) fn under_heading(option: Arg) -> Arg {
    match heading_of(&option) {
        Some(heading) => option.help_heading(heading),
        None => option,
    }
}

/// Hides the options for manifests and charts in a command for Compose files. Scripts may still give them.
pub(super) fn without_kubernetes(option: Arg) -> Arg {
    match heading_of(&option) {
        Some(KUBERNETES) => option.hide(true),
        _ => option,
    }
}

/// A method for `#[command(…)]`.
pub(super) trait GlobalsLast {
    /// Moves the global options to the end. The help has its headings in the order of their options, and a deferred command
    /// gets the global options before its own.
    fn globals_last(self) -> Self;
}

impl GlobalsLast for Command {
    fn globals_last(self) -> Self {
        let globals = self.get_arguments().filter(|option| option.is_global_set());
        let ids = Vec::from_iter(globals.map(|option| option.get_id().clone()));
        // `mut_arg` removes an option and appends it again.
        ids.iter()
            .fold(self, |command, id| command.mut_arg(id.as_str(), |option| option))
    }
}

/// Hides the options of a project that have an effect only in a deploy. Scripts may still give them.
pub(super) fn without_deploy(option: Arg) -> Arg {
    match option.get_long() {
        Some(
            "keep-secrets" | "new-secrets" | "reuse-values" | "reset-values" | "reset-then-reuse-values",
        ) => option.hide(true),
        _ => option,
    }
}

#[cfg(test)]
mod tests {
    use clap::{Command, Subcommand};

    fn command(line: &str) -> Command {
        let mut all = crate::Command::augment_subcommands(Command::new("rswarm"));
        all.build();
        line.split(' ')
            .fold(&all, |above, name| above.find_subcommand(name).unwrap())
            .clone()
    }

    #[test]
    fn each_option_of_a_deploy_has_a_heading() {
        for line in ["up", "compose up", "compose create", "stack deploy"] {
            for option in command(line).get_arguments() {
                let is_listed = !option.is_positional() && !option.is_hide_set() && option.get_id() != "help";
                assert!(
                    !is_listed || option.get_help_heading().is_some(),
                    "{line}: add {} to HEADINGS",
                    option.get_id()
                );
            }
        }
    }

    #[test]
    fn the_options_of_releases_stay_without_being_offered() {
        for (name, option) in [("down", "--new-secrets"), ("migrate compose", "--plain-http")] {
            assert!(!command(name).render_help().to_string().contains(option));
            assert!(command(name).try_get_matches_from([name, option]).is_ok());
        }
    }

    #[test]
    fn a_build_names_its_own_share_of_the_cpus() {
        assert!(command("build").render_help().to_string().contains("128]"));
    }
}
