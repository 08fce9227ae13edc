//! `compose`: the commands of Docker Compose, translated to those for stacks, services and containers.

mod config;
mod containers;
mod deployed;
pub(super) mod down;
mod end;
mod events;
mod files;
pub(super) mod foreground;
mod lifecycle;
mod list;
mod observe;
mod one_off;
#[cfg(test)]
mod option_tests;
mod remove;
mod replicas;
mod run;
mod stand_in;
mod terminal;
mod unsupported;

use clap::ValueEnum;
use client::stack::{Machine, ProjectOptions, shell_removes_orphans};

use self::deployed::Deployed;
use self::down::DownOptions;
use self::lifecycle::ComposeStopArgs;
use crate::client::{Client, Fail};
use crate::command::build::Progress;
use crate::command::help_headings;
use crate::command::stack::apply::DeployArgs;
use crate::command::stats::StatsOptions;
use crate::command::up::{self, ProjectArgs, UpOptions};
use crate::command::up_flags::{UpFlags, parse_scale};
use crate::render::{self, ListArgs};

#[derive(clap::Args)]
#[command(
    arg_required_else_help = true,
    override_usage = "rswarm compose [OPTIONS] <COMMAND>"
)]
// Without a value, `--version` is that of Compose.
#[command(mut_arg("chart_version", |option| option.num_args(0..=1).default_missing_value("")))]
pub(crate) struct ComposeArgs {
    #[command(flatten)]
    project: ProjectArgs,
    /// Show what the command would change, and change nothing
    #[arg(long, global = true)]
    dry_run: bool,
    /// Has no effect: the output follows the terminal (repeatable)
    #[arg(long, hide = true, alias = "parallel", allow_negative_numbers = true)]
    ansi: Vec<String>,
    /// Set the type of progress output (repeatable)
    #[arg(long, hide = true)]
    progress: Vec<String>,
    /// Has no effect: the keys of deploy always count
    #[arg(long, hide = true, aliases = ["no-ansi", "verbose"], action = clap::ArgAction::Count)]
    compatibility: u8,
    /// Let `config` also print the networks, volumes, secrets and configs that no service uses
    #[arg(long, hide = true)]
    all_resources: bool,
    /// Show the version of this program
    #[arg(short = 'v', hide = true)]
    shows_version: bool,
    #[command(subcommand)]
    command: Option<ComposeCommand>,
}

impl ComposeArgs {
    /// Takes the command. Without one, `--version` and `-v` stand for `version`.
    fn take_command(&mut self) -> Result<ComposeCommand, Fail> {
        if self.command.is_none() && (self.shows_version || self.project.variables.has_bare_version()) {
            return Ok(ComposeCommand::Version {
                format: "pretty".into(),
                short: false,
            });
        }
        (self.command.take())
            .ok_or_else(|| Fail::new("the command is missing: `rswarm compose --help` lists the commands"))
    }

    /// Gives `--progress` to the commands that build, pull or push. Returns whether it is `quiet`.
    fn pass_on_progress(&self, command: &mut ComposeCommand) -> bool {
        use ComposeCommand as C;
        let progress = self
            .progress
            .last()
            .and_then(|text| Progress::from_str(text, false).ok());
        let is_quiet = progress == Some(Progress::Quiet);
        match command {
            C::Build(build) => build.progress = build.progress.or(progress),
            C::Up(up) | C::Create(up) => up.deploy.waiting.quiet |= is_quiet,
            C::Run(run) => run.quiet |= u8::from(is_quiet),
            C::Pull(pull) => pull.quiet |= is_quiet,
            C::Push(push) => push.quiet |= is_quiet,
            _ => {}
        }
        is_quiet
    }
}

