//! Judges a new deploy by what its client has read.

use manager_core::access::Sight;
use manager_core::admit::DeployBasis;
use model::access::Role;
use proto::control::DeployStackRequest;
use proto::types::DeployPhase;
use tonic::Status;

use super::{ControlRpc, RequestOrigin};
use crate::rpc::writes::Decision;

impl ControlRpc {
    /// Returns the decision that `decide` makes of a request, behind [`DeployBasis::check`]. `decide` gets no basis, so no later step
    /// is stale against its own deploy.
    pub(super) fn unless_stale(
        &self,
        mut request: DeployStackRequest,
        origin: &RequestOrigin,
        decide: fn(&Self, DeployStackRequest, &RequestOrigin) -> Result<Decision, Status>,
    ) -> Result<Decision, Status> {
        let read = request.basis.take();
        let stack = request
            .stack
            .as_ref()
            .filter(|stack| stack.phase() != DeployPhase::Rest);
        let Some((read, stack)) = read.zip(stack.map(|stack| stack.namespace.clone())) else {
            return decide(self, request, origin);
        };
        let basis = DeployBasis {
            stack,
            first_index: read.first_index,
            had_services: read.had_services,
            index: read.index,
            is_last: read.is_last,
            built: request.built.clone(),
        };
        let mut whole = request.clone();
        whole.stack.get_or_insert_default().set_phase(DeployPhase::Whole);
        let mut whole = self.deploy_decision(whole, origin)?;
        let (mut decision, rights) = (decide(self, request, origin)?, origin.rights.clone());
        Ok(Box::new(move |state, now, ids| {
            Sight::new(state, &rights).require(Role::Deploy, Some(&basis.stack))?;
            basis.check(state, || whole(state, now, ids))?;
            decision(state, now, ids)
        }))
    }
}
