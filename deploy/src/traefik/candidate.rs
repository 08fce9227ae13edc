//! A route of one router, before it is compared with those of the other routers.

use super::draft::DraftRoute;
use super::rule::RuleMatch;
use super::setting::{Remark, TraefikSetting};

/// The schemes by which clients reach a router.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Schemes {
    Https,
    /// By HTTP, and perhaps by HTTPS.
    Both,
    Http,
}

/// A route, and the facts that decide whether it fits the routes of other routers.
#[derive(Clone)]
pub(super) struct RouterRoute<'a> {
    pub route: DraftRoute,
    pub rule: &'a TraefikSetting,
    /// The alternative of the rule from which the route comes.
    pub matched: RuleMatch,
    pub schemes: Schemes,
    /// Whether Traefik is known to serve the router only in plain HTTP.
    pub lacks_tls: bool,
    /// Among the routers that match a request, Traefik takes the one with the highest priority.
    pub priority: i64,
    /// Whether clients of plain HTTP are sent to HTTPS.
    pub wants_https: bool,
    /// The setting with the users of a basic login.
    pub users: Option<&'a TraefikSetting>,
    /// Warnings, which count only if the route stays.
    pub notes: Vec<Remark>,
    /// The protections that may exist and cannot be seen. With any, the route is closed.
    pub doubts: Vec<Remark>,
}

impl RouterRoute<'_> {
    /// Whether the route may turn a client away that the other one admits.
    pub(super) fn is_stricter_than(&self, other: &Self) -> bool {
        let (own, theirs) = (&self.route, &other.route);
        (own.auth.is_some() && own.auth != theirs.auth)
            || self
                .users
                .zip(other.users)
                .is_some_and(|(a, b)| a.value != b.value)
            || (!own.allow.is_empty() && own.allow != theirs.allow)
            || (!self.doubts.is_empty() && other.doubts.is_empty())
    }
}

/// A router that gets no route here. Its requests must not fall to another route unnoticed.
pub(super) struct OmittedRouter<'a> {
    pub rule: &'a TraefikSetting,
    /// `None`: no route can express the rule.
    pub matches: Option<Vec<RuleMatch>>,
    pub schemes: Schemes,
    pub priority: i64,
    /// Whether the conversion of another stack gives it routes.
    pub is_converted_elsewhere: bool,
}
