//! Work of the leader: it handles write requests one after another, plans the changes that must follow, and changes the
//! members of the Raft log.

pub(crate) mod acme;
mod certificate_pem;
pub(crate) mod certificates;
pub(crate) mod control_loop;
pub(crate) mod conversion_loop;
pub(crate) mod deploy_loop;
pub(crate) mod host_paths;
pub(crate) mod member_changes;
pub(crate) mod notify_loop;
pub(crate) mod problem_loop;
pub(crate) mod reboot_loop;
pub(crate) mod sweep_loop;
pub(crate) mod traffic_loop;
pub(crate) mod volume_loop;
pub(crate) mod write_queue;
