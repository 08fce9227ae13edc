//! Decides what happens to a container that belongs to no service: when it starts, restarts, ends and is removed.
//!
//! [`next`] is the whole state machine. The caller writes the new [`Record`] to disk and then carries out the effects. After a crash,
//! [`Input::DaemonStarted`] continues from the last record, so an effect may be carried out a second time.

use std::time::Duration;

use model::Timestamp;
use serde::{Deserialize, Serialize};

/// Delay before the first restart. It doubles with each further restart.
const DELAY_FIRST: Duration = Duration::from_millis(100);
/// Maximum delay before a restart.
const DELAY_MAX: Duration = Duration::from_secs(60);
/// A program that ran for this time counts as stable: the delay before its next restart begins at [`DELAY_FIRST`] again.
pub(crate) const STABLE_AFTER: Duration = Duration::from_secs(10);
/// Exit code of a container whose host was restarted while it ran.
pub const LOST_EXIT: i32 = 255;

/// When a container is restarted after its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum RestartPolicy {
    /// Never.
    #[default]
    No,
    /// After an exit code other than 0.
    OnFailure {
        /// Maximum number of restarts, as [`Record::restarts`] counts; 0 means no limit.
        max_retries: u32,
    },
    /// After each end. A container that a user stopped starts again with the daemon.
    Always,
    /// After each end, but not after a user stopped the container.
    UnlessStopped,
}

impl RestartPolicy {
    fn restarts(self, code: i32, restarts: u32) -> bool {
        match self {
            Self::No => false,
            Self::OnFailure { max_retries } => code != 0 && (max_retries == 0 || restarts < max_retries),
            Self::Always | Self::UnlessStopped => true,
        }
    }
}

/// The state of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Phase {
    /// The container was never started.
    #[default]
    Created,
    /// The container is being started.
    Starting,
    /// The program is running.
    Running,
    /// The processes of the container are frozen.
    Paused,
    /// The program ended, and starts again at [`Record::restart_at`].
    Restarting,
    /// The program ended.
    Exited,
    /// The container is being removed.
    Removing,
    /// The removal of the container failed. It can be repeated.
    Dead,
}

impl Phase {
    /// Whether lists of running containers contain the container.
    pub fn is_listed(self) -> bool {
        self.has_program() || self == Self::Restarting
    }

    /// Whether the container has a program, which may be frozen.
    pub fn has_program(self) -> bool {
        match self {
            Self::Starting | Self::Running | Self::Paused => true,
            Self::Created | Self::Restarting | Self::Exited | Self::Removing | Self::Dead => false,
        }
    }

    /// Whether the removal of the container has begun. Then it never starts again, and its settings cannot change.
    pub fn is_removed(self) -> bool {
        matches!(self, Self::Removing | Self::Dead)
    }
}

/// The next step after the end of a running program.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum AfterEnd {
    /// The restart policy decides.
    #[default]
    Policy,
    /// The container starts again, because a user restarts it.
    Start,
    /// The container is removed.
    Remove {
        /// Whether its anonymous volumes are removed too.
        volumes: bool,
    },
}

/// Everything about a container that changes. Times that end in `_ms` are in milliseconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// The state of the container.
    pub phase: Phase,
    /// When the container is restarted.
    pub policy: RestartPolicy,
    /// Whether the container is removed after its end.
    pub auto_remove: bool,
    /// Whether a user stopped the container after its last start.
    pub is_stopped_by_user: bool,
    /// Whether a stop ends the running program, and not a signal. Clients that watch the host are told about stops.
    pub reports_stop: bool,
    /// The next step after the end of the running program.
    pub after_end: AfterEnd,
    /// Number of restarts since the last start by a user, or since a restart of the host ended the program. As in Docker, a stable run
    /// does not reset it.
    pub restarts: u32,
    /// Whether a restart of the host ended the last run. Then the next start does not count as a restart.
    pub was_interrupted: bool,
    /// Number of all starts.
    pub starts: u64,
    /// Delay before the last restart.
    pub delay: Duration,
    /// Time of the next restart, in milliseconds since the host's start. It has a meaning only in [`Phase::Restarting`].
    pub restart_at: u64,
    /// Time of the last start, in milliseconds since the host's start.
    pub launched_at: u64,
    /// Time of the last start; 0: never.
    pub started_ms: u64,
    /// Time of the last end; 0: never.
    pub finished_ms: u64,
    /// Exit code of the last run, or the code for a program that could not start.
    pub exit_code: i32,
    /// Number of all ends.
    pub ends: u64,
    /// Exit code of the last end. Unlike `exit_code`, a new start does not change it, so a client that waits never misses it.
    pub last_exit: i32,
    /// Whether the kernel ended the last run because of its memory limit.
    pub oom_killed: bool,
    /// Why the last start or removal failed.
    pub error: String,
}

