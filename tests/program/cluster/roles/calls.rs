//! The table of all rpcs: each user makes each call, for the own and for the foreign stack. Calls to hosts go to a worker.

use std::collections::BTreeSet;

use http_body_util::{BodyExt, Full};
use libtest_mimic::Failed;
use model::access::Role::{Admin, Deploy, Operate, Read};
use prost::Message;
use proto::control as c;
use proto::host as h;
use proto::types::{self, Kind};
use proto::user_port::PortTrust;
use tonic::Code::{self, FailedPrecondition, InvalidArgument, NotFound};
use tonic::Status;
use tonic::codegen::{Service, http};
use tonic::transport::Channel;

use super::team::Needs::{self, All, Any, In};
use super::team::{Team, USERS, leak};
use crate::bed::{Outcome, equal};

const WORKER: u8 = 3;

/// Administrators make these calls, with an empty request.
const OF_ADMINS: &str = "InitCluster JoinCluster Unlock UpdateCluster UpdateAcme JoinToken UnlockKey RotateAuthority Backup RestoreCluster \
    LeaveCluster RebootNodes CancelReboots RehomeVolume ListAccess UpdateApi CreateToken RotateToken RevokeTokens PutProvider RemoveProviders AddBinding RemoveBindings \
    UpdatePolicy LoadImage SaveImages ImportImage CompareContext BuildImage ForwardSshAgent PullImage PushImage PruneBuilds \
    ImageHistory TagImage RemoveImages PruneImages Prune CreateVolume CreateContainer ChangeContainer RemoveContainer \
    Debug CommitContainer CreateHostNetwork RemoveHostNetwork ConnectContainer DisconnectContainer ImportVolumes MakeFolders";
/// Everybody makes these calls, also without a token.
const OF_VISITORS: &str = "AcceptInvitation ListLoginProviders BeginLogin FinishLogin BeginDeviceLogin PollDeviceLogin ExchangeIdToken";
/// No user makes the calls of these services, or these calls.
const OF_NODES: &str =
    "Ca Raft Dispatcher Announcements Images Copies NoteUses SearchAudit CopyAudit CopyUsage";
/// These would end the table if they were carried out. Other scenarios make them.
const NOT_CARRIED_OUT: [&str; 2] = ["RotateAuthority", "LogOut"];

/// The objects of one stack.
struct Aim {
    stack: String,
    task: String,
    /// A prepared process in the task.
    exec: String,
    /// A service without tasks.
    idle: Option<types::ServiceSpec>,
}

/// The name of the rpc, who may call it, the request, and the answer to a permitted call: its code, and a text in it.
type Row = (&'static str, Needs, Vec<u8>, Code, &'static str);

/// A message with these fields, and default values in all others.
macro_rules! m {
    ($message:ty { $($field:ident: $value:expr),* }) => {{
        #[allow(unused_mut, reason = "some messages have no fields")]
        let mut message = <$message>::default();
        $(message.$field = $value.into();)*
        message
    }};
}

fn row(name: &'static str, needs: Needs, request: impl Message, shows: &'static str) -> Row {
    (name, needs, request.encode_to_vec(), Code::Ok, shows)
}

/// A call whose handler refuses it for a reason that has nothing to do with rights.
fn failing(name: &'static str, needs: Needs, request: impl Message, code: Code) -> Row {
    (name, needs, request.encode_to_vec(), code, "")
}

