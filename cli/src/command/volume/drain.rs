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
    /// The volumes that were on the node at the last look.
    at_home: BTreeSet<String>,
    /// The failures that were shown.
    told: BTreeSet<String>,
}

impl DrainedVolumes {
    pub(crate) fn new(node: NodeId) -> Self {
        Self {
            node: node.to_string(),
            display: WorkDisplay::new(),
            at_home: BTreeSet::new(),
            told: BTreeSet::new(),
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
        for volume in &all {
            let name = &volume.name;
            let Some(details) = &volume.details else { continue };
            if volume.home_id != self.node {
                if self.at_home.remove(name) {
                    self.suspend(|| render::progress(&format!("{name}: moved to {}", volume.home)));
                }
                continue;
            }
            self.at_home.insert(name.clone());
            let last = details
                .outcomes
                .iter()
                .rfind(|outcome| outcome.kind() == WorkKind::Drain);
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
                will_retry |= !failure.node.is_empty() && !volume.is_blocked;
                let text = format!("volume {name} did not move: {}", failure.error);
                if self.told.insert(text.clone()) {
                    self.suspend(|| render::warn(&text));
                }
            }
        }
        if !steps.is_empty() {
            self.display.show(steps.join("; "), shown);
        }
        Ok(will_retry || !steps.is_empty())
    }
}
