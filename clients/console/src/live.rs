//! Keeps a page up to date: renders it again after a change in the cluster, and sends the parts that differ.
//!
//! The script of a live page asks for the URL of the page again, with the fingerprints of the parts that it shows. The answer is a
//! stream of server-sent events. Each event lists all parts in their order, with HTML only for those that the tab does not have.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use futures::FutureExt;
use futures::future::BoxFuture;
use maud::{Html as Markup, html};
use parking_lot::Mutex;
use proto::control::WatchRequest;
use proto::types::Kind;
use serde_json::json;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_stream::wrappers::ReceiverStream;

use crate::assets::fingerprint;
use crate::error::PageError;
use crate::view::layout::{self, Section};
use crate::view::parts::Tone;
use crate::view::{PageParts, parts, trouble};
use crate::visit::{Daemon, Visit};

/// Minimum time between two updates of a tab.
const UPDATE_PAUSE: Duration = Duration::from_millis(250);
/// A page that is slow to make waits this many times as long before its next update, so that it leaves the manager time for work.
const SLOW_PAGE_FACTOR: u32 = 3;
/// Maximum time that a slow page waits.
const SLOW_PAUSE_MAX: Duration = Duration::from_secs(5);
/// Time after which a page is made again without a change, for its charts and its words such as `2 minutes ago`.
const REFRESH: Duration = Duration::from_secs(10);
/// With many tabs, those times grow, so that all tabs together use at most one part in this many of a CPU.
const IDLE_SHARE: u32 = 300;
/// A page counts as at most this much time of a CPU. The rest is mostly waiting, which must not delay the charts of a single tab.
const COST_MAX: Duration = Duration::from_millis(30);
/// Maximum time between two such updates.
const REFRESH_MAX: Duration = Duration::from_secs(600);
/// Time between attempts while the daemon sends no changes, for example without a quorum.
const RETRY: Duration = Duration::from_secs(2);
/// The script takes a stream for lost if it is silent for much longer than this.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
/// Maximum number of streams. Each has a task, a watch and a connection.
const STREAMS_MAX: usize = 1024;
/// Maximum number of streams of one visitor, so that he cannot take all.
const STREAMS_OF_VISITOR_MAX: usize = 128;

/// The part that says that the managers do not answer. The earlier parts stay below it.
const OUTAGE: &str = "outage";

/// The number of open streams of each visitor.
static STREAMS: Mutex<BTreeMap<String, usize>> = Mutex::new(BTreeMap::new());

type Renderer = Box<dyn Fn(Visit) -> BoxFuture<'static, Result<PageParts, PageError>> + Send + Sync>;

/// A page that follows the cluster.
pub(crate) struct LivePage {
    section: Section,
    title: String,
    watch: WatchRequest,
    refresh: Duration,
}

impl LivePage {
    /// Describes a page that changes with the objects of these kinds. Without kinds, it changes only with time.
    pub(crate) fn new(section: Section, title: &str, kinds: &[Kind]) -> Self {
        Self {
            section,
            title: title.into(),
            watch: WatchRequest {
                kinds: kinds.iter().map(|kind| (*kind).into()).collect(),
                without_objects: true,
                ..WatchRequest::default()
            },
            refresh: REFRESH,
        }
    }

    /// Follows only this service and its tasks.
    pub(crate) fn of_service(mut self, service: &str) -> Self {
        self.watch.service = service.into();
        self
    }

    /// Makes the page again after this time, for figures that change without an entry in the log.
    pub(crate) fn every(self, refresh: Duration) -> Self {
        Self { refresh, ..self }
    }

    /// Answers with the page, or with the stream of its changes. `render` reads from the daemon and returns the parts.
    pub(crate) fn show<F>(
        self,
        visit: Visit,
        render: impl Fn(Visit) -> F + Send + Sync + 'static,
    ) -> BoxFuture<'static, Response>
    where
        F: Future<Output = Result<PageParts, PageError>> + Send + 'static,
    {
        self.respond(visit, Box::new(move |visit| render(visit).boxed()))
            .boxed()
    }

    /// Like [`Self::show`]; each call of `render` gets a copy of `input`.
    pub(crate) fn show_with<T, F>(
        self,
        visit: Visit,
        input: T,
        render: fn(Visit, T) -> F,
    ) -> BoxFuture<'static, Response>
    where
        T: Clone + Send + Sync + 'static,
        F: Future<Output = Result<PageParts, PageError>> + Send + 'static,
    {
        self.show(visit, move |visit| render(visit, input.clone()))
    }