#[rustfmt::skip]
fn reads(aim: &Aim) -> Vec<Row> {
    let (stack, name) = (&*aim.stack, |key: &str| format!("{}_{key}", aim.stack));
    let get = |kind: Kind, reference: &str| m!(c::GetRequest { kind: kind, reference: reference });
    let kinds = [Kind::Service, Kind::Task, Kind::Network, Kind::Secret, Kind::Config, Kind::Stack];
    let lists = kinds.map(|kind| row("List", Any(Read), m!(c::ListRequest { kind: kind }), "shop"));
    let others = [Kind::Cluster, Kind::Node, Kind::Volume, Kind::Certificate, Kind::Issuers, Kind::Access];
    let every_kind = Vec::from_iter(kinds.iter().chain(&others).map(|kind| i32::from(*kind)));
    let first = c::StackPoint { point: Some(c::stack_point::Point::Revision(1)) };
    let mut rows = vec![
        row("GetInfo", Any(Read), (), "h"),
        row("Get", In(Read), get(Kind::Service, &name("web")), "KEY="),
        row("Get", In(Read), get(Kind::Task, &aim.task[..12]), "KEY="),
        row("Get", In(Read), get(Kind::Secret, &name("key")), "_key"),
        row("Get", In(Read), get(Kind::Stack, stack), ""),
        failing("Get", Any(Read), get(Kind::Access, "user0"), NotFound),
        row("Watch", Any(Read), m!(c::WatchRequest { kinds: every_kind }), "shop_web"),
        row("Watch", In(Read), m!(c::WatchRequest { service: name("web") }), "KEY="),
        row("ServiceHistory", In(Read), get(Kind::Service, &name("idle")), "KEY="),
        row("AwaitResult", Any(Read), m!(c::AwaitResultRequest { services: vec![name("idle")] }), ""),
        row("ServiceWhy", In(Read), get(Kind::Service, &name("idle")), ""),
        row("StackHistory", In(Read), m!(c::StackHistoryRequest { namespace: stack }), "_web"),
        row("CompareStack", In(Read), m!(c::CompareStackRequest { namespace: stack, point: first }), "KEY="),
        row("ListRoutes", Any(Read), (), "shop.test"),
        row("ListClusterVolumes", Any(Read), (), "shop_data"),
        row("GetReboots", Any(Read), (), ""),
        row("ListProblems", Any(Read), (), ""),
        row("ListProblems", In(Read), m!(c::ListProblemsRequest { stack: stack }), ""),
        row("GetCapacity", Any(Read), (), ""),
        row("UsageHistory", In(Read), m!(c::UsageHistoryRequest { kind: Kind::Service, reference: name("web") }), ""),
        row("ListAudit", Any(Operate), (), "shop"),
        row("ListPolicies", Any(Read), (), ""),
        row("WhoAmI", Any(Read), (), "user"),
        failing("SignClientKey", Any(Read), (), InvalidArgument),
        // It needs the session of a browser.
        failing("ApproveDeviceLogin", Any(Read), (), Code::PermissionDenied),
        row("LogOut", Any(Read), (), ""),
    ];
    rows.extend(lists);
    rows.extend(others.map(|kind| row("List", Any(Read), m!(c::ListRequest { kind: kind }), "")));
    rows
}

#[rustfmt::skip]
fn on_hosts(aim: &Aim) -> Vec<Row> {
    let (task, volumes) = (&*aim.task, || vec![format!("{}_data", aim.stack)]);
    let (container, route) = (|| m!(h::ContainerRequest { container: task }), format!("{}.test", aim.stack));
    let start = || m!(h::ExecStart { container: task, argv: ["cat", "/www/index.html"].map(String::from) });
    let exec = |start: h::ExecStart| m!(h::ExecInput { start: start });
    vec![
        row("ListContainers", Any(Read), (), "shop_web"),
        row("FindContainer", In(Read), container(), "_web"),
        row("InspectContainer", In(Read), container(), "KEY="),
        row("WaitContainer", In(Read), container(), ""),
        row("Top", In(Read), container(), "sleep"),
        row("Stats", Any(Read), (), "shop_web"),
        row("Stats", In(Read), m!(h::StatsRequest { containers: [task.into()] }), "_web"),
        row("Events", Any(Read), m!(h::EventsRequest { since_ns: 1u64, until_ns: now_ns() }), "shop_web"),
        row("ListImages", Any(Read), (), "web:v1"),
        row("InspectImage", All(Read), m!(h::ImageRequest { reference: "web:v1" }), "httpd"),
        row("DiskUse", All(Read), (), ""),
        row("ListHostNetworks", Any(Read), (), ""),
        row("ListVolumes", Any(Read), (), ""),
        row("InspectDocker", In(Deploy), m!(h::InspectDockerRequest { project: &*aim.stack }), ""),
        row("InspectDocker", All(Admin), m!(h::InspectDockerRequest { project: &*aim.stack, data_root: "/absent" }), ""),
        row("InspectProxy", In(Read), m!(c::InspectProxyRequest { route: &*route }), ""),
        row("RouteLogs", In(Operate), m!(c::RouteLogsRequest { routes: [route] }), ""),
        row("Logs", In(Operate), m!(h::LogsRequest { containers: [task.into()] }), "started"),
        row("ForwardPort", In(Deploy), m!(h::PortData { container: task }), ""),
        failing("ForwardPort", In(Deploy), m!(h::PortData { container: task, port: 9u32 }), Code::Aborted),
        row("Exec", In(Deploy), exec(start()), "hello"),
        row("Exec", All(Admin), exec(h::ExecStart { privileged: true, ..start() }), "hello"),
        row("Exec", In(Deploy), exec(h::ExecStart { user: "0".into(), ..start() }), "hello"),
        row("CreateExec", In(Deploy), start(), ""),
        row("InspectExec", In(Deploy), m!(h::ExecRequest { id: &*aim.exec }), "cat"),
        failing("ResizeTerminal", In(Deploy), m!(h::ResizeTerminalRequest { exec: &*aim.exec }), Code::Unknown),
        row("Exec", In(Deploy), exec(m!(h::ExecStart { exec: &*aim.exec })), "hello"),
        row("CopyFrom", In(Deploy), m!(h::CopyFromRequest { container: task, path: "/www" }), "hello"),
        failing("CopyTo", In(Deploy), m!(h::CopyInput { start: m!(h::CopyStart { container: task, path: "/www" }) }), Code::Unknown),
        row("ContainerChanges", In(Deploy), container(), ""),
        failing("RemoveVolumes", In(Deploy), m!(h::RemoveVolumesRequest { names: volumes() }), FailedPrecondition),
        row("ResolveImage", Any(Deploy), m!(h::ResolveImageRequest { reference: "web:v1", cluster_only: true }), ""),
        row("ResolveImage", All(Admin), m!(h::ResolveImageRequest { reference: "localhost:1/a", cluster_only: true }), ""),
        failing("CheckLogin", Any(Deploy), m!(h::CheckLoginRequest { registry: "registry.test" }), InvalidArgument),
        failing("CheckLogin", All(Admin), m!(h::CheckLoginRequest { registry: "localhost:1" }), InvalidArgument),
        failing("SearchImages", All(Admin), m!(h::SearchImagesRequest { term: "localhost:1/a" }), Code::Unknown),
    ]
}

