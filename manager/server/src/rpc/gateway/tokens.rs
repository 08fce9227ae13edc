//! The calls of the port for users: finds the rights of a token, and lets visitors without one log in.

use std::collections::BTreeSet;
use std::net::IpAddr;

use manager_core::{Refusal, RefusalKind, State, access};
use model::AccessId;
use model::access::Rights;
use model::audit::{Actor, AuditedObject};
use proto::authz::{self, Rpc, Standing};
use proto::roles::{AnsweredBy, Permission};
use proto::status::{ACCEPT_OLD, AFTER_READ, BAD_TOKEN, NODE};
use tonic::Status;
use tonic::body::Body;
use tonic::metadata::MetadataValue;

use super::messages::{self, Rewrite};
use super::token_watch::Bearer;
use super::visitor_limit::VISITOR_REQUEST_MAX;
use super::{Gateway, Handlers, Request, Response};
use crate::rpc::status::refused;
use crate::rpc::writes::{NAMED_MAX, RequestOrigin};

/// The name of a visitor in the audit log.
const ANONYMOUS: &str = "anonymous";
/// The calls whose handlers hide the values in each object by the role in its stack. The gateway hides them in all other replies.
const HIDE_BY_STACK: [&str; 5] = ["List", "Get", "Watch", "ServiceHistory", "CompareStack"];

/// The user with a token, or a visitor without one.
pub(super) fn actor(state: Option<&State>, token: Option<AccessId>, address: IpAddr) -> Actor {
    let known = token.and_then(|id| state?.token(id));
    Actor {
        name: known.map_or(ANONYMOUS, |token| &token.name).to_owned(),
        token,
        address: Some(address),
    }
}

/// What a user can do in place of a call that needs an administrator.
fn other_way(rpc: &Rpc) -> &'static str {
    match rpc.path.rsplit('/').next().unwrap_or_default() {
        "ChangeContainer" | "RemoveContainer" => {
            ". To restart the tasks of a service, use: rswarm service restart SERVICE"
        }
        "BuildImage" | "CompareContext" | "LoadImage" | "ImportImage" | "TagImage" => {
            ". To deploy an image, build it elsewhere, push it to a registry, and write `image:` in place of `build:`"
        }
        _ => "",
    }
}

fn stacks_of(rights: Rights) -> Vec<AuditedObject> {
    let names = BTreeSet::from_iter(rights.0.into_iter().filter_map(|grant| grant.stack));
    let stack = |name: String| AuditedObject {
        kind: "stack".into(),
        stack: Some(name.clone()),
        name,
        changes: Vec::new(),
    };
    names.into_iter().take(NAMED_MAX).map(stack).collect()
}

fn turned_away(refusal: &Refusal) -> Status {
    let mut status = refused(refusal);
    if refusal.kind() == RefusalKind::Denied {
        (status.metadata_mut()).insert(BAD_TOKEN, MetadataValue::from_static("1"));
    }
    status
}

impl Gateway {
    /// Answers a call of a client of the port for users.
    pub(super) async fn pass_visitor(
        &self,
        (bearer, address): (Option<Bearer>, IpAddr),
        mut request: Request,
        inner: impl Handlers,
    ) -> Result<Response, Status> {
        let rpc = authz::rpc(request.uri().path());
        let rpc = rpc.ok_or_else(|| Status::unimplemented("this manager does not know the call"))?;
        // A manager without a quorum does not know whether a token is still valid.
        request.headers_mut().remove(ACCEPT_OLD);
        request.headers_mut().remove(AFTER_READ);
        if rpc.allows(Standing::Visitor) {
            return self.pass_login(rpc, address, request, inner).await;
        }
        let bearer = bearer.ok_or_else(|| {
            Status::unauthenticated("E_TOKEN_MISSING: this call needs a token: log in with rswarm auth login")
        })?;
        let check = |state: &State| bearer.rights(state);
        let origin = self.authorize(rpc, (bearer.token(), address), check).await?;
        self.manager.audit_ready()?;
        let end = (rpc.is_stream)
            .then(|| self.tokens.follow(&self.manager, bearer, origin.rights.clone()))
            .transpose()?;
        if let Some(end) = &end {
            request = request.map(|body| messages::guarded(body, end.clone(), false));
        }
        let name = rpc.path.strip_prefix("/rswarm.control.Control/");
        let hides_itself = rpc.answered_by == AnsweredBy::NamedHost
            || name.is_some_and(|name| HIDE_BY_STACK.contains(&name));
        let hide = (rpc.hide_secrets).filter(|_| !origin.rights.is_admin() && !hides_itself);
        let mut response = self.pass_user(rpc, origin, request, inner).await?;
        // An error has its status in the head, and no body.
        if response.headers().contains_key("grpc-status") {
            return Ok(response);
        }
        // The calls of a following must not renew the lease of its author.
        if matches!(bearer, Bearer::Secret(_)) {
            self.manager.note_use(bearer.token());
        }
        if let Some(hide) = hide {
            let hide: Rewrite = Box::new(move |message| hide(message).map(Some));
            response = response.map(|body| messages::rewritten(body, hide));
        }
        Ok(match end {
            Some(end) => response.map(|body| messages::guarded(body, end, true)),
            None => response,
        })
    }

