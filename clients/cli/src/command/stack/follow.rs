//! `stack follow`, `stack unfollow` and `follow`: stacks that follow a repository, and services that follow their image.

mod branches;

use std::time::{Duration, Instant};

use client::stack::label;
use client::time;
use model::Timestamp;
use model::object::Follow;
use model::spec::Reading;
use model::units::format_duration;
use proto::control::{
    AgeRecipientRequest, Change, DeployStackReply, FollowStackRequest, FollowVerb, ListFollowsRequest,
    StackChange, SteerFollowRequest,
};
use proto::types::Kind;
use serde_json::{Value, json};

use super::follow_args::FollowArgs;
use super::outcome::{self, Before};
use crate::client::{Client, Fail};
use crate::progress::{AwaitedChange, TIMED_OUT, Wait};
use crate::render::{self, ListArgs};

/// Time between two questions for the result of a poll.
const ASK_EVERY: Duration = Duration::from_millis(200);
/// Time for which the managers may be without a leader while a command waits.
const ELECTION_MAX: Duration = Duration::from_secs(60);

// The stack or service that follows.
#[derive(clap::Args, Default)]
pub(crate) struct FollowName {
    /// Take NAME for a service that follows its image
    #[arg(long)]
    service: bool,
    /// Name of the stack
    name: String,
}

/// Manage stacks that follow a repository, and services that follow their image
#[derive(clap::Subcommand)]
#[command(defer = true)]
pub(crate) enum Command {
    /// List the stacks and services that follow
    #[command(alias = "list")]
    Ls {
        /// Format output: table, json, yaml, a Go template, or `table TEMPLATE` with column headers
        #[arg(long, value_name = "FORMAT")]
        format: Option<String>,
        /// Do not truncate output
        #[arg(long)]
        no_trunc: bool,
    },
    /// Show the options and the last result of a stack or service that follows
    Inspect {
        /// Format output: json, yaml, or a Go template
        #[arg(long, short, value_name = "FORMAT")]
        format: Option<String>,
        #[command(flatten)]
        of: FollowName,
    },
    /// Look for a new commit or image now, or try a failed one or its rollout again
    Poll {
        #[command(flatten)]
        of: FollowName,
        #[command(flatten)]
        wait: Wait,
    },
    /// Stop deploying new commits or images
    Pause(FollowName),
    /// Continue after a pause or a rollback, or accept a rewritten branch; a version that you rolled back is not deployed again
    Resume {
        #[command(flatten)]
        of: FollowName,
        #[command(flatten)]
        wait: Wait,
    },
    /// Print the age recipient for which SOPS encrypts the files of a stack
    Recipient {
        /// Print the recipient for the stacks of its branches [default for a stack that follows with --branches]
        #[arg(long)]
        children: bool,
        /// Name of the stack, which need not exist yet
        stack: String,
    },
}

pub(crate) async fn run(client: &Client, command: Command) -> Result<u8, Fail> {
    match command {
        Command::Ls { format, no_trunc } => {
            let all = read(client, &FollowName::default()).await?;
            let is_whole = no_trunc || format.is_some();
            let rows = Vec::from_iter(
                all.iter()
                    .flat_map(|found| branches::with_skipped(&found.0, row(found, is_whole))),
            );
            let columns = [
                ("NAME", "Name"),
                ("KIND", "Kind"),
                ("FOLLOWS", "Source"),
                ("VERSION", "Version"),
                ("DEPLOYED", "Deployed"),
                ("STATE", "State"),
                ("CAUSE", "Cause"),
            ];
            render::list(
                &rows,
                &columns,
                &ListArgs {
                    format,
                    no_trunc,
                    ..ListArgs::default()
                },
            )?;
        }
        Command::Inspect { format, of } => {
            render::formatted(&[row(&one(client, &of).await?, true)], format.as_deref())?;
        }
        Command::Poll { of, wait } => return poll(client, &of, FollowVerb::Poll, wait).await,
        Command::Resume { of, wait } => return poll(client, &of, FollowVerb::Resume, wait).await,
        Command::Pause(of) => {
            steer(client, &of, FollowVerb::Pause).await?;
            render::line(of.name);
        }
        Command::Recipient { stack, children } => {
            let reply = client
                .follows()
                .age_recipient(AgeRecipientRequest {
                    stack,
                    of_children: children,
                })
                .await?;
            render::line(reply.into_inner().recipient);
        }
    }
    Ok(0)
}

