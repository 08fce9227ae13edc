//! Decides about the settings of the cluster for a load balancer.

use ipnet::IpNet;
use model::object::{Object, ObjectKind, Secret, SignedChain};
use model::spec::{BalancerSettings, IngressSettings};

use crate::decision::{Refusal, RefusalKind};
use crate::network::routes::{Lack, secret_named};
use crate::state::{Scratch, State};
use crate::txn::{Action, Txn};

/// Maximum number of subnets that send the PROXY protocol. The proxy compares each client with all of them.
const SENDERS_MAX: usize = 256;
/// Maximum length of the health path. Each message about routes repeats it.
const HEALTH_PATH_MAX: usize = 256;

/// Changes of [`BalancerSettings`]. An absent field changes nothing, and an empty value turns its setting off.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BalancerChanges {
    /// New subnets of the senders of the PROXY protocol.
    pub proxy_protocol: Option<Vec<IpNet>>,
    /// New name of the secret with the default certificate.
    pub default_certificate: Option<String>,
    /// New path for health checks.
    pub health_path: Option<String>,
    /// Whether the user confirms that all trusted proxies write `X-Forwarded-For` themselves.
    pub proxies_read_http: bool,
}

impl BalancerChanges {
    pub(crate) fn apply(&self, settings: &mut BalancerSettings) {
        if let Some(subnets) = &self.proxy_protocol {
            settings.proxy_protocol = subnets.iter().map(IpNet::trunc).collect();
        }
        if self.proxies_read_http {
            settings.unconfirmed_proxies.clear();
        }
        if let Some(name) = &self.default_certificate {
            settings.default_certificate = (!name.is_empty()).then(|| name.clone());
        }
        if let Some(path) = &self.health_path {
            settings.health_path = (!path.is_empty()).then(|| path.clone());
        }
    }
}

/// Checks new settings, which `after` has.
pub(crate) fn check(after: &State, settings: &BalancerSettings) -> Result<(), Refusal> {
    if settings.proxy_protocol.len() > SENDERS_MAX {
        return Err(Refusal::invalid(format!(
            "more than {SENDERS_MAX} subnets for the PROXY protocol are too many: name larger subnets"
        )));
    }
    if let Some(path) = settings
        .health_path
        .as_deref()
        .filter(|path| !is_health_path(path))
    {
        return Err(Refusal::invalid(format!(
            "\"{path:.80}\" cannot be the health path: write a path below / that no site uses, such as /healthz, with at most {HEALTH_PATH_MAX} letters, digits and -._~/"
        )));
    }
    match &settings.default_certificate {
        Some(name) if secret_named(after, name).is_none() => Err(Refusal::new(
            RefusalKind::NotFound,
            format!(
                "default certificate: secret {name:.80} not found: create it with `rswarm secret create`"
            ),
        )),
        Some(_) | None => Ok(()),
    }
}

fn is_health_path(path: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
    let is_segment = |segment: &str| !matches!(segment, "" | "." | "..") && segment.bytes().all(is_plain);
    path.len() <= HEALTH_PATH_MAX
        && path
            .strip_prefix('/')
            .is_some_and(|rest| rest.split('/').all(is_segment))
}

/// Refuses to remove the secret of the default certificate.
pub(crate) fn check_removal(state: &State, object: &Object) -> Result<(), Refusal> {
    if !state.is_default_certificate(object) {
        return Ok(());
    }
    let name = object.name();
    let message = format!(
        "secret {name} is in use as the default certificate: first name another secret, or an empty text, with `rswarm swarm update --default-certificate`"
    );
    Err(Refusal::new(RefusalKind::InUse, message))
}

/// Takes the copies of the default certificate from all names, if `new` names another secret or none. Returns a warning.
pub(crate) fn withdraw_default(before: &State, new: &str, txn: &mut Txn) -> Option<String> {
    let name = before.default_certificate().filter(|name| *name != new)?;
    let secret = &secret_named(before, name)?.spec.name;
    let is_copy = |signed: &SignedChain| signed.secret.as_ref() == Some(secret);
    let (mut after, mut example) = (Scratch::new(before), None);
    for known in before
        .certificates()
        .filter(|known| known.issued.as_deref().is_some_and(is_copy))
    {
        let mut certificate = (**known).clone();
        // The leader chooses the next one. A spare one may be worse than the new default certificate.
        certificate.issued = None;
        after.put(certificate.into_object());
        example = Some(&known.name);
    }
    let Txn { expect, actions } = after.into_txn();
    txn.expect.extend(expect);
    txn.actions.extend(actions);
    Some(format!(
        "secret {name} no longer serves as the default certificate of hosts such as {}: check with `rswarm route ls` that they have another trusted one",
        example?
    ))
}

/// Replaces the trusted proxies. No request shows whether a balancer has written its headers, or only passed them on. So each new
/// subnet waits for the word of the user.
pub(crate) fn set_trusted(settings: &mut IngressSettings, subnets: &[IpNet]) {
    let new = Vec::from_iter(subnets.iter().map(IpNet::trunc));
    let (old, open) = (&settings.trusted_proxies, &settings.balancer.unconfirmed_proxies);
    let is_confirmed = |net: &IpNet| old.iter().any(|own| own.contains(net) && !open.contains(own));
    let unconfirmed = Vec::from_iter(new.iter().copied().filter(|net| !is_confirmed(net)));
    (settings.trusted_proxies, settings.balancer.unconfirmed_proxies) = (new, unconfirmed);
}

/// The secret of the default certificate, if a transaction chooses it or gives it new content. The caller checks that content.
///
/// # Errors
/// [`Refusal`] if only a task could read the secret.
pub fn new_default_certificate<'a>(state: &'a State, txn: &'a Txn) -> Result<Option<&'a Secret>, Refusal> {
    let old = state.default_certificate();
    let mut secret = None;
    for action in &txn.actions {
        if let Action::Put(Object::Cluster(cluster)) = action
            && let Some(name) = cluster.ingress.balancer.default_certificate.as_deref()
            && old != Some(name)
        {
            secret = secret_named(state, name);
        } else if let Action::Put(Object::Secret(new)) = action
            && !new.is_earlier
            && old == Some(new.spec.name.as_str())
        {
            secret = Some(new);
        }
    }
    let Some(secret) = secret else { return Ok(None) };
    if secret.spec.driver.is_some() || secret.spec.is_template {
        let lack = Lack::PlainSecret(secret.spec.name.clone());
        return Err(Refusal::invalid(format!("default certificate: {lack}")));
    }
    Ok(Some(secret.as_ref()))
}
