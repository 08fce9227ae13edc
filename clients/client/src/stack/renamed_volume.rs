//! Warns of a deployed service that gets a new volume in place of the one with its data.

use std::sync::Arc;

use model::spec::{Mount, ServiceSpec};

use super::frontend::Frontend;
use super::node_volumes::cluster_volumes;
use crate::calls::Client;

/// Warns of each mount that changes to a volume which the managers do not know.
pub(super) async fn warn<F: Frontend>(
    client: &Client<F::Error>,
    out: &F,
    services: &[ServiceSpec],
    stored: &[Arc<ServiceSpec>],
) -> Result<(), F::Error> {
    for new in services {
        let Some(old) = stored.iter().find(|old| old.name == new.name) else {
            continue;
        };
        let mut mounts = Vec::new();
        for (own, same) in new.task.paired_with(&old.task) {
            mounts.extend(own.mounts.iter().map(|mount| (mount, same)));
        }
        for (mount, same) in mounts {
            let Some((was, is)) = same.and_then(|same| replaced(&same.mounts, mount)) else {
                continue;
            };
            let known = cluster_volumes(client).await?;
            if known.iter().all(|volume| volume.name != is) {
                let advice = if new.discovery.namespace.is_empty() {
                    format!("write `name: {was}` under the volume")
                } else {
                    "give the claim or volume its earlier name".to_owned()
                };
                out.warn(&format!(
                    "service {} gets the new volume {is} at {}, so it starts without the data of volume {was}: to use that data, {advice}, and deploy again",
                    new.name, mount.target
                ));
            }
        }
    }
    Ok(())
}

/// The names of the old and the new volume at the target of `mount`, if they differ. A template is not the name of one volume.
fn replaced<'a>(old: &'a [Mount], mount: &'a Mount) -> Option<(&'a str, &'a str)> {
    let was = old.iter().find(|was| was.target == mount.target)?;
    let (was, is) = (was.disk_volume()?.name, mount.disk_volume()?.name);
    (was != is && !is.contains("{{")).then_some((was, is))
}

#[cfg(test)]
mod tests {
    use deploy::grammar::parse_mount;

    use super::*;

    #[test]
    fn only_another_volume_at_the_same_target_replaces_one() {
        let old = [parse_mount("source=data,target=/data").unwrap()];
        for (text, wanted) in [
            ("source=files,target=/data", Some(("data", "files"))),
            ("source=data,target=/data", None),
            ("source=files,target=/files", None),
        ] {
            assert_eq!(replaced(&old, &parse_mount(text).unwrap()), wanted);
        }
    }
}