pub(super) async fn follow(client: &Client, args: FollowArgs) -> Result<u8, Fail> {
    let (wanted, change) = args.wish()?;
    let request = FollowStackRequest {
        stack: wanted.name.clone(),
        repository: wanted.repository.as_ref().map(Into::into),
        interval_ns: u64::try_from(wanted.interval.as_nanos()).unwrap_or(u64::MAX),
        host_keys: wanted.host_keys,
        change: Some(proto::control::FollowChange {
            replaced: change
                .replaced
                .iter()
                .map(|option| option.name().to_owned())
                .collect(),
            removed_variables: change.removed_variables,
            removed_values: change.removed_values,
        }),
    };
    let of = FollowName {
        service: false,
        name: wanted.name,
    };
    let ask = async {
        let reply = client.follows().follow_stack(request).await?.into_inner();
        reply.warnings.iter().for_each(|text| render::warn(text));
        Ok::<(), Fail>(())
    };
    ask_and_wait(client, &of, &Follow::default(), ask, args.wait).await
}

pub(super) async fn unfollow(client: &Client, name: String, purge: bool) -> Result<(), Fail> {
    let request = SteerFollowRequest {
        name: name.clone(),
        is_service: false,
        verb: FollowVerb::End.into(),
        purge,
    };
    send(client, request).await?;
    render::line(name);
    Ok(())
}

async fn steer(client: &Client, of: &FollowName, verb: FollowVerb) -> Result<(), Fail> {
    let request = SteerFollowRequest {
        name: of.name.clone(),
        is_service: of.service,
        verb: verb.into(),
        purge: false,
    };
    send(client, request).await
}

async fn send(client: &Client, request: SteerFollowRequest) -> Result<(), Fail> {
    let reply = client.follows().steer_follow(request).await?.into_inner();
    reply.warnings.iter().for_each(|text| render::warn(text));
    Ok(())
}

async fn poll(client: &Client, of: &FollowName, verb: FollowVerb, wait: Wait) -> Result<u8, Fail> {
    let (known, ..) = one(client, of).await?;
    ask_and_wait(client, of, &known, steer(client, of, verb), wait).await
}

/// A record, its services that have failed, and the end of its token.
type Listed = (Follow, Vec<String>, Option<Timestamp>);

async fn read(client: &Client, of: &FollowName) -> Result<Vec<Listed>, Fail> {
    let request = ListFollowsRequest {
        name: of.name.clone(),
        is_service: of.service,
    };
    let reply = client.follows().list_follows(request).await?.into_inner();
    let mut all = Vec::new();
    for listed in reply.follows {
        all.push((
            Follow::try_from(listed.follow.unwrap_or_default())?,
            listed.failed_services,
            (listed.rights_end_ms != 0).then_some(Timestamp(listed.rights_end_ms)),
        ));
    }
    Ok(all)
}

async fn one(client: &Client, of: &FollowName) -> Result<Listed, Fail> {
    let found = read(client, of).await?.pop().filter(|_| !of.name.is_empty());
    found.ok_or_else(|| Fail::new("the name is empty: `rswarm follow ls` lists the names"))
}

