//! The Logins service: providers and their bindings, and the logins of people, command lines and pipelines.

use std::sync::Arc;

use manager_core::access::logins::{self, Claims};
use manager_core::{Admitted, State, access};
use model::audit::AuditedObject;
use model::object::{Binding, IdProvider, Token};
use proto::control::logins_server::Logins;
use proto::control::{self as wire, NewToken};
use proto::types;
use tonic::{Request, Response, Status};

use super::status::refused;
use super::writes::RequestOrigin;
use super::{RpcResult, tokens};
use crate::clock::wall_clock;
use crate::node::{ManagedCluster, Manager};
use crate::oidc::{ATTEMPT_LIFETIME, AttemptKey, ProviderClient, SignedClaims};

/// Maximum length of the code of a provider, in bytes. Microsoft's have about 2,000.
const CODE_MAX: usize = 8 * 1024;

/// The Logins service of a manager.
pub(crate) struct LoginsRpc {
    manager: Manager,
}

/// What each step of a login needs.
struct LoginContext {
    cluster: Arc<ManagedCluster>,
    state: Arc<State>,
    /// URL of the port for users.
    url: String,
    key: AttemptKey,
}

impl LoginContext {
    fn client(&self, provider: &IdProvider) -> Arc<ProviderClient> {
        self.cluster.logins.client(&self.state, provider)
    }

    fn callback(&self) -> String {
        format!("{}/login/callback", self.url)
    }
}

/// The user of a login, as far as the checks have come. The audit log names the user also if the login fails.
struct Applicant {
    origin: RequestOrigin,
    provider: Option<String>,
}

impl Applicant {
    fn of<T>(request: &Request<T>) -> Self {
        let origin = RequestOrigin::of(request);
        Self {
            origin,
            provider: None,
        }
    }

    fn is_verified_as(&mut self, provider: &IdProvider, claims: &Claims) {
        self.origin.actor.name = claims.shown_name(&provider.name);
    }
}

fn removed((admitted, _): (Admitted, u64)) -> Response<wire::RemoveReply> {
    let ids = admitted.keys.iter().map(|key| key.id_text()).collect();
    let warnings = admitted.warnings;
    Response::new(wire::RemoveReply {
        ids,
        warnings,
        deletes_files: false,
    })
}

impl LoginsRpc {
    pub(crate) fn new(manager: Manager) -> Self {
        Self { manager }
    }

    /// Reads the state without a round of Raft, which a stranger must not cause. Each token needs a write anyway.
    fn context(&self) -> Result<LoginContext, Status> {
        let cluster = self.manager.require_cluster()?;
        let state = cluster.log.read();
        let (Some(url), Some(own)) = (access::api_url(&state), state.cluster()) else {
            return Err(Status::failed_precondition(
                "nobody can log in, because the port for users is closed: open it with rswarm swarm update --api-host NAME",
            ));
        };
        let key = AttemptKey::new(&own.security.authority.key);
        Ok(LoginContext {
            cluster,
            state,
            url,
            key,
        })
    }

    fn audit(&self, applicant: &Applicant, refusal: &Status) {
        let issuer = |name: &String| AuditedObject {
            kind: "issuer".into(),
            name: name.clone(),
            ..AuditedObject::default()
        };
        let (origin, objects) = (&applicant.origin, applicant.provider.iter().map(issuer).collect());
        (self.manager).audit_refusal(&origin.actor, origin.path, objects, refusal.message());
    }
}

async fn judge_person(
    at: &LoginContext,
    applicant: &mut Applicant,
    answer: &wire::FinishLoginRequest,
) -> Result<Token, Status> {
    let attempt = at.key.resume(&answer.attempt, wall_clock())?;
    let provider =
        logins::provider_for_people(&at.state, &attempt.provider).map_err(|refusal| refused(&refusal))?;
    applicant.provider = Some(provider.name.clone());
    // With `iss` (RFC 9207), one provider cannot get the code of another one.
    let is_from_other = !answer.iss.is_empty() && answer.iss != provider.url;
    if answer.state != attempt.state || is_from_other || !(1..=CODE_MAX).contains(&answer.code.len()) {
        return Err(Status::unauthenticated(
            "the answer of the issuer does not belong to the login that this browser has begun: log in again",
        ));
    }
    let lacks = |claims: &Claims| logins::lacks_claims(&at.state, provider, claims);
    let claims = at
        .client(provider)
        .redeem((&attempt, &at.callback()), &answer.code, lacks)
        .await?;
    applicant.is_verified_as(provider, &claims);
    logins::session_token(&at.state, provider, &claims, &attempt.nonce, wall_clock())
        .map_err(|refusal| refused(&refusal))
}

