//! Failpoints: places in the code at which a test kills or delays a process. The next start of the process then
//! shows how it handles the unfinished work.
//!
//! With debug assertions, the environment variable `FAILPOINTS` sets them:
//! `FAILPOINTS="raft.before_append_fsync=20*off->return"` kills the process when it reaches the failpoint for the
//! 21st time, and `=sleep(6000)` simulates a slow disk. Semicolons separate several entries. Release builds contain
//! no code for failpoints. Benchmarks enable debug assertions for this crate alone
//! (`[profile.bench.package.crash]`). This is not a cargo feature, because cargo would then build everything twice:
//! with the feature for tests, and without it for `cargo run`.
#![forbid(unsafe_code)]

#[cfg(debug_assertions)]
mod armed {
    use std::sync::Once;

    /// Kills this process like a power failure: nothing is unwound, flushed or closed.
    fn die() {
        let _ = rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::KILL);
        // The signal arrives before that call returns.
        std::process::abort();
    }

    /// A failpoint. `name` is its name in the environment variable `FAILPOINTS`.
    #[allow(
        clippy::panic,
        reason = "only tests use this, and a test with an invalid failpoint would otherwise pass"
    )]
    pub fn point(name: &str) {
        static READ: Once = Once::new();
        READ.call_once(|| {
            let places = std::env::var("FAILPOINTS").unwrap_or_default();
            for place in places.split(';').filter(|p| !p.trim().is_empty()) {
                let (name, action) = place.split_once('=').unwrap_or((place, "return"));
                if let Err(why) = fail::cfg(name.trim(), action.trim()) {
                    panic!("FAILPOINTS: \"{place}\" is not NAME=ACTION: {why}");
                }
            }
        });
        fail::fail_point!(name, |_| die());
    }

    /// Reads a number from an environment variable that a test sets.
    pub fn number(variable: &str) -> Option<u32> {
        std::env::var(variable).ok()?.parse().ok()
    }
}

#[cfg(debug_assertions)]
pub use armed::{number, point};

/// A failpoint. It does nothing in release builds.
#[cfg(not(debug_assertions))]
#[inline(always)]
pub const fn point(_name: &str) {}

/// A number that a test sets in an environment variable. Always `None` in release builds.
#[cfg(not(debug_assertions))]
#[inline(always)]
pub const fn number(_variable: &str) -> Option<u32> {
    None
}