impl Record {
    /// Whether the run with this number has ended, as [`Record::starts`] counts. Then a stop is answered.
    pub fn has_ended(&self, run: u64) -> bool {
        !self.phase.has_program() || self.starts != run
    }

    /// Whether the start of the run with this number has succeeded or failed.
    pub fn has_started(&self, run: u64) -> bool {
        self.starts >= run && self.phase != Phase::Starting
    }
}

/// How a program ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Exit {
    /// Exit code, or 128 plus the number of the signal.
    pub code: i32,
    /// Whether the kernel ended the program because of its memory limit.
    pub oom_killed: bool,
    /// Time of the end, in milliseconds since 1970.
    pub at_ms: u64,
}

/// The program of a container, as a starting daemon finds it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Found {
    /// The program is running.
    Running,
    /// The program ended while no daemon was running.
    Ended(Exit),
    /// The host was restarted while the program was running.
    Lost {
        /// The present time, in milliseconds since 1970.
        at_ms: u64,
    },
    /// There is no program.
    Nothing,
}

/// A request of a user, or an event, that concerns one container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// A user starts the container.
    Start,
    /// A user stops the container.
    Stop,
    /// A user restarts the container.
    Restart,
    /// A user sends a signal.
    Kill {
        /// Number of the signal.
        signal: i32,
        /// Whether the signal asks the program to end. Then the restart policy does not apply.
        is_final: bool,
    },
    /// A user pauses the container.
    Pause,
    /// A user lets a paused container continue.
    Unpause,
    /// A user removes the container.
    Remove {
        /// Whether a running container is killed.
        force: bool,
        /// Whether anonymous volumes are removed too.
        volumes: bool,
    },
    /// A user changes the restart policy.
    SetPolicy(RestartPolicy),
    /// [`Effect::Launch`] succeeded.
    Launched {
        /// Time of the start, in milliseconds since 1970.
        at_ms: u64,
    },
    /// [`Effect::Launch`] failed.
    LaunchFailed {
        /// Exit code for the failure: 126, 127 or 128.
        code: i32,
        /// The cause.
        error: String,
        /// The present time, in milliseconds since 1970.
        at_ms: u64,
    },
    /// [`Effect::Freeze`] succeeded.
    Frozen,
    /// [`Effect::Freeze`] failed, so the processes continue or have ended.
    FreezeFailed,
    /// The program ended.
    Ended(Exit),
    /// The time [`Record::restart_at`] has come.
    RestartIsDue,
    /// [`Effect::Remove`] failed.
    RemovalFailed(String),
    /// The daemon started, and found the container in this state.
    DaemonStarted(Found),
}

/// A step that the caller carries out for a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Start the program. [`Input::Launched`] or [`Input::LaunchFailed`] follows.
    Launch,
    /// Send the stop signal, report it as [`Event::Kill`], and send SIGKILL after the grace period. [`Input::Ended`] follows.
    Stop,
    /// Send a signal.
    Signal(i32),
    /// Freeze all processes of the container. [`Input::Frozen`] or [`Input::FreezeFailed`] follows.
    Freeze,
    /// Let the frozen processes continue.
    Thaw,
    /// Remove the network of the ended program, and unmount its volumes.
    Release,
    /// Carry out [`Effect::Release`] if the container still has its network, because an earlier daemon did not get to it.
    ReleaseRest,
    /// Give back the addresses of the container. It keeps them as long as it runs or is about to restart.
    FreeAddresses,
    /// Remove the container with its files.
    Remove {
        /// Whether anonymous volumes are removed too.
        volumes: bool,
    },
    /// Report an event.
    Emit(Event),
}

