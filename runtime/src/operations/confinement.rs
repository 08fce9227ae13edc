//! Confines a process of this program that is no container: it gets a cgroup, and loses root and the files of the host.

use std::io;
use std::os::fd::AsFd;
use std::path::Path;

use rustix::mount::MountAttrFlags;
use serde::{Deserialize, Serialize};
use tokio::process::Command;

use crate::config::Resources;
use crate::filesystem::mounts::file_system;
use crate::operations::container::Runtime;
use crate::privileges::{capabilities, seccomp};
use crate::resources::cgroup;
use crate::resources::limits::{self, CgroupPlace, CgroupPlan, CpuSets};
use crate::sys;

/// The user and group `nobody`.
const NOBODY: u32 = 65_534;
/// Without this flag, older kernels slow down a process with a seccomp filter to protect it from its own code.
const SECCOMP_FILTER_FLAG_SPEC_ALLOW: u32 = 4;

/// Why a process cannot be confined.
#[derive(Debug, thiserror::Error)]
pub enum ConfinementError {
    /// Its cgroup cannot be planned, created or entered.
    #[error("{0}")]
    Cgroup(String),
    /// Its empty root cannot be created.
    #[error("{0}")]
    Root(String),
    /// The kernel has refused this step.
    #[error("cannot {0}: {1}")]
    Refused(String, io::Error),
}

fn refused<E: Into<io::Error>>(step: impl Into<String>) -> impl FnOnce(E) -> ConfinementError {
    move |error| ConfinementError::Refused(step.into(), error.into())
}

/// The cgroup of some confined processes. The caller sends this value to each of them.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Confinement {
    cgroups: CgroupPlan,
}

impl Runtime {
    /// Plans the cgroup `name` beside those of the containers, with limits for memory in bytes and for threads. A limit that this host
    /// cannot enforce is left out.
    ///
    /// # Errors
    /// A sentence that names the invalid limit.
    pub fn confinement(
        &self,
        name: &str,
        memory: u64,
        threads: u64,
    ) -> Result<Confinement, ConfinementError> {
        let facts = self.facts();
        let if_host_has =
            |controller, limit| limit * u64::from(facts.controllers.iter().any(|c| c == controller));
        let resources = Resources {
            memory: if_host_has("memory", memory),
            pids: if_host_has("pids", threads),
            ..Resources::default()
        };
        let place = CgroupPlace {
            root: Path::new(cgroup::ROOT),
            parent: self.cgroup_parent(),
            id: name,
            extra: &[],
        };
        let cgroups = CgroupPlan {
            outlives: true,
            ..limits::cgroups(&resources, facts, &[], &CpuSets::default(), place)
                .map_err(ConfinementError::Cgroup)?
        };
        Ok(Confinement { cgroups })
    }

    /// Creates the cgroup, and returns a command that starts this program. The new process must call [`Confinement::enter`].
    ///
    /// # Errors
    /// A sentence that names the step that failed.
    pub fn confined_command(&self, confinement: &Confinement) -> Result<Command, ConfinementError> {
        let (facts, parent) = (self.facts(), self.cgroup_parent());
        if !cgroup::is_delegated(facts, parent) {
            cgroup::delegate(facts, parent).map_err(refused(format!("create the cgroup {parent}")))?;
        }
        // The limits of a cgroup that is in use stay, because the kernel may refuse to change them.
        if cgroup::members(&confinement.cgroups).is_empty() {
            cgroup::remove(&confinement.cgroups);
            cgroup::make(&confinement.cgroups).map_err(ConfinementError::Cgroup)?;
        }
        let mut command = self.own_command();
        command.env_clear();
        Ok(command)
    }

    /// Returns a command that starts this program, for a process that outlives the caller.
    pub fn own_command(&self) -> Command {
        let mut command = self.helper();
        // The daemon may have got descriptors from the program that started it.
        sys::inherit_only_stdio(&mut command);
        command
    }
}

impl Confinement {
    /// Confines the calling process, which must have one thread. It keeps its open descriptors, and may open up to `files` in all.
    ///
    /// # Errors
    /// A sentence that names the step that failed.
    pub fn enter(&self, files: u64) -> Result<(), ConfinementError> {
        // In a separate session, signals to the terminal or process group of the daemon do not reach this process.
        let _ = rustix::process::setsid();
        cgroup::enter(&self.cgroups).map_err(ConfinementError::Cgroup)?;
        let limit_files = |files| sys::set_rlimit(0, libc::RLIMIT_NOFILE as _, files, files);
        // A daemon in a container may be unable to raise its hard limit.
        let hard = rustix::process::getrlimit(rustix::process::Resource::Nofile).maximum;
        (limit_files(files).or_else(|_| limit_files(hard.unwrap_or(files))))
            .map_err(refused("set the limit of open files"))?;
        let empty = file_system("tmpfs", &[("mode", "555")], MountAttrFlags::MOUNT_ATTR_RDONLY)
            .map_err(ConfinementError::Root)?;
        rustix::process::fchdir(empty.as_fd()).map_err(refused("enter an empty file system"))?;
        rustix::process::chroot(".").map_err(refused("replace the root"))?;
        become_nobody()
    }

    /// Kills all processes in the cgroup, and removes it.
    pub fn remove(&self) {
        cgroup::remove(&self.cgroups);
    }
}

/// Takes all privileges from the calling process, which must have one thread.
pub(crate) fn become_nobody() -> Result<(), ConfinementError> {
    capabilities::limit(0).map_err(refused("limit the capabilities"))?;
    sys::set_ids(NOBODY, NOBODY, &[]).map_err(refused("become the user nobody"))?;
    sys::set_capabilities(0, 0, 0).map_err(refused("drop the capabilities"))?;
    sys::prctl(libc::PR_SET_NO_NEW_PRIVS, 1).map_err(refused("forbid new privileges"))?;
    // Other processes of the same user cannot read its memory, and a crash writes no core file.
    sys::hide();
    sys::load_filter(&mut seccomp::filter(&[]), SECCOMP_FILTER_FLAG_SPEC_ALLOW)
        .map_err(refused("load the filter for system calls (seccomp)"))
}
