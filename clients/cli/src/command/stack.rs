//! `stack`: deploys and lists the services of compose files.

mod added_replicas;
pub(super) mod apply;
pub(super) mod args;
mod chart_args;
mod config;
pub(super) mod expiry;
pub(super) mod follow;
mod follow_args;
mod history;
pub(super) mod outcome;
mod passwords;
pub(crate) mod preview;
pub(super) mod removal;
mod source;
mod steps;
pub(super) mod terminal;
mod values;

use std::collections::BTreeMap;

use client::stack::label;
use model::object::Object;
use model::spec::STACK_LABEL;
use proto::control::plan_stack_request::Subject;
use proto::types::Kind;
use serde_json::{Value, json};

use crate::client::{Client, Fail};
use crate::command::help_headings::{self, GlobalsLast};
use crate::command::logs;
use crate::command::service_list::{self, SERVICE_FILTERS, TASK_FILTERS};
use crate::render::{self, ListArgs};
use args::{ChangeArgs, FileArgs};

#[derive(clap::Args)]
#[command(
    mut_args(help_headings::under_heading),
    mut_arg("files", args::required_for_stacks),
    mut_arg("stack", args::required_for_stacks),
    globals_last()
)]
#[expect(clippy::duplicated_attributes, reason = "two arguments get the same change")]
pub(crate) struct StackDeployArgs {
    #[command(flatten)]
    files: FileArgs,
    #[command(flatten)]
    deploy: Box<apply::DeployArgs>,
}

/// Manage stacks
#[derive(clap::Subcommand)]
#[command(defer = true)]
pub(crate) enum Command {
    /// Deploy a new stack or update an existing stack
    #[command(
        alias = "up",
        after_help = "All files are checked before anything is applied: after an error, nothing has changed. Unlike Docker, the command waits until all services have converged, unless --detach is given. With --compose, it reads the files as `rswarm up` does, but starts no stopped or completed service."
    )]
    Deploy(StackDeployArgs),
    /// Check the compose files as a deploy does, and print them as one, with variables replaced and all values in long form
    Config(config::ConfigArgs),
    /// Show what a deploy would change, or what has changed since an earlier time
    #[command(after_help = "The command changes nothing. Exit code 0: no difference; 5: changes.")]
    Diff {
        #[command(flatten)]
        files: FileArgs,
        #[command(flatten)]
        change: ChangeArgs,
        #[command(flatten)]
        output: preview::Output,
        /// Compare the stack with itself at an earlier time, such as 2h (ago), and not with files
        #[arg(long, value_name = "TIME", conflicts_with_all = ["files", "prune"])]
        at: Option<String>,
    },
    /// List the revisions of a stack, or the removed stacks that can come back
    History(history::HistoryArgs),
    /// Print the files and variables from which a stack was deployed
    Source(source::SourceArgs),
    /// List the passwords that the chart of a stack has generated, or print one
    Passwords(passwords::PasswordsArgs),
    /// Print the values that the chart of a stack was given, as JSON
    Values(values::ValuesArgs),
    /// Return a stack to an earlier revision, or bring a removed stack back
    Rollback(history::RollbackArgs),
    /// Deploy a Compose project from a git repository, now and after each new commit
    Follow(Box<follow_args::FollowArgs>),
    /// Stop following the repository of a stack; the stack keeps running
    Unfollow {
        /// Remove the stacks of its branches too, with their volumes
        #[arg(long)]
        purge: bool,
        /// Stack that follows
        stack: String,
    },
    /// Name the services of a stack that would not survive the loss of a host
    #[command(
        after_help = "The command changes nothing. With files, it checks the stack as their deploy would leave it. Exit code 0: all services survive; 5: some do not."
    )]
    Plan {
        #[command(flatten)]
        files: FileArgs,
        #[command(flatten)]
        change: ChangeArgs,
        #[command(flatten)]
        survive: preview::SurviveArgs,
    },
    /// List stacks
    #[command(alias = "list", after_help = SERVICE_FILTERS)]
    Ls(ListArgs),
    /// List the tasks of a stack
    #[command(after_help = TASK_FILTERS)]
    Ps {
        #[command(flatten)]
        list: ListArgs,
        /// Stack whose tasks are listed
        stack: String,
    },
    /// Fetch the logs of all services of a stack
    Logs(logs::StackLogsArgs),
    /// List the services of a stack
    #[command(after_help = SERVICE_FILTERS)]
    Services {
        #[command(flatten)]
        list: ListArgs,
        /// Stack whose services are listed
        stack: String,
    },
    /// Remove one or more stacks
    #[command(alias = "remove", alias = "down")]
    Rm {
        /// Exit while the tasks still stop; --detach=false waits until they are gone [default: true]
        #[arg(long, short, num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
        detach: Option<bool>,
        #[command(flatten)]
        purge: removal::PurgeArgs,
        /// Stacks to remove
        #[arg(required = true, value_name = "STACK")]
        stacks: Vec<String>,
    },
}

