//! The command `cp`: copies files out of and into containers as tar streams (`runtime::copy`).

use std::io::{ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use model::spec::{ContainerSpec, MountKind};
use parking_lot::Mutex;
use proto::host as w;
use runtime::copy::{CopyError, CopyOptions, FileOwner, Shape, unpack};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status, Streaming};

use super::{Events, HostService, admit};
use crate::blocking::blocking;
use crate::chunk_streams::{ChunkReader, ChunkWriter};
use crate::file_servers::{self, LONG_PATIENCE, SHORT_PATIENCE};
use causes::chain;

/// Maximum number of pieces that wait for a slow client; each has 128 KiB.
const QUEUE: usize = 4;
/// Longest wait for the first message of a client, which contains the target of the copy.
const START_LIMIT: Duration = Duration::from_secs(10);
/// Maximum number of bytes that are read and ignored after the end of a tar stream, because programs that write tar
/// files fill the last block.
const PADDING_MAX: u64 = 1 << 20;

/// Time between two looks at the file systems of a copy that has not ended.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// The error for a copy into a read-only root file system, as clients of Docker know it.
const READ_ONLY: &str = "container rootfs is marked read-only";

/// Why a copy to `path` met a read-only file system.
fn why_read_only(spec: &ContainerSpec, path: &str) -> &'static str {
    let path = Path::new("/").join(path);
    let above = spec.mounts.iter().filter(|mount| path.starts_with(&mount.target));
    match above.max_by_key(|mount| mount.target.len()) {
        Some(mount) if matches!(mount.kind, MountKind::Tmpfs(_)) && !mount.read_only => {
            "the destination is a file system in memory, which exists only while the container runs: start the container first"
        }
        None if spec.read_only => READ_ONLY,
        Some(_) | None => "mounted volume is marked read-only",
    }
}

/// The error for a failed copy into a container.
fn refused_write(error: &CopyError, why_read_only: &str) -> Status {
    match error {
        CopyError::Io { source, .. } if source.kind() == ErrorKind::ReadOnlyFilesystem => {
            Status::invalid_argument(why_read_only)
        }
        other => refused(other),
    }
}

fn refused(error: &CopyError) -> Status {
    let text = chain(error);
    match error {
        CopyError::Missing { .. } => Status::not_found(text),
        CopyError::Container { .. } => Status::failed_precondition(text),
        other if other.is_request() => Status::invalid_argument(text),
        _ => Status::internal(text),
    }
}

/// The slot of a copy. It is free again when this value is dropped.
type CopySlot = Arc<Mutex<OwnedSemaphorePermit>>;

