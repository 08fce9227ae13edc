//! The processes that carry out the plan of a start: the spawner, the shim, and the first process of the container.

pub(crate) mod clients;
pub(crate) mod holder;
pub(crate) mod init;
pub(crate) mod launch_failure;
pub(crate) mod namespaces;
pub(crate) mod pump;
pub(crate) mod shim;
pub(crate) mod small_init;
pub(crate) mod spawner;