async fn judge_pipeline(
    at: &LoginContext,
    applicant: &mut Applicant,
    id_token: &str,
) -> Result<(Token, Claims, String), Status> {
    let signed = SignedClaims::read(id_token)?;
    let provider =
        logins::pipeline_provider(&at.state, &signed.unverified).map_err(|refusal| refused(&refusal))?;
    applicant.provider = Some(provider.name.clone());
    let claims = at.client(provider).verify(&signed).await?;
    applicant.is_verified_as(provider, &claims);
    let token = logins::pipeline_token(&at.state, provider, &claims, &at.url, wall_clock())
        .map_err(|refusal| refused(&refusal))?;
    Ok((token, claims, signed.signed_text))
}

impl Logins for LoginsRpc {
    async fn put_provider(&self, request: Request<wire::PutProviderRequest>) -> RpcResult<wire::UpdateReply> {
        let (origin, request) = (RequestOrigin::of(&request), request.into_inner());
        let provider = IdProvider::from(request.provider.unwrap_or_default());
        logins::check_provider(&provider).map_err(|refusal| refused(&refusal))?;
        Arc::new(ProviderClient::new(provider.clone()))
            .description()
            .await?;
        let decide =
            move |state: &State, _, _: &mut _| logins::put_provider(state, &provider, request.may_replace);
        let (Admitted { warnings, .. }, version) = self.manager.write(origin, decide).await?;
        Ok(Response::new(wire::UpdateReply {
            version,
            warnings,
            ..Default::default()
        }))
    }

    async fn remove_providers(
        &self,
        request: Request<wire::RemoveAccessRequest>,
    ) -> RpcResult<wire::RemoveReply> {
        let (origin, names) = (RequestOrigin::of(&request), request.into_inner().references);
        let written =
            (self.manager).write(origin, move |state, _, _| logins::remove_providers(state, &names));
        written.await.map(removed)
    }

    async fn add_binding(&self, request: Request<types::Binding>) -> RpcResult<wire::CreateReply> {
        let origin = RequestOrigin::of(&request);
        let binding = Binding::try_from(request.into_inner())
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let written = (self.manager).write(origin, move |state, _, ids| {
            logins::add_binding(state, &binding, ids)
        });
        let (Admitted { keys, warnings, .. }, version) = written.await?;
        let id = keys.first().map(|key| key.id_text()).unwrap_or_default();
        Ok(Response::new(wire::CreateReply {
            id,
            version,
            warnings,
            ..Default::default()
        }))
    }

    async fn remove_bindings(
        &self,
        request: Request<wire::RemoveAccessRequest>,
    ) -> RpcResult<wire::RemoveReply> {
        let (origin, ids) = (RequestOrigin::of(&request), request.into_inner().references);
        let written = (self.manager).write(origin, move |state, _, _| logins::remove_bindings(state, &ids));
        written.await.map(removed)
    }

    async fn list_login_providers(
        &self,
        _: Request<wire::ListLoginProvidersRequest>,
    ) -> RpcResult<wire::ListLoginProvidersReply> {
        let state = self.manager.require_cluster()?.log.read();
        let for_people = state
            .providers()
            .filter(|provider| !provider.client_id.is_empty());
        let mut names: Vec<String> = for_people.map(|provider| provider.name.clone()).collect();
        names.sort_unstable();
        let url = access::api_url(&state).unwrap_or_default();
        Ok(Response::new(wire::ListLoginProvidersReply { names, url }))
    }

