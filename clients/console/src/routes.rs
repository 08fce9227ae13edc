//! The URLs of all pages.

use axum::Router;

use crate::error::PageError;
use crate::pages;

/// Returns the pages that need a [`Visit`](crate::visit::Visit). An entrance adds its own pages, the assets and the guard.
pub(crate) fn pages() -> Router {
    Router::new()
        .merge(pages::routes())
        .merge(crate::access::routes())
        .merge(crate::actions::routes())
        .merge(crate::audit::routes())
        .merge(crate::timeline::routes())
        .merge(crate::setup::routes())
        .merge(crate::logs::routes())
        .merge(crate::terminal::routes())
        .merge(crate::deploy_page::routes())
        .fallback(async || PageError::not_found("The console has no page at this address."))
        .layer(axum::middleware::from_fn(crate::submissions::once))
}
