//! Keeps variables with secrets in the memory of a container's shim, where each later daemon finds them for additional programs.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use rustix::fs::{MemfdFlags, memfd_create};

use crate::state::state_dir::{self, RunningProcesses};

/// Name of the file in memory. The search by name also works after the record of the run was damaged.
const NAME: &str = "variables";

/// Keeps variables in this process as long as the result exists.
pub(crate) fn keep(env: &[String]) -> io::Result<File> {
    let mut file = File::from(memfd_create(NAME, MemfdFlags::CLOEXEC)?);
    file.write_all(env.join("\0").as_bytes())?;
    Ok(file)
}

/// Reads the variables that the shim of a container keeps.
pub(crate) fn read(run: &RunningProcesses) -> io::Result<Vec<String>> {
    let wanted = format!("/memfd:{NAME} (deleted)");
    for entry in files::entries_in(format!("/proc/{}/fd", run.shim))? {
        if fs::read_link(entry.path()).is_ok_and(|link| link == Path::new(&wanted)) {
            let text = fs::read_to_string(entry.path())?;
            // This check comes last, because the shim of another container may have got the PID.
            if state_dir::alive(run.shim, run.shim_start) {
                return Ok(text.split_terminator('\0').map(str::to_owned).collect());
            }
        }
    }
    Err(io::Error::other(
        "the variables from secrets were lost with the shim of the container: restart it",
    ))
}
