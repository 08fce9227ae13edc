//! The file with the format level of the Raft log. A build that does not support this level must find that out before
//! it opens the log: it would take unknown records for damage, and incomplete records for complete records.

use std::path::{Path, PathBuf};

use manager_core::State;
use model::Level;

use super::error::{LogError, io_error};
use super::replace::replace_file;

fn path_in(dir: &Path) -> PathBuf {
    dir.join("level")
}

fn text_of(level: Level) -> String {
    let crc = crc32fast::hash(&level.number().to_le_bytes());
    format!("level {level} {crc:08x}\n")
}

/// Reads the format level of the Raft log in `dir`. If there is no file, it is the lowest level.
///
/// # Errors
/// [`LogError::Corrupt`] when the file exists and is damaged.
pub(crate) fn read(dir: &Path) -> Result<Level, LogError> {
    let path = path_in(dir);
    let text = match std::fs::read(&path) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(Level::default()),
        read => read.map_err(io_error("read", &path))?,
    };
    let text = String::from_utf8_lossy(&text);
    let number = text.split(' ').nth(1).and_then(|n| n.parse().ok());
    let level = number.map(Level::new).filter(|level| text == text_of(*level));
    level.ok_or_else(|| LogError::Corrupt {
        path,
        offset: 0,
        why: "it does not contain the format level of the log with the right checksum".into(),
    })
}

/// Writes the format level of the Raft log in `dir`.
pub(super) fn write(dir: &Path, level: Level) -> Result<(), LogError> {
    replace_file(&path_in(dir), text_of(level).as_bytes())
}

/// Keeps the file with the format level up to date while the log is open.
#[derive(Debug, Clone)]
pub(crate) struct LevelFile {
    dir: PathBuf,
    level: Level,
}

impl LevelFile {
    /// Reads the format level of the log in `dir`.
    pub(crate) fn open(dir: &Path) -> Result<Self, LogError> {
        Ok(Self {
            dir: dir.to_owned(),
            level: read(dir)?,
        })
    }

    /// Whether the file does not have the level of `state` yet. An entry that is applied again after a restart finds it written.
    pub(crate) fn is_behind(&self, state: &State) -> bool {
        self.level < state.level()
    }

    /// Writes the file when the format level of the cluster state has changed. If this fails, for example because the
    /// disk is full, the next log entry tries again. This build can read the log in either case.
    pub(crate) fn follow(&mut self, state: &State) {
        if !self.is_behind(state) {
            return;
        }
        let level = state.level();
        match write(&self.dir, level) {
            Ok(()) => self.level = level,
            Err(error) => tracing::warn!(
                "cannot write the file with the format level of the raft log, and will try again: {error}"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_level_is_read_back_and_every_changed_bit_of_it_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(read(dir.path()).unwrap(), Level::default(), "there is no file");
        let path = path_in(dir.path());
        replace_file(&path, text_of(Level::new(12)).as_bytes()).unwrap();
        assert_eq!(read(dir.path()).unwrap(), Level::new(12));
        let whole = std::fs::read(&path).unwrap();
        for bit in 0..whole.len() * 8 {
            let mut changed = whole.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            std::fs::write(&path, &changed).unwrap();
            let error = read(dir.path()).unwrap_err();
            assert!(
                error.to_string().starts_with("E_LOG_CORRUPT"),
                "bit {bit}: {error}"
            );
        }
    }
}
