//! The way to the user's files. The caller does the reading, so that this crate stays pure.

use model::bom::{EncodingError, decode};

use crate::node::FILE_MAX;

/// A text file.
#[derive(Debug, Clone)]
pub struct Source {
    /// Its name, for messages.
    pub name: String,
    /// Its content.
    pub text: String,
}

/// The files on the user's machine. All paths from a stack file are absolute.
pub trait Files {
    /// Reads a file of at most `max` bytes.
    ///
    /// # Errors
    /// The cause, without the path.
    fn read(&self, path: &str, max: usize) -> Result<Vec<u8>, ReadError>;

    /// Lists a folder.
    ///
    /// # Errors
    /// The cause, without the path.
    fn list(&self, path: &str) -> Result<Vec<FolderEntry>, ReadError>;

    /// Describes a file or folder. It does not follow a link.
    ///
    /// # Errors
    /// The cause, without the path.
    fn entry(&self, path: &str) -> Result<FolderEntry, ReadError>;

    /// Returns the encrypted content of a file that [`Self::read`] decrypts.
    fn encrypted(&self, _path: &str) -> Option<Vec<u8>> {
        None
    }

    /// Learns that a file describes the stack, as compose, env and label files do.
    fn note_source(&self, _path: &str, _text: &str) {}
}

/// One name in a folder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FolderEntry {
    /// The name, without the path of the folder.
    pub name: String,
    /// The type of the entry.
    pub kind: EntryKind,
    /// Permission bits.
    pub mode: u32,
    /// The owner.
    pub uid: u32,
    /// The group.
    pub gid: u32,
}

/// The type of an entry of a folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EntryKind {
    /// A regular file.
    File,
    /// A folder.
    Folder,
    /// A link, socket, pipe or device.
    Other,
}

/// Why a file or folder cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// Nothing has this path.
    #[error("no such file")]
    Missing,
    /// A file was asked for.
    #[error("it is a folder")]
    IsFolder,
    /// A folder was asked for.
    #[error("it is not a folder")]
    IsNoFolder,
    /// The file has more than this many bytes.
    #[error("it has more than {0} bytes")]
    TooLarge(usize),
    /// Any other cause, such as a missing permission.
    #[error("{0}")]
    Other(String),
}

impl From<EncodingError> for ReadError {
    fn from(error: EncodingError) -> Self {
        Self::Other(error.to_string())
    }
}

/// Reads and decodes a text file. Its name is its path.
pub(crate) fn read_source(files: &dyn Files, path: &str) -> Result<Source, ReadError> {
    let text = decode(&files.read(path, FILE_MAX)?)?;
    files.note_source(path, &text);
    Ok(Source {
        name: path.to_owned(),
        text,
    })
}
