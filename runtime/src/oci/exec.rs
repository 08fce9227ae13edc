//! Runs another process in a container that exists.

use std::fs;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use super::cgroups::{self, SubGroup};
use super::channel::{Channel, Continue, Report};
use super::console;
use super::create::write_pid;
use super::error::OciError;
use super::launch::{accompany, end, set_oom_score, through_helper};
use super::program::Program;
use super::relay;
use super::run::Outcome;
use super::spec::{self, Capabilities, NamespaceKind, Process};
use super::store::{Container, ProcessId, Status, Store};
use crate::launch::launch_failure::LaunchFailure;
use crate::operations::exec::terminals;
use crate::resources::cgroup::{self, ROOT};
use crate::state::process_handle::open_process;
use crate::sys::{self, Cloned};

/// A process for a container. Values that are not set come from its first process.
#[derive(Debug, Clone, Default)]
pub struct ExecOptions {
    /// File with the whole process in the format of `process` in `config.json`. The settings below do not apply then.
    pub process: Option<PathBuf>,
    /// The program and its arguments.
    pub args: Vec<String>,
    /// Working directory.
    pub cwd: Option<String>,
    /// Variables in addition to those of the first process, as NAME=VALUE.
    pub env: Vec<String>,
    /// User ID and group ID.
    pub user: Option<(u32, Option<u32>)>,
    /// IDs of additional groups.
    pub additional_gids: Vec<u32>,
    /// Additional Linux capabilities.
    pub capabilities: Vec<String>,
    /// Whether the process cannot gain privileges.
    pub no_new_privileges: bool,
    /// Whether the process has a terminal.
    pub terminal: bool,
    /// Socket that receives the terminal.
    pub console_socket: Option<PathBuf>,
    /// Whether the process continues in the background.
    pub detach: bool,
    /// File that receives the PID of the process.
    pub pid_file: Option<PathBuf>,
    /// Number of file descriptors above 2 that the program inherits.
    pub preserve_fds: u32,
    /// Control groups inside those of the container.
    pub groups: Vec<SubGroup>,
    /// Whether the process may start in a paused container, where it waits.
    pub ignore_paused: bool,
}

/// Runs a process in a container.
///
/// # Errors
/// [`OciError`] if the container is not running, or if the program cannot run.
pub fn exec(store: &Store, id: &str, options: &ExecOptions) -> Result<Outcome, OciError> {
    let container = store.find(id)?;
    match container.status() {
        Status::Created | Status::Running => {}
        Status::Paused if options.ignore_paused => {}
        Status::Paused => {
            return Err(
                format!("cannot exec in a paused container: resume {id}, or use --ignore-paused").into(),
            );
        }
        status => {
            return Err(format!("cannot exec in a stopped container: {id} is {}", status.name()).into());
        }
    }
    let init = container
        .init()
        .ok_or_else(|| format!("container not running: {id}"))?;
    let config = container.config()?;
    let process = process(config.process.unwrap_or_default(), options)?;
    let mut program = Program::new(&process, config.linux.seccomp.as_ref())?;
    program.preserve(options.preserve_fds);
    let warnings = program.warnings();
    let (terminal, own_end) = terminal(init, &process, options)?;
    let joined = Joined {
        container: &container,
        groups: &options.groups,
        init,
        has_users: config.linux.namespace(NamespaceKind::User).is_some(),
    };
    let pid = start(&joined, program, own_end)?;
    if let Err(problem) = write_pid(options.pid_file.as_deref(), pid) {
        end(i32::try_from(pid).unwrap_or(0));
        return Err(problem);
    }
    let code = if options.detach {
        0
    } else {
        relay::accompany(pid, terminal)?
    };
    Ok(Outcome { code, warnings })
}

/// Returns the process to run: that of a file, or the first process of the container with changes.
fn process(first: Process, options: &ExecOptions) -> Result<Process, OciError> {
    if let Some(file) = &options.process {
        let text = fs::read(file).map_err(|e| format!("cannot read {}: {e}", file.display()))?;
        return Ok(spec::parse(&text).map_err(|e| format!("cannot read {}: {e}", file.display()))?);
    }
    let mut process = first;
    process.terminal = options.terminal;
    process.args.clone_from(&options.args);
    process.cwd = options.cwd.clone().unwrap_or(process.cwd);
    process.env.extend(options.env.iter().cloned());
    process.no_new_privileges |= options.no_new_privileges;
    if let Some((uid, gid)) = options.user {
        process.user.uid = uid;
        process.user.gid = gid.unwrap_or(process.user.gid);
    }
    process.user.additional_gids.extend(&options.additional_gids);
    if !options.capabilities.is_empty() {
        let sets = process.capabilities.get_or_insert_with(Capabilities::default);
        for set in [&mut sets.bounding, &mut sets.effective, &mut sets.permitted] {
            set.extend(options.capabilities.iter().cloned());
        }
        // Only inheritable capabilities can reach a program of another user.
        let user_has_some = !sets.inheritable.is_empty();
        for set in [&mut sets.inheritable, &mut sets.ambient]
            .into_iter()
            .filter(|_| user_has_some)
        {
            set.extend(options.capabilities.iter().cloned());
        }
    }
    Ok(process)
}

