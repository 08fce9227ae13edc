//! What a test waits for, at most so long.

use std::time::{Duration, Instant};

use libtest_mimic::Failed;

/// How long anything may take: the machine of a test may be busy with others.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// Looks until it is so.
pub(crate) fn until(what: &str, mut done: impl FnMut() -> Result<bool, Failed>) -> Result<(), Failed> {
    let began = Instant::now();
    while !done()? {
        if began.elapsed() > PATIENCE {
            return Err(format!("{what}: not after {PATIENCE:?}").into());
        }
        // Most looks start the program, so a long wait would otherwise take half a CPU.
        std::thread::sleep(
            (began.elapsed() / 10).clamp(Duration::from_millis(20), Duration::from_millis(150)),
        );
    }
    Ok(())
}
