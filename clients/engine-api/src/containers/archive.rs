//! Endpoints about the files of a container: archives in both directions, changes and exports.

use std::io::Write;

use axum::body::{Body, Bytes};
use axum::http::{HeaderName, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flate2::write::MultiGzDecoder;
use proto::host::{ContainerRequest, CopyFromRequest, CopyInput, CopyOutput, CopySource, CopyStart};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::go_mode;
use crate::http::request::{Params, Path};
use client::time;

/// The header that describes the file or folder of a request.
const PATH_STAT: HeaderName = HeaderName::from_static("x-docker-container-path-stat");
/// Maximum number of messages that wait for the daemon.
const QUEUE: usize = 4;
/// Maximum number of compressed bytes that are unpacked at once. They become at most a thousand times as many.
const COMPRESSED_PIECE: usize = 1 << 10;
/// Maximum number of bytes in a message to the daemon.
const PIECE: usize = 256 << 10;
/// The beginnings of compressed files.
const FORMATS: [(&str, &[u8]); 4] = [
    ("gzip", &[0x1f, 0x8b]),
    ("bzip2", b"BZh"),
    ("xz", &[0xfd, b'7', b'z', b'X', b'Z', 0]),
    ("zstd", &[0x28, 0xb5, 0x2f, 0xfd]),
];
/// Length of the longest beginning in [`FORMATS`].
const FORMAT_LENGTH: usize = 6;

/// The absolute path to which a symbolic link points; empty for other files. `path` is that of the link.
pub(crate) fn link_target(path: &str, link: &str) -> String {
    if link.is_empty() {
        return String::new();
    }
    let folder = path.trim_end_matches('/').rsplit_once('/');
    let whole = match folder {
        Some((folder, _)) if !link.starts_with('/') => format!("{folder}/{link}"),
        Some(_) | None => link.to_owned(),
    };
    let mut parts = Vec::new();
    for part in whole.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop();
            }
            name => parts.push(name),
        }
    }
    format!("/{}", parts.join("/"))
}

/// The description of a file, as base64 of its JSON.
fn path_stat(path: &str, source: &CopySource) -> String {
    let name = path
        .trim_end_matches("/.")
        .trim_end_matches('/')
        .rsplit('/')
        .next();
    let name = name.filter(|n| !n.is_empty()).unwrap_or("/");
    let stat = json!({
        "name": name, "size": source.size_bytes, "mode": go_mode::from_unix(source.mode), "mtime": time::rfc3339(source.modified_ns),
        "linkTarget": link_target(path, &source.link),
    });
    STANDARD.encode(stat.to_string())
}

fn path_of(params: &Params) -> Result<String, ApiError> {
    match params.text("path") {
        "" => Err(ApiError::bad_request("bad parameter: 'path' cannot be empty")),
        path if path.starts_with('/') => Ok(path.into()),
        path => Ok(format!("/{path}")),
    }
}

/// Starts a copy. Its first message describes the source.
async fn read(
    daemon: &Daemon,
    request: CopyFromRequest,
) -> Result<(CopySource, Streaming<CopyOutput>), ApiError> {
    let mut tar = daemon.host().copy_from(request).await?.into_inner();
    let first = tar.message().await?;
    Ok((first.and_then(|m| m.source).unwrap_or_default(), tar))
}

fn request(container: &str, path: String) -> CopyFromRequest {
    CopyFromRequest {
        container: container.trim_start_matches('/').into(),
        path,
        ..CopyFromRequest::default()
    }
}

fn body(tar: Streaming<CopyOutput>) -> Body {
    Body::from_stream(tar.map(|message| message.map(|m| Bytes::from(m.data))))
}

/// `HEAD /containers/{id}/archive`: describes a file. A link at the end of the path is not followed.
pub(crate) async fn head(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
    params: Params,
) -> Result<Response, ApiError> {
    let path = path_of(&params)?;
    let (source, _) = read(&daemon, request(&id, path.clone())).await?;
    Ok([(PATH_STAT, path_stat(&path, &source))].into_response())
}

