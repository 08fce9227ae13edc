//! Checks the calls of users to hosts, and writes their audit records.
//!
//! Only managers know the stack of a task. So the manager that receives a call finds the container in its state, and gives the host the
//! ID of the task in place of the user's text.

use std::sync::Arc;

use bytes::Bytes;
use manager_core::access::{self, Sight};
use manager_core::state::volumes::owner;
use manager_core::{Refusal, State};
use model::NodeId;
use model::access::Role;
use model::audit::AuditedObject;
use model::object::{Key, Object, Task};
use prost::Message;
use proto::authz::{HostRpc, Rpc};
use proto::channel::HOST_REQUEST_MAX;
use proto::roles::{Audited, Confined, Permission};
use proto::{control, host as w};
use tonic::Status;
use tonic::body::Body;

use super::{Gateway, Handlers, Request, Response, host_replies, messages};
use crate::rpc::status::refused;
use crate::rpc::writes::{NAMED_MAX, RequestOrigin};

/// Longest wait for the first message of a build. Its client may have to fetch or pack the context first.
const CONTEXT_LIMIT: std::time::Duration = std::time::Duration::from_secs(3600);

/// A request whose first field has the names of its objects.
#[derive(Message)]
struct FirstField {
    #[prost(string, repeated, tag = "1")]
    names: Vec<String>,
}

/// Whether a call gets an audit record, and the kind of the objects that its request names.
fn audited(rpc: &Rpc) -> Option<Option<&'static str>> {
    Some(Some(match rpc.audited {
        Audited::Never => return None,
        Audited::IfChanging if rpc.needs_only(Permission::View) => return None,
        Audited::IfChanging | Audited::Always => return Some(None),
        Audited::WithContainer => "container",
        Audited::WithImage => "image",
        Audited::WithVolume => "volume",
        Audited::WithNetwork => "network",
        Audited::WithRoute => "route",
    }))
}

fn decode<M: Message + Default>(message: &[u8]) -> Result<M, Status> {
    M::decode(Bytes::copy_from_slice(message))
        .map_err(|e| Status::invalid_argument(format!("the request cannot be read: {e}")))
}

/// Decodes a message, lets `change` check or change it, and encodes it again.
fn edit<M: Message + Default>(
    message: &[u8],
    change: impl FnOnce(&mut M) -> Result<(), Status>,
) -> Result<Vec<u8>, Status> {
    let mut decoded = decode(message)?;
    change(&mut decoded)?;
    Ok(decoded.encode_to_vec())
}

/// The ID of the prepared process that a request is about; empty: none.
fn prepared_id(name: HostRpc, message: &[u8]) -> Result<String, Status> {
    Ok(match name {
        HostRpc::Exec => decode::<w::ExecInput>(message)?.start.unwrap_or_default().exec,
        HostRpc::InspectExec => decode::<w::ExecRequest>(message)?.id,
        HostRpc::ResizeTerminal => decode::<w::ResizeTerminalRequest>(message)?.exec,
        _ => String::new(),
    })
}

/// One call to a host, as its user sees it.
struct HostCall<'a> {
    name: HostRpc,
    sight: Sight<'a>,
    node: NodeId,
    needs: Role,
    /// The prepared process that the call is about.
    prepared: Option<w::ExecStart>,
    /// The volumes of the host, if the call removes some.
    volumes: Vec<w::Volume>,
}

