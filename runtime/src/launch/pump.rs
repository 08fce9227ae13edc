//! Copies the output of a container to its log and its clients, until the container has ended.

use std::os::fd::{AsFd, OwnedFd};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;

use crate::launch::clients::{Clients, ready_events, timespec};
use crate::logs::{LogStream, LogWriter};
use crate::resources::cgroup;
use crate::resources::limits::CgroupPlan;
use crate::state::lease::LeaseWatch;
use crate::sys;

/// Time without output after which the shim ends, if the container has ended but another process keeps its output open.
const SILENCE: Duration = Duration::from_millis(200);
/// Size in bytes of the pieces of output.
const PIECE: usize = 32 << 10;

/// The first process of a started container.
pub(crate) struct Child {
    pub(crate) pid: i32,
    pub(crate) pidfd: OwnedFd,
    pub(crate) outputs: Vec<(OwnedFd, LogStream)>,
    /// The shim's end of the pipe for standard input. `None` if the container has no open standard input.
    pub(crate) input: Option<OwnedFd>,
}

/// Passes output of the container on until the container has ended and all output is read. Returns the raw wait status
/// of the first process.
pub(crate) fn pump(
    child: &Child,
    cgroups: &CgroupPlan,
    log: &mut LogWriter,
    clients: &mut Clients,
    mut lease: Option<LeaseWatch>,
) -> i32 {
    let mut buffer = vec![0u8; PIECE];
    let mut open: Vec<&(OwnedFd, LogStream)> = child.outputs.iter().collect();
    let mut ended: Option<i32> = None;
    let mut heard = Instant::now();
    while ended.is_none() || !open.is_empty() {
        let limit = match ended {
            Some(_) => Some(SILENCE.saturating_sub(heard.elapsed())),
            None => {
                let next_look = lease.as_mut().map(|lease| lease.enforce(child.pidfd.as_fd()));
                clients.patience().into_iter().chain(next_look).min()
            }
        };
        // A client that does not read stops the program, but not the log of a program that has ended.
        let read = if clients.are_full() && ended.is_none() {
            0
        } else {
            open.len()
        };
        let (mut polled, mut events) = (Vec::with_capacity(read + 2), Vec::new());
        polled.extend(open[..read].iter().map(|(fd, _)| PollFd::new(fd, PollFlags::IN)));
        if ended.is_none() {
            polled.push(PollFd::from_borrowed_fd(child.pidfd.as_fd(), PollFlags::IN));
        }
        let own = polled.len();
        clients.poll(&mut polled, &mut events);
        match poll(&mut polled, timespec(limit).as_ref()) {
            Err(Errno::INTR) => continue,
            Err(_) => break,
            Ok(_) => {}
        }
        let ready: Vec<bool> = polled[..own].iter().map(|p| !p.revents().is_empty()).collect();
        let found = ready_events(&polled[own..], &events);
        clients.handle(&found);
        let mut closed = Vec::new();
        for at in (0..read).filter(|at| ready[*at]) {
            let (fd, stream) = open[at];
            match rustix::io::read(fd, &mut buffer[..]) {
                Ok(n) if n > 0 => {
                    heard = Instant::now();
                    log.write(*stream, &buffer[..n]);
                    clients.write(*stream, &buffer[..n]);
                }
                Err(Errno::INTR | Errno::AGAIN) => {}
                Ok(_) | Err(_) => closed.push(at),
            }
        }
        closed.into_iter().rev().for_each(|at| {
            open.remove(at);
        });
        // This check comes after the poll. The shim itself may have stood still for longer than this, and output may still wait.
        if ended.is_some() && !ready.contains(&true) && heard.elapsed() >= SILENCE {
            break;
        }
        if ended.is_none() && ready.last() == Some(&true) {
            ended = sys::wait(child.pid, false)
                .ok()
                .flatten()
                .map(|(_, status)| status);
            heard = Instant::now();
            if ended.is_some() {
                cgroup::kill_rest(cgroups);
            }
        }
    }
    log.finish();
    clients.finish();
    ended
        .or_else(|| sys::wait(child.pid, true).ok().flatten().map(|(_, s)| s))
        .unwrap_or(255 << 8)
}