#[rustfmt::skip]
fn writes(aim: &Aim) -> Vec<Row> {
    let (stack, idle) = (&*aim.stack, &*format!("{}_idle", aim.stack));
    let spec = |spec| c::Spec { spec: Some(spec) };
    let labels = [(model::spec::STACK_LABEL.to_owned(), aim.stack.clone())];
    let config = m!(types::ConfigSpec { name: format!("{stack}_more"), labels: labels, data: "text" });
    let service = spec(c::spec::Spec::Service(aim.idle.clone().unwrap_or_default()));
    let receiver = m!(types::Receiver { name: "team", stack: stack, address: "http://localhost:1/hook" });
    let team = || m!(c::ReceiverRequest { name: format!("{stack}/team") });
    let repository = m!(types::FollowedRepository { url: "http://localhost:1/project" });
    let empty = m!(c::DeployStackRequest { stack: m!(types::StackSpec { namespace: stack, configs: [config.clone()] }) });
    vec![
        row("ScaleServices", In(Operate), m!(c::ScaleServicesRequest { scales: [m!(c::Scale { reference: idle })] }), ""),
        row("SwitchServices", In(Operate), m!(c::SwitchServicesRequest { references: [idle.to_string()] }), ""),
        row("RebalanceService", In(Operate), m!(c::RebalanceServiceRequest { reference: idle, dry_run: true }), ""),
        failing("SteerRollout", In(Operate), m!(c::SteerRolloutRequest { reference: idle }), Code::Unknown),
        failing("RunJob", In(Operate), m!(c::RunJobRequest { reference: idle }), Code::Unknown),
        failing("RenewCertificate", Any(Deploy), m!(c::RenewCertificateRequest { host: "shop.test" }), Code::Unknown),
        row("Update", In(Deploy), m!(c::UpdateRequest { reference: idle, spec: service }), ""),
        row("Update", All(Admin), m!(c::UpdateRequest { reference: "h3", spec: spec(c::spec::Spec::Node(m!(types::NodeSpec {}))) }), ""),
        row("PreviewChange", In(Operate), m!(c::PreviewChangeRequest { change: c::preview_change_request::Change::Rollback(m!(c::RollbackServiceRequest { reference: idle })) }), ""),
        row("PreviewChange", All(Admin), m!(c::PreviewChangeRequest { change: c::preview_change_request::Change::Drain("h3".into()) }), ""),
        row("RollbackService", In(Operate), m!(c::RollbackServiceRequest { reference: idle }), ""),
        row("Create", In(Deploy), m!(c::CreateRequest { spec: spec(c::spec::Spec::Config(config)) }), ""),
        row("ReplaceFile", In(Deploy), m!(c::ReplaceFileRequest { kind: Kind::Config, reference: format!("{stack}_more"), data: b"new".to_vec() }), ""),
        row("StoreRegistryLogin", In(Deploy), m!(c::StoreRegistryLoginRequest { stack: stack, registry: "registry.test", username: "u", password: "p" }), ""),
        row("Remove", In(Deploy), m!(c::RemoveRequest { kind: Kind::Config, references: [format!("{stack}_more")] }), ""),
        row("CompareCopies", In(Deploy), m!(c::CompareCopiesRequest { service: idle.to_string() }), ""),
        row("GetRelease", In(Deploy), m!(c::GetReleaseRequest { namespace: stack }), ""),
        row("GetStackSource", In(Deploy), m!(c::GetStackSourceRequest { namespace: stack }), ""),
        row("PlanStack", In(Deploy), m!(c::PlanStackRequest { subject: c::plan_stack_request::Subject::Deploy(empty.clone()) }), "_more"),
        row("DeployStack", In(Deploy), empty, "_more"),
        row("CreateReceiver", In(Deploy), m!(c::CreateReceiverRequest { receiver: receiver }), ""),
        row("ListReceivers", In(Read), team(), "localhost"),
        row("ListReceivers", Any(Read), (), "shop/team"),
        failing("TestReceiver", In(Deploy), team(), FailedPrecondition),
        row("AddSilences", In(Deploy), m!(c::AddSilencesRequest { targets: [stack.to_owned()], duration_ns: 1u64 << 40 }), "shop/team"),
        row("EndSilences", In(Deploy), m!(c::EndSilencesRequest { targets: [stack.to_owned()] }), ""),
        row("RemoveReceiver", In(Deploy), team(), ""),
        failing("ClaimStack", In(Deploy), m!(c::ClaimStackRequest { stack: stack }), InvalidArgument),
        row("AgeRecipient", In(Deploy), m!(c::AgeRecipientRequest { stack: stack }), "age1"),
        row("FollowStack", In(Deploy), m!(c::FollowStackRequest { stack: stack, repository: repository, interval_ns: 1u64 << 40 }), ""),
        row("SteerFollow", In(Operate), m!(c::SteerFollowRequest { name: stack, verb: c::FollowVerb::Pause }), ""),
        row("ListFollows", In(Read), m!(c::ListFollowsRequest { name: stack }), "/project"),
        row("ListFollows", Any(Read), (), "shop"),
        row("SteerFollow", In(Deploy), m!(c::SteerFollowRequest { name: stack, verb: c::FollowVerb::End }), ""),
        row("RollbackStack", In(Deploy), m!(c::RollbackStackRequest { namespace: stack }), ""),
        row("RemoveStacks", In(Deploy), m!(c::RemoveStacksRequest { namespaces: [stack.into()] }), "_web"),
    ]
}

