//! The container runtime: starts and stops containers with namespaces, cgroups and overlayfs, and stores their logs.
//!
//! The caller passes the folders of the image layers: this crate knows no image, task, service or cluster. `create`
//! writes the folder of a container. `start` runs a shim (this binary again), which creates the first process of the
//! container and survives its caller. `wait` reads the exit status that the shim left on disk.
#![deny(unsafe_code)]

// The config of a container, and the plan for its start.
pub mod config;
mod limits;
pub mod plan;

// Building blocks: cgroups, devices, mounts, system call filter, terminals and users.
mod apparmor;
mod capabilities;
mod cgroup;
mod cgroup_parent;
mod device_nodes;
mod devices;
mod docker_layout;
mod freezer;
mod hooks;
mod mounts;
mod seccomp;
mod stats;
mod terminal;
mod user;

// Files of a container, and its log.
mod folder_changes;
mod known_files;
pub mod logs;
pub mod merge;
mod process_handle;
mod run_record;
mod state_dir;

// Processes that carry out the plan: the shim and the first process of the container.
mod clients;
mod init;
mod launch_failure;
mod layered_mount;
mod namespaces;
mod pump;
mod rootfs;
mod shim;
mod small_init;
mod system_mounts;

// The interface for callers, and everything they can do with a container.
mod attach;
mod changes;
mod container;
mod control;
pub mod copy;
mod creation;
mod disk_usage;
mod error;
mod exec;
mod probe_end;
mod processes;
mod update;

// The interface for other programs.
pub mod oci;

#[allow(
    unsafe_code,
    reason = "the only unsafe code of this crate: one system call per function"
)]
mod sys;

pub use apparmor::prepare_apparmor;
pub use changes::{ChangeKind, FileChange};
pub use config::{
    ContainerConfig, DeviceConfig, DiskLimits, FileMount, LogConfig, MountConfig, MountSource, NamespaceOf,
    NetworkNamespace, Resources, SeccompConfig, TmpfsOptions, Ulimit,
};
pub use container::{ContainerInfo, ContainerState, Runtime, RuntimeConfig, Started};
pub use error::{CreateError, ExecError, OpenError, RemoveError, ResizeError, StartError, StopError};
pub use exec::{ExecConfig, ExecSession};
pub use hooks::Hook;
pub use limits::HostFacts;
pub use logs::{LOG_LINE_MAX, LogLine, LogQuery, LogStream};
pub use processes::Process;
pub use state_dir::{DamagedFile, ExitStatus, boot_id};
pub use stats::{InterfaceStats, Stats};
pub use sys::clock::is_clock_synchronized;
pub use terminal::Terminal;

/// Returns the filter for system calls (seccomp) of a container with the default capabilities. A benchmark uses it.
#[doc(hidden)]
pub fn default_filter() -> Vec<(u16, u8, u8, u32)> {
    let kept = capabilities::choose(&[], &[], 0).unwrap_or_default();
    let flat = |f: libc::sock_filter| (f.code, f.jt, f.jf, f.k);
    seccomp::filter(&kept).into_iter().map(flat).collect()
}

/// Limits how much free memory this long-running process keeps. Call this function before the process starts threads.
///
/// glibc has a separate memory area (arena) for each thread and keeps freed memory in it. Without this limit, a daemon
/// that once started 200 containers stays large.
pub fn tune_memory() {
    sys::tune_allocator();
}

/// Returns free memory of this process to the operating system. This takes some milliseconds, so call it when the
/// process has little work.
pub fn trim_memory() {
    sys::trim_allocator();
}

/// Runs a helper process of the runtime, if the arguments of this process ask for one, and then exits. Otherwise it
/// returns immediately.
///
/// The `main` function of the binary must call this first, because the shim and the first process of a container
/// are the same binary.
pub fn run_hidden() {
    if let Some(program) = small_init::program() {
        std::process::exit(small_init::main(&program));
    }
    let mut args = std::env::args_os().skip(1);
    let part = args.next();
    let Some(part) = part.as_deref().and_then(|p| p.to_str()) else {
        return;
    };
    let code = match part {
        "__shim" => shim::main(args.next()),
        "__exec" => exec::main(args.next()),
        _ => return,
    };
    std::process::exit(code);
}
