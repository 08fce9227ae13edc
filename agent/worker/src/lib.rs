//! The agent of one host. It holds a session with a manager, runs the tasks, stores the images, and serves the API for
//! operators of the host.
//!
//! The agent stores no task state of its own. A manager sends the assigned tasks, and the folders of the runtime
//! contain the state of each container, so a restarted agent takes over the running containers. A file contains the
//! last assignments, for the time without a manager.
#![forbid(unsafe_code)]

// Small helpers without knowledge of tasks or managers.
mod blocking;
mod chunk_streams;
mod clock;
mod disk_state;
mod docker_folder;
mod driver_program;
mod file_servers;
mod hardware;
mod mount_table;
mod random;
mod records;
mod shares;
mod watching;

// Names and connections that several parts share.
mod build_containers;
mod container_labels;
mod leases;
mod manager_contact;
mod manager_session;
mod peers;

// What a container needs before it starts.
mod cdi;
mod exposed_ports;
mod images;
mod network;
mod secret_drivers;
mod volume_gates;
mod volumes;

// The proxy for the routes of services, and the address that moves between the proxies.
mod floating;
mod ingress;

// The tasks of this host, and its containers without a service.
mod containers;
mod events;
mod kept_logs;
mod log_delivery;
mod memory_kills;
mod tasks;

// Moves, standbys, snapshots and backups of volumes.
mod volume_keeper;

// The reboot of this host, in its turn.
mod host_reboot;

// What keeps the node from its work.
mod node_facts;

// The connection to a manager: assignments arrive, reports leave.
mod session;

// The API for operators of this host.
mod host_api;

// The agent that joins all parts.
mod agent;
mod metrics;

#[cfg(test)]
mod stored_tests;

pub use ::image::RegistrySettings;
pub use agent::{Agent, AgentConfig, AgentError, ContainerSettings};
pub use causes::chain;
pub use disk_state::disk_facts;
pub use docker_folder::{firewall_warning, may_have_docker};
pub use floating::run_address_keeper;
pub use host_api::{ControlService, HostService, registry_check};
pub use images::ImagesService;
pub use ingress::{IngressAddresses, run_ingress_proxy};
pub use kept_logs::LogSettings;
pub use net::{Encryption, Steering, run_name_server};
pub use peers::Peers;
pub use secret_drivers::SecretSettings;
pub use tasks::{MissingDevice, check_devices};
pub use volume_backup::run_backup_process;
pub use volumes::volumes_with_data;
