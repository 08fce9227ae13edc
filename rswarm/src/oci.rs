//! `rswarm oci`: the command line of runc, with which podman, containerd and others run containers.
//!
//! These commands call no daemon. They create processes and join namespaces, so they run before this program starts
//! threads.

mod changes;
mod output;
mod report;
mod spec;

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use runtime::oci::{self, CreateOptions, ExecOptions, OciError, Outcome, Store, SubGroup};

use changes::UpdateArgs;
use output::ListFormat;
use report::{LogFormat, Reporter};

/// Name of a link to this program that is `rswarm oci`. Some callers accept only a path without arguments.
const LINK: &str = "rswarm-oci";
/// Exit code if `exec` cannot run a program, as in runc.
const NOT_RUN: u8 = 255;

/// Run containers for other programs, such as podman and containerd, with the command line of runc
#[derive(Args)]
#[command(disable_version_flag = true)]
pub(crate) struct OciArgs {
    /// Print the version of the runtime and of the specification
    #[arg(long, short = 'v')]
    version: bool,
    /// Folder for the state of containers [default: /run/rswarm/oci, or for users other than root $XDG_RUNTIME_DIR/rswarm-oci]
    #[arg(long, value_name = "DIR")]
    root: Option<PathBuf>,
    /// File that receives errors and warnings, in addition to standard error
    #[arg(long, value_name = "FILE")]
    log: Option<PathBuf>,
    /// Format of the log file
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t)]
    log_format: LogFormat,
    /// Accept an option of runc that changes nothing here
    #[arg(long = "debug")]
    _debug: bool,
    /// Let systemd create the control groups: not supported
    #[arg(long)]
    systemd_cgroup: bool,
    /// Accept an option of runc: containers of users other than root are recognized anyway
    #[arg(long = "rootless", value_name = "MODE")]
    _rootless: Option<String>,
    #[command(subcommand)]
    command: Option<OciCommand>,
}

#[derive(Subcommand)]
#[command(defer = true)]
enum OciCommand {
    /// Create a container, which then waits for `start`
    Create(NewArgs),
    /// Start the program of a created container
    Start {
        /// ID of the container
        id: String,
    },
    /// Create and start a container, and exit with the exit code of its program
    Run {
        /// Run the container in the background
        #[arg(long, short)]
        detach: bool,
        /// Keep the container when its program has ended
        #[arg(long)]
        keep: bool,
        #[command(flatten)]
        new: NewArgs,
    },
    /// Print the state of a container as JSON
    State {
        /// ID of the container
        id: String,
    },
    /// Send a signal to the first process of a container
    Kill {
        /// Send the signal to all processes of the container, and accept one that has stopped
        #[arg(long, short)]
        all: bool,
        /// ID of the container
        id: String,
        /// Name or number of the signal
        #[arg(default_value = "SIGTERM")]
        signal: String,
    },
    /// Delete a container that has stopped
    Delete {
        /// Kill a running container first, and accept a missing one
        #[arg(long, short)]
        force: bool,
        /// ID of the container
        id: String,
    },
    /// List containers
    #[command(visible_alias = "ls")]
    List {
        /// Format of the list
        #[arg(long, short, value_enum, default_value_t)]
        format: ListFormat,
        /// Show IDs only
        #[arg(long, short)]
        quiet: bool,
    },
    /// Run another program in a container
    Exec(Box<ExecArgs>),
    /// List the processes of a container
    Ps {
        /// Format of the list
        #[arg(long, short, value_enum, default_value_t)]
        format: ListFormat,
        /// ID of the container
        id: String,
        /// Options for ps(1)
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "OPTION")]
        options: Vec<String>,
    },
    /// Pause all processes of a container
    Pause {
        /// ID of the container
        id: String,
    },
    /// Let the processes of a paused container continue
    Resume {
        /// ID of the container
        id: String,
    },
    /// Change limits of a container. Options that are not given leave their limits alone
    Update(Box<UpdateArgs>),
    /// Print the resource usage of a container as JSON
    Events {
        /// Print the current values once
        #[arg(long)]
        stats: bool,
        /// Time between two outputs, such as 5s
        #[arg(long, value_name = "TIME", default_value = "5s")]
        interval: String,
        /// ID of the container
        id: String,
    },
    /// Write a config.json for a new bundle
    Spec {
        /// Folder of the bundle
        #[arg(long, short, value_name = "DIR", default_value = ".")]
        bundle: PathBuf,
    },
    /// Print what this runtime supports as JSON
    Features,
}

