//! Makes the routes of one router.

use std::collections::BTreeSet;

use super::candidate::{OmittedRouter, RouterRoute, Schemes};
use super::configuration::is_traefik;
use super::draft::{DraftRoute, text};
use super::expression::parse;
use super::labels::{FRONTEND_KINDS, GroupOwner, LabelGroup, LabelGroups, ProtocolGroups, has_tls, priority};
use super::middleware::MiddlewareWalk;
use super::proxy::{EntryReach, TraefikEntryPoint, TraefikProxy};
use super::rule::{RuleMatch, RuleSyntax};
use super::setting::{NO_EQUIVALENT, Remark, TraefikSetting, is_among};
use super::{backend, rule};
use crate::node::{YamlNode, YamlValue};
use crate::problem::Report;

/// Most routes that the labels of one project make. They are compared with each other.
pub(super) const ROUTES_MAX: usize = 2_000;
/// Traefik waits for a task without end. Routes wait this long in a stream, so a shorter time would cut silent streams.
pub(super) const TIMEOUT: &str = crate::grammar::TRAEFIK_TIMEOUT;
/// Traefik's service for routers that only redirect.
const NO_BACKEND: &str = "noop@internal";
const OPTIONS: &str =
    "entrypoints middlewares priority rule rulesyntax service tls tls.certresolver tls.options";
/// The options of TLS that admit every client. The proxy has only TLS 1.2 and 1.3, with strong ciphers.
const HARMLESS_OF_TLS: &str =
    "alpnprotocols ciphersuites curvepreferences maxversion minversion preferserverciphersuites snistrict";

/// The files, as far as the routers of one protocol need them.
pub(super) struct RouterContext<'a> {
    pub tree: &'a YamlNode,
    pub proxy: &'a TraefikProxy<'a>,
    pub groups: &'a ProtocolGroups<'a>,
    pub tls_options: &'a LabelGroups<'a>,
    pub is_tcp: bool,
}

