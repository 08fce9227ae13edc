//! Creates the first process of a container in its namespaces, and accompanies it until only its program is missing.
//!
//! A helper process joins control groups and namespaces, so that the caller itself stays outside. The first process is a
//! sibling of the helper: a child of the caller, which its own parent (such as conmon) inherits later.

use std::fs;
use std::os::fd::{AsFd, OwnedFd};

use super::cgroups;
use super::channel::{Channel, Continue, Report};
use super::host_root::is_host_root;
use super::init::Launch;
use super::root::Sources;
use super::spec::{Config, IdMapping, Linux, NamespaceKind};
use super::store::Status;
use crate::filesystem::mounts::at;
use crate::hooks;
use crate::launch::launch_failure::LaunchFailure;
use crate::plan::RlimitPlan;
use crate::sys::{self, Cloned};

/// Creates the first process. Returns its PID when it waits for its start.
///
/// # Errors
/// [`LaunchFailure`] with the step that failed. The process has ended then.
pub(super) fn launch(launch: Launch<'_>) -> Result<u32, LaunchFailure> {
    let (config, container) = (launch.config, launch.container);
    let rlimits = launch.program.rlimits.clone();
    let oom_score = launch.program.process.oom_score_adj;
    let (ours, pid) = through_helper(|channel| start(launch, channel))?;
    let number = u32::try_from(pid).unwrap_or(0);
    let accompanied = (|| {
        prepare_from_outside(config, pid, oom_score)?;
        accompany(&ours, pid, &rlimits, || {
            let state = container.state_for_hooks(Status::Creating, number);
            hooks::run(&config.hooks.prestart, "prestart", &state)?;
            hooks::run(&config.hooks.create_runtime, "createRuntime", &state)
        })
    })();
    accompanied.map(|()| number).inspect_err(|_| end(pid))
}

/// Runs `help` in a helper process, which creates the new process. Both end with the result of `help`. Returns the connection
/// to the new process, and its PID.
pub(super) fn through_helper(
    help: impl FnOnce(&Channel) -> Result<i32, LaunchFailure>,
) -> Result<(Channel, i32), LaunchFailure> {
    let (ours, theirs) = Channel::pair().map_err(|e| format!("cannot create a socket: {e}"))?;
    let Cloned::Parent(helper, _) =
        sys::clone_into(0).map_err(|e| format!("cannot create a process: {e}"))?
    else {
        drop(ours);
        std::process::exit(help(&theirs).unwrap_or_else(|failure| {
            // If the caller is gone, nobody wants to know.
            let _ = theirs.send(&Report::Failed(failure));
            1
        }));
    };
    drop((theirs, help));
    let started = ours.receive();
    let _ = sys::wait(helper, true);
    match started {
        Ok(Report::Started { pid }) => Ok((ours, pid)),
        Ok(Report::Failed(failure)) => Err(failure),
        Ok(other) => Err(format!("the new process has sent {other:?} too early").into()),
        Err(e) => Err(format!("the new process has ended early: {e}").into()),
    }
}

/// Kills a child process and waits for its end.
pub(super) fn end(pid: i32) {
    let _ = sys::kill(pid, libc::SIGKILL);
    let _ = sys::wait(pid, true);
}

/// Answers the reports of a new process until it is ready. `mounted` runs when its mounts are complete.
pub(super) fn accompany(
    channel: &Channel,
    pid: i32,
    rlimits: &[RlimitPlan],
    mounted: impl FnOnce() -> Result<(), String>,
) -> Result<(), LaunchFailure> {
    let mut mounted = Some(mounted);
    let go_on = || {
        channel
            .send(&Continue)
            .map_err(|e| format!("cannot reach the new process: {e}"))
    };
    go_on()?;
    loop {
        match channel.receive() {
            Ok(Report::Mounted) => {
                mounted.take().map_or(Ok(()), |mounted| mounted())?;
                go_on()?;
            }
            Ok(Report::Limited) => {
                // The process may lack the right to raise its limits, and lower ones could disturb its preparation.
                for limit in rlimits {
                    sys::set_rlimit(pid, limit.resource, limit.soft, limit.hard)
                        .map_err(|e| format!("cannot set process.rlimits: {e}"))?;
                }
                go_on()?;
            }
            Ok(Report::Ready) => return Ok(go_on()?),
            Ok(Report::Failed(failure)) => return Err(failure),
            Ok(Report::Started { .. }) => return Err("the new process has started twice".to_owned().into()),
            Err(e) => return Err(format!("the new process has ended early: {e}").into()),
        }
    }
}

