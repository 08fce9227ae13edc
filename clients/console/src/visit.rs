//! The visitor of a page: his way to the daemon, his name and his rights.

use axum::extract::FromRequestParts;
use axum::http::{StatusCode, request::Parts};
use model::access::{Rights, Role};
use proto::control::WhoAmIRequest;

use crate::error::PageError;

/// A client that makes calls as the visitor. An entrance puts it into the extensions of each request that it lets in.
pub(crate) type Daemon = client::calls::Client<PageError>;

/// Tells one login from another, such as by the digest of its cookie. An entrance puts it beside the [`Daemon`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LoginKey(pub(crate) [u8; 32]);

/// Marks the request of a visitor who can log out. An entrance puts it beside the [`Daemon`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct HasSession;

/// The header with which the script asks for the changes of a page. It lists the fingerprints of the parts that the tab shows.
const LIVE_HEADER: &str = "rswarm-live";

/// One request of a visitor. Every handler of a page takes it.
#[derive(Clone)]
pub(crate) struct Visit {
    /// Makes calls as the visitor.
    pub(crate) daemon: Daemon,
    /// The [`LoginKey`].
    pub(crate) key: [u8; 32],
    /// Name of the visitor, as the audit log has it; empty: the daemon did not tell it.
    pub(crate) name: String,
    /// Stays the same over the logins of one user, and so tells whose draft a tab has; empty: unknown.
    pub(crate) draft_owner: String,
    /// They decide only which links and buttons a page offers. The daemon decides about each call.
    pub(crate) rights: Rights,
    /// Why the daemon has not told the name and the rights. They are empty then, which says nothing about the visitor.
    pub(crate) unknown: Option<PageError>,
    /// Present if the request asks for the changes of the page; see [`LIVE_HEADER`].
    pub(crate) shown_parts: Option<String>,
    /// Whether the request has the extension [`HasSession`].
    pub(crate) has_session: bool,
    /// The result of the action that has led to this page.
    pub(crate) receipt: Option<maud::Html>,
}

impl Visit {
    /// Asks the daemon who the visitor is. An error stays in [`Self::unknown`].
    pub(crate) async fn identify(&mut self) {
        let answer = self.daemon.tokens().who_am_i(WhoAmIRequest {}).await;
        let identity = match answer {
            Ok(identity) => identity.into_inner(),
            Err(status) => {
                self.unknown = Some(status.into());
                return;
            }
        };
        // The successor of a created token has another name.
        let is_person = identity.kind() != proto::types::TokenKind::Created;
        let person = if is_person { identity.name.as_str() } else { "" };
        self.draft_owner = format!("{person}/{}", identity.grants.join(","));
        let grants = identity.grants.iter().filter_map(|grant| grant.parse().ok());
        self.rights = Rights(grants.collect());
        (self.name, self.unknown) = (identity.name, None);
    }

    /// Whether the visitor may deploy any stack.
    pub(crate) fn may_deploy(&self) -> bool {
        self.rights.strongest() >= Some(Role::Deploy)
    }

    /// Refuses a page to a visitor who has `role` in no stack. `what` begins the message, such as `A deploy`.
    ///
    /// # Errors
    /// The role is missing, or the daemon has not told the roles.
    pub(crate) fn needs(&self, role: Role, what: &str) -> Result<(), PageError> {
        if self.rights.strongest() >= Some(role) {
            return Ok(());
        }
        let message = format!(
            "{what} needs the role {}. An administrator can grant it.",
            role.as_str()
        );
        Err((self.unknown.clone()).unwrap_or_else(|| PageError::new(StatusCode::FORBIDDEN, message)))
    }
}

impl<S: Sync> FromRequestParts<S> for Visit {
    type Rejection = PageError;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, PageError> {
        // The layer for forms has asked already.
        if let Some(visit) = request.extensions.remove::<Self>() {
            return Ok(visit);
        }
        let (daemon, LoginKey(key)) = (request.extensions.get::<Daemon>().cloned())
            .zip(request.extensions.get().copied())
            .ok_or_else(|| PageError::new(StatusCode::UNAUTHORIZED, "Log in to see this page."))?;
        let shown_parts = request.headers.get(LIVE_HEADER);
        let mut visit = Self {
            daemon,
            key,
            name: String::new(),
            draft_owner: String::new(),
            rights: Rights::default(),
            unknown: None,
            has_session: request.extensions.get::<HasSession>().is_some(),
            receipt: (shown_parts.is_none())
                .then(|| crate::receipts::take(key, request.uri.path()))
                .flatten(),
            shown_parts: shown_parts.map(|parts| parts.to_str().unwrap_or_default().to_owned()),
        };
        visit.identify().await;
        // The calls of the page meet any other trouble too, and the page explains it.
        let ended = visit
            .unknown
            .take_if(|error| error.status == StatusCode::UNAUTHORIZED);
        ended.map_or(Ok(visit), Err)
    }
}

#[cfg(test)]
impl Visit {
    /// Returns a visitor with these grants, for the tests of views.
    pub(crate) fn with_grants(grants: &[&str]) -> Self {
        Self {
            daemon: Daemon::new("absent".into()),
            key: [0; 32],
            name: "ada".into(),
            draft_owner: String::new(),
            rights: Rights(grants.iter().map(|grant| grant.parse().unwrap()).collect()),
            unknown: None,
            shown_parts: None,
            has_session: false,
            receipt: None,
        }
    }
}
