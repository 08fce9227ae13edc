//! Gives a route the effect of the middlewares of its router.

use model::spec::check_name;

use super::candidate::{RouterRoute, Schemes};
use super::draft::{DraftForwarding, DraftLogin, mapping, text};
use super::labels::{GroupOwner, LabelGroup, ProtocolGroups};
use super::mounts::below;
use super::rule::RuleMatch;
use super::setting::{NO_EQUIVALENT, Remark, TraefikSetting, is_among};
use super::{headers, login, pattern};
use crate::grammar::parse_statuses;
use crate::node::{YamlNode, YamlValue};

/// Most middlewares of a router, with those of its chains. A chain may contain itself.
const MIDDLEWARES_MAX: usize = 64;
/// Most bytes in the middlewares of a router, without users. Each route has a copy.
const BYTES_MAX: usize = 64 << 10;

/// For each kind of middleware, the options that a route can follow, or that protect nothing. `headers` has its own list.
const KNOWN: [(&str, &str); 16] = [
    ("addprefix", "prefix"),
    ("basicauth", "realm removeheader users usersfile"),
    (
        "buffering",
        "maxrequestbodybytes maxresponsebodybytes memrequestbodybytes memresponsebodybytes retryexpression",
    ),
    ("chain", "middlewares"),
    (
        "circuitbreaker",
        "checkperiod expression fallbackduration recoveryduration responsecode",
    ),
    (
        "compress",
        "defaultencoding encodings excludedcontenttypes includedcontenttypes minresponsebodybytes",
    ),
    ("errors", "query service status statusrewrites.401"),
    (
        "forwardauth",
        "addauthcookiestoresponse address authresponseheaders maxresponsebodysize trustforwardheader",
    ),
    ("ipallowlist", "rejectstatuscode sourcerange"),
    ("ipwhitelist", "sourcerange"),
    (
        "ratelimit",
        "average burst period sourcecriterion.ipstrategy.depth sourcecriterion.ipstrategy.excludedips",
    ),
    ("redirectregex", "permanent regex replacement"),
    ("redirectscheme", "permanent port scheme"),
    ("replacepathregex", "regex replacement"),
    ("retry", "attempts initialinterval"),
    ("stripprefix", "forceslash prefixes"),
];

/// The kind of a middleware whose options are all known.
pub(super) fn checked_kind<'a>(group: &'a LabelGroup<'_>) -> Result<&'a str, Remark> {
    let mut first = None;
    for (option, label) in &group.options {
        let (kind, rest) = option.split_once('.').unwrap_or((option.as_str(), ""));
        let is_known = KNOWN
            .iter()
            .any(|row| row.0 == kind && (rest.is_empty() || is_among(rest, row.1)));
        if !is_known && kind != "headers" {
            return label.fail(NO_EQUIVALENT);
        }
        if *first.get_or_insert(kind) != kind {
            return label.fail("gives its middleware a second kind, which Traefik refuses: use another name");
        }
        if kind != "basicauth" && label.value.contains("{{") {
            return label.fail("is a template: write its value");
        }
    }
    Ok(first.unwrap_or_default())
}

/// One route on its way through the middlewares.
pub(super) struct MiddlewareWalk<'a> {
    tree: &'a YamlNode,
    groups: &'a ProtocolGroups<'a>,
    found: RouterRoute<'a>,
    /// Single paths that are redirected, with their targets.
    redirects: Vec<(String, String)>,
    /// Paths that are redirected to themselves behind a prefix, with that prefix.
    prefixed: Vec<(String, String)>,
    /// Single paths that are redirected to themselves with a final slash, each with the warning for a route that does not do so.
    slashes: Vec<(String, Remark)>,
    /// Prefixes below the path of the route that a middleware removes or replaces. Each needs a route of its own.
    deeper: Vec<String>,
    /// The `X-Forwarded-Prefix` of Traefik, where the route would send another. An empty one stands for none.
    forwarded_prefix: Option<String>,
    /// The middlewares without a definition, each with its name if a login of that name could take its place.
    unknown: Vec<(Remark, Option<String>)>,
    steps: usize,
    bytes: usize,
}

