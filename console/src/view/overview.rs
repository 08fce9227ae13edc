//! The overview: first what needs attention, then the size of the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use client::{routes, status};
use maud::{Markup, html};
use model::object::{Task, UpdateState};
use model::{ServiceId, Timestamp};
use proto::control::{ClusterVolume, RouteStatus};

use super::health::{CountedService, ListedNode, node_health, rollout_health};
use super::lists::{certificate_tone, nothing_runs};
use super::parts::{Tone, badge, counted, cut, heading, notice, path, sentence};
use super::{PageParts, node, volumes};

/// Maximum number of problems that are listed. With more, they have a common cause, and the worst ones show it.
const PROBLEMS_MAX: usize = 12;
/// A failed task or a rollback counts as a problem for this long.
const RECENT: Duration = Duration::from_secs(15 * 60);

/// What the overview knows about the cluster.
#[derive(Default)]
pub(crate) struct ClusterSurvey {
    pub(crate) services: Vec<CountedService>,
    /// Why services lack tasks.
    pub(crate) reasons: BTreeMap<ServiceId, String>,
    pub(crate) failed_tasks: Vec<Arc<Task>>,
    pub(crate) nodes: Vec<ListedNode>,
    pub(crate) routes: Vec<RouteStatus>,
    pub(crate) volumes: Vec<ClusterVolume>,
    /// The warnings of the node that answers.
    pub(crate) warnings: Vec<String>,
    /// Whether some call got no answer, so that problems may be missing.
    pub(crate) is_partial: bool,
}

/// Something that needs attention, or is in progress.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Concern {
    tone: Tone,
    /// Nodes come first, because they cause the problems of the others.
    is_effect: bool,
    name: String,
    word: String,
    path: String,
    why: String,
}

impl Concern {
    fn new((tone, word): (Tone, &str), name: &str, path: String, why: String) -> Self {
        Self {
            tone,
            is_effect: true,
            name: name.into(),
            word: word.into(),
            path,
            why,
        }
    }
}

/// The parts above the picture of the hosts.
pub(crate) fn parts(survey: &ClusterSurvey, now: Timestamp) -> PageParts {
    let concerns = concerns(survey, now);
    let problems = concerns
        .iter()
        .filter(|concern| concern.tone < Tone::Busy)
        .count();
    let title = match problems {
        0 => "In progress".into(),
        problems => counted(problems, "problem"),
    };
    let list = html! {
        @if !concerns.is_empty() {
            section.card {
                h2 { (title) }
                ul.concerns {
                    @for concern in concerns.iter().take(PROBLEMS_MAX) {
                        li { div { (badge(concern.tone, &concern.word)) } a href=(concern.path) { (cut(&concern.name)) } span { (cut(&concern.why)) } }
                    }
                }
                @if concerns.len() > PROBLEMS_MAX { p.muted { "and " (concerns.len() - PROBLEMS_MAX) " more" } }
            }
        } @else if survey.services.is_empty() {
            section.card { (nothing_runs("The cluster is ready")) }
        } @else if !survey.is_partial {
            (notice(Tone::Good, html! { strong { "No problems. " } "All services have their tasks." }))
        }
    };
    vec![
        ("head", heading(&[], "Overview", html! {})),
        ("problems", list),
        (
            "warnings",
            html! { @for warning in &survey.warnings { (notice(Tone::Warn, sentence(warning))) } },
        ),
        ("figures", figures(survey)),
    ]
}