// Not deferred: clap would add the global --dry-run before it sees that `up` and `down` have their own.
#[derive(clap::Subcommand)]
enum ComposeCommand {
    /// Create and start the services, as `rswarm up` does
    #[command(mut_args(help_headings::under_heading))]
    Up(Box<UpOptions>),
    /// Create the services, and leave them stopped
    #[command(mut_args(help_headings::under_heading))]
    Create(Box<UpOptions>),
    /// Remove the services, as `rswarm down` does
    Down {
        #[command(flatten)]
        options: DownOptions,
        /// Has no effect: `rswarm image prune` removes images
        #[arg(long, hide = true, value_parser = ["local", "all"])]
        rmi: Option<String>,
        #[command(flatten)]
        stop: ComposeStopArgs,
    },
    /// List the containers of the project on all nodes
    Ps(list::ComposePsArgs),
    /// Show the output of the services
    Logs(containers::ComposeLogsArgs),
    /// Execute a command in a running container of a service
    Exec(containers::ComposeExecArgs),
    /// Run one command in a new container of a service, as the files describe it now; without files or in a followed stack, as it is deployed
    Run(Box<run::ComposeRunArgs>),
    /// Start stopped services and their dependencies
    Start(lifecycle::ComposeStartArgs),
    /// Stop services, and keep their specs, volumes and files
    Stop(ComposeStopArgs),
    /// Restart services with the files of their containers, and without the changes of the compose files
    Restart {
        /// Leave the dependents alone that ask for a restart
        #[arg(long)]
        no_deps: bool,
        #[command(flatten)]
        stop: ComposeStopArgs,
    },
    /// Send a signal to the containers of services
    Kill {
        /// Signal to send [default: SIGKILL, after which the services stay stopped]
        #[arg(long, short)]
        signal: Option<String>,
        /// Include the jobs of `compose run`; with SIGKILL, also the services that the files do not name
        #[arg(long)]
        remove_orphans: bool,
        /// Keys of services [default: all]
        #[arg(value_name = "SERVICE")]
        services: Vec<String>,
    },
    /// Remove the services that are stopped or have ended, and the ended jobs of `compose run`
    Rm(remove::ComposeRemoveArgs),
    /// Pull the images of the services, for the next `up` or `run`
    Pull(files::ComposePullArgs),
    /// Build the images of the services
    Build(files::ComposeBuildArgs),
    /// Push the images of the services that have `build`, from this node
    Push(files::ComposePushArgs),
    /// Set the numbers of replicas until the next `up`, as `up -d --no-build --scale` does for these services
    Scale {
        /// Leave the dependencies of the services alone
        #[arg(long)]
        no_deps: bool,
        /// Keys of services, each with its number of replicas
        #[arg(required = true, value_name = "SERVICE=NUMBER", value_parser = parse_scale)]
        replicas: Vec<(String, u32)>,
    },
    /// Connect this terminal to the main process of a service, and exit with its exit code
    Attach(observe::ComposeAttachArgs),
    /// Wait until the running containers of services have ended, and exit with the code of the last one
    Wait {
        /// Remove the project afterwards, with all profiles and orphans, but without its volumes
        #[arg(long)]
        down_project: bool,
        /// Keys of services
        #[arg(required = true, value_name = "SERVICE")]
        services: Vec<String>,
    },
    /// Display a live stream of the resource usage of the running containers
    Stats {
        #[command(flatten)]
        options: StatsOptions,
        /// Keys of services [default: all]
        #[arg(value_name = "SERVICE")]
        services: Vec<String>,
    },
    /// Show the events of the containers on all nodes, as they happen
    Events(events::ComposeEventsArgs),
    /// Copy files or folders between the containers of a service and this host
    #[command(
        override_usage = "rswarm compose cp [OPTIONS] SERVICE:SRC DST|-\n       rswarm compose cp [OPTIONS] SRC|- SERVICE:DST",
        after_help = "Paths have the same meaning as with `rswarm cp`."
    )]
    Cp(containers::ComposeCpArgs),
    /// Print the address at which a port of a service is published
    Port(containers::ComposePortArgs),
    /// Show the processes of the services
    Top {
        /// Keys of services [default: all]
        #[arg(value_name = "SERVICE")]
        services: Vec<String>,
    },
    /// List the images of the containers
    #[command(mut_arg("filter", |filter| filter.hide(true)))]
    Images {
        #[command(flatten)]
        list: ListArgs,
        /// Keys of services [default: all]
        #[arg(value_name = "SERVICE")]
        services: Vec<String>,
    },
    /// Check the files, and print them as one
    Config(config::ComposeConfigArgs),
    /// List the projects and other stacks that run
    Ls {
        /// Also show those without a running container
        #[arg(long, short)]
        all: bool,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Show the version of this program
    Version {
        /// Format the output
        #[arg(long, short, default_value = "pretty", value_parser = ["pretty", "json"])]
        format: String,
        /// Print only the number
        #[arg(long)]
        short: bool,
    },
    #[command(flatten)]
    Unsupported(unsupported::UnsupportedCommand),
}