/// An event in the life of a container, for clients that watch the host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// The program started.
    Start,
    /// A signal was sent.
    Kill {
        /// Number of the signal.
        signal: i32,
    },
    /// The program ended with this exit code.
    Die {
        /// The exit code.
        code: i32,
        /// How long the program ran, in seconds.
        seconds: u64,
    },
    /// The kernel has killed a process for lack of memory.
    Oom,
    /// A user stopped the container.
    Stop,
    /// A user restarted the container.
    Restart,
    /// The container was paused.
    Pause,
    /// The paused container continues.
    Unpause,
}

/// The result of [`next`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision {
    /// The new record.
    pub record: Record,
    /// Steps to carry out in this order, after the record was written.
    pub effects: Vec<Effect>,
    /// Whether the request changes anything. A start of a running container does not.
    pub changed: bool,
}

/// Why a request is refused in the present state of the container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The container is not running.
    #[error("the container is not running")]
    NotRunning,
    /// The container is running, and may only be removed with force.
    #[error("container is running: stop the container before removing or force remove")]
    IsRunning,
    /// The container waits for its restart, and may only be removed with force.
    #[error("container is restarting: stop the container before removing or force remove")]
    RemovalOfRestarting,
    /// The container is paused, and may only be removed with force.
    #[error("container is paused and must be unpaused first")]
    IsPaused,
    /// A paused container cannot be started.
    #[error("cannot start a paused container, try unpause instead")]
    StartOfPaused,
    /// The container is paused already.
    #[error("the container is already paused")]
    AlreadyPaused,
    /// The container is not paused.
    #[error("the container is not paused")]
    NotPaused,
    /// The container waits for its restart.
    #[error("the container is restarting, wait until the container is running")]
    IsRestarting,
    /// The container is being removed.
    #[error("container is marked for removal and cannot be changed")]
    IsRemoved,
}

/// Decides what follows from a request or an event. `now` is the time since the host's start.
///
/// # Errors
/// [`Refusal`] if the request does not fit the state of the container. Events are never refused.
pub fn next(record: &Record, input: &Input, now: Timestamp) -> Result<Decision, Refusal> {
    let step = Step {
        had_addresses: record.phase.is_listed(),
        record: record.clone(),
        effects: Vec::new(),
        now,
    };
    match input {
        Input::Start => step.start(),
        Input::Stop => Ok(step.stop()),
        Input::Restart => step.restart(),
        Input::Kill { signal, is_final } => step.kill(*signal, *is_final),
        Input::Pause => step.pause(),
        Input::Unpause => step.unpause(),
        Input::Remove { force, volumes } => step.remove(*force, *volumes),
        Input::SetPolicy(policy) => Ok(step.set_policy(*policy)),
        Input::Launched { at_ms } => Ok(step.launched(*at_ms)),
        Input::LaunchFailed { code, error, at_ms } => Ok(step.launch_failed(*code, error, *at_ms)),
        Input::Frozen => Ok(step.frozen()),
        Input::FreezeFailed => Ok(step.done()),
        Input::Ended(exit) => Ok(step.ended(*exit)),
        Input::RestartIsDue if record.phase == Phase::Restarting => Ok(step.restart_by_policy()),
        Input::RestartIsDue => Ok(step.unchanged()),
        Input::RemovalFailed(error) => Ok(step.removal_failed(error)),
        Input::DaemonStarted(found) => Ok(step.daemon_started(*found)),
    }
}

/// A decision in progress.
struct Step {
    /// Whether the container had its addresses before the decision.
    had_addresses: bool,
    record: Record,
    effects: Vec<Effect>,
    now: Timestamp,
}

impl Step {
    fn done(mut self) -> Decision {
        if self.had_addresses && !self.record.phase.is_listed() {
            // Whoever waits for a removal may remove the networks of the container next.
            let removal = self
                .effects
                .iter()
                .position(|effect| matches!(effect, Effect::Remove { .. }));
            self.effects
                .insert(removal.unwrap_or(self.effects.len()), Effect::FreeAddresses);
        }
        Decision {
            record: self.record,
            effects: self.effects,
            changed: true,
        }
    }

    fn unchanged(self) -> Decision {
        Decision {
            changed: false,
            ..self.done()
        }
    }

    fn emit(&mut self, event: Event) {
        self.effects.push(Effect::Emit(event));
    }