/// Reserves a slot for a copy of `path` in a container; `None`: of its own files, without mounts. A copy into or out of a file system
/// that does not answer is refused. If one falls silent later, the copy goes on waiting, but leaves its slot to other copies.
async fn admit_copy(host: &HostService, id: &str, path: Option<&str>) -> Result<CopySlot, Status> {
    let (mut all, mut touched) = (Vec::<PathBuf>::new(), Vec::new());
    if let Some(path) = path.map(|path| Path::new("/").join(path)) {
        for (on_host, target) in host.containers.mounted_paths(id) {
            touched.extend((path.starts_with(&target) || target.starts_with(&path)).then(|| on_host.clone()));
            all.push(on_host);
        }
    }
    if !touched.is_empty() {
        let checked = blocking(move || file_servers::check(&touched, LONG_PATIENCE)).await?;
        checked.map_err(|silent| Status::failed_precondition(format!("cannot copy, because {silent}")))?;
    }
    let slot = Arc::new(Mutex::new(admit(&host.copies, 1, "copies")?));
    let (watched, hanging) = (Arc::downgrade(&slot), host.hanging_copies.clone());
    tokio::spawn(async move {
        while !all.is_empty() && watched.strong_count() > 0 {
            let paths = all.clone();
            if let Ok(Err(_)) = blocking(move || file_servers::check(&paths, SHORT_PATIENCE)).await
                && let (Some(slot), Ok(other)) = (watched.upgrade(), hanging.clone().try_acquire_owned())
            {
                *slot.lock() = other;
                return;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    });
    Ok(slot)
}

/// Copies files out of a container. Errors about the source, such as a missing file, are returned before the stream
/// begins.
pub(super) async fn from(
    host: &HostService,
    r: w::CopyFromRequest,
) -> Result<Response<Events<w::CopyOutput>>, Status> {
    let info = match r.export {
        true => host.find_with_files(&r.container)?,
        false => host.find(&r.container)?,
    };
    let (runtime, id) = (host.runtime.clone(), info.id);
    let place = admit_copy(host, &id, (!r.export).then_some(r.path.as_str())).await?;
    let containers = host.containers.clone();
    let open = move || {
        if !r.export {
            let (tree, volumes) = containers.open_files(&id, false)?;
            return Ok((tree.source(&r.path, r.follow)?, volumes));
        }
        let mut all = runtime.own_files(&id)?.source("/.", false)?;
        all.name.clear();
        Ok::<_, CopyError>((all, None))
    };
    // The slot stays with the thread, also if the client leaves.
    let (opened, place) = blocking(move || (open(), place)).await?;
    let (source, volumes) = opened.map_err(|e| refused(&e))?;
    let (sender, receiver) = mpsc::channel(QUEUE);
    let first = w::CopySource {
        name: source.name.clone(),
        folder: source.shape.folder,
        contents: source.shape.contents,
        size_bytes: source.size(),
        mode: source.mode(),
        modified_ns: source.modified_ns(),
        link: source.link(),
    };
    let first = w::CopyOutput {
        source: Some(first),
        data: Vec::new(),
    };
    // The channel is empty, so there is room.
    let _ = sender.try_send(Ok(first));
    tokio::task::spawn_blocking(move || {
        let mut out = ChunkWriter::new(sender.clone(), |data| w::CopyOutput { source: None, data });
        let packed = source.pack(&mut out).and_then(|()| {
            out.flush().map_err(|source| CopyError::Io {
                what: "cannot send the end of the tar stream".into(),
                source,
            })
        });
        drop((place, volumes));
        if let Err(error) = packed {
            // The error waits for a slow client, which would otherwise take the stream for complete.
            let error = refused(&error);
            tokio::spawn(async move { sender.send(Err(error)).await.is_ok() });
        }
    });
    Ok(Response::new(ReceiverStream::new(receiver)))
}

/// Copies files into a container.
pub(super) async fn to(
    host: &HostService,
    mut input: Streaming<w::CopyInput>,
) -> Result<w::CopyToReply, Status> {
    let first = tokio::time::timeout(START_LIMIT, input.message());
    let first = first
        .await
        .map_err(|_| Status::deadline_exceeded("the client did not send the target of the copy in time"))??
        .ok_or_else(|| {
            Status::invalid_argument(
                "the request is empty: its first message must contain the target of the copy",
            )
        })?;
    let start = first.start.ok_or_else(|| {
        Status::invalid_argument("the first message of the request must contain the target of the copy")
    })?;
    let (containers, info) = (host.containers.clone(), host.find(&start.container)?);
    let place = admit_copy(host, &info.id, Some(&start.path)).await?;
    let (id, spec) = (info.id.clone(), host.containers.spec(&info.id));
    let read_only = why_read_only(&spec, &start.path);
    let mut data = ChunkReader::new(first.data, input, |m: w::CopyInput| m.data);
    let user = if start.user_owner {
        spec.user
    } else {
        String::new()
    };
    let mut options = CopyOptions {
        owner: if start.keep_owners {
            FileOwner::Kept
        } else {
            FileOwner::Is(0, 0)
        },
        privileges: true,
        // Containers of an earlier version may have no device cgroup, so they could open a copied device.
        devices: false,
    };
    let outcome = blocking(move || {
        let _place = place;
        let _writer = containers.announce_copy(&id)?;
        let (tree, _volumes) = containers.open_files(&id, true)?;
        if !user.is_empty() {
            let (uid, gid) = runtime::copy::owner_in(&tree, &user)?;
            options.owner = FileOwner::Is(uid, gid);
        }
        let target = match start.source {
            None => tree.folder(&start.path)?,
            Some(source) => {
                let shape = Shape {
                    folder: source.folder,
                    contents: source.contents,
                };
                tree.target(&start.path, shape)?
            }
        };
        let outcome = unpack(&mut data, &target, options)?;
        let _ = std::io::copy(&mut data.take(PADDING_MAX), &mut std::io::sink());
        Ok::<_, CopyError>(outcome)
    });
    let outcome = outcome.await?;
    let outcome = outcome.map_err(|e| refused_write(&e, read_only))?;
    Ok(w::CopyToReply {
        bytes: outcome.bytes,
        devices_left_out: outcome.devices_left_out,
    })
}