/// Shows what a command would change. Returns false if the command must still run, and then changes nothing.
async fn preview(
    client: &Client,
    project: &ProjectOptions,
    command: &mut ComposeCommand,
) -> Result<bool, Fail> {
    use ComposeCommand as C;
    let starts = matches!(command, C::Start(_) | C::Restart { .. });
    let (verb, keys) = match command {
        C::Up(options) | C::Create(options) => {
            options.deploy.preview.dry_run = true;
            return Ok(false);
        }
        C::Ps(_)
        | C::Logs(_)
        | C::Port(_)
        | C::Top { .. }
        | C::Images { .. }
        | C::Config(_)
        | C::Scale { .. }
        | C::Stats { .. }
        | C::Events(_)
        | C::Unsupported(_)
        | C::Ls { .. }
        | C::Version { .. } => return Ok(false),
        C::Down { options, .. } => {
            options.dry_run = true;
            return Ok(false);
        }
        C::Stop(stop) => ("stop", &stop.services),
        C::Start(start) => ("start", &start.services),
        C::Restart { stop, .. } => ("restart", &stop.services),
        C::Kill { services, .. } => ("signal", &*services),
        C::Exec(_)
        | C::Run(_)
        | C::Rm(_)
        | C::Pull(_)
        | C::Build(_)
        | C::Cp(_)
        | C::Push(_)
        | C::Attach(_)
        | C::Wait { .. } => {
            return Err(Fail::new(
                "nothing was done: --dry-run is for up, create, scale, start, stop, restart, kill and down",
            ));
        }
    };
    let deployed = Deployed::read(client, project, true).await?;
    let keys = if starts {
        deployed.hosts_of(keys)
    } else {
        keys.clone()
    };
    for member in deployed.active(&keys, false)? {
        render::line(format!("Would {verb} service {}", member.service.spec.name));
    }
    Ok(true)
}

