//! Converts `routes`, `logins` and `allow_from`: the keys of secrets and services become their names in the cluster.

use std::collections::BTreeMap;

use model::spec::{LoginAddress, PageSource, ROUTE_RULES_MAX, Route, RouteAuth, RouteTls};

use super::context::StackContext;
use crate::compose::{ComposeService, PageFiles};
use crate::grammar::read_page;

pub(super) fn routes(service: &ComposeService, stack: &mut StackContext<'_>) -> Vec<Route> {
    let mut all = Vec::new();
    let mut page_bytes = 0;
    for (i, written) in service.routes.iter().enumerate() {
        let mut route = written.value.clone();
        let login = route
            .auth
            .as_mut()
            .map_or(Ok(()), |auth| complete_login(auth, stack));
        let tls = match &mut route.tls {
            RouteTls::Auto | RouteTls::Off | RouteTls::Passthrough => Ok(()),
            RouteTls::Secret(secret) => name_secret(secret, stack),
        };
        let authority = match &mut route.task_tls {
            Some(checks) if !checks.ca_secret.is_empty() => name_secret(&mut checks.ca_secret, stack),
            Some(_) | None => Ok(()),
        };
        let pages = complete_pages(&mut route, &service.page_files[i], &mut page_bytes, stack);
        for why in [login, tls, authority, pages].into_iter().filter_map(Result::err) {
            let path = format!("services.{}.routes[{i}]", service.key);
            stack.report.problem(written.at, &path, why);
        }
        all.push(route);
    }
    all
}

/// The name of a login gets no prefix, because all stacks use the same one.
pub(super) fn logins(service: &ComposeService, stack: &mut StackContext<'_>) -> BTreeMap<String, RouteAuth> {
    let mut all = BTreeMap::new();
    for written in &service.logins {
        let (name, mut login) = written.value.clone();
        if let Err(why) = complete_login(&mut login, stack) {
            let path = format!("services.{}.logins.{name}", service.key);
            stack.report.problem(written.at, &path, why);
        }
        all.insert(name, login);
    }
    all
}

fn complete_login(login: &mut RouteAuth, stack: &StackContext<'_>) -> Result<(), String> {
    match login {
        RouteAuth::Basic { secret } => name_secret(secret, stack),
        RouteAuth::Forward { url, .. } => name_login_service(url, stack),
        RouteAuth::Named { .. } => Ok(()),
    }
}

pub(super) fn allow_from(service: &ComposeService, stack: &mut StackContext<'_>) -> Option<Vec<String>> {
    let mut all = Vec::new();
    for (i, key) in service.allow_from.as_ref()?.iter().enumerate() {
        match service_name(&key.value, stack) {
            Ok(name) if all.contains(&name) => {}
            Ok(name) => all.push(name),
            Err(why) => {
                let path = format!("services.{}.allow_from[{i}]", service.key);
                stack.report.problem(key.at, &path, why);
            }
        }
    }
    Some(all)
}

/// Reads the files of pages, and names their services. `bytes` counts the files of one service.
fn complete_pages(
    route: &mut Route,
    files: &PageFiles,
    bytes: &mut usize,
    stack: &StackContext<'_>,
) -> Result<(), String> {
    let mut read = |path: &str, html: &mut String| -> Result<(), String> {
        // Beyond this size, the rules of the manager refuse the service.
        if !path.is_empty() && *bytes <= ROUTE_RULES_MAX {
            *html = read_page(stack.environment.files, &stack.path(path))?;
            stack.environment.files.note_source(&stack.path(path), html);
            *bytes += html.len();
        }
        Ok(())
    };
    for (page, path) in route.rules.error_pages.iter_mut().zip(&files.errors) {
        match &mut page.source {
            PageSource::Html(html) => read(path, html)?,
            PageSource::Url(url) => name_login_service(url, stack)?,
        }
    }
    (route.rules.maintenance.as_mut()).map_or(Ok(()), |closed| read(&files.maintenance, &mut closed.page))
}

fn name_secret(key: &mut String, stack: &StackContext<'_>) -> Result<(), String> {
    *key = stack.secret_name(key)?;
    Ok(())
}

/// The rules of the manager report a URL of another form.
fn name_login_service(url: &mut String, stack: &StackContext<'_>) -> Result<(), String> {
    if let Some(LoginAddress { service, port, path }) = LoginAddress::parse(url) {
        *url = format!("http://{}:{port}{path}", service_name(service, stack)?);
    }
    Ok(())
}

/// The name of a service of the file, or of another stack. Only the manager knows whether the latter exists.
fn service_name(key: &str, stack: &StackContext<'_>) -> Result<String, String> {
    match stack.file.services.by_key(key) {
        Some(service) => Ok(stack.scoped(&service.key)),
        None if key.contains('_') => Ok(key.to_owned()),
        None => Err(format!(
            "undefined service \"{key}\": name a service of this file, or one of another stack as STACK_SERVICE"
        )),
    }
}
