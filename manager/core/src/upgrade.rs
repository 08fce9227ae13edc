//! The upgrade from an earlier release: the one conversion of its state, and the rules for the time in which two programs run.
//!
//! All other code decides only about converted state. `docs/design/log-and-snapshots.md` gives the reasons.

mod conversion;
mod older_programs;
mod timing;
mod way_back;

pub use conversion::conversion;
pub(crate) use conversion::convert_backup;
pub use older_programs::{
    check_client, check_join, check_node, check_settings_kept, check_write, is_old, runs_older_program,
};
pub use timing::{ManagerAnswer, OldStateView, UpgradeStep, advice, check_wanted, next_step};
pub use way_back::{WAY_BACK_TIME, end_of_way_back};
