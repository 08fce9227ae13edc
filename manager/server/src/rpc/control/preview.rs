//! Decides a drain or the rollback of a service as the real call would, and writes nothing.

use std::collections::BTreeSet;

use manager_core::access::Sight;
use manager_core::{Admitted, Kind, Refusal, State, admit};
use model::Timestamp;
use model::access::Role;
use model::object::{Availability, NodeSpec, Object};
use proto::control as wire;
use proto::control::preview_change_request::Change;
use tonic::{Request, Response, Status};

use crate::node::Manager;
use crate::rpc::RpcResult;
use crate::rpc::status::refused;
use crate::rpc::writes::RequestOrigin;

pub(super) async fn change(
    manager: &Manager,
    request: Request<wire::PreviewChangeRequest>,
) -> RpcResult<wire::PreviewChangeReply> {
    let origin = RequestOrigin::of(&request);
    let Some(change) = request.into_inner().change else {
        return Err(Status::invalid_argument("the request names no change"));
    };
    let cluster = manager.require_cluster()?;
    let (state, now) = (cluster.log.read_latest().await?, cluster.log.now());
    let decided = origin.decide(&state, |state| {
        let sight = Sight::new(state, &origin.rights);
        match &change {
            Change::Drain(node) => drain(state, &sight.target(Kind::Node, node, Role::Admin)?, now),
            Change::Rollback(rollback) => {
                let service = sight.target(Kind::Service, &rollback.reference, Role::Operate)?;
                let to = Some(rollback.revision).filter(|number| *number != 0);
                admit::rollback_service(state, &service, super::expected(rollback.version), to, now)
            }
        }
    });
    let warnings = decided.map_err(|refusal| refused(&refusal))?.warnings;
    Ok(Response::new(wire::PreviewChangeReply { warnings }))
}

fn drain(state: &State, reference: &str, now: Timestamp) -> Result<Admitted, Refusal> {
    let Some(Object::Node(node)) = state.object(state.find(Kind::Node, reference)?) else {
        return Ok(Admitted::default());
    };
    let spec = NodeSpec {
        availability: Availability::Drain,
        drain: None,
        ..node.spec.clone()
    };
    // Only a change of the role needs to know which managers answer.
    admit::update_node(state, reference, None, spec, &BTreeSet::new(), now)
}