    /// Begins a run that a user asked for. It starts the count and the delay of restarts anew.
    fn begin(&mut self) {
        let record = &mut self.record;
        (record.restarts, record.delay) = (0, Duration::ZERO);
        (record.is_stopped_by_user, record.after_end) = (false, AfterEnd::Policy);
        self.launch();
    }

    fn launch(&mut self) {
        self.record.phase = Phase::Starting;
        self.record.starts += 1;
        self.record.was_interrupted = false;
        self.record.reports_stop = false;
        self.record.error.clear();
        self.effects.push(Effect::Launch);
    }

    fn start(mut self) -> Result<Decision, Refusal> {
        match self.record.phase {
            Phase::Created | Phase::Exited => {
                self.begin();
                Ok(self.done())
            }
            Phase::Starting | Phase::Running | Phase::Restarting => Ok(self.unchanged()),
            Phase::Paused => Err(Refusal::StartOfPaused),
            Phase::Removing | Phase::Dead => Err(Refusal::IsRemoved),
        }
    }

    fn stop(mut self) -> Decision {
        match self.record.phase {
            Phase::Starting | Phase::Running | Phase::Paused => {
                (self.record.is_stopped_by_user, self.record.reports_stop) = (true, true);
                self.ask_to_end();
                self.done()
            }
            Phase::Restarting => {
                self.record.is_stopped_by_user = true;
                self.record.phase = Phase::Exited;
                self.emit(Event::Stop);
                self.done()
            }
            Phase::Created | Phase::Exited | Phase::Removing | Phase::Dead => self.unchanged(),
        }
    }

    /// Sends the stop signal. Frozen processes continue first, because they could not react to it.
    fn ask_to_end(&mut self) {
        if self.record.phase == Phase::Paused {
            self.record.phase = Phase::Running;
            self.effects.push(Effect::Thaw);
        }
        self.effects.push(Effect::Stop);
    }

    fn restart(mut self) -> Result<Decision, Refusal> {
        // Another user waits for the removal.
        if matches!(self.record.after_end, AfterEnd::Remove { .. }) {
            return Err(Refusal::IsRemoved);
        }
        match self.record.phase {
            Phase::Starting | Phase::Running | Phase::Paused => {
                self.record.after_end = AfterEnd::Start;
                self.ask_to_end();
            }
            Phase::Created | Phase::Exited | Phase::Restarting => self.begin(),
            Phase::Removing | Phase::Dead => return Err(Refusal::IsRemoved),
        }
        Ok(self.done())
    }

    fn kill(mut self, signal: i32, is_final: bool) -> Result<Decision, Refusal> {
        match self.record.phase {
            Phase::Starting | Phase::Running | Phase::Paused => {
                self.record.is_stopped_by_user |= is_final;
                if is_final && self.record.phase == Phase::Paused {
                    self.record.phase = Phase::Running;
                    self.effects.push(Effect::Thaw);
                }
                self.effects.push(Effect::Signal(signal));
                self.emit(Event::Kill { signal });
                Ok(self.done())
            }
            // The wait for the restart ends, as the program would.
            Phase::Restarting if is_final => Ok(self.stop()),
            // As in Docker, a request to reload is dropped: the next program reads its files anyway.
            Phase::Restarting => Ok(self.done()),
            Phase::Created | Phase::Exited | Phase::Removing | Phase::Dead => Err(Refusal::NotRunning),
        }
    }

    fn pause(mut self) -> Result<Decision, Refusal> {
        match self.record.phase {
            Phase::Running => {
                // The record says "paused" only when that is true.
                self.effects.push(Effect::Freeze);
                Ok(self.done())
            }
            Phase::Paused => Err(Refusal::AlreadyPaused),
            Phase::Starting | Phase::Restarting => Err(Refusal::IsRestarting),
            Phase::Created | Phase::Exited | Phase::Removing | Phase::Dead => Err(Refusal::NotRunning),
        }
    }

    fn frozen(mut self) -> Decision {
        self.record.phase = Phase::Paused;
        self.emit(Event::Pause);
        self.done()
    }

    fn unpause(mut self) -> Result<Decision, Refusal> {
        if self.record.phase != Phase::Paused {
            return Err(Refusal::NotPaused);
        }
        self.record.phase = Phase::Running;
        self.effects.push(Effect::Thaw);
        self.emit(Event::Unpause);
        Ok(self.done())
    }