impl Gateway {
    /// Answers the call of a user to a host.
    pub(super) async fn pass_host_call(
        &self,
        rpc: &'static Rpc,
        origin: &RequestOrigin,
        request: Request,
        inner: impl Handlers,
    ) -> Result<Response, Status> {
        let name = rpc
            .of_host
            .expect("only the calls of host.proto go to a named host");
        let is_confined = origin.actor.token.is_some() && !origin.rights.is_admin();
        let audited = audited(rpc);
        if !is_confined && audited.flatten().is_none() && name != HostRpc::ResolveImage {
            if audited.is_some() {
                (self.manager.audit_start(&origin.actor, rpc.path, Vec::new())).await?;
            }
            return self.forward(rpc, request, inner).await;
        }
        let node = super::forward::node_in_metadata(&request)?.unwrap_or_else(|| self.manager.node_id());
        let (parts, body) = request.into_parts();
        let (first, rest) = match name {
            HostRpc::BuildImage => {
                messages::split_first_within(body, HOST_REQUEST_MAX, CONTEXT_LIMIT).await?
            }
            _ => messages::split_first(body, HOST_REQUEST_MAX).await?,
        };
        let prepared = match prepared_id(name, &first)? {
            id if id.is_empty() => None,
            id => {
                let asked = self.ask_host(
                    &parts,
                    (HostRpc::InspectExec, w::ExecRequest { id }.encode_to_vec()),
                    inner.clone(),
                );
                Some(decode::<w::ExecDetails>(&asked.await?)?.start.unwrap_or_default())
            }
        };
        let mut volumes = Vec::new();
        if is_confined && name == HostRpc::RemoveVolumes {
            let asked = self.ask_host(&parts, (HostRpc::ListVolumes, Vec::new()), inner.clone());
            volumes = decode::<w::ListVolumesReply>(&asked.await?)?.volumes;
        }
        let state = self.manager.known_state().unwrap_or_default();
        let call = HostCall {
            name,
            sight: Sight::new(&state, &origin.rights),
            node,
            needs: rpc.least_role().unwrap_or(Role::Admin),
            prepared,
            volumes,
        };
        let confined = is_confined.then(|| call.confine(&first)).transpose();
        let confined = confined.inspect_err(|status| {
            // Clients look for a container on one host after the other.
            if audited.is_some() || status.code() == tonic::Code::PermissionDenied {
                let objects = call.objects(audited.flatten().unwrap_or("container"), &first);
                (self.manager).audit_refusal(&origin.actor, rpc.path, objects, status.message());
            }
        })?;
        let message = confined.as_deref().unwrap_or(&first);
        if let Some(Some(kind)) = audited {
            let objects = call.objects(kind, message);
            self.manager.audit_start(&origin.actor, rpc.path, objects).await?;
        }
        // A stored login goes to another node only with a task that needs it.
        let is_lookup = name == HostRpc::ResolveImage && node == self.manager.node_id();
        let lookup = is_lookup.then(|| call.with_stored_login(message)).transpose()?;
        let message = lookup.as_deref().unwrap_or(message);
        let request = Request::from_parts(parts, messages::join(message, rest));
        let response = self.forward(rpc, request, inner).await?;
        Ok(match rpc.hide_secrets.filter(|_| is_confined) {
            Some(hide) => {
                let filter = host_replies::filter(name, self.manager.clone(), origin.rights.clone(), hide);
                response.map(|body| messages::rewritten(body, filter))
            }
            None => response,
        })
    }

    /// Makes another call to the host of a call, for facts that only the host has. Returns the encoded reply.
    async fn ask_host(
        &self,
        call: &http::request::Parts,
        (name, message): (HostRpc, Vec<u8>),
        inner: impl Handlers,
    ) -> Result<Bytes, Status> {
        let rpc = name.rpc();
        let body = messages::join(&message, Body::empty());
        let mut request = Request::from_parts(call.clone(), body);
        *request.uri_mut() = http::Uri::from_static(rpc.path);
        request.headers_mut().remove(http::header::CONTENT_LENGTH);
        let response = self.forward(rpc, request, inner).await?;
        if let Some(status) = Status::from_header_map(response.headers()) {
            return Err(status);
        }
        Ok(messages::split_first(response.into_body(), super::ANSWER_MAX)
            .await?
            .0)
    }
}

