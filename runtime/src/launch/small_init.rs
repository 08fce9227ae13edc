//! The small init process of a container (`--init`). It is the first process: it starts the program, forwards signals to
//! the program, and removes ended processes.
//!
//! The process is this binary again, with the user, the capabilities and the system call filter of the program. So programs
//! of the same user can access it, as in Docker: some write to `/proc/1/fd/1`, for example. It contains no memory and no
//! open files of the shim.

use std::ffi::{CString, OsString};
use std::io;
use std::os::fd::BorrowedFd;
use std::os::unix::process::CommandExt;
use std::process::Command;

use crate::launch::launch_failure::LaunchFailure;
use crate::sys;

/// The first arguments of the process, as in Docker. `ps` shows them in the container.
const COMMAND: [&str; 2] = ["/sbin/docker-init", "--"];

/// Replaces this process with an init process that starts the program `argv`. Returns only after an error.
///
/// The init process reports errors of the program to the pipe `report`. The caller must have blocked all signals, so that
/// signals that arrive in the meantime reach the program.
pub(crate) fn become_init(report: BorrowedFd<'_>, argv: &[CString], env: &[CString]) -> LaunchFailure {
    let words = COMMAND.iter().filter_map(|word| CString::new(*word).ok());
    let words: Vec<CString> = words.chain(argv.iter().cloned()).collect();
    let error = match sys::pass_on(report) {
        // The shim runs from a read-only view of the binary, so the container cannot change the file.
        Ok(()) => sys::exec(c"/proc/self/exe", &words, env),
        Err(error) => error,
    };
    let hint = ": all users must be able to read and execute the rswarm binary of this host (chmod 755)";
    LaunchFailure::of_program("the init process", &error, hint)
}

/// Returns the program that this process must start, if this process is an init process.
pub(crate) fn program() -> Option<Vec<OsString>> {
    let mut args = std::env::args_os();
    let is_init = COMMAND
        .iter()
        .all(|word| args.next().is_some_and(|arg| arg == *word));
    is_init.then(|| args.collect())
}

/// Runs the init process, and returns the exit code of the program.
pub(crate) fn main(program: &[OsString]) -> i32 {
    let report = sys::passed_on();
    let _ = rustix::thread::set_name(c"docker-init");
    match sys::fork() {
        Ok(Some(child)) => {
            // The pipe closes when the program starts, so this copy must be closed as well.
            drop(report);
            reap_for(child)
        }
        Ok(None) => {
            start(program).send(report);
            125
        }
        Err(e) => {
            let problem = format!("cannot create the child of the init process: {e}");
            LaunchFailure::from(problem).send(report);
            125
        }
    }
}

/// Replaces this process with the program. Returns only after an error.
fn start(program: &[OsString]) -> LaunchFailure {
    let Some((name, args)) = program.split_first() else {
        return "the init process got no program".to_owned().into();
    };
    // In its own process group, the program gets the signals of a terminal (Ctrl-C) once, and not a second time from the
    // init process.
    let _ = rustix::process::setpgid(None, None);
    if rustix::termios::isatty(rustix::stdio::stdin()) {
        let _ = rustix::termios::tcsetpgrp(rustix::stdio::stdin(), rustix::process::getpid());
    }
    sys::reset_signals();
    let error: io::Error = Command::new(name).args(args).exec();
    LaunchFailure::of_program(&name.to_string_lossy(), &error, "")
}

/// Forwards signals to the program and removes ended processes, until the program ends. Returns its exit code.
fn reap_for(program: i32) -> i32 {
    loop {
        match sys::next_signal() {
            libc::SIGCHLD => loop {
                match sys::wait(-1, false) {
                    Ok(Some((pid, status))) if pid == program => return sys::decode(status).0,
                    Ok(Some(_)) => {}
                    Ok(None) => break,
                    Err(_) => return 255,
                }
            },
            // A terminal sends these signals to background processes. Here this is only the init process.
            libc::SIGTTIN | libc::SIGTTOU => {}
            signal => {
                let _ = sys::kill(program, signal);
            }
        }
    }
}
