//! Changes the settings of a node.

use std::sync::Arc;

use model::object::{Node, NodeSpec, Object};
use proto::control::{Spec, UpdateRequest, spec};
use proto::types::Kind;
use tonic::{Code, Status};

use crate::calls::{CallError, Client};

/// Changes the spec of a node. Repeats this if the node was changed at the same time. Returns the node before the change, and the
/// warnings of the daemon.
pub async fn update_spec<E: CallError>(
    client: &Client<E>,
    reference: &str,
    edit: impl Fn(&mut NodeSpec) -> Result<(), E>,
) -> Result<(Arc<Node>, Vec<String>), E> {
    loop {
        let Object::Node(node) = client.get(Kind::Node, reference).await? else {
            return Err(Status::internal("the manager answered something else than a node").into());
        };
        let mut new = node.spec.clone();
        edit(&mut new)?;
        let request = UpdateRequest {
            reference: node.id.to_string(),
            version: node.meta.version,
            spec: Some(Spec {
                spec: Some(spec::Spec::Node((&new).into())),
            }),
            ..UpdateRequest::default()
        };
        match client
            .control()
            .update(crate::calls::old_state::about_node(request))
            .await
        {
            Ok(reply) => return Ok((node, reply.into_inner().warnings)),
            Err(status) if status.code() == Code::Aborted => {}
            Err(status) => return Err(status.into()),
        }
    }
}
