//! Writes and reads restic repositories.
#![forbid(unsafe_code)]
