//! The overview: first what needs attention, then the size of the cluster.

use std::collections::{BTreeMap, BTreeSet};

use client::status;
use maud::{Html as Markup, html};
use model::{ServiceId, Timestamp};
use proto::control::ClusterVolume;

use super::PageParts;
use super::health::{Badge, CountedService, ListedNode, node_health};
use super::lists::nothing_runs;
use super::parts::{Tone, badge, cut, heading, link, notice, path, sentence, with_code};
use super::problems::{self, ProblemAnswer};

/// Maximum number of listed objects that change or are not ready.
const UNSETTLED_MAX: usize = 12;

/// What the overview knows about the cluster.
#[derive(Default)]
pub(crate) struct ClusterSurvey {
    pub(crate) services: Vec<CountedService>,
    /// Why services lack tasks.
    pub(crate) reasons: BTreeMap<ServiceId, String>,
    pub(crate) nodes: Vec<ListedNode>,
    pub(crate) volumes: Vec<ClusterVolume>,
    /// The warnings of the node that answers.
    pub(crate) warnings: Vec<String>,
    /// Whether the visitor has the role `deploy` in any stack.
    pub(crate) may_deploy: bool,
}

/// The parts above the picture of the hosts.
pub(crate) fn parts(survey: &ClusterSurvey, answer: &ProblemAnswer, now: Timestamp) -> PageParts {
    let (listed, unsettled) = (problems::list(answer, &|_| true, now), unsettled(survey));
    let list = html! {
        (listed)
        @if !unsettled.is_empty() {
            section.card {
                h2 { "Changing or not ready" }
                ul.concerns { @for row in unsettled.iter().take(UNSETTLED_MAX) { (row) } }
                @if unsettled.len() > UNSETTLED_MAX { p.muted { "and " (unsettled.len() - UNSETTLED_MAX) " more" } }
            }
        } @else if survey.services.is_empty() {
            section.card { (nothing_runs(if super::parts::is_blank(&listed) { "The cluster is ready" } else { "No services yet" }, survey.may_deploy)) }
        } @else if super::parts::is_blank(&listed) {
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

/// The rows of the nodes whose drain has not ended, of the volumes that move, and of the services that change or lack tasks without being part of a problem.
fn unsettled(survey: &ClusterSurvey) -> Vec<Markup> {
    let row = |(tone, word): Badge, name: Markup, why: &str| {
        html! { li { div { (badge(tone, &word)) } (name) span { (with_code(&cut(why))) } } }
    };
    let services = Vec::from_iter(
        survey
            .services
            .iter()
            .filter(|counted| counted.health().0 == Tone::Busy),
    );
    let mut rows = Vec::new();
    for listed in &survey.nodes {
        let (health, node) = (node_health(listed), &listed.0);
        if health.0 == Tone::Busy {
            let name = html! { a href=(path("nodes", &node.id.to_string())) { (node.description.hostname) } };
            rows.push(row(
                health,
                name,
                "The page of the node lists these tasks, and says why they stay.",
            ));
        }
    }
    for counted in services {
        let (service, name) = (&counted.service, counted.service.spec.name.as_str());
        let rollout = service.update.as_ref().filter(|_| service.is_between_specs());
        let mut why = vec![status::replicas(counted.status, counted.tally) + " ready"];
        why.extend(rollout.map(|update| update.message.clone()));
        why.extend(survey.reasons.get(&service.id).cloned());
        rows.push(row(counted.health(), link("services", name), &why.join(" · ")));
    }
    for volume in &survey.volumes {
        if let Some(handover) = volume
            .details
            .as_ref()
            .and_then(|details| details.handover.as_ref())
        {
            let word = if handover.restore.is_some() {
                "Restoring"
            } else {
                "Moving"
            };
            rows.push(row(
                (Tone::Busy, word.into()),
                link("volumes", &volume.name),
                &client::volumes::work(volume),
            ));
        }
    }
    rows
}

fn figures(survey: &ClusterSurvey) -> Markup {
    let services = || survey.services.iter();
    let stacks = BTreeSet::from_iter(services().filter_map(|counted| counted.stack.as_ref()));
    let ready = survey
        .nodes
        .iter()
        .filter(|(node, ..)| node.status.state == model::object::NodeState::Ready)
        .count();
    let well = services().filter(|counted| counted.problem.is_none()).count();
    // A job wants tasks only during a run.
    let lasting = services().filter(|counted| counted.tally.is_none());
    let (running, wanted) = lasting.fold((0, 0), |sum, counted| {
        (sum.0 + counted.status.running, sum.1 + counted.status.desired)
    });
    html! {
        .figures {
            @if !survey.nodes.is_empty() {
                a href="/nodes" { span { "Nodes up" } strong.short[ready < survey.nodes.len()] { (ready) small { " of " (survey.nodes.len()) } } }
            }
            a href="/stacks" { span { "Stacks" } strong { (stacks.len()) } }
            a href="/services" { span { "Services in order" } strong.short[well < survey.services.len()] { (well) small { " of " (survey.services.len()) } } }
            a href="/tasks" { span { "Tasks ready" } strong.short[running < wanted] { (running) small { " of " (wanted) } } }
        }
    }
}
