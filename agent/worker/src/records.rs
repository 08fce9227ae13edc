//! Writes and reads the records of the agent: the small files that describe its containers, volumes, networks and assignments.
//!
//! A record is on the disk when its write returns, and a crash leaves the old or the new content. A reader learns one of three things:
//! the value, that no record exists, or that the record is damaged. Damage is never taken for absence.
//!
//! Each record begins with a checksum of its content. The checksum is an additional field of the JSON object or protobuf message, so
//! earlier releases read these records, and their records without a checksum are read here.

mod series;

use std::ffi::OsStr;
use std::fs;
use std::io::{self, ErrorKind, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use files::{AfterPowerCut, sync_parent};
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::blocking::in_place;
use crate::clock::now;
pub(crate) use series::{RecordSeries, SeriesFile};

/// Maximum size of a record in bytes. The largest one has the assignments of a node, with all their configs.
const SIZE_MAX: usize = 64 << 20;
/// Bytes that a disk writes wholly or not at all.
const SECTOR: usize = 512;
/// Number of hexadecimal digits of a checksum (CRC-32).
const DIGITS: usize = 8;
/// The bytes before the checksum of a JSON record.
const JSON_MARK: &[u8] = b"{\"checksum\":\"";
/// The bytes before the checksum of a protobuf record: the key of field 2047, which no message uses, and the length.
const MESSAGE_MARK: &[u8] = b"\xfa\x7f\x08";

/// A record that exists, but cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the file {} is damaged ({why})", path.display())]
pub(crate) struct DamagedRecord {
    path: PathBuf,
    why: String,
}

impl DamagedRecord {
    pub(crate) fn new(path: &Path, why: impl ToString) -> Self {
        Self {
            path: path.to_owned(),
            why: why.to_string(),
        }
    }
}

/// The value of a record, or `None` if the record does not exist.
pub(crate) type Stored<T> = Result<Option<T>, DamagedRecord>;

/// Writes a struct with at least one field as a JSON record.
pub(crate) fn write_json(path: &Path, value: &impl Serialize) -> io::Result<()> {
    replace(path, &seal_json(&serde_json::to_vec(value)?), true)
}

/// As [`write_json`], for a small record that must also change on a full disk. It fills one sector, which is overwritten in place then.
pub(crate) fn write_sector(path: &Path, value: &impl Serialize) -> io::Result<()> {
    let mut object = serde_json::to_vec(value)?;
    let padding = SECTOR.saturating_sub(seal_json(&object).len());
    object.resize(object.len() + padding, b' ');
    let content = seal_json(&object);
    let fits = || content.len() == SECTOR && path.metadata().is_ok_and(|old| old.len() <= SECTOR as u64);
    match replace(path, &content, true) {
        Err(error) if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) && fits() => {
            in_place(|| {
                let file = fs::File::options().write(true).open(path)?;
                file.write_all_at(&content, 0)?;
                file.sync_all()
            })
        }
        written => written,
    }
}

/// As [`write_json`], for a record of less than 1 KiB. It is the target of a symbolic link, which btrfs stores even without space for data.
pub(crate) fn write_link(path: &Path, value: &impl Serialize) -> io::Result<()> {
    let (content, new) = (seal_json(&serde_json::to_vec(value)?), path.with_extension("new"));
    in_place(|| {
        files::unless_missing(fs::remove_file(&new))?;
        std::os::unix::fs::symlink(OsStr::from_bytes(&content), &new)?;
        sync_parent(&new)?;
        fs::rename(&new, path)?;
        sync_parent(path)
    })
}

/// Reads a record of [`write_link`].
pub(crate) fn read_link<T: DeserializeOwned>(path: &Path) -> Stored<T> {
    let found = files::unless_missing(fs::read_link(path)).map_err(|e| DamagedRecord::new(path, e))?;
    let Some(target) = found else { return Ok(None) };
    let bytes = target.as_os_str().as_bytes();
    verify(JSON_MARK, bytes).map_err(|why| DamagedRecord::new(path, why))?;
    serde_json::from_slice(bytes)
        .map(Some)
        .map_err(|e| DamagedRecord::new(path, e))
}

fn seal_json(object: &[u8]) -> Vec<u8> {
    debug_assert!(
        serde_json::from_slice(object).is_ok_and(|own: serde_json::Value| own.get("checksum").is_none()),
        "a record with a second field `checksum` cannot be read"
    );
    let fields = object.get(1..).unwrap_or_default();
    seal(JSON_MARK, &[b"\",", fields].concat())
}

