//! The shim is the parent process of one container. It starts the first process, writes its output to the log, waits
//! for its end and stores the exit status. It stops a container whose lease has ended.
//!
//! Each container has its own shim with one thread. So no container, exit code or log line is lost when the daemon that
//! started it dies.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;

use crate::filesystem::system_mounts::GivenMounts;
use crate::filesystem::terminal::{self, Terminal};
use crate::launch::clients::Clients;
use crate::launch::init;
use crate::launch::launch_failure::LaunchFailure;
use crate::launch::namespaces::{self, Namespaces};
use crate::launch::pump::{Child, pump};
use crate::logs::{LogStream, LogWriter};
use crate::plan::LaunchPlan;
use crate::resources::cgroup;
use crate::state::lease::LeaseWatch;
use crate::state::private_env;
use crate::state::state_dir::{self, EXIT, ExitStatus, RUNNING, RunningProcesses};
use crate::sys::{self, Cloned};

/// Maximum size in bytes of the launch plan that the shim reads. The managers admit 32 MiB of secrets and configs,
/// and each of their bytes takes up to four in JSON.
const PLAN_MAX: u64 = 160 << 20;
/// Size in bytes that most launch plans do not exceed.
const PLAN_USUAL: usize = 16 << 10;

/// The first argument of a shim, by which other processes recognize it. The second one is the ID of the container.
pub(crate) const ARGUMENT: &str = "__shim";

/// Runs the shim process of a container. It reads the launch plan from `caller`, and answers there. Returns the exit code of
/// the shim.
pub(crate) fn main(caller: UnixStream, empty_mounts: Option<OwnedFd>) -> i32 {
    let mut text = Vec::with_capacity(PLAN_USUAL);
    if (&caller).take(PLAN_MAX).read_to_end(&mut text).is_err() {
        return 1;
    }
    let plan: LaunchPlan = match serde_json::from_slice(&text) {
        Ok(plan) => plan,
        Err(e) => return fail(&caller, &format!("cannot read the launch plan: {e}").into()),
    };
    drop(text);
    match launch(&plan, empty_mounts) {
        Ok(child) => watch(plan, child, caller),
        Err(problem) => {
            cgroup::remove(&plan.cgroups);
            fail(&caller, &problem)
        }
    }
}

/// Tells the runtime why the container was not started.
fn fail(caller: &UnixStream, problem: &LaunchFailure) -> i32 {
    answer(caller, Err(problem));
    1
}

/// Sends the result of the start to the runtime, as one line: the PIDs of the container, or the error.
pub(crate) fn answer(mut caller: &UnixStream, started: Result<&RunningProcesses, &LaunchFailure>) {
    if let Ok(text) = serde_json::to_string(&started) {
        let _ = caller.write_all((text + "\n").as_bytes());
    }
}

fn launch(plan: &LaunchPlan, empty_mounts: Option<OwnedFd>) -> Result<Child, LaunchFailure> {
    let step = |what: &'static str| move |e: rustix::io::Errno| format!("cannot {what}: {e}");
    // In a separate session, signals to the terminal or process group of the daemon do not reach the shim.
    let _ = rustix::process::setsid();
    cgroup::make(&plan.cgroups)?;
    let Namespaces {
        new,
        shared_memory,
        users,
    } = namespaces::join(plan, empty_mounts.is_none())?;
    let (report_in, report_out) =
        rustix::pipe::pipe_with(rustix::pipe::PipeFlags::CLOEXEC).map_err(step("create a pipe"))?;
    let stdio = Stdio::make(plan)?;
    let mut filter = init::filter_for(&plan.process);
    match sys::clone_into(new).map_err(|e| format!("cannot create the namespaces of the container: {e}"))? {
        Cloned::Child => {
            drop(report_in);
            let (problem, pipe) = match stdio.take_on() {
                Ok(terminals) => {
                    let given = GivenMounts {
                        terminals,
                        shared_memory,
                        empty_mounts,
                    };
                    init::run(
                        plan,
                        given,
                        users.as_ref().map(AsFd::as_fd),
                        report_out,
                        &mut filter,
                    )
                }
                Err(e) => (
                    format!("cannot connect standard input and output of the container: {e}").into(),
                    report_out,
                ),
            };
            problem.send(pipe);
            std::process::exit(125);
        }
        Cloned::Parent(pid, pidfd) => {
            drop(report_out);
            if let Some(problem) = LaunchFailure::receive(report_in) {
                let _ = sys::wait(pid, true);
                return Err(problem);
            }
            let Stdio { ours, input, .. } = stdio;
            Ok(Child {
                pid,
                pidfd,
                outputs: ours,
                input,
            })
        }
    }
}

/// Both ends of standard input and output of the container: those of the shim (`ours`) and those of the container
/// (`theirs`).
struct Stdio {
    ours: Vec<(OwnedFd, LogStream)>,
    theirs: [OwnedFd; 3],
    /// The file system with the terminal of the container. The container sees it at /dev/pts.
    terminals: Option<OwnedFd>,
    /// The shim's end of standard input, if it is a pipe.
    input: Option<OwnedFd>,
}

/// Initial rows and columns of a terminal, until a client sends the size of its own terminal.
const SIZE: (u16, u16) = (24, 80);

