//! Prepares and sends a deploy again if its stack has changed meanwhile.

use proto::control::DeployBasis;

use super::frontend::{Messages, StackError};
use super::load::machine::{DiskWithPipes, Machine};
use super::send::finished_builds::FinishedBuilds;
use crate::bridges::ReplacedBridge;
use crate::calls::CallError;

/// Maximum number of times that a deploy is prepared again.
const REPEATS_MAX: u32 = 3;

/// What the attempts of one deploy share.
#[derive(Default)]
pub struct DeployAttempts {
    repeats: u32,
    /// That of the last request; absent: it had none, or was admitted.
    basis: Option<DeployBasis>,
    disk: DiskWithPipes,
    pub(super) builds: FinishedBuilds,
    /// They return if the deploy fails before it is admitted.
    pub(super) bridges: Vec<ReplacedBridge>,
}

impl DeployAttempts {
    /// Runs `attempt` until the leader does not call it stale. It must load its project, call [`Self::prepare`], and send the request.
    /// An approved plan gets one attempt.
    ///
    /// # Errors
    /// That of the last attempt, for example because it would undo the other change.
    pub async fn run<T, E: CallError>(
        out: &impl Messages,
        mut attempt: impl AsyncFnMut(&mut Self) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut attempts = Self::default();
        loop {
            let result = Box::pin(attempt(&mut attempts)).await;
            let may_repeat = attempts.basis.is_some() && attempts.repeats < REPEATS_MAX;
            if !(may_repeat && result.as_ref().is_err_and(E::is_stale)) {
                if result.is_err() {
                    for bridge in attempts.bridges {
                        let outcome = bridge.put_back().await;
                        out.note(&outcome);
                    }
                }
                return result;
            }
            attempts.repeats += 1;
            out.note("The stack has changed meanwhile, so the deploy is prepared again");
        }
    }

    /// Records that the leader has admitted the request, so that no later error repeats it.
    pub fn note_admitted(&mut self) {
        self.basis = None;
        self.bridges.clear();
    }

    /// As [`Machine::of_process`], but a pipe gives each attempt the same content.
    ///
    /// # Errors
    /// Those of [`Machine::of_process`].
    pub fn machine(&self) -> Result<Machine, StackError> {
        Ok(Machine {
            files: Box::new(self.disk.clone()),
            ..Machine::of_process()?
        })
    }

    /// Records a read of the stack, and returns the basis of its request.
    pub(super) fn note_read(&mut self, index: u64, has_services: bool) -> DeployBasis {
        let first = DeployBasis {
            first_index: index,
            had_services: has_services,
            ..DeployBasis::default()
        };
        let basis = self.basis.get_or_insert(first);
        (basis.index, basis.is_last) = (index, self.repeats == REPEATS_MAX);
        *basis
    }
}

#[cfg(test)]
mod tests {
    use tonic::{Code, Status};

    use super::*;
    use crate::stack::frontend::NoMessages;

    #[tokio::test]
    async fn only_a_stale_request_with_a_basis_is_repeated_and_keeps_its_first_read() {
        for (code, has_basis, wanted) in [
            (Code::Aborted, true, 4),
            (Code::Aborted, false, 1),
            (Code::FailedPrecondition, true, 1),
        ] {
            let mut count = 0;
            let attempt = async |attempts: &mut DeployAttempts| {
                count += 1;
                if has_basis {
                    let basis = attempts.note_read(count, true);
                    assert_eq!(
                        (basis.first_index, basis.index, basis.is_last),
                        (1, count, count == 4)
                    );
                }
                Err::<(), _>(Status::new(code, ""))
            };
            assert!(DeployAttempts::run(&NoMessages, attempt).await.is_err());
            assert_eq!(count, wanted, "{code:?} {has_basis}");
        }
    }
}
