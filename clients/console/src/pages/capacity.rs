//! The page with the capacity of the nodes.

use axum::response::Response;
use proto::control::CapacityRequest;
use proto::types::Kind;

use crate::live::LivePage;
use crate::view::{self, layout::Section};
use crate::visit::Visit;

pub(super) async fn page(visit: Visit) -> Response {
    // Each answer is a simulation, and tasks change too often for that.
    let page = LivePage::new(Section::Capacity, "Capacity", &[Kind::Node, Kind::Service]);
    page.show(visit, |visit| async move {
        let reply = visit.daemon.usage().get_capacity(CapacityRequest {}).await?;
        Ok(view::capacity::page(reply.get_ref()))
    })
    .await
}