/// Does what the new process has no right to do itself.
fn prepare_from_outside(config: &Config, pid: i32, oom_score: Option<i32>) -> Result<(), String> {
    let write = |file: &str, text: String, what: &str| {
        fs::write(format!("/proc/{pid}/{file}"), text).map_err(|e| format!("cannot set {what}: {e}"))
    };
    if config.linux.creates(NamespaceKind::User) {
        write("uid_map", map(&config.linux.uid_mappings), "linux.uidMappings")?;
        write("gid_map", map(&config.linux.gid_mappings), "linux.gidMappings")?;
    }
    set_oom_score(pid, oom_score)
}

/// Sets how early the kernel kills a process when the host has no memory left.
pub(super) fn set_oom_score(pid: i32, score: Option<i32>) -> Result<(), String> {
    let Some(score) = score else { return Ok(()) };
    match fs::write(format!("/proc/{pid}/oom_score_adj"), score.to_string()) {
        // Only root of the host can lower this value. runc also leaves it as it is then.
        Err(e) if is_host_root() => Err(format!("cannot set process.oomScoreAdj: {e}")),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Formats mappings as the kernel reads them (user_namespaces(7)).
fn map(mappings: &[IdMapping]) -> String {
    mappings
        .iter()
        .map(|m| format!("{} {} {}\n", m.container, m.host, m.size))
        .collect()
}

/// The helper process: enters the control groups and the existing namespaces, and creates the first process.
fn start(launch: Launch<'_>, channel: &Channel) -> Result<i32, LaunchFailure> {
    let record = &launch.container.record;
    let linux = &launch.config.linux;
    cgroups::enter(&record.cgroups, &[])?;
    let sources = Sources::open(launch.config, &record.bundle, &record.rootfs)?;
    join(linux)?;
    // The new mount namespace contains a copy of this folder, even if the users of the container cannot reach it.
    let what = format!("enter the root file system {}", record.rootfs.display());
    rustix::process::chdir(&record.rootfs).map_err(at(what))?;
    match sys::clone_into(new_namespaces(linux)).map_err(at("create the namespaces of the container"))? {
        Cloned::Child => launch.run(sources, channel),
        Cloned::Parent(pid, _) => Ok(i32::from(channel.send(&Report::Started { pid }).is_err())),
    }
}

/// Returns the flags for clone(2). The first process itself creates its cgroup namespace.
fn new_namespaces(linux: &Linux) -> u64 {
    let kinds = NamespaceKind::ALL.into_iter();
    let new = kinds.filter(|kind| *kind != NamespaceKind::Cgroup && linux.creates(*kind));
    let flags = new.fold(libc::CLONE_PARENT, |flags, kind| flags | kind.flag());
    u64::from(flags.cast_unsigned())
}

/// Joins the existing namespaces of the configuration.
fn join(linux: &Linux) -> Result<(), String> {
    // All paths are opened first, because the mounts change.
    let mut opened: Vec<(NamespaceKind, &str, OwnedFd)> = Vec::new();
    for kind in NamespaceKind::ALL {
        let Some(namespace) = linux
            .namespace(kind)
            .filter(|namespace| !namespace.path.is_empty())
        else {
            continue;
        };
        let file = fs::File::open(&namespace.path)
            .map_err(|e| format!("cannot open the namespace {}: {e}", namespace.path))?;
        opened.push((kind, &namespace.path, file.into()));
    }
    if rustix::process::geteuid().is_root() {
        // Root loses its rights on the host with the user namespace. Other users first get theirs there.
        opened.sort_by_key(|(kind, ..)| *kind == NamespaceKind::User);
    }
    for (kind, path, file) in opened {
        sys::setns(file.as_fd(), kind.flag()).map_err(|e| {
            format!(
                "cannot join the namespace {path} as one of the type {}: {e}",
                kind.file()
            )
        })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mappings_have_a_line_each() {
        let mapping = |container, host, size| IdMapping {
            container,
            host,
            size,
        };
        assert_eq!(
            map(&[mapping(0, 1000, 1), mapping(1, 100_000, 65536)]),
            "0 1000 1\n1 100000 65536\n"
        );
    }
}
