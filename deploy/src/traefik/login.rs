//! Finds the services of forward logins, and the names of logins and their secrets.

use model::spec::LoginAddress;

use super::backend;
use super::configuration::is_traefik;
use super::draft::DraftLogin;
use super::labels::{GroupOwner, LabelGroup, ProtocolGroups, has_tls, priority};
use super::rule::{RuleMatch, covers, rule};
use super::setting::{Remark, TraefikSetting};
use crate::node::{YamlEntry, YamlNode};

/// The name of the login that stands for a middleware. Traefik keeps `a` and `a@file` apart.
pub(super) fn login_name(middleware: &str) -> String {
    middleware.replace('@', ".")
}

/// The key of the secret with the users of a middleware.
pub(super) fn secret_key(middleware: &str) -> String {
    let words = middleware.split(|c: char| !c.is_ascii_alphanumeric());
    Vec::from_iter(words.filter(|word| !word.is_empty()).chain(["users"])).join("-")
}

/// The login of `forwardauth`, and its service if that is one of these files.
pub(super) fn forward<'a>(
    name: &str,
    group: &LabelGroup<'_>,
    groups: &'a ProtocolGroups<'a>,
    tree: &'a YamlNode,
) -> Result<(DraftLogin, Option<&'a YamlEntry>), Remark> {
    let url = group.needs("forwardauth.address")?;
    if let Some((owner, port, path)) = behind_router(&url.value, groups) {
        let Some(own) = owner.converted() else {
            return Ok((DraftLogin::Named(login_name(name)), None));
        };
        let url = format!("http://{}:{port}/{path}", own.key);
        return Ok((DraftLogin::Forward(url, passed_headers(group)), Some(own)));
    }
    let wrong = || {
        url.remark("a login must be http://SERVICE:PORT/PATH, with a service of the cluster, or the URL of a service that has server.port, a router for that host, and no middleware but headers")
    };
    let LoginAddress { service, port, path } = LoginAddress::parse(&url.value).ok_or_else(wrong)?;
    // A service of this file may only happen to have the name that another stack uses.
    let services = tree.entries_of("services");
    let is_local = match group.owner {
        GroupOwner::Own(..) => true,
        GroupOwner::Foreign(..) => false,
        GroupOwner::File(_) => services.iter().any(is_traefik),
    };
    let own = services
        .iter()
        .find(|s| s.node.text_of("container_name") == Some(service) || (is_local && has_name(s, service)));
    let key = match own {
        Some(own) => own.key.as_str(),
        None if service.contains('_') => service,
        None if service.contains('.') => return Err(wrong()),
        None => return Ok((DraftLogin::Named(login_name(name)), None)),
    };
    Ok((
        DraftLogin::Forward(format!("http://{key}:{port}{path}"), passed_headers(group)),
        own,
    ))
}

/// The service, port and path at which a public URL arrives, if its router passes the request on unchanged and in plain HTTP.
/// A wrong service may admit everybody, so each doubt gives `None`: a router that does not name the host, or a service that has a login itself.
fn behind_router<'a, 'u>(
    url: &'u str,
    groups: &'a ProtocolGroups<'a>,
) -> Option<(GroupOwner<'a>, &'a str, &'u str)> {
    let rest = url.strip_prefix("https://").or(url.strip_prefix("http://"))?;
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
    let (host, whole) = (host.to_ascii_lowercase(), format!("/{path}"));
    let matching = groups.routers.iter().filter_map(|(name, router)| {
        let text = router.options.get("rule")?;
        let fits = |one: &RuleMatch| {
            let has_path = if one.exact {
                whole == one.prefix
            } else {
                whole.starts_with(&one.prefix)
            };
            covers(&one.host.to_ascii_lowercase(), &host) && has_path
        };
        let rank = (
            priority(router, text).unwrap_or(i64::MAX),
            has_tls(router) == url.starts_with("https"),
        );
        let names_host = match rule(&text.value, name.ends_with('.')) {
            Ok(all) => all.iter().find(|one| fits(one))?.host.eq_ignore_ascii_case(&host),
            Err(_) => false,
        };
        Some((rank, names_host, name, router))
    });
    let (_, names_host, name, router) = matching.max_by_key(|(rank, names_host, ..)| (*rank, !names_host))?;
    let only_adds_headers = |router: &LabelGroup<'_>| {
        let middlewares = router.options.get("middlewares").map(TraefikSetting::list);
        middlewares.iter().flatten().all(|reference| {
            let group = groups.middlewares.get(&router.owner.resolve(reference));
            group.is_some_and(|group| {
                let mut options = group.options.keys();
                options.all(|option| option.starts_with("headers.") && !option.contains("customrequest"))
            })
        })
    };
    let key = |owner: GroupOwner<'a>| owner.service().map(|service| &service.key);
    let mut own = groups
        .routers
        .values()
        .filter(|other| key(other.owner) == key(router.owner));
    let backend = backend::find(groups, name, router).ok()??;
    let get = |option: &str| backend.options.get(option).map(|label| label.value.as_str());
    let is_plain = get("loadbalancer.server.scheme").is_none_or(|scheme| scheme == "http");
    let is_sure = names_host && host.contains('.') && is_plain && own.all(only_adds_headers);
    is_sure.then_some((backend.owner, get("loadbalancer.server.port")?, path))
}

/// The headers that the tasks get from the answer of a forward login.
pub(super) fn passed_headers(group: &LabelGroup<'_>) -> Vec<String> {
    group
        .options
        .get("forwardauth.authresponseheaders")
        .map(TraefikSetting::list)
        .unwrap_or_default()
}

/// Whether the containers of its stack reach a service by this name.
fn has_name(service: &YamlEntry, name: &str) -> bool {
    let networks = service.node.entries_of("networks").iter();
    let mut aliases = networks.flat_map(|network| network.node.items_of("aliases"));
    service.key == name || aliases.any(|alias| alias.scalar() == Some(name))
}
