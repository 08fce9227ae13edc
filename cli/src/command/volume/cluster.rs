//! The commands for volumes that the managers answer: `ls --cluster`, `rm --cluster`, `adopt` and `reset`.

use proto::control::{ClusterVolume, ListClusterVolumesRequest, RehomeVolumeRequest, RemoveRequest};
use proto::host::RemoveVolumesRequest;
use proto::types::Kind;
use serde_json::{Value, json};

use crate::client::{Client, Fail};
use crate::filters;
use crate::render::{self, ListArgs};

/// The volumes of services, and other named volumes of all nodes, that match the values of `--filter`.
pub(crate) async fn list(client: &Client, filters: &[String]) -> Result<Vec<ClusterVolume>, Fail> {
    let filters = filters::read(filters)?;
    let request = ListClusterVolumesRequest { filters };
    let reply = client.control().list_cluster_volumes(request).await?;
    Ok(reply.into_inner().volumes)
}

/// Prints volumes with their scopes and homes.
pub(crate) fn print(volumes: &[ClusterVolume], args: &ListArgs) -> Result<(), Fail> {
    let row = |v: &ClusterVolume| {
        let size = (v.size_bytes > 0).then(|| model::Bytes(v.size_bytes).to_string());
        json!({
            "ID": v.name, "Name": v.name, "Scope": v.scope, "Home": v.home, "State": v.state,
            "Services": v.services.join(","), "Copies": v.copies.join(","), "Size": size.unwrap_or_default(),
        })
    };
    let rows: Vec<Value> = volumes.iter().map(row).collect();
    let columns = [
        ("NAME", "Name"),
        ("SCOPE", "Scope"),
        ("HOME", "Home"),
        ("SIZE", "Size"),
        ("STATE", "State"),
        ("SERVICES", "Services"),
        ("FILES ON OTHER NODES", "Copies"),
    ];
    render::list(&rows, &columns, args)
}

/// Makes the folder of `node` the contents of a volume; without a node, an empty folder.
pub(super) async fn rehome(client: &Client, name: &str, node: Option<String>) -> Result<(), Fail> {
    let name = name.to_owned();
    let request = RehomeVolumeRequest { name, node };
    client.control().rehome_volume(request).await?;
    Ok(())
}

/// Makes the managers forget each volume, and removes its folder on its home.
pub(super) async fn remove(client: &Client, names: &[String], force: bool) -> Result<(), Fail> {
    let known = list(client, &[]).await?;
    for name in names {
        let volume = known.iter().find(|v| v.name == *name);
        if force && volume.is_none() {
            continue;
        }
        // The managers first, because they refuse a volume in use. A folder that stays is listed again.
        let request = RemoveRequest {
            kind: Kind::Volume.into(),
            references: vec![name.clone()],
            force,
        };
        client.control().remove(request).await?;
        if let Some((volume, home)) = volume.and_then(|v| Some((v, v.home_id.parse().ok()?))) {
            let request = RemoveVolumesRequest {
                names: vec![name.clone()],
                force: true,
                local_only: true,
            };
            let removed = client.host_of(Some(home)).remove_volumes(request).await;
            if let Err(status) = removed {
                let problem = format!(
                    "the cluster has forgotten volume {name}, but its files are still on {}: {}: run `rswarm volume rm {name}` there",
                    volume.home,
                    status.message()
                );
                if !force {
                    return Err(Fail::new(problem));
                }
                render::warn(&problem);
            }
        }
        if let Some(volume) = volume.filter(|v| !v.copies.is_empty()) {
            render::warn(&format!(
                "{} still has files under the name {name}, and a new service would use them: run `rswarm volume rm {name}` there",
                volume.copies.join(", ")
            ));
        }
        render::line(name);
    }
    Ok(())
}