    async fn begin_login(
        &self,
        request: Request<wire::BeginLoginRequest>,
    ) -> RpcResult<wire::BeginLoginReply> {
        let at = self.context()?;
        let provider = logins::provider_for_people(&at.state, &request.get_ref().provider)
            .map_err(|refusal| refused(&refusal))?;
        let attempt = at.key.begin(&provider.name, wall_clock());
        let url = at.client(provider).login_url(&attempt, &at.callback()).await?;
        Ok(Response::new(wire::BeginLoginReply {
            url,
            attempt: attempt.text,
        }))
    }

    async fn finish_login(&self, request: Request<wire::FinishLoginRequest>) -> RpcResult<NewToken> {
        let (at, mut applicant) = (self.context()?, Applicant::of(&request));
        let judged = judge_person(&at, &mut applicant, request.get_ref()).await;
        let token = judged.inspect_err(|refusal| self.audit(&applicant, refusal))?;
        tokens::issue(&self.manager, applicant.origin, token)
            .await
            .map(Response::new)
    }

    async fn begin_device_login(
        &self,
        _: Request<wire::BeginDeviceLoginRequest>,
    ) -> RpcResult<wire::BeginDeviceLoginReply> {
        let at = self.context()?;
        let attempt = at.key.begin("", wall_clock());
        Ok(Response::new(wire::BeginDeviceLoginReply {
            // The link has no code, so that a link from a stranger is not enough for a login.
            url: format!("{}/login/device", at.url),
            user_code: attempt.user_code,
            attempt: attempt.text,
            lifetime_ns: ATTEMPT_LIFETIME.as_secs() * 1_000_000_000,
        }))
    }

    async fn approve_device_login(
        &self,
        request: Request<wire::ApproveDeviceLoginRequest>,
    ) -> RpcResult<wire::UpdateReply> {
        let (at, applicant, now) = (self.context()?, Applicant::of(&request), wall_clock());
        let confirm = || {
            let session = logins::confirming_session(&at.state, applicant.origin.actor.token)
                .map_err(|refusal| refused(&refusal))?;
            let code = at.key.read_code(&request.get_ref().user_code, now)?;
            at.cluster.logins.confirmations.lock().add(code, session, now)
        };
        confirm().inspect_err(|refusal| self.audit(&applicant, refusal))?;
        Ok(Response::new(wire::UpdateReply::default()))
    }

    async fn poll_device_login(
        &self,
        request: Request<wire::PollDeviceLoginRequest>,
    ) -> RpcResult<wire::PollDeviceLoginReply> {
        let (at, mut origin, now) = (self.context()?, RequestOrigin::of(&request), wall_clock());
        let attempt = at.key.resume(&request.get_ref().attempt, now)?;
        let Some(session) = at
            .cluster
            .logins
            .confirmations
            .lock()
            .take(&attempt.user_code, now)
        else {
            return Ok(Response::new(wire::PollDeviceLoginReply { token: None }));
        };
        let draft =
            access::command_line_token(&at.state, session, now).map_err(|refusal| refused(&refusal))?;
        origin.actor.name.clone_from(&draft.name);
        // The new token outlives the session, so a revocation must not slip in before the write.
        let is_still_valid =
            move |state: &State| access::rights(state, session, now).map(|_| manager_core::Txn::default());
        let token = tokens::issue_with(&self.manager, origin, draft, is_still_valid).await?;
        Ok(Response::new(wire::PollDeviceLoginReply { token: Some(token) }))
    }

    async fn exchange_id_token(&self, request: Request<wire::ExchangeIdTokenRequest>) -> RpcResult<NewToken> {
        let (at, mut applicant) = (self.context()?, Applicant::of(&request));
        let judged = judge_pipeline(&at, &mut applicant, &request.get_ref().id_token).await;
        let (token, claims, text) = judged.inspect_err(|refusal| self.audit(&applicant, refusal))?;
        let spend = move |state: &State| logins::spend(state, &claims, &text, wall_clock());
        tokens::issue_with(&self.manager, applicant.origin, token, spend)
            .await
            .map(Response::new)
    }
}
