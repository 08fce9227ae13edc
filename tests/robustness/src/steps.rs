//! The steps of an operator, by their subject. Each file has a table of actions, and a function for each.

pub(crate) mod chart;
pub(crate) mod cluster;
pub(crate) mod compose;
pub(crate) mod fleet;
pub(crate) mod floating;
pub(crate) mod follow;
pub(crate) mod ledger;
pub(crate) mod on_call;
pub(crate) mod pod;
pub(crate) mod project;
pub(crate) mod registry;
pub(crate) mod routes;
pub(crate) mod tenant;
pub(crate) mod volumes;
pub(crate) mod web;
