//! `volume prune`: removes the volumes that no container uses.

use proto::host::{DiskUseRequest, ListVolumesRequest, RemoveVolumesRequest, Volume};

use crate::client::{Client, Fail};
use crate::command::prune::{Filter, PruneFlags, Pruned, print_total};
use crate::moment;

/// Remove the anonymous volumes of this node that no container uses
#[derive(clap::Args)]
pub(crate) struct PruneArgs {
    /// Remove all volumes that no container uses, not only anonymous ones. Volumes of plugins stay, and so do volumes of services whose home is this node
    #[arg(long, short)]
    all: bool,
    #[command(flatten)]
    how: PruneFlags,
}

pub(crate) async fn prune(client: &Client, args: PruneArgs) -> Result<u8, Fail> {
    let filter = Filter::parse(&args.how.filter, moment::now_ns())?;
    let what = if args.all {
        "This will remove all local volumes not used by at least one container."
    } else {
        "This will remove anonymous local volumes not used by at least one container."
    };
    if !args.how.confirm(what)? {
        return Ok(0);
    }
    let pruned = prune_volumes(client, args.all, &filter).await?;
    pruned.print();
    print_total(pruned.bytes);
    Ok(0)
}

/// Removes the volumes of this node that no container uses and that match the filter; without `all`, only anonymous ones.
pub(crate) async fn prune_volumes(client: &Client, all: bool, filter: &Filter) -> Result<Pruned, Fail> {
    let mut host = client.host().await?;
    let volumes = host
        .list_volumes(ListVolumesRequest { names: Vec::new() })
        .await?;
    let volumes = volumes.into_inner().volumes;
    let mut pruned = Pruned::new("Volumes");
    let unused: Vec<&Volume> = volumes.iter().filter(|v| is_prunable(v, all, filter)).collect();
    if unused.is_empty() {
        return Ok(pruned);
    }
    let sizes = host.disk_use(DiskUseRequest {}).await?.into_inner().volume_bytes;
    for volume in unused {
        let request = RemoveVolumesRequest {
            names: vec![volume.name.clone()],
            force: false,
        };
        let removed = host.remove_volumes(request).await;
        let bytes = sizes.get(&volume.name).copied().unwrap_or_default();
        pruned.add(&volume.name, bytes, removed.map(drop).map_err(Fail::from));
    }
    Ok(pruned)
}

fn is_prunable(volume: &Volume, all: bool, filter: &Filter) -> bool {
    // Other hosts may use what a plugin provides.
    volume.users.is_empty()
        && !volume.is_home
        && model::spec::is_local_driver(&volume.driver)
        && (all || volume.anonymous)
        && filter.matches(volume.created_at_ms, &volume.labels)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volumes_in_use_stay() {
        let volume = |anonymous, users: &[&str]| Volume {
            anonymous,
            users: users.iter().map(|id| (*id).to_owned()).collect(),
            ..Volume::default()
        };
        for (volume, all, wanted) in [
            (volume(true, &[]), false, true),
            (volume(false, &[]), false, false),
            (volume(false, &[]), true, true),
            (volume(true, &["a1"]), true, false),
        ] {
            assert_eq!(
                is_prunable(&volume, all, &Filter::default()),
                wanted,
                "{volume:?} {all}"
            );
        }
    }
}