/// Creates the terminal of the process, if it has one. Returns the end of this command, if it stays, and that of the
/// process.
fn terminal(
    init: ProcessId,
    process: &Process,
    options: &ExecOptions,
) -> Result<(Option<OwnedFd>, Option<OwnedFd>), OciError> {
    if !process.terminal {
        return match &options.console_socket {
            Some(_) => Err("--console-socket needs a process with a terminal: add --tty or remove it".into()),
            None => Ok((None, None)),
        };
    }
    let (ours, socket) = match (&options.console_socket, options.detach) {
        (Some(path), _) => (None, console::connect(path)?),
        (None, true) => {
            return Err(
                "cannot allocate a terminal for a process in the background without --console-socket".into(),
            );
        }
        (None, false) => {
            let (ours, theirs) = console::pair()?;
            (Some(ours), theirs)
        }
    };
    let folder =
        terminals(init.pid, init.start).map_err(|e| format!("cannot open /dev/pts of the container: {e}"))?;
    let end = console::hand_over(folder.as_fd(), &socket, process.console_size)?;
    Ok((ours.map(|ours| console::receive(&ours)).transpose()?, Some(end)))
}

/// The container that a process joins.
struct Joined<'a> {
    container: &'a Container,
    init: ProcessId,
    groups: &'a [SubGroup],
    /// Whether the container has a user namespace.
    has_users: bool,
}

/// Starts the process through a helper, as for a new container. Returns its PID when its program runs.
fn start(joined: &Joined<'_>, program: Program, terminal: Option<OwnedFd>) -> Result<u32, LaunchFailure> {
    let rlimits = program.rlimits.clone();
    let oom_score = program.process.oom_score_adj;
    let (ours, pid) = through_helper(move |channel| help(joined, program, terminal.as_ref(), channel))?;
    let running = (|| {
        set_oom_score(pid, oom_score)?;
        accompany(&ours, pid, &rlimits, || Ok(()))?;
        // The connection ends when the program runs.
        match ours.receive() {
            Ok(Report::Failed(failure)) => Err(failure),
            Ok(_) | Err(_) => Ok(()),
        }
    })();
    running
        .map(|()| u32::try_from(pid).unwrap_or(0))
        .inspect_err(|_| end(pid))
}

/// The helper process: joins the container and creates the process there. Returns its exit code.
fn help(
    joined: &Joined<'_>,
    mut program: Program,
    terminal: Option<&OwnedFd>,
    channel: &Channel,
) -> Result<i32, LaunchFailure> {
    let groups = &joined.container.record.cgroups;
    match cgroups::enter(groups, joined.groups) {
        // The container has moved its processes to a group inside, because a group with limits for others holds none.
        Err(_) if groups.v2 && joined.groups.is_empty() => enter_that_of(joined.init)?,
        entered => entered?,
    }
    let init = open_process(joined.init.pid, joined.init.start)
        .ok_or_else(|| "the container has just ended".to_owned())?;
    sys::setns(init.as_fd(), other_namespaces(joined.init.pid))
        .map_err(|e| format!("cannot join the namespaces of the container: {e}"))?;
    let parent = u64::from(libc::CLONE_PARENT.cast_unsigned());
    match sys::clone_into(parent).map_err(|e| format!("cannot create the process: {e}"))? {
        Cloned::Parent(pid, _) => Ok(i32::from(channel.send(&Report::Started { pid }).is_err())),
        Cloned::Child => {
            let gone = |e: std::io::Error| format!("the command has ended: {e}");
            channel.receive::<Continue>().map_err(gone)?;
            if joined.has_users {
                sys::set_ids(0, 0, &[])
                    .map_err(|e| format!("cannot become root of the user namespace: {e}"))?;
            }
            let _ = rustix::process::setsid();
            terminal.map_or(Ok(()), console::take_on)?;
            let ready = program.take_on(channel)?;
            channel.send(&Report::Ready).map_err(gone)?;
            channel.receive::<Continue>().map_err(gone)?;
            program.confine()?;
            Err(program.run(&ready))
        }
    }
}

/// Moves this process into the control group of another one (cgroup v2).
fn enter_that_of(other: ProcessId) -> Result<(), String> {
    let text = fs::read_to_string(format!("/proc/{}/cgroup", other.pid)).unwrap_or_default();
    let path = text
        .lines()
        .find_map(|line| line.strip_prefix("0::/"))
        .unwrap_or_default();
    cgroup::enter_by(&Path::new(ROOT).join(path).join("cgroup.procs"))
}

/// Returns the kinds of namespaces that differ from those of this process. A process cannot join its own user namespace.
fn other_namespaces(pid: u32) -> i32 {
    let link = |owner: &str, kind: NamespaceKind| {
        fs::read_link(Path::new("/proc").join(owner).join("ns").join(kind.file())).ok()
    };
    let differs = |kind: &NamespaceKind| link(&pid.to_string(), *kind) != link("self", *kind);
    NamespaceKind::ALL
        .into_iter()
        .filter(differs)
        .fold(0, |flags, kind| flags | kind.flag())
}