pub(crate) async fn run(client: &Client, command: Command) -> Result<u8, Fail> {
    match command {
        Command::Deploy(args) => return apply::deploy(client, args.files.project()?, *args.deploy).await,
        Command::Config(args) => config::run(&args)?,
        Command::History(args) => history::history(client, &args).await?,
        Command::Source(args) => source::run(client, &args).await?,
        Command::Values(args) => values::run(client, &args).await?,
        Command::Passwords(args) => passwords::run(client, &args).await?,
        Command::Rollback(args) => return history::rollback(client, &args).await,
        Command::Diff {
            files,
            at: Some(at),
            output,
            ..
        } => return history::diff(client, &files.name()?, &at, output).await,
        Command::Diff {
            files,
            change,
            output,
            ..
        } => return apply::preview(client, files.project()?, &change.for_any_reading(), output).await,
        Command::Plan {
            files,
            change,
            survive,
        } => {
            let subject = if files.has_files() {
                apply::dry_run(client, files.project()?, &change.for_any_reading())
                    .await?
                    .map(Subject::Deploy)
            } else {
                Some(Subject::Running(files.name()?))
            };
            return match subject {
                Some(subject) => preview::survive(client, subject, &survive).await,
                None => Ok(preview::CHANGES),
            };
        }
        Command::Follow(args) => return follow::follow(client, *args).await,
        Command::Unfollow { stack, purge } => follow::unfollow(client, stack, purge).await?,
        Command::Logs(args) => return logs::stack_logs(client, args).await,
        Command::Ls(args) => ls(client, &args).await?,
        Command::Ps { mut list, stack } => {
            list.filter.push(label(&stack));
            if client.list(Kind::Service, &[label(&stack)]).await?.is_empty()
                && client.list(Kind::Task, &[label(&stack)]).await?.is_empty()
            {
                return Err(Fail::new(format!("nothing found in stack: {stack}")));
            }
            service_list::task_rows(client, &list).await?;
        }
        Command::Services { mut list, stack } => {
            list.filter.push(label(&stack));
            if client.list(Kind::Service, &[label(&stack)]).await?.is_empty() {
                return Err(Fail::new(format!("nothing found in stack: {stack}")));
            }
            service_list::ls(client, &list).await?;
        }
        Command::Rm {
            detach,
            purge,
            stacks,
        } => {
            removal::remove(client, &stacks, &purge).await?;
            for name in stacks.iter().filter(|_| detach == Some(false)) {
                client::stack::wait_until_gone(client, name, &terminal::Terminal::default()).await?;
            }
        }
    }
    Ok(0)
}

async fn ls(client: &Client, args: &ListArgs) -> Result<(), Fail> {
    let mut stacks: BTreeMap<String, usize> = BTreeMap::new();
    let (services, transients) = tokio::join!(
        client.list(Kind::Service, &args.filter),
        crate::locate::transients(client)
    );
    // A manager without a quorum still lists its services.
    let transients = transients.unwrap_or_default();
    if args.filter.is_empty() {
        // Such a stack holds its name and its volumes also without a service.
        stacks.extend(transients.iter().map(|own| (own.name.clone(), 0)));
    }
    for object in services? {
        if let Object::Service(s) = object
            && let Some(stack) = s.spec.labels.get(STACK_LABEL)
        {
            *stacks.entry(stack.clone()).or_default() += 1;
        }
    }
    let rows: Vec<Value> = stacks
        .into_iter()
        .map(|(name, services)| {
            let own = transients.iter().find(|own| own.name == name);
            let parent = own.and_then(|own| own.parent.as_deref()).unwrap_or_default();
            let ends = own.map(expiry::end_of).unwrap_or_default();
            json!({"ID": name, "Name": name, "Services": services.to_string(), "Parent": parent, "Ends": ends})
        })
        .collect();
    let mut columns = vec![("NAME", "Name"), ("SERVICES", "Services")];
    if !transients.is_empty() {
        columns.extend([("PARENT", "Parent"), ("ENDS", "Ends")]);
    }
    render::list(&rows, &columns, args)
}