#[derive(Args)]
struct NewArgs {
    /// Folder with config.json and the root file system
    #[arg(long, short, value_name = "DIR", default_value = ".")]
    bundle: PathBuf,
    /// Socket that receives the terminal of the container
    #[arg(long, value_name = "PATH")]
    console_socket: Option<PathBuf>,
    /// File that receives the PID of the first process
    #[arg(long, value_name = "FILE")]
    pid_file: Option<PathBuf>,
    /// Change the root without pivot_root(2), for hosts that run from memory
    #[arg(long)]
    no_pivot: bool,
    /// Keep the session keyring of the caller
    #[arg(long)]
    no_new_keyring: bool,
    /// Number of file descriptors above 2 that the program inherits
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    preserve_fds: u32,
    /// ID of the new container
    id: String,
}

#[derive(Args)]
struct ExecArgs {
    /// File with the process in the format of config.json; it replaces the other options about the process
    #[arg(long, short, value_name = "FILE")]
    process: Option<PathBuf>,
    /// Socket that receives the terminal of the process
    #[arg(long, value_name = "PATH")]
    console_socket: Option<PathBuf>,
    /// File that receives the PID of the process
    #[arg(long, value_name = "FILE")]
    pid_file: Option<PathBuf>,
    /// Run the process in the background
    #[arg(long, short)]
    detach: bool,
    /// Give the process a terminal
    #[arg(long, short)]
    tty: bool,
    /// Working directory in the container
    #[arg(long, value_name = "DIR")]
    cwd: Option<String>,
    /// Set an environment variable (repeatable)
    #[arg(long, short, value_name = "NAME=VALUE")]
    env: Vec<String>,
    /// User ID, and optionally group ID
    #[arg(long, short, value_name = "UID[:GID]", value_parser = user)]
    user: Option<(u32, Option<u32>)>,
    /// ID of an additional group (repeatable)
    #[arg(long, short = 'g', value_name = "GID")]
    additional_gids: Vec<u32>,
    /// Add a Linux capability (repeatable)
    #[arg(long, short, value_name = "NAME")]
    cap: Vec<String>,
    /// Forbid the process to gain privileges
    #[arg(long)]
    no_new_privs: bool,
    /// Number of file descriptors above 2 that the program inherits
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    preserve_fds: u32,
    /// Control group inside that of the container, optionally with its controllers (repeatable)
    #[arg(long, value_name = "[CONTROLLER:]PATH", value_parser = SubGroup::parse)]
    cgroup: Vec<SubGroup>,
    /// Start the process in a paused container, where it waits
    #[arg(long)]
    ignore_paused: bool,
    /// ID of the container
    id: String,
    /// Program and its arguments
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "COMMAND")]
    args: Vec<String>,
}

/// Adds the word `oci` to a command line whose program name is that of the link `rswarm-oci`.
pub(crate) fn expand_link(mut words: Vec<OsString>) -> Vec<OsString> {
    let name = words.first().map(Path::new).and_then(Path::file_name);
    if name.is_some_and(|name| name == LINK) {
        words.insert(1, "oci".into());
    }
    words
}

/// Runs a command of `rswarm oci` and returns its exit code. This process must have one thread.
pub(crate) fn run(args: OciArgs) -> u8 {
    let reporter = Reporter::new(args.log, args.log_format);
    let mut failure_code = 1;
    if let Some(OciCommand::Exec(_)) = args.command {
        failure_code = NOT_RUN;
    }
    let result = match (args.command, args.systemd_cgroup) {
        (None, _) if args.version => output::version(),
        (None, _) => Err("a command is missing: see rswarm oci --help".to_owned()),
        (Some(_), true) => Err(
            "systemd cgroup flag passed, but systemd support for managing cgroups is not available: \
             let the caller use cgroupfs (podman --cgroup-manager cgroupfs)"
                .to_owned(),
        ),
        (Some(command), false) => command.run(
            &Store::new(args.root.unwrap_or_else(oci::default_root)),
            &reporter,
        ),
    };
    result.unwrap_or_else(|problem| {
        reporter.error(&problem);
        failure_code
    })
}

