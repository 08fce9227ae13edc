//! What all clients of the daemon share: the command line and the Docker Engine API. This crate translates, and decides nothing.

#![forbid(unsafe_code)]

// Docker's JSON.
pub mod api_version;
pub mod container_json;
pub mod docker;
pub mod predefined;
pub mod spec;
pub mod zero_value;

// Words that users write.
pub mod detach_keys;
pub mod time;

// Work that takes several calls.
pub mod build_requests;
pub mod log_streams;
pub mod process_table;
