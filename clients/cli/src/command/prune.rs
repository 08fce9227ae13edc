//! The commands that remove unused objects: their questions and their reports.

use proto::host::{Prunable, PruneReply, PruneRequest};
use select::prune::PruneRule;

use crate::client::{Client, Fail};
use crate::{filters, render};

// Options of all `prune` commands.
#[derive(clap::Args, Default)]
pub(crate) struct PruneFlags {
    /// Remove only objects that match (repeatable): until=TIME (created before then, such as 24h ago), label=KEY[=VALUE],
    /// label!=KEY[=VALUE]
    #[arg(long, value_name = "KEY=VALUE")]
    filter: Vec<String>,
    /// Do not ask for confirmation
    #[arg(long, short)]
    force: bool,
}

impl PruneFlags {
    fn request(&self, kinds: &[Prunable]) -> Result<PruneRequest, Fail> {
        Ok(PruneRequest {
            kinds: kinds.iter().map(|kind| i32::from(*kind)).collect(),
            filters: filters::read(&self.filter)?,
            ..PruneRequest::default()
        })
    }

    /// Asks the user unless `--force` is given, removes the objects and prints them. `what` describes the loss.
    async fn run(&self, client: &Client, request: PruneRequest, what: &str) -> Result<u8, Fail> {
        let mut question = what.to_owned();
        if !self.filter.is_empty() {
            let filters = self.filter.join("\n  - ");
            question.push_str(&format!(
                "\n\n  Items to be pruned will be filtered with:\n  - {filters}\n"
            ));
        }
        if !self.force && !render::confirm(&question)? {
            return Ok(0);
        }
        let frees_space = request.kinds().any(|kind| kind != Prunable::Networks);
        let pruned = call(client, request).await?;
        let untagged = pruned.untagged.iter().map(|name| format!("untagged: {name}"));
        let deleted = pruned.deleted.iter().map(|id| format!("deleted: {id}"));
        for (kind, names) in [
            ("Containers", pruned.containers),
            ("Networks", pruned.networks),
            ("Volumes", pruned.volumes),
            ("Images", untagged.chain(deleted).collect()),
        ] {
            if !names.is_empty() {
                render::line(format!("Deleted {kind}:"));
                names.iter().for_each(render::line);
                render::line("");
            }
        }
        if !pruned.failure.is_empty() {
            return Err(Fail::new(pruned.failure));
        }
        if frees_space {
            let bytes = render::bytes(pruned.reclaimed_bytes, 1000, 4);
            render::line(format!("Total reclaimed space: {bytes}"));
        }
        Ok(0)
    }
}

async fn call(client: &Client, request: PruneRequest) -> Result<PruneReply, Fail> {
    let pruned = client.host().prune(request).await?.into_inner();
    pruned.warnings.iter().for_each(|warning| render::warn(warning));
    Ok(pruned)
}

#[derive(clap::Args)]
#[command(
    after_help = "Ended tasks lose their logs and files. Their containers stay until the managers remove them."
)]
pub(crate) struct ContainerArgs {
    #[command(flatten)]
    how: PruneFlags,
}

pub(crate) async fn containers(client: &Client, ContainerArgs { how }: ContainerArgs) -> Result<u8, Fail> {
    let request = how.request(&[Prunable::Containers])?;
    how.run(
        client,
        request,
        "This will remove all stopped containers, and the logs of ended tasks.",
    )
    .await
}

#[derive(clap::Args)]
#[command(
    after_help = "Keys of --filter are also id, name, driver, scope and type. On a manager, the networks of the cluster are among them."
)]
pub(crate) struct NetworkArgs {
    #[command(flatten)]
    how: PruneFlags,
}

pub(crate) async fn networks(client: &Client, NetworkArgs { how }: NetworkArgs) -> Result<u8, Fail> {
    let mut request = how.request(&[Prunable::Networks])?;
    if !how.force {
        let dry_run = PruneRequest {
            dry_run: true,
            ..request.clone()
        };
        request.only = call(client, dry_run).await?.networks;
        if request.only.is_empty() {
            return Ok(0);
        }
    }
    let names = request.only.join(", ");
    let what = format!(
        "This will remove all custom networks not used by at least one container or service: {names}."
    );
    how.run(client, request, &what).await
}

/// Whether volumes or images with a name may go. A newer daemon may accept filters that this command cannot read.
fn takes_named(request: &PruneRequest) -> bool {
    PruneRule::read(request).map_or(true, |rule| rule.named_volumes || rule.images().all)
}

#[derive(clap::Args)]
pub(crate) struct VolumeArgs {
    /// Remove all volumes that no container uses, not only anonymous ones. Volumes of plugins stay, and so do volumes of services that are placed on this node
    #[arg(long, short)]
    all: bool,
    #[command(flatten)]
    how: PruneFlags,
}