impl OciCommand {
    fn run(self, store: &Store, reporter: &Reporter) -> Result<u8, String> {
        let text = |e: OciError| e.to_string();
        let finish = |outcome: Outcome| {
            outcome.warnings.iter().for_each(|warning| reporter.warn(warning));
            u8::try_from(outcome.code).unwrap_or(u8::MAX)
        };
        let quietly = |warnings: Vec<String>| finish(Outcome { code: 0, warnings });
        match self {
            Self::Create(new) => {
                oci::protect_program().map_err(text)?;
                let (id, options) = new.options();
                oci::create(store, &id, &options).map(quietly).map_err(text)
            }
            Self::Run { detach, keep, new } => {
                oci::protect_program().map_err(text)?;
                let (id, options) = new.options();
                oci::run(store, &id, &options, detach, keep)
                    .map(finish)
                    .map_err(text)
            }
            Self::Exec(args) => {
                oci::protect_program().map_err(text)?;
                let (id, options) = args.options();
                oci::exec(store, &id, &options).map(finish).map_err(text)
            }
            Self::Start { id } => store.start(&id).map(|()| 0).map_err(text),
            Self::State { id } => output::json(&store.state(&id).map_err(text)?),
            Self::Kill { all, id, signal } => {
                let number = if signal == "0" {
                    Some(0)
                } else {
                    model::signal::parse(&signal)
                };
                let number = number.ok_or_else(|| {
                    format!("unknown signal \"{signal}\": use a name such as SIGTERM, or a number")
                })?;
                store.kill(&id, number, all).map(|()| 0).map_err(text)
            }
            Self::Delete { force, id } => store.delete(&id, force).map(quietly).map_err(text),
            Self::List { format, quiet } => output::list(&containers(store)?, format, quiet),
            Self::Ps { format, id, options } => {
                output::processes(&store.processes(&id).map_err(text)?, format, &options)
            }
            Self::Pause { id } => store.freeze(&id, true).map(|()| 0).map_err(text),
            Self::Resume { id } => store.freeze(&id, false).map(|()| 0).map_err(text),
            Self::Update(args) => args.run(store),
            Self::Events { stats, interval, id } => output::events(store, &id, (!stats).then_some(&interval)),
            Self::Spec { bundle } => spec::write(&bundle),
            Self::Features => output::json(&oci::features()),
        }
    }
}

/// Returns all containers. The default folder may be missing, because nothing was created yet.
fn containers(store: &Store) -> Result<Vec<oci::ContainerState>, String> {
    if store.root() == oci::default_root() && !store.root().exists() {
        return Ok(Vec::new());
    }
    store.list().map_err(|e| e.to_string())
}

impl NewArgs {
    fn options(self) -> (String, CreateOptions) {
        let options = CreateOptions {
            bundle: self.bundle,
            pid_file: self.pid_file,
            console_socket: self.console_socket,
            no_pivot: self.no_pivot,
            no_new_keyring: self.no_new_keyring,
            preserve_fds: self.preserve_fds,
        };
        (self.id, options)
    }
}

impl ExecArgs {
    fn options(self) -> (String, ExecOptions) {
        let options = ExecOptions {
            process: self.process,
            args: self.args,
            cwd: self.cwd,
            env: self.env,
            user: self.user,
            additional_gids: self.additional_gids,
            capabilities: self.cap,
            no_new_privileges: self.no_new_privs,
            terminal: self.tty,
            console_socket: self.console_socket,
            detach: self.detach,
            pid_file: self.pid_file,
            preserve_fds: self.preserve_fds,
            groups: self.cgroup,
            ignore_paused: self.ignore_paused,
        };
        (self.id, options)
    }
}

/// Parses a user such as `1000` or `1000:100`.
fn user(text: &str) -> Result<(u32, Option<u32>), String> {
    let number = |text: &str| {
        text.parse::<u32>()
            .map_err(|_| format!("\"{text}\" is not a user or group ID"))
    };
    match text.split_once(':') {
        None => Ok((number(text)?, None)),
        Some((uid, gid)) => Ok((number(uid)?, Some(number(gid)?))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_link_stands_for_the_command() {
        for (words, want) in [
            (
                vec!["/usr/bin/rswarm-oci", "list"],
                vec!["/usr/bin/rswarm-oci", "oci", "list"],
            ),
            (vec!["rswarm", "oci"], vec!["rswarm", "oci"]),
            (vec![], vec![]),
        ] {
            let own = |words: &[&str]| words.iter().map(OsString::from).collect::<Vec<_>>();
            assert_eq!(expand_link(own(&words)), own(&want));
        }
    }

    #[test]
    fn a_user_has_numbers() {
        assert_eq!((user("7"), user("7:8")), (Ok((7, None)), Ok((7, Some(8)))));
        assert!(user("root").unwrap_err().contains("root"));
    }
}
