//! The program `rswarm`: the daemon, the commands that ask it, and the demonstration.
#![forbid(unsafe_code)]

mod help;
#[cfg_attr(not(feature = "node"), path = "client_only.rs")]
mod node;
#[cfg(feature = "node")]
mod oci;
#[cfg(all(test, feature = "node"))]
mod promises;
#[cfg(all(test, feature = "node"))]
mod reference;
mod short_help;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};

use cli::Fail;

/// Exit code of wrong usage, as Docker's client has it; 2 is that of a rollout that was rolled back.
const USAGE: u8 = 125;
/// The usual socket of the daemon.
const SOCKET: &str = "/run/rswarm/rswarm.sock";

/// A container orchestrator in one binary
#[derive(Parser)]
#[command(
    name = "rswarm",
    version,
    after_help = "Exit codes: 0 success, 1 failure, 2 rolled back, 3 paused, 4 timed out, 5 a preview found changes, 70 internal error of the daemon, 74 the daemon cannot write its log, 125 wrong usage, 130 interrupted; exec and run exit with the code of their command, and status has the codes of monitors."
)]
struct Cli {
    /// Socket of the daemon, ssh://[USER@]HOST[:PORT] for the daemon of another host, or https://HOST:PORT with the token in
    /// RSWARM_TOKEN [default: that of the current context, or else /run/rswarm/rswarm.sock]
    #[arg(
        long,
        short = 'H',
        global = true,
        help_heading = "Global options",
        value_name = "PATH",
        env = "RSWARM_SOCKET",
        hide_env_values = true
    )]
    socket: Option<String>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run the daemon of this node: its agent and, on managers, its manager
    Daemon(Box<node::DaemonArgs>),
    Doctor(node::DoctorArgs),
    #[command(flatten)]
    Ask(cli::Command),
    Oci(Box<node::OciArgs>),
    /// Run a demonstration on this machine: deploy, scale and update a stack under load, and clean up
    Demo(node::DemoArgs),
    /// Run the test application of the demo image
    #[command(hide = true)]
    Testapp(node::TestappArgs),
    /// Write a manual page for each command
    #[command(hide = true)]
    ManualPages {
        /// Folder for the pages
        folder: PathBuf,
    },
}

fn main() -> ExitCode {
    node::prepare();
    cli::answer_completion(Cli::command);
    let words: Vec<_> = node::expand_link(std::env::args_os().collect());
    let cli = match cli::parse::<Cli>(words.clone()) {
        Ok(cli) => cli,
        Err(e) => {
            // Help and version come this way as well.
            if let Some(page) = short_help::asked_for::<Cli>(&e, &words) {
                cli::print_line(page);
                return ExitCode::SUCCESS;
            }
            let e = help::with_suggestion::<Cli>(e, &words);
            let e = help::with_headings::<Cli>(e, words);
            let _ = e.print();
            return ExitCode::from(if e.use_stderr() { USAGE } else { 0 });
        }
    };
    if let Command::Testapp(args) = cli.command {
        return ExitCode::from(node::run_testapp(&args));
    }
    // Processes with several threads cannot join namespaces.
    if let Command::Oci(args) = cli.command {
        return ExitCode::from(node::run_oci(*args));
    }
    let runtime = match tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        // Copies, builds and their commands hold one each, and other work must still find some.
        .max_blocking_threads(2048)
        .enable_all()
        .build()
    {
        Ok(runtime) => runtime,
        Err(e) => return cli::fail(&Fail::new(format!("start: {e}"))),
    };
    let daemon = matches!(cli.command, Command::Daemon(_));
    let error_code = match &cli.command {
        Command::Ask(command) => command.error_code(),
        _ => None,
    };
    let result = runtime.block_on(run(cli));
    if !daemon {
        // A thread may be reading standard input, and would be waited for until somebody types.
        runtime.shutdown_background();
    }
    match result {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            let usual = cli::fail(&error);
            error_code.map_or(usual, ExitCode::from)
        }
    }
}

