//! A series of small records that only grows at its end, in two files of bounded size.
//!
//! Each record has a checksum. The files are not synced, so a power cut may lose the last records.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use prost::Message;

use super::{DamagedRecord, MESSAGE_MARK, decode, replace, seal, set_aside};
use crate::blocking::in_place;

/// Size in bytes from which a file is full. It then replaces the older file.
const FILE_MAX: u64 = 8 << 20;
/// Size in bytes from which one write takes no further message.
const WRITE_FULL: usize = 64 << 10;

/// The writer of a series of protobuf messages.
pub(crate) struct RecordSeries {
    path: PathBuf,
    /// The newer file and its size. `None` until it could be opened.
    file: Option<(File, u64)>,
}

/// A file of a series, as far as it was written when it was opened. Later writes and renames do not disturb its reader.
pub(crate) struct SeriesFile {
    path: PathBuf,
    content: io::Result<io::Take<File>>,
}

impl SeriesFile {
    fn open(path: PathBuf) -> Self {
        let content = in_place(|| {
            let file = File::open(&path)?;
            let size = file.metadata()?.len();
            Ok(file.take(size.min(FILE_MAX * 2)))
        });
        Self { path, content }
    }

    /// Returns the messages up to the first damage, and that damage.
    pub(crate) fn read<M: Message + Default>(self) -> (Vec<M>, Option<DamagedRecord>) {
        let (mut bytes, mut messages) = (Vec::new(), Vec::new());
        let read = in_place(
            || match self.content.and_then(|mut file| file.read_to_end(&mut bytes)) {
                Err(error) if error.kind() != ErrorKind::NotFound => Err(error.to_string()),
                Ok(_) | Err(_) => decode_all(&bytes, &mut messages),
            },
        );
        (
            messages,
            read.err().map(|why| DamagedRecord::new(&self.path, why)),
        )
    }
}

fn decode_all<M: Message + Default>(mut rest: &[u8], messages: &mut Vec<M>) -> Result<(), String> {
    while !rest.is_empty() {
        let length = prost::decode_length_delimiter(&mut rest).ok();
        let record = length.and_then(|length| rest.split_off(..length));
        messages.push(decode(record.ok_or("its last record is incomplete")?)?);
    }
    Ok(())
}

/// A message with its length and its checksum.
fn encode(message: &impl Message) -> Vec<u8> {
    let sealed = seal(MESSAGE_MARK, &message.encode_to_vec());
    let mut bytes = Vec::new();
    prost::encoding::encode_varint(sealed.len() as u64, &mut bytes);
    bytes.extend(sealed);
    bytes
}

fn older(path: &Path) -> PathBuf {
    path.with_extension("1")
}

impl RecordSeries {
    /// Continues a series, and returns the messages of its newer file. A damaged file is logged and set aside, because no reader would
    /// find messages behind the damage. The series keeps the messages before it.
    pub(crate) fn open<M: Message + Default>(path: PathBuf) -> (Self, Vec<M>) {
        let (messages, damage) = SeriesFile::open(path.clone()).read::<M>();
        if let Some(damage) = damage {
            let whole: Vec<u8> = messages.iter().flat_map(encode).collect();
            match set_aside(&path).and_then(|aside| replace(&path, &whole, true).map(|()| aside)) {
                Ok(aside) => tracing::warn!(
                    "{damage}: the records before the damage stay, and the file is now {}",
                    aside.display()
                ),
                Err(error) => tracing::warn!(%error, "{damage}, and a new one cannot be written"),
            }
        }
        (Self { path, file: None }, messages)
    }

    /// Adds messages with few writes. After an error, such as a full disk, the last ones are missing, and the series has no part of them.
    pub(crate) fn append(&mut self, messages: &[impl Message]) -> io::Result<()> {
        let mut bytes = Vec::new();
        for (at, message) in messages.iter().enumerate() {
            bytes.extend(encode(message));
            if bytes.len() >= WRITE_FULL || at + 1 == messages.len() {
                self.write(&bytes)?;
                bytes.clear();
            }
        }
        Ok(())
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        in_place(|| {
            if self.newer()?.1 >= FILE_MAX {
                self.file = None;
                fs::rename(&self.path, older(&self.path))?;
            }
            let (file, size) = self.newer()?;
            if let Err(error) = file.write_all(bytes) {
                return file.set_len(*size).and(Err(error));
            }
            *size += bytes.len() as u64;
            Ok(())
        })
    }

    fn newer(&mut self) -> io::Result<&mut (File, u64)> {
        let opened = if let Some(opened) = self.file.take() {
            opened
        } else {
            let file = File::options()
                .create(true)
                .append(true)
                .mode(0o600)
                .open(&self.path)?;
            let size = file.metadata()?.len();
            (file, size)
        };
        Ok(self.file.insert(opened))
    }

    /// Opens both files, the older one first.
    pub(crate) fn files(&self) -> [SeriesFile; 2] {
        [older(&self.path), self.path.clone()].map(SeriesFile::open)
    }
}

#[cfg(test)]
mod tests {
    use proto::host::Event;

    use super::*;

    fn event(id: &str) -> Event {
        Event {
            id: id.into(),
            ..Event::default()
        }
    }

    #[test]
    fn damage_is_named_and_kept_and_hides_no_later_record() {
        let (first, second) = (encode(&event("a")), encode(&event("b")));
        let cut = (1..second.len()).map(|length| second[..length].to_vec());
        let changed = (0..second.len()).map(|at| {
            let mut bytes = second.clone();
            bytes[at] ^= 1;
            bytes
        });
        for end in cut.chain(changed).chain([vec![0; 9]]) {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("events");
            fs::write(&path, [&first[..], &end].concat()).unwrap();
            assert!(
                SeriesFile::open(path.clone()).read::<Event>().1.is_some(),
                "{end:?}"
            );
            let (mut series, found) = RecordSeries::open::<Event>(path);
            assert_eq!(found, [event("a")], "{end:?}");
            series.append(&[event("c")]).unwrap();
            let [_, newer] = series.files();
            assert_eq!(newer.read(), (vec![event("a"), event("c")], None));
            assert_eq!(
                fs::read_dir(dir.path()).unwrap().count(),
                2,
                "the damaged file stays"
            );
        }
    }

    #[test]
    fn a_full_file_replaces_the_older_one() {
        let dir = tempfile::tempdir().unwrap();
        let (mut series, _) = RecordSeries::open::<Event>(dir.path().join("events"));
        let large = event(&"x".repeat(usize::try_from(FILE_MAX / 2).unwrap()));
        series.append(&vec![large; 5]).unwrap();
        assert_eq!(series.files().map(|file| file.read::<Event>().0.len()), [2, 1]);
    }

    #[test]
    fn this_release_and_earlier_ones_read_the_series_of_each_other() {
        let mut read: Vec<Event> = Vec::new();
        decode_all(&event("a").encode_length_delimited_to_vec(), &mut read).unwrap();
        read.push(Event::decode_length_delimited(&*encode(&event("b"))).unwrap());
        assert_eq!(read, [event("a"), event("b")]);
    }
}
