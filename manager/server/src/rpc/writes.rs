//! The user behind a call, and the one way on which the changes of users reach the log.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use manager_core::access::{self, ImageQuestion, Sight, transients};
use manager_core::{
    Action, Admitted, Kind, Refusal, RefusalKind, RequestId, State, admit, audit, problems, upgrade,
};
use model::access::{Rights, Role};
use model::audit::{Actor, AuditedObject};
use model::object::{Key, Object};
use model::{Level, Timestamp};
use parking_lot::Mutex;
use proto::authz::Rpc;
use proto::roles::Permission;
use proto::status;
use tonic::{Request, Status};

use super::registries::CONFIRM_LIMIT;
use super::route_secrets;
use crate::clock::wall_clock;
use crate::leader::write_queue::WriteError;
use crate::node::Manager;
use crate::raft::ProposeError;
use crate::random::RandomIds;

/// Key of the gRPC metadata with the ID of a request. All repetitions of a request have the same ID.
pub const REQUEST: &str = "rswarm-request";
/// Maximum number of objects that the audit record of a refusal or of a call to a host names.
pub(super) const NAMED_MAX: usize = 16;
/// The call that creates one object.
const CREATE: &str = "/rswarm.control.Control/Create";
/// The call of a deploy, and of its later steps.
pub(super) const DEPLOY: &str = "/rswarm.control.Control/DeployStack";
/// The calls that change a spec only by going back to an earlier one.
const ROLLBACKS: [&str; 4] = [
    ROLLBACK_STACK,
    "/rswarm.control.Control/PreviewChange",
    "/rswarm.control.Control/RollbackService",
    "/rswarm.control.Control/SteerRollout",
];
pub(super) const ROLLBACK_STACK: &str = "/rswarm.control.Control/RollbackStack";

/// The user who sent a request. The gateway adds it to each call of a user; a call without it has no rights.
#[derive(Debug, Clone, Default)]
pub(crate) struct RequestOrigin {
    /// The user.
    pub(crate) actor: Actor,
    /// The rights of the user when the call arrived.
    pub(crate) rights: Rights,
    /// HTTP/2 path of the gRPC method.
    pub(crate) path: &'static str,
    /// The level of the client's program, or the lowest one if it names none; absent: the leader itself makes the change.
    client_level: Option<Level>,
    /// The least role for the method; absent: the method may change only records about access.
    needs: Option<Role>,
    id: Option<RequestId>,
    /// ID of the `docker stack deploy` that makes the call.
    pub(crate) docker_deploy: Option<u64>,
    /// The objects that the request names, for the audit record of a refusal.
    named: Vec<(Kind, String)>,
}

impl RequestOrigin {
    /// The origin of a call of `rpc`.
    pub(super) fn new(actor: Actor, rights: Rights, rpc: &Rpc) -> Self {
        let is_personal = rpc.needs_only(Permission::LogIn) || rpc.needs_only(Permission::OwnToken);
        Self {
            actor,
            rights,
            path: rpc.path,
            needs: (!is_personal).then(|| rpc.least_role().unwrap_or(Role::Admin)),
            ..Self::default()
        }
    }

    /// The origin of a call that has passed the gateway.
    pub(crate) fn of<T>(request: &Request<T>) -> Self {
        let level = request.metadata().get(proto::release::CLIENT_LEVEL);
        Self {
            id: request_id(request),
            docker_deploy: (request.metadata().get(status::DOCKER_DEPLOY))
                .and_then(|text| text.to_str().ok()?.parse().ok()),
            client_level: Some(Level::new(
                level
                    .and_then(|text| text.to_str().ok()?.parse().ok())
                    .unwrap_or(0),
            )),
            ..request.extensions().get().cloned().unwrap_or_default()
        }
    }

    /// The same origin for a request that is carried out again when the client repeats it.
    #[must_use]
    pub(crate) fn without_id(self) -> Self {
        Self { id: None, ..self }
    }