/// Reads a JSON record.
pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> Stored<T> {
    read(path, |bytes| {
        verify(JSON_MARK, bytes)?;
        serde_json::from_slice(bytes).map_err(|e| e.to_string())
    })
}

/// Writes a protobuf message as a record.
pub(crate) fn write_message(path: &Path, message: &impl Message) -> io::Result<()> {
    replace(path, &seal(MESSAGE_MARK, &message.encode_to_vec()), true)
}

/// Reads a protobuf record.
pub(crate) fn read_message<M: Message + Default>(path: &Path) -> Stored<M> {
    read(path, decode)
}

/// Writes a line of text and a protobuf message as one record. The checksum covers only the message.
pub(crate) fn write_titled(path: &Path, title: &str, message: &impl Message) -> io::Result<()> {
    let sealed = seal(MESSAGE_MARK, &message.encode_to_vec());
    replace(path, &[title.as_bytes(), b"\n", &sealed].concat(), true)
}

/// Reads a record of [`write_titled`].
pub(crate) fn read_titled<M: Message + Default>(path: &Path) -> Stored<(String, M)> {
    read(path, |bytes| {
        let end = bytes.iter().position(|byte| *byte == b'\n');
        let end = end.ok_or("it is incomplete")?;
        let title = String::from_utf8_lossy(&bytes[..end]).into_owned();
        Ok((title, decode(&bytes[end + 1..])?))
    })
}

/// Writes a text that a restart of the host may lose without harm. It is not synced, and has no checksum.
pub(crate) fn write_note(path: &Path, text: &str) -> io::Result<()> {
    replace(path, text.as_bytes(), false)
}

/// Reads a text of [`write_note`].
pub(crate) fn read_note(path: &Path) -> Stored<String> {
    read(path, |bytes| {
        String::from_utf8(bytes.to_vec()).map_err(|e| e.to_string())
    })
}

/// Creates a folder with its parents, and returns when a power cut cannot lose them.
pub(crate) fn create_folder(path: &Path) -> io::Result<()> {
    in_place(|| {
        let missing: Vec<&Path> = path.ancestors().take_while(|folder| !folder.exists()).collect();
        fs::create_dir_all(path)?;
        missing.into_iter().try_for_each(sync_parent)
    })
}

/// Removes a folder with its files. A missing folder is no error, so an interrupted removal can be repeated.
pub(crate) fn remove_folder(path: &Path) -> Result<(), String> {
    match in_place(|| fs::remove_dir_all(path)) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(format!("{}: {error}", path.display())),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Gives a damaged record another name, so that a new record does not overwrite it. Returns this name.
pub(crate) fn set_aside(path: &Path) -> io::Result<PathBuf> {
    let aside = path.with_extension(format!("damaged-{}", now().0));
    in_place(|| fs::rename(path, &aside))?;
    Ok(aside)
}

fn checksum(content: &[u8]) -> String {
    format!("{:08x}", crc32fast::hash(content))
}

fn seal(mark: &[u8], content: &[u8]) -> Vec<u8> {
    [mark, checksum(content).as_bytes(), content].concat()
}

/// Accepts a record whose checksum fits, and a record of an earlier release, which has neither the mark nor a checksum.
fn verify(mark: &[u8], bytes: &[u8]) -> Result<(), &'static str> {
    if mark.starts_with(bytes) {
        return Err("it is empty or incomplete");
    }
    let sealed = bytes
        .get(mark.len()..)
        .and_then(|rest| rest.split_at_checked(DIGITS));
    let fits = sealed.is_some_and(|(sum, content)| sum == checksum(content).as_bytes());
    // A checksum that fits behind another mark shows that the mark itself was changed.
    if fits == bytes.starts_with(mark) {
        Ok(())
    } else {
        Err("its checksum does not match")
    }
}

fn decode<M: Message + Default>(bytes: &[u8]) -> Result<M, String> {
    verify(MESSAGE_MARK, bytes)?;
    M::decode(Bytes::copy_from_slice(bytes)).map_err(|e| e.to_string())
}