    /// Answers a call that needs no token. A token that comes with it may have ended, and means nothing.
    async fn pass_login(
        &self,
        rpc: &'static Rpc,
        address: IpAddr,
        request: Request,
        inner: impl Handlers,
    ) -> Result<Response, Status> {
        if !self.visitors.admits(address) {
            return Err(Status::resource_exhausted(
                "too many calls without a token came from your address: wait for a second, and try again",
            ));
        }
        let (mut parts, body) = request.into_parts();
        parts.headers.remove(NODE);
        let (message, _) = messages::split_first(body, VISITOR_REQUEST_MAX).await?;
        let request = Request::from_parts(parts, messages::join(&message, Body::empty()));
        let origin = RequestOrigin::new(actor(None, None, address), Rights::default(), rpc);
        self.pass_user(rpc, origin, request, inner).await
    }

    /// Returns the origin of a call, if its token is valid and has the role for it in some stack. `check` finds the rights of the token.
    pub(super) async fn authorize(
        &self,
        rpc: &'static Rpc,
        (token, address): (AccessId, IpAddr),
        check: impl Fn(&State) -> Result<Rights, Refusal>,
    ) -> Result<RequestOrigin, Status> {
        let log = &self.manager.require_cluster()?.log;
        let permitted = |state: &State| {
            let rights = check(state)?;
            match (rights.strongest(), rpc.least_role()) {
                (Some(role), _) if rpc.allows(Standing::Operator(role)) => Ok(rights),
                (_, Some(least)) => {
                    let refusal = access::lacks_role(&rights, least, None);
                    Err(Refusal::forbidden(format!("{refusal}{}", other_way(rpc))))
                }
                (_, None) => Err(Refusal::forbidden(format!(
                    "{} may be called only by nodes",
                    rpc.path
                ))),
            }
        };
        // The token may be newer than the state of this manager. But few refusals reach the other managers and the disk.
        let is_doubtful = match permitted(&log.read()) {
            Err(refusal) if !self.visitors.admits(address) => return Err(turned_away(&refusal)),
            known => known.is_err(),
        };
        // The leader knows each revocation. Reads of the state wait for the newest one, and check again.
        let is_checked_again = rpc.answered_by == AnsweredBy::Leader || rpc.needs_only(Permission::View);
        let is_exact = is_doubtful || !(is_checked_again || log.role().borrow().leader);
        let state = self.tokens.state(&self.manager, is_exact).await?;
        match permitted(&state) {
            Ok(rights) => Ok(RequestOrigin::new(
                actor(Some(&state), Some(token), address),
                rights,
                rpc,
            )),
            Err(refusal) => {
                let known = Some(token).filter(|id| state.token(*id).is_some());
                let actor = actor(Some(&state), known, address);
                // The request is not read, so the record goes to the stacks of the token.
                let stacks = stacks_of(check(&state).unwrap_or_default());
                (self.manager).audit_refusal(&actor, rpc.path, stacks, &refusal.to_string());
                Err(turned_away(&refusal))
            }
        }
    }
}
