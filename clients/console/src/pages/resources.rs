//! The pages of secrets, configs, networks and images.

use axum::Router;
use axum::extract::Path;
use axum::response::Response;
use axum::routing::get;
use client::time::now;
use client::users::ObjectUsers;
use proto::host::ListImagesRequest;
use proto::types::Kind;

use super::reads;
use crate::error::PageError;
use crate::live::LivePage;
use crate::view::layout::Section;
use crate::view::paging::PageQuery;
use crate::view::resources;
use crate::visit::Visit;

pub(super) fn routes() -> Router {
    let mut router = Router::new()
        .route("/images", get(images))
        .route("/nodes/{id}/images", get(stored_images));
    for (kind, title) in [
        (Kind::Secret, "Secrets"),
        (Kind::Config, "Configs"),
        (Kind::Network, "Networks"),
    ] {
        let path = format!("/{}", title.to_lowercase());
        router = router
            .route(
                &path,
                get(move |visit: Visit, query: PageQuery| list(visit, kind, title, query)),
            )
            .route(
                &format!("{path}/{{name}}"),
                get(move |visit: Visit, Path(name): Path<String>| one(visit, kind, title, name)),
            );
    }
    router
}

/// The filter that adds the earlier versions of secrets and configs to their list.
fn with_versions(kind: Kind) -> Vec<String> {
    Vec::from_iter((kind != Kind::Network).then(|| "versions=all".to_owned()))
}

async fn list(visit: Visit, kind: Kind, title: &'static str, query: PageQuery) -> Response {
    let page = LivePage::new(Section::Resources, title, &[kind, Kind::Service]);
    page.show_with(
        visit,
        (kind, title.to_owned(), query),
        |visit, (kind, title, query)| async move {
            let objects = visit.daemon.list(kind, &with_versions(kind)).await?;
            let users = ObjectUsers::read(&visit.daemon).await?;
            Ok(resources::list(&title, objects, &users, &query, now()))
        },
    )
    .await
}

async fn one(visit: Visit, kind: Kind, title: &'static str, name: String) -> Response {
    let page = LivePage::new(Section::Resources, &name, &[kind, Kind::Service]);
    page.show_with(
        visit,
        (kind, title.to_owned(), name),
        |visit, (kind, title, name)| async move {
            let object = visit.daemon.get(kind, &name).await?;
            let mut filters = with_versions(kind);
            filters.push(format!("name={}", object.name()));
            let versions = visit.daemon.list(kind, &filters).await?;
            let users = ObjectUsers::read(&visit.daemon).await?;
            Ok(vec![(
                "details",
                resources::details(&title, (&object, &versions), &users, &visit.rights, now()),
            )])
        },
    )
    .await
}

async fn images(visit: Visit, query: PageQuery) -> Response {
    let page = LivePage::new(Section::Resources, "Images", &[Kind::Service]);
    page.show_with(visit, query, |visit, query| async move {
        let users = ObjectUsers::read(&visit.daemon).await?;
        let hosts = reads::hosts(&visit.daemon).await;
        Ok(resources::images(&users, &hosts, &query))
    })
    .await
}

async fn stored_images(visit: Visit, Path(reference): Path<String>, query: PageQuery) -> Response {
    let page = LivePage::new(Section::Resources, "Images", &[]);
    page.show_with(
        visit,
        (reference, query),
        |visit, (reference, query)| async move {
            let model::object::Object::Node(node) = visit.daemon.get(Kind::Node, &reference).await? else {
                return Err(PageError::not_found("The object is no node."));
            };
            let reply = visit
                .daemon
                .host_of(Some(node.id))
                .list_images(ListImagesRequest::default())
                .await?;
            Ok(resources::stored_images(
                &node.description.hostname,
                reply.into_inner().images,
                &query,
                now(),
            ))
        },
    )
    .await
}