impl HostCall<'_> {
    /// Gives the lookup of an image the login of its stack, if the user has sent none.
    fn with_stored_login(&self, message: &[u8]) -> Result<Vec<u8>, Status> {
        edit(message, |r: &mut w::ResolveImageRequest| {
            if let Some(stack) = r.stack.as_deref().filter(|_| r.auth.is_none() && !r.cluster_only) {
                let stack = (!stack.is_empty()).then_some(stack);
                let login = access::login_for_lookup(self.sight, stack, &r.reference);
                // A public image needs no login, and the task of a private one reports a damaged login.
                r.stored_auth =
                    login.and_then(|(_, data)| proto::stored_login::decode(&data, &r.reference).ok()?);
            }
            Ok(())
        })
    }

    /// Returns the request with which the call stays inside the stacks of its user.
    fn confine(&self, message: &[u8]) -> Result<Vec<u8>, Status> {
        let same = |checked: Result<(), Status>| checked.map(|()| message.to_vec());
        if let Some(start) = &self.prepared {
            return same(self.enter(&mut start.clone()));
        }
        match self.name.rpc().confined {
            _ if self.needs == Role::Read && self.sight.sees_all() => same(Ok(())),
            Confined::ToAdmins => same(self.require(Role::Admin, None)),
            Confined::ToReadersOfAll => same(self.require(Role::Read, None)),
            Confined::ByReply => same(Ok(())),
            Confined::ByRequest => self.confine_request(message),
        }
    }

    /// Checks the objects that a request names. A request that this function cannot read needs an administrator.
    fn confine_request(&self, message: &[u8]) -> Result<Vec<u8>, Status> {
        let same = |checked: Result<(), Status>| checked.map(|()| message.to_vec());
        match self.name {
            HostRpc::FindContainer | HostRpc::InspectContainer | HostRpc::Top | HostRpc::ContainerChanges => {
                edit(message, |r: &mut w::ContainerRequest| {
                    self.name_task(&mut r.container)
                })
            }
            HostRpc::WaitContainer => edit(message, |r: &mut w::WaitContainerRequest| {
                self.name_task(&mut r.container)
            }),
            HostRpc::Stats => edit(message, |r: &mut w::StatsRequest| {
                r.containers.iter_mut().try_for_each(|name| self.name_task(name))
            }),
            HostRpc::Logs => edit(message, |r: &mut w::LogsRequest| self.name_logs(r)),
            HostRpc::CopyFrom => edit(message, |r: &mut w::CopyFromRequest| {
                self.name_task(&mut r.container)
            }),
            HostRpc::CopyTo => edit(message, |r: &mut w::CopyInput| {
                self.name_task(&mut r.start.get_or_insert_default().container)
            }),
            HostRpc::Exec => edit(message, |r: &mut w::ExecInput| {
                self.enter(r.start.get_or_insert_default())
            }),
            HostRpc::ForwardPort => edit(message, |r: &mut w::PortData| self.name_task(&mut r.container)),
            HostRpc::CreateExec => edit(message, |start: &mut w::ExecStart| self.enter(start)),
            HostRpc::ListVolumes => {
                same(self.check_volumes(&decode::<w::ListVolumesRequest>(message)?.names))
            }
            HostRpc::RemoveVolumes => {
                same(self.check_volumes(&decode::<w::RemoveVolumesRequest>(message)?.names))
            }
            HostRpc::InspectDocker => edit(message, |r: &mut w::InspectDockerRequest| {
                let prefix = format!("{}_", r.project);
                r.volumes
                    .retain(|name| self.sight.sees_all() || name.starts_with(&prefix));
                match r.data_root.is_empty() {
                    true => self.require(Role::Deploy, Some(&r.project)),
                    false => self.require(Role::Admin, None),
                }
            }),
            HostRpc::InspectProxy => {
                same(self.check_route(&decode::<control::InspectProxyRequest>(message)?.route))
            }
            HostRpc::RouteLogs => edit(message, |r: &mut control::RouteLogsRequest| {
                self.name_routes(&mut r.routes)
            }),
            HostRpc::ResolveImage => edit(message, |r: &mut w::ResolveImageRequest| {
                access::check_lookup(self.sight, &r.reference).map_err(|refusal| refused(&refusal))?;
                let stack = r.stack.as_deref().filter(|name| !name.is_empty());
                // The answer would tell what another stack runs.
                let is_foreign = self.require(Role::Deploy, stack).is_err();
                if let Some(wish) = &mut r.wish {
                    wish.is_of_token = true;
                    if is_foreign {
                        wish.service.clear();
                    }
                }
                if is_foreign {
                    r.stack = None;
                }
                Ok(())
            }),
            HostRpc::CheckLogin => {
                let registry = decode::<w::CheckLoginRequest>(message)?.registry;
                same(access::check_registry(self.sight, &registry).map_err(|refusal| refused(&refusal)))
            }
            _ => same(self.require(Role::Admin, None)),
        }
    }

    fn require(&self, role: Role, stack: Option<&str>) -> Result<(), Status> {
        self.sight
            .require(role, stack)
            .map_err(|refusal| refused(&refusal))
    }

    /// Replaces the user's name for a container by its ID in the runtime, if the user may make the call there.
    fn name_task(&self, reference: &mut String) -> Result<(), Status> {
        let task = match self.sight.containers(self.node, reference).as_slice() {
            [] => return Err(Status::not_found(format!("No such container: {reference:.200}"))),
            [task] => Arc::clone(task),
            many => {
                return Err(Status::invalid_argument(format!(
                    "container {reference} is ambiguous: {} containers match, so give a longer part of the ID or name",
                    many.len()
                )));
            }
        };
        *reference = task.id.runtime_id(
            task.companion_called(reference.trim_start_matches('/'))
                .unwrap_or_default(),
        );
        let (state, object) = (self.sight.state, Object::Task(task.clone()));
        self.require(self.needs, access::stack_of(state, &object))?;
        if self.needs == Role::Deploy {
            access::check_entry(state, &task).map_err(|refusal| refused(&refusal))?;
        }
        Ok(())
    }

    fn enter(&self, start: &mut w::ExecStart) -> Result<(), Status> {
        self.name_task(&mut start.container)?;
        // The streams of the main program give no more than an exec in its container does.
        if start.privileged {
            return Err(refused(&Refusal::forbidden(
                "E_ROLE: exec --privileged needs the role admin: use exec without --privileged",
            )));
        }
        Ok(())
    }

    fn name_logs(&self, request: &mut w::LogsRequest) -> Result<(), Status> {
        let mut kept = Vec::new();
        for mut name in std::mem::take(&mut request.containers) {
            match self.name_task(&mut name) {
                Ok(()) => kept.push(name),
                // The task has just been removed.
                Err(status) if request.lenient && status.code() == tonic::Code::NotFound => {}
                Err(status) => return Err(status),
            }
        }
        request.containers = kept;
        for id in std::mem::take(&mut request.kept_of) {
            // A removed service has no stack, so no token may read its logs. A foreign service looks the same.
            if let Some(service) = self.service(&id).filter(|service| self.sight.sees(service)) {
                self.require(self.needs, service.stack())?;
                request.kept_of.push(id);
            }
        }
        Ok(())
    }

    fn service(&self, id: &str) -> Option<Object> {
        self.sight.state.object(Key::Service(id.parse().ok()?))
    }

    fn check_volumes(&self, names: &[String]) -> Result<(), Status> {
        let state = self.sight.state;
        for name in names {
            let folder = self.volumes.iter().find(|volume| volume.name == *name);
            let stack = folder
                .map_or_else(
                    || owner::of(state, name),
                    |folder| owner::of_folder(state, name, &folder.labels, folder.is_unmanaged),
                )
                .stack();
            if !self.sight.sees_stack(stack) && !self.sight.borrows_volume(name) {
                return Err(Status::not_found(format!("get {name:.200}: no such volume")));
            }
            if self.needs > Role::Read {
                self.require(self.needs, stack)?;
            }
        }
        Ok(())
    }

    /// The names of the routes for which the user may make the call.
    fn routes(&self) -> impl Iterator<Item = String> {
        let services = self.sight.state.services();
        let own = services.filter(|service| self.sight.role_for_service(service) >= Some(self.needs));
        own.flat_map(|service| {
            Vec::from_iter(service.spec.effective_routes().iter().map(|route| route.name()))
        })
    }

    fn check_route(&self, name: &str) -> Result<(), Status> {
        if self.routes().any(|own| own == name) {
            return Ok(());
        }
        Err(Status::not_found(format!(
            "route {name:.200} not found: `rswarm route ls` shows those that exist"
        )))
    }

    fn name_routes(&self, names: &mut Vec<String>) -> Result<(), Status> {
        if self.sight.rights.has(self.needs, None) {
            return Ok(());
        }
        let own: std::collections::BTreeSet<String> = self.routes().collect();
        if let Some(foreign) = names.iter().find(|name| !own.contains(*name)) {
            return self.check_route(foreign);
        }
        // For the host, an empty list means all routes.
        if names.is_empty() {
            names.extend(own);
        }
        if names.is_empty() {
            return Err(Status::not_found("your stacks have no route"));
        }
        Ok(())
    }

    /// The objects of the call, for its audit record. Arguments of a command may be secret, so the record has only its name.
    fn objects(&self, kind: &str, message: &[u8]) -> Vec<AuditedObject> {
        let start = || {
            self.prepared
                .clone()
                .or_else(|| decode::<w::ExecInput>(message).ok()?.start)
        };
        let (names, detail) = match self.name {
            HostRpc::Exec => {
                let w::ExecStart { container, argv, .. } = start().unwrap_or_default();
                (
                    vec![container],
                    argv.first().map(|program| format!("Command: {program:.200}")),
                )
            }
            HostRpc::Debug => {
                let w::ExecStart {
                    container,
                    argv,
                    image,
                    ..
                } = start().unwrap_or_default();
                let program = argv.first().map(|program| format!(", command: {program:.200}"));
                (
                    vec![container],
                    Some(format!("Image: {image:.200}{}", program.unwrap_or_default())),
                )
            }
            HostRpc::ForwardPort => {
                let w::PortData { container, port, .. } = decode(message).unwrap_or_default();
                (vec![container], (port != 0).then(|| format!("Port: {port}")))
            }
            HostRpc::CopyTo => {
                let start = decode::<w::CopyInput>(message)
                    .unwrap_or_default()
                    .start
                    .unwrap_or_default();
                (vec![start.container], Some(format!("Path: {:.200}", start.path)))
            }
            HostRpc::CopyFrom => {
                let request = decode::<w::CopyFromRequest>(message).unwrap_or_default();
                (
                    vec![request.container],
                    Some(format!("Path: {:.200}", request.path)),
                )
            }
            HostRpc::BuildImage => {
                let options = decode::<w::Chunk>(message).unwrap_or_default().build;
                (options.map(|options| options.tags).unwrap_or_default(), None)
            }
            HostRpc::ImportVolumes => {
                let request = decode::<w::ImportVolumesRequest>(message).unwrap_or_default();
                (
                    request.volumes.into_iter().map(|volume| volume.name).collect(),
                    None,
                )
            }
            HostRpc::TagImage => {
                let request = decode::<w::TagImageRequest>(message).unwrap_or_default();
                (
                    vec![request.target],
                    Some(format!("Source: {:.200}", request.source)),
                )
            }
            HostRpc::CommitContainer => {
                let request = decode::<w::CommitContainerRequest>(message).unwrap_or_default();
                (
                    vec![request.container],
                    Some(format!("Image: {:.200}", request.reference)),
                )
            }
            HostRpc::ChangeContainer => {
                let request = decode::<w::ChangeContainerRequest>(message).unwrap_or_default();
                (
                    vec![request.container],
                    request.change.as_ref().map(change_in_words),
                )
            }
            _ => (decode::<FirstField>(message).unwrap_or_default().names, None),
        };
        let describe = |name: &String| {
            let mut object = audited_object(self.sight.state, self.node, kind, name);
            object.changes.extend(detail.clone());
            object
        };
        let logs =
            (self.name == HostRpc::Logs).then(|| decode::<w::LogsRequest>(message).unwrap_or_default());
        let kept = (logs.iter().flat_map(|logs| &logs.kept_of))
            .filter_map(|id| self.service(id))
            .map(|service| AuditedObject {
                kind: "service".into(),
                name: service.name().to_owned(),
                stack: service.stack().map(str::to_owned),
                changes: Vec::new(),
            });
        kept.chain(names.iter().map(describe)).take(NAMED_MAX).collect()
    }
}

