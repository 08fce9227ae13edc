//! The commands and options of Compose that rswarm lacks, each with the way to its effect.

use crate::client::Fail;

#[derive(clap::Args)]
#[command(hide = true, disable_help_flag = true)]
pub(super) struct AnyWords {
    /// Refused, as the command is (repeatable)
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
    words: Vec<String>,
}

#[derive(clap::Subcommand)]
pub(super) enum UnsupportedCommand {
    /// Refused: a service cannot be paused
    #[command(alias = "unpause")]
    Pause(AnyWords),
    /// Refused: no command watches files
    Watch(AnyWords),
    /// Refused: `rswarm commit` does this
    Commit(AnyWords),
    /// Refused: `rswarm export` does this
    Export(AnyWords),
    /// Refused: `rswarm volume ls` does this
    Volumes(AnyWords),
    /// Refused: registries get only images
    Publish(AnyWords),
    /// Refused: compose files need no conversion
    Bridge(AnyWords),
}

impl UnsupportedCommand {
    pub(super) fn refusal(&self) -> Fail {
        Fail::new(match self {
            Self::Pause(_) => {
                "a service cannot be paused: `rswarm compose stop` and `start` keep its files, and `rswarm volume snapshot` pauses its writes for a consistent copy"
            }
            Self::Watch(_) => {
                "compose watch is not supported: run `rswarm compose up -d --build` after an edit, or let `rswarm stack follow` deploy each commit"
            }
            Self::Commit(_) => {
                "compose commit is not supported: run `rswarm commit CONTAINER IMAGE` with a name from `rswarm compose ps`"
            }
            Self::Export(_) => {
                "compose export is not supported: run `rswarm export CONTAINER` with a name from `rswarm compose ps`"
            }
            Self::Volumes(_) => {
                "compose volumes is not supported: `rswarm volume ls --cluster` lists the volumes with their services and nodes"
            }
            Self::Publish(_) => {
                "compose publish is not supported: `rswarm compose push` pushes the images, and `rswarm stack follow` deploys the files from Git"
            }
            Self::Bridge(_) => {
                "compose bridge is not supported: `rswarm up` runs compose files, Kubernetes manifests and Helm charts without a conversion"
            }
        })
    }
}

/// Refuses the first option that is given. Each row has that fact, the name of the option, and the way to its effect.
pub(super) fn refuse_options(options: &[(bool, &str, &str)]) -> Result<(), Fail> {
    match options.iter().find(|(is_given, ..)| *is_given) {
        Some((_, name, way)) => Err(Fail::new(format!("{name} is not supported: {way}"))),
        None => Ok(()),
    }
}
