//! Recognizes the deliberate differences. An excuse needs its row in the manual, its cause in the website, and the promised warning.

use std::collections::BTreeSet;
use std::fmt;

use hosts::CommandOutput;
use hyper::Method;

use self::TraefikRow::*;
use super::task::{API, APP, OWN_ADDRESS, SERVICE, SSO};
use super::visit::{Visit, VisitorLogin};
use super::visitor::{ARRIVAL, COOKIES, LOCATION, NO_TLS, STATUS, VARY};
use super::website::SiteMiddleware::{self, *};
use super::website::{BODY_BYTES_MAX, SiteBalancer, SiteHosts, SiteRouter, SiteSchemes, Website};
use crate::observation::View;

const PAGE: &str = include_str!("../../../../docs/reference/networking/traefik-labels.md");

/// The rows of the manual that a drawn website can need.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TraefikRow {
    // What differs.
    HttpsOnly,
    OneLabel,
    RedirectStatus,
    FinalSlash,
    WholeSegments,
    OtherSpellings,
    SamePriority,
    FixedOrder,
    RequestHeaders,
    StickyCookie,
    LoginCookies,
    Compression,
    NoBuffer,
    AnswerHeaders,
    ErrorPages,
    // What is refused.
    OtherMiddlewares,
    LateLogin,
    SecondChange,
    WideRedirect,
    WrongPriority,
    OpenEnd,
}

/// The name in the manual.
impl fmt::Display for TraefikRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, letter) in format!("{self:?}").char_indices() {
            let dash = if index > 0 && letter.is_uppercase() {
                "-"
            } else {
                ""
            };
            write!(f, "{dash}{}", letter.to_ascii_lowercase())?;
        }
        Ok(())
    }
}

impl TraefikRow {
    fn is_listed(&self) -> bool {
        PAGE.contains(&format!("\n| `{self}` |"))
    }
}

/// Whether `later` follows a middleware that passes the test.
fn follows(router: &SiteRouter, later: SiteMiddleware, test: impl Fn(SiteMiddleware) -> bool) -> bool {
    router.has(later)
        && router
            .middlewares
            .iter()
            .take_while(|one| **one != later)
            .any(|one| test(*one))
}

/// Returns the rows for a refused conversion, if each of its errors names a label that has a cause.
pub(super) fn refusal(website: &Website, output: &CommandOutput) -> Option<BTreeSet<TraefikRow>> {
    let mut causes = Vec::new();
    for (index, router) in website.routers.iter().enumerate() {
        let changes_request = |one: SiteMiddleware| one.changes_path() || one == CustomHeaders;
        let is_dav_wide = router.has(RedirectDav)
            && (website.hosts == SiteHosts::WithSubdomains
                || follows(router, RedirectDav, SiteMiddleware::changes_path));
        let middlewares = [
            (
                OtherMiddlewares,
                BasicWithUserHeader,
                router.has(BasicWithUserHeader),
            ),
            (LateLogin, Forward, follows(router, Forward, changes_request)),
            (
                SecondChange,
                Strip,
                follows(router, Strip, SiteMiddleware::changes_path),
            ),
            (WideRedirect, RedirectDav, is_dav_wide),
        ];
        let middlewares = middlewares.into_iter().filter(|(.., holds)| *holds);
        // The twin for plain HTTP then redirects to a router that does not exist.
        let twin = format!("{}-http", website.router_key(index));
        causes.extend(middlewares.clone().map(|(row, ..)| (row, twin.clone())));
        causes.extend(middlewares.map(|(row, one, _)| (row, format!("{}.", website.middleware_key(one)))));
        if index > 0 {
            let outer = &website.routers[0];
            let (own, theirs) = (website.priority(router), website.priority(outer));
            let has_open_end = !router.is_exact && !router.is_for_api && !router.paths[0].ends_with('/');
            let rules = [
                (
                    WrongPriority,
                    own < theirs || (own == theirs && is_stricter(outer, router)),
                ),
                (OpenEnd, has_open_end && is_stricter(router, outer)),
            ];
            let rules = rules.into_iter().filter(|(_, holds)| *holds);
            causes.extend(rules.map(|(row, _)| (row, website.router_key(index))));
        }
    }
    let row = |error: &str| {
        // An error begins with the file, the position and the label.
        let label = error.split(": ").find(|part| part.starts_with("services."))?;
        causes
            .iter()
            .find(|(row, key)| row.is_listed() && label.contains(key))
            .map(|(row, _)| *row)
    };
    let errors = output.err.lines().filter(|line| line.contains("labels.yml:"));
    let rows: BTreeSet<_> = errors.map(row).collect::<Option<_>>()?;
    (output.code == Some(1) && output.out.is_empty() && !rows.is_empty()).then_some(rows)
}