    async fn respond(self, visit: Visit, render: Renderer) -> Response {
        let Some(shown) = visit.shown_parts.as_deref() else {
            let (status, parts) = make(&visit, &render).await;
            let content = html! { #live { @for part in &parts { (part.html) } } };
            return (status, layout::page(&visit, self.section, &self.title, content)).into_response();
        };
        let Some(place) = StreamPlace::take(&visit.name) else {
            let message = "Too many tabs follow the cluster: close some.";
            return PageError::new(StatusCode::TOO_MANY_REQUESTS, message).into_response();
        };
        let shown = shown.split(',').map(str::to_owned).collect();
        // A tab that reads slowly gets fewer updates, and each is the newest.
        let (send, events) = mpsc::channel(1);
        tokio::spawn(async move {
            let changed = Notify::new();
            tokio::select! {
                () = signal_changes(&visit.daemon, &self.watch, &changed) => {}
                () = send_updates(&visit, &render, shown, &changed, self.refresh, &send) => {}
                () = send.closed() => {}
            }
            drop(place);
        });
        let alive = KeepAlive::new().interval(KEEP_ALIVE);
        Sse::new(ReceiverStream::new(events))
            .keep_alive(alive)
            .into_response()
    }
}

/// One of the bounded number of streams.
struct StreamPlace(String);

impl StreamPlace {
    fn take(visitor: &str) -> Option<Self> {
        let mut streams = STREAMS.lock();
        let own = streams.get(visitor).copied().unwrap_or(0);
        (own < STREAMS_OF_VISITOR_MAX && streams.values().sum::<usize>() < STREAMS_MAX).then(|| {
            streams.insert(visitor.into(), own + 1);
            Self(visitor.into())
        })
    }
}

impl Drop for StreamPlace {
    fn drop(&mut self) {
        let mut streams = STREAMS.lock();
        if let Some(own @ 2..) = streams.remove(&self.0) {
            streams.insert(self.0.clone(), own - 1);
        }
    }
}

struct RenderedPart {
    id: &'static str,
    fingerprint: String,
    html: Markup,
}

/// Makes the parts of a page. An error is a part too, so that the page comes back when its cause is gone.
async fn make(visit: &Visit, render: &Renderer) -> (StatusCode, Vec<RenderedPart>) {
    let warning = Arc::new(OnceLock::new());
    let keep = warning.clone();
    let lenient = Visit {
        daemon: visit
            .daemon
            .accepting_old(move |text| drop(keep.set(text.to_owned()))),
        ..visit.clone()
    };
    let (status, mut made) = match render(lenient).await {
        Ok(made) => (StatusCode::OK, made),
        Err(error) => {
            let info = visit.daemon.info().await.ok();
            let is_manager = info.as_ref().is_some_and(|info| info.manager && !info.locked);
            let part = if is_manager && error.status == StatusCode::SERVICE_UNAVAILABLE {
                let text =
                    html! { strong { "This page is not up to date. " } (parts::sentence(&error.message)) };
                (OUTAGE, parts::notice(Tone::Bad, text))
            } else {
                ("trouble", trouble::explain(&error, info.as_ref()))
            };
            (error.status, vec![part])
        }
    };
    if let Some(warning) = warning.get() {
        let text = html! { strong { "The cluster has no quorum. " } (parts::sentence(warning)) };
        made.insert(0, ("quorum", parts::notice(Tone::Bad, text)));
    }
    (status, rendered(made))
}

fn rendered(parts: PageParts) -> Vec<RenderedPart> {
    let render = |(id, content): (&'static str, Markup)| {
        let fingerprint = fingerprint(&format!("{id} {}", content.clone().into_string()));
        let html = html! { div id={ "part-" (id) } data-fingerprint=(fingerprint) { (content) } };
        RenderedPart {
            id,
            fingerprint,
            html,
        }
    };
    let parts = parts.into_iter().filter(|(_, content)| !parts::is_blank(content));
    parts.map(render).collect()
}

/// Returns the event for a tab that shows the parts with the fingerprints `shown`; absent if it has all.
fn update(shown: &[String], parts: &[RenderedPart]) -> Option<String> {
    let entry = |part: &RenderedPart| {
        let html = (!shown.contains(&part.fingerprint)).then(|| part.html.clone().into_string());
        json!({"id": format!("part-{}", part.id), "html": html})
    };
    let is_same = parts.iter().map(|part| &part.fingerprint).eq(shown);
    (!is_same).then(|| serde_json::Value::from_iter(parts.iter().map(entry)).to_string())
}

/// Tells `changed` of each change, and also when changes may have been missed. It never returns.
async fn signal_changes(daemon: &Daemon, watch: &WatchRequest, changed: &Notify) {
    if watch.kinds.is_empty() {
        changed.notify_one();
        return std::future::pending().await;
    }
    loop {
        if let Ok(events) = daemon.control().watch(watch.clone()).await {
            // The first event comes at once, and covers the time since the page was made.
            let mut events = events.into_inner();
            while let Ok(Some(_)) = events.message().await {
                changed.notify_one();
            }
        }
        changed.notify_one();
        sleep(RETRY).await;
    }
}

/// Sends updates until the tab is gone, or the visitor's login has ended.
async fn send_updates(
    visit: &Visit,
    render: &Renderer,
    mut shown: Vec<String>,
    changed: &Notify,
    refresh: Duration,
    send: &mpsc::Sender<Result<Event, Infallible>>,
) {
    let (mut wait, mut earlier) = (RETRY, Vec::<RenderedPart>::new());
    let mut visit = visit.clone();
    loop {
        let _ = timeout(wait, changed.notified()).await;
        if visit.unknown.is_some() {
            visit.identify().await;
        }
        let began = Instant::now();
        let (status, mut parts) = make(&visit, render).await;
        if parts.first().is_some_and(|part| part.id == OUTAGE) {
            parts.extend(earlier.into_iter().filter(|part| part.id != OUTAGE));
        }
        let cost = began.elapsed();
        let pause = (cost * SLOW_PAGE_FACTOR).clamp(UPDATE_PAUSE, SLOW_PAUSE_MAX);
        // Without the daemon, the tab keeps what it shows and marks it as stale.
        if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::BAD_GATEWAY) {
            return;
        }
        // `null` confirms what the tab shows.
        let data = update(&shown, &parts).unwrap_or_else(|| "null".into());
        if send.send(Ok(Event::default().data(data))).await.is_err() {
            return;
        }
        let is_troubled = status.is_server_error() || parts.iter().any(|part| part.id == "quorum");
        let tabs = u32::try_from(STREAMS.lock().values().sum::<usize>()).unwrap_or(1);
        let affordable = (cost.min(COST_MAX) * tabs * IDLE_SHARE).min(REFRESH_MAX);
        wait = if is_troubled {
            RETRY
        } else {
            refresh.max(affordable)
        };
        shown = parts.iter().map(|part| part.fingerprint.clone()).collect();
        // The tab has their HTML.
        parts.iter_mut().for_each(|part| part.html = html! {});
        earlier = parts;
        sleep_until(began + pause).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_has_html_only_for_the_parts_that_changed() {
        let page = |b: &str| rendered(vec![("a", html! { "same" }), ("b", html! { (b) })]);
        let shown: Vec<String> = page("old").into_iter().map(|part| part.fingerprint).collect();
        let sent = |b| serde_json::from_str::<serde_json::Value>(&update(&shown, &page(b))?).ok();
        assert_eq!(sent("old"), None);
        assert_eq!(sent(""), Some(json!([{"id": "part-a", "html": null}])));
        let changed = sent("<new>").unwrap();
        assert!(changed[0]["html"].is_null());
        assert!(
            changed[1]["html"]
                .as_str()
                .unwrap()
                .ends_with(">&lt;new&gt;</div>")
        );
    }

    #[test]
    fn streams_have_a_bound_for_each_visitor_and_for_all() {
        let all_of =
            |visitor: usize| Vec::from_iter(std::iter::from_fn(|| StreamPlace::take(&visitor.to_string())));
        let places: Vec<_> = (0..=STREAMS_MAX / STREAMS_OF_VISITOR_MAX).map(all_of).collect();
        assert_eq!(places[0].len(), STREAMS_OF_VISITOR_MAX);
        assert_eq!(places.iter().map(Vec::len).sum::<usize>(), STREAMS_MAX);
        drop(places);
        assert!(STREAMS.lock().is_empty());
    }
}
