//! Sends the files of a built image to the client.

use std::collections::BTreeMap;
use std::io::{self, Read, Seek, SeekFrom, Write};

use bollard_buildkit_proto::fsutil::types::packet::PacketType;
use bollard_buildkit_proto::fsutil::types::{Packet, Stat};
use proto::host::{CopyFromRequest, CopyOutput};
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::export;
use super::jobs::Job;
use crate::daemon::Daemon;
use crate::go_mode;
use client::build_requests;

/// Maximum number of messages that wait for the client.
const QUEUE: usize = 4;
/// Maximum size of the data in one message, in bytes.
const PIECE: usize = 256 << 10;

/// Sends the files as one archive.
pub(super) async fn tar(daemon: &Daemon, job: &Job, position: usize, image: &str) -> Result<(), Status> {
    let container = create(daemon, image).await?;
    let sent = async {
        let files = files(daemon, &container).await?;
        export::send(job, position, files.map(|piece| Ok(piece?.data))).await
    };
    let sent = sent.await;
    remove(daemon, container).await;
    sent
}

/// Writes the files to a folder of the client.
pub(super) async fn folder(daemon: &Daemon, job: &Job, position: usize, image: &str) -> Result<(), Status> {
    let container = create(daemon, image).await?;
    let listed = Listing::read(daemon, &container).await;
    remove(daemon, container).await;
    listed?.send(job, position).await
}

/// Creates a container that never starts, because only containers show their files.
async fn create(daemon: &Daemon, image: &str) -> Result<String, Status> {
    Ok(daemon
        .host()
        .create_container(build_requests::container_of_files(image))
        .await?
        .into_inner()
        .id)
}

async fn remove(daemon: &Daemon, container: String) {
    // The result of the build does not depend on it, and the user sees a container that stayed.
    let _ = daemon
        .host()
        .remove_container(build_requests::removal(container))
        .await;
}

async fn files(daemon: &Daemon, container: &str) -> Result<Streaming<CopyOutput>, Status> {
    let request = CopyFromRequest {
        container: container.to_owned(),
        export: true,
        ..CopyFromRequest::default()
    };
    Ok(daemon.host().copy_from(request).await?.into_inner())
}

/// The files of an image. The client asks for their contents in any order, so they wait in a temporary file.
struct Listing {
    /// The description of each file, and where its content begins.
    files: Vec<(Stat, u64)>,
    contents: std::fs::File,
}

fn local(error: io::Error) -> Status {
    Status::internal(format!(
        "cannot store the files of the image in a temporary file: {error}"
    ))
}

impl Listing {
    async fn read(daemon: &Daemon, container: &str) -> Result<Self, Status> {
        let mut pieces = files(daemon, container).await?;
        let mut contents = tempfile::tempfile().map_err(local)?;
        while let Some(piece) = pieces.message().await? {
            contents.write_all(&piece.data).map_err(local)?;
        }
        contents.rewind().map_err(local)?;
        Self::of(contents).map_err(local)
    }

    /// Lists the files of an archive. The client expects them in the order of their paths, where a folder precedes its files.
    fn of(contents: std::fs::File) -> io::Result<Self> {
        let mut files = BTreeMap::new();
        let mut archive = tar::Archive::new(&contents);
        for entry in archive.entries()? {
            let entry = entry?;
            let path = entry.path()?.to_string_lossy().trim_matches('/').to_owned();
            let header = entry.header();
            let kind = match header.entry_type() {
                tar::EntryType::Directory => 0o040_000,
                tar::EntryType::Symlink => 0o120_000,
                tar::EntryType::Regular | tar::EntryType::Link => 0o100_000,
                // Devices and pipes stay in the image.
                _ => continue,
            };
            let link = entry.link_name()?;
            let stat = Stat {
                path: path.clone(),
                mode: go_mode::from_unix(header.mode()? & 0o7777 | kind),
                size: i64::try_from(entry.size()).unwrap_or(i64::MAX),
                mod_time: i64::try_from(header.mtime()?)
                    .unwrap_or(0)
                    .saturating_mul(1_000_000_000),
                linkname: link
                    .map(|link| link.to_string_lossy().into_owned())
                    .unwrap_or_default(),
                ..Stat::default()
            };
            files.insert(parts(&path), (stat, entry.raw_file_position()));
        }
        files.remove([String::new()].as_slice());
        Ok(Self {
            files: without_hard_links(files),
            contents,
        })
    }

