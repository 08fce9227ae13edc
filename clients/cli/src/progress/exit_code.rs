//! Exit codes of commands that wait for services. A higher code stands for a more serious result.

use proto::control::Outcome;

pub(crate) const TIMED_OUT: u8 = 4;
/// The exit code of a shell for a command that SIGINT ended.
pub(crate) const INTERRUPTED: u8 = 130;

/// The exit code for the last outcome that a command has heard.
pub(super) fn of(outcome: Outcome) -> u8 {
    match outcome {
        Outcome::Succeeded => 0,
        Outcome::Failed => 1,
        Outcome::RolledBack => 2,
        Outcome::Paused => 3,
        Outcome::TimedOut | Outcome::Running => TIMED_OUT,
    }
}