/// `GET /containers/{id}/archive`: a tar of a file or folder.
pub(crate) async fn get(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
    params: Params,
) -> Result<Response, ApiError> {
    let path = path_of(&params)?;
    let (source, tar) = read(&daemon, request(&id, path.clone())).await?;
    let headers = [
        (PATH_STAT, path_stat(&path, &source)),
        (header::CONTENT_TYPE, "application/x-tar".into()),
    ];
    Ok((headers, body(tar)).into_response())
}

/// `GET /containers/{id}/export`: a tar of all files without those of mounts.
pub(crate) async fn export(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
) -> Result<Response, ApiError> {
    let whole = CopyFromRequest {
        export: true,
        ..request(&id, "/.".into())
    };
    let (_, tar) = read(&daemon, whole).await?;
    Ok(([(header::CONTENT_TYPE, "application/octet-stream")], body(tar)).into_response())
}

/// `GET /containers/{id}/changes`. Docker's numbers for the kinds of changes are those of the daemon.
pub(crate) async fn changes(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
) -> Result<Json<Value>, ApiError> {
    let container = id.trim_start_matches('/').into();
    let reply = daemon
        .host()
        .container_changes(ContainerRequest { container })
        .await?;
    let changes = reply.into_inner().changes.into_iter();
    let shown: Vec<Value> = changes.map(|c| json!({"Path": c.path, "Kind": c.kind})).collect();
    Ok(Json(shown.into()))
}

/// `PUT /containers/{id}/archive`: unpacks a tar into a folder.
///
/// A file never replaces a folder, nor a folder a file, so `noOverwriteDirNonDir` has no further effect. With `copyUIDGID`, the user of the
/// container becomes the owner; otherwise the owners in the tar stay.
pub(crate) async fn put(
    Extension(daemon): Extension<Daemon>,
    Path(id): Path,
    params: Params,
    body: Body,
) -> Result<StatusCode, ApiError> {
    let start = CopyStart {
        container: id.trim_start_matches('/').into(),
        path: path_of(&params)?,
        source: None,
        keep_owners: true,
        user_owner: params.is_set("copyUIDGID"),
    };
    let (sender, receiver) = mpsc::channel(QUEUE);
    let first = CopyInput {
        start: Some(start),
        data: Vec::new(),
    };
    // The queue is new, so it has room.
    let _ = sender.try_send(first);
    let mut host = daemon.host();
    // A task of its own unpacks the files, because the server drops this function when the client leaves.
    let copy = tokio::spawn(async move { host.copy_to(ReceiverStream::new(receiver)).await });
    if let Err(error) = send(body, sender).await {
        copy.abort();
        return Err(error);
    }
    let copied = copy.await.map_err(|_| {
        ApiError::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "the copy failed in an unexpected way",
        )
    })?;
    copied?;
    Ok(StatusCode::OK)
}

/// Sends the tar in a request to the daemon, and unpacks gzip on the way. Ends early if the daemon takes no more data: its answer then says
/// why.
async fn send(body: Body, sender: mpsc::Sender<CopyInput>) -> Result<(), ApiError> {
    let broken =
        |e: &dyn std::fmt::Display| ApiError::bad_request(format!("the archive cannot be read: {e}"));
    let mut pieces = body.into_data_stream();
    let mut begin = Vec::new();
    while begin.len() < FORMAT_LENGTH {
        let Some(piece) = pieces.next().await else { break };
        begin.extend_from_slice(&piece.map_err(|e| broken(&e))?);
    }
    let mut decoder = match FORMATS.iter().find(|(_, start)| begin.starts_with(start)) {
        None => None,
        Some(("gzip", _)) => Some(MultiGzDecoder::new(Vec::new())),
        Some((name, _)) => {
            return Err(ApiError::bad_request(format!(
                "archives with {name} compression are not supported: send a tar that is not compressed, or one with gzip"
            )));
        }
    };
    let mut next = Some(Bytes::from(begin));
    while let Some(piece) = next {
        match &mut decoder {
            None => {
                if !pass(&sender, &piece).await {
                    return Ok(());
                }
            }
            Some(decoder) => {
                for part in piece.chunks(COMPRESSED_PIECE) {
                    decoder.write_all(part).map_err(|e| broken(&e))?;
                    if !pass(&sender, &std::mem::take(decoder.get_mut())).await {
                        return Ok(());
                    }
                }
            }
        }
        next = pieces.next().await.transpose().map_err(|e| broken(&e))?;
    }
    if let Some(decoder) = decoder {
        let rest = decoder.finish().map_err(|e| broken(&e))?;
        pass(&sender, &rest).await;
    }
    Ok(())
}