async fn run(cli: Cli) -> Result<u8, Fail> {
    let is_daemon = matches!(cli.command, Command::Daemon(_) | Command::Doctor(_));
    let address = match cli.socket {
        Some(address) => address,
        // A daemon and the checks of a host never concern another host.
        None if is_daemon => SOCKET.to_owned(),
        None => cli::address()?,
    };
    // The way to another host stays open until the command has ended.
    let remote = match address.starts_with("ssh://") {
        true => Some(cli::Remote::open(&address)?),
        false => None,
    };
    let socket = match &remote {
        Some(remote) => remote.socket(),
        None => PathBuf::from(address.strip_prefix("unix://").unwrap_or(&address)),
    };
    match cli.command {
        Command::Daemon(args) => node::run_daemon(*args, socket).await,
        Command::Doctor(args) => node::examine(args, &socket).await,
        Command::Ask(command) if !cfg!(feature = "node") && command.installs_this_program() => {
            Err(Fail::new(
                "this rswarm is only a client, so hosts cannot run it: name the full program for Linux with --program",
            ))
        }
        Command::Ask(command) if address.starts_with("https://") => cli::run_at_port(command, &address).await,
        Command::Ask(command) => cli::run(command, &socket, remote.is_some()).await,
        Command::Demo(args) => node::run_demo(args).await,
        Command::ManualPages { folder } => {
            clap_mangen::generate_to(Cli::command(), &folder)?;
            Ok(0)
        }
        Command::Testapp(_) | Command::Oci(_) => Ok(0),
    }
}

#[cfg(test)]
mod tests {
    use clap::{ArgAction, Command, CommandFactory};

    /// Collects what the help of a command and of those below it lacks.
    fn check(command: &Command, path: &str, problems: &mut Vec<String>) {
        let path = format!("{path} {}", command.get_name());
        if command
            .get_about()
            .is_none_or(|about| about.to_string().is_empty())
        {
            problems.push(format!("{path}: no help text"));
        }
        for arg in command.get_arguments() {
            let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
            let mut problem = |text: &str| problems.push(format!("{path}: {}: {text}: {help}", arg.get_id()));
            // A verb or a noun phrase, not the format of the value.
            if !help.starts_with(|c: char| c.is_uppercase()) {
                problem("no help text that begins with a word");
            }
            if matches!(arg.get_action(), ArgAction::Append)
                && !arg.is_positional()
                && !help.contains("(repeatable)")
            {
                problem("can be given several times, and does not say so");
            }
            if !arg.is_hide_default_value_set() && arg.get_default_values().iter().any(|v| v.is_empty()) {
                problem("shows an empty default");
            }
        }
        for below in command
            .get_subcommands()
            .filter(|below| below.get_name() != "help")
        {
            check(below, &path, problems);
        }
    }

    #[test]
    fn a_command_has_its_description_at_the_start_and_its_arguments_only_when_used() {
        fn compare(early: &Command, built: &Command) {
            let name = early.get_name();
            assert_eq!(
                early.get_about(),
                built.get_about(),
                "{name}: a struct of its arguments has a doc comment"
            );
            // Their arguments are public types, which need doc comments, or belong to the program itself.
            let is_eager = [
                "rswarm",
                "daemon",
                "doctor",
                "oci",
                "demo",
                "testapp",
                "manual-pages",
            ]
            .contains(&name);
            assert!(
                is_eager || early.get_arguments().next().is_none(),
                "{name}: its enum lacks `defer = true`"
            );
            for (early, built) in early.get_subcommands().zip(built.get_subcommands()) {
                compare(early, built);
            }
        }
        let mut built = crate::Cli::command();
        built.build();
        compare(&crate::Cli::command(), &built);
    }

    /// A test of the rules compares their commands with this page.
    #[test]
    fn the_commands_that_problems_suggest_exist() {
        let code = include_str!("../../docs/reference/problems.md").split('`');
        let lines = Vec::from_iter(code.filter(|text| text.starts_with("rswarm ")));
        assert!(lines.len() > 20);
        let mut program = crate::Cli::command();
        for line in lines {
            let words = line.split(' ').take_while(|word| *word != "#");
            if let Err(error) = program.try_get_matches_from_mut(words) {
                panic!("{line}: {error}");
            }
        }
    }

    #[test]
    fn every_command_and_argument_has_a_help_text() {
        let (mut program, mut problems) = (crate::Cli::command(), Vec::new());
        program.build();
        check(&program, "", &mut problems);
        assert!(problems.is_empty(), "{}", problems.join("\n"));
    }
}
