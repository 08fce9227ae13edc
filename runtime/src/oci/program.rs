//! Turns the first process of a container, or that of `exec`, into its program: user, privileges, limits and filter.

use std::ffi::CString;
use std::fs;
use std::io;

use rustix::fs::{Access, AtFlags, CWD};

use super::capability_sets::CapabilitySets;
use super::channel::{Channel, Continue, Report};
use super::io_priority;
use super::spec::Process;
use crate::filesystem::mounts::at;
use crate::filesystem::rootfs::{c_string, c_strings};
use crate::launch::init::{PATH, own_stdio};
use crate::launch::launch_failure::{LaunchFailure, NOT_FOUND, NOT_RUN};
use crate::plan::{RlimitPlan, rlimit_number};
use crate::privileges::capabilities;
use crate::privileges::seccomp::{Filter, Target, translate};
use crate::privileges::user::UserSpec;
use crate::sys;

/// Umask of a process whose configuration has none.
const UMASK: u32 = 0o022;
/// Number of the capability that may load a filter for system calls (`CAP_SYS_ADMIN`).
const SYS_ADMIN: u64 = 1 << 21;

/// Everything that a process needs to become its program. It is prepared outside of the container.
pub(super) struct Program {
    pub(super) process: Process,
    capabilities: CapabilitySets,
    filter: Option<Filter>,
    /// Limits that the caller sets from outside, because the process may lack the right to raise them.
    pub(super) rlimits: Vec<RlimitPlan>,
    io_priority: Option<u32>,
    /// Name of its new session keyring. `None`: it keeps that of the caller.
    pub(super) keyring: Option<CString>,
    /// Number of file descriptors above 2 that the program inherits.
    preserved: u32,
}

impl Program {
    /// Checks the settings of a process. `seccomp` is the filter of the container.
    ///
    /// # Errors
    /// A sentence that names the invalid setting.
    pub(super) fn new(process: &Process, seccomp: Option<&serde_json::Value>) -> Result<Self, String> {
        check(process)?;
        let capabilities = CapabilitySets::new(process.capabilities.as_ref());
        let filter = seccomp.map(|profile| {
            let target = Target {
                capabilities: &[],
                kernel: (0, 0),
            };
            translate(&profile.to_string(), target)
        });
        Ok(Self {
            capabilities,
            filter: filter.transpose()?,
            rlimits: rlimits(process)?,
            io_priority: process.io_priority.as_ref().map(io_priority::parse).transpose()?,
            keyring: None,
            preserved: 0,
            process: process.clone(),
        })
    }

    /// Lets the program inherit some file descriptors above 2. Those that systemd passes on with `LISTEN_FDS` come first.
    pub(super) fn preserve(&mut self, number: u32) {
        let listening = std::env::var("LISTEN_FDS")
            .ok()
            .and_then(|text| text.parse::<u32>().ok())
            .unwrap_or(0);
        if listening > 0 {
            self.process.env.push(format!("LISTEN_FDS={listening}"));
            self.process.env.push("LISTEN_PID=1".into());
        }
        self.preserved = number.saturating_add(listening);
    }

    /// Sentences about capabilities that the kernel does not know. The process starts without them.
    pub(super) fn warnings(&self) -> Vec<String> {
        let unknown = self.capabilities.unknown.iter();
        unknown
            .map(|name| format!("the capability {name} does not exist"))
            .collect()
    }