    fn remove(mut self, force: bool, volumes: bool) -> Result<Decision, Refusal> {
        match self.record.phase {
            Phase::Starting | Phase::Running | Phase::Paused if force => {
                self.record.after_end = AfterEnd::Remove { volumes };
                self.record.is_stopped_by_user = true;
                if self.record.phase == Phase::Paused {
                    self.record.phase = Phase::Running;
                    self.effects.push(Effect::Thaw);
                }
                self.effects.push(Effect::Signal(SIGKILL));
                self.emit(Event::Kill { signal: SIGKILL });
                Ok(self.done())
            }
            Phase::Starting | Phase::Running => Err(Refusal::IsRunning),
            Phase::Paused => Err(Refusal::IsPaused),
            Phase::Restarting if !force => Err(Refusal::RemovalOfRestarting),
            Phase::Created | Phase::Restarting | Phase::Exited | Phase::Dead => {
                self.begin_removal(volumes);
                Ok(self.done())
            }
            // The first request removes the container.
            Phase::Removing => Ok(self.unchanged()),
        }
    }

    fn set_policy(mut self, policy: RestartPolicy) -> Decision {
        self.record.policy = policy;
        // A restart that the new policy does not want is cancelled.
        let waits = self.record.phase == Phase::Restarting;
        if waits && !policy.restarts(self.record.exit_code, self.record.restarts) {
            self.record.phase = Phase::Exited;
        }
        self.done()
    }

    fn begin_removal(&mut self, volumes: bool) {
        self.record.phase = Phase::Removing;
        self.record.after_end = AfterEnd::Remove { volumes };
        self.effects.push(Effect::Remove { volumes });
    }

    fn launched(mut self, at_ms: u64) -> Decision {
        self.record.phase = Phase::Running;
        self.record.launched_at = self.now.0;
        self.record.started_ms = at_ms;
        (self.record.exit_code, self.record.oom_killed) = (0, false);
        self.emit(Event::Start);
        if std::mem::take(&mut self.record.after_end) == AfterEnd::Start {
            self.emit(Event::Restart);
        }
        self.done()
    }

    fn launch_failed(mut self, code: i32, error: &str, at_ms: u64) -> Decision {
        // Only a start by a user has no delay.
        let by_policy = !self.record.delay.is_zero();
        self.record.exit_code = code;
        error.clone_into(&mut self.record.error);
        self.effects.push(Effect::Release);
        let after_end = std::mem::take(&mut self.record.after_end);
        if let AfterEnd::Remove { volumes } = after_end {
            self.begin_removal(volumes);
            return self.done();
        }
        if self.record.auto_remove {
            self.begin_removal(true);
            return self.done();
        }
        if by_policy && self.record.policy.restarts(code, self.record.restarts) {
            // The cause may pass, such as a file server that does not answer after a restart of the host.
            self.wait_for_restart(Duration::ZERO);
            return self.done();
        }
        self.record.phase = if self.record.started_ms == 0 {
            Phase::Created
        } else {
            self.record.finished_ms = at_ms;
            Phase::Exited
        };
        self.done()
    }

    fn ended(mut self, exit: Exit) -> Decision {
        match self.record.phase {
            Phase::Starting | Phase::Running | Phase::Paused => {}
            // A second report of the same end.
            Phase::Created | Phase::Restarting | Phase::Exited | Phase::Removing | Phase::Dead => {
                return self.unchanged();
            }
        }
        let ran = self.now.since(Timestamp(self.record.launched_at));
        self.record.finished_ms = exit.at_ms;
        (self.record.exit_code, self.record.oom_killed) = (exit.code, exit.oom_killed);
        self.record.ends += 1;
        self.record.last_exit = exit.code;
        if exit.oom_killed {
            self.emit(Event::Oom);
        }
        self.emit(Event::Die {
            code: exit.code,
            seconds: exit.at_ms.saturating_sub(self.record.started_ms) / 1000,
        });
        self.effects.push(Effect::Release);
        let is_stopped = self.record.is_stopped_by_user;
        let reports_stop = std::mem::take(&mut self.record.reports_stop);
        match self.record.after_end {
            AfterEnd::Remove { volumes } => self.begin_removal(volumes),
            AfterEnd::Start => {
                self.emit(Event::Stop);
                self.begin();
                // The start reports the restart.
                self.record.after_end = AfterEnd::Start;
            }
            AfterEnd::Policy => {
                if reports_stop {
                    self.emit(Event::Stop);
                }
                if self.record.auto_remove {
                    self.begin_removal(true);
                } else if !is_stopped && self.record.policy.restarts(exit.code, self.record.restarts) {
                    self.wait_for_restart(ran);
                } else {
                    self.record.phase = Phase::Exited;
                }
            }
        }
        self.done()
    }