impl Stdio {
    fn make(plan: &LaunchPlan) -> Result<Self, String> {
        let step = |e: rustix::io::Errno| format!("cannot create standard input and output: {e}");
        if plan.tty {
            let terminals = terminal::new_file_system(plan.rootfs.shift)?;
            let (ours, theirs) = terminal::open_pair(terminals.as_fd()).map_err(step)?;
            let copy = |fd: &OwnedFd| rustix::io::fcntl_dupfd_cloexec(fd, 3).map_err(step);
            Terminal::new(copy(&ours)?).resize(SIZE.0, SIZE.1);
            let (second, third) = (copy(&theirs)?, copy(&theirs)?);
            return Ok(Self {
                ours: vec![(ours, LogStream::Stdout)],
                theirs: [theirs, second, third],
                terminals: Some(terminals),
                input: None,
            });
        }
        let pipe = || rustix::pipe::pipe_with(rustix::pipe::PipeFlags::CLOEXEC).map_err(step);
        let ((out_in, out), (err_in, err)) = (pipe()?, pipe()?);
        let (stdin, input) = if plan.stdin {
            let (stdin, input) = pipe()?;
            (stdin, Some(input))
        } else {
            let null = File::open("/dev/null").map_err(|e| format!("cannot open /dev/null: {e}"))?;
            (null.into(), None)
        };
        Ok(Self {
            ours: vec![(out_in, LogStream::Stdout), (err_in, LogStream::Stderr)],
            theirs: [stdin, out, err],
            terminals: None,
            input,
        })
    }

    /// Called in the new process of the container: connects standard input and output to the container's ends. Returns
    /// the file system with the terminal, if there is one.
    fn take_on(self) -> io::Result<Option<OwnedFd>> {
        drop((self.ours, self.input));
        rustix::stdio::dup2_stdin(&self.theirs[0])?;
        rustix::stdio::dup2_stdout(&self.theirs[1])?;
        rustix::stdio::dup2_stderr(&self.theirs[2])?;
        let _ = rustix::process::setsid();
        if self.terminals.is_some() {
            rustix::process::ioctl_tiocsctty(rustix::stdio::stdin())?;
        }
        Ok(self.terminals)
    }
}

fn watch(plan: LaunchPlan, mut child: Child, caller: UnixStream) -> i32 {
    // If the records in this folder are damaged, the runtime finds the shim by this descriptor.
    let _folder = File::open(&plan.dir);
    let me = std::process::id();
    let pid = u32::try_from(child.pid).unwrap_or(0);
    let mut clients = match clients(&plan, &mut child) {
        Ok(clients) => clients,
        Err(e) => {
            return abandon(
                &plan,
                &child,
                &caller,
                format!("cannot prepare the container for clients: {e}"),
            );
        }
    };
    let kept = plan
        .process
        .has_private_env
        .then(|| private_env::keep(&plan.process.env));
    if let Some(Err(e)) = &kept {
        return abandon(
            &plan,
            &child,
            &caller,
            format!("cannot keep the variables in memory: {e}"),
        );
    }
    // The log must exist before the start is reported, so that a reader can open it at once.
    let mut writer = LogWriter::open(&plan.dir, plan.log);
    let lease = LeaseWatch::begin(&plan.dir);
    let running = RunningProcesses {
        boot: state_dir::boot_id(),
        pid,
        pid_start: state_dir::start_time(pid).unwrap_or(0),
        shim: me,
        shim_start: state_dir::start_time(me).unwrap_or(0),
        started_ms: state_dir::now_ms(),
        client: None,
        door: Some(clients.door()),
    };
    if let Err(e) = state_dir::write(&plan.dir, RUNNING, &running, false) {
        // A container without a record could never be found again, so it must not run.
        let dir = plan.dir.display();
        return abandon(
            &plan,
            &child,
            &caller,
            format!("cannot write the process IDs of the container to {dir}: {e}"),
        );
    }
    answer(&caller, Ok(&running));
    drop(caller);
    let LaunchPlan {
        dir, cgroups, rootfs, ..
    } = plan;
    // It has the bytes of all secrets and configs.
    drop(rootfs);
    sys::trim_allocator();
    let status = pump(&child, &cgroups, &mut writer, &mut clients, lease);
    let (code, signal) = sys::decode(status);
    let memory_kills = cgroup::oom_kills(&cgroups);
    let exit = ExitStatus {
        code: Some(code),
        signal,
        oom_killed: memory_kills > 0,
        memory_kills,
        finished_ms: state_dir::now_ms(),
    };
    let written = state_dir::write(&dir, EXIT, &exit, true);
    cgroup::remove(&cgroups);
    i32::from(written.is_err())
}

/// Prepares the shim for clients that attach to the container.
fn clients(plan: &LaunchPlan, child: &mut Child) -> rustix::io::Result<Clients> {
    let terminal = child.outputs.first().map(|(fd, _)| fd).filter(|_| plan.tty);
    let input = match terminal {
        Some(terminal) => Some(rustix::io::fcntl_dupfd_cloexec(terminal, 3)?),
        None => child.input.take(),
    };
    Clients::new(input, plan.tty, plan.stdin_once, plan.attached)
}

/// Ends a container that has just started, because it cannot be watched.
fn abandon(plan: &LaunchPlan, child: &Child, caller: &UnixStream, problem: String) -> i32 {
    let _ = sys::pidfd_signal(child.pidfd.as_fd(), libc::SIGKILL);
    let _ = sys::wait(child.pid, true);
    cgroup::remove(&plan.cgroups);
    fail(caller, &problem.into())
}
