//! Adds and removes providers of logins, and their bindings.

use std::net::IpAddr;
use std::sync::Arc;

use model::AccessId;
use model::ids::IdSource;
use model::object::{Access, AccessEntry, Binding, IdProvider, Key, Meta, Object};

use super::claims::quoted;
use super::shared_issuers::identifying_claims;
use crate::access::tokens::{unknown_stack, with_endings};
use crate::admit::{Admitted, Refusal, RefusalKind};
use crate::state::{Scratch, State, provider_id};

/// Maximum number of providers. The leader keeps the keys of each, and the login page lists them.
pub const PROVIDERS_MAX: usize = 32;
/// Maximum number of bindings. Each login compares all of them.
pub const BINDINGS_MAX: usize = 1000;
/// Maximum length of a provider's name, which begins the names of its users.
const NAME_MAX: usize = 32;
/// Maximum length of a URL, a setting or a claim, in bytes. All of them go into the log.
const TEXT_MAX: usize = 1024;
/// Maximum number of scopes of a provider, and of claims of a binding.
const ITEMS_MAX: usize = 16;
/// Maximum size of the root certificates of a provider, in bytes. A root has about 2,000.
const ROOTS_MAX: usize = 64 * 1024;

/// The object that stores an entry.
pub fn record(id: AccessId, entry: AccessEntry) -> Object {
    let meta = Meta::default();
    Object::Access(Arc::new(Access { id, meta, entry }))
}

fn admitted(scratch: Scratch, keys: Vec<Key>) -> Admitted {
    Admitted {
        txn: scratch.into_txn(),
        keys,
        ..Admitted::default()
    }
}

/// Whether the URL has the scheme `http` and leads to this host, so that no network sees the requests.
pub fn is_loopback_url(url: &str) -> bool {
    let Some(rest) = url.strip_prefix("http://") else {
        return false;
    };
    let authority = rest.split('/').next().unwrap_or_default();
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() => host,
        _ => authority,
    };
    let address = host
        .trim_start_matches('[')
        .trim_end_matches(']')
        .parse::<IpAddr>();
    host == "localhost" || address.is_ok_and(|address| address.is_loopback())
}

/// Checks the settings of a provider, before the leader sends it a request.
///
/// # Errors
/// [`Refusal`] that names the wrong setting.
pub fn check_provider(provider: &IdProvider) -> Result<(), Refusal> {
    let IdProvider {
        name,
        url,
        client_id,
        client_secret,
        audience,
        scopes,
        roots,
    } = provider;
    let wrong = |why: &str| Err(Refusal::invalid(format!("issuer {}: {why}", quoted(name))));
    let is_letter = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    if name.len() > NAME_MAX
        || !name.starts_with(is_letter)
        || !name.chars().all(|c| is_letter(c) || c == '-')
    {
        return wrong(&format!(
            "use up to {NAME_MAX} lower-case letters, digits and `-` for its name"
        ));
    }
    let is_word = |text: &String| text.len() <= TEXT_MAX && text.chars().all(|c| c.is_ascii_graphic());
    if ![url, client_id, audience].into_iter().chain(scopes).all(is_word) {
        return wrong(&format!(
            "its URL, client ID, audience and scopes may each have {TEXT_MAX} ASCII characters, without spaces"
        ));
    }
    let has_tls =
        (url.strip_prefix("https://")).is_some_and(|rest| !rest.is_empty() && !rest.starts_with('/'));
    if !has_tls && !is_loopback_url(url) {
        return wrong("its URL must begin with https://; http:// is only for localhost");
    }
    if url.contains(['?', '#', '@', '\\']) {
        return wrong("its URL must be the claim iss of its tokens, which has no user, query or fragment");
    }
    if client_secret.0.len() > TEXT_MAX || scopes.len() > ITEMS_MAX || roots.len() > ROOTS_MAX {
        return wrong(&format!(
            "it may have a secret of {TEXT_MAX} bytes, {ITEMS_MAX} scopes, and root certificates of {ROOTS_MAX} bytes"
        ));
    }
    if client_id.is_empty() && !(client_secret.0.is_empty() && scopes.is_empty()) {
        return wrong("a secret and scopes are for the logins of people: give --client-id too");
    }
    if !client_id.is_empty() && !audience.is_empty() {
        return wrong(
            "--client-id is for people and --audience for pipelines: for both, add the URL twice, under two names",
        );
    }
    Ok(())
}

/// Adds a provider, or replaces its settings.
///
/// # Errors
/// [`Refusal`] if the provider is not valid, or if the bindings of the present one would get another meaning.
pub fn put_provider(state: &State, provider: &IdProvider, may_replace: bool) -> Result<Admitted, Refusal> {
    check_provider(provider)?;
    let (name, url) = (&provider.name, &provider.url);
    let is_alike =
        |other: &IdProvider| other.url == *url && other.client_id.is_empty() == provider.client_id.is_empty();
    let taken = |message: String| Err(Refusal::new(RefusalKind::AlreadyExists, message));
    match state.provider(name) {
        Some(_) if !may_replace => {
            return taken(format!(
                "issuer {name} exists: use --replace to give it new settings"
            ));
        }
        Some(present) if !is_alike(present) => {
            return Err(Refusal::invalid(format!(
                "issuer {name} cannot get another URL, or change between people and pipelines, because its grants would hold for other users: remove it and add it again"
            )));
        }
        None if state.providers().count() >= PROVIDERS_MAX => {
            return Err(Refusal::invalid(format!(
                "the cluster has {PROVIDERS_MAX} issuers, which is the maximum: remove one with rswarm issuer rm"
            )));
        }
        Some(_) | None => {}
    }
    // The token of a pipeline names its provider only by the URL.
    if let Some(twin) = state
        .providers()
        .find(|other| other.name != *name && is_alike(other))
    {
        return taken(format!(
            "issuer {} has the URL {url} already: add grants to that one",
            twin.name
        ));
    }
    let (mut scratch, id) = (Scratch::new(state), provider_id(name));
    scratch.put(record(id, AccessEntry::Provider(provider.clone())));
    let mut admitted = admitted(scratch, vec![Key::Access(id)]);
    if state.api().is_none() {
        let closed = "nobody can log in yet, because the port for users is closed: open it with rswarm swarm update --api-host NAME";
        admitted.warnings.push(closed.into());
    }
    Ok(admitted)
}