fn concerns(survey: &ClusterSurvey, now: Timestamp) -> Vec<Concern> {
    let mut all = Vec::from_iter(
        survey
            .services
            .iter()
            .filter_map(|counted| of_service(counted, survey, now)),
    );
    for listed in survey
        .nodes
        .iter()
        .filter(|listed| node_health(listed).0 < Tone::Busy)
    {
        let (name, page) = (
            &listed.0.description.hostname,
            path("nodes", &listed.0.id.to_string()),
        );
        let concern = Concern::new(
            node_health(listed),
            name,
            page,
            node::trouble(listed, &survey.nodes),
        );
        all.push(Concern {
            is_effect: false,
            ..concern
        });
    }
    for route in &survey.routes {
        let toned =
            (route.certificate.as_ref()).map(|certificate| (certificate, certificate_tone(certificate, now)));
        if let Some((certificate, tone)) = toned.filter(|(_, tone)| *tone < Tone::Busy) {
            let why = joined([
                routes::certificate(certificate, now),
                certificate.flaw.clone(),
                certificate.error.clone(),
            ]);
            all.push(Concern::new(
                (tone, "Certificate"),
                &routes::name(route),
                "/routes".into(),
                why,
            ));
        }
    }
    for volume in &survey.volumes {
        for (health, why) in volumes::concerns(volume) {
            all.push(Concern::new(health, &volume.name, "/volumes".into(), joined(why)));
        }
    }
    all.sort();
    all
}

fn joined(pieces: impl IntoIterator<Item = String>) -> String {
    Vec::from_iter(pieces.into_iter().filter(|piece| !piece.is_empty())).join(" · ")
}

fn of_service(counted: &CountedService, survey: &ClusterSurvey, now: Timestamp) -> Option<Concern> {
    let (service, health) = (&counted.service, counted.health());
    let concern = |health, why| {
        Concern::new(
            health,
            &service.spec.name,
            path("services", &service.spec.name),
            why,
        )
    };
    let is_recent = |task: &&Arc<Task>| task.service == service.id && now.since(task.over_at()) < RECENT;
    let failed = Vec::from_iter(survey.failed_tasks.iter().filter(is_recent));
    let last_error = (failed.iter().max_by_key(|task| task.over_at()))
        .map(|task| format!("{}: {}", task.name(), task.status.error));
    let rolled_back = service.update.as_ref().filter(|update| {
        update.state == UpdateState::RollbackCompleted
            && update.completed_at.is_some_and(|at| now.since(at) < RECENT)
    });
    if health.0 < Tone::Good {
        let rollout = service.update.as_ref().filter(|_| service.is_between_specs());
        let why = [
            status::replicas(counted.status, counted.tally) + " ready",
            rollout.map(|update| update.message.clone()).unwrap_or_default(),
            survey
                .reasons
                .get(&service.id)
                .cloned()
                .or(last_error)
                .unwrap_or_default(),
        ];
        Some(concern(health, joined(why)))
    } else if let Some(update) = rolled_back {
        let why = if update.verdict.is_empty() {
            &update.message
        } else {
            &update.verdict
        };
        Some(concern(rollout_health(update.state), why.clone()))
    } else {
        let lately = format!(
            "{} in the last {} minutes",
            super::parts::counted(failed.len(), "failure"),
            RECENT.as_secs() / 60
        );
        Some(concern(
            (Tone::Warn, "Tasks failed"),
            joined([lately, last_error?]),
        ))
    }
}

fn figures(survey: &ClusterSurvey) -> Markup {
    let services = || survey.services.iter();
    let stacks = BTreeSet::from_iter(services().filter_map(|counted| counted.stack.as_ref()));
    let ready = survey
        .nodes
        .iter()
        .filter(|listed| node_health(listed).0 != Tone::Bad)
        .count();
    let well = services()
        .filter(|counted| counted.health().0 >= Tone::Busy)
        .count();
    // A job wants tasks only during a run.
    let lasting = services().filter(|counted| counted.tally.is_none());
    let (running, wanted) = lasting.fold((0, 0), |sum, counted| {
        (sum.0 + counted.status.running, sum.1 + counted.status.desired)
    });
    html! {
        .figures {
            @if !survey.nodes.is_empty() {
                a href="/nodes" { span { "Nodes up" } strong { (ready) small { " of " (survey.nodes.len()) } } }
            }
            a href="/stacks" { span { "Stacks" } strong { (stacks.len()) } }
            a href="/services" { span { "Services in order" } strong { (well) small { " of " (survey.services.len()) } } }
            a href="/tasks" { span { "Tasks ready" } strong { (running) small { " of " (wanted) } } }
        }
    }
}
