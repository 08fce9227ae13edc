//! `policy`: the exceptions that let the users of a stack reach beyond it, and its quota.

use clap::{Arg, ArgAction, ArgMatches};
use model::policy::{Allowance, Policy, PolicySetting};
use model::quota::{QuotaResource, quota_flags};
use proto::control::{ListPoliciesRequest, QuotaUse, UpdatePolicyRequest};
use serde_json::json;

use super::service_flags::USERNS;
use crate::choice::choice;
use crate::client::{Client, Fail};
use crate::render::{self, InspectArgs, Inspected, ListArgs};

/// Manage policies: what users without the role admin may deploy in a stack
#[derive(clap::Subcommand)]
#[command(defer = true)]
pub(crate) enum Command {
    /// Add exceptions to the policy of a stack
    #[command(
        after_help = "A refused deploy prints the command that allows it. A NAME that ends with * stands for all names with this beginning."
    )]
    Allow {
        /// Name of the stack, which need not exist yet; - for the objects outside of stacks
        stack: String,
        /// Allow all that the objects of the stack use now
        #[arg(long)]
        current: bool,
        #[command(flatten)]
        flags: AllowanceFlags,
    },
    /// Remove exceptions from the policy of a stack; running tasks stay as they are
    Deny {
        /// Name of the stack; - for the objects outside of stacks
        stack: String,
        /// Remove all exceptions
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        flags: AllowanceFlags,
    },
    /// Make the policy of a stack hold for administrators, too
    Enforce {
        /// Name of the stack; - for the objects outside of stacks
        stack: String,
        /// Exempt administrators again
        #[arg(long)]
        off: bool,
    },
    /// Give all services of a stack user namespaces, from their next deploy on
    #[command(after_help = "This also holds for administrators. Running tasks stay as they are.")]
    Require {
        /// Name of the stack, which need not exist yet; - for the services outside of stacks
        stack: String,
        /// Require user namespaces (auto), or let each service choose again (host)
        #[arg(long, value_name = "MODE", required = true, value_parser = choice(USERNS), hide_possible_values = true)]
        userns: Option<bool>,
    },
    /// Show what a stack takes of its quota, or set the quota
    #[command(
        after_help = "The value none removes a bound. A quota also holds for administrators. Under a bound, new services need a limit and new volumes a size. A lower quota stops no task."
    )]
    Quota(QuotaArgs),
    /// List the stacks that have exceptions, a quota or an enforced policy
    #[command(visible_alias = "list", after_help = "Filters: stack.")]
    Ls(ListArgs),
    /// Show the policies of one or more stacks
    Inspect {
        #[command(flatten)]
        how: InspectArgs,
        /// Names of the stacks
        #[arg(required = true, value_name = "STACK")]
        stacks: Vec<String>,
    },
}

#[derive(clap::Args)]
pub(crate) struct QuotaArgs {
    /// Name of the stack; - for the objects outside of stacks; '*' for the sum of all stacks without their own quota
    stack: String,
    /// Limit the sum of the tasks' CPU limits and that of their reservations, in CPUs, such as 2.5
    #[arg(long, value_name = "CPUS")]
    cpu: Option<String>,
    /// Limit the sum of the tasks' memory limits and that of their reservations, such as 8g
    #[arg(long, value_name = "BYTES")]
    memory: Option<String>,
    /// Limit the number of tasks that can run at the same time
    #[arg(long, value_name = "NUMBER")]
    tasks: Option<String>,
    /// Limit the sum of the sizes of volumes and their standbys, such as 100g
    #[arg(long, value_name = "BYTES")]
    volume_space: Option<String>,
    /// Format output: table, json, yaml, a Go template, or `table TEMPLATE` with column headers
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
}

/// One flag for each [`PolicySetting`].
pub(crate) struct AllowanceFlags(Vec<Allowance>);

impl clap::Args for AllowanceFlags {
    fn augment_args(command: clap::Command) -> clap::Command {
        command.args(PolicySetting::ALL.iter().map(|setting| {
            let flag = Arg::new(setting.flag())
                .long(setting.flag())
                .help_heading("Exceptions");
            match setting.value_name() {
                "" => flag.action(ArgAction::SetTrue).help(setting.help()),
                "NUMBER" => flag.value_name("NUMBER").help(setting.help()),
                name => (flag.action(ArgAction::Append).value_name(name))
                    .help(format!("{} (repeatable)", setting.help())),
            }
        }))
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        Self::augment_args(command)
    }
}

