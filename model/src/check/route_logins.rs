//! Checks the logins that a service defines.

use super::{Problems, SpecPart, route};
use crate::spec::{RouteAuth, ServiceSpec, check_name};

/// Maximum number of logins of one service. The leader looks through all logins after each change.
const LOGINS_MAX: usize = 100;

pub(super) fn check(spec: &ServiceSpec, out: &mut Problems<'_>) {
    if spec.logins.len() > LOGINS_MAX {
        let why = format!("the service has more than {LOGINS_MAX} logins, which is the maximum");
        return out.add(SpecPart::Logins, why);
    }
    for (name, login) in &spec.logins {
        out.note_entry(SpecPart::Logins, name, one(name, login));
    }
}

fn one(name: &str, login: &RouteAuth) -> Result<(), String> {
    check_name("login", name).map_err(|error| error.to_string())?;
    let checked = match login {
        RouteAuth::Basic { secret } => check_name("secret", secret).map_err(|error| error.to_string()),
        RouteAuth::Forward { url, headers } => route::login(url, headers),
        RouteAuth::Named { .. } => Err("it cannot use another login: give it basic or forward".into()),
    };
    checked.map_err(|why| format!("login {name}: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_definition_is_a_valid_basic_or_forward_login() {
        let basic = |secret: &str| RouteAuth::Basic {
            secret: secret.into(),
        };
        let forward = |url: &str| RouteAuth::Forward {
            url: url.into(),
            headers: Vec::new(),
        };
        for (name, count, login, wanted) in [
            ("a", LOGINS_MAX, basic("users"), ""),
            ("a", LOGINS_MAX + 1, basic("users"), "the maximum"),
            ("a b", 1, basic("users"), "a b"),
            ("a", 1, basic(""), "secret"),
            ("a", 1, forward("http://sso/check"), ""),
            ("a", 1, forward(""), "must be http://SERVICE"),
            ("a", 1, RouteAuth::Named { name: "b".into() }, "another login"),
        ] {
            let spec = ServiceSpec {
                logins: (0..count)
                    .map(|n| (format!("{name}{n}"), login.clone()))
                    .collect(),
                ..ServiceSpec::default()
            };
            let mut out = Problems::of("service", "web");
            check(&spec, &mut out);
            let said = out.all.pop().map(|problem| problem.message).unwrap_or_default();
            assert!(
                said.contains(wanted) && said.is_empty() == wanted.is_empty(),
                "{wanted}: {said}"
            );
        }
    }
}
