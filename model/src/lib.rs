//! The data types of rswarm: ids, units, specs, objects and task states.
//!
//! All crates use these types. The code here reads no clock, opens no file, starts no process and logs nothing. No type
//! depends on the way in which messages or files encode it; a spec only names the fields of its message, for `proto`.
#![forbid(unsafe_code)]
#![deny(clippy::wildcard_enum_match_arm)]

// Names and units.
pub mod ids;
pub mod level;
pub mod signal;
pub mod throttling;
pub mod time;

// The wishes of users. The cluster never changes them.
pub mod spec;

// The objects that the cluster remembers: spec, status and version.
pub mod compose_names;
mod done;
pub mod job;
pub mod object;
pub mod problem;
pub mod route_ports;
pub mod standing;
mod task_containers;
pub mod task_state;

// What users may do, and what they did.
pub mod access;
pub mod audit;
pub mod policy;
pub mod quota;

// The information that one node gets.
pub mod assignment;
pub mod node_facts;
pub mod template;
pub mod volume_duty;

// The languages inside specs, and the rules for specs that need no state of the cluster.
pub mod affinity;
pub mod check;
pub mod constraint;
pub mod cron;
pub mod fields;

// The order of log lines from several sources.
pub mod merge;

pub use bom;
pub use causes::InvalidValue;
pub use ids::*;
pub use level::Level;
pub use object::notify;
pub use time::Timestamp;
pub use units::{self, Bytes, NanoCpus};
