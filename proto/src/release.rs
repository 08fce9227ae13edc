//! The version of this program, as nodes and clients show it.

use std::sync::OnceLock;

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

/// The version with the commit, such as `0.5.0+24afbdeb`, or the version alone if the commit is not known.
pub fn version() -> String {
    match commit() {
        "" => env!("CARGO_PKG_VERSION").to_owned(),
        commit => format!("{}+{commit}", env!("CARGO_PKG_VERSION")),
    }
}
