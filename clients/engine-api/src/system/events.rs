//! `GET /events`: what happens to containers, images, volumes, networks and the objects of the cluster.

use axum::Extension;
use axum::response::Response;
use proto::host::EventsRequest;

use crate::daemon::Daemon;
use crate::error::ApiError;
use crate::http::body::{growing, json_text};
use crate::http::request::Params;
use client::event_json::shown;
use client::spec::to_text;
use client::time;

/// Reads the period and the filters. A client that gives only an end wants all stored events until then.
fn period(params: &Params) -> Result<EventsRequest, ApiError> {
    let since_ns = time::parse_seconds("since", params.text("since"))?;
    let until_ns = time::parse_seconds("until", params.text("until"))?;
    if until_ns > 0 && since_ns > until_ns {
        return Err(ApiError::bad_request(
            "the time of `since` is after that of `until`",
        ));
    }
    Ok(EventsRequest {
        since_ns: if until_ns > 0 { since_ns.max(1) } else { since_ns },
        until_ns,
        filters: params.filters()?,
        ..EventsRequest::default()
    })
}

/// `GET /events`. If the client reads too slowly, the daemon ends its stream, and the connection breaks, so that no event is lost unseen.
pub(crate) async fn events(
    Extension(daemon): Extension<Daemon>,
    params: Params,
) -> Result<Response, ApiError> {
    let request = period(&params)?;
    let mut events = daemon.host().events(request).await?.into_inner();
    let body = growing(|out| async move {
        while let Some(event) = events.message().await? {
            out.write(to_text(&shown(&event)) + "\n").await;
        }
        Ok(())
    });
    Ok(json_text(body))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::host::Event;
    use serde_json::json;

    fn event(kind: &str, action: &str, id: &str, attributes: &[(&str, &str)]) -> Event {
        Event {
            kind: kind.into(),
            action: action.into(),
            id: id.into(),
            attributes: attributes
                .iter()
                .map(|(k, v)| ((*k).into(), (*v).into()))
                .collect(),
            time_ns: 1_700_000_000_000_000_005,
            cluster: kind == "service",
            ..Event::default()
        }
    }

    #[test]
    fn old_clients_find_their_fields() {
        let start = event("container", "start", "abc", &[("image", "nginx")]);
        assert_eq!(
            json!(shown(&start)),
            json!({
                "status": "start", "id": "abc", "from": "nginx", "Type": "container", "Action": "start",
                "Actor": {"ID": "abc", "Attributes": {"image": "nginx"}}, "scope": "local",
                "time": 1_700_000_000, "timeNano": 1_700_000_000_000_000_005_u64,
            })
        );
        let removed = json!(shown(&event("service", "remove", "s1", &[])));
        assert_eq!(
            (&removed["scope"], removed.get("status")),
            (&json!("swarm"), None)
        );
    }

    #[test]
    fn an_end_without_a_beginning_means_all_stored_events() {
        for (since, until, expected) in [
            ("", "", Some((0, 0))),
            ("5", "", Some((5_000_000_000, 0))),
            ("", "5", Some((1, 5_000_000_000))),
            ("6", "5", None),
            ("x", "", None),
        ] {
            let pairs = [("since", since), ("until", until)].map(|(k, v)| (k.to_owned(), v.to_owned()));
            let params = Params(pairs.into());
            let found = period(&params).ok().map(|p| (p.since_ns, p.until_ns));
            assert_eq!(found, expected, "{since} {until}");
        }
    }
}
