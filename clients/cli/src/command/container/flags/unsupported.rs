//! Options of `docker run` that rswarm does not support. They are known, so that their errors say why.

use clap::{Arg, ArgAction, ArgMatches, Command, Error};

use crate::client::Fail;

/// An option that is refused, unless its value asks for what rswarm does anyway.
struct Unsupported {
    name: &'static str,
    /// The values that change nothing.
    usual: &'static [&'static str],
    /// The reason, or what to use instead.
    advice: &'static str,
}

const fn refused(name: &'static str, usual: &'static [&'static str], advice: &'static str) -> Unsupported {
    Unsupported { name, usual, advice }
}

const REAL_TIME: &str = "rswarm does not limit real-time processes";

/// The options that may stand without a value.
const SWITCHES: [&str; 2] = ["disable-content-trust", "use-api-socket"];

const ALL: [Unsupported; 9] = [
    refused("cpu-rt-period", &["0"], REAL_TIME),
    refused("cpu-rt-runtime", &["0"], REAL_TIME),
    refused(
        "disable-content-trust",
        &["true"],
        "rswarm does not check signatures of images",
    ),
    refused("isolation", &["default"], "only Windows has it"),
    refused(
        "kernel-memory",
        &["0"],
        "Linux no longer has this limit: use --memory",
    ),
    refused(
        "link-local-ip",
        &[],
        "the host chooses all addresses but those of --ip and --ip6",
    ),
    refused(
        "runtime",
        &["runc", "io.containerd.runc.v2"],
        "rswarm runs containers itself. For GPUs, use --gpus",
    ),
    refused(
        "userns",
        &["host"],
        "a single container has the users of its host: use `rswarm service create --userns auto`",
    ),
    refused(
        "use-api-socket",
        &["false"],
        "mount the socket of the Docker API with --volume instead",
    ),
];

/// The options of this kind that the user gave, each with its value.
#[derive(Default)]
pub(super) struct UnsupportedFlags(Vec<(&'static str, String)>);

impl UnsupportedFlags {
    /// # Errors
    /// [`Fail`] with the name of the first option that rswarm cannot follow.
    pub(super) fn refuse(&self) -> Result<(), Fail> {
        for (name, value) in &self.0 {
            let known = ALL.iter().find(|option| option.name == *name);
            if let Some(option) = known.filter(|option| !option.usual.contains(&value.as_str())) {
                return Err(Fail::new(format!("--{name} is not supported: {}", option.advice)));
            }
        }
        Ok(())
    }
}

impl clap::Args for UnsupportedFlags {
    fn augment_args(command: Command) -> Command {
        let refused = ALL.iter().map(|option| {
            let arg = Arg::new(option.name)
                .long(option.name)
                .action(ArgAction::Append)
                .hide(true)
                .help("Refused, because rswarm does not support it (repeatable)");
            if SWITCHES.contains(&option.name) {
                arg.num_args(0..=1)
                    .require_equals(true)
                    .default_missing_value("true")
            } else {
                arg.allow_hyphen_values(true)
            }
        });
        let ignored = Arg::new("annotation")
            .long("annotation")
            .action(ArgAction::Append)
            .hide(true)
            .help("Has no effect: only other runtimes read annotations (repeatable)");
        command.args(refused).arg(ignored)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl clap::FromArgMatches for UnsupportedFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let mut given = Vec::new();
        for option in &ALL {
            let values = matches.get_many::<String>(option.name).into_iter().flatten();
            given.extend(values.map(|value| (option.name, value.clone())));
        }
        Ok(Self(given))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}
