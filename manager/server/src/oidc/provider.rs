//! The requests to one provider of logins: its description, its keys, and the exchange of a code.

use std::sync::Arc;
use std::time::Duration;

use http::header::{ACCEPT, CONTENT_TYPE};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use manager_core::access::logins::{Claims, is_loopback_url};
use model::object::IdProvider;
use parking_lot::Mutex;
use reqwest::{RequestBuilder, Url};
use serde_json::{Map, Value};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tonic::Status;

use super::attempts::LoginAttempt;
use super::signature::{ProviderKey, SignedClaims, claims_of, read_keys};
use crate::https_client;

/// Longest time for one request with its answer. Two fit into the time for which a gateway waits for the leader.
const REQUEST_LIMIT: Duration = Duration::from_secs(5);
/// Maximum size of an answer, in bytes. It may contain two tokens with many groups.
pub(super) const ANSWER_MAX: usize = 512 * 1024;
/// Shortest time between two requests for the keys, so that wrong tokens cannot flood the provider.
pub(super) const FETCH_PAUSE: Duration = Duration::from_secs(60);
/// Time for which keys are used, so that a key that the provider has withdrawn stops working.
pub(super) const KEYS_LIFETIME: Duration = Duration::from_secs(10 * 60);
/// Maximum number of codes that are exchanged at the same time. Anybody can send one.
const EXCHANGES_MAX: usize = 32;

type JsonObject = Map<String, Value>;

/// What a provider has published about itself.
pub(crate) struct ProviderDescription {
    http: reqwest::Client,
    document: JsonObject,
    keys: Vec<ProviderKey>,
}

/// The client for one provider.
pub(crate) struct ProviderClient {
    pub(crate) settings: IdProvider,
    known: Mutex<Option<(Instant, Arc<ProviderDescription>)>>,
    /// The last request for the description, with its error. The lock is held during a request.
    last_fetch: tokio::sync::Mutex<Option<(Instant, Option<Status>)>>,
    exchanges: Semaphore,
}

/// A text of the provider for a message.
fn cut(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(200).collect()
}

fn form(pairs: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new())
        .extend_pairs(pairs)
        .finish()
}

impl ProviderClient {
    pub(crate) fn new(settings: IdProvider) -> Self {
        Self {
            settings,
            known: Mutex::default(),
            last_fetch: tokio::sync::Mutex::default(),
            exchanges: Semaphore::new(EXCHANGES_MAX),
        }
    }

    /// Not UNAVAILABLE, because clients take that for a problem of the cluster.
    fn problem(&self, what: &str) -> Status {
        Status::failed_precondition(format!(
            "issuer {} ({}) {what}",
            self.settings.name, self.settings.url
        ))
    }

    /// Sends a request, and reads the JSON object of its answer. `what` names the thing that was asked for.
    async fn ask(&self, request: RequestBuilder, what: &str) -> Result<JsonObject, Status> {
        let silent = |why: String| {
            self.problem(&format!(
                "did not answer the request for {what}: {}: check its URL and certificate, or try again in a minute",
                cut(&why)
            ))
        };
        let answer = request.header(ACCEPT, "application/json").send().await;
        let (head, body) =
            http::Response::from(answer.map_err(|e| silent(causes::innermost(e)))?).into_parts();
        let body = Limited::new(body, ANSWER_MAX)
            .collect()
            .await
            .map_err(|error| match error.is::<LengthLimitError>() {
                true => self.problem(&format!(
                    "sent more than {ANSWER_MAX} bytes as {what}: check its URL"
                )),
                false => silent(error.to_string()),
            })?;
        let object = serde_json::from_slice::<JsonObject>(&body.to_bytes()).ok();
        let field = |name: &str| {
            object
                .as_ref()
                .and_then(|object| object.get(name)?.as_str())
                .map(cut)
        };
        if let Some(error) = field("error") {
            let detail = field("error_description")
                .map(|text| format!(" ({text})"))
                .unwrap_or_default();
            return Err(self.problem(&format!(
                "refused the request for {what} with {error}{detail}: log in again, or let an administrator check the client ID and secret"
            )));
        }
        object.filter(|_| head.status.is_success()).ok_or_else(|| {
            let kind = head.headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
            let (status, kind) = (head.status, cut(kind.unwrap_or("no content type")));
            self.problem(&format!("answered the request for {what} with {status} and {kind}, not with the JSON of OpenID Connect: check its URL"))
        })
    }

