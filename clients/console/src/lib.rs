//! The console: pages about a cluster for a browser. It makes the same calls as the command line, and has no rules of its own.
//!
//! An entrance finds out who the visitor is, and puts a client with his rights into the request. `pages` read from the daemon with
//! it, the pure functions in `view` turn the answers into HTML, and `live` sends the parts of a page again when they change.
#![forbid(unsafe_code)]

// The frame of all pages.
mod assets;
mod error;
mod form;
mod guard;
mod live;
mod receipts;
mod routes;
mod submissions;
mod times;
mod view;
mod visit;

// Entrances.
mod local;
mod sessions;

// Pages.
mod access;
mod actions;
mod audit;
mod pages;
mod setup;
mod timeline;

// Logs, terminals and deploys.
mod deploy_page;
mod logs;
mod styled;
mod terminal;

pub use local::LocalConsole;
pub use sessions::{Peer, with_logins};
