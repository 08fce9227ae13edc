//! Endpoints about the cluster and its objects.

pub(crate) mod files;
pub(crate) mod nodes;
pub(crate) mod service_logs;
pub(crate) mod service_texts;
pub(crate) mod services;
pub(crate) mod swarm;
pub(crate) mod tasks;