/// The volume has the scope `node`, so a permitted call is not valid.
#[rustfmt::skip]
fn of_volumes(aim: &Aim) -> Vec<Row> {
    let (name, key) = (&*format!("{}_data", aim.stack), &*format!("{}_key", aim.stack));
    let history = |from: &str, secret: &str| m!(c::VolumeHistoryRequest { name: name, from: from, secret: secret });
    let restore = || m!(c::RestoreVolumeRequest { name: name, id: "latest" });
    vec![
        row("DescribeVolumes", In(Read), m!(c::DescribeVolumesRequest { names: [name.into()] }), "_web"),
        row("DescribeVolumes", Any(Read), (), "shop_data"),
        failing("VolumeHistory", In(Read), history("", ""), InvalidArgument),
        failing("VolumeHistory", In(Deploy), history("no place", key), InvalidArgument),
        row("VolumeHistory", All(Admin), history("/no/backups", key), "/no/backups/shop_data"),
        failing("MoveVolume", In(Deploy), m!(c::MoveVolumeRequest { name: name }), InvalidArgument),
        failing("PromoteVolume", In(Deploy), m!(c::PromoteVolumeRequest { name: name }), InvalidArgument),
        failing("SnapshotVolume", In(Operate), m!(c::SnapshotVolumeRequest { name: name, id: "one" }), InvalidArgument),
        failing("BackUpVolume", In(Operate), m!(c::BackUpVolumeRequest { name: name }), InvalidArgument),
        failing("VerifyVolume", In(Operate), m!(c::VerifyVolumeRequest { name: name }), InvalidArgument),
        failing("RemoveSnapshot", In(Deploy), m!(c::RemoveSnapshotRequest { name: name, id: "one" }), InvalidArgument),
        failing("UpdateVolume", In(Deploy), m!(c::UpdateVolumeRequest { name: name }), InvalidArgument),
        failing("RestoreVolume", In(Deploy), restore(), InvalidArgument),
        failing("RestoreVolume", All(Admin), c::RestoreVolumeRequest { to: "other_new".into(), ..restore() }, InvalidArgument),
    ]
}