fn is_stricter(router: &SiteRouter, other: &SiteRouter) -> bool {
    router
        .middlewares
        .iter()
        .any(|one| one.protects() && !other.has(*one))
}

/// One request, with what both proxies have made of it.
pub(super) struct Exchange<'a> {
    pub(super) website: &'a Website,
    pub(super) visit: &'a Visit,
    pub(super) expected: &'a View,
    pub(super) found: &'a View,
    /// All requests of the website, with the views behind the routes.
    pub(super) answers: &'a [(&'a Visit, &'a View)],
}

/// An exchange with a difference, and the facts that may explain it.
struct Evidence<'a> {
    exchange: &'a Exchange<'a>,
    /// The index of the router whose route takes the request.
    index: Option<usize>,
    warnings: &'a str,
}

fn value<'a>(view: &'a View, aspect: &str) -> &'a str {
    view.get(aspect).map_or("", String::as_str)
}

impl Exchange<'_> {
    /// Each process of Traefik chooses by chance among routers with the same priority.
    pub(super) fn tie(&self) -> Option<TraefikRow> {
        (self.website.routers_for(self.visit.path()).len() > 1).then_some(SamePriority)
    }

    pub(super) fn is_served(&self) -> bool {
        self.expected.contains_key(SERVICE)
    }

    /// The aspects that differ. If another party has answered, all else differs too, and only the status or the service counts.
    pub(super) fn differences(&self) -> Vec<&str> {
        let differs = |aspect: &&str| self.expected.get(*aspect) != self.found.get(*aspect);
        if let Some(aspect) = [STATUS, SERVICE].into_iter().find(differs) {
            return vec![aspect];
        }
        let aspects = BTreeSet::from_iter(self.expected.keys().chain(self.found.keys()));
        aspects.into_iter().map(String::as_str).filter(differs).collect()
    }

    pub(super) fn excuse(&self, aspect: &str, warnings: &str) -> Option<TraefikRow> {
        let evidence = Evidence {
            exchange: self,
            index: self.website.route_for(self.visit.path()),
            warnings,
        };
        let row = evidence.for_other_router().or_else(|| match aspect {
            STATUS => evidence.for_status(),
            SERVICE if self.visit.path() == "/app" => evidence.for_status(),
            _ => evidence.for_aspect(aspect),
        });
        row.filter(TraefikRow::is_listed)
    }
}

