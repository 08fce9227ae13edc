//! The rules of a route in the form that requests need. All workers share them.

use std::sync::Arc;

use bytes::Bytes;
use ingress_core::{HeaderEdits, HeaderRuleError, ProxyPage, ProxyRules, RateLimiter};
use parking_lot::Mutex;

pub(crate) struct PreparedRules {
    pub(crate) spec: ProxyRules,
    pub(crate) headers: HeaderEdits,
    pub(crate) limiter: Option<Arc<Mutex<RateLimiter>>>,
    /// The HTML for each of the error pages, which answers share. It is empty for a fetched page.
    pub(crate) pages: Vec<Bytes>,
    pub(crate) maintenance_page: Bytes,
}

impl PreparedRules {
    /// Takes over the counted requests from the `old` rules of the route, unless its rate limit has changed.
    pub(crate) fn new(spec: &ProxyRules, old: Option<&Self>) -> Result<Self, HeaderRuleError> {
        let limiter = match old {
            Some(old) if old.spec.rate_limit == spec.rate_limit => old.limiter.clone(),
            _ => spec
                .rate_limit
                .map(|rate| Arc::new(Mutex::new(RateLimiter::new(rate)))),
        };
        let pages = spec.error_pages.iter().map(|(_, page)| match page {
            ProxyPage::Html(html) => Bytes::from(html.clone()),
            ProxyPage::Fetched { .. } => Bytes::new(),
        });
        Ok(Self {
            spec: spec.clone(),
            headers: HeaderEdits::new(spec)?,
            limiter,
            pages: pages.collect(),
            maintenance_page: spec.maintenance_page.clone().into(),
        })
    }
}