/// The result of one router.
pub(super) enum RouterOutcome<'a> {
    Routes(Vec<RouterRoute<'a>>),
    Omitted(Option<OmittedRouter<'a>>),
}

fn service_name<'a>(router: &'a LabelGroup<'_>) -> &'a str {
    router
        .options
        .get("service")
        .map_or("", |label| label.value.as_str())
}

impl<'a> RouterContext<'a> {
    pub(super) fn convert(
        &self,
        name: &str,
        router: &'a LabelGroup<'a>,
        report: &mut Report,
    ) -> Result<RouterOutcome<'a>, Remark> {
        let backend = match backend::find(self.groups, name, router) {
            Err(_) if router.owner.converted().is_none() => None,
            found => found?,
        };
        let target = backend.map_or(router.owner, |backend| backend.owner);
        let is_dashboard = service_name(router) != NO_BACKEND
            && (service_name(router).ends_with("@internal") || target.service().is_some_and(is_traefik));
        let Some(service) = target.converted().filter(|_| !is_dashboard) else {
            let has_traefik = self.tree.entries_of("services").iter().any(is_traefik);
            if has_traefik || matches!(router.owner, GroupOwner::Own(..)) {
                router
                    .first
                    .remark("its router leads to no service of this stack, and is left out with Traefik")
                    .warn(report);
            }
            let is_converted_elsewhere = !is_dashboard
                && matches!(target, GroupOwner::Foreign(..))
                && (backend.is_some() || service_name(router).is_empty());
            let mut omitted = self.omitted(name, router, is_converted_elsewhere);
            // The dashboard's own host protects no service. Its paths hide those of a service with the same host.
            if is_dashboard && let Some(matches) = omitted.as_mut().and_then(|one| one.matches.as_mut()) {
                matches.retain(|one| !one.path().is_empty());
            }
            return Ok(RouterOutcome::Omitted(omitted));
        };
        let (entries, _) = self.entry_points(router);
        if self.is_tcp && (!has_tls(router) || entries.iter().all(|entry| entry.reach != EntryReach::Https)) {
            let why =
                "its port stays closed, because a TCP route needs TLS at port 443: publish it with `ports`";
            router.first.remark(why).warn(report);
            return Ok(RouterOutcome::Omitted(None));
        }
        let mut base = self.base(router)?;
        base.route.service.clone_from(&service.key);
        if let Some(backend) = backend {
            backend::apply(
                backend,
                self.groups,
                self.proxy.skips_verification && !self.is_tcp,
                &mut base,
            )?;
        }
        // Published files, such as Authentik's, give a later router only the port label of Traefik 1.
        let old = self
            .groups
            .backends
            .get(&format!("{}.", service.key.to_ascii_lowercase()));
        if let Some(port) = old.and_then(|old| old.options.get("loadbalancer.server.port"))
            && !base.route.tasks.keys.contains_key("port")
        {
            base.route
                .tasks
                .keys
                .insert("port", YamlValue::Number(port.value.clone()));
            base.notes.push(port.remark("is the port of the route, although Traefik 2 and 3 take the lowest port of the image: check that it is the same"));
        }
        let mut all = Vec::new();
        for matched in
            rule::rule(&base.rule.value, name.ends_with('.')).map_err(|why| base.rule.remark(why))?
        {
            let mut found = base.clone();
            (found.route.host, found.route.path) = (matched.host.clone(), matched.path().to_owned());
            (found.route.exact, found.route.allow) = (matched.exact, matched.clients.clone());
            if matched.spans_labels {
                let why = format!(
                    "also matches names with further labels, and {} stands for one label: add routes for such names",
                    matched.host
                );
                found.notes.push(found.rule.remark(why));
            }
            found.matched = matched;
            all.extend(self.with_middlewares(name, router, &entries, &found)?);
            if all.len() > ROUTES_MAX {
                break;
            }
        }
        self.check_syntax(name, router, &mut all)?;
        Ok(RouterOutcome::Routes(all))
    }

    /// Checks that the rule of these routes means the same to this version of Traefik.
    fn check_syntax(
        &self,
        name: &str,
        router: &LabelGroup<'_>,
        all: &mut [RouterRoute<'a>],
    ) -> Result<(), Remark> {
        let rule = router.needs("rule")?;
        let own = router.options.get("rulesyntax");
        let syntax = own.map_or(self.proxy.syntax, |label| RuleSyntax::of_version(&label.value));
        let is_dead =
            syntax.is_some_and(|syntax| parse(&rule.value).is_ok_and(|parsed| syntax.rejects(&parsed)));
        let needs_anchors = syntax != Some(RuleSyntax::V2) && !name.ends_with('.');
        for found in all {
            if is_dead {
                let why = "has the syntax of another version of Traefik, and may never have matched: check that this service should be public";
                found.doubts.push(rule.remark(why));
            } else if needs_anchors && found.matched.has_further_hosts {
                let (route, host) = (&found.route, &found.route.host);
                // The route that gets the other names may belong to any stack.
                if route.auth.is_some()
                    || !route.allow.is_empty()
                    || found.doubts.len() > self.proxy.doubts.len()
                {
                    return rule.fail(format!(
                        "also protects other names than {host}, which another route may serve: begin the pattern with ^, end it with $, and write each dot as \\."
                    ));
                }
                let why = format!("also matches other names, and its route serves only {host}");
                found.notes.push(rule.remark(why));
            }
        }
        Ok(())
    }

    /// The entry points whose settings the routes of a router get, and the schemes that the router serves there.
    fn entry_points(&self, router: &LabelGroup<'_>) -> (Vec<TraefikEntryPoint<'a>>, Schemes) {
        let names = router
            .options
            .get("entrypoints")
            .map(TraefikSetting::list)
            .unwrap_or_default();
        let mut all = self.proxy.entry_points(&names);
        // Browsers speak no TLS at port 80, so that port does not make such a router public.
        if has_tls(router) && all.iter().any(|entry| entry.reach != EntryReach::Http) {
            all.retain(|entry| entry.reach != EntryReach::Http);
        }
        let best = all.iter().map(|entry| entry.reach).min().unwrap_or_default();
        let is_secure = has_tls(router) || all.iter().any(|entry| entry.reach == best && entry.has_tls);
        all.retain(|entry| entry.reach == best || (!is_secure && entry.reach == EntryReach::Http));
        let schemes = match best {
            _ if is_secure || all.iter().all(|entry| entry.reach == EntryReach::Https) => Schemes::Https,
            EntryReach::Http => Schemes::Http,
            EntryReach::Https | EntryReach::Doubtful | EntryReach::Private => Schemes::Both,
        };
        (all, schemes)
    }

    /// Checks the options of a router, and returns the settings that all its routes have.
    fn base(&self, router: &'a LabelGroup<'a>) -> Result<RouterRoute<'a>, Remark> {
        let Some(rule) = router.options.get("rule") else {
            return router.first.fail("its router has no rule: add one with Host");
        };
        for (option, label) in &router.options {
            let is_known = is_among(option, OPTIONS)
                || option.starts_with("tls.domains")
                || option.starts_with("observability.")
                || (self.is_tcp && option == "tls.passthrough");
            if !is_known {
                return label.fail(NO_EQUIVALENT);
            }
        }
        let (entries, schemes) = self.entry_points(router);
        let has_plain_port = entries.iter().any(|entry| entry.reach == EntryReach::Http)
            && entries
                .iter()
                .all(|entry| entry.is_configured() && !entry.redirects);
        let mut found = RouterRoute {
            route: DraftRoute::default(),
            rule,
            matched: RuleMatch::default(),
            schemes,
            lacks_tls: schemes == Schemes::Http || (schemes == Schemes::Both && has_plain_port),
            priority: priority(router, rule)?,
            wants_https: schemes == Schemes::Http && entries.iter().any(|entry| entry.redirects),
            users: None,
            notes: Vec::new(),
            doubts: self.proxy.doubts.clone(),
        };
        let place = router.options.get("entrypoints").unwrap_or(rule);
        match entries.first().map(|entry| entry.reach).unwrap_or_default() {
            EntryReach::Https | EntryReach::Http => {}
            EntryReach::Doubtful => found.doubts.push(place.remark(
                "a route is public at the ports 80 and 443, and the entry point is unknown or has another port: add allow if it was private",
            )),
            EntryReach::Private => {
                return place.fail(
                    "a route is public, and Traefik's entry point has one address or no published port: give the router ipallowlist, and publish the entry point at 80 or 443 in the file",
                );
            }
        }
        if self.is_tcp {
            found.route.keys.insert("protocol", text("tcp"));
        } else {
            let keeps_path = entries.iter().all(|entry| entry.keeps_path);
            let keys = [
                ("timeout", text(TIMEOUT)),
                ("raw_path", YamlValue::Bool(keeps_path)),
            ];
            found.route.tasks.keys.extend(keys);
        }
        if router.is_true("tls.passthrough")? {
            found.route.keys.insert("tls", text("passthrough"));
        } else if schemes != Schemes::Http {
            let own = router.options.get("tls.options");
            let shared = entries.iter().find_map(|entry| entry.tls_options);
            self.check_tls(router.owner, own.or(shared), &mut found)?;
            // A router with any TLS setting of its own may not get those of its entry point.
            if own.is_none() && has_tls(router) {
                self.check_tls(router.owner, None, &mut found)?;
            }
        }
        Ok(found)
    }

    /// Checks the named options of TLS, or else the default ones.
    fn check_tls(
        &self,
        owner: GroupOwner<'_>,
        reference: Option<&TraefikSetting>,
        found: &mut RouterRoute<'_>,
    ) -> Result<(), Remark> {
        let reference = reference.filter(|label| label.value != "default");
        let name = owner.resolve(reference.map_or("default@file", |label| label.value.as_str()));
        let Some(group) = self.tls_options.get(&name) else {
            let why = "these options are unknown, and may ask for certificates of clients: name their file with --traefik-config";
            found.doubts.extend(reference.map(|label| label.remark(why)));
            return Ok(());
        };
        for (option, label) in &group.options {
            if !is_among(option, HARMLESS_OF_TLS) {
                return label.fail("may ask for certificates of clients, which a route cannot do: let the tasks check them behind tls: passthrough");
            }
            if option == "minversion" && label.value == "VersionTLS13" {
                found
                    .notes
                    .push(label.remark("is left out: routes also accept TLS 1.2"));
            }
        }
        Ok(())
    }

    fn walk_middlewares(
        &self,
        name: &str,
        router: &LabelGroup<'a>,
        entries: &[TraefikEntryPoint<'a>],
        found: RouterRoute<'a>,
    ) -> Result<MiddlewareWalk<'a>, Remark> {
        let groups = self.groups;
        let mut walk = MiddlewareWalk::new(self.tree, groups, found);
        let mut shared: Vec<&TraefikSetting> = entries
            .iter()
            .filter(|_| !self.is_tcp)
            .flat_map(|entry| entry.middlewares.iter().copied())
            .collect();
        shared.dedup_by(|a, b| a.value == b.value);
        for list in shared {
            walk.follow(list, router.owner)?;
        }
        for own in FRONTEND_KINDS.map(|kind| format!("{name}{kind}")) {
            if let Some(group) = groups.middlewares.get(&own).filter(|_| name.ends_with('.')) {
                walk.apply(&own, group)?;
            }
        }
        if let Some(list) = router.options.get("middlewares") {
            walk.follow(list, router.owner)?;
        }
        Ok(walk)
    }

    fn with_middlewares(
        &self,
        name: &str,
        router: &LabelGroup<'a>,
        entries: &[TraefikEntryPoint<'a>],
        found: &RouterRoute<'a>,
    ) -> Result<Vec<RouterRoute<'a>>, Remark> {
        let walk = self.walk_middlewares(name, router, entries, found.clone())?;
        let deeper = BTreeSet::from_iter(walk.deeper_prefixes().iter().cloned());
        let mut all = walk.finish();
        for prefix in deeper {
            // The caller refuses so many routes.
            if all.len() > ROUTES_MAX {
                break;
            }
            let mut inner = found.clone();
            inner.matched.prefix.clone_from(&prefix);
            inner
                .matched
                .excluded
                .retain(|excluded| excluded.starts_with(&prefix));
            inner.route.path = prefix;
            all.extend(self.walk_middlewares(name, router, entries, inner)?.finish());
        }
        for found in &mut all {
            if service_name(router) == NO_BACKEND && found.route.redirect_to.is_empty() {
                if found.schemes == Schemes::Https || (found.schemes == Schemes::Both && !found.wants_https) {
                    return found.rule.fail(format!(
                        "leads to {NO_BACKEND} without a redirect, and a route needs an answer"
                    ));
                }
                (found.schemes, found.wants_https) = (Schemes::Http, true);
            }
            if self.is_tcp && found.route.auth.is_some() {
                return found.rule.fail("its router has an unknown middleware: name the file that defines it with --traefik-config");
            }
        }
        Ok(all)
    }

    fn omitted(
        &self,
        name: &str,
        router: &'a LabelGroup<'a>,
        is_converted_elsewhere: bool,
    ) -> Option<OmittedRouter<'a>> {
        let rule = router.options.get("rule")?;
        let (entries, schemes) = self.entry_points(router);
        let names = router
            .options
            .get("middlewares")
            .map(TraefikSetting::list)
            .unwrap_or_default();
        let only = names
            .first()
            .filter(|_| names.len() == 1)
            .and_then(|one| self.groups.middlewares.get(&router.owner.resolve(one)));
        let is_redirect = schemes == Schemes::Both
            && only.is_some_and(|group| group.options.contains_key("redirectscheme.scheme"));
        entries
            .iter()
            .any(|entry| entry.reach <= EntryReach::Http)
            .then(|| OmittedRouter {
                rule,
                matches: rule::rule(&rule.value, name.ends_with('.')).ok(),
                schemes: if is_redirect { Schemes::Http } else { schemes },
                priority: priority(router, rule).unwrap_or(i64::MAX),
                is_converted_elsewhere,
            })
    }
}
