//! Asks registries whether they give images to the stored logins of stacks.

use std::time::Duration;

use manager_core::Refusal;
use manager_core::access::ImageQuestion;
use proto::host::RegistryAuth;
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Status};

use crate::node::{Manager, RegistryCheck};

/// Time limit for all questions of one request. A manager that forwards the request waits for 15 s.
pub(super) const CONFIRM_LIMIT: Duration = Duration::from_secs(10);
/// Maximum number of questions that one request has under way.
const AT_ONCE: usize = 16;

/// Reads the login in the secret `name`, if it is for the registry of `image`.
pub(super) fn stored_login(name: &str, data: &[u8], image: &str) -> Result<Option<RegistryAuth>, Status> {
    proto::stored_login::decode(data, image).map_err(|_| {
        Status::failed_precondition(format!(
            "the secret {name} contains no valid login for a registry: deploy with --with-registry-auth to replace it, or remove it"
        ))
    })
}

impl Manager {
    /// Gives the manager its way to registries. Only the first call counts.
    pub fn set_registry_check(&self, check: RegistryCheck) {
        self.shared.registry_check.get_or_init(|| check);
    }

    /// Returns the refusal for the first image that its registry denies.
    ///
    /// # Errors
    /// A login is damaged, or a registry gives no answer before `end`.
    pub(super) async fn denied_image(
        &self,
        questions: &[ImageQuestion],
        end: Instant,
    ) -> Result<Option<Refusal>, Status> {
        let check = self.shared.registry_check.get();
        let check = check.ok_or_else(|| Status::unavailable("this manager is starting: try again"))?;
        for batch in questions.chunks(AT_ONCE) {
            let mut asked = Vec::new();
            for question in batch {
                let login = question
                    .login
                    .as_ref()
                    .map_or(Ok(None), |(name, data)| stored_login(name, data, &question.image))?;
                asked.push(timeout_at(end, check(question.image.clone(), login)));
            }
            let answers = futures::future::join_all(asked).await;
            for (question, answer) in batch.iter().zip(answers) {
                let late = |_| Err(Status::unavailable("it did not answer in time"));
                let Err(status) = answer.unwrap_or_else(late) else {
                    continue;
                };
                if matches!(
                    status.code(),
                    Code::PermissionDenied | Code::Unauthenticated | Code::NotFound
                ) {
                    return Ok(Some(question.refusal(status.message())));
                }
                return Err(Status::failed_precondition(format!(
                    "the registry must confirm that the stack may run {}, but: {:.400}. Try again, or ask an administrator for the exception --image",
                    question.image,
                    status.message()
                )));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::stored_login;

    #[test]
    fn a_damaged_login_is_an_error_that_names_its_secret() {
        let error = stored_login("registry-login.r.test", b"\xff", "r.test/a").unwrap_err();
        assert!(error.message().contains("registry-login.r.test"));
    }
}