impl<'a> MiddlewareWalk<'a> {
    pub(super) fn new(tree: &'a YamlNode, groups: &'a ProtocolGroups<'a>, found: RouterRoute<'a>) -> Self {
        Self {
            tree,
            groups,
            found,
            redirects: Vec::new(),
            prefixed: Vec::new(),
            slashes: Vec::new(),
            deeper: Vec::new(),
            forwarded_prefix: None,
            unknown: Vec::new(),
            steps: 0,
            bytes: 0,
        }
    }

    /// Applies the middlewares that a setting of `owner` lists.
    pub(super) fn follow(&mut self, list: &TraefikSetting, owner: GroupOwner<'_>) -> Result<(), Remark> {
        let groups = self.groups;
        for reference in list.list() {
            self.steps += 1;
            if self.steps > MIDDLEWARES_MAX {
                return list.fail(format!("leads to more than {MIDDLEWARES_MAX} middlewares"));
            }
            let name = owner.resolve(&reference);
            if let Some(group) = groups.middlewares.get(&name) {
                self.apply(&name, group)?;
                continue;
            }
            let why = format!(
                "the middleware {reference:.80} is unknown, and may be a login: name the file that defines it with --traefik-config"
            );
            let fits = check_name("login", &name).is_ok() && self.is_request_unchanged();
            if fits {
                self.warn_of_real_scheme(list);
            }
            self.unknown.push((list.remark(why), fits.then_some(name)));
        }
        Ok(())
    }

    /// The prefixes below the route for which the middlewares have another effect.
    pub(super) fn deeper_prefixes(&self) -> &[String] {
        &self.deeper
    }

