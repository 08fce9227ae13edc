//! Calls an ACME authority (RFC 8555). Each call first reads the state of its order, so a new leader can repeat it.

mod transport;

#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use http::StatusCode;
use instant_acme::{
    Account, AuthorizationStatus, Challenge, ChallengeStatus, ChallengeType, Error, ExternalAccountKey,
    Identifier, NewAccount, NewOrder, Order, OrderStatus, Problem,
};
use manager_core::certificates::{AcmeCall, AttemptFailure, CertificateOutcome, FailureCause, IssuerOutcome};
use model::Timestamp;
use model::object::{
    AcmeAccount, AcmeChallenge, AcmeOrder, Certificate, ChallengeMethod, Confidential, Issuers,
};
use rustls_pki_types::PrivatePkcs8KeyDer;
use tokio::time::Instant;

use super::certificate_pem;
use crate::chain_report::timestamp;
use crate::clock::wall_clock;
use transport::AcmeTransport;

pub(crate) use transport::given_roots;

/// Longest time of a call, with its waits for the authority. The next attempt continues the order.
const CALL_LIMIT: Duration = Duration::from_secs(180);
/// Seconds before each look at the challenge of an order that stays pending. Their sum is below [`CALL_LIMIT`].
const CHALLENGE_LOOKS: [u64; 3] = [1, 30, 120];
/// Age of an order from which a validation without a result has failed, so that the next method gets its turn.
const VALIDATION_AGE_MAX: Duration = Duration::from_secs(10 * 60);
/// First pause between two looks at an order. It doubles each time.
const POLL_FIRST: Duration = Duration::from_millis(100);
/// Longest such pause, unless the authority asks for more.
const POLL_MAX: Duration = Duration::from_secs(3);
/// Maximum length of a token or a URL that is stored, in bytes.
const TEXT_MAX: usize = 2048;

/// Why a call has failed.
enum CallError {
    /// The protocol has failed. The last answer shows what that means.
    Protocol(Error),
    /// The cause is known.
    Known(FailureCause, String),
}

impl From<Error> for CallError {
    fn from(error: Error) -> Self {
        Self::Protocol(error)
    }
}

fn refused(message: String) -> CallError {
    CallError::Known(FailureCause::Refused, message)
}

fn unavailable(message: String) -> CallError {
    CallError::Known(FailureCause::Unavailable(None), message)
}

/// Reads the key of an external account. Authorities write it in both alphabets of base64.
pub(crate) fn eab_key(text: &str) -> Result<Vec<u8>, String> {
    let text = text.trim_end_matches('=').replace('+', "-").replace('/', "_");
    let wrong =
        |_| "the key of --acme-eab-key is not base64url: copy it as the authority shows it".to_owned();
    BASE64_URL_SAFE_NO_PAD.decode(text).map_err(wrong)
}

fn challenge_type(method: ChallengeMethod) -> ChallengeType {
    match method {
        ChallengeMethod::Http => ChallengeType::Http01,
        ChallengeMethod::TlsAlpn => ChallengeType::TlsAlpn01,
        ChallengeMethod::Dns => ChallengeType::Dns01,
    }
}

