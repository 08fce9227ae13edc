//! The Docker Engine API. This crate keeps no state and decides nothing: it turns requests into calls of the daemon, and objects of the
//! cluster into Docker's JSON.

#![deny(unsafe_code)]

mod access;
mod archive;
mod attach;
mod body;
pub mod build_requests;
mod buildkit;
mod containers;
mod daemon;
mod detach_keys;
pub mod docker;
mod error;
mod events;
mod exec;
mod files;
mod filters;
mod frames;
mod go_mode;
mod hijack;
mod images;
pub mod log_streams;
mod logs;
pub mod name_pattern;
mod networks;
mod nodes;
mod old_state;
mod platform;
mod predefined;
pub mod process_table;
mod prune_filters;
mod request;
mod server;
mod service_logs;
mod service_texts;
mod services;
pub mod spec;
mod stats;
mod streams;
mod swarm;
mod sys;
mod system;
mod tasks;
mod time;
mod top;
mod uninterrupted;
mod upgrade;
mod volumes;
mod wait;

pub use access::Access;
pub use containers::container_json;
pub use daemon::Services;
pub use images::filter_found_images;
pub use server::serve;
