//! The interface for callers, and everything that they can do with a container.

pub(crate) mod attach;
pub(crate) mod changes;
pub(crate) mod confinement;
pub(crate) mod container;
pub(crate) mod control;
pub(crate) mod creation;
pub(crate) mod disk_usage;
pub(crate) mod error;
pub(crate) mod exec;
pub(crate) mod given_files;
pub(crate) mod hold;
pub(crate) mod jail;
pub(crate) mod leases;
pub(crate) mod own_users;
pub(crate) mod probe_end;
pub(crate) mod processes;
pub(crate) mod update;
