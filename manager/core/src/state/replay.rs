//! The rules by which managers apply log entries and snapshots from before the conversion of the state.
//!
//! All managers must derive the same state from the same log, whichever release has written it. So these rules still depend on the
//! level of the state. No rule that decides belongs here.

use model::Level;

use super::State;

/// Lowest level whose entries have records for the audit log.
const AUDIT_LOG: Level = Level::new(5);
/// Lowest level at which the history of a stack keeps the virtual addresses of a project's services.
const ADDRESSES_IN_HISTORY: Level = Level::new(8);

/// Whether the entries that have led to `state` may have had audit records. A manager that gets a snapshot instead lacks those.
pub fn has_audit_log(state: &State) -> bool {
    state.level() >= AUDIT_LOG
}

/// Whether a revision that is applied to `state` keeps the virtual addresses of the services that it replaces.
pub(super) fn history_keeps_addresses(state: &State) -> bool {
    state.level() >= ADDRESSES_IN_HISTORY
}
