//! `service`: creates, changes and explains services.

use std::sync::Arc;

use client::docker;
use client::stack::port_warnings;
use model::object::{Object, Service};
use model::spec::ServiceSpec;
use proto::control::{
    CreateReply, CreateRequest, GetRequest, Goal, RollbackServiceRequest, Scale, ScaleServicesRequest, Spec,
    Steer, SteerRolloutRequest, UpdateReply, UpdateRequest, spec,
};
use proto::types::Kind;
use serde_json::json;

use crate::client::{Client, Fail};
use crate::command::budget::BudgetFlag;
use crate::command::remove::remove_each;
use crate::command::service_changes::{UpdateArgs, from_update};
use crate::command::service_flags::{CreateArgs, from_create};
use crate::command::service_list::{SERVICE_FILTERS, TASK_FILTERS, ls, task_rows};
use crate::command::{exec, job, logs, rebalance, registry, revisions, status};
use crate::pretty;
use crate::progress::{AwaitedChange, Wait};
use crate::render::{self, InspectArgs, Inspected, ListArgs};

/// Manage services
#[derive(clap::Subcommand)]
#[command(defer = true)]
pub(crate) enum Command {
    /// Create a new service
    Create(Box<CreateArgs>),
    /// Update a service
    Update(Box<UpdateArgs>),
    /// List services
    #[command(alias = "list", after_help = SERVICE_FILTERS)]
    Ls(ListArgs),
    /// List the tasks of one or more services
    #[command(after_help = TASK_FILTERS)]
    Ps {
        #[command(flatten)]
        list: ListArgs,
        /// Services whose tasks are listed, by name or ID
        #[arg(required = true, value_name = "SERVICE")]
        services: Vec<String>,
    },
    /// Display detailed information on one or more services
    Inspect {
        /// Services to inspect, by name or ID
        #[arg(required = true, value_name = "SERVICE")]
        services: Vec<String>,
        #[command(flatten)]
        how: InspectArgs,
    },
    /// Scale one or more replicated services
    Scale {
        #[command(flatten)]
        wait: Wait,
        /// Service and its new number of replicas, such as web=5
        #[arg(required = true, value_name = "SERVICE=REPLICAS")]
        scales: Vec<String>,
    },
    /// Restart the tasks of a service by a rollout, with the same image
    #[command(
        after_help = "A stopped service starts. For new containers, use `rswarm service update --force`."
    )]
    Restart {
        #[command(flatten)]
        wait: Wait,
        /// Services to restart, by name or ID
        #[arg(required = true, value_name = "SERVICE")]
        services: Vec<String>,
    },
    /// Return a service to the configuration before its last update
    Rollback {
        #[command(flatten)]
        wait: Wait,
        /// Return to this revision, by its number in `rswarm service history` [default: the previous one]
        #[arg(long, value_name = "REVISION")]
        to: Option<u64>,
        #[command(flatten)]
        budget: BudgetFlag,
        /// Service to roll back, by name or ID
        service: String,
    },
    /// List the last 20 revisions of a service's configuration
    History(revisions::HistoryArgs),
    /// Show the changes between two revisions of a service's configuration
    Diff(revisions::DiffArgs),
    /// Pause the rollout of a service: no further task is updated
    Pause {
        /// Service whose rollout the command pauses, by name or ID
        service: String,
    },
    /// Resume a rollout that was paused by an operator, by failures or by a missing task
    Resume(SteerArgs),
    /// Update the remaining tasks of a service after its canary tasks
    Promote(SteerArgs),
    /// Stop a rollout and return the service to its previous configuration
    Abort(SteerArgs),
    /// Spread the tasks of a service, or of all services, evenly over the nodes, each after its replacement runs
    Rebalance(rebalance::RebalanceArgs),
    /// Explain why tasks of a service have no node, with the reason of each node
    #[command(after_help = "If all tasks have a node, the command shows which nodes can take one more task.")]
    Why(WhyArgs),
    /// Start a run of a job now
    Run {
        #[command(flatten)]
        wait: Wait,
        /// Job to run, by name or ID of its service
        service: String,
    },
    /// List the recent runs of a job
    Runs {
        /// Job whose runs the command lists, by name or ID of its service
        service: String,
        /// Format output: table, json, yaml, a Go template, or `table TEMPLATE` with column headers
        #[arg(long, value_name = "FORMAT")]
        format: Option<String>,
    },
    /// Remove one or more services
    #[command(alias = "remove")]
    Rm {
        /// Services to remove, by name or ID
        #[arg(required = true, value_name = "SERVICE")]
        services: Vec<String>,
    },
    /// Fetch the logs of a service or task from all nodes
    Logs(logs::ServiceLogsArgs),
    /// Execute a command in a running task of a service, on any node
    Exec(exec::ServiceExecArgs),
}