    /// Waits before the next restart, longer each time. `ran` is how long the program ran.
    fn wait_for_restart(&mut self, ran: Duration) {
        let record = &mut self.record;
        record.delay = restart_delay(record.delay, ran);
        record.restart_at = (self.now + record.delay).0;
        record.phase = Phase::Restarting;
    }

    fn restart_by_policy(mut self) -> Decision {
        self.record.restarts += u32::from(!self.record.was_interrupted);
        self.launch();
        self.done()
    }

    fn removal_failed(mut self, error: &str) -> Decision {
        self.record.phase = Phase::Dead;
        error.clone_into(&mut self.record.error);
        self.done()
    }

    /// Ends the program for a restart or a removal that an earlier daemon began. Otherwise that request would take effect at
    /// the next end of the program, which may be weeks later.
    fn continue_request(&mut self) {
        match self.record.after_end {
            AfterEnd::Policy => {}
            AfterEnd::Start => self.ask_to_end(),
            AfterEnd::Remove { .. } => self.effects.push(Effect::Signal(SIGKILL)),
        }
    }

    fn daemon_started(mut self, found: Found) -> Decision {
        // On a full disk, the earlier daemon has restarted the program without a record.
        if self.record.phase == Phase::Restarting && found == Found::Running {
            self.record.phase = Phase::Starting;
        }
        if !self.record.phase.has_program() && self.record.starts > 0 {
            self.effects.push(Effect::ReleaseRest);
        }
        match (self.record.phase, found) {
            (Phase::Starting, Found::Running) => {
                // The earlier daemon ended between the start and its record, so the exact time is unknown.
                let at_ms = self.record.started_ms.max(self.record.finished_ms);
                self.launched(at_ms)
            }
            (Phase::Running, Found::Running) => {
                // The earlier daemon may have ended between the record and any of these effects.
                self.effects.push(Effect::Thaw);
                self.continue_request();
                self.unchanged()
            }
            (Phase::Paused, Found::Running) => {
                self.continue_request();
                self.unchanged()
            }
            (Phase::Starting | Phase::Running | Phase::Paused, Found::Ended(exit)) => self.ended(exit),
            (Phase::Starting | Phase::Running | Phase::Paused, Found::Lost { at_ms }) => {
                self.record.launched_at = 0;
                (self.record.restarts, self.record.was_interrupted) = (0, true);
                self.ended(Exit {
                    code: LOST_EXIT,
                    oom_killed: false,
                    at_ms,
                })
            }
            (Phase::Starting | Phase::Running | Phase::Paused, Found::Nothing) => {
                // The earlier daemon ended before the program ran.
                self.launch();
                self.done()
            }
            (Phase::Restarting, _) => {
                // After a restart of the host, its clock began at 0 again.
                let latest = (self.now + self.record.delay).0;
                self.record.restart_at = self.record.restart_at.min(latest);
                self.unchanged()
            }
            (Phase::Exited, _)
                if self.record.policy == RestartPolicy::Always && self.record.is_stopped_by_user =>
            {
                self.begin();
                self.done()
            }
            (Phase::Removing, _) => {
                let volumes = matches!(self.record.after_end, AfterEnd::Remove { volumes: true });
                self.begin_removal(volumes);
                self.done()
            }
            (Phase::Created | Phase::Exited | Phase::Dead, _) => self.unchanged(),
        }
    }
}

/// Number of the signal that ends a program at once (signal(7)).
const SIGKILL: i32 = 9;

/// The delay before a restart. `last` is the delay before the last one, and `ran` is how long the program ran since.
pub(crate) fn restart_delay(last: Duration, ran: Duration) -> Duration {
    if ran >= STABLE_AFTER || last.is_zero() {
        return DELAY_FIRST;
    }
    (last * 2).min(DELAY_MAX)
}

#[cfg(test)]
#[path = "single_tests.rs"]
mod tests;
