//! Compares two versions of a route: whom they admit, and what they pass on to tasks.

use ipnet::IpNet;

use super::route::{Route, RouteProtocol, RouteTls};

fn are_within(inner: &[IpNet], outer: &[IpNet]) -> bool {
    inner
        .iter()
        .all(|net| outer.iter().any(|wide| wide.contains(net)))
}

impl Route {
    /// Whether both routes read the same thing from clients: requests, decrypted bytes or encrypted bytes.
    pub fn reads_like(&self, other: &Self) -> bool {
        let kind = |route: &Self| {
            (
                route.protocol == RouteProtocol::Tcp,
                route.tls == RouteTls::Passthrough,
            )
        };
        kind(self) == kind(other)
    }

    /// Whether the `allow` of this route admits no address that the one of `earlier` turned away.
    pub fn keeps_allow_of(&self, earlier: &Self) -> bool {
        let was_public = earlier.allow.is_empty() || earlier.allow.iter().any(|net| net.prefix_len() == 0);
        was_public || (!self.allow.is_empty() && are_within(&self.allow, &earlier.allow))
    }

    /// Whether this route admits no client that `earlier` turned away. Another login may admit other users.
    pub fn keeps_guards_of(&self, earlier: &Self) -> bool {
        let [closed, was_closed] = [self, earlier].map(|route| route.rules.maintenance.as_ref());
        (earlier.auth.is_none() || self.auth == earlier.auth)
            && self.keeps_allow_of(earlier)
            && was_closed.is_none_or(|was| closed.is_some_and(|now| are_within(&now.except, &was.except)))
    }

    /// Whether the requests of this route may go where those of `earlier` went. A private program must not become public by that.
    pub fn may_lead_to(&self, earlier: &Self) -> bool {
        self.redirect_to.is_empty()
            && earlier.redirect_to.is_empty()
            && self.reads_like(earlier)
            && self.keeps_guards_of(earlier)
    }

    /// Whether this route matches all paths that `other` matches.
    pub fn has_paths_of(&self, other: &Self) -> bool {
        match other.path.strip_prefix(self.path.as_str()) {
            Some("") => other.exact || !self.exact,
            rest => !self.exact && rest.is_some_and(|rest| rest.starts_with('/')),
        }
    }

    /// Whether this route would get all requests of `other`, if that one did not exist.
    pub fn covers(&self, other: &Self) -> bool {
        self.host == other.host && !self.exact && self.has_paths_of(other)
    }

    /// Whether tasks get another path than the client has sent.
    pub fn changes_paths(&self) -> bool {
        (self.strip_path && !self.path.is_empty()) || !self.rules.add_prefix.is_empty()
    }

    /// Whether this route gets the requests of a `removed` one, without its guards.
    pub fn uncovers(&self, removed: &Self) -> bool {
        self.covers(removed) && !self.keeps_guards_of(removed)
    }
}