pub(crate) async fn volumes(client: &Client, VolumeArgs { all, how }: VolumeArgs) -> Result<u8, Fail> {
    let mut request = how.request(&[Prunable::Volumes])?;
    request.named_volumes = all;
    let which = if takes_named(&request) { "all" } else { "anonymous" };
    let what = format!("This will remove {which} local volumes not used by at least one container.");
    how.run(client, request, &what).await
}

// Options of `image prune`.
#[derive(clap::Args)]
pub(crate) struct ImageArgs {
    /// Remove all images that no container and no service uses, not only those without a name
    #[arg(long, short)]
    all: bool,
    #[command(flatten)]
    how: PruneFlags,
}

pub(crate) async fn images(client: &Client, ImageArgs { all, how }: ImageArgs) -> Result<u8, Fail> {
    let mut request = how.request(&[Prunable::Images])?;
    request.named_images = all;
    let which = if takes_named(&request) {
        ""
    } else {
        " without a name"
    };
    let what = format!("This will remove all images{which} that no container has and no service needs.");
    how.run(client, request, &what).await
}

#[derive(clap::Args)]
#[command(after_help = "With a filter for labels, the build cache stays, because no part of it has a label.")]
pub(crate) struct SystemArgs {
    /// Remove all images that no container and no service uses, not only those without a name
    #[arg(long, short)]
    all: bool,
    /// Remove anonymous volumes that no container uses too
    #[arg(long)]
    volumes: bool,
    #[command(flatten)]
    how: PruneFlags,
}

impl SystemArgs {
    /// Returns the question to the user, which lists what is removed.
    fn question(&self) -> String {
        let mut items = vec![
            "all stopped containers, and the logs of ended tasks",
            "all networks not used by at least one container or service",
        ];
        if self.volumes {
            items.push("all anonymous volumes not used by at least one container");
        }
        items.push(if self.all {
            "all images without at least one container or service associated to them"
        } else {
            "all dangling images"
        });
        if !self.how.filter.iter().any(|text| text.starts_with("label")) {
            items.push("unused build cache");
        }
        format!("This will remove:\n  - {}", items.join("\n  - "))
    }
}

pub(crate) async fn system(client: &Client, args: SystemArgs) -> Result<u8, Fail> {
    let mut kinds = vec![
        Prunable::Containers,
        Prunable::Networks,
        Prunable::Images,
        Prunable::Builds,
    ];
    kinds.extend(args.volumes.then_some(Prunable::Volumes));
    let mut request = args.how.request(&kinds)?;
    request.named_images = args.all;
    args.how.run(client, request, &args.question()).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_question_names_objects_with_a_name_only_if_they_go() {
        for (kind, all, filter, wanted) in [
            (Prunable::Images, false, "label=a", false),
            (Prunable::Images, true, "label=a", true),
            (Prunable::Images, false, "dangling=true", false),
            (Prunable::Images, true, "dangling=true", false),
            (Prunable::Images, false, "dangling=false", true),
            (Prunable::Volumes, true, "label=a", true),
            (Prunable::Volumes, false, "all=false", false),
            (Prunable::Volumes, true, "all=false", false),
            (Prunable::Volumes, false, "all=1", true),
            (Prunable::Volumes, false, "newer=1", true),
        ] {
            let request = PruneRequest {
                kinds: vec![kind.into()],
                filters: client::calls::read_filters(&[filter.into()]).unwrap(),
                named_images: all && kind == Prunable::Images,
                named_volumes: all && kind == Prunable::Volumes,
                ..PruneRequest::default()
            };
            assert_eq!(takes_named(&request), wanted, "{all} {filter}");
        }
    }

    #[test]
    fn the_question_names_everything_that_goes() {
        let args = |all, volumes, filter: &[&str]| SystemArgs {
            all,
            volumes,
            how: PruneFlags {
                filter: filter.iter().map(|text| (*text).to_owned()).collect(),
                force: false,
            },
        };
        for (args, part, wanted) in [
            (args(false, false, &[]), "dangling images", true),
            (args(false, false, &[]), "volumes", false),
            (
                args(true, true, &[]),
                "images without at least one container",
                true,
            ),
            (args(true, true, &[]), "anonymous volumes", true),
            (args(false, false, &[]), "build cache", true),
            (args(false, false, &["until=24h"]), "build cache", true),
            (args(false, false, &["label!=keep"]), "build cache", false),
        ] {
            let text = args.question();
            assert_eq!(text.contains(part), wanted, "{part}: {text}");
        }
    }
}