async fn get(client: &Client, reference: &str) -> Result<Arc<Service>, Fail> {
    match client.get(Kind::Service, reference).await? {
        Object::Service(s) => Ok(s),
        _ => Err(Fail::new("the daemon answered another kind of object")),
    }
}

/// Creates a service. The manager adds the current digest to the name of the image, except with
/// `no_resolve_image`.
pub(crate) async fn create(
    client: &Client,
    spec: &ServiceSpec,
    no_resolve_image: bool,
) -> Result<CreateReply, Fail> {
    let request = CreateRequest {
        spec: Some(Spec {
            spec: Some(spec::Spec::Service(spec.into())),
        }),
        no_resolve_image,
    };
    let reply = client.control().create(request).await?.into_inner();
    reply.warnings.iter().for_each(|w| render::warn(w));
    Ok(reply)
}

async fn warn_of_ports(client: &Client, new: &ServiceSpec, deployed: &[Arc<Service>]) {
    for text in port_warnings(client, new, deployed).await {
        render::warn(&text);
    }
}

pub(crate) async fn run(client: &Client, command: Command) -> Result<u8, Fail> {
    match command {
        Command::Create(args) => {
            let mut spec = from_create(&args)?;
            let resolve = !args.spec.no_resolve_image;
            registry::prepare(client, &mut spec, None, resolve, args.spec.with_registry_auth).await?;
            let created = create(client, &spec, !resolve).await?;
            render::line(&created.id);
            warn_of_ports(client, &spec, &[]).await;
            let mut change = AwaitedChange::last_of([created.id]);
            (change.request.version, change.request.decided_at_ms) = (created.version, created.decided_at_ms);
            return change.wait(client, &args.spec.wait).await;
        }
        Command::Update(args) => {
            let old = get(client, &args.service).await?;
            if args.rollback {
                return roll_back(client, &args.service, None, args.budget, &args.spec.wait).await;
            }
            let mut new = from_update(&args, &old.spec)?;
            let shares = args.spec.with_registry_auth;
            let resolve = args.image.is_some() && !args.spec.no_resolve_image;
            let image_for_new_tasks = if args.image.is_none() && !args.spec.no_resolve_image {
                registry::renew(client, &old.spec, &mut new, shares).await?
            } else {
                String::new()
            };
            if !args.spec.no_resolve_image {
                for warning in client::images::renew_companions(client, &old.spec, &mut new).await? {
                    render::warn(&format!("service {}: {warning}", new.name));
                }
            }
            new.renews_image &= args.image.is_none();
            registry::prepare(client, &mut new, Some(&*old.spec), resolve, shares).await?;
            let (image, renews_image) = (new.task.container.image.clone(), new.renews_image);
            let keeps_image = !resolve && image == old.spec.task.container.image;
            let spec = Some(Spec {
                spec: Some(spec::Spec::Service((&new).into())),
            });
            let request = UpdateRequest {
                reference: old.id.to_string(),
                version: old.meta.version,
                spec,
                no_resolve_image: args.spec.no_resolve_image || keeps_image,
                image_for_new_tasks,
            };
            let mut result = client.control().update(request.clone()).await;
            // An active rollout changes the service all the time, so the version can be outdated. Apply the options to the
            // current spec and try again.
            for _ in 0..10 {
                if !matches!(&result, Err(s) if s.code() == tonic::Code::Aborted) {
                    break;
                }
                let now = get(client, &args.service).await?;
                let mut again = from_update(&args, &now.spec)?;
                again.task.container.image.clone_from(&image);
                again.renews_image = renews_image;
                for ((own, first), had) in (again.task.companions.iter_mut())
                    .zip(&new.task.companions)
                    .zip(&old.spec.task.companions)
                {
                    if own.name == first.name && own.container.image == had.container.image {
                        own.container.image.clone_from(&first.container.image);
                    }
                }
                let spec = Some(Spec {
                    spec: Some(spec::Spec::Service((&again).into())),
                });
                result = client
                    .control()
                    .update(UpdateRequest {
                        version: now.meta.version,
                        spec,
                        ..request.clone()
                    })
                    .await;
            }
            let reply = result?.into_inner();
            reply.warnings.iter().for_each(|w| render::warn(w));
            args.budget.apply(client, &args.service).await?;
            render::line(&args.service);
            warn_of_ports(client, &new, std::slice::from_ref(&old)).await;
            return AwaitedChange::of([old.id], &reply)
                .wait(client, &args.spec.wait)
                .await;
        }
        Command::Ls(args) => ls(client, &args).await?,
        Command::Ps { mut list, services } => {
            for service in services {
                list.filter
                    .push(format!("service={}", get(client, &service).await?.id));
            }
            task_rows(client, &list).await?;
        }
        Command::Inspect { services, how } => {
            let client = &client.keeping_connection();
            let networks = client.networks(&[]).await?;
            let (client, mut values) = (&client.after_read(), Vec::new());
            for service in &services {
                let service = get(client, service).await?;
                let value = docker::service(&service, &networks);
                values.push(Inspected::new(value, pretty::service(&service, &networks)));
            }
            render::inspect(values, &how)?;
        }
        Command::Scale { wait, scales } => {
            let mut list = Vec::new();
            for text in &scales {
                let to_error = || Fail::new(format!("{text}: write SERVICE=REPLICAS, such as web=5"));
                let (reference, number) = text.split_once('=').ok_or_else(to_error)?;
                list.push(Scale {
                    reference: reference.into(),
                    replicas: number.parse().map_err(|_| to_error())?,
                });
            }
            let request = ScaleServicesRequest { scales: list.clone() };
            let reply = client.control().scale_services(request).await?;
            reply.get_ref().warnings.iter().for_each(|w| render::warn(w));
            list.iter()
                .for_each(|s| render::line(format!("{} scaled to {}", s.reference, s.replicas)));
            let services = list.iter().map(|scale| &scale.reference);
            return AwaitedChange::of(services, reply.get_ref())
                .wait(client, &wait)
                .await;
        }
        Command::Restart { wait, services } => return restart(client, &services, &wait).await,
        Command::Why(args) => why(client, &args).await?,
        Command::Rollback {
            wait,
            to,
            budget,
            service,
        } => return roll_back(client, &service, to, budget, &wait).await,
        Command::History(args) => revisions::history(client, &args).await?,
        Command::Diff(args) => return revisions::diff(client, &args).await,
        Command::Pause { service } => {
            steer(client, &service, Steer::Pause, BudgetFlag::default()).await?;
        }
        Command::Resume(args) => return steer_and_wait(client, &args, Steer::Resume).await,
        Command::Promote(args) => return steer_and_wait(client, &args, Steer::Promote).await,
        Command::Abort(args) => return steer_and_wait(client, &args, Steer::Abort).await,
        Command::Run { wait, service } => {
            let reply = job::run(client, &service).await?;
            render::line(&service);
            return AwaitedChange::of([service], &reply)
                .until(Goal::Run)
                .wait(client, &wait)
                .await;
        }
        Command::Runs { service, format } => job::runs(&*get(client, &service).await?, format)?,
        Command::Rebalance(args) => return rebalance::run(client, args).await,
        Command::Rm { services } => remove_each(client, Kind::Service, &services, false).await?,
        Command::Logs(args) => return logs::service_logs(client, args).await,
        Command::Exec(args) => return exec::service_exec(client, args).await,
    }
    Ok(0)
}

