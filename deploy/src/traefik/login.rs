//! Finds the services of forward logins, and the names of logins and their secrets.

use model::spec::LoginAddress;

use super::configuration::is_traefik;
use super::draft::DraftLogin;
use super::labels::{GroupOwner, LabelGroup};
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
    tree: &'a YamlNode,
) -> Result<(DraftLogin, Option<&'a YamlEntry>), Remark> {
    let url = group.needs("forwardauth.address")?;
    let wrong = || url.remark("a login must be http://SERVICE:PORT/PATH, with a service of the cluster");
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

/// The headers that the tasks get from the answer of a forward login.
fn passed_headers(group: &LabelGroup<'_>) -> Vec<String> {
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
