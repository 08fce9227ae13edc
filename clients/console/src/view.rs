//! Turns objects into HTML. These functions call nothing and read no clock, and maud escapes every text in them.

pub(crate) mod access;
pub(crate) mod actions;
pub(crate) mod audit;
pub(crate) mod capacity;
pub(crate) mod chart;
pub(crate) mod drain;
pub(crate) mod health;
pub(crate) mod hosts;
pub(crate) mod layout;
pub(crate) mod lists;
pub(crate) mod login;
pub(crate) mod node;
pub(crate) mod notify;
pub(crate) mod overview;
pub(crate) mod paging;
pub(crate) mod parts;
pub(crate) mod problems;
pub(crate) mod quota;
pub(crate) mod reboots;
pub(crate) mod resources;
pub(crate) mod revisions;
pub(crate) mod rollout;
pub(crate) mod service;
pub(crate) mod stack;
pub(crate) mod task;
pub(crate) mod timeline;
pub(crate) mod trouble;
pub(crate) mod volume;
pub(crate) mod volumes;

#[cfg(test)]
mod tests;

/// The parts of a live page from top to bottom, each with a name that is unique in the page. Empty parts are left out.
pub(crate) type PageParts = Vec<(&'static str, maud::Html)>;