    /// Adds objects that the request names.
    #[must_use]
    pub(crate) fn naming<'a>(mut self, kind: Kind, references: impl IntoIterator<Item = &'a String>) -> Self {
        let named = references.into_iter().take(NAMED_MAX);
        (self.named).extend(named.map(|text| (kind, text.chars().take(128).collect())));
        self
    }

    /// The rights of the user in a state, which may be newer than the one that the gateway has seen.
    ///
    /// # Errors
    /// The token of the user was revoked. The gateway has checked its expiry.
    pub(crate) fn rights_in(&self, state: &State) -> Result<Cow<'_, Rights>, Refusal> {
        match self.actor.token {
            Some(token) => access::roles(state, token).map(Cow::Owned),
            None => Ok(Cow::Borrowed(&self.rights)),
        }
    }

    /// The part of `rights` with which the call writes. The deploy of a child has no role outside it.
    pub(super) fn narrowed(&self, state: &State, rights: &Rights) -> Rights {
        let stack = self.named.first().filter(|_| self.path == DEPLOY);
        transients::rights_inside(state, rights, stack.map(|(_, name)| name.as_str()))
    }

    /// Makes a decision for this user: completes its changes, and refuses those that the user may not make.
    pub(crate) fn decide(
        &self,
        state: &State,
        mut decide: impl FnMut(&State) -> Result<Admitted, Refusal>,
    ) -> Result<Admitted, Refusal> {
        let rights = self.rights_in(state)?;
        let Some(needs) = self.needs else {
            let admitted = decide(state)?;
            let is_about_access = |action: &Action| {
                matches!(
                    action,
                    Action::Put(Object::Access(_)) | Action::Delete(Key::Access(_))
                )
            };
            if self.path.is_empty() || !admitted.txn.actions.iter().all(is_about_access) {
                return Err(Refusal::forbidden("this call may change only tokens"));
            }
            return Ok(admitted);
        };
        if rights.strongest() < Some(needs) {
            return Err(access::lacks_role(&rights, needs, None));
        }
        let mut admitted = access::decide_as(state, &self.narrowed(state, &rights), needs, |state| {
            route_secrets::checked(state, decide(state)?)
        })?;
        if let Some(client) = self.client_level.filter(|_| !ROLLBACKS.contains(&self.path)) {
            upgrade::check_settings_kept(state, &admitted.txn, client)?;
        }
        (admitted.warnings).extend(problems::one_worker_warnings(state, &admitted.txn));
        if self.path == CREATE {
            admitted
                .warnings
                .extend(transients::creation_warning(state, &admitted.txn));
        }
        access::follow::add_consequences(state, admitted, &self.actor, ROLLBACKS.contains(&self.path))
    }

    /// Refuses the change of a client that may only read. Each client may log in, because it needs that to read.
    pub(super) fn check_client(&self) -> Result<(), Refusal> {
        (self.needs.and(self.client_level)).map_or(Ok(()), upgrade::check_client)
    }

    /// The objects that the request names, as the audit log shows them.
    pub(super) fn objects(&self, state: &State) -> Vec<AuditedObject> {
        let all = Rights::everywhere(Role::Admin);
        let describe = |(kind, reference): &(Kind, String)| {
            let found = Sight::new(state, &all).find(*kind, reference).ok();
            let object = found.and_then(|key| state.object(key));
            let stack = match &object {
                _ if *kind == Kind::Stack => Some(reference.as_str()),
                Some(object) => access::stack_of(state, object),
                None => access::stack_by_name(state, reference),
            };
            AuditedObject {
                kind: kind.as_str().into(),
                name: object.as_ref().map_or(reference.as_str(), Object::name).into(),
                stack: stack.map(str::to_owned),
                changes: Vec::new(),
            }
        };
        self.named.iter().map(describe).collect()
    }
}

/// Gives a call the rights of a socket's user. It is for tests that serve a manager without its gateway.
pub fn as_administrator(call: &mut tonic::Extensions) {
    call.insert(RequestOrigin {
        rights: Rights::everywhere(Role::Admin),
        needs: Some(Role::Admin),
        ..RequestOrigin::default()
    });
}

/// Returns the ID of a request, which is the same in all repetitions of the request. None if the metadata contains no
/// ID.
fn request_id<T>(request: &Request<T>) -> Option<RequestId> {
    let text = request.metadata().get(REQUEST)?.to_str().ok()?;
    let (id, digest) = text.split_once('-')?;
    let id = u128::from_str_radix(id, 16).ok().filter(|id| *id != 0)?;
    Some(RequestId {
        id,
        digest: u64::from_str_radix(digest, 16).ok()?,
    })
}

impl Manager {
    /// Writes a refusal to the audit log if the rights of the user may be its reason.
    pub(super) fn audit_if_about_rights(&self, origin: &RequestOrigin, state: &State, refusal: &Refusal) {
        let is_own = |(kind, name): &(Kind, String)| access::is_own_name(state, &origin.rights, *kind, name);
        // A foreign object is "not found", so such a refusal counts too.
        let is_about_rights = match refusal.kind() {
            RefusalKind::Forbidden | RefusalKind::Policy | RefusalKind::Denied => true,
            // Clients create an object to learn whether they must update it.
            RefusalKind::AlreadyExists if origin.path == CREATE && origin.named.iter().any(is_own) => false,
            RefusalKind::NotFound | RefusalKind::AlreadyExists => !origin.rights.is_admin(),
            _ => false,
        };
        if is_about_rights {
            self.audit_refusal(
                &origin.actor,
                origin.path,
                origin.objects(state),
                &refusal.to_string(),
            );
        }
    }

