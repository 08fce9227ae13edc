//! Converts `routes` and `allow_from`: the keys of secrets and services become their names in the cluster.

use model::spec::{LoginAddress, Route, RouteAuth, RouteTls};

use super::context::StackContext;
use crate::compose::ComposeService;

pub(super) fn routes(service: &ComposeService, stack: &mut StackContext<'_>) -> Vec<Route> {
    let mut all = Vec::new();
    for (i, written) in service.routes.iter().enumerate() {
        let mut route = written.value.clone();
        let login = match &mut route.auth {
            None => Ok(()),
            Some(RouteAuth::Basic { secret }) => name_secret(secret, stack),
            Some(RouteAuth::Forward { url, .. }) => name_login_service(url, stack),
        };
        let tls = match &mut route.tls {
            RouteTls::Auto | RouteTls::Off => Ok(()),
            RouteTls::Secret(secret) => name_secret(secret, stack),
        };
        for why in [login, tls].into_iter().filter_map(Result::err) {
            let path = format!("services.{}.routes[{i}]", service.key);
            stack.report.problem(written.at, &path, why);
        }
        all.push(route);
    }
    all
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
        Some(_) => Ok(stack.scoped(key)),
        None if key.contains('_') => Ok(key.to_owned()),
        None => Err(format!(
            "undefined service \"{key}\": name a service of this file, or one of another stack as STACK_SERVICE"
        )),
    }
}
