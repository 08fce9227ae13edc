//! Describes why a program was not started. The new process sends this error to its parent process.

use std::fs;
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;

use serde::{Deserialize, Serialize};

/// Exit code for a container that cannot be created, as in Docker.
pub(crate) const NOT_MADE: u8 = 125;
/// Exit code for a program that exists but cannot be run, as in shells and Docker.
pub(crate) const NOT_RUN: u8 = 126;
/// Exit code for a program that does not exist in the container, as in shells and Docker.
pub(crate) const NOT_FOUND: u8 = 127;

/// Why a container or its program was not started, and the exit code for this case.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LaunchFailure {
    pub(crate) code: u8,
    pub(crate) text: String,
}

impl From<String> for LaunchFailure {
    fn from(text: String) -> Self {
        Self { code: NOT_MADE, text }
    }
}

/// The words of the kernel in lower case: the docker command looks for them to choose its exit code.
fn cause(error: &io::Error) -> String {
    error.to_string().to_lowercase()
}

impl LaunchFailure {
    /// Creates the error for a program that cannot be run.
    pub(crate) fn of_program(name: &str, error: &io::Error, hint: &str) -> Self {
        let is_missing = error.kind() == io::ErrorKind::NotFound;
        Self {
            code: if is_missing { NOT_FOUND } else { NOT_RUN },
            text: format!("cannot run {name}: {}{hint}", cause(error)),
        }
    }

    /// Creates the error for a working directory that the program cannot have.
    pub(crate) fn of_folder(path: &str, error: &io::Error) -> Self {
        Self {
            code: NOT_RUN,
            text: format!("cannot enter the working directory {path}: {}", cause(error)),
        }
    }

    /// Sends the error to the parent process, which waits for it.
    pub(crate) fn send(&self, pipe: OwnedFd) {
        let _ = fs::File::from(pipe).write_all(&[&[self.code], self.text.as_bytes()].concat());
    }

    /// Reads the error that a child process sent. `None` means that the program of the child is running.
    pub(crate) fn receive(pipe: OwnedFd) -> Option<Self> {
        let mut report = Vec::new();
        let _ = fs::File::from(pipe).read_to_end(&mut report);
        let (code, text) = report.split_first()?;
        Some(Self {
            code: *code,
            text: String::from_utf8_lossy(text).into_owned(),
        })
    }
}
