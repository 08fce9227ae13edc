//! Gives a route the effect of the middlewares of its router.

use model::spec::{LoginAddress, RouteAuth};

use super::draft::DraftRoute;
use super::labels::{LabelGroup, NO_EQUIVALENT, TraefikLabel, TraefikLabels, Unexpressed, group_name};
use crate::node::{YamlEntry, YamlNode};

/// Most middlewares of a router, with those of its chains. A chain may contain itself.
const MIDDLEWARES_MAX: usize = 64;

/// The options that a route can follow, or that make no difference to clients.
const KNOWN: [&str; 19] = [
    "basicauth.realm",
    "basicauth.removeheader",
    "basicauth.users",
    "basicauth.usersfile",
    "chain.middlewares",
    "forwardauth.address",
    "forwardauth.authresponseheaders",
    "forwardauth.trustforwardheader",
    "headers.customrequestheaders.x-forwarded-proto",
    "headers.sslredirect",
    "ipallowlist.sourcerange",
    "ipwhitelist.sourcerange",
    "redirectregex.permanent",
    "redirectregex.regex",
    "redirectregex.replacement",
    "redirectscheme.permanent",
    "redirectscheme.scheme",
    "stripprefix.forceslash",
    "stripprefix.prefixes",
];

/// One route on its way through the middlewares.
pub(super) struct MiddlewareWalk<'a, 'l> {
    pub tree: &'a YamlNode,
    pub labels: &'l TraefikLabels<'a>,
    pub route: DraftRoute,
    /// Whether clients of plain HTTP are sent to HTTPS.
    pub wants_https: bool,
    /// The label with the users of a basic login.
    pub users: Option<TraefikLabel<'a>>,
    pub steps: usize,
}