// Options of commands that continue or end a rollout.
#[derive(clap::Args)]
pub(crate) struct SteerArgs {
    #[command(flatten)]
    wait: Wait,
    #[command(flatten)]
    budget: BudgetFlag,
    /// Service whose rollout this is, by name or ID
    service: String,
}

async fn steer(
    client: &Client,
    service: &str,
    steer: Steer,
    budget: BudgetFlag,
) -> Result<UpdateReply, Fail> {
    let (found, mut reply) = (get(client, service).await?, UpdateReply::default());
    if steer == Steer::Abort && found.is_between_specs() {
        super::revisions::name_target(client, &found, None).await;
    }
    // A rollout that waits for the budget is not paused before its deadline.
    let is_active = found.update.as_ref().is_some_and(|u| u.state.is_active());
    if !(budget.ignore_budget && steer == Steer::Resume && is_active) {
        let request = SteerRolloutRequest {
            reference: service.into(),
            version: 0,
            steer: steer.into(),
        };
        reply = client.control().steer_rollout(request).await?.into_inner();
        reply.warnings.iter().for_each(|w| render::warn(w));
    }
    budget.apply(client, service).await?;
    render::line(service);
    Ok(reply)
}

async fn steer_and_wait(client: &Client, args: &SteerArgs, how: Steer) -> Result<u8, Fail> {
    let reply = steer(client, &args.service, how, args.budget).await?;
    AwaitedChange::of([&args.service], &reply)
        .wait(client, &args.wait)
        .await
}

