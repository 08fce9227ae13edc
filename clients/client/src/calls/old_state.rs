//! Keeps the writes of this client away from the leader of an earlier release, which would drop what it does not know.

use std::time::Duration;

use model::access::Role;
use proto::control::control_client::ControlClient;
use proto::control::problems_client::ProblemsClient;
use proto::control::{Filter, GetInfoRequest, ListProblemsRequest, ListRequest};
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
/// Longest wait for the conversion of the state. It follows the start of the last manager within seconds.
const CONVERSION_WAIT: Duration = Duration::from_secs(10);
/// Pause between two looks at the level of the state.
const PAUSE: Duration = Duration::from_millis(200);

/// Marks a request that each release takes whole.
#[derive(Clone, Copy)]
struct WithoutSpec;

/// The request for a change of a node. It passes during an upgrade, which may need a drain.
pub(crate) fn without_spec<T>(message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.extensions_mut().insert(WithoutSpec);
    request
}

/// What a request changes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Write {
    /// It carries a spec, and needs converted state.
    Spec,
    /// The previous release takes it whole.
    Other,
}

impl Write {
    /// The change of the cluster that a request makes; `None` if it needs no check. `is_own_daemon`: the daemon is this process.
    pub(super) fn of<B>(request: &Request<B>, is_own_daemon: bool) -> Option<Self> {
        let rpc = proto::authz::rpc(request.uri().path())?;
        if SPEC_WRITES.contains(&rpc.path) && request.extensions().get::<WithoutSpec>().is_none() {
            return Some(Self::Spec);
        }
        let is_write = rpc.answered_by == AnsweredBy::Leader && rpc.least_role() > Some(Role::Read);
        (is_write && !is_own_daemon).then_some(Self::Other)
    }
}

/// Checks that the cluster takes `write` whole. For a spec, it waits at most [`CONVERSION_WAIT`] for the conversion of the state.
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
        "E_LEVEL: rswarm 0.{own} writes no spec to a cluster of level {}, which could lose settings: {step}. Nothing was changed",
        info.level
    )))
}
