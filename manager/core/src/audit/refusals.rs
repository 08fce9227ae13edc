//! Limits the number of refusals that get a record, and counts the others.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use model::audit::{Actor, AuditRecord};
use model::{AccessId, Timestamp};

/// Maximum number of records in a window for one token, or for one address without a token. One loop must not hide other users.
pub const OF_ONE_MAX: u32 = 30;
/// Maximum number of records in a window for all callers without a token, and again for all with one.
pub const OF_ALL_MAX: u32 = 150;

/// The refusals of one manager in the present window.
#[derive(Debug, Default)]
pub struct RefusalLimit {
    began: Timestamp,
    recorded: BTreeMap<(Option<AccessId>, Option<IpAddr>), u32>,
    /// The number of records of callers without a token, and with one.
    sums: [u32; 2],
    dropped: u64,
}

impl RefusalLimit {
    /// The time for which the limits hold.
    pub const WINDOW: Duration = Duration::from_secs(60);

    /// Counts a refusal, and says whether it gets a record. Call [`Self::end_window`] first.
    pub fn admits(&mut self, actor: &Actor) -> bool {
        let source = (actor.token, actor.address.filter(|_| actor.token.is_none()));
        let sum = &mut self.sums[usize::from(actor.token.is_some())];
        if *sum >= OF_ALL_MAX
            || self
                .recorded
                .get(&source)
                .is_some_and(|count| *count >= OF_ONE_MAX)
        {
            self.dropped += 1;
            return false;
        }
        *sum += 1;
        *self.recorded.entry(source).or_default() += 1;
        true
    }

    /// Whether the present window has refusals without a record.
    pub fn has_dropped(&self) -> bool {
        self.dropped > 0
    }

    /// Begins a new window if the present one is over. Returns the record that counts the refusals which got none.
    pub fn end_window(&mut self, now: Timestamp) -> Option<AuditRecord> {
        if now >= self.began && now.since(self.began) < Self::WINDOW {
            return None;
        }
        let dropped = std::mem::take(self).dropped;
        self.began = now;
        (dropped > 0).then(|| AuditRecord {
            at: now,
            actor: Actor {
                name: "rswarm".into(),
                ..Actor::default()
            },
            action: "audit".into(),
            objects: Vec::new(),
            refusal: format!("{dropped} more refusals within a minute have no record"),
        })
    }
}