/// Waits until the poll that a command has asked for has a result, also across a change of the leader.
async fn answer(client: &Client, of: &FollowName) -> Result<Follow, Fail> {
    let (mut asked, mut heard) = (None, Instant::now());
    loop {
        match one(client, of).await {
            Ok((record, ..)) => {
                if record.answered >= *asked.get_or_insert(record.asked) || !record.paused.is_empty() {
                    return Ok(record);
                }
                heard = Instant::now();
            }
            Err(error) if error.code == Some(tonic::Code::Unavailable) && heard.elapsed() < ELECTION_MAX => {}
            Err(error) => return Err(error),
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}

fn time_is_over() -> u8 {
    render::progress("The time is over, and the cluster goes on: `rswarm follow ls` shows the result");
    TIMED_OUT
}

/// Asks for a poll, and shows its result as `up` does. `known` is the record before the poll.
async fn ask_and_wait(
    client: &Client,
    of: &FollowName,
    known: &Follow,
    ask: impl Future<Output = Result<(), Fail>>,
    mut wait: Wait,
) -> Result<u8, Fail> {
    if wait.detach {
        ask.await?;
        render::line(&of.name);
        return Ok(0);
    }
    let (began, filter) = (Instant::now(), [label(&of.name)]);
    let (mut before, old) = (
        Before::read(client, &of.name).await?,
        client.services(&filter).await?,
    );
    ask.await?;
    if !wait.quiet {
        render::progress("Waiting for the cluster to fetch and deploy the newest version");
    }
    let Ok(record) = tokio::time::timeout(wait.timeout.unwrap_or(Duration::MAX), answer(client, of)).await
    else {
        return Ok(time_is_over());
    };
    let record = record?;
    before.reading = record
        .repository
        .as_ref()
        .map_or(Reading::Compose, model::object::FollowedRepository::reading);
    if !record.rejected.is_empty() {
        return Err(Fail::new(format!(
            "{}: {}\nNothing was deployed, and the stack keeps {} with its earlier options",
            record.subject(),
            record.rejected,
            record.source()
        )));
    }
    let (state, cause) = state_of(&record, &[]);
    if record.paused.is_empty()
        && record.poll_error.is_empty()
        && record.failure.as_ref().is_some_and(|f| !f.waits_for.is_empty())
    {
        return Err(Fail::new(format!(
            "{}: {state}: {cause}\nThe cluster deploys this version when the wait is over",
            record.subject()
        )));
    }
    if !cause.is_empty() {
        // The cause comes last, because it has the advice that helps.
        return Err(Fail::new(format!(
            "nothing was deployed, and the following stays (`{}` tries again)\n{}: {state}: {cause}",
            record.command(if record.paused.is_empty() {
                "poll"
            } else {
                "resume"
            }),
            record.subject()
        )));
    }
    wait.timeout = wait.timeout.map(|limit| limit.saturating_sub(began.elapsed()));
    if record.has_branches() {
        let shown = Box::pin(branches::show_results(client, &record));
        return match tokio::time::timeout(wait.timeout.unwrap_or(Duration::MAX), shown).await {
            Ok(result) => result.map(|()| 0),
            Err(_) => Ok(time_is_over()),
        };
    }
    if record.deployed_at == known.deployed_at || record.deployed.is_empty() {
        render::line(if of.service || record.deployed == known.deployed {
            format!("{} has nothing new", record.source())
        } else {
            format!(
                "Commit {} of {} changes nothing of the stack",
                short(&record.deployed),
                record.source()
            )
        });
        let (_, failed_services, _) = one(client, of).await?;
        // A version without a time was rolled back by a user.
        if failed_services.is_empty() || record.deployed_at.is_none() {
            return Ok(0);
        }
        let (state, cause) = state_of(&record, &failed_services);
        return Err(Fail::new(format!(
            "{}: {state}: {cause}\nPush another version, or try again with `{}`. A rollout that you have paused needs `rswarm service resume`",
            record.subject(),
            record.command("poll")
        )));
    }
    record.warnings.iter().for_each(|text| render::warn(text));
    render::line(format!(
        "Deployed {} of {}",
        short(&record.deployed),
        record.source()
    ));
    let decided_at_ms = record.deployed_at.unwrap_or_default().0;
    if of.service {
        let mut change = AwaitedChange::last_of([&of.name]);
        change.request.decided_at_ms = decided_at_ms;
        return change.wait(client, &wait).await;
    }
    let results = client::stack::results(client, &of.name).await?;
    let own = results.iter().find(|result| record.is_judged_by(result));
    let advice = format!(
        "The hooks have not completed, so the workloads are the old ones. Push another version, or try again with `{}`",
        record.command("poll")
    );
    if let Some(own) = own
        && let Some(code) = super::steps::follow(client, &before, own.clone(), &wait, &advice)
            .await?
            .break_value()
    {
        return Ok(code);
    }
    let (new, mut reply) = (client.services(&filter).await?, DeployStackReply::default());
    let removed = old.iter().filter(|was| new.iter().all(|is| is.0.id != was.0.id));
    let kept = new
        .iter()
        .map(|is| match old.iter().find(|was| was.0.id == is.0.id) {
            None => (is, Change::Created),
            // After a quick rollback, the spec is the old one again.
            Some(was) if was.0.spec == is.0.spec && was.0.spec_version == is.0.spec_version => {
                (is, Change::Unchanged)
            }
            Some(_) => (is, Change::Updated),
        });
    for ((service, ..), change) in removed.map(|was| (was, Change::Removed)).chain(kept) {
        // A job of `compose run` is no part of the commit.
        if service.spec.one_off_of().is_some() {
            continue;
        }
        reply.changes.push(StackChange {
            kind: Kind::Service.into(),
            name: service.spec.name.clone(),
            id: service.id.to_string(),
            change: change.into(),
        });
    }
    before.is_atomic = own.is_some_and(|result| result.is_atomic);
    (reply.revision, reply.decided_at_ms) = (own.map_or(0, |result| result.revision), decided_at_ms);
    outcome::follow(client, &before, &reply, &wait).await
}

/// The first digits of a commit or of the digest of an image.
fn short(version: &str) -> String {
    version
        .rsplit(':')
        .next()
        .unwrap_or_default()
        .chars()
        .take(12)
        .collect()
}

/// The state in a word or two, and its cause if the user must act or wait.
fn state_of(record: &Follow, failed_services: &[String]) -> (&'static str, String) {
    if !record.paused.is_empty() {
        ("paused", record.paused.clone())
    } else if !record.poll_error.is_empty() {
        ("cannot poll", record.poll_error.clone())
    } else if let Some(failure) = &record.failure {
        let word = if record.is_service() { "image" } else { "commit" };
        let state = if failure.is_final {
            "failed"
        } else if failure.waits_for.is_empty() {
            "retrying"
        } else {
            "waiting"
        };
        (
            state,
            format!("{word} {}: {}", short(&failure.version), failure.cause),
        )
    } else if let Some(first) = failed_services.first() {
        (
            "rollout failed",
            format!("{}: see `rswarm service ps {first}`", failed_services.join(", ")),
        )
    } else {
        (
            if record.is_asked() { "polling" } else { "following" },
            record.rejected.clone(),
        )
    }
}

/// The first line of a cause, and the way to the others.
fn short_cause(record: &Follow, cause: &str) -> String {
    match cause.split_once('\n') {
        Some((first, _)) => format!("{first} (more: `{}`)", record.command("inspect")),
        None => cause.to_owned(),
    }
}

fn row((record, failed_services, end): &Listed, is_whole: bool) -> Value {
    let (state, cause) = state_of(record, failed_services);
    let options = record.repository.as_ref().map(|r| {
        json!({
            "Secret": r.secret, "WebhookSecret": r.webhook_secret, "HostKeys": record.host_keys, "Files": r.files, "EnvFiles": r.env_files,
            "Profiles": r.profiles, "Variables": r.variables, "Prune": r.prune, "Build": r.build, "AllowForcePush": r.allow_force_push,
            "Values": r.values, "Set": r.set, "Skip": r.skip, "Host": r.host, "Reach": r.reach, "KeepSecrets": r.keeps_secrets, "NewSecrets": r.new_secrets,
            "Dialect": r.reading().as_str(), "Atomic": r.is_atomic, "Branches": r.branches, "MaxBranches": r.max_branches,
        })
    });
    let version = if is_whole {
        record.deployed.clone()
    } else {
        short(&record.deployed)
    };
    let (version, deployed) = match record.deployed_at {
        None if !version.is_empty() => (String::new(), Some(format!("{version} was rolled back"))),
        at => (version, at.map(|at| time::ago(at.0))),
    };
    json!({
        "Name": record.name,
        "Kind": if record.is_service() { "service" } else if record.has_branches() { "branches" } else { "stack" },
        "Parent": record.parent.as_deref().unwrap_or_default(),
        "Skipped": record.skipped,
        "Source": record.source(),
        "Interval": format_duration(record.interval),
        "RightsOf": record.owner.name,
        "Until": end.map(Timestamp::rfc3339).unwrap_or_default(),
        "Warnings": record.warnings,
        "Version": version,
        "Deployed": deployed,
        "State": state,
        "Cause": if is_whole { cause } else { short_cause(record, &cause) },
        "FailedAttempts": record.failure.as_ref().map_or(0, |failure| failure.count),
        "Options": options,
    })
}