fn now_ns() -> u64 {
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(now.as_nanos()).unwrap_or(u64::MAX)
}

fn table(aim: &Aim) -> Vec<Row> {
    let of_admins = OF_ADMINS
        .split_whitespace()
        .map(|name| failing(name, All(Admin), (), Code::Unknown));
    [
        of_admins.collect(),
        reads(aim),
        on_hosts(aim),
        of_volumes(aim),
        writes(aim),
    ]
    .concat()
}

struct Port {
    channel: Channel,
    worker: String,
}

impl Port {
    /// Returns the code, and the messages or the error. Each call claims to be that of a socket's user, which must not count.
    async fn call(&self, token: Option<&str>, name: &str, message: &[u8]) -> Result<(Code, Vec<u8>), Failed> {
        let mut rpcs = proto::authz::TABLE.iter();
        let rpc = rpcs
            .find(|rpc| rpc.path.ends_with(name) && rpc.path.rsplit('/').next() == name.rsplit('/').next());
        let path = rpc.ok_or_else(|| format!("there is no rpc {name}"))?.path;
        let mut request = http::Request::post(format!("http://x{path}"))
            .header("content-type", "application/grpc")
            .header(proto::release::CLIENT_LEVEL, proto::release::level().number())
            .header(proto::status::OPERATOR, "root@h1");
        if let Some(token) = token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        if path.starts_with("/rswarm.host.") {
            request = request.header(proto::status::NODE, &self.worker);
        }
        let framed = [&[0][..], &u32::try_from(message.len())?.to_be_bytes(), message].concat();
        let request = request.body(tonic::body::Body::new(Full::new(hyper::body::Bytes::from(
            framed,
        ))))?;
        let mut channel = self.channel.clone();
        std::future::poll_fn(|cx| channel.poll_ready(cx)).await?;
        let (head, mut body) = channel.call(request).await?.into_parts();
        let (mut status, mut data) = (Status::from_header_map(&head.headers), Vec::new());
        while status.is_none() {
            match body.frame().await.ok_or("the reply has no status")??.into_data() {
                Ok(piece) => data.extend(piece),
                Err(frame) => status = frame.trailers_ref().and_then(Status::from_header_map),
            }
            // These streams have no end.
            if (name == "Watch" && data.len() > 5 || name == "WaitContainer" && data.len() >= 5)
                && data.len() - 5 >= u32::from_be_bytes(data[1..5].try_into()?) as usize
            {
                return Ok((Code::Ok, data));
            }
        }
        let status = status.ok_or("the reply has no status")?;
        data.extend(status.message().as_bytes());
        Ok((status.code(), data))
    }

    async fn aim(&self, admin: &str, stack: &str, task: String) -> Result<Aim, Failed> {
        let start = m!(h::ExecStart {
            container: &*task,
            argv: ["cat", "/www/index.html"].map(String::from)
        });
        let (_, exec) = self
            .call(Some(admin), "CreateExec", &start.encode_to_vec())
            .await?;
        let get = m!(c::GetRequest {
            kind: Kind::Service,
            reference: format!("{stack}_idle")
        });
        let (_, idle) = self.call(Some(admin), "Get", &get.encode_to_vec()).await?;
        let Some(types::object::Object::Service(idle)) = types::Object::decode(&idle[5..])?.object else {
            return Err("there is no such service".into());
        };
        let (stack, exec, idle) = (stack.into(), h::ExecRequest::decode(&exec[5..])?.id, idle.spec);
        Ok(Aim {
            stack,
            task,
            exec,
            idle,
        })
    }