/// The words of the authority about a problem.
fn described(problem: &Problem) -> String {
    let details = problem.subproblems.iter().filter_map(|sub| sub.detail.as_deref());
    let first = problem
        .detail
        .as_deref()
        .or(problem.r#type.as_deref())
        .unwrap_or("no reason");
    [first].into_iter().chain(details).collect::<Vec<_>>().join("; ")
}

/// The last part of the type of a problem, such as `caa`.
fn kind(problem: &Problem) -> Option<&str> {
    problem.r#type.as_deref()?.rsplit(':').next()
}

fn is_unauthorized(error: &Error) -> bool {
    matches!(error, Error::Api(problem) if kind(problem) == Some("unauthorized"))
}

/// The way out of a problem that no other method avoids.
fn advice(problem: &Problem) -> Option<&'static str> {
    let parts = problem
        .subproblems
        .iter()
        .filter_map(|sub| sub.r#type.as_deref()?.rsplit(':').next());
    parts.chain(kind(problem)).find_map(|kind| match kind {
        "caa" => Some("allow this authority and account in the CAA records of the domain"),
        "dns" => Some("check the records, the name servers and DNSSEC of the domain"),
        "rejectedIdentifier" => {
            Some("choose another name or authority, or give the route a secret with a certificate")
        }
        "externalAccountRequired" => Some("give --acme-eab-kid and --acme-eab-key to rswarm swarm update"),
        _ => None,
    })
}

/// The words of the authority about a problem, and the way out if it is known.
fn advised(problem: &Problem) -> String {
    described(problem)
        + &advice(problem)
            .map(|advice| format!(": {advice}"))
            .unwrap_or_default()
}

/// The error for a failed validation. `otherwise` is the cause if the authority names none.
fn not_validated(method: ChallengeMethod, problem: Option<&Problem>, otherwise: &str) -> CallError {
    let advice = problem.and_then(advice).unwrap_or(match method {
        ChallengeMethod::Http => "check that the name leads to port 80 of the nodes",
        ChallengeMethod::TlsAlpn => "check that the name leads to port 443 of the nodes",
        ChallengeMethod::Dns => "check that the job ends only when the name servers have the record",
    });
    let why = problem.map_or_else(|| otherwise.into(), described);
    refused(format!("{} failed ({why}): {advice}", method.as_str()))
}

/// Reads the error of the first challenge of an order that `counts`.
async fn challenge_error(
    order: &mut Order,
    counts: impl Fn(&Challenge) -> bool,
) -> Result<Option<Problem>, Error> {
    let mut authorizations = order.authorizations();
    let Some(mut authorization) = authorizations.next().await.transpose()? else {
        return Ok(None);
    };
    let challenges = &authorization.refresh().await?.challenges;
    Ok(challenges
        .iter()
        .find_map(|challenge| challenge.error.clone().filter(|_| counts(challenge))))
}

/// Registers the account, or gives the existing one its new address. The terms of the authority are accepted.
pub(super) async fn register(issuers: Arc<Issuers>) -> IssuerOutcome {
    let registered = AcmeSession::run(issuers, |session| async move { session.register().await });
    registered
        .await
        .map_or_else(IssuerOutcome::Failed, IssuerOutcome::Registered)
}

/// Makes one call for a certificate.
pub(super) async fn call(
    issuers: Arc<Issuers>,
    certificate: Arc<Certificate>,
    call: AcmeCall,
) -> CertificateOutcome {
    let asks = call == AcmeCall::AskRenewal;
    let outcome = AcmeSession::run(issuers, |session| async move {
        match call {
            AcmeCall::Order { methods, checks_dns } => {
                if checks_dns {
                    check_dns(&certificate.name).await?;
                }
                session.order(&certificate, &methods).await
            }
            AcmeCall::Validate => session.validate(&certificate).await,
            AcmeCall::Finalize => session.finalize(&certificate).await,
            AcmeCall::AskRenewal => session.ask_renewal(&certificate).await,
        }
    });
    match outcome.await {
        Ok(outcome) => outcome,
        // Without a suggestion, the renewal keeps its time.
        Err(_) if asks => CertificateOutcome::RenewalWindow {
            window: None,
            ask_after: None,
        },
        Err(failure) => CertificateOutcome::Failed(failure),
    }
}

async fn check_dns(name: &str) -> Result<(), CallError> {
    let Err(error) = resolver::lookup(name).await else {
        return Ok(());
    };
    let what = match error.kind() {
        io::ErrorKind::NotFound => format!("{name} has no address: add a DNS record that leads to the nodes"),
        _ => format!("the leader cannot look up {name} ({error}): check its name servers"),
    };
    let message = format!("{what}; with split DNS, run rswarm swarm update --acme-check-dns=false");
    Err(CallError::Known(FailureCause::Unresolved, message))
}

/// The requests of one call.
#[derive(Clone)]
struct AcmeSession {
    issuers: Arc<Issuers>,
    transport: AcmeTransport,
}

impl AcmeSession {
    async fn run<T: Send, F: Future<Output = Result<T, CallError>>>(
        issuers: Arc<Issuers>,
        work: impl FnOnce(Self) -> F,
    ) -> Result<T, AttemptFailure> {
        let generation = issuers.generation;
        let failure = |(cause, message)| AttemptFailure {
            cause,
            message,
            generation,
        };
        let transport = AcmeTransport::new(&issuers.acme).await;
        let transport = transport.map_err(|message| failure((FailureCause::Unavailable(None), message)))?;
        let session = Self { issuers, transport };
        let done = tokio::time::timeout(CALL_LIMIT, work(session.clone())).await;
        let late = |_| {
            let (directory, seconds) = (&session.issuers.acme.directory, CALL_LIMIT.as_secs());
            Err(unavailable(format!(
                "the ACME authority {directory} came to no result within {seconds} s"
            )))
        };
        let error = match done.unwrap_or_else(late) {
            Ok(result) => return Ok(result),
            Err(CallError::Known(cause, message)) => return Err(failure((cause, message))),
            Err(CallError::Protocol(error)) => error,
        };
        let (cause, message) = session.explain(&error);
        let is_closed = is_unauthorized(&error) && session.is_account_closed().await;
        Err(failure((
            if is_closed {
                FailureCause::UnknownAccount
            } else {
                cause
            },
            message,
        )))
    }

    /// `unauthorized` can concern a name or an order. Only a closed account gets it for a request that changes nothing in the
    /// account itself (RFC 8555, section 7.3.6).
    async fn is_account_closed(&self) -> bool {
        let Some(stored) = self.stored_account() else {
            return false;
        };
        matches!(self.set_address(&stored.email).await, Err(CallError::Protocol(error)) if is_unauthorized(&error))
    }

    fn stored_account(&self) -> Option<&AcmeAccount> {
        self.issuers
            .account
            .as_ref()
            .filter(|account| account.directory == self.issuers.acme.directory)
    }

    async fn set_address(&self, email: &str) -> Result<(), CallError> {
        let address = contact(email);
        let contacts = Vec::from_iter(address.as_deref());
        Ok(self.account().await?.update_contacts(&contacts).await?)
    }

    fn explain(&self, error: &Error) -> (FailureCause, String) {
        let authority = format!("the ACME authority {}", self.issuers.acme.directory);
        let Some(head) = self.transport.last() else {
            let why = causes::innermost(error);
            let advice = "check the URL, the leader's way to it, and for a private authority --acme-ca-cert";
            return (
                FailureCause::Unavailable(None),
                format!("{authority} gave no usable answer ({why}): {advice}"),
            );
        };
        let later = FailureCause::Unavailable(head.retry_after);
        let is_busy = head.status == StatusCode::TOO_MANY_REQUESTS || head.status.is_server_error();
        let Error::Api(problem @ Problem { r#type: Some(_), .. }) = error else {
            let (status, content) = (head.status, head.content_type);
            let advice = "check the URL, and any proxy on the way";
            return (
                later,
                format!("{authority} answered {status} with {content}, which is not ACME: {advice}"),
            );
        };
        let cause = match kind(problem) {
            Some("accountDoesNotExist") => FailureCause::UnknownAccount,
            // An earlier leader may finalize the same order at this moment.
            Some("badNonce" | "orderNotReady") => later,
            _ if is_busy => later,
            _ => FailureCause::Refused,
        };
        (cause, format!("{authority} refused: {}", advised(problem)))
    }

    async fn account(&self) -> Result<Account, CallError> {
        let unknown = || {
            CallError::Known(
                FailureCause::UnknownAccount,
                "the ACME account cannot be read".into(),
            )
        };
        let stored = self.stored_account().ok_or_else(unknown)?;
        let key = BASE64_URL_SAFE_NO_PAD
            .decode(&stored.key.0)
            .map_err(|_| unknown())?;
        let builder = Account::builder_with_http(Box::new(self.transport.clone()));
        let key = PrivatePkcs8KeyDer::from(key);
        Ok(builder
            .from_parts(stored.url.clone(), key, stored.directory.clone())
            .await?)
    }

    async fn register(&self) -> Result<AcmeAccount, CallError> {
        let settings = &self.issuers.acme;
        let (directory, email) = (settings.directory.clone(), settings.email.clone());
        if let Some(old) = self.stored_account() {
            self.set_address(&email).await?;
            return Ok(AcmeAccount { email, ..old.clone() });
        }
        let key = eab_key(&settings.eab_key.0).map_err(refused)?;
        let external = (!key.is_empty()).then(|| ExternalAccountKey::new(settings.eab_kid.clone(), &key));
        let address = contact(&email);
        let contacts = Vec::from_iter(address.as_deref());
        let wanted = NewAccount {
            contact: &contacts,
            terms_of_service_agreed: true,
            only_return_existing: false,
        };
        let builder = Account::builder_with_http(Box::new(self.transport.clone()));
        let (account, credentials) = builder
            .create(&wanted, directory.clone(), external.as_ref())
            .await?;
        crash::point("acme.after_register");
        Ok(AcmeAccount {
            directory,
            email,
            eab_kid: settings.eab_kid.clone(),
            url: bounded(account.id())?,
            key: Confidential(BASE64_URL_SAFE_NO_PAD.encode(credentials.private_key().secret_pkcs8_der())),
        })
    }

    /// Makes an order that replaces the present certificate (RFC 9773), or else a plain one.
    async fn new_order(&self, account: &Account, certificate: &Certificate) -> Result<Order, Error> {
        let names = [Identifier::Dns(certificate.name.clone())];
        let old = certificate.signed_by(&self.issuers.acme.directory);
        if let Some(old) = old.and_then(|old| certificate_pem::renewal_id(&old.chain)) {
            let made = account.new_order(&NewOrder::new(&names).replaces(old)).await;
            let is_down =
                |status: StatusCode| status == StatusCode::TOO_MANY_REQUESTS || status.is_server_error();
            // The authority may know no replacements, or a lost order may have replaced the certificate.
            if made.is_ok() || self.transport.last().is_none_or(|head| is_down(head.status)) {
                return made;
            }
        }
        account.new_order(&NewOrder::new(&names)).await
    }

    async fn order(
        &self,
        certificate: &Certificate,
        methods: &[ChallengeMethod],
    ) -> Result<CertificateOutcome, CallError> {
        let account = self.account().await?;
        let mut order = self.new_order(&account, certificate).await?;
        crash::point("acme.after_order");
        let url = bounded(order.url())?;
        let (mut challenge, mut dns_value) = (None, None);
        let mut authorizations = order.authorizations();
        if let Some(mut authorization) = authorizations.next().await.transpose()?
            && authorization.status != AuthorizationStatus::Valid
        {
            let is_offered = |m: &ChallengeMethod| {
                authorization
                    .challenges
                    .iter()
                    .any(|c| c.r#type == challenge_type(*m))
            };
            let method = methods.iter().copied().find(is_offered);
            let Some((method, offer)) =
                method.and_then(|m| Some((m, authorization.challenge(challenge_type(m))?)))
            else {
                let advice = "if it needs DNS-01, run rswarm swarm update --acme-dns-job SERVICE";
                return Err(refused(format!(
                    "the ACME authority offers no challenge that the cluster answers: {advice}"
                )));
            };
            let answer = offer.key_authorization();
            dns_value = (method == ChallengeMethod::Dns).then(|| answer.dns_value());
            challenge = Some(AcmeChallenge {
                method,
                token: bounded(&offer.token)?,
                key_authorization: answer.as_str().to_owned(),
            });
        }
        let order = AcmeOrder {
            account: account.id().to_owned(),
            url,
            key: certificate_pem::new_key().map_err(unavailable)?,
            challenge,
            since: wall_clock(),
        };
        Ok(CertificateOutcome::Ordered { order, dns_value })
    }

    /// Reads the open order of a certificate from the authority.
    async fn open<'a>(&self, certificate: &'a Certificate) -> Result<(&'a AcmeOrder, Order), CallError> {
        let stored = certificate
            .order
            .as_ref()
            .ok_or_else(|| refused("the certificate has no order".into()))?;
        Ok((stored, self.account().await?.order(stored.url.clone()).await?))
    }

    /// Waits until the order has left a status or the time has passed, and returns its status.
    async fn wait_while(
        &self,
        order: &mut Order,
        status: OrderStatus,
        time: Duration,
    ) -> Result<OrderStatus, Error> {
        let (mut pause, mut asked, began) = (POLL_FIRST, None, Instant::now());
        while order.state().status == status && began.elapsed() < time {
            let left = time.saturating_sub(began.elapsed());
            tokio::time::sleep(pause.max(asked.unwrap_or_default()).min(left)).await;
            order.refresh().await?;
            asked = self.transport.last().and_then(|head| head.retry_after);
            pause = (pause * 2).min(POLL_MAX);
        }
        Ok(order.state().status)
    }

    async fn validate(&self, certificate: &Certificate) -> Result<CertificateOutcome, CallError> {
        crash::point("acme.before_validate");
        let (stored, mut order) = self.open(certificate).await?;
        let method = stored
            .challenge
            .as_ref()
            .map_or(certificate.method, |challenge| challenge.method);
        let mut authorizations = order.authorizations();
        if let Some(mut authorization) = authorizations.next().await.transpose()?
            && authorization.status == AuthorizationStatus::Pending
            && let Some(mut challenge) = authorization.challenge(challenge_type(method))
            && challenge.status == ChallengeStatus::Pending
        {
            let begun = challenge.set_ready().await;
            // An authority that validates at once reports a failed challenge in a good answer. The order shows it, too.
            if !self.transport.last().is_some_and(|head| head.status.is_success()) {
                begun?;
            }
        }
        crash::point("acme.during_validation");
        for (look, seconds) in CHALLENGE_LOOKS.into_iter().enumerate() {
            let status = self
                .wait_while(&mut order, OrderStatus::Pending, Duration::from_secs(seconds))
                .await?;
            if status == OrderStatus::Invalid {
                let problem = challenge_error(&mut order, |_| true).await?;
                let problem = problem.as_ref().or(order.state().error.as_ref());
                return Err(not_validated(method, problem, "the order has expired"));
            }
            if status != OrderStatus::Pending {
                return Ok(CertificateOutcome::Validated);
            }
            // A failed challenge can leave the order pending. While it is processing, the authority tries again (RFC 8555, section 8.2).
            let counts = |challenge: &Challenge| {
                let may_succeed = challenge.status == ChallengeStatus::Valid
                    || (look == 0 && challenge.status == ChallengeStatus::Processing);
                challenge.r#type == challenge_type(method) && !may_succeed
            };
            if let Some(problem) = challenge_error(&mut order, counts).await? {
                return Err(not_validated(method, Some(&problem), ""));
            }
        }
        if stored.since + VALIDATION_AGE_MAX <= wall_clock() {
            return Err(not_validated(method, None, "the authority came to no result"));
        }
        Err(unavailable(format!(
            "the ACME authority has not finished {} yet",
            method.as_str()
        )))
    }

    async fn finalize(&self, certificate: &Certificate) -> Result<CertificateOutcome, CallError> {
        crash::point("acme.before_finalize");
        let (stored, mut order) = self.open(certificate).await?;
        if self
            .wait_while(&mut order, OrderStatus::Pending, CALL_LIMIT)
            .await?
            == OrderStatus::Ready
        {
            let request = certificate_pem::request(&certificate.name, &stored.key).map_err(refused)?;
            order.finalize_csr(&request).await?;
            crash::point("acme.after_finalize");
        }
        if self
            .wait_while(&mut order, OrderStatus::Processing, CALL_LIMIT)
            .await?
            == OrderStatus::Invalid
        {
            let why = order
                .state()
                .error
                .as_ref()
                .map_or_else(|| "it has expired".into(), advised);
            return Err(refused(format!("the ACME authority gave up the order: {why}")));
        }
        let chain = order.certificate().await?.unwrap_or_default();
        crash::point("acme.after_download");
        let directory = &self.issuers.acme.directory;
        certificate_pem::issued(
            &certificate.name,
            chain,
            stored.key.clone(),
            directory,
            wall_clock(),
        )
        .map_err(|why| unavailable(format!("the ACME authority sent no usable certificate: {why}")))
    }

    async fn ask_renewal(&self, certificate: &Certificate) -> Result<CertificateOutcome, CallError> {
        let id = certificate
            .signed_by(&self.issuers.acme.directory)
            .and_then(|issued| certificate_pem::renewal_id(&issued.chain));
        let id =
            id.ok_or_else(|| refused("the certificate does not name the key of its authority".into()))?;
        let (info, ask_after) = self.account().await?.renewal_info(&id).await?;
        let at = |date: time::OffsetDateTime| -> Timestamp { timestamp(date.unix_timestamp()) };
        Ok(CertificateOutcome::RenewalWindow {
            window: Some((at(info.suggested_window.start), at(info.suggested_window.end))),
            ask_after: Some(ask_after),
        })
    }
}

fn contact(email: &str) -> Option<String> {
    (!email.is_empty()).then(|| format!("mailto:{email}"))
}

/// A token or a URL of the authority, for the log.
fn bounded(text: &str) -> Result<String, CallError> {
    let is_plain = (1..=TEXT_MAX).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic());
    let wrong = || unavailable("the ACME authority sent an invalid token or URL".into());
    is_plain.then(|| text.to_owned()).ok_or_else(wrong)
}