    /// A URL of the description. Only a provider on this host may name one without TLS.
    fn endpoint(&self, document: &JsonObject, name: &str) -> Result<Url, Status> {
        let url = document.get(name).and_then(|url| Url::parse(url.as_str()?).ok());
        let is_local = |url: &Url| is_loopback_url(url.as_str()) && is_loopback_url(&self.settings.url);
        let url = url.filter(|url| url.scheme() == "https" || is_local(url));
        url.ok_or_else(|| {
            self.problem(&format!(
                "names no https URL as its {name}, so it cannot be used for this"
            ))
        })
    }

    async fn fetch(&self) -> Result<ProviderDescription, Status> {
        let IdProvider {
            url,
            roots,
            client_id,
            ..
        } = &self.settings;
        let roots = https_client::given_roots(roots, "--ca-cert").map_err(Status::invalid_argument)?;
        let http = https_client::builder(roots).await.map_err(Status::internal)?;
        // A proxy would see the secret, and has another localhost.
        let http = if is_loopback_url(url) {
            http.no_proxy()
        } else {
            http
        };
        let http = http.timeout(REQUEST_LIMIT).user_agent("rswarm").build();
        let http = http.map_err(|error| Status::internal(causes::chain(error)))?;
        let location = format!("{}/.well-known/openid-configuration", url.trim_end_matches('/'));
        let document = self.ask(http.get(location), "its description").await?;
        let named = document.get("issuer").and_then(Value::as_str).unwrap_or_default();
        if named != url {
            return Err(self.problem(&format!(
                "calls itself {:?}: --url must be exactly that",
                cut(named)
            )));
        }
        if !client_id.is_empty() {
            self.endpoint(&document, "authorization_endpoint")?;
            self.endpoint(&document, "token_endpoint")?;
        }
        let keys = read_keys(
            &self
                .ask(http.get(self.endpoint(&document, "jwks_uri")?), "its keys")
                .await?,
        );
        if keys.is_empty() {
            return Err(self.problem("publishes no key for signatures: let it sign with RS256 or ES256"));
        }
        Ok(ProviderDescription { http, document, keys })
    }

    fn fresh(&self) -> Option<Arc<ProviderDescription>> {
        let (since, description) = self.known.lock().clone()?;
        (since.elapsed() < KEYS_LIFETIME).then_some(description)
    }

    /// Asks for the description again, unless the last request was within the last minute.
    async fn refresh(self: &Arc<Self>) -> Result<Arc<ProviderDescription>, Status> {
        let this = self.clone();
        // In a task, so that a caller who hangs up cannot cancel the request and then cause the next one.
        let task = tokio::spawn(async move {
            let mut last = this.last_fetch.lock().await;
            if last.as_ref().is_none_or(|(at, _)| at.elapsed() >= FETCH_PAUSE) {
                let fetched = this.fetch().await;
                let error = fetched.map(|new| *this.known.lock() = Some((Instant::now(), Arc::new(new))));
                *last = Some((Instant::now(), error.err()));
            }
            last.as_ref().and_then(|(_, error)| error.clone())
        });
        match task.await {
            Ok(Some(error)) => Err(error),
            _ => self
                .fresh()
                .ok_or_else(|| self.problem("was not asked: try again")),
        }
    }

    /// The description of the provider, from memory if it is fresh.
    pub(crate) async fn description(self: &Arc<Self>) -> Result<Arc<ProviderDescription>, Status> {
        match self.fresh() {
            Some(description) => Ok(description),
            None => self.refresh().await,
        }
    }