    /// Checks the calls that no role decides, and that each other rpc has a row.
    async fn check_others(&self, admin: &str, rows: &[Row], problems: &mut Vec<String>) -> Outcome {
        let listed = BTreeSet::from_iter(rows.iter().map(|row| row.0));
        for rpc in proto::authz::TABLE {
            let names = Vec::from_iter(rpc.path.rsplit(['/', '.']).take(2));
            let is_among = |list: &str| list.split_whitespace().any(|name| names.contains(&name));
            let (code, said) = self.call(None, rpc.path, &[]).await?;
            let needs_token = code == Code::Unauthenticated && said.starts_with(b"E_TOKEN_MISSING");
            if needs_token == is_among(OF_VISITORS) {
                problems.push(format!("{} without a token: {code:?}", rpc.path));
            }
            if is_among(OF_NODES) {
                let (code, _) = self.call(Some(admin), rpc.path, &[]).await?;
                problems.extend(
                    (code != Code::PermissionDenied).then(|| format!("{} for admin: {code:?}", rpc.path)),
                );
            } else if !is_among(OF_VISITORS) && !listed.contains(names[0]) {
                problems.push(format!("{} has no row", rpc.path));
            }
        }
        Ok(())
    }
}

/// Whether the answer to a call is right. `Code::Unknown` in a row stands for each answer but a refusal.
fn is_right(
    user: &str,
    is_permitted: bool,
    (_, needs, _, wanted, shows): &Row,
    (code, said): (Code, &str),
) -> bool {
    let is_refused = matches!(code, Code::PermissionDenied | Code::Unauthenticated) && code != *wanted;
    if !is_permitted {
        return code == Code::PermissionDenied || code == NotFound && matches!(needs, In(_));
    }
    // A write of the administrator comes after the same one of another user.
    let is_open = *wanted == Code::Unknown || user == "admin" && matches!(needs, In(Operate | Deploy));
    let is_lost = code == NotFound && user != "admin" && matches!(needs, In(_));
    !is_refused
        && !is_lost
        && (is_open || code == *wanted && said.contains(shows))
        && leak(user, said).is_none()
}

pub(super) fn check(team: &Team<'_>) -> Outcome {
    let tasks = [team.task("shop", WORKER)?, team.task("blog", WORKER)?];
    let worker = team.bed.nodes(1)?[&team.bed.host(WORKER).name].id.clone();
    let (url, admin) = (team.url.parse()?, team.token("admin"));
    let tokens = USERS.map(|user| (user, team.token(user)));
    let run = async {
        let trust = PortTrust::Pin(admin.parse::<proto::token::TokenText>()?.pin);
        let channel = proto::user_port::connect(&url, &trust).await?;
        let (port, [shop, blog]) = (Port { channel, worker }, tasks);
        let shop = table(&port.aim(admin, "shop", shop).await?);
        let blog = table(&port.aim(admin, "blog", blog).await?);
        // No user may make the foreign following and receiver, and one may read them.
        for row in blog
            .iter()
            .filter(|row| matches!(row.0, "FollowStack" | "CreateReceiver"))
        {
            port.call(Some(admin), row.0, &row.2).await?;
        }
        let mut problems = Vec::new();
        port.check_others(admin, &shop, &mut problems).await?;
        for (own, foreign) in shop.iter().zip(&blog) {
            for (user, token) in tokens {
                for (stack, is_permitted) in own.1.cases(user) {
                    let row = if stack == "shop" { own } else { foreign };
                    if is_permitted && NOT_CARRIED_OUT.contains(&row.0) {
                        continue;
                    }
                    let (code, said) = port.call(Some(token), row.0, &row.2).await?;
                    let said = String::from_utf8_lossy(&said);
                    if !is_right(user, is_permitted, row, (code, &said)) {
                        let (name, leak) = (row.0, leak(user, &said));
                        problems.push(format!(
                            "{name} of {user} for {stack}: {code:?}, leak {leak:?}: {said:.160}"
                        ));
                    }
                }
            }
        }
        Ok::<_, Failed>(problems)
    };
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build();
    let problems = team.outside(|| runtime()?.block_on(run))??;
    problems
        .iter()
        .for_each(|problem| println!("    {}", problem.escape_debug()));
    equal("wrong answers to calls", problems.len(), 0)
}