fn read<T>(path: &Path, parse: impl FnOnce(&[u8]) -> Result<T, String>) -> Stored<T> {
    let mut bytes = Vec::new();
    let read = in_place(|| {
        fs::File::open(path)?
            .take(SIZE_MAX as u64 + 1)
            .read_to_end(&mut bytes)
    });
    let value = match read {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Ok(None);
        }
        Err(error) => Err(error.to_string()),
        Ok(length) if length > SIZE_MAX => Err(format!("it has more than {SIZE_MAX} bytes")),
        Ok(_) => parse(&bytes),
    };
    value.map(Some).map_err(|why| DamagedRecord::new(path, why))
}

/// Replaces a file. Only root can read it, because records contain passwords. The caller prevents two writes of one record at a time.
fn replace(path: &Path, content: &[u8], is_synced: bool) -> io::Result<()> {
    if content.len() > SIZE_MAX {
        return Err(io::Error::other(format!(
            "the record has {} bytes, and the limit is {SIZE_MAX}",
            content.len()
        )));
    }
    let kept = if is_synced {
        AfterPowerCut::New
    } else {
        AfterPowerCut::Anything
    };
    in_place(|| files::replace(path, path.with_extension("new"), files::PRIVATE, content, kept))
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use agent_core::single::{Phase, Record};
    use proto::host::ContainerConfig;

    use super::*;

    fn state() -> Record {
        Record {
            phase: Phase::Running,
            starts: 17,
            ..Record::default()
        }
    }

    fn config() -> ContainerConfig {
        ContainerConfig {
            name: "db".into(),
            image_id: "sha256:0123".into(),
            auto_remove: true,
            ..ContainerConfig::default()
        }
    }

    /// Changes each byte from `first` on to each other value, and cuts the file at each length.
    fn all_damage_is_named<T: Debug>(path: &Path, first: usize, read: impl Fn(&Path) -> Stored<T>) {
        let whole = fs::read(path).unwrap();
        let file = fs::File::options().write(true).open(path).unwrap();
        let is_named = |what: String| {
            let error = read(path).expect_err(&what);
            assert!(error.to_string().contains(path.to_str().unwrap()), "{error}");
        };
        for (at, byte) in whole.iter().enumerate().skip(first) {
            for other in (0..=u8::MAX).filter(|other| other != byte) {
                file.write_all_at(&[other], at as u64).unwrap();
                is_named(format!("byte {at} is {other}"));
            }
            file.write_all_at(&[*byte], at as u64).unwrap();
        }
        assert!(read(path).unwrap().is_some());
        for length in (0..whole.len()).rev() {
            file.set_len(length as u64).unwrap();
            is_named(format!("{length} bytes are left"));
        }
        fs::write(path, vec![0; whole.len()]).unwrap();
        is_named("all bytes are zero".into());
    }

    #[test]
    fn every_truncation_and_every_changed_byte_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("record");
        write_json(&path, &state()).unwrap();
        assert_eq!(read_json(&path), Ok(Some(state())));
        all_damage_is_named(&path, 0, read_json::<Record>);
        write_sector(&path, &state()).unwrap();
        assert_eq!(read_json(&path), Ok(Some(state())));
        assert_eq!(fs::read(&path).unwrap().len(), SECTOR);
        write_message(&path, &config()).unwrap();
        assert_eq!(read_message(&path), Ok(Some(config())));
        all_damage_is_named(&path, 0, read_message::<ContainerConfig>);
        write_titled(&path, "boot", &config()).unwrap();
        assert_eq!(read_titled(&path), Ok(Some(("boot".into(), config()))));
        all_damage_is_named(&path, "boot\n".len(), read_titled::<ContainerConfig>);
    }

    #[test]
    fn this_release_and_earlier_ones_read_the_records_of_each_other() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("record");
        fs::write(&path, serde_json::to_vec(&state()).unwrap()).unwrap();
        assert_eq!(read_json(&path), Ok(Some(state())));
        fs::write(&path, config().encode_to_vec()).unwrap();
        assert_eq!(read_message(&path), Ok(Some(config())));
        write_json(&path, &state()).unwrap();
        assert_eq!(
            serde_json::from_slice::<Record>(&fs::read(&path).unwrap()).unwrap(),
            state()
        );
        write_message(&path, &config()).unwrap();
        assert_eq!(
            ContainerConfig::decode(&*fs::read(&path).unwrap()).unwrap(),
            config()
        );
    }

    #[test]
    fn only_a_record_that_does_not_exist_is_missing() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(read_json::<Record>(&dir.path().join("record")), Ok(None));
        assert!(
            read_json::<Record>(dir.path()).is_err(),
            "a folder cannot be read"
        );
    }
}
