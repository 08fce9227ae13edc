//! Keeps the writes of this client away from the leader of an earlier release, which would drop what it does not know, and decides no results.

use std::time::Duration;

use model::access::Role;
use proto::control::control_client::ControlClient;
use proto::control::problems_client::ProblemsClient;
use proto::control::{Filter, GetInfoRequest, ListProblemsRequest, ListRequest, RemoveRequest};
use proto::release;
use proto::roles::AnsweredBy;
use proto::rpc::CallTransport;
use proto::types::{Kind, object::Object};
use tonic::codegen::http::Request;
use tonic::{Code, Status};

/// The calls that carry a spec.
const SPEC_WRITES: [&str; 3] = [
    "/rswarm.control.Control/Create",
    "/rswarm.control.Control/Update",
    "/rswarm.control.Control/DeployStack",
];
/// The other calls that change a service or a stack. A command that cannot deploy a service again must not stop or remove it.
const SERVICE_WRITES: [&str; 12] = [
    "/rswarm.control.Control/ReplaceFile",
    "/rswarm.control.Control/Remove",
    "/rswarm.control.Control/ScaleServices",
    "/rswarm.control.Control/SwitchServices",
    "/rswarm.control.Control/RollbackService",
    "/rswarm.control.Control/RebalanceService",
    "/rswarm.control.Control/SteerRollout",
    "/rswarm.control.Control/RunJob",
    "/rswarm.control.Control/RemoveStacks",
    "/rswarm.control.Control/RollbackStack",
    "/rswarm.control.Follows/FollowStack",
    "/rswarm.control.Follows/SteerFollow",
];
/// Longest wait for the conversion of the state. It follows the start of the last manager within seconds.
const CONVERSION_WAIT: Duration = Duration::from_secs(10);
/// Pause between two looks at the level of the state.
const PAUSE: Duration = Duration::from_millis(200);

/// Marks a request that changes or removes a node.
#[derive(Clone, Copy)]
struct AboutNode;

/// The request for a change of a node. It passes during an upgrade, which may need a drain, or the removal of a lost host.
pub(crate) fn about_node<T>(message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.extensions_mut().insert(AboutNode);
    request
}

/// The request that removes one object.
pub fn removal(kind: Kind, reference: String, force: bool) -> tonic::Request<RemoveRequest> {
    let message = RemoveRequest {
        kind: kind.into(),
        references: vec![reference],
        force,
    };
    match kind {
        Kind::Node => about_node(message),
        _ => tonic::Request::new(message),
    }
}

/// What a request changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Write {
    /// A service, a stack or an object that they use. This needs converted state.
    Workload,
    /// The previous release takes it whole.
    Other,
}

impl Write {
    /// The change of the cluster that a request makes; `None` if it needs no check. `is_own_daemon`: the daemon is this process.
    pub(super) fn of<B>(request: &Request<B>, is_own_daemon: bool) -> Option<Self> {
        let rpc = proto::authz::rpc(request.uri().path())?;
        let waits = SPEC_WRITES.contains(&rpc.path) || (SERVICE_WRITES.contains(&rpc.path) && !is_own_daemon);
        if waits && request.extensions().get::<AboutNode>().is_none() {
            return Some(Self::Workload);
        }
        let is_write = rpc.answered_by == AnsweredBy::Leader && rpc.least_role() > Some(Role::Read);
        (is_write && !is_own_daemon).then_some(Self::Other)
    }
}

/// Checks that the cluster takes `write` whole. For a workload, it waits at most [`CONVERSION_WAIT`] for the conversion of the state.
///
/// # Errors
/// FAILED_PRECONDITION with the hosts that need the upgrade, or the error of a call.
pub(super) async fn check(transport: impl CallTransport + Clone, write: Write) -> Result<(), Status> {
    let (mut control, own) = (ControlClient::new(transport.clone()), release::level().number());
    let end = tokio::time::Instant::now() + CONVERSION_WAIT;
    let info = loop {
        let info = control.get_info(GetInfoRequest {}).await?.into_inner();
        // A node without the state refuses the write itself.
        if info.level == 0 || info.level >= own {
            return Ok(());
        }
        // A daemon of this release guards such a cluster itself.
        if info.level + 1 < own && info.level_known < own {
            return Err(Status::failed_precondition(format!(
                "E_LEVEL: rswarm 0.{own} only reads a cluster of level {}, which would ignore parts of a change: use the command of rswarm \
                 {} on {}, or upgrade the cluster. Nothing was changed",
                info.level, info.engine_version, info.hostname
            )));
        }
        if write == Write::Other {
            return Ok(());
        }
        if tokio::time::Instant::now() >= end {
            break info;
        }
        tokio::time::sleep(PAUSE).await;
    };
    // A leader of this release refuses this call with the hosts for which it waits.
    let mut problems = ProblemsClient::new(transport);
    if let Err(reason) = problems.list_problems(ListProblemsRequest::default()).await
        && reason.code() == Code::FailedPrecondition
    {
        return Err(reason);
    }
    let managers = control.list(ListRequest {
        kind: Kind::Node.into(),
        filters: vec![Filter {
            key: "role".into(),
            value: "manager".into(),
        }],
        ..ListRequest::default()
    });
    // The role of the user may not show the nodes.
    let managers = managers.await.map(|reply| reply.into_inner().objects);
    let older = (managers.into_iter().flatten()).filter_map(|listed| match listed.object? {
        Object::Node(node) => node.description.filter(|own_build| own_build.level < own),
        _ => None,
    });
    let step = match Vec::from_iter(older.map(|node| node.hostname)).join(", ") {
        names if names.is_empty() => {
            "`rswarm status` on a manager names the host for which the upgrade waits".to_owned()
        }
        names => format!("upgrade the managers that lack rswarm 0.{own}: {names}"),
    };
    Err(Status::failed_precondition(format!(
        "E_LEVEL: rswarm 0.{own} changes no services, stacks or their objects while the cluster has level {}: {step}. Until then, \
         use the command of rswarm 0.{}. Nothing was changed",
        info.level,
        model::Level::PREVIOUS
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write<T>(call: &str, message: tonic::Request<T>, is_own_daemon: bool) -> Option<Write> {
        let mut request = Request::post(call).body(()).unwrap();
        *request.extensions_mut() = message.into_parts().1;
        Write::of(&request, is_own_daemon)
    }

    #[test]
    fn a_command_changes_no_workload_in_old_state_and_a_daemon_writes_no_spec() {
        let of = |call, is_own_daemon| write(call, tonic::Request::new(()), is_own_daemon);
        for call in SPEC_WRITES {
            assert_eq!(
                [of(call, false), of(call, true)],
                [Some(Write::Workload); 2],
                "{call}"
            );
        }
        for call in SERVICE_WRITES {
            assert_eq!(
                [of(call, false), of(call, true)],
                [Some(Write::Workload), None],
                "{call}"
            );
        }
        for call in [
            "/rswarm.control.Control/UpdateCluster",
            "/rswarm.control.Tokens/RevokeTokens",
        ] {
            assert_eq!(of(call, false), Some(Write::Other), "{call}");
        }
    }

    #[test]
    fn only_a_node_is_removed_from_old_state() {
        for (kind, expected) in [
            (Kind::Node, Write::Other),
            (Kind::Service, Write::Workload),
            (Kind::Secret, Write::Workload),
        ] {
            let request = removal(kind, "name".into(), false);
            assert_eq!(
                write("/rswarm.control.Control/Remove", request, false),
                Some(expected)
            );
        }
    }
}
