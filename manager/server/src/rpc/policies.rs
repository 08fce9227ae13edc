//! The Policies service: it shows and changes the exceptions and quotas of stacks.

use manager_core::access::{self, PolicyChanges};
use manager_core::schedule::quota::{self, QuotaAmount};
use manager_core::{Kind, State};
use model::access::{Rights, Role};
use model::policy::{NO_STACK, Policy};
use model::quota::{OTHER_STACKS, QuotaResource};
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

/// Number of objects that a reply names for each resource. All of them fit on a screen.
const PARTS_MAX: usize = 10;

/// A reply with what a stack takes of each resource.
fn quota_use(state: &State, rights: &Rights, stack: &str) -> wire::ListPoliciesReply {
    let policy = quota::policy_for(state, Some(stack));
    let name = policy.map_or(stack, |policy| policy.stack.as_str());
    let uses = QuotaResource::ALL.map(|resource| {
        let parts = quota::parts(state, name, resource);
        let total = QuotaAmount::total(&parts);
        wire::QuotaUse {
            resource: resource.flag().into(),
            bound: policy.and_then(|policy| policy.quota.get(&resource).copied()),
            used: total.most,
            reserved: total.reserved,
            unbounded: total.unbounded,
            parts: access::describe_quota_parts(&parts, rights, resource, PARTS_MAX),
        }
    });
    wire::ListPoliciesReply {
        policies: Vec::new(),
        uses: uses.into(),
        is_quota_shared: name == OTHER_STACKS,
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
        let wire::ListPoliciesRequest { stack, with_use } = request.into_inner();
        let mut reply = wire::ListPoliciesReply::default();
        let mut policies: Vec<Policy> = if stack.is_empty() {
            state
                .policies()
                .filter(|policy| sees(&policy.stack))
                .cloned()
                .collect()
        } else if sees(&stack) {
            if with_use {
                reply = quota_use(&state, &rights, &stack);
            }
            let known = state.policy(&stack).cloned();
            vec![known.unwrap_or(Policy {
                stack,
                ..Policy::default()
            })]
        } else {
            return Err(refused(&access::lacks_role(&rights, Role::Read, Some(&stack))));
        };
        policies.sort_by(|a, b| a.stack.cmp(&b.stack));
        reply.policies = policies.iter().map(Into::into).collect();
        Ok(Response::new(reply))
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
            quota: request.quota,
            demands_own_users: request.demands_own_users,
        };
        let written = (self.manager).write(origin, move |state, _, _| access::update_policy(state, &changes));
        let (admitted, version) = written.await?;
        let warnings = admitted.warnings;
        Ok(Response::new(wire::UpdateReply {
            version,
            warnings,
            ..Default::default()
        }))
    }
}
