//! Optional values for boolean flags, as in Docker: `--attachable=true`, `--detach=false`.

use std::any::TypeId;
use std::ffi::OsString;

use clap::builder::BoolishValueParser;
use clap::error::ErrorKind;
use clap::{ArgAction, Command, Parser};

/// Parses a command line, in which boolean flags may have a value.
pub fn parse<C: Parser>(words: impl IntoIterator<Item = OsString>) -> Result<C, clap::Error> {
    let words: Vec<OsString> = words.into_iter().collect();
    match C::try_parse_from(&words) {
        // Values are allowed only in this second attempt. Otherwise the help would show a value for each flag.
        Err(e)
            if matches!(
                e.kind(),
                ErrorKind::TooManyValues | ErrorKind::UnknownArgument | ErrorKind::InvalidValue
            ) =>
        {
            let mut command = with_values(C::command(), &words);
            let mut matches = command.try_get_matches_from_mut(&words)?;
            C::from_arg_matches_mut(&mut matches).map_err(|e| e.format(&mut command))
        }
        read => read,
    }
}

/// Returns the command with an optional value for each boolean flag, also in the subcommands that `words` may name.
fn with_values(mut command: Command, words: &[OsString]) -> Command {
    // This builds the deferred arguments of one command. `build` would do so for all commands.
    let _ = command.render_usage();
    let command = command.mut_args(|arg| match arg.get_action() {
        ArgAction::SetTrue => arg
            .action(ArgAction::Set)
            .num_args(0..=1)
            .require_equals(true)
            .default_value("false")
            .default_missing_value("true")
            .value_parser(BoolishValueParser::new()),
        // Flags of type `Option<bool>` already accept a value; give them the same parser.
        ArgAction::Set if arg.get_value_parser().type_id() == TypeId::of::<bool>() => {
            arg.value_parser(BoolishValueParser::new())
        }
        _ => arg,
    });
    command.mut_subcommands(|below| {
        let is_given = |name: &str| words.iter().any(|word| word == name);
        let is_named = is_given(below.get_name()) || below.get_all_aliases().any(is_given);
        if is_named {
            with_values(below, words)
        } else {
            below
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Parser)]
    #[command(defer = true)]
    enum Line {
        Make {
            #[arg(long, short)]
            detach: bool,
            #[arg(long, short)]
            quiet: bool,
            #[arg(long, conflicts_with = "quiet")]
            loud: bool,
            #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
            tty: Option<bool>,
            name: String,
            #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
            args: Vec<String>,
        },
    }

    #[test]
    fn flags_may_have_a_value() {
        for (line, wanted) in [
            ("make n", Ok((false, false, 0))),
            ("make -d n", Ok((true, false, 0))),
            ("make --detach=true n", Ok((true, false, 0))),
            ("make -q --detach=false n", Ok((false, true, 0))),
            ("make -dq=1 n", Ok((true, true, 0))),
            ("make -dq --loud=false n", Err("cannot be used with")),
            ("make --detach=false --loud n", Ok((false, false, 0))),
            ("make --detach=T n sh --detach=no -x", Ok((true, false, 3))),
            ("make --detach --tty=1 n", Ok((true, false, 0))),
            ("make --tty=perhaps n", Err("perhaps")),
            ("make --detach=perhaps n", Err("perhaps")),
            ("make --detach=true --bogus n", Err("--bogus")),
        ] {
            let words = std::iter::once("x").chain(line.split(' ')).map(OsString::from);
            match (parse(words), wanted) {
                (
                    Ok(Line::Make {
                        detach, quiet, args, ..
                    }),
                    wanted,
                ) => assert_eq!(Ok((detach, quiet, args.len())), wanted, "{line}"),
                (Err(e), Err(part)) => assert!(e.to_string().contains(part), "{line}: {e}"),
                (Err(e), Ok(_)) => panic!("{line}: {e}"),
            }
        }
    }

    #[test]
    fn nested_commands_and_aliases_accept_values_for_flags() {
        #[derive(Parser)]
        struct Program {
            #[command(subcommand)]
            _command: crate::Command,
        }
        for line in [
            "rswarm run --rm=true nginx",
            "rswarm stack up --detach=false -c stack.yaml shop",
            "rswarm compose --dry-run=false up --build=true",
            "rswarm compose stop --dry-run=true",
        ] {
            if let Err(error) = parse::<Program>(line.split(' ').map(OsString::from)) {
                panic!("{line}: {error}");
            }
        }
    }
}
