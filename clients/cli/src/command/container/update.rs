//! `update`: changes the limits and the restart policy of containers.

use model::Bytes;
use proto::host::change_container_request::Change;
use proto::host::{ContainerDetails, ContainerRequest, RestartPolicy, UpdateContainer};

use super::change::{change, change_service};
use super::flags::{ResourceFlags, restart, total_swap};
use super::targets::{AT_ONCE, Targets, each};
use crate::client::{Client, Fail};

#[derive(clap::Args)]
#[command(
    next_display_order = None,
    after_help = "Settings without an option stay as they are. `rswarm service update` changes the containers of a service."
)]
pub(crate) struct UpdateArgs {
    #[command(flatten)]
    resources: ResourceFlags,
    /// Restart the container when it exits: no, on-failure[:ATTEMPTS], always, or unless-stopped (like always, but not after the start of
    /// the host if you stopped it before)
    #[arg(long, value_name = "POLICY", value_parser = restart)]
    restart: Option<RestartPolicy>,
    #[command(flatten)]
    targets: Targets,
}

pub(crate) async fn update(client: &Client, args: UpdateArgs) -> Result<u8, Fail> {
    if message(&args, None)? == UpdateContainer::default() {
        return Err(Fail::new(
            "no changes: give at least one option, such as --memory",
        ));
    }
    let call = async |name: &str| {
        let wanted = Change::Update(message(&args, None)?);
        let Some(mut located) = change_service(client, &args.targets, name, &wanted).await? else {
            return Ok(Some(name.to_owned()));
        };
        let request = ContainerRequest {
            container: located.container.clone(),
        };
        let known = match args.resources.memory_swap {
            // The limit of the swap space depends on that of the memory.
            Some(_) => Some(located.host.inspect_container(request).await?.into_inner()),
            None => None,
        };
        let update = message(&args, known.as_ref())?;
        change(&mut located.host, &located.container, Change::Update(update)).await?;
        Ok(Some(name.to_owned()))
    };
    each(&args.targets.containers, AT_ONCE, call).await
}

/// Returns the changes that the options ask for. `known` is the container, if its configuration matters.
fn message(args: &UpdateArgs, known: Option<&ContainerDetails>) -> Result<UpdateContainer, Fail> {
    let given = &args.resources;
    let memory = given.memory.or_else(|| known.map(memory));
    let swap = match (given.memory_swap, memory) {
        (Some(total), Some(memory)) => total_swap(total, memory)?,
        // Until the container is known, any value shows that there is a change.
        (total, _) => total,
    };
    Ok(UpdateContainer {
        restart: args.restart,
        nano_cpus: given.nano_cpus().map(|cpus| cpus.0),
        memory_bytes: given.memory.map(|bytes| bytes.0),
        swap_bytes: swap.map(|bytes| bytes.0),
        pids: given.pids(),
        cpu_shares: given.shares.cpu_shares,
        cpuset_cpus: given.shares.cpuset_cpus.clone(),
        cpuset_mems: given.shares.cpuset_mems.clone(),
        memory_reservation_bytes: given.shares.memory_reservation.map(|bytes| bytes.0),
        disk_weight: given.shares.blkio_weight,
    })
}

/// Returns the memory limit of a container; 0 for no limit.
fn memory(container: &ContainerDetails) -> Bytes {
    let task = container.config.as_ref().and_then(|config| config.task.as_ref());
    let limits = task.and_then(|task| task.resources.as_ref()?.limits.as_ref());
    Bytes(limits.map_or(0, |limits| limits.memory_bytes))
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use model::spec::{Limits, TaskSpec};
    use proto::host::ContainerConfig;
    use proto::host::restart_policy::When;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: UpdateArgs,
    }

    /// Returns the changes of a command line for a container with a memory limit of 512 MiB.
    fn read(line: &str) -> Result<UpdateContainer, String> {
        let mut task = TaskSpec::default();
        task.resources.limits.memory = Bytes(512 << 20);
        let known = ContainerDetails {
            config: Some(ContainerConfig {
                task: Some((&task).into()),
                ..ContainerConfig::default()
            }),
            ..ContainerDetails::default()
        };
        let words = format!("update {line} web");
        let line = Line::try_parse_from(words.split_whitespace()).map_err(|e| e.to_string())?;
        message(&line.args, Some(&known)).map_err(|e| e.message)
    }

    #[test]
    fn only_given_settings_change() {
        let none = UpdateContainer::default();
        for (line, wanted) in [
            ("", none.clone()),
            (
                "--cpus 1.5 -m 1g --pids-limit -1",
                UpdateContainer {
                    nano_cpus: Some(1_500_000_000),
                    memory_bytes: Some(1 << 30),
                    pids: Some(0),
                    ..none.clone()
                },
            ),
            (
                "--memory-swap 1g",
                UpdateContainer {
                    swap_bytes: Some(512 << 20),
                    ..none.clone()
                },
            ),
            (
                "--memory 768m --memory-swap 1g",
                UpdateContainer {
                    memory_bytes: Some(768 << 20),
                    swap_bytes: Some(256 << 20),
                    ..none.clone()
                },
            ),
            (
                "--memory-swap -1 --cpu-quota 50000 --restart on-failure:3",
                UpdateContainer {
                    swap_bytes: Some(Limits::SWAP_MAX.0),
                    nano_cpus: Some(500_000_000),
                    restart: Some(RestartPolicy {
                        when: When::OnFailure.into(),
                        max_retries: 3,
                    }),
                    ..none
                },
            ),
        ] {
            assert_eq!(read(line).as_ref(), Ok(&wanted), "{line}");
        }
        for (line, part) in [
            ("--memory-swap 256m", "less than the memory limit"),
            ("--memory 0 --memory-swap 1g", "needs --memory"),
            ("--restart sometimes", "unless-stopped"),
            ("--cpus 1 --cpu-quota 5", "cannot be used with"),
        ] {
            let error = read(line).expect_err(line);
            assert!(error.contains(part), "{line}: {error}");
        }
    }
}
