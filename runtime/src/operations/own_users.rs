//! Tells whether this host can give containers their own users, and which IDs these have on the host.

use std::io;

use crate::filesystem::mapped;
use crate::filesystem::mounts::at;
use crate::operations::container::Runtime;
use crate::state::state_dir;

impl Runtime {
    /// Tries whether containers with [`crate::ContainerConfig::own_users`] can start here. This blocks the calling thread.
    ///
    /// # Errors
    /// One sentence that says what the host lacks.
    pub fn check_own_users(&self) -> io::Result<()> {
        let tried: Result<(), String> = std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().spawn_scoped(scope, || mapped::probe(self.root()));
            let ended = thread.map_err(at("start a thread for the mounts"))?.join();
            ended.map_err(|_| "the thread for the mounts panicked".to_owned())?
        });
        tried.map_err(io::Error::other)
    }

    /// By how much the IDs of a container are higher on the host.
    pub(crate) fn shift(&self, id: &str) -> io::Result<u32> {
        let identity = state_dir::identity(&self.dir(id)).map_err(io::Error::other)?;
        let identity = identity.ok_or_else(|| io::Error::other("no such container exists"))?;
        Ok(identity.process.shift())
    }
}
