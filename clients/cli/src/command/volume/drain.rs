//! Shows how the volumes of a drained node move.

use std::collections::BTreeSet;

use client::volumes::step;
use model::NodeId;
use proto::types::WorkKind;

use super::work::WorkDisplay;
use crate::client::{Client, Fail};
use crate::render;

/// The volumes whose home is a drained node.
pub(crate) struct DrainedVolumes {
    node: String,
    display: WorkDisplay,
    /// The volumes that have been on the node during the wait.
    at_home: BTreeSet<String>,
    /// The ends of moves that were shown.
    told: BTreeSet<String>,
    /// A move that had failed at the last look.
    pub(crate) failure: Option<String>,
}

impl DrainedVolumes {
    pub(crate) fn new(node: NodeId) -> Self {
        Self {
            node: node.to_string(),
            display: WorkDisplay::new(),
            at_home: BTreeSet::new(),
            told: BTreeSet::new(),
            failure: None,
        }
    }

    /// Calls `print` while the progress is hidden.
    pub(crate) fn suspend(&self, print: impl FnOnce()) {
        self.display.suspend(print);
    }

    /// Shows the progress, and returns whether a volume is moving or about to try again.
    pub(crate) async fn look(&mut self, client: &Client) -> Result<bool, Fail> {
        let (mut steps, mut shown, mut will_retry) = (Vec::new(), None, false);
        let all = client::stack::cluster_volumes(client).await?;
        self.failure = None;
        for volume in &all {
            let name = &volume.name;
            let Some(details) = &volume.details else { continue };
            let has_left = volume.home_id != self.node;
            if has_left && !self.at_home.contains(name) {
                continue;
            }
            self.at_home.insert(name.clone());
            // After a failure, an operator may have moved the volume.
            let counts = |kind| kind == WorkKind::Drain || has_left && kind == WorkKind::Move;
            let last = details.outcomes.iter().rfind(|outcome| counts(outcome.kind()));
            if let Some(step) = details
                .handover
                .as_ref()
                .and_then(|handover| step(details, handover.number))
            {
                steps.push(format!("{name}: {step}"));
                shown = shown.or(details.progress.is_some().then_some(details));
            } else if let Some(failure) =
                last.filter(|last| !last.error.is_empty() && !volume.services.is_empty())
            {
                // Without a node, no node could take the volume.
                will_retry |= !failure.node.is_empty() && !volume.is_blocked && !has_left;
                let text = format!("volume {name} did not move: {}", failure.error);
                if self.told.insert(text.clone()) {
                    self.suspend(|| render::warn(&text));
                }
                self.failure = Some(text);
            } else if has_left && !details.is_taken && !details.is_lost {
                steps.push(format!("{name}: waiting for {} to take over", volume.home));
            } else if has_left && self.told.insert(name.clone()) {
                self.suspend(|| render::progress(&format!("{name}: moved to {}", volume.home)));
                if !details.move_warning.is_empty() {
                    self.suspend(|| render::warn(&details.move_warning));
                }
            }
        }
        if !steps.is_empty() {
            self.display.show(steps.join("; "), shown);
        }
        Ok(will_retry || !steps.is_empty())
    }
}