    async fn send(mut self, job: &Job, position: usize) -> Result<(), Status> {
        let (packets, receiver) = mpsc::channel(QUEUE);
        let request = export::request(ReceiverStream::new(receiver), position);
        let list = async {
            for (stat, _) in &self.files {
                let packet = Packet {
                    stat: Some(stat.clone()),
                    ..Packet::default()
                };
                // If the client has left, the next read reports it.
                let _ = packets.send(packet).await;
            }
            let _ = packets.send(Packet::default()).await;
            Ok(())
        };
        // The client answers only after the first file, and asks for contents while it still gets the list.
        let answer = async {
            let mut results = job.session.folder_results();
            let mut requests = results.diff_copy(request).await?.into_inner();
            while let Some(packet) = requests.message().await? {
                match packet.r#type() {
                    PacketType::PacketReq => {
                        send_file(&mut self.contents, &self.files, packet.id, &packets).await?;
                    }
                    PacketType::PacketErr => {
                        let message = String::from_utf8_lossy(&packet.data).into_owned();
                        return Err(Status::aborted(format!(
                            "the client cannot write the files: {message}"
                        )));
                    }
                    PacketType::PacketFin => return Ok(requests),
                    PacketType::PacketStat | PacketType::PacketData => {}
                }
            }
            Err(Status::aborted("the client stopped writing the files"))
        };
        let ((), mut requests) = tokio::try_join!(list, answer)?;
        let end = Packet {
            r#type: PacketType::PacketFin.into(),
            ..Packet::default()
        };
        let _ = packets.send(end).await;
        drop(packets);
        while requests.message().await?.is_some() {}
        Ok(())
    }
}

fn parts(path: &str) -> Vec<String> {
    path.split('/').map(str::to_owned).collect()
}

/// Gives each name of a file its content, because an archive has it only under the first name.
fn without_hard_links(mut files: BTreeMap<Vec<String>, (Stat, u64)>) -> Vec<(Stat, u64)> {
    let is_hard_link = |stat: &Stat| go_mode::is_file(stat.mode) && !stat.linkname.is_empty();
    let links: Vec<_> = files
        .iter()
        .filter(|(_, (stat, _))| is_hard_link(stat))
        .map(|(path, (stat, _))| (path.clone(), parts(stat.linkname.trim_matches('/'))))
        .collect();
    for (path, target) in links {
        let content = files.get(&target).map(|(stat, start)| (stat.size, *start));
        if let (Some((size, start)), Some(file)) = (content, files.get_mut(&path)) {
            file.0.size = size;
            file.0.linkname.clear();
            file.1 = start;
        }
    }
    files.into_values().collect()
}

async fn send_file(
    contents: &mut std::fs::File,
    files: &[(Stat, u64)],
    number: u32,
    packets: &mpsc::Sender<Packet>,
) -> Result<(), Status> {
    let file = usize::try_from(number).ok().and_then(|number| files.get(number));
    let (stat, start) = file.ok_or_else(|| Status::invalid_argument(format!("there is no file {number}")))?;
    contents.seek(SeekFrom::Start(*start)).map_err(local)?;
    let mut rest = usize::try_from(stat.size).unwrap_or(0);
    loop {
        // An empty piece ends the file.
        let mut data = vec![0; rest.min(PIECE)];
        contents.read_exact(&mut data).map_err(local)?;
        rest -= data.len();
        let is_end = data.is_empty();
        let packet = Packet {
            r#type: PacketType::PacketData.into(),
            id: number,
            data,
            ..Packet::default()
        };
        if packets.send(packet).await.is_err() || is_end {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_listed_below_their_folders() {
        let mut archive = tar::Builder::new(tempfile::tempfile().unwrap());
        let mut add = |path: &str, kind: tar::EntryType, link: &str, content: &str| {
            let mut header = tar::Header::new_gnu();
            header.set_entry_type(kind);
            header.set_mode(0o750);
            header.set_size(content.len() as u64);
            if link.is_empty() {
                archive
                    .append_data(&mut header, path, content.as_bytes())
                    .unwrap();
            } else {
                archive.append_link(&mut header, path, link).unwrap();
            }
        };
        add("b", tar::EntryType::Regular, "", "text");
        add("a-b", tar::EntryType::Link, "b", "");
        add("a", tar::EntryType::Directory, "", "");
        add("a/c", tar::EntryType::Symlink, "../b", "");
        let mut contents = archive.into_inner().unwrap();
        contents.rewind().unwrap();
        let listing = Listing::of(contents).unwrap();
        let found: Vec<_> = listing
            .files
            .iter()
            .map(|(stat, _)| (stat.path.as_str(), stat.mode, stat.size, stat.linkname.as_str()))
            .collect();
        let (folder, link) = (go_mode::from_unix(0o040_750), go_mode::from_unix(0o120_750));
        let wanted = [
            ("a", folder, 0, ""),
            ("a/c", link, 0, "../b"),
            ("a-b", 0o750, 4, ""),
            ("b", 0o750, 4, ""),
        ];
        assert_eq!(found, wanted);
        assert_eq!(listing.files[2].1, listing.files[3].1);
    }
}
