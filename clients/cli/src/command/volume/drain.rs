//! Shows how the volumes of a drained node move.

use std::collections::BTreeSet;

use client::drain::VolumeDeparture;
use model::NodeId;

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
        let (mut steps, mut shown, mut needs_node) = (Vec::new(), None, false);
        let all = client::stack::cluster_volumes(client).await?;
        self.failure = None;
        for volume in &all {
            let name = &volume.name;
            let Some(details) = &volume.details else { continue };
            if volume.home_id != self.node && !self.at_home.contains(name) {
                continue;
            }
            self.at_home.insert(name.clone());
            let departure = VolumeDeparture::of(volume, &self.node);
            needs_node |= departure.needs_node();
            match departure {
                VolumeDeparture::Moves(step) => {
                    steps.push(format!("{name}: {step}"));
                    shown = shown.or(details.progress.is_some().then_some(details));
                }
                VolumeDeparture::Failed { text, .. } => {
                    if self.told.insert(text.clone()) {
                        self.suspend(|| render::warn(&text));
                    }
                    self.failure = Some(text);
                }
                VolumeDeparture::Moved if self.told.insert(name.clone()) => {
                    self.suspend(|| render::progress(&format!("{name}: moved to {}", volume.home)));
                    if !details.move_warning.is_empty() {
                        self.suspend(|| render::warn(&details.move_warning));
                    }
                }
                VolumeDeparture::Moved | VolumeDeparture::Stays => {}
            }
        }
        if !steps.is_empty() {
            self.display.show(steps.join("; "), shown);
        }
        Ok(needs_node)
    }
}
