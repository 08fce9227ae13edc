//! When the daemon of a stopped manager exits, so that the init system starts it again.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;

use manager_server::Manager;

/// Time between two trials of the disk.
const RETRY: Duration = Duration::from_secs(1);

/// Enough to need blocks of their own, and too few to take the last space from a database.
const TRIAL_BYTES: u64 = 64 << 10;

/// Returns the exit code when the manager has stopped, and the disk takes writes. Until then a new manager would stop too, so this
/// daemon stays: its agent tells the other managers about the disk, and can hand over the volumes.
pub(crate) async fn restart_is_due(manager: &Manager, data: &Path) -> u8 {
    let code = manager.stopped().await;
    // A trial can hang in a silent file server, so this comes first.
    tracing::error!(
        "the manager has stopped. The daemon exits after a trial write in {}",
        data.display()
    );
    let trial = || {
        let data = data.to_owned();
        tokio::task::spawn_blocking(move || try_to_write(&data))
    };
    if let Ok(Err(why)) = trial().await {
        tracing::error!(
            "the disk of {} takes no writes: {why}. The daemon exits when it takes them again",
            data.display()
        );
        while matches!(trial().await, Ok(Err(_))) {
            tokio::time::sleep(RETRY).await;
        }
    }
    code
}

/// Writes and syncs a file without a name. The figures of btrfs show free space long before it gives that space out.
fn try_to_write(folder: &Path) -> io::Result<()> {
    let mut file = tempfile::tempfile_in(folder)?;
    // The disk may compress other bytes.
    io::copy(&mut File::open("/dev/urandom")?.take(TRIAL_BYTES), &mut file)?;
    file.sync_all()
}