pub(super) fn provider_named<'a>(state: &'a State, name: &str) -> Result<&'a IdProvider, Refusal> {
    let missing = || format!("issuer {} not found: rswarm issuer ls lists them", quoted(name));
    (state.provider(name)).ok_or_else(|| Refusal::new(RefusalKind::NotFound, missing()))
}

/// Removes providers with their bindings, and the tokens of their users. The marks of spent identity tokens stay.
///
/// # Errors
/// [`Refusal`] if a name is not that of a provider. None is removed then.
pub fn remove_providers(state: &State, names: &[String]) -> Result<Admitted, Refusal> {
    let (mut scratch, mut keys) = (Scratch::new(state), Vec::new());
    for name in names {
        provider_named(&scratch, name)?;
        let bindings = state.bindings().filter(|(_, binding)| binding.provider == *name);
        let tokens =
            (state.tokens()).filter(|(_, token)| token.subject.as_ref().is_some_and(|s| s.provider == *name));
        let ids = bindings.map(|(id, _)| id).chain(tokens.map(|(id, _)| id));
        ids.chain([provider_id(name)])
            .for_each(|id| scratch.delete(Key::Access(id)));
        keys.push(Key::Access(provider_id(name)));
    }
    Ok(with_endings(state, scratch, keys))
}

fn check_binding(provider: &IdProvider, binding: &Binding) -> Result<(), Refusal> {
    let (grant, claims, issuer) = (&binding.grant, &binding.claims, &provider.name);
    let wrong = |why: &str| Err(Refusal::invalid(format!("grant {grant}: {why}")));
    let is_text = |text: &String| (1..=TEXT_MAX).contains(&text.len()) && !text.contains(char::is_control);
    if claims.is_empty() {
        return wrong(&format!(
            "without a claim, every user of {issuer} would get the role: add --claim NAME=VALUE"
        ));
    }
    if claims.len() > ITEMS_MAX || !claims.iter().all(|(name, value)| is_text(name) && is_text(value)) {
        return wrong(&format!(
            "give up to {ITEMS_MAX} claims, whose names and values have 1 to {TEXT_MAX} bytes and no control characters"
        ));
    }
    let needed = identifying_claims(provider);
    if !needed.is_empty() && !needed.iter().any(|name| claims.contains_key(*name)) {
        return wrong(&format!(
            "anybody can get a token from {}, and can take over a name that has become free: add --claim for one of {}",
            provider.url,
            needed.join(", ")
        ));
    }
    Ok(())
}

/// Adds a binding. It holds from the next login on.
///
/// # Errors
/// [`Refusal`] if the binding is not valid, exists, or would match strangers.
pub fn add_binding(state: &State, binding: &Binding, ids: &mut impl IdSource) -> Result<Admitted, Refusal> {
    let provider = provider_named(state, &binding.provider)?;
    check_binding(provider, binding)?;
    if let Some((id, _)) = state.bindings().find(|(_, present)| *present == binding) {
        let message = format!("grant {} exists with these claims, as {id}", binding.grant);
        return Err(Refusal::new(RefusalKind::AlreadyExists, message));
    }
    if state.bindings().count() >= BINDINGS_MAX {
        return Err(Refusal::invalid(format!(
            "the cluster has {BINDINGS_MAX} grants, which is the maximum: use claims of groups, and remove some with rswarm grant rm"
        )));
    }
    // The id is new, so that a binding that is added again gives nothing to the tokens that have lost it.
    let (mut scratch, id) = (Scratch::new(state), AccessId(ids.next_id()));
    scratch.put(record(id, AccessEntry::Binding(binding.clone())));
    let mut admitted = admitted(scratch, vec![Key::Access(id)]);
    admitted.warnings.extend(unknown_stack(state, &binding.grant));
    if let Some((name, _)) = binding.claims.iter().find(|(_, value)| value.contains('*')) {
        (admitted.warnings).push(format!(
            "the claim {name} is compared letter by letter: `*` is no wildcard"
        ));
    }
    Ok(admitted)
}

/// Removes bindings by their ids, or prefixes of those.
///
/// # Errors
/// [`Refusal`] if a reference matches no binding or several. None is removed then.
pub fn remove_bindings(state: &State, references: &[String]) -> Result<Admitted, Refusal> {
    let (mut scratch, mut keys) = (Scratch::new(state), Vec::new());
    for reference in references {
        let is_meant = |id: &AccessId| !reference.is_empty() && id.to_string().starts_with(reference);
        let found: Vec<AccessId> = scratch.bindings().map(|(id, _)| id).filter(is_meant).collect();
        let [id] = found[..] else {
            let (kind, why) = match found.len() {
                0 => (
                    RefusalKind::NotFound,
                    "not found: give an ID from rswarm grant ls",
                ),
                _ => (
                    RefusalKind::Invalid,
                    "matches several: give more characters of the ID",
                ),
            };
            return Err(Refusal::new(kind, format!("grant {} {why}", quoted(reference))));
        };
        scratch.delete(Key::Access(id));
        keys.push(Key::Access(id));
    }
    Ok(with_endings(state, scratch, keys))
}
