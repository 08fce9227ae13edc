//! The pages of one volume.

use std::time::Duration;

use axum::extract::Path;
use axum::response::{Html, Response};
use client::time::now;
use maud::html;
use proto::control::{ClusterVolume, VolumeHistoryRequest};
use proto::types::Kind;

use super::reads;
use crate::error::PageError;
use crate::form::FormFields;
use crate::live::LivePage;
use crate::view::layout::{self, Section};
use crate::view::paging::PageQuery;
use crate::view::volume;
use crate::visit::Visit;

/// Time between two updates of the progress, which is not in the log.
const PROGRESS_REFRESH: Duration = Duration::from_secs(1);

/// Returns the volume with this name.
pub(crate) fn find_volume<'a>(all: &'a [ClusterVolume], name: &str) -> Result<&'a ClusterVolume, PageError> {
    let found = all.iter().find(|volume| volume.name == name);
    found.ok_or_else(|| PageError::not_found(format!("There is no volume {name}.")))
}

/// The query may name a work by its number and its volumes.
pub(super) async fn overview(
    visit: Visit,
    Path(name): Path<String>,
    query: FormFields,
) -> Result<Response, PageError> {
    let page = LivePage::new(Section::Volumes, &name, &[Kind::Volume, Kind::Node]).every(PROGRESS_REFRESH);
    let input = (name, query.number::<u64>("work")?, query.get("of").to_owned());
    let response = page.show_with(visit, input, |visit, (name, work, of)| async move {
        let mut all = client::stack::cluster_volumes(&visit.daemon).await?;
        let shown = find_volume(&all, &name)?.clone();
        all.retain(|volume| of.split(',').any(|name| name == volume.name));
        Ok(vec![
            ("head", volume::head(&shown, &visit.rights, "Overview")),
            (
                "problems",
                reads::problems_of(&visit.daemon, "volume", Some(&name)).await,
            ),
            (
                "work",
                html! { @if let Some(number) = work { (volume::work(all, number)) } },
            ),
            ("details", volume::overview(&shown, now())),
        ])
    });
    Ok(response.await)
}

/// This page is not live, because each call reads the repository of the backups.
pub(super) async fn history(
    visit: Visit,
    Path(name): Path<String>,
    query: PageQuery,
) -> Result<Html<String>, PageError> {
    let all = client::stack::cluster_volumes(&visit.daemon).await?;
    let shown = find_volume(&all, &name)?;
    let request = VolumeHistoryRequest {
        name,
        ..Default::default()
    };
    let history = visit.daemon.volumes().volume_history(request).await?.into_inner();
    let content = html! {
        (volume::head(shown, &visit.rights, "History"))
        (volume::history(shown, &history, &query, &visit.rights, now()))
    };
    Ok(layout::page(&visit, Section::Volumes, &shown.name, content))
}
