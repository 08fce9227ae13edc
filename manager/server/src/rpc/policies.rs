//! The Policies service: it shows and changes the exceptions of stacks.

use manager_core::Kind;
use manager_core::access::{self, PolicyChanges};
use model::access::Role;
use model::policy::{NO_STACK, Policy};
use proto::control as wire;
use proto::control::policies_server::Policies;
use tonic::{Request, Response};

use super::RpcResult;
use super::status::refused;
use super::writes::RequestOrigin;
use crate::node::Manager;

/// The Policies service of a manager.
pub(crate) struct PoliciesRpc {
    manager: Manager,
}

impl PoliciesRpc {
    pub(crate) fn new(manager: Manager) -> Self {
        Self { manager }
    }
}

impl Policies for PoliciesRpc {
    async fn list_policies(
        &self,
        request: Request<wire::ListPoliciesRequest>,
    ) -> RpcResult<wire::ListPoliciesReply> {
        let origin = RequestOrigin::of(&request);
        let state = self.manager.require_cluster()?.log.read_latest().await?;
        let rights = origin.rights_in(&state).map_err(|refusal| refused(&refusal))?;
        let sees = |name: &str| rights.has(Role::Read, Some(name).filter(|name| *name != NO_STACK));
        let stack = request.into_inner().stack;
        let mut policies: Vec<Policy> = if stack.is_empty() {
            state
                .policies()
                .filter(|policy| sees(&policy.stack))
                .cloned()
                .collect()
        } else if sees(&stack) {
            let known = state.policy(&stack).cloned();
            vec![known.unwrap_or(Policy {
                stack,
                ..Policy::default()
            })]
        } else {
            return Err(refused(&access::lacks_role(&rights, Role::Read, Some(&stack))));
        };
        policies.sort_by(|a, b| a.stack.cmp(&b.stack));
        Ok(Response::new(wire::ListPoliciesReply {
            policies: policies.iter().map(Into::into).collect(),
        }))
    }

    async fn update_policy(
        &self,
        request: Request<wire::UpdatePolicyRequest>,
    ) -> RpcResult<wire::UpdateReply> {
        let origin = RequestOrigin::of(&request).naming(Kind::Stack, [&request.get_ref().stack]);
        let request = request.into_inner();
        let changes = PolicyChanges {
            stack: request.stack,
            allow: request.allow.into_iter().map(Into::into).collect(),
            deny: request.deny.into_iter().map(Into::into).collect(),
            is_enforced: request.is_enforced,
            allow_current: request.allow_current,
        };
        let written = (self.manager).write(origin, move |state, _, _| access::update_policy(state, &changes));
        let (admitted, version) = written.await?;
        let warnings = admitted.warnings;
        Ok(Response::new(wire::UpdateReply { version, warnings }))
    }
}
