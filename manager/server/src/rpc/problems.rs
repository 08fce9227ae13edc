//! The call that lists the problems of the cluster.

use std::cmp::Reverse;

use manager_core::access::Sight;
use manager_core::notify::silences;
use model::access::Role;
use model::object::Object;
use proto::control::problems_server::Problems;
use proto::control::{ListProblemsReply, ListProblemsRequest, RecentRestarts};
use tonic::{Request, Response, Status};

use super::RpcResult;
use super::status::refused;
use super::writes::RequestOrigin;
use crate::node::Manager;
use crate::raft::ProposeError;
use crate::restart_counts;

/// The service `Problems`.
pub(crate) struct ProblemsRpc(pub(crate) Manager);

impl Problems for ProblemsRpc {
    async fn list_problems(&self, request: Request<ListProblemsRequest>) -> RpcResult<ListProblemsReply> {
        let (rights, request) = (RequestOrigin::of(&request).rights, request.into_inner());
        let cluster = self.0.require_cluster()?;
        if let Some(reason) = cluster.writer.wait_for_conversion() {
            return Err(refused(&reason));
        }
        // A leader that is cut off must not answer that all is well.
        cluster.log.confirm().await?;
        let all = (cluster.problems.present()).ok_or(ProposeError::NotLeader { leader: None })?;
        let state = cluster.log.read();
        let sight = Sight::new(&state, &rights);
        let wanted = Some(request.stack.as_str()).filter(|name| !name.is_empty());
        let sees = |stack: Option<&str>| sight.sees_stack(stack) && (wanted.is_none() || wanted == stack);
        let mut muted = silences::muted(&state, cluster.log.now());
        muted.retain(|_, own| sight.sees_stack(own.receiver.stack.as_deref()));
        let listed = all.iter().filter_map(|problem| {
            let mut seen = proto::types::ClusterProblem::from(&problem.seen_by(&sees)?);
            let (names, ends): (Vec<String>, Vec<u64>) = (muted.values())
                .filter_map(|own| {
                    own.holds_until(problem)
                        .map(|end| (own.receiver.name.clone(), end.0))
                })
                .unzip();
            (seen.silenced_for, seen.silenced_until_ms) = (names, ends.into_iter().min().unwrap_or(0));
            Some(seen)
        });
        let mut problems: Vec<_> = listed.collect();
        // A problem may be less severe for the stacks of this caller.
        problems.sort_by_key(|problem| Reverse(problem.is_critical));
        if let Some(name) = wanted {
            sight
                .require(Role::Read, wanted)
                .map_err(|refusal| refused(&refusal))?;
            // A monitor with a wrong name would stay green for ever.
            if problems.is_empty() && state.stack_objects(name).next().is_none() {
                return Err(Status::not_found(format!(
                    "stack {name:.80} not found: `rswarm stack ls` shows those that exist"
                )));
            }
        }
        let restarts = restart_counts::recent(cluster.log.now())
            .into_iter()
            .filter_map(|(id, series)| {
                let service = state.service(id)?;
                // The crashes of a revision that runs no more say nothing about the service.
                let still_runs = service.spec_version == series.revision
                    || (state.tasks_of_service(id)).any(|t| t.is_live() && t.spec_version == series.revision);
                (still_runs && sees(Object::Service(service.clone()).stack())).then(|| RecentRestarts {
                    service: service.spec.name.clone(),
                    count: series.count,
                    first_ms: series.first.0,
                    last_ms: series.last.0,
                })
            });
        Ok(Response::new(ListProblemsReply {
            problems,
            restarts: restarts.collect(),
        }))
    }
}
