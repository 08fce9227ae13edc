//! The version of this program, as nodes and clients show it.

use std::sync::OnceLock;

use model::Level;

/// Key of the gRPC metadata with the level of the caller's program. A caller without it may only read.
pub const CLIENT_LEVEL: &str = "rswarm-level";

/// The level of this program.
pub const fn level() -> Level {
    Level::OURS
}

/// Only the crate of the binary knows the commit. Otherwise each commit would compile the whole workspace again.
static COMMIT: OnceLock<&'static str> = OnceLock::new();

/// Sets the commit from which this program was built. The program calls this once, at its start.
pub fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

/// The commit from which this program was built. Empty if it is not known.
pub fn commit() -> &'static str {
    COMMIT.get().copied().unwrap_or_default()
}

/// The version with the commit, such as `0.9.0+24afbdeb`, or the version alone if the commit is not known.
pub fn version() -> String {
    match commit() {
        "" => env!("CARGO_PKG_VERSION").to_owned(),
        commit => format!("{}+{commit}", env!("CARGO_PKG_VERSION")),
    }
}
