//! A project and a view of the cluster give the stack to send, and the warnings. Nothing here asks the daemon.

pub(super) mod builds;
pub(super) mod convert;
pub(super) mod left_out;
pub(super) mod merge;
pub(super) mod options;
pub(super) mod per_container;
pub(super) mod unnamed_workloads;