impl clap::FromArgMatches for AllowanceFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut all = Vec::new();
        for setting in PolicySetting::ALL {
            if setting.value_name().is_empty() {
                all.extend(matches.get_flag(setting.flag()).then(|| setting.with("")));
            } else {
                let values = matches.get_many::<String>(setting.flag()).into_iter().flatten();
                all.extend(values.map(|value| setting.with(value)));
            }
        }
        Ok(Self(all))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// The policy of one stack; for an empty name, all policies.
async fn policies(client: &Client, stack: &str) -> Result<Vec<Policy>, Fail> {
    let request = ListPoliciesRequest {
        stack: stack.into(),
        with_use: false,
    };
    let reply = client.policies().list_policies(request).await?.into_inner();
    Ok(reply.policies.into_iter().map(Policy::from).collect())
}

fn flags_of(policy: &Policy) -> Vec<String> {
    policy.allowed.iter().map(ToString::to_string).collect()
}

const fn userns(policy: &Policy) -> &'static str {
    if policy.demands_own_users {
        "required"
    } else {
        "optional"
    }
}

fn inspected(policy: &Policy) -> Inspected {
    let allowed =
        (policy.allowed.iter()).map(|given| json!({"Setting": given.setting, "Value": given.value}));
    let quota = serde_json::Map::from_iter(
        policy
            .quota
            .iter()
            .map(|(resource, bound)| (resource.flag().to_owned(), json!(bound))),
    );
    let value = json!({"Stack": policy.stack, "Enforced": policy.is_enforced, "Allowed": Vec::from_iter(allowed), "Quota": quota, "Userns": userns(policy)});
    let whom = if policy.is_enforced {
        "all users"
    } else {
        "all users but administrators"
    };
    let flags = if policy.allowed.is_empty() {
        "none".into()
    } else {
        flags_of(policy).join("\n             ")
    };
    Inspected::new(
        value,
        format!(
            "Stack:       {}\nHolds for:   {whom}\nExceptions:  {flags}\nUserns:      {}\nQuota:       {}",
            policy.stack,
            userns(policy),
            if policy.quota.is_empty() {
                "none".into()
            } else {
                quota_flags(&policy.quota)
            }
        ),
    )
}

async fn list(client: &Client, args: &ListArgs) -> Result<(), Fail> {
    let stacks = args.filter.iter().map(|filter| {
        (filter.strip_prefix("stack="))
            .ok_or_else(|| Fail::new(format!("invalid filter {filter:?}: write stack=NAME")))
    });
    let stacks = stacks.collect::<Result<Vec<_>, _>>()?;
    let mut all = policies(client, "").await?;
    all.retain(|policy| stacks.is_empty() || stacks.contains(&policy.stack.as_str()));
    let row = |p: &Policy| json!({"ID": p.stack, "Stack": p.stack, "Enforced": p.is_enforced, "Exceptions": flags_of(p).join(" "), "Quota": quota_flags(&p.quota), "Userns": userns(p)});
    let columns = [
        ("STACK", "Stack"),
        ("ENFORCED", "Enforced"),
        ("EXCEPTIONS", "Exceptions"),
        ("QUOTA", "Quota"),
        ("USERNS", "Userns"),
    ];
    render::list(&Vec::from_iter(all.iter().map(row)), &columns, args)
}

fn quota_row(one: &QuotaUse) -> Option<serde_json::Value> {
    let resource = QuotaResource::named(&one.resource)?;
    let reserved = match resource {
        QuotaResource::Cpu | QuotaResource::Memory => resource.show(one.reserved),
        QuotaResource::Tasks | QuotaResource::VolumeSpace => "-".to_owned(),
    };
    let used = resource.show_use(one.used, one.unbounded);
    let bound = one.bound.map_or("none".to_owned(), |bound| resource.show(bound));
    Some(
        json!({"Resource": one.resource, "Used": used, "Reserved": reserved, "Quota": bound, "Parts": one.parts}),
    )
}