impl Evidence<'_> {
    fn router(&self) -> Option<&SiteRouter> {
        Some(&self.exchange.website.routers[self.index?])
    }

    fn has(&self, middleware: SiteMiddleware) -> bool {
        self.router().is_some_and(|router| router.has(middleware))
    }

    fn values(&self, aspect: &str) -> (&str, &str) {
        (
            value(self.exchange.expected, aspect),
            value(self.exchange.found, aspect),
        )
    }

    /// Whether a warning about this label has these words, which are a path or a setting.
    fn warns(&self, label: &str, words: &str) -> bool {
        self.warnings.lines().any(|line| {
            line.split_once(label)
                .is_some_and(|(_, rest)| rest.contains(words))
        })
    }

    fn warns_of_router(&self, words: &str) -> bool {
        self.index
            .is_some_and(|index| self.warns(&self.exchange.website.router_key(index), words))
    }

    /// Whether the route has answered as it does for another path, which the test also compares.
    fn is_treated_like(&self, target: &'static str) -> bool {
        let Exchange {
            visit,
            found,
            answers,
            ..
        } = self.exchange;
        let twin = visit.with(|twin| twin.target = target);
        let other = answers.iter().find(|(other, _)| **other == twin);
        other.is_some_and(|(_, other)| {
            [STATUS, SERVICE]
                .iter()
                .all(|aspect| other.get(*aspect) == found.get(*aspect))
        })
    }

    /// Traefik gives the request to another router, or changes its path by letters. So any aspect may differ.
    fn for_other_router(&self) -> Option<TraefikRow> {
        let Exchange { website, visit, .. } = self.exchange;
        let (path, theirs) = (visit.path(), website.routers_for(visit.path()));
        if self.exchange.tie().is_some()
            && self.is_from_own_router()
            && self.warns_of_router(&website.router_key(0))
        {
            return Some(SamePriority);
        }
        let is_stripped_by_letters = path == "/appx" && self.has(Strip);
        if theirs.last().copied() == self.index && !is_stripped_by_letters {
            return None;
        }
        let loses_protection = theirs
            .first()
            .zip(self.router())
            .is_some_and(|(theirs, own)| is_stricter(&website.routers[*theirs], own));
        let twin = match path {
            "/appx" => "/other",
            "/app" => "/app/",
            "/app/admin" => "/app/admin/",
            "/app/login.php/" => "/app/login.php",
            _ => return None,
        };
        let is_told = !loses_protection || self.warns_of_router(twin);
        (is_told && self.is_treated_like(twin)).then_some(WholeSegments)
    }

    /// Whether the answer fits the middlewares and the service of the router whose route takes the request.
    fn is_from_own_router(&self) -> bool {
        let service = if self.router().is_some_and(|router| router.is_for_api) {
            API
        } else {
            APP
        };
        match self.own_answers().first() {
            Some(status) => self.values(STATUS).1 == *status,
            None => {
                self.values(SERVICE).1.starts_with(service)
                    || (self.has(TightRateLimit) && self.values(STATUS).1 == "429")
            }
        }
    }

    fn for_status(&self) -> Option<TraefikRow> {
        let Exchange { website, visit, .. } = self.exchange;
        let (theirs, ours) = self.values(STATUS);
        let rows = [
            (
                OneLabel,
                visit.host.starts_with("a.b.")
                    && matches!(ours, "404" | NO_TLS)
                    && self.warns_of_router(&format!("*.{}", website.domain())),
            ),
            (RedirectStatus, ours == "308" && self.is_same_redirect()),
            (HttpsOnly, ours == "308" && self.is_sent_to_https()),
            (FinalSlash, visit.path() == "/app" && self.differs_by_slash()),
            (OtherSpellings, ours == "400" && self.evades_inner_router()),
            (
                AnswerHeaders,
                (theirs, ours) == ("200", "204") && self.has(Cors) && self.has_same_permissions(),
            ),
            (FixedOrder, self.is_reordered() || self.redirects_before_change()),
        ];
        rows.into_iter().find_map(|(row, holds)| holds.then_some(row))
    }

    fn is_same_redirect(&self) -> bool {
        let (theirs, ours) = self.values(LOCATION);
        let is_told = !self.has(RedirectWww)
            || !self.exchange.visit.host.starts_with("www.")
            || self.warns(&self.exchange.website.middleware_key(RedirectWww), "308");
        theirs == ours
            && matches!(
                (self.values(STATUS).0, is_told),
                ("301", _) | ("302" | "307", true)
            )
    }

    fn is_sent_to_https(&self) -> bool {
        let Exchange { website, visit, .. } = self.exchange;
        let has_cause = match website.schemes {
            SiteSchemes::Https => self.values(STATUS).0 == "404",
            SiteSchemes::HttpsAndHttp => self.warns_of_router("HTTPS"),
            SiteSchemes::Unnamed | SiteSchemes::Http | SiteSchemes::HttpsWithRedirect => false,
        };
        has_cause
            && !visit.is_https
            && self.values(LOCATION).1 == format!("https://{}{}", visit.host, visit.target)
    }

    fn differs_by_slash(&self) -> bool {
        let Exchange { website, visit, .. } = self.exchange;
        let (with_slash, (theirs, ours)) = (format!("{}/app/", visit.origin()), self.values(LOCATION));
        if ours == with_slash {
            let is_usual = visit.method != Method::POST && self.values(STATUS).1 == "308";
            return is_usual && self.has(Strip) && (self.has(AddSlash) || self.warns_of_router("/app/"));
        }
        let is_told = (visit.method == Method::POST && self.has(Strip))
            || self.warns(&website.middleware_key(AddSlash), "/app/");
        theirs == with_slash && is_told && self.is_from_own_router()
    }

    fn evades_inner_router(&self) -> bool {
        let Exchange { website, visit, .. } = self.exchange;
        let [_, inner] = &website.routers[..] else {
            return false;
        };
        let is_spelling = matches!(
            (visit.path(), inner.paths[0].trim_end_matches('/')),
            ("/app/ADMIN/x", "/app/admin") | ("/app/login.php/x", "/app/login.php")
        );
        is_spelling
            && inner
                .middlewares
                .iter()
                .any(|one| one.protects() || *one == Buffering)
    }

    fn has_same_permissions(&self) -> bool {
        let [theirs, ours] = [self.exchange.expected, self.exchange.found]
            .map(|view| view.iter().filter(|(aspect, _)| *aspect != STATUS));
        theirs.eq(ours)
    }

    /// Traefik's redirect has the path that an earlier middleware has changed, and that of a route has the visitor's.
    fn redirects_before_change(&self) -> bool {
        let visit = self.exchange.visit;
        let target = visit
            .host
            .strip_prefix("www.")
            .map(|host| format!("https://{host}{}", visit.target));
        self.router()
            .is_some_and(|router| follows(router, RedirectWww, SiteMiddleware::changes_path))
            && self.values(STATUS) == ("302", "308")
            && target.as_deref() == Some(self.values(LOCATION).1)
    }

    /// Whether both proxies end the request, each by the first middleware in its own order.
    fn is_reordered(&self) -> bool {
        let (theirs, ours) = self.values(STATUS);
        let lacks_plain_router =
            self.exchange.website.schemes == SiteSchemes::Https && !self.exchange.visit.is_https;
        let is_alike = |own: &&str| match (*own, theirs) {
            ("308", "404") => lacks_plain_router,
            ("308", "301" | "302" | "307") | ("204", "200") => !self.exchange.is_served(),
            _ => *own == theirs,
        };
        self.own_answers()
            .split_first()
            .is_some_and(|(first, later)| *first == ours && later.iter().any(is_alike))
    }

    /// The statuses with which the middlewares of the router would each end the request, in the order of a route.
    fn own_answers(&self) -> Vec<&'static str> {
        let Exchange { website, visit, .. } = self.exchange;
        let is_stranger = visit.login != VisitorLogin::Right;
        let is_redirected = (!visit.is_https && website.has_https())
            || (self.has(RedirectWww) && visit.host.starts_with("www."))
            || (self.has(RedirectDav) && visit.is_https && visit.path().ends_with("dav"))
            || (self.has(Strip)
                && !self.has(AddPrefix)
                && visit.path() == "/app"
                && visit.method == Method::GET);
        let answers = [
            ("403", self.has(AllowOthers)),
            ("308", is_redirected),
            ("204", self.has(Cors) && visit.method == Method::OPTIONS),
            ("413", self.has(Buffering) && visit.body.len() > BODY_BYTES_MAX),
            (
                "401",
                is_stranger
                    && self
                        .router()
                        .is_some_and(|router| router.middlewares.iter().any(|one| one.is_basic())),
            ),
            ("302", is_stranger && self.has(Forward)),
        ];
        answers
            .into_iter()
            .filter_map(|(status, holds)| holds.then_some(status))
            .collect()
    }

    fn for_aspect(&self, aspect: &str) -> Option<TraefikRow> {
        let Exchange { website, visit, .. } = self.exchange;
        let (row, holds) = match (aspect, self.values(aspect)) {
            ("task x-forwarded-server" | "login x-forwarded-server", (_, ""))
            | ("task x-forwarded-proto", ("ws", "http") | ("wss", "https"))
            | ("login host", ("sso:8080", "shop_sso:8080")) => (RequestHeaders, true),
            ("task x-replaced-path", (_, "")) => (RequestHeaders, self.has(ReplacePrefix)),
            ("task x-forwarded-port" | "login x-forwarded-port", (_, "")) => {
                (RequestHeaders, self.has(ProtoHeader))
            }
            ("task accept-encoding", ("gzip", "")) => {
                (RequestHeaders, visit.headers.contains(&("accept-encoding", "")))
            }
            ("task host", (OWN_ADDRESS, APP)) => (
                RequestHeaders,
                self.warns(&website.backend_key(APP), "passhostheader"),
            ),
            ("task path", ("/app", "/new")) => (
                FinalSlash,
                self.warns(&website.middleware_key(ReplacePrefix), "/new"),
            ),
            ("visitor etag", ("\"1\"", "\"1+gzip\"")) => (Compression, self.has(Compress)),
            ("visitor content-encoding", ("gzip", "")) => {
                (Compression, self.has(Compress) && visit.is_stream())
            }
            (ARRIVAL, (_, "in pieces")) => (NoBuffer, self.has(Buffering)),
            ("visitor access-control-allow-credentials", ("true", "")) => (
                AnswerHeaders,
                self.has(Cors) && !visit.headers.contains(&("origin", "https://pages.test")),
            ),
            ("visitor strict-transport-security", (_, "")) => {
                (AnswerHeaders, self.has(SecurityHeaders) && !visit.is_https)
            }
            (SERVICE, (theirs, ours)) => {
                let (their_page, our_page) = self.values("body");
                (
                    ErrorPages,
                    self.has(Errors)
                        && theirs.starts_with(API)
                        && ours.starts_with(APP)
                        && self.values(STATUS).1 == "503"
                        && their_page == our_page,
                )
            }
            (_, ("", _)) if aspect.starts_with("visitor access-control-") => return self.for_skipped(Cors),
            (COOKIES, _) => return self.for_cookies(),
            (VARY, _) => return self.for_vary(),
            ("visitor x-robots-tag", ("", _)) | ("visitor server", (_, "")) => {
                return self.for_skipped(CustomHeaders);
            }
            (
                "visitor referrer-policy"
                | "visitor strict-transport-security"
                | "visitor x-content-type-options"
                | "visitor x-frame-options"
                | "visitor x-xss-protection",
                ("", _),
            ) => return self.for_skipped(SecurityHeaders),
            _ => return None,
        };
        holds.then_some(row)
    }

    /// The row by which a middleware acts on this answer only in a route.
    fn for_skipped(&self, middleware: SiteMiddleware) -> Option<TraefikRow> {
        let earlier = match self.values(STATUS).0 {
            "101" => return self.has(middleware).then_some(AnswerHeaders),
            "403" => AllowOthers,
            "302" if self.values(SERVICE).0.starts_with(SSO) => Forward,
            _ => return None,
        };
        follows(self.router()?, middleware, |one| one == earlier).then_some(FixedOrder)
    }

    fn for_vary(&self) -> Option<TraefikRow> {
        let (theirs, ours) = self.values(VARY);
        let [theirs, ours] = [theirs, ours].map(|names| BTreeSet::from_iter(names.split_whitespace()));
        let is_compressed = self.exchange.found.contains_key("visitor content-encoding");
        let row = |name: &&str| match *name {
            "Accept-Encoding" if self.has(Compress) && (ours.contains(name) || !is_compressed) => {
                Some(Compression)
            }
            "Cookie" if ours.contains(name) && self.has(Compress) && self.has(Cors) => Some(Compression),
            "Origin" if ours.contains(name) => self.for_skipped(Cors),
            _ => None,
        };
        theirs
            .symmetric_difference(&ours)
            .map(row)
            .collect::<Option<Vec<_>>>()?
            .pop()
    }

    fn for_cookies(&self) -> Option<TraefikRow> {
        let Exchange { website, visit, .. } = self.exchange;
        let (expected, found) = self.values(COOKIES);
        let [mut expected, mut found] =
            [expected, found].map(|all| Vec::from_iter(all.split_terminator(" | ")));
        let mut row = None;
        let is_sticky = matches!(
            website.balancer,
            SiteBalancer::Sticky | SiteBalancer::StickyWithSettings
        );
        if is_sticky && self.values(SERVICE).0.starts_with(APP) {
            let own = format!(
                "=REPLICA; Path=/; HttpOnly; SameSite=Lax{}",
                if visit.is_https { "; Secure" } else { "" }
            );
            let theirs = expected
                .extract_if(.., |cookie| cookie.contains("=REPLICA;"))
                .count();
            let ours = found
                .extract_if(.., |cookie| {
                    cookie.starts_with("rswarm-") && cookie.ends_with(&own)
                })
                .count();
            let is_told = website.balancer == SiteBalancer::Sticky
                || self.warns(&website.backend_key(APP), "sticky.cookie.name");
            row = ((theirs, ours) == (1, 1) && is_told).then_some(StickyCookie);
            row?;
        }
        if self.has(Forward)
            && visit.wish == "renewal"
            && found
                .pop_if(|cookie| cookie.starts_with("session=ann;"))
                .is_some()
        {
            row = Some(LoginCookies);
        }
        row.filter(|_| expected == found)
    }
}