/// Sends data to the daemon. Returns false if it takes no more.
async fn pass(sender: &mpsc::Sender<CopyInput>, data: &[u8]) -> bool {
    for piece in data.chunks(PIECE) {
        let message = CopyInput {
            start: None,
            data: piece.to_vec(),
        };
        if sender.send(message).await.is_err() {
            return false;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_described_as_docker_cp_expects_it() {
        for (path, name) in [
            ("/etc/passwd", "passwd"),
            ("/etc/", "etc"),
            ("/etc/.", "etc"),
            ("/", "/"),
            ("/.", "/"),
        ] {
            let source = CopySource {
                size_bytes: 5,
                mode: 0o120_777,
                link: "/target".into(),
                ..CopySource::default()
            };
            let stat = STANDARD.decode(path_stat(path, &source)).unwrap();
            let stat: Value = serde_json::from_slice(&stat).unwrap();
            assert_eq!(
                stat,
                json!({"name": name, "size": 5, "mode": 0x0800_0000 | 0o777, "linkTarget": "/target", "mtime": "1970-01-01T00:00:00.000000000Z"})
            );
        }
    }

    #[test]
    fn the_target_of_a_link_is_absolute() {
        for (path, link, target) in [
            ("/bin/sh", "busybox", "/bin/busybox"),
            ("/usr/lib/a", "../bin/./b", "/usr/bin/b"),
            ("/a", "../../b", "/b"),
            ("/a/b/", "..", "/"),
            ("/a/b", "/c/../d", "/d"),
            ("/a/b", "", ""),
        ] {
            assert_eq!(link_target(path, link), target, "{path} {link}");
        }
    }

    /// Sends a body in pieces of this size, and returns the data for the daemon.
    async fn sent(body: &[u8], size: usize) -> Result<Vec<u8>, ApiError> {
        let pieces: Vec<Result<Vec<u8>, std::io::Error>> =
            body.chunks(size).map(|p| Ok(p.to_vec())).collect();
        let (sender, mut receiver) = mpsc::channel(QUEUE);
        let sending = tokio::spawn(send(Body::from_stream(tokio_stream::iter(pieces)), sender));
        let mut data = Vec::new();
        while let Some(message) = receiver.recv().await {
            data.extend(message.data);
        }
        sending.await.unwrap().map(|()| data)
    }

    #[tokio::test]
    async fn archives_are_unpacked_on_the_way() {
        let tar = b"not really a tar ".repeat(100_000);
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(&tar).unwrap();
        let packed = encoder.finish().unwrap();
        for (row, body, size) in [
            ("plain", &tar, 100_000),
            ("plain in small pieces", &tar, 1000),
            ("gzip", &packed, 100_000),
            ("gzip byte by byte", &packed, 1),
        ] {
            assert!(sent(body, size).await.as_ref() == Ok(&tar), "{row}");
        }
        assert_eq!(sent(b"", 1).await, Ok(Vec::new()));
        for (body, problem) in [
            (&b"BZh91AY"[..], "bzip2"),
            (&[0x28, 0xb5, 0x2f, 0xfd, 0, 0], "zstd"),
            (&packed[..packed.len() / 2], "cannot be read"),
        ] {
            let error = sent(body, 3).await.unwrap_err();
            assert!(error.message.contains(problem), "{}", error.message);
        }
    }
}