    /// The route, and one more for each redirected path.
    pub(super) fn finish(self) -> Vec<RouterRoute<'a>> {
        let mut found = self.found;
        match self.unknown.as_slice() {
            [(remark, Some(name))] if found.route.auth.is_none() => {
                let text = format!(
                    "{}. The route stays closed until a service defines the login {name}",
                    remark.text
                );
                found.notes.push(Remark {
                    text,
                    ..remark.clone()
                });
                found.route.auth = Some(DraftLogin::Named(name.clone()));
            }
            all => found.doubts.extend(all.iter().map(|(remark, _)| remark.clone())),
        }
        let tasks = &mut found.route.tasks;
        tasks.strip_path |= found.matched.strips && !found.route.path.is_empty();
        let (path, mut slashes) = (&found.route.path, self.slashes);
        if tasks.strip_path
            && tasks.add_prefix.is_empty()
            && !found.route.exact
            && slashes.extract_if(.., |slash| slash.0 == *path).count() == 0
        {
            found.notes.push(found.rule.remark(format!(
                "its route redirects GET {path} to {path}/, so that relative links work"
            )));
        }
        if let Some(prefix) = self.forwarded_prefix {
            let name = "x-forwarded-prefix".to_owned();
            tasks.request_headers.entry(name).or_insert(prefix);
        }
        found.notes.extend(slashes.into_iter().map(|(_, remark)| remark));
        if !found.lacks_tls {
            // The proxy sets this header itself.
            tasks
                .request_headers
                .retain(|name, value| (name.as_str(), value.as_str()) != ("x-forwarded-proto", "https"));
        }
        let mut all = Vec::new();
        for (path, target) in self.redirects {
            let mut single = found.clone();
            single.matched = RuleMatch::default();
            (single.route.path, single.route.exact, single.route.redirect_to) = (path, true, target);
            all.push(single);
        }
        for (path, prefix) in self.prefixed {
            let mut part = found.clone();
            (part.matched, part.route.path) = (RuleMatch::default(), path);
            part.route.tasks.add_prefix.push_str(&prefix);
            all.push(part);
        }
        if !found.route.exact || all.is_empty() {
            all.push(found);
        }
        for one in all.iter_mut().filter(|one| !one.route.redirect_to.is_empty()) {
            one.route.tasks = DraftForwarding::default();
        }
        all
    }

    pub(super) fn apply(&mut self, name: &str, group: &'a LabelGroup<'a>) -> Result<(), Remark> {
        // No request gets past a redirect.
        if !self.found.route.redirect_to.is_empty()
            || (self.found.wants_https && self.found.schemes == Schemes::Http)
        {
            return Ok(());
        }
        for (option, label) in group
            .options
            .iter()
            .filter(|(option, _)| option.as_str() != "basicauth.users")
        {
            self.bytes += option.len() + label.value.len();
        }
        if self.bytes > BYTES_MAX {
            return group.first.fail(format!(
                "the middlewares of its router have more than {BYTES_MAX} bytes"
            ));
        }
        let kind = checked_kind(group)?;
        let needs = |option: &str| group.needs(&format!("{kind}.{option}"));
        match kind {
            "chain" => self.follow(needs("middlewares")?, group.owner)?,
            "basicauth" => self.basic(name, group)?,
            "forwardauth" => self.forward(name, group)?,
            "ipallowlist" | "ipwhitelist" => self.allow(needs("sourcerange")?)?,
            "headers" => self.found.wants_https |= headers::apply(group, &mut self.found.route)?,
            "redirectscheme" if needs("scheme")?.value == "https" => self.found.wants_https = true,
            "redirectregex" => {
                let (regex, before) = (needs("regex")?, self.redirects.len());
                self.redirect(regex, &needs("replacement")?.value)?;
                let has_redirect = self.redirects.len() > before || !self.found.route.redirect_to.is_empty();
                if has_redirect && !group.is_true("redirectregex.permanent")? {
                    self.note(
                        regex,
                        "is temporary, and a route redirects with 308, which browsers remember",
                    );
                }
            }
            "replacepathregex" => self.replace(needs("regex")?, &needs("replacement")?.value)?,
            "stripprefix" => self.strip(needs("prefixes")?)?,
            "addprefix" => self
                .found
                .route
                .tasks
                .add_prefix
                .insert_str(0, needs("prefix")?.value.trim_end_matches('/')),
            "compress" => self.compress(group)?,
            "ratelimit" => self.rate_limit(group)?,
            "buffering" => self.buffering(group)?,
            "errors" => self.errors(group)?,
            "retry" | "circuitbreaker" => self.note(
                &group.first,
                "is left out: every route avoids failed tasks, and repeats requests where that is safe",
            ),
            _ => return group.first.fail(NO_EQUIVALENT),
        }
        Ok(())
    }

    fn note(&mut self, label: &TraefikSetting, text: impl Into<String>) {
        self.found.notes.push(label.remark(text));
    }

    /// The login of a route sees the request of the client, and that of Traefik sees the changes of earlier middlewares.
    fn is_request_unchanged(&self) -> bool {
        let route = &self.found.route;
        // `passHostHeader` acts after all middlewares.
        let is_unseen = |(name, value): (&String, &String)| {
            name == "x-forwarded-proto" || (name == "host" && *value == route.service)
        };
        !route.tasks.changes_path() && route.tasks.request_headers.iter().all(is_unseen)
    }

    fn set_login(&mut self, auth: DraftLogin, label: &TraefikSetting) -> Result<(), Remark> {
        match self.found.route.auth.replace(auth.clone()) {
            Some(old) if old != auth => {
                label.fail("is the second login of its router, and a route has only one")
            }
            _ => Ok(()),
        }
    }

    fn basic(&mut self, name: &str, group: &'a LabelGroup<'a>) -> Result<(), Remark> {
        let users = group
            .needs("basicauth.usersfile")
            .or_else(|_| group.needs("basicauth.users"))?;
        self.found.users = Some(users);
        if group.is_true("basicauth.removeheader")? {
            self.found
                .route
                .tasks
                .request_headers
                .insert("authorization".to_owned(), String::new());
        }
        self.set_login(DraftLogin::Basic(login::secret_key(name)), users)
    }

    fn forward(&mut self, name: &str, group: &LabelGroup<'_>) -> Result<(), Remark> {
        let url = group.needs("forwardauth.address")?;
        if !self.is_request_unchanged() {
            return url.fail("comes after a change of the path or of a header, and the login of a route sees the client's request: list it first");
        }
        let (auth, _) = login::forward(name, group, self.groups, self.tree)?;
        if let DraftLogin::Named(name) = &auth {
            let (address, headers) = (&url.value, login::passed_headers(group).join(", "));
            self.note(url, format!(
                "leads to another stack: the route stays closed until a service there defines the login {name}. If the conversion of that stack does not, give the service `logins: {{{name}: {{forward: '{address}', headers: [{headers}]}}}}` with its own name in the URL. For a container_name of these files, add --compose"
            ));
        }
        self.warn_of_real_scheme(url);
        self.set_login(auth, url)
    }

    /// A route sets its headers after the login, whatever the order of the middlewares was.
    fn warn_of_real_scheme(&mut self, login: &TraefikSetting) {
        let claims_https = self
            .found
            .route
            .tasks
            .request_headers
            .contains_key("x-forwarded-proto");
        if claims_https && self.found.schemes != Schemes::Https {
            self.note(login, "a login server does not get the X-Forwarded-Proto of an earlier middleware, but the real scheme: if another proxy ends TLS, name it with `rswarm swarm update --trusted-proxies SUBNETS --proxies-read-http`");
        }
    }

    fn allow(&mut self, subnets: &TraefikSetting) -> Result<(), Remark> {
        let (old, new) = (&mut self.found.route.allow, subnets.list());
        if new.is_empty() || (!old.is_empty() && *old != new) {
            return subnets.fail("a route needs exactly one list of subnets");
        }
        *old = new;
        Ok(())
    }

    fn strip(&mut self, prefixes: &TraefikSetting) -> Result<(), Remark> {
        if self.found.route.tasks.changes_path() {
            return prefixes.fail(SECOND_CHANGE);
        }
        for prefix in prefixes.list() {
            let prefix = prefix.trim_end_matches('/');
            if prefix.is_empty() {
                break;
            } else if self.is_within(prefix) {
                self.forwarded_prefix = (prefix != self.found.route.path).then(|| prefix.to_owned());
                return self.replace_prefix(prefix, "", prefixes);
            }
        }
        Ok(())
    }

    /// Whether all paths of the route begin with this prefix. If only some do, the prefix gets a route of its own.
    fn is_within(&mut self, prefix: &str) -> bool {
        let route = &self.found.route;
        let is_excluded =
            (self.found.matched.excluded.iter()).any(|other| prefix.starts_with(other.trim_end_matches('/')));
        if !route.exact && !is_excluded && below(prefix, &route.path).is_some_and(|rest| !rest.is_empty()) {
            self.deeper.push(prefix.to_owned());
        }
        route.path.starts_with(prefix)
    }

    fn replace(&mut self, regex: &TraefikSetting, to: &str) -> Result<(), Remark> {
        match pattern::replaced_prefix(&regex.value, to) {
            _ if self.found.route.tasks.changes_path() => regex.fail(SECOND_CHANGE),
            Some((from, _)) if regex.value.starts_with('^') && !self.is_within(&from) => Ok(()),
            Some((from, to)) => {
                if from == self.found.route.path && !from.is_empty() && !to.is_empty() {
                    self.note(regex, format!("the tasks get {to} for {from} itself"));
                }
                self.forwarded_prefix = (!self.found.route.path.is_empty()).then(String::new);
                self.replace_prefix(&from, &to, regex)
            }
            // The clients of these paths follow redirects.
            None if regex.value.contains(".well-known") => self.redirect(regex, to),
            None => regex.fail("a route can only replace the beginning of a path, as ^/old/(.*) by /new/$1"),
        }
    }

    fn replace_prefix(&mut self, from: &str, to: &str, label: &TraefikSetting) -> Result<(), Remark> {
        let path = self.found.route.path.clone();
        let Some(rest) = below(&path, from) else {
            return label.fail(format!(
                "a route can remove only its own path: give the router PathPrefix(`{from}`)"
            ));
        };
        self.found.route.tasks.strip_path = !path.is_empty();
        self.found.route.tasks.add_prefix = format!("{to}{rest}");
        Ok(())
    }

    fn redirect(&mut self, regex: &TraefikSetting, to: &str) -> Result<(), Remark> {
        if pattern::redirects_to_https(&regex.value, to) {
            self.found.wants_https = true;
            return Ok(());
        }
        let wrong = || {
            regex.remark(
                "a route can only redirect a whole host and keep the path, or a single path to a fixed one",
            )
        };
        let host = self.found.route.host.clone();
        let is_wildcard = host.contains('*');
        let never_matches =
            self.found.lacks_tls && regex.value.trim_start_matches('^').starts_with("https://");
        if let Some(target) = pattern::redirected_host(&host, &regex.value, to).filter(|_| !is_wildcard) {
            if target != host && !never_matches {
                self.found.route.redirect_to = target;
            } else if self.found.schemes == Schemes::Http {
                // The pattern may match and change only the scheme.
                self.found.wants_https |= regex.value.contains("https?");
            }
            return Ok(());
        }
        let route = &self.found.route;
        let has_all_paths = route.path.is_empty() && !route.exact && !route.tasks.changes_path();
        if has_all_paths && let Some((paths, prefix)) = pattern::prefixed_discovery(&host, &regex.value, to) {
            // The redirect of a route would lose the rest of the path, and the query.
            if !never_matches {
                self.note(
                    regex,
                    format!("the tasks get these paths behind {prefix}, without a redirect"),
                );
                self.prefixed
                    .extend(paths.into_iter().map(|path| (path, prefix.clone())));
            }
            return Ok(());
        }
        let (paths, target) = pattern::redirected_paths(&host, &regex.value, to).ok_or_else(wrong)?;
        for path in paths.iter().filter(|_| !never_matches) {
            let (path, route) = (path.trim_end_matches('/'), &self.found.route);
            // An exact route also matches with a final slash, so it would redirect to itself.
            if target.ends_with(&format!("{host}{path}/")) {
                let why = format!(
                    "is left out, because a route serves {path} like {path}/: let links end with the slash"
                );
                // After a change of the path, the pattern may no longer match, so it does not stand for the route's own redirect.
                if route.tasks.changes_path() {
                    self.found.notes.push(regex.remark(why));
                } else {
                    self.slashes.push((path.to_owned(), regex.remark(why)));
                }
            } else if is_wildcard || route.tasks.changes_path() {
                return Err(wrong());
            } else if below(path, &route.path).is_some_and(|rest| rest.is_empty() || !route.exact) {
                self.redirects.push((path.to_owned(), target.clone()));
            }
        }
        Ok(())
    }

    fn compress(&mut self, group: &LabelGroup<'_>) -> Result<(), Remark> {
        let get = |option: &str| group.options.get(option);
        // The length of a compressed page can betray its secrets.
        let excluded = get("compress.excludedcontenttypes").filter(|types| {
            types
                .list()
                .iter()
                .any(|one| !is_among(one, "text/event-stream application/grpc"))
        });
        if let Some(types) = excluded.or(get("compress.includedcontenttypes")) {
            self.note(
                types,
                "a route compresses all texts or none: add compress: true if all may be compressed",
            );
        } else if get("compress").map_or(Ok(true), TraefikSetting::is_on)? {
            self.found
                .route
                .tasks
                .keys
                .insert("compress", YamlValue::Bool(true));
        }
        Ok(())
    }

    fn rate_limit(&mut self, group: &LabelGroup<'_>) -> Result<(), Remark> {
        let get = |option: &str| group.options.get(option).filter(|label| label.value != "0");
        let Some(average) = get("ratelimit.average") else {
            return Ok(());
        };
        let limit = mapping([
            ("average", text(&average.value)),
            (
                "period",
                text(&get("ratelimit.period").map_or_else(|| "1s".to_owned(), TraefikSetting::duration)),
            ),
            (
                "burst",
                text(get("ratelimit.burst").map_or("1", |burst| burst.value.as_str())),
            ),
        ]);
        match self.found.route.keys.insert("rate_limit", limit.clone()) {
            Some(old) if old != limit => average.fail(SECOND_LIMIT),
            _ => Ok(()),
        }
    }

    fn buffering(&mut self, group: &LabelGroup<'_>) -> Result<(), Remark> {
        let get = |option: &str| group.options.get(option).filter(|label| label.value != "0");
        if let Some(limit) = get("buffering.maxresponsebodybytes") {
            self.note(
                limit,
                "is left out: a route buffers no answers, and so has no limit for them",
            );
        }
        let Some(limit) = get("buffering.maxrequestbodybytes") else {
            return Ok(());
        };
        match self.found.route.tasks.keys.insert("max_body", text(&limit.value)) {
            Some(old) if old != text(&limit.value) => limit.fail(SECOND_LIMIT),
            _ => Ok(()),
        }
    }

    fn errors(&mut self, group: &LabelGroup<'_>) -> Result<(), Remark> {
        let (status, service) = (group.needs("errors.status")?, group.needs("errors.service")?);
        if let Some(rewrite) = group.options.get("errors.statusrewrites.401")
            && !is_among(&rewrite.value, "302 303 307")
        {
            return rewrite.fail(
                "a route keeps the status of an error, unless the page for 401 is a redirect: write 302",
            );
        }
        let statuses = status.list().join(",");
        let has_401 = parse_statuses(&statuses).is_ok_and(|all| all.iter().any(|range| range.contains(&401)));
        if has_401 && !group.options.contains_key("errors.statusrewrites.401") {
            self.note(
                status,
                "if the page for 401 is a redirect, all clients get 302, also programs",
            );
        }
        let query = group
            .options
            .get("errors.query")
            .map_or("", |query| query.value.trim_start_matches('/'));
        let backend = self.groups.backends.get(&group.owner.resolve(&service.value));
        let url = backend.and_then(|backend| {
            let port = &backend.options.get("loadbalancer.server.port")?.value;
            Some(format!(
                "http://{}:{port}/{query}",
                backend.owner.converted()?.key
            ))
        });
        let page = match url {
            Some(url) => ("url", text(&url)),
            // The page may hide what the errors of the tasks betray.
            None => {
                let key = backend
                    .and_then(|backend| backend.owner.service())
                    .map_or("SERVICE", |service| &service.key);
                let port = backend.and_then(|backend| backend.options.get("loadbalancer.server.port"));
                let port = port.map_or("PORT", |port| &port.value);
                self.note(service, format!(
                    "is no service of this stack, so errors get a plain page, and nobody can log in if it has the sign-in page: in error_pages, replace html by `url: 'http://STACK_{key}:{port}/{query}'`, with the name of its stack"
                ));
                ("html", text("<h1>The request failed</h1>"))
            }
        };
        let status = ("status", text(&statuses));
        self.found.route.tasks.error_pages.push(mapping([status, page]));
        Ok(())
    }
}

const SECOND_CHANGE: &str =
    "comes after another change of the path, and a route first removes its path and then adds a prefix";
const SECOND_LIMIT: &str =
    "is the second limit of this kind for its router, and a route has only one: remove the weaker one";