async fn quota(client: &Client, args: QuotaArgs) -> Result<(), Fail> {
    let stack = args.stack;
    if stack.is_empty() {
        return Err(Fail::new(
            "the name of the stack is empty: `rswarm stack ls` shows the names",
        ));
    }
    let mut update = UpdatePolicyRequest {
        stack: stack.clone(),
        ..UpdatePolicyRequest::default()
    };
    let values = [args.cpu, args.memory, args.tasks, args.volume_space];
    for (resource, value) in QuotaResource::ALL.into_iter().zip(values) {
        let Some(value) = value else { continue };
        resource.parse(&value).map_err(Fail::new)?;
        update.quota.insert(resource.flag().to_owned(), value);
    }
    if !update.quota.is_empty() {
        let reply = client.policies().update_policy(update).await?.into_inner();
        reply.warnings.iter().for_each(|warning| render::warn(warning));
    }
    let request = ListPoliciesRequest {
        stack,
        with_use: true,
    };
    let reply = client.policies().list_policies(request).await?.into_inner();
    let columns = [
        ("RESOURCE", "Resource"),
        ("USED", "Used"),
        ("RESERVED", "Reserved"),
        ("QUOTA", "Quota"),
    ];
    let how = ListArgs {
        format: args.format,
        ..ListArgs::default()
    };
    render::list(
        &Vec::from_iter(reply.uses.iter().filter_map(quota_row)),
        &columns,
        &how,
    )?;
    let mut notes = Vec::from_iter(reply.uses.into_iter().flat_map(|one| one.parts));
    if reply.is_quota_shared {
        notes.insert(
            0,
            "The table shows the sum of all stacks without their own quota.".to_owned(),
        );
    }
    if how.format.is_none() && !notes.is_empty() {
        render::line("");
        notes.iter().for_each(render::line);
    }
    Ok(())
}

/// Runs a command and returns its exit code.
pub(crate) async fn run(client: &Client, command: Command) -> Result<u8, Fail> {
    let mut request = UpdatePolicyRequest::default();
    let wire = |all: &[Allowance]| all.iter().map(Into::into).collect();
    let nothing = |verb: &str, other: &str| {
        Err(Fail::new(format!(
            "no exception was given: use {other}, or a flag from `rswarm policy {verb} --help`"
        )))
    };
    match command {
        Command::Quota(args) => return quota(client, args).await.map(|()| 0),
        Command::Ls(args) => return list(client, &args).await.map(|()| 0),
        Command::Inspect { how, stacks } => {
            let mut all = Vec::new();
            for stack in &stacks {
                all.extend(policies(client, stack).await?.iter().map(inspected));
            }
            return render::inspect(all, &how).map(|()| 0);
        }
        Command::Allow {
            current: false,
            flags,
            ..
        } if flags.0.is_empty() => return nothing("allow", "--current"),
        Command::Deny {
            all: false, flags, ..
        } if flags.0.is_empty() => return nothing("deny", "--all"),
        Command::Allow {
            stack,
            current,
            flags,
        } => {
            (request.stack, request.allow, request.allow_current) = (stack, wire(&flags.0), current);
        }
        Command::Deny {
            stack,
            all,
            mut flags,
        } => {
            if all {
                flags.0 = policies(client, &stack)
                    .await?
                    .into_iter()
                    .flat_map(|policy| policy.allowed)
                    .collect();
            }
            (request.stack, request.deny) = (stack, wire(&flags.0));
        }
        Command::Enforce { stack, off } => (request.stack, request.is_enforced) = (stack, Some(!off)),
        Command::Require { stack, userns } => (request.stack, request.demands_own_users) = (stack, userns),
    }
    let (stack, shows_all) = (request.stack.clone(), request.allow_current);
    let reply = client.policies().update_policy(request).await?.into_inner();
    reply.warnings.iter().for_each(|warning| render::warn(warning));
    render::line(&stack);
    if shows_all {
        let all = policies(client, &stack).await?;
        all.iter()
            .flat_map(flags_of)
            .for_each(|flag| render::line(format!("  {flag}")));
    }
    Ok(0)
}