    /// Takes on the identity of the program, and finds its file. Afterwards, [`Self::run`] can start it at any time.
    /// `caller` sets the resource limits.
    ///
    /// # Errors
    /// [`LaunchFailure`] with the setting that the kernel refused, or with the missing program.
    pub(super) fn take_on(&mut self, caller: &Channel) -> Result<ReadyProgram, LaunchFailure> {
        if !self.rlimits.is_empty() {
            let asked = caller
                .send(&Report::Limited)
                .and_then(|()| caller.receive::<Continue>());
            asked.map_err(at("get the resource limits"))?;
        }
        if let Some(name) = &self.keyring {
            match sys::oci::join_keyring(name) {
                // The kernel was built without keyrings.
                Err(e) if e.raw_os_error() == Some(libc::ENOSYS) => {}
                other => other.map_err(at(
                    "create the session keyring (use --no-new-keyring to do without)",
                ))?,
            }
        }
        if let Some(priority) = self.io_priority {
            sys::oci::set_io_priority(priority).map_err(at("set process.ioPriority"))?;
        }
        let home = home(self.process.user.uid);
        capabilities::limit(self.capabilities.bounding).map_err(at("limit the capabilities"))?;
        own_stdio(self.process.user.uid);
        // The folder may be open to root alone, or to the user alone, so both try.
        let entered = rustix::process::chdir(&*self.process.cwd);
        self.become_user().map_err(at("set the user"))?;
        let cwd = &self.process.cwd;
        if entered.is_err() {
            rustix::process::chdir(&**cwd)
                .map_err(|e| format!("cannot enter the working directory process.cwd {cwd}: {e}"))?;
        }
        // A folder outside of the root could come from a descriptor that the caller left open.
        let here = rustix::process::getcwd(Vec::new())
            .map_err(|e| format!("cannot find the working directory {cwd}: {e}"))?;
        if !here.as_bytes().starts_with(b"/") {
            return Err(format!("the working directory {cwd} is outside of the container").into());
        }
        let mut env = self.process.env.clone();
        if !env.iter().any(|entry| entry.starts_with("HOME=")) {
            env.push(format!("HOME={home}"));
        }
        let path = locate(&self.process, &env)?;

        Ok(ReadyProgram {
            path: c_string(&path)?,
            argv: c_strings(&self.process.args)?,
            env: c_strings(&env)?,
        })
    }

    fn become_user(&self) -> io::Result<()> {
        let user = &self.process.user;
        // The process keeps its capabilities until the filter is loaded.
        sys::prctl(libc::PR_SET_KEEPCAPS, 1)?;
        let parent_dies = sys::parent_death_signal();
        sys::set_ids(user.uid, user.gid, &user.additional_gids)?;
        if let Ok(signal @ 1..) = u64::try_from(parent_dies) {
            sys::prctl(libc::PR_SET_PDEATHSIG, signal)?;
        }
        sys::umask(user.umask.unwrap_or(UMASK));
        // Files are checked with the rights of the program from here on.
        self.capabilities.make_effective()
    }

    /// Runs the program. Returns only after an error.
    pub(super) fn run(&self, ready: &ReadyProgram) -> LaunchFailure {
        let problem = sys::exec(&ready.path, &ready.argv, &ready.env);
        LaunchFailure::of_program(&self.process.args[0], &problem, "")
    }

    /// Drops all privileges that the program does not have, and loads its filter.
    ///
    /// # Errors
    /// A sentence with the answer of the kernel.
    pub(super) fn confine(&mut self) -> Result<(), String> {
        self.last_steps()
            .map_err(|e| format!("cannot drop the privileges of the process: {e}"))
    }

    fn last_steps(&mut self) -> io::Result<()> {
        let profile = &self.process.apparmor_profile;
        if !profile.is_empty() {
            fs::write("/proc/self/attr/exec", format!("exec {profile}"))?;
        }
        sys::close_on_exec_from(3 + self.preserved)?;
        sys::reset_signals();
        if self.process.no_new_privileges {
            sys::prctl(libc::PR_SET_NO_NEW_PRIVS, 1)?;
        }
        let held = capabilities::held();
        // The filter comes as late as possible, because it also applies to the calls below.
        if let Some(Filter { flags, program }) = &mut self.filter {
            if !self.process.no_new_privileges {
                self.capabilities.make_effective_with(SYS_ADMIN)?;
            }
            sys::load_filter(program, *flags)?;
        }
        self.capabilities.apply(held)
    }
}

/// A program that was found in the container, with everything that execve(2) needs.
pub(super) struct ReadyProgram {
    path: CString,
    argv: Vec<CString>,
    env: Vec<CString>,
}

/// Checks settings that need no translation.
fn check(process: &Process) -> Result<(), String> {
    if process.args.first().is_none_or(String::is_empty) {
        return Err("process.args is empty: give the program and its arguments".into());
    }
    if !process.cwd.starts_with('/') {
        return Err(format!(
            "process.cwd is \"{}\": give an absolute path",
            process.cwd
        ));
    }
    if !process.selinux_label.is_empty() {
        return Err("process.selinuxLabel is not supported: remove it".into());
    }
    if !process.apparmor_profile.is_empty() && !fs::exists("/sys/kernel/security/apparmor").unwrap_or(false) {
        return Err(format!(
            "process.apparmorProfile is {}, but this kernel has no AppArmor: remove it",
            process.apparmor_profile
        ));
    }
    for (is_set, name) in [
        (process.scheduler.is_some(), "scheduler"),
        (process.exec_cpu_affinity.is_some(), "execCPUAffinity"),
    ] {
        if is_set {
            return Err(format!("process.{name} is not supported: remove it"));
        }
    }
    Ok(())
}

