//! Writes and reads restic repositories, in a folder or on an S3 server.
//!
//! rustic stores the files and prunes. This crate adds what a backup without an operator needs: each failure fails the whole work,
//! restic's locks are obeyed, and the memory is bounded. [`ask_repository`] is the entrance.
#![forbid(unsafe_code)]

// What is asked.
mod activity;
mod request;
mod secret;

// Where a repository is.
mod folder_store;
mod s3_store;
mod store;

// The format of restic.
mod backend;
mod cipher;
mod lock;
mod repository;
mod stack_secrets;
mod tags;
mod trees;

// The files of the volume.
mod contents;
mod open_folder;
mod properties;
mod source;
mod space;

// The operations, and their process.
mod back_up;
mod operation;
mod process;
mod read_back;
mod restore;
mod retention;

#[cfg(test)]
mod tests;

pub use process::{BackupProcessError, ask_repository, run_backup_process};
pub use request::{
    BackupAuthor, NewBackup, RepositoryAnswer, RepositoryOperation, RepositoryRequest, Retention,
    StackSecret, StoredBackup,
};
pub use space::{SpaceError, check_space};
