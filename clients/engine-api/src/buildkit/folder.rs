//! Reads files from a folder of the client.

use std::collections::{BTreeMap, VecDeque};

use bollard_buildkit_proto::fsutil::types::packet::PacketType;
use bollard_buildkit_proto::fsutil::types::{Packet, Stat};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::{Ascii, MetadataKey};
use tonic::{Request, Status, Streaming};

use super::session::Session;

/// Maximum number of files in a folder.
const FILES_MAX: usize = 2_000_000;
/// Maximum number of requests that wait for the client.
pub(super) const REQUESTS: usize = 64;

/// Which files of a folder the client sends.
#[derive(Debug, Default)]
pub(super) struct Selection<'a> {
    /// Name that the client gave the folder.
    pub(super) folder: &'a str,
    /// Only these files, with the files behind links; empty: all.
    pub(super) only: &'a [String],
    /// Rules in the form of `.dockerignore`.
    pub(super) excluded: &'a [String],
}

/// A folder whose files are being read. The client first lists them all, and then sends those that this side asks for.
pub(super) struct ClientFolder {
    requests: mpsc::Sender<Packet>,
    packets: Streaming<Packet>,
    /// Pieces that arrived before another file was complete, by the number of their file.
    early: BTreeMap<u32, VecDeque<Vec<u8>>>,
}

/// Adds values to a request. Values with other characters than ASCII are encoded like those of a form.
fn add<T>(request: &mut Request<T>, key: &'static str, values: &[String]) -> Result<(), Status> {
    let is_encoded = !values.iter().all(|value| value.is_ascii());
    for value in values {
        let value = if is_encoded {
            form_urlencoded::byte_serialize(value.as_bytes()).collect()
        } else {
            value.clone()
        };
        let value = value.parse().map_err(|_| {
            Status::invalid_argument(format!("the path {value:?} contains control characters"))
        })?;
        request.metadata_mut().append(key, value);
    }
    if is_encoded {
        let key: Result<MetadataKey<Ascii>, _> = format!("{key}-encoded").parse();
        if let (Ok(key), Ok(value)) = (key, "1".parse()) {
            request.metadata_mut().insert(key, value);
        }
    }
    Ok(())
}

impl ClientFolder {
    /// Returns the folder and a description of its files. The position of a file in this list is its number.
    pub(super) async fn open(
        session: &Session,
        selection: &Selection<'_>,
    ) -> Result<(Self, Vec<Stat>), Status> {
        let (requests, receiver) = mpsc::channel(REQUESTS);
        let mut request = Request::new(ReceiverStream::new(receiver));
        add(&mut request, "dir-name", &[selection.folder.to_owned()])?;
        add(&mut request, "followpaths", selection.only)?;
        add(&mut request, "exclude-patterns", selection.excluded)?;
        let packets = session.files().diff_copy(request).await?.into_inner();
        let mut folder = Self {
            requests,
            packets,
            early: BTreeMap::new(),
        };
        let mut files = Vec::new();
        while let Some(stat) = folder.packet().await?.stat {
            files.push(stat);
            if files.len() > FILES_MAX {
                return Err(Status::invalid_argument(format!(
                    "the build context has more than {FILES_MAX} files: exclude some of them with .dockerignore"
                )));
            }
        }
        Ok((folder, files))
    }

    async fn packet(&mut self) -> Result<Packet, Status> {
        let packet = self.packets.message().await?;
        let packet = packet.ok_or_else(|| Status::aborted("the client stopped sending its files"))?;
        if packet.r#type() == PacketType::PacketErr {
            let message = String::from_utf8_lossy(&packet.data).into_owned();
            return Err(Status::aborted(format!(
                "the client cannot read its files: {message}"
            )));
        }
        Ok(packet)
    }

    async fn send(&mut self, kind: PacketType, file: u32) {
        let packet = Packet {
            r#type: kind.into(),
            id: file,
            ..Packet::default()
        };
        // If the client has left, the next read reports it.
        let _ = self.requests.send(packet).await;
    }

    /// Asks for the content of a file. At most [`REQUESTS`] files may be unread at the same time.
    pub(super) async fn request(&mut self, file: u32) {
        self.send(PacketType::PacketReq, file).await;
    }

    /// Returns the next piece of a file that was requested; `None` at its end.
    pub(super) async fn piece(&mut self, file: u32) -> Result<Option<Vec<u8>>, Status> {
        let early = self.early.get_mut(&file).and_then(VecDeque::pop_front);
        let piece = match early {
            Some(piece) => piece,
            None => loop {
                let packet = self.packet().await?;
                if packet.r#type() != PacketType::PacketData {
                    continue;
                }
                if packet.id == file {
                    break packet.data;
                }
                self.early.entry(packet.id).or_default().push_back(packet.data);
            },
        };
        if piece.is_empty() {
            self.early.remove(&file);
            return Ok(None);
        }
        Ok(Some(piece))
    }

    /// Tells the client that no more files are needed.
    pub(super) async fn close(mut self) -> Result<(), Status> {
        self.send(PacketType::PacketFin, 0).await;
        while self.packet().await?.r#type() != PacketType::PacketFin {}
        Ok(())
    }
}
