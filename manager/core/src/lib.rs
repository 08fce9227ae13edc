//! All decisions of a manager, as pure functions of the replicated state.
//!
//! The modules are listed in the order in which a request passes through them. Each module imports only modules below
//! it.
#![forbid(unsafe_code)]
#![deny(clippy::wildcard_enum_match_arm)]

// Problems and deploys become messages to receivers.
pub mod notify;

// A copy of the state shows what a request would do.
pub mod preview;

// The conditions that need a person.
pub mod problems;

// A transaction gets the record that says who asked for it.
pub mod audit;

// Who may use the cluster, and what each user may do.
pub mod access;

// The names of routes get their certificates.
pub mod certificates;

// A request becomes a transaction, or a refusal.
pub mod admit;

// Requests about the round of reboots, and the loop of the leader that drives it.
pub mod reboots;

// The state of an earlier release is converted, and its programs run beside this one for a while.
pub mod upgrade;

// The revisions of stacks get their results.
pub mod deploys;

// A waiting command learns how its change stands.
pub mod results;

// The leader's loop: changes of the state become the next transaction.
pub mod plan;

// Requests about volumes, and another loop of the leader, which moves them and looks after their standbys and backups.
pub mod volumes;

// The result of a request.
mod decision;

// The leader tells each node its tasks.
pub mod assignments;

// The leader hears of images and requests from the nodes, and scales services and judges canaries by them.
pub mod images;
pub mod traffic;

// The three steps of a plan: which tasks exist, on which node each one runs, and which addresses it has.
pub mod orchestrate;

pub mod schedule;

pub mod allocate;

// Earlier revisions of stacks, and the end of those that nothing needs.
pub mod stacks;

// Changes become events for clients.
pub mod events;

// Facts about policies, the network and the nodes that the steps above need.
pub mod policy;

pub mod network;
pub mod nodes;

// The replicated state, and the transactions that change it.
pub mod state;

pub mod txn;

// The entries for which a full disk still has room.
pub mod full_disk;

// The clock of the log, and the clock of schedules.
pub mod clocks;

pub use admit::{Admitted, Refusal, RefusalKind};
pub use plan::{Dirty, Plan, PlanLimits, plan};
pub use state::{FindError, Kind, State};
pub use txn::{Action, Answer, Change, Changes, Entry, RequestId, Stale, Txn};