    /// The claims of a token that this provider has signed. A signature that fits no key may be from a new one.
    pub(crate) async fn verify(self: &Arc<Self>, token: &SignedClaims) -> Result<Claims, Status> {
        if token.is_signed_by(&self.description().await?.keys)
            || token.is_signed_by(&self.refresh().await?.keys)
        {
            return Ok(token.unverified.clone());
        }
        Err(Status::unauthenticated(format!(
            "no key of issuer {} has signed the identity token with RS256, RS384, RS512, PS256, ES256, ES384 or EdDSA: if the key is new, try again in a minute",
            self.settings.name
        )))
    }

    /// The page of the provider at which the person logs in.
    pub(crate) async fn login_url(
        self: &Arc<Self>,
        attempt: &LoginAttempt,
        callback: &str,
    ) -> Result<String, Status> {
        let mut url = self.endpoint(&self.description().await?.document, "authorization_endpoint")?;
        let more = self.settings.scopes.iter().filter(|scope| *scope != "openid");
        let scope = more.fold("openid".to_owned(), |all, scope| format!("{all} {scope}"));
        url.query_pairs_mut().extend_pairs([
            ("response_type", "code"),
            ("client_id", &self.settings.client_id),
            ("redirect_uri", callback),
            ("scope", &scope),
            ("state", &attempt.state),
            ("nonce", &attempt.nonce),
            ("code_challenge", &attempt.challenge()),
            ("code_challenge_method", "S256"),
        ]);
        Ok(url.into())
    }

    fn token_request(
        &self,
        description: &ProviderDescription,
        grant: &[(&str, &str)],
    ) -> Result<RequestBuilder, Status> {
        let (id, secret) = (
            self.settings.client_id.as_str(),
            self.settings.client_secret.0.as_str(),
        );
        let mut request = description
            .http
            .post(self.endpoint(&description.document, "token_endpoint")?);
        let methods = description.document.get("token_endpoint_auth_methods_supported");
        let offers = |method: &str| {
            methods
                .and_then(Value::as_array)
                .is_some_and(|all| all.iter().any(|m| m == method))
        };
        let mut pairs = grant.to_vec();
        if secret.is_empty() {
            pairs.push(("client_id", id));
        } else if offers("client_secret_post") && !offers("client_secret_basic") {
            pairs.extend([("client_id", id), ("client_secret", secret)]);
        } else {
            let encoded = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
            request = request.basic_auth(encoded(id), Some(encoded(secret)));
        }
        Ok(request
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(form(&pairs)))
    }

    /// Exchanges the code of a login for the verified claims of the person. If `lacks` says that they are not enough,
    /// the UserInfo endpoint completes them. No token of the provider is kept.
    pub(crate) async fn redeem(
        self: &Arc<Self>,
        (attempt, callback): (&LoginAttempt, &str),
        code: &str,
        lacks: impl FnOnce(&Claims) -> bool,
    ) -> Result<Claims, Status> {
        let turn = tokio::time::timeout(REQUEST_LIMIT, self.exchanges.acquire()).await;
        let _turn = turn.map_err(|_| self.problem("has too many logins at once: log in again"))?;
        let description = self.description().await?;
        let grant = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", callback),
            ("code_verifier", &attempt.verifier),
        ];
        let answer = self
            .ask(self.token_request(&description, &grant)?, "a token")
            .await?;
        let token = |name: &str| answer.get(name).and_then(Value::as_str);
        let id_token = token("id_token")
            .ok_or_else(|| self.problem("sent no identity token: allow the scope openid for its client"))?;
        let mut claims = self.verify(&SignedClaims::read(id_token)?).await?;
        if lacks(&claims)
            && let Some(access_token) = token("access_token")
            && let Ok(url) = self.endpoint(&description.document, "userinfo_endpoint")
        {
            // Without these claims, the person still gets the roles that the token earns.
            match self
                .ask(
                    description.http.get(url).bearer_auth(access_token),
                    "the user's claims",
                )
                .await
            {
                Ok(more) => claims.complete(claims_of(&more)),
                Err(status) => tracing::warn!("{}", status.message()),
            }
        }
        Ok(claims)
    }
}
