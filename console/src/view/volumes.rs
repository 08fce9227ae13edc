//! The table of volumes, and what needs attention about each.

use client::volumes::{backup, pause, proven, standbys, usage, work};
use maud::{Markup, html};
use proto::control::ClusterVolume;

use super::parts::{Tone, badge, cut, link, path, table};

/// The problems of a volume and its work in progress, the worst first. Each has a tone, a word, and texts that explain it.
pub(crate) fn concerns(volume: &ClusterVolume) -> Vec<((Tone, &'static str), Vec<String>)> {
    let mut all = Vec::new();
    if volume.is_blocked && !volume.services.is_empty() {
        let users = format!("needed by {}", volume.services.join(", "));
        all.push(((Tone::Bad, "Volume waits"), vec![volume.state.clone(), users]));
    }
    let Some(details) = &volume.details else {
        return all;
    };
    if details.has_backups && !details.backup_error.is_empty() {
        all.push(((Tone::Warn, "Backup failed"), vec![details.backup_error.clone()]));
    }
    if details.are_backups_off {
        let advice = model::object::Cluster::DRILL_ADVICE.to_owned();
        all.push(((Tone::Warn, "Backups off"), vec![advice]));
    }
    if details.has_backups && !details.read_back_error.is_empty() {
        all.push((
            (Tone::Warn, "Backup not proven"),
            vec![details.read_back_error.clone()],
        ));
    }
    if (details.copies.iter()).any(|copy| copy.is_standby && copy.damaged_at_ms > 0 && copy.proven_at_ms == 0)
    {
        all.push(((Tone::Warn, "Standby damaged"), vec![proven(volume)]));
    }
    if details.is_late {
        let why = [&[standbys(volume)], &details.problems[..]].concat();
        all.push(((Tone::Warn, "Standby late"), why));
    }
    if details.diverged > 0 {
        let why = format!(
            "a node keeps writes that the home lacks: see rswarm volume history {}",
            volume.name
        );
        all.push(((Tone::Warn, "Diverged copy"), vec![why]));
    }
    if let Some(handover) = &details.handover {
        let word = if handover.restore.is_some() {
            "Restoring"
        } else {
            "Moving"
        };
        all.push(((Tone::Busy, word), vec![work(volume)]));
    }
    all
}

/// The work in progress with its bar, and the problems that the nodes report.
pub(super) fn activity(volume: &ClusterVolume) -> Markup {
    let (Some(details), step) = (&volume.details, work(volume)) else {
        return html! {};
    };
    let progress = details.progress.as_ref().filter(|progress| progress.total > 0);
    html! {
        @if !step.is_empty() {
            div {
                (cut(&step))
                @if let Some(progress) = progress { " " progress max=(progress.total) value=(progress.done) aria-label=(cut(&progress.activity)) {} }
            }
        }
        @for problem in &details.problems { div.muted { (cut(problem)) } }
    }
}

/// The state of a volume, in the tone of its worst concern.
pub(super) fn state(volume: &ClusterVolume) -> Markup {
    let usual = if volume.services.is_empty() {
        Tone::Idle
    } else {
        Tone::Good
    };
    let tone = if volume.is_blocked {
        Tone::Bad
    } else {
        concerns(volume).first().map_or(usual, |((tone, _), _)| *tone)
    };
    badge(tone, &volume.state)
}

/// The table of volumes.
pub(crate) fn list(volumes: &[ClusterVolume]) -> Markup {
    let rows = html! {
        @for volume in volumes {
            @let error = volume.details.as_ref().filter(|details| details.has_backups).map_or("", |details| &details.backup_error);
            tr {
                td { (link("volumes", &volume.name)) }
                td.wrap { (state(volume)) (activity(volume)) }
                td { (volume.scope) }
                td { @if !volume.home_id.is_empty() { a href=(path("nodes", &volume.home_id)) { (volume.home) } } }
                td.num { (usage(volume)) }
                td { (cut(&standbys(volume))) }
                td.num { (pause(volume)) }
                td.wrap[!error.is_empty()] { (backup(volume)) @if !error.is_empty() { div.muted { (cut(error)) } } }
                td.wrap { (cut(&proven(volume))) }
                td.wrap { @for service in &volume.services { (link("services", service)) " " } }
                td { (cut(&volume.copies.join(", "))) }
            }
        }
    };
    table(
        &[
            "Volume",
            "State",
            "Scope",
            "Home",
            ">Size",
            "Standbys",
            ">Pause",
            "Last backup",
            "Proven",
            "Services",
            "Other files on",
        ],
        rows,
    )
}