    /// Calls `decide` with the newest state, and writes its changes together with their audit record, if the user may make them.
    /// Returns the result of `decide`, and the index of the log entry.
    pub(crate) async fn write(
        &self,
        origin: RequestOrigin,
        decide: impl FnMut(&State, Timestamp, &mut RandomIds) -> Result<Admitted, Refusal> + Send + 'static,
    ) -> Result<(Admitted, u64), Status> {
        let written = self.carry_out(Arc::new(origin), Box::new(decide)).await?;
        written.map_err(|refusal| WriteError::Refused(refusal).into())
    }

    /// As [`Self::write`], for a change that the leader makes for the author of a deploy. It has the author's present rights, and the
    /// checks and the audit record of the rpc at `path`. The inner error is a refusal, also for a revoked token.
    ///
    /// # Errors
    /// A fault that may pass: this node no longer leads, or the audit log or a registry does not answer.
    pub(crate) async fn write_as_author(
        &self,
        author: &Actor,
        (stack, path): (&str, &str),
        decide: impl FnMut(&State, Timestamp, &mut RandomIds) -> Result<Admitted, Refusal> + Send + 'static,
    ) -> Result<Result<(Admitted, u64), Refusal>, Status> {
        let state = self.require_cluster()?.log.read();
        let rights = match author.token.map(|token| access::roles(&state, token)) {
            None => Rights::everywhere(Role::Admin),
            Some(Ok(rights)) => self.audit_ready().map(|()| rights)?,
            Some(Err(refusal)) => return Ok(Err(refusal)),
        };
        drop(state);
        let rpc = proto::authz::rpc(path).expect("the callers name rpcs of the table");
        let origin = RequestOrigin::new(author.clone(), rights, rpc).naming(Kind::Stack, [&stack.to_owned()]);
        self.carry_out(Arc::new(origin), Box::new(decide)).await
    }

    /// A decision cannot wait for a registry. So it is made again when the registries have answered its questions.
    async fn carry_out(
        &self,
        origin: Arc<RequestOrigin>,
        decide: Decision,
    ) -> Result<Result<(Admitted, u64), Refusal>, Status> {
        if let Err(refusal) = origin.check_client() {
            return Ok(Err(refusal));
        }
        let write = Arc::new(Mutex::new(UserWrite {
            decide,
            confirmed: BTreeSet::new(),
            open: Vec::new(),
        }));
        let cluster = self.require_cluster()?;
        let end = tokio::time::Instant::now() + CONFIRM_LIMIT;
        let refusal = loop {
            let (user, own) = (origin.clone(), write.clone());
            let (volumes, images) = (
                cluster.dispatcher.volumes.clone(),
                cluster.dispatcher.images.clone(),
            );
            let written = cluster.writer.write_once(origin.id, move |state, now, ids| {
                let mut own = own.lock();
                let UserWrite {
                    decide,
                    confirmed,
                    open,
                } = &mut *own;
                let admitted =
                    user.decide(state, |state| volumes.reviewed(state, decide(state, now, ids)?))?;
                if !user.narrowed(state, &user.rights).is_admin() {
                    let questions = images.questions(state, &admitted.txn)?;
                    *open = questions.difference(confirmed).cloned().collect();
                    if !open.is_empty() {
                        return Err(Refusal::forbidden("no registry has confirmed the images"));
                    }
                }
                let mut admitted = admitted.signed(&user.actor.name, now);
                if let Some(id) = user.docker_deploy {
                    admit::join_docker_deploy(state, &mut admitted.txn, id, now);
                }
                if !admitted.txn.is_empty() {
                    let record = audit::record(state, &admitted.txn, &user.actor, user.path, wall_clock());
                    admitted.txn.actions.extend(record);
                }
                Ok(admitted)
            });
            let refusal = match written.await {
                Ok(written) => return Ok(Ok(written)),
                Err(WriteError::Refused(refusal)) => refusal,
                Err(error @ WriteError::Log(ProposeError::NotLeader { .. })) => {
                    return Err(status::not_leader(error.to_string(), cluster.log.leader()));
                }
                Err(error @ WriteError::Log(_)) => return Err(error.into()),
            };
            let open = std::mem::take(&mut write.lock().open);
            if open.is_empty() {
                break refusal;
            }
            if let Some(refusal) = self.denied_image(&open, end).await? {
                break refusal;
            }
            write.lock().confirmed.extend(open);
        };
        self.audit_if_about_rights(&origin, &cluster.log.read(), &refusal);
        Ok(Err(refusal))
    }
}

/// Decides about a request with the newest state. A write and a preview call the same function.
pub(super) type Decision =
    Box<dyn FnMut(&State, Timestamp, &mut RandomIds) -> Result<Admitted, Refusal> + Send>;

/// The change of a user, with its questions to registries.
struct UserWrite {
    decide: Decision,
    confirmed: BTreeSet<ImageQuestion>,
    open: Vec<ImageQuestion>,
}