// Options of `service why`.
#[derive(clap::Args)]
pub(crate) struct WhyArgs {
    /// Service to explain, by name or ID
    service: String,
    /// Format output: table, json, yaml, a Go template, or `table TEMPLATE` with column headers
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
}

async fn why(client: &Client, args: &WhyArgs) -> Result<(), Fail> {
    let request = GetRequest {
        kind: Kind::Service.into(),
        reference: args.service.clone(),
    };
    let reply = client.control().service_why(request).await?.into_inner();
    let shown = reply.tasks.iter().filter(|t| !t.nodes.is_empty()).count();
    let waiting = usize::try_from(reply.waiting).unwrap_or(usize::MAX);
    let name = client.get(Kind::Service, &args.service).await?.name().to_owned();
    // Without a waiting task, the nodes for one more task would only distract from the problem.
    let is_explained = args.format.is_none() && status::show_of_service(client, &name).await && waiting == 0;
    if reply.tasks.is_empty() && !is_explained {
        render::progress(&format!("{} has no tasks", args.service));
    }
    for task in reply
        .tasks
        .iter()
        .filter(|task| !is_explained || task.nodes.is_empty())
    {
        let rows: Vec<_> = (task.nodes.iter())
            .map(|n| {
                let fits = n.reason.is_empty();
                json!({
                    "ID": n.node, "Node": n.hostname, "Fits": if fits { "yes" } else { "no" }, "Reason": n.reason, "Task": task.name,
                    "Message": task.message,
                })
            })
            .collect();
        if args.format.is_none() {
            let name = if waiting == 0 && !task.nodes.is_empty() {
                &args.service
            } else {
                &task.name
            };
            render::line(format!("{name}: {}", task.message));
        }
        // Only a task without a node has a list of nodes.
        if task.nodes.is_empty() && args.format.is_none() {
            continue;
        }
        let columns = [("NODE", "Node"), ("FITS", "Fits"), ("REASON", "Reason")];
        let how = ListArgs {
            format: args.format.clone(),
            // The reason must be complete, because the command exists to show it.
            no_trunc: true,
            ..ListArgs::default()
        };
        render::list(&rows, &columns, &how)?;
    }
    if waiting > shown {
        render::progress(&format!("{} more tasks have no node", waiting - shown));
    }
    Ok(())
}

async fn restart(client: &Client, references: &[String], wait: &Wait) -> Result<u8, Fail> {
    // A wrong name restarts nothing.
    let mut services = Vec::<(String, &str, Arc<Service>)>::new();
    for reference in references {
        let old = get(client, reference).await?;
        if services.iter().all(|(.., other)| other.id != old.id) {
            services.push((old.id.to_string(), reference.as_str(), old));
        }
    }
    let mut targets = Vec::new();
    for (id, reference, old) in &services {
        for warning in client::stack::restart_service(client, old).await? {
            render::warn(&warning);
        }
        render::line(*reference);
        if !old.is_asleep && old.spec.mode.replicas() != Some(0) {
            targets.push(id);
        }
    }
    AwaitedChange::last_of(targets).wait(client, wait).await
}

async fn roll_back(
    client: &Client,
    service: &str,
    to: Option<u64>,
    budget: BudgetFlag,
    wait: &Wait,
) -> Result<u8, Fail> {
    if to == Some(0) {
        return Err(Fail::new(format!(
            "there is no revision 0: `rswarm service history {service}` shows those there are"
        )));
    }
    let found = get(client, service).await?;
    super::revisions::name_target(client, &found, to).await;
    let reply = client
        .control()
        .rollback_service(RollbackServiceRequest {
            reference: service.into(),
            version: 0,
            revision: to.unwrap_or(0),
        })
        .await?;
    reply.get_ref().warnings.iter().for_each(|w| render::warn(w));
    budget.apply(client, service).await?;
    render::line(service);
    AwaitedChange::of([service], reply.get_ref())
        .wait(client, wait)
        .await
}
