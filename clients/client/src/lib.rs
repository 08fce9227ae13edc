//! What all clients of the daemon share: the command line and the Docker Engine API. This crate translates, and decides nothing.

#![forbid(unsafe_code)]

pub mod calls;
pub mod credential_helper;
pub mod github_runner;
mod https;

// Docker's JSON.
pub mod api_version;
pub mod container_json;
pub mod docker;
pub mod docker_answer;
pub mod event_json;
pub mod spec;
pub mod zero_value;

// Words that users write.
pub mod detach_keys;
pub mod filters;
pub mod sizes;
pub mod status;
pub mod time;

// Words that users read.
pub mod capacity;
pub mod volume_work;
pub mod volumes;
pub mod words;

// Work that takes several calls.
pub mod bridges;
pub mod build_context;
pub mod build_requests;
pub mod container_states;
pub mod drain;
pub mod images;
pub mod logs;
pub mod nodes;
pub mod notify;
pub mod problems;
pub mod process_table;
pub mod project_containers;
pub mod routes;
pub mod stack;
pub mod timeline;
pub mod tokens;
pub mod users;
pub mod wait;
pub mod whole_lines;