impl<'a> MiddlewareWalk<'a, '_> {
    /// Applies the middlewares that a label lists.
    pub(super) fn follow(&mut self, list: &TraefikLabel<'a>) -> Result<(), Unexpressed<'a>> {
        for reference in list.list() {
            self.steps += 1;
            if self.steps > MIDDLEWARES_MAX {
                return list.fail(format!("leads to more than {MIDDLEWARES_MAX} middlewares"));
            }
            let name = group_name(reference);
            let Some(group) = self.labels.middlewares.get(&name) else {
                return list.fail(format!(
                    "no label of these files defines the middleware {reference}, and it may be a login: copy its definition into the labels, or remove it here"
                ));
            };
            self.apply(&name, group)?;
        }
        Ok(())
    }

    pub(super) fn apply(&mut self, name: &str, group: &LabelGroup<'a>) -> Result<(), Unexpressed<'a>> {
        // No request gets past a redirect.
        if !self.route.redirect_to.is_empty() {
            return Ok(());
        }
        let get = |option: &str| group.options.get(option);
        for (option, label) in &group.options {
            if !KNOWN.contains(&option.as_str()) {
                return label.fail(NO_EQUIVALENT);
            }
            let (kind, _) = option.split_once('.').unwrap_or_default();
            let needs = |main: &str| {
                let missing = || Unexpressed(label.clone(), format!("{kind}.{main} is missing"));
                get(&format!("{kind}.{main}")).ok_or_else(missing)
            };
            match (kind, option.as_str()) {
                ("chain", _) => self.follow(label)?,
                (_, "basicauth.usersfile") if get("basicauth.users").is_some() => {}
                (_, "basicauth.users" | "basicauth.usersfile") => {
                    let secret = secret_key(name);
                    self.set_login(RouteAuth::Basic { secret }, label)?;
                    self.users = Some(label.clone());
                }
                ("basicauth", _) => _ = needs("usersfile").or_else(|_| needs("users"))?,
                (_, "forwardauth.address") => self.forward(label, get("forwardauth.authresponseheaders"))?,
                ("forwardauth", _) => _ = needs("address")?,
                ("ipallowlist" | "ipwhitelist", _)
                    if self.route.allow.is_empty() && label.list().count() > 0 =>
                {
                    self.route.allow = label.list().map(str::to_owned).collect();
                }
                ("ipallowlist" | "ipwhitelist", _) => {
                    return label.fail("a route needs exactly one list of subnets");
                }
                (_, "stripprefix.prefixes") => self.strip(label)?,
                (_, "redirectregex.regex") => self.redirect(label, needs("replacement")?)?,
                (_, "headers.sslredirect") => self.wants_https |= label.is_true()?,
                (_, "redirectscheme.scheme") if label.value == "https" => self.wants_https = true,
                // The proxy sets this header itself.
                ("headers", _) if label.value == "https" => {}
                ("headers", _) | (_, "redirectscheme.scheme") => return label.fail(NO_EQUIVALENT),
                _ => {}
            }
        }
        Ok(())
    }

    fn set_login(&mut self, auth: RouteAuth, label: &TraefikLabel<'a>) -> Result<(), Unexpressed<'a>> {
        match self.route.auth.replace(auth) {
            Some(_) => label.fail("is the second login of its router, and a route has only one"),
            None => Ok(()),
        }
    }

    fn forward(
        &mut self,
        url: &TraefikLabel<'a>,
        headers: Option<&TraefikLabel<'a>>,
    ) -> Result<(), Unexpressed<'a>> {
        if self.route.strip_path {
            return url.fail("comes after stripprefix, and the login of a route sees the whole path");
        }
        let found = LoginAddress::parse(url.value).and_then(|LoginAddress { service, port, path }| {
            let own = self
                .tree
                .entries_of("services")
                .iter()
                .find(|s| has_name(s, service));
            let key = own
                .map(|s| s.key.as_str())
                .or(service.contains('_').then_some(service))?;
            Some(format!("http://{key}:{port}{path}"))
        });
        let Some(found) = found else {
            return url.fail(
                "a login must be http://SERVICE:PORT/PATH, with a service of this file, or STACK_SERVICE",
            );
        };
        let headers = headers
            .iter()
            .flat_map(|label| label.list())
            .map(str::to_owned)
            .collect();
        self.set_login(RouteAuth::Forward { url: found, headers }, url)
    }

    fn strip(&mut self, prefixes: &TraefikLabel<'a>) -> Result<(), Unexpressed<'a>> {
        let path = self.route.path.as_str();
        let mut all = prefixes.list().map(|prefix| prefix.trim_end_matches('/'));
        match all.find(|prefix| prefix.starts_with(path) || path.starts_with(prefix)) {
            _ if self.route.strip_path => return prefixes.fail("a route removes its path only once"),
            Some(prefix) if prefix == path => self.route.strip_path = !path.is_empty(),
            Some(prefix) => {
                return prefixes.fail(format!(
                    "a route can remove only its whole path: give the router PathPrefix(`{prefix}`)"
                ));
            }
            None => {}
        }
        Ok(())
    }

    fn redirect(&mut self, regex: &TraefikLabel<'a>, to: &TraefikLabel<'a>) -> Result<(), Unexpressed<'a>> {
        match redirected_host(&self.route.host, regex.value, to.value) {
            None => {
                return regex
                    .fail("a route can only redirect a whole host to another one, and keep the path");
            }
            Some(host) if host == self.route.host => {}
            Some(host) => self.route.redirect_to = host,
        }
        Ok(())
    }
}

/// The key of the secret with the users of a middleware.
fn secret_key(middleware: &str) -> String {
    let words = middleware.split(|c: char| !c.is_ascii_alphanumeric());
    Vec::from_iter(words.filter(|word| !word.is_empty()).chain(["users"])).join("-")
}

/// Whether other containers reach a service by this name.
fn has_name(service: &YamlEntry, name: &str) -> bool {
    let networks = service.node.entries_of("networks").iter();
    let mut aliases = networks.flat_map(|network| network.node.items_of("aliases"));
    service.key == name
        || service.node.text_of("container_name") == Some(name)
        || aliases.any(|alias| alias.scalar() == Some(name))
}

/// The host at which the clients of `host` arrive, for the usual ways to write a redirect between hosts; `None` for other patterns.
fn redirected_host(host: &str, regex: &str, replacement: &str) -> Option<String> {
    let regex = regex.replace('\\', "");
    let regex = regex.trim_start_matches('^').trim_end_matches('$');
    let from = (regex.strip_prefix("https?://")).or(regex.strip_prefix("https://"))?;
    let from = from.strip_suffix("(.*)").or(from.strip_suffix("(.+)"))?;
    let to = replacement.strip_prefix("https://")?;
    let to = to
        .strip_suffix("${1}")
        .or(to.strip_suffix("$1"))?
        .trim_end_matches('$');
    if (from, to) == ("www.", "") {
        return Some(host.strip_prefix("www.").unwrap_or(host).to_owned());
    }
    let (from, to) = match (from.strip_suffix('/'), to.strip_suffix('/')) {
        (Some(from), Some(to)) => (from, to),
        (Some(_) | None, _) => (from, to),
    };
    let (from, bare) = match from.strip_prefix("(?:www.)?") {
        Some(rest) => (rest, host.strip_prefix("www.").unwrap_or(host)),
        None => (from, host),
    };
    let is_name = |text: &str| {
        text.contains('.')
            && text
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || ".-".contains(c))
    };
    let target = if from.eq_ignore_ascii_case(bare) { to } else { host };
    (is_name(from) && is_name(to)).then(|| target.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_redirect_of_a_whole_host_is_understood() {
        for (host, regex, replacement, wanted) in [
            (
                "www.a.test",
                r"^https?://www\.(.+)",
                "https://${1}",
                Some("a.test"),
            ),
            ("a.test", r"^https?://www\.(.+)", "https://$${1}", Some("a.test")),
            (
                "a.test",
                r"^https://a\.test/(.*)$",
                "https://b.test/$1",
                Some("b.test"),
            ),
            (
                "c.test",
                r"^https://a\.test/(.*)",
                "https://b.test/$1",
                Some("c.test"),
            ),
            (
                "www.a.test",
                r"^https?://(?:www\.)?a.test(.*)",
                "https://b.test${1}",
                Some("b.test"),
            ),
            ("a.test", r"^https://a\.test/old/(.*)", "https://b.test/$1", None),
            ("a.test", r"^https://a\.test/(.*)", "https://b.test/new/$1", None),
            ("a.test", r"^https://a\.test/(.*)", "https://b.test$1", None),
            ("a.test", r"^https://[a-z]+\.test/(.*)", "https://b.test/$1", None),
            ("a.test", r"^(.*)/admin$", "${1}/admin/", None),
        ] {
            assert_eq!(
                redirected_host(host, regex, replacement).as_deref(),
                wanted,
                "{regex}"
            );
        }
    }
}