fn change_in_words(change: &w::change_container_request::Change) -> String {
    use w::change_container_request::Change as C;
    match change {
        C::Start(_) => "start".into(),
        C::Stop(_) => "stop".into(),
        C::Restart(_) => "restart".into(),
        C::Kill(signal) => format!("kill {signal:.20}").trim_end().into(),
        C::Pause(_) => "pause".into(),
        C::Unpause(_) => "unpause".into(),
        C::Rename(name) => format!("rename to {name:.200}"),
        C::Update(_) => "update".into(),
    }
}

fn audited_object(state: &State, node: NodeId, kind: &str, name: &str) -> AuditedObject {
    let all = model::access::Rights::everywhere(Role::Admin);
    let tasks: Vec<&Arc<Task>> = match kind {
        "container" => Sight::new(state, &all).containers(node, name),
        _ => Vec::new(),
    };
    let companion = tasks.first().and_then(|task| task.companion_called(name));
    let changes = Vec::from_iter(companion.map(|name| format!("Container: {name:.200}")));
    let (kind, name, stack) = match (kind, tasks.as_slice()) {
        (_, [task]) => {
            let stack = access::stack_of(state, &Object::Task(Arc::clone(task))).map(str::to_owned);
            ("task", task.name(), stack)
        }
        ("volume", _) => (
            kind,
            format!("{name:.200}"),
            owner::of(state, name).stack().map(str::to_owned),
        ),
        _ => (kind, format!("{name:.200}"), None),
    };
    AuditedObject {
        kind: kind.into(),
        name,
        stack,
        changes,
    }
}

