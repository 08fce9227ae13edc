//! The first process of a container, from its creation in new namespaces to the start of its program.

use std::os::fd::{AsFd, OwnedFd};

use rustix::event::{PollFd, PollFlags, poll};

use super::channel::{Channel, Continue, Report};
use super::console;
use super::program::{Program, ReadyProgram};
use super::root::{Root, Sources};
use super::spec::{Config, NamespaceKind};
use super::store::{Container, Status};
use crate::hooks;
use crate::launch::init::prepare_namespaces;
use crate::launch::launch_failure::LaunchFailure;
use crate::sys;

/// Everything that the first process needs. It inherits this from the process that creates the container.
pub(super) struct Launch<'a> {
    pub(super) config: &'a Config,
    pub(super) container: &'a Container,
    pub(super) program: Program,
    /// Takes the connection that starts the program.
    pub(super) start: OwnedFd,
    /// Takes the other end of the terminal. `None`: the process has no terminal.
    pub(super) console: Option<OwnedFd>,
    pub(super) no_pivot: bool,
}

impl Launch<'_> {
    /// Prepares the container, waits for its start, and runs the program. Returns only after an error.
    pub(super) fn run(mut self, sources: Sources, channel: &Channel) -> Result<i32, LaunchFailure> {
        let ready = self.prepare(sources, channel)?;
        let Some(caller) = wait_for_start(&self.start) else {
            return Ok(1);
        };
        let failure = match self.finish() {
            Ok(()) => self.program.run(&ready),
            Err(problem) => problem.into(),
        };
        let code = i32::from(failure.code);
        failure.send(caller);
        Ok(code)
    }

    /// Does what remains between the start and the program. The hooks are programs of the container, so they have no more
    /// rights than the program itself.
    fn finish(&mut self) -> Result<(), String> {
        self.program.confine()?;
        let state = self
            .container
            .state_for_hooks(Status::Created, std::process::id());
        hooks::run(&self.config.hooks.start_container, "startContainer", &state)
    }

    fn prepare(&mut self, sources: Sources, channel: &Channel) -> Result<ReadyProgram, LaunchFailure> {
        let gone = |e: std::io::Error| format!("the process that creates the container has ended: {e}");
        channel.receive::<Continue>().map_err(gone)?;
        self.take_on_namespaces()?;
        let root = Root::build(self.config, sources, &self.container.record.cgroups)?;
        if let Some(socket) = self.console.take() {
            console::create(root.folder(), &socket, self.program.process.console_size)?;
        }
        channel.send(&Report::Mounted).map_err(gone)?;
        channel.receive::<Continue>().map_err(gone)?;
        let state = self
            .container
            .state_for_hooks(Status::Creating, std::process::id());
        hooks::run(&self.config.hooks.create_container, "createContainer", &state)?;
        root.enter(self.no_pivot)?;
        root.seal()?;
        let ready = self.program.take_on(channel)?;
        channel.send(&Report::Ready).map_err(gone)?;
        channel.receive::<Continue>().map_err(gone)?;
        Ok(ready)
    }

    fn take_on_namespaces(&self) -> Result<(), String> {
        let linux = &self.config.linux;
        let _ = rustix::process::setsid();
        // That of the caller must not apply to folders that are created in the container.
        sys::umask(0o022);
        if linux.namespace(NamespaceKind::User).is_some() {
            sys::set_ids(0, 0, &[]).map_err(|e| {
                format!("cannot become root of the user namespace: {e}: map the container's user and group 0")
            })?;
        }
        prepare_namespaces(
            linux.creates(NamespaceKind::Cgroup),
            linux.creates(NamespaceKind::Network),
            Some(self.config.hostname.as_str()).filter(|name| !name.is_empty()),
            &self.config.domainname,
        )?;
        if let Some(personality) = &linux.personality {
            super::personality::set(personality)?;
        }
        Ok(())
    }
}

/// Waits until somebody starts the container. Returns `None` if a signal ends it before.
///
/// The kernel delivers no signal to the first process of a namespace that would end it by default, so this process takes
/// them itself.
fn wait_for_start(start: &OwnedFd) -> Option<OwnedFd> {
    sys::block_signals().ok()?;
    let signals = sys::oci::signal_descriptor().ok()?;
    let mut both = [
        PollFd::new(start, PollFlags::IN),
        PollFd::from_borrowed_fd(signals.as_fd(), PollFlags::IN),
    ];
    loop {
        match poll(&mut both, None) {
            Err(rustix::io::Errno::INTR) => {}
            Err(_) => return None,
            Ok(_) if both[1].revents().is_empty() => {
                return rustix::net::accept_with(start, rustix::net::SocketFlags::CLOEXEC).ok();
            }
            // By default, these signals end no process.
            Ok(_)
                if matches!(
                    sys::next_signal(),
                    libc::SIGCHLD | libc::SIGCONT | libc::SIGWINCH | libc::SIGURG
                ) => {}
            Ok(_) => return None,
        }
    }
}