fn rlimits(process: &Process) -> Result<Vec<RlimitPlan>, String> {
    let mut found: Vec<RlimitPlan> = Vec::new();
    for limit in &process.rlimits {
        let name = &limit.kind;
        let number = name
            .strip_prefix("RLIMIT_")
            .filter(|n| !n.contains(char::is_lowercase));
        let resource = number.and_then(|name| rlimit_number(&name.to_lowercase()));
        let resource = resource.ok_or_else(|| {
            format!("process.rlimits has the type {name}, which does not exist: see getrlimit(2)")
        })?;
        if found.iter().any(|other| other.resource == resource) {
            return Err(format!("process.rlimits has {name} twice: remove one of them"));
        }
        if limit.soft > limit.hard {
            return Err(format!(
                "process.rlimits has a soft limit for {name} that is larger than the hard limit"
            ));
        }
        found.push(RlimitPlan {
            resource,
            soft: limit.soft,
            hard: limit.hard,
        });
    }
    Ok(found)
}

/// Returns the home folder of a user of the container.
fn home(uid: u32) -> String {
    let passwd = fs::read_to_string("/etc/passwd").unwrap_or_default();
    let found = UserSpec::parse(&uid.to_string()).and_then(|user| user.resolve(&passwd, ""));
    found.map_or_else(|_| "/".to_owned(), |user| user.home)
}

/// Returns the path of the program. A name without `/` is searched in the folders of PATH. The sentences of the errors
/// contain what podman and Docker look for.
fn locate(process: &Process, env: &[String]) -> Result<String, LaunchFailure> {
    let name = &process.args[0];
    let can_run = |path: &str| -> rustix::io::Result<()> {
        if fs::metadata(path).is_ok_and(|meta| meta.is_dir()) {
            return Err(rustix::io::Errno::ISDIR);
        }
        rustix::fs::accessat(CWD, path, Access::EXEC_OK, AtFlags::empty())
    };
    if name.contains('/') {
        return match can_run(name) {
            Ok(()) => Ok(name.clone()),
            Err(e) => Err(LaunchFailure::of_program(name, &e.into(), "")),
        };
    }
    let path = env
        .iter()
        .rev()
        .find_map(|entry| entry.strip_prefix("PATH="))
        .unwrap_or(PATH);
    let mut problem = LaunchFailure {
        code: NOT_FOUND,
        text: format!("cannot run \"{name}\": executable file not found in $PATH ({path})"),
    };
    for folder in path.split(':') {
        let full = format!("{}/{name}", if folder.is_empty() { "." } else { folder });
        match can_run(&full) {
            Ok(()) => return Ok(full),
            Err(rustix::io::Errno::ACCESS) => {
                problem = LaunchFailure {
                    code: NOT_RUN,
                    text: format!("cannot run {full}: permission denied"),
                };
            }
            Err(_) => {}
        }
    }
    Err(problem)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_process_is_refused_by_the_name_of_its_setting() {
        let rows = [
            (r#"{"cwd": "/"}"#, "process.args is empty"),
            (r#"{"args": ["sh"], "cwd": "tmp"}"#, "process.cwd is \"tmp\""),
            (
                r#"{"args": ["sh"], "cwd": "/", "rlimits": [{"type": "RLIMIT_MOON"}]}"#,
                "RLIMIT_MOON",
            ),
            (
                r#"{"args": ["sh"], "cwd": "/", "rlimits": [{"type": "nofile"}]}"#,
                "nofile",
            ),
            (
                r#"{"args": ["sh"], "cwd": "/", "rlimits": [{"type": "RLIMIT_CPU"}, {"type": "RLIMIT_CPU"}]}"#,
                "twice",
            ),
            (
                r#"{"args": ["sh"], "cwd": "/", "rlimits": [{"type": "RLIMIT_CPU", "soft": 2, "hard": 1}]}"#,
                "soft limit",
            ),
            (
                r#"{"args": ["sh"], "cwd": "/", "selinuxLabel": "a"}"#,
                "selinuxLabel",
            ),
            (
                r#"{"args": ["sh"], "cwd": "/", "scheduler": {}}"#,
                "process.scheduler",
            ),
        ];
        for (text, part) in rows {
            let process: Process = super::super::spec::parse(text.as_bytes()).unwrap();
            let problem = Program::new(&process, None).err().unwrap_or_default();
            assert!(problem.contains(part), "{text}: {problem}");
        }
    }
}
