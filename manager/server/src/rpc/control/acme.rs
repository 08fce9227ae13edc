//! Changes the settings for ACME.

use std::time::Duration;

use manager_core::Admitted;
use manager_core::certificates::{self, AcmeChanges};
use model::object::Confidential;
use proto::control as wire;
use tonic::{Request, Status};

use super::{ControlRpc, RequestOrigin};
use crate::leader::acme;
use crate::raft::Log;

/// Longest time for which a change of the settings waits for the registration, so that the operator sees a wrong setting at once.
const REGISTRATION_WAIT: Duration = Duration::from_secs(5);

impl ControlRpc {
    pub(super) async fn change_acme(
        &self,
        request: Request<wire::UpdateAcmeRequest>,
    ) -> Result<(Admitted, u64), Status> {
        let (origin, request) = (RequestOrigin::of(&request), request.into_inner());
        acme::given_roots(request.roots()).map_err(Status::invalid_argument)?;
        acme::eab_key(request.eab_key()).map_err(Status::invalid_argument)?;
        let changes = AcmeChanges {
            directory: request.directory,
            email: request.email,
            roots: request.roots,
            eab_kid: request.eab_kid,
            eab_key: request.eab_key.map(Confidential),
            dns_job: request.dns_job,
            checks_dns: request.checks_dns,
        };
        let mut written = self
            .write(origin, move |state, _, _| {
                certificates::update_acme(state, &changes)
            })
            .await?;
        let log = self.manager.require_cluster()?.log.clone();
        let late =
            |_| Some("the ACME authority has not answered yet: rswarm route ls will show the result".into());
        let problem = tokio::time::timeout(REGISTRATION_WAIT, registration_problem(&log)).await;
        written.0.warnings.extend(problem.unwrap_or_else(late));
        Ok(written)
    }
}

/// Waits until the account fits the settings, or its registration has failed. Returns a warning in the second case.
async fn registration_problem(log: &Log) -> Option<String> {
    let mut subscription = log.subscribe();
    loop {
        let issuers = log.read().issuers()?.clone();
        if let Some(failure) = &issuers.failure {
            return Some(format!(
                "the account is not registered, and the leader keeps trying: {}",
                failure.message
            ));
        }
        if !certificates::needs_registration(&issuers) {
            return None;
        }
        subscription.next().await?;
    }
}
