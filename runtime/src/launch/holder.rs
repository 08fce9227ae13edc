//! The holder: a container whose only process sleeps. It owns namespaces that other containers share, so these outlive each of them.

use rustix::process::{DumpableBehavior, set_dumpable_behavior};

use crate::config::{ContainerConfig, LogConfig};
use crate::sys;

/// The first argument of the process.
pub(crate) const ARGUMENT: &str = "__namespaces";
/// The end of a holder's ID. Lists leave these containers out, because no user has asked for them.
pub const HOLDER_SUFFIX: &str = ".namespaces";

impl ContainerConfig {
    /// The config of a holder without any privileges. The caller adds the layers of any image.
    pub fn of_holder() -> Self {
        Self {
            // The shim runs from a read-only view of the binary.
            argv: vec!["/proc/self/exe".into(), ARGUMENT.into()],
            cwd: "/".into(),
            read_only: true,
            cap_drop: vec!["ALL".into()],
            no_new_privileges: true,
            log: LogConfig {
                discard: true,
                ..LogConfig::default()
            },
            ..Self::default()
        }
    }
}

/// Removes ended processes, which it inherits as process 1, until it gets SIGTERM.
pub(crate) fn main() -> i32 {
    let _ = rustix::thread::set_name(c"pause");
    // Otherwise a container that sees this process could run code in it, outside of its own limits.
    if set_dumpable_behavior(DumpableBehavior::NotDumpable).is_err() || sys::block_signals().is_err() {
        return 1;
    }
    while sys::next_signal() != libc::SIGTERM {
        while matches!(sys::wait(-1, false), Ok(Some(_))) {}
    }
    0
}