pub(crate) async fn run(client: &Client, mut args: ComposeArgs) -> Result<u8, Fail> {
    use ComposeCommand as C;
    let mut command = args.take_command()?;
    let project = args.project.options()?;
    let is_quiet = args.pass_on_progress(&mut command);
    if args.dry_run && preview(client, &project, &mut command).await? {
        return Ok(0);
    }
    if let C::Kill { remove_orphans, .. } = &mut command {
        *remove_orphans |= shell_removes_orphans(&Machine::of_process()?);
    }
    let named = project.clone();
    let only_reads = matches!(
        command,
        C::Ps(_)
            | C::Logs(_)
            | C::Port(_)
            | C::Top { .. }
            | C::Images { .. }
            | C::Stats { .. }
            | C::Events(_)
            | C::Wait { .. }
    );
    let deployed = Deployed::read(client, &named, !only_reads);
    match command {
        C::Up(mut options) => match options.flags.exit_code_from.take() {
            Some(key) if !options.deploy.preview.dry_run => {
                run::up_until_end(client, project, *options, key).await
            }
            _ => foreground::up(client, project, *options).await,
        },
        C::Create(mut options) => {
            options.flags.no_start = true;
            up::deploy(client, project, *options).await
        }
        C::Down {
            mut options,
            rmi,
            stop,
        } => {
            if rmi.is_some() {
                render::warn("--rmi has no effect: `rswarm image prune` removes unused images");
            }
            options.timeout = stop.timeout();
            down::run(client, project, &stop.services, options).await
        }
        C::Ps(args) => list::ps(client, &deployed.await?, args).await,
        C::Logs(args) => containers::logs(client, deployed.await?, &args).await,
        C::Exec(args) => containers::exec(client, &deployed.await?, &project, args).await,
        C::Run(args) => run::run(client, project, *args).await,
        C::Start(args) => lifecycle::start(client, &deployed.await?, &project, args).await,
        C::Stop(args) => lifecycle::stop_in_time(client, &deployed.await?, args).await,
        C::Restart { no_deps, stop } => {
            lifecycle::restart(client, &deployed.await?, &project, &stop, !no_deps).await
        }
        C::Kill {
            signal,
            remove_orphans,
            services,
        } => match signal.filter(|signal| !client::stack::is_kill(signal)) {
            Some(signal) => {
                containers::signal(
                    client,
                    &deployed.await?,
                    &project,
                    &services,
                    &signal,
                    remove_orphans,
                )
                .await
            }
            None => lifecycle::kill(client, &deployed.await?, &services, remove_orphans).await,
        },
        C::Rm(args) => remove::remove(client, &deployed.await?, args).await,
        C::Pull(args) => files::pull(client, project, args).await,
        C::Build(args) => files::build(client, project, args).await,
        C::Push(args) => files::push(client, project, args).await,
        C::Scale { no_deps, replicas } => {
            let (mut deploy, flags) = (DeployArgs::default(), UpFlags::scaling(replicas, no_deps));
            deploy.preview.dry_run = args.dry_run;
            deploy.waiting.quiet = is_quiet;
            (deploy.waiting.detach, deploy.change.no_build) = (true, true);
            up::deploy(client, project, UpOptions { deploy, flags }).await
        }
        C::Attach(args) => observe::attach(client, &deployed.await?, args).await,
        C::Wait {
            down_project,
            services,
        } => {
            let code = observe::wait(client, &deployed.await?, &services).await?;
            if down_project {
                let profiles = vec!["*".to_owned()];
                let whole = ProjectOptions { profiles, ..project };
                down::run(client, whole, &[], DownOptions::with_orphans()).await?;
            }
            Ok(code)
        }
        C::Stats { options, services } => observe::stats(client, &deployed.await?, &services, &options).await,
        C::Events(args) => events::run(client, &deployed.await?, args).await,
        C::Unsupported(command) => Err(command.refusal()),
        C::Cp(args) => containers::cp(client, &deployed.await?, project, args).await,
        C::Port(args) => containers::port(client, &deployed.await?, args).await,
        C::Top { services } => containers::top(client, &deployed.await?, &services).await,
        C::Images { list, services } => list::images(client, &deployed.await?, &services, &list).await,
        C::Config(own) => config::config(project, own, args.all_resources),
        C::Ls { all, list } => list::ls(client, all, &list).await,
        C::Version { format, short } => {
            let version = env!("CARGO_PKG_VERSION");
            render::line(match (short, format.as_str()) {
                (true, _) => version.to_owned(),
                (false, "json") => serde_json::json!({"version": version}).to_string(),
                (false, _) => format!("rswarm compose version {version}"),
            });
            Ok(0)
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::{ArgMatches, Args, FromArgMatches};

    use super::*;

    fn parsed(line: &str) -> ArgMatches {
        let command = ComposeArgs::augment_args(clap::Command::new("compose").no_binary_name(true));
        let mut matches = command.try_get_matches_from(line.split(' ')).expect(line);
        matches.remove_subcommand().expect(line).1
    }

    #[test]
    fn the_lines_of_published_recipes_are_understood() {
        for line in [
            "--ansi never --env-file .env.custom -f a.yml -f b.yml up -d --wait postgres",
            "down -t 60 --rmi local --remove-orphans",
            "build --build-arg http_proxy= --force-rm web",
            "pull -q --ignore-pull-failures",
            "-p immich logs -f --tail 10 database",
            "ps -a --format json --status exited",
            "cp server:/tmp/dump.zip .",
            "rm -fsv web",
            "create",
            "--dry-run --project-directory . -f docker/a.yml restart --no-deps web",
            "up -t 5 --abort-on-container-exit --exit-code-from test",
            "kill --remove-orphans",
            "config --hash *",
            "--progress plain --parallel 1 build --progress json --parallel",
        ] {
            parsed(line);
        }
    }

    #[test]
    fn quiet_progress_reaches_each_command_that_builds_or_pulls() {
        for words in ["up", "create", "run web", "build", "pull", "push"] {
            let command = ComposeArgs::augment_args(clap::Command::new("compose").no_binary_name(true));
            let line = format!("--progress quiet {words}");
            let matches = command.try_get_matches_from(line.split(' ')).unwrap();
            let mut args = ComposeArgs::from_arg_matches(&matches).unwrap();
            let mut command = args.take_command().unwrap();
            args.pass_on_progress(&mut command);
            let is_quiet = match command {
                ComposeCommand::Up(up) | ComposeCommand::Create(up) => up.deploy.waiting.quiet,
                ComposeCommand::Run(run) => run.quiet > 0,
                ComposeCommand::Build(build) => build.progress == Some(Progress::Quiet),
                ComposeCommand::Pull(pull) => pull.quiet,
                ComposeCommand::Push(push) => push.quiet,
                _ => false,
            };
            assert!(is_quiet, "{line}");
        }
    }

    #[test]
    fn a_dry_run_may_stand_before_or_after_the_command() {
        for (line, wanted) in [
            ("--dry-run up", true),
            ("up --dry-run", true),
            ("--dry-run down", true),
            ("stop web --dry-run", true),
            ("cp --dry-run web:/a .", true),
            ("run certbot renew --dry-run", false),
            ("exec certbot certbot --dry-run", false),
        ] {
            let command = ComposeArgs::augment_args(clap::Command::new("compose").no_binary_name(true));
            let matches = command.try_get_matches_from(line.split(' ')).expect(line);
            assert_eq!(matches.get_flag("dry_run"), wanted, "{line}");
        }
    }

    #[test]
    fn options_after_the_service_belong_to_its_command() {
        for (options, words) in [
            ("exec -T", "db pg_dump -U postgres -d app"),
            ("exec -it -u git -w /tmp", "server gitea dump --help"),
            ("run --rm -e SKIP=true", "web rails db:migrate -v"),
            ("run --no-deps", "web -T --version"),
            ("run", "web"),
        ] {
            let matches = parsed(&format!("{options} {words}"));
            let found = Vec::from_iter(matches.get_many::<String>("words").unwrap().cloned());
            assert_eq!(found.join(" "), words);
            assert_eq!(matches.get_one::<bool>("interactive"), Some(&true));
        }
    }
}