#[cfg(test)]
mod tests {
    use model::ServiceId;
    use model::access::{Grant, Rights};
    use model::object::{Meta, Service};
    use model::spec::{STACK_LABEL, ServiceSpec};

    use super::*;

    #[test]
    fn a_record_names_the_built_image_and_the_change_of_a_container() {
        let (state, rights) = (State::default(), Rights::everywhere(Role::Admin));
        let call = |name| HostCall {
            name,
            sight: Sight::new(&state, &rights),
            node: NodeId(1),
            needs: Role::Admin,
            prepared: None,
            volumes: Vec::new(),
        };
        let mut chunk = w::Chunk::default();
        chunk.build.get_or_insert_default().tags.push("web:2".into());
        let built = call(HostRpc::BuildImage).objects("image", &chunk.encode_to_vec());
        assert_eq!(built[0].name, "web:2");
        let request = w::ChangeContainerRequest {
            container: "db".into(),
            change: Some(w::change_container_request::Change::Kill("HUP".into())),
        };
        let changed = call(HostRpc::ChangeContainer).objects("container", &request.encode_to_vec());
        assert_eq!(changed[0].name, "db");
        assert_eq!(changed[0].changes, ["kill HUP"]);
    }

    #[test]
    fn only_operators_of_its_stack_get_the_kept_logs_of_a_service() {
        let mut spec = ServiceSpec {
            name: "shop_web".into(),
            ..ServiceSpec::default()
        };
        spec.labels.insert(STACK_LABEL.into(), "shop".into());
        let service = Service::new(ServiceId(1), Meta::default(), spec);
        let state = State::from_objects(1, [Object::Service(Arc::new(service))]);
        for (name, role, stack, service, wanted) in [
            ("an operator", Role::Operate, "shop", 1, Ok(true)),
            (
                "a viewer",
                Role::Read,
                "shop",
                1,
                Err(tonic::Code::PermissionDenied),
            ),
            ("a foreign token", Role::Deploy, "blog", 1, Ok(false)),
            ("a removed service", Role::Deploy, "shop", 2, Ok(false)),
        ] {
            let rights = Rights(vec![Grant {
                role,
                stack: Some(stack.into()),
            }]);
            let call = HostCall {
                name: HostRpc::Logs,
                sight: Sight::new(&state, &rights),
                node: NodeId(1),
                needs: Role::Operate,
                prepared: None,
                volumes: Vec::new(),
            };
            let request = w::LogsRequest {
                kept_of: vec![ServiceId(service).to_string()],
                ..w::LogsRequest::default()
            };
            let sent = call
                .confine(&request.encode_to_vec())
                .map_err(|status| status.code());
            let is_asked = sent.map(|sent| !decode::<w::LogsRequest>(&sent).unwrap().kept_of.is_empty());
            assert_eq!(is_asked, wanted, "{name}");
        }
    }
}
