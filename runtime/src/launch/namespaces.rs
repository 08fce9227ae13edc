//! Joins the namespaces that a container shares with the host or with another container. The shim does this before it
//! creates the first process.

use std::fs;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::fs::{Mode, OFlags, ResolveFlags};

use crate::config::NetworkNamespace;
use crate::filesystem::mounts::{at, clone_tree};
use crate::plan::{JoinPlan, LaunchPlan};
use crate::state::process_handle::open_process;
use crate::sys;

/// What the first process of a container needs for its namespaces.
pub(crate) struct Namespaces {
    /// Flags for clone(2) that create the remaining namespaces.
    pub(crate) new: u64,
    /// The folder /dev/shm of the host or of another container. `None`: the container gets its own.
    pub(crate) shared_memory: Option<OwnedFd>,
    /// The user namespace. `None`: the container has the users of the host.
    pub(crate) users: Option<OwnedFd>,
}

/// Joins the existing namespaces of the plan. New child processes of this process are in them. Without `copies_mounts`, the
/// first process creates its mount namespace itself.
pub(crate) fn join(plan: &LaunchPlan, copies_mounts: bool) -> Result<Namespaces, String> {
    let mut new = if copies_mounts { libc::CLONE_NEWNS } else { 0 };
    let mut shared_memory = None;
    if plan.hostname.is_some() {
        new |= libc::CLONE_NEWUTS;
    }
    let own_users = plan.process.own_users;
    match &plan.network {
        NetworkNamespace::New if own_users => {
            let network = userns::new_network().map_err(at("create a user namespace"))?;
            sys::setns(network.as_fd(), libc::CLONE_NEWNET).map_err(at("join the network namespace"))?;
        }
        NetworkNamespace::New => new |= libc::CLONE_NEWNET,
        NetworkNamespace::Path(path) => {
            let file =
                fs::File::open(path).map_err(at(format!("open the network namespace {}", path.display())))?;
            sys::setns(file.as_fd(), libc::CLONE_NEWNET)
                .map_err(at(format!("join the network namespace {}", path.display())))?;
        }
    }
    let users = own_users.then(|| users_of("self")).transpose()?;
    match plan.ipc {
        JoinPlan::New => new |= libc::CLONE_NEWIPC,
        JoinPlan::Host => shared_memory = Some(shared_memory_here()?),
        JoinPlan::Process { pid, start } => {
            let owner = owner(pid, start)?;
            shared_memory = Some(shared_memory_of(owner.as_fd())?);
            sys::setns(owner.as_fd(), libc::CLONE_NEWIPC)
                .map_err(at("join the namespace for shared memory"))?;
        }
    }
    match plan.pid {
        JoinPlan::New => new |= libc::CLONE_NEWPID,
        JoinPlan::Host => {}
        JoinPlan::Process { pid, start } => {
            let owner = owner(pid, start)?;
            sys::setns(owner.as_fd(), libc::CLONE_NEWPID).map_err(at("join the process namespace"))?;
        }
    }
    Ok(Namespaces {
        new: u64::try_from(new).unwrap_or(0),
        shared_memory,
        users,
    })
}

/// Opens the user namespace that owns the network of a process. It is never that of the host.
pub(crate) fn users_of(process: &str) -> Result<OwnedFd, String> {
    fs::File::open(format!("/proc/{process}/ns/net"))
        .and_then(|network| userns::owner_of(network.as_fd()))
        .map_err(at("open the user namespace of the container"))
}

fn owner(pid: u32, start: u64) -> Result<OwnedFd, String> {
    open_process(pid, start).ok_or_else(|| "the container whose namespace it uses has just ended".to_owned())
}

/// Copies the mount of /dev/shm. What the new container mounts there stays in its own mount namespace.
fn shared_memory_here() -> Result<OwnedFd, String> {
    let what = "open the shared memory in /dev/shm";
    let path = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let folder = rustix::fs::open("/dev/shm", path, Mode::empty()).map_err(at(what))?;
    copy(folder.as_fd()).map_err(at(what))
}

/// Copies the mount of /dev/shm in the mount namespace of a container, whose root user may have replaced the folder.
fn shared_memory_of(owner: BorrowedFd<'_>) -> Result<OwnedFd, String> {
    let what = "open /dev/shm of the other container";
    let own = fs::File::open("/proc/self/ns/mnt").map_err(at(what))?;
    sys::setns(owner, libc::CLONE_NEWNS).map_err(at(what))?;
    let path = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let plain = ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_MAGICLINKS;
    let folder = files::open_confined(rustix::fs::CWD, "/dev/shm", path, Mode::empty(), plain);
    let copied = folder.map_err(Into::into).and_then(|folder| copy(folder.as_fd()));
    // The mounts of the host are needed again, whether this worked or not.
    sys::setns(own.as_fd(), libc::CLONE_NEWNS).map_err(at("return to the mounts of the host"))?;
    copied.map_err(at(what))
}

fn copy(folder: BorrowedFd<'_>) -> std::io::Result<OwnedFd> {
    let tree = clone_tree(folder, ".", false)?;
    sys::mount_propagation(tree.as_fd(), false, libc::MS_PRIVATE)?;
    Ok(tree)
}
