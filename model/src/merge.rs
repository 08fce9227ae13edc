//! Merges several streams into one stream, sorted by time. A stream without new items delays the others only for a
//! short time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Maximum time in milliseconds that the merge waits for a stream without items.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MergeTimeouts {
    /// Maximum wait for the first item of a stream, which may come from a distant host.
    pub first_ms: u64,
    /// Maximum wait for each further item of its past. These items exist already, so only a slow source delays them.
    pub past_ms: u64,
    /// Maximum wait for each item after [`Merge::end_past`]. Such an item may never come.
    pub later_ms: u64,
}

/// The result of [`Merge::next`].
#[derive(Debug, PartialEq, Eq)]
pub enum Next<T> {
    /// The oldest item of all streams.
    Item(T),
    /// The merge still waits for items. Call [`Merge::next`] again after the next push, and at `until_ms` at the
    /// latest.
    Wait {
        /// Time on the same clock as `now_ms`. `None` if only a push can change the result.
        until_ms: Option<u64>,
    },
    /// All streams have ended.
    End,
}

struct MergeStream<T> {
    queue: VecDeque<(u64, T)>,
    ended: bool,
    /// Maximum wait for each item after the first.
    patience_ms: u64,
    /// Time until which the merge waits for an item of this stream. `None` while the stream has items, and after it has
    /// ended or the time is over.
    awaited: Option<u64>,
}

/// Merges streams of items by time. It reads no clock: the caller passes all times, in milliseconds from any starting
/// point.
///
/// The caller decides how many items it pushes in advance, and so how much memory the merge needs.
pub struct Merge<T> {
    timeouts: MergeTimeouts,
    streams: BTreeMap<u64, MergeStream<T>>,
    /// Time of the next item of each stream, and the number of the stream.
    heads: BTreeSet<(u64, u64)>,
    /// Time at which the merge stops waiting for a stream, and the number of the stream.
    awaited: BTreeSet<(u64, u64)>,
}

impl<T> Merge<T> {
    /// Creates a merge without streams.
    pub fn new(timeouts: MergeTimeouts) -> Self {
        Self {
            timeouts,
            streams: BTreeMap::new(),
            heads: BTreeSet::new(),
            awaited: BTreeSet::new(),
        }
    }

    /// Adds a stream. `stream` is its number, which no other stream may have.
    pub fn add(&mut self, stream: u64, now_ms: u64) {
        let until = now_ms.saturating_add(self.timeouts.first_ms);
        self.awaited.insert((until, stream));
        let new = MergeStream {
            queue: VecDeque::new(),
            ended: false,
            patience_ms: self.timeouts.past_ms,
            awaited: Some(until),
        };
        self.streams.insert(stream, new);
    }

    /// Records that a stream has delivered all items that existed. The merge no longer waits for its next one.
    pub fn end_past(&mut self, stream: u64) {
        let Some(known) = self.streams.get_mut(&stream) else {
            return;
        };
        known.patience_ms = self.timeouts.later_ms;
        if let Some(until) = known.awaited.take() {
            self.awaited.remove(&(until, stream));
        }
    }

    /// Whether items wait in the merge.
    pub fn has_items(&self) -> bool {
        !self.heads.is_empty()
    }

    /// Records that the source of a stream works on its next item, so the wait for this item begins again.
    pub fn expect_item(&mut self, stream: u64, now_ms: u64) {
        let Some(known) = self.streams.get_mut(&stream).filter(|s| s.queue.is_empty()) else {
            return;
        };
        let until = now_ms
            .saturating_add(known.patience_ms)
            .max(known.awaited.unwrap_or(0));
        if let Some(earlier) = known.awaited.replace(until) {
            self.awaited.remove(&(earlier, stream));
        }
        self.awaited.insert((until, stream));
    }

    /// Adds the next item of a stream, with its time. Items of unknown and ended streams are ignored.
    pub fn push(&mut self, stream: u64, time: u64, item: T) {
        let Some(known) = self.streams.get_mut(&stream).filter(|s| !s.ended) else {
            return;
        };
        if let Some(until) = known.awaited.take() {
            self.awaited.remove(&(until, stream));
        }
        if known.queue.is_empty() {
            self.heads.insert((time, stream));
        }
        known.queue.push_back((time, item));
    }

    /// Marks a stream as ended. Its remaining items are still returned.
    pub fn end(&mut self, stream: u64) {
        let Some(known) = self.streams.get_mut(&stream) else {
            return;
        };
        known.ended = true;
        if let Some(until) = known.awaited.take() {
            self.awaited.remove(&(until, stream));
        }
        if known.queue.is_empty() {
            self.streams.remove(&stream);
        }
    }

    /// Returns the oldest item of all streams, or how long the merge must still wait for items.
    pub fn next(&mut self, now_ms: u64) -> Next<T> {
        while let Some((until, stream)) = self
            .awaited
            .first()
            .copied()
            .filter(|(until, _)| *until <= now_ms)
        {
            self.awaited.remove(&(until, stream));
            if let Some(known) = self.streams.get_mut(&stream) {
                known.awaited = None;
            }
        }
        if let Some((until, _)) = self.awaited.first() {
            return Next::Wait {
                until_ms: Some(*until),
            };
        }
        let Some((_, stream)) = self.heads.pop_first() else {
            return if self.streams.is_empty() {
                Next::End
            } else {
                Next::Wait { until_ms: None }
            };
        };
        let known = self.streams.get_mut(&stream).expect("a head belongs to a stream");
        let (_, item) = known.queue.pop_front().expect("a head is the first of its queue");
        if let Some((time, _)) = known.queue.front() {
            self.heads.insert((*time, stream));
        } else if known.ended {
            self.streams.remove(&stream);
        } else {
            let until = now_ms.saturating_add(known.patience_ms);
            known.awaited = Some(until);
            self.awaited.insert((until, stream));
        }
        Next::Item(item)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUTS: MergeTimeouts = MergeTimeouts {
        first_ms: 1000,
        past_ms: 100,
        later_ms: 10,
    };

    fn all(merge: &mut Merge<&'static str>, now: u64) -> (Vec<&'static str>, Option<Next<&'static str>>) {
        let mut items = Vec::new();
        loop {
            match merge.next(now) {
                Next::Item(item) => items.push(item),
                other @ (Next::Wait { .. } | Next::End) => return (items, Some(other)),
            }
        }
    }

    #[test]
    fn items_come_in_order_of_time() {
        let mut merge = Merge::new(TIMEOUTS);
        for (stream, items) in [(1, [(10, "a"), (40, "d")]), (2, [(20, "b"), (30, "c")])] {
            merge.add(stream, 0);
            items
                .iter()
                .for_each(|(time, item)| merge.push(stream, *time, *item));
            merge.end(stream);
        }
        assert_eq!(all(&mut merge, 0), (vec!["a", "b", "c", "d"], Some(Next::End)));
    }

    #[test]
    fn the_merge_waits_for_silent_streams() {
        let mut merge = Merge::new(TIMEOUTS);
        merge.add(1, 0);
        merge.add(2, 0);
        merge.push(1, 20, "late");
        assert_eq!(merge.next(5), Next::Wait { until_ms: Some(1000) });
        merge.push(2, 10, "early");
        assert_eq!(merge.next(6), Next::Item("early"));
        // The second stream may have more items that are earlier than those of the first.
        assert_eq!(merge.next(6), Next::Wait { until_ms: Some(106) });
        merge.end(2);
        assert_eq!(merge.next(7), Next::Item("late"));
    }

    #[test]
    fn a_silent_stream_delays_the_others_once_and_not_for_long() {
        let mut merge = Merge::new(TIMEOUTS);
        merge.add(1, 0);
        merge.add(2, 0);
        for (time, item) in [(1, "a"), (2, "b"), (3, "c")] {
            merge.push(1, time, item);
        }
        assert_eq!(merge.next(999), Next::Wait { until_ms: Some(1000) });
        assert_eq!(all(&mut merge, 1000).0, ["a", "b", "c"]);
        // The first stream has no more items, so the merge waits for it, with the short limit.
        assert_eq!(merge.next(1000), Next::Wait { until_ms: Some(1100) });
        assert_eq!(merge.next(1100), Next::Wait { until_ms: None });
        merge.push(2, 4, "at last");
        assert_eq!(merge.next(5000), Next::Item("at last"));
    }

    #[test]
    fn a_stream_counts_again_after_its_next_item() {
        let mut merge = Merge::new(TIMEOUTS);
        merge.add(1, 0);
        merge.add(2, 0);
        assert_eq!(merge.next(2000), Next::Wait { until_ms: None });
        merge.push(1, 1, "a");
        assert_eq!(merge.next(2001), Next::Item("a"));
        merge.push(2, 9, "b");
        assert_eq!(merge.next(2002), Next::Wait { until_ms: Some(2101) });
    }

    #[test]
    fn a_stream_at_the_end_of_its_past_delays_nobody_and_later_only_briefly() {
        let mut merge = Merge::new(TIMEOUTS);
        merge.add(1, 0);
        merge.add(2, 0);
        merge.push(2, 10, "a");
        merge.end_past(1);
        assert!(merge.has_items());
        assert_eq!(merge.next(0), Next::Item("a"));
        assert_eq!(merge.next(0), Next::Wait { until_ms: Some(100) });
        merge.end_past(2);
        merge.push(2, 20, "b");
        assert_eq!(
            all(&mut merge, 0),
            (vec!["b"], Some(Next::Wait { until_ms: Some(10) }))
        );
        assert!(!merge.has_items());
    }

    #[test]
    fn items_of_an_ended_stream_are_ignored() {
        let mut merge = Merge::new(TIMEOUTS);
        merge.add(1, 0);
        merge.push(1, 1, "a");
        merge.end(1);
        merge.push(1, 2, "b");
        assert_eq!(all(&mut merge, 0), (vec!["a"], Some(Next::End)));
        merge.end(7);
        assert_eq!(merge.next(0), Next::End);
    }

    #[test]
    fn a_stream_that_is_still_searched_keeps_its_place() {
        let mut merge = Merge::new(MergeTimeouts {
            first_ms: 5000,
            past_ms: 5000,
            ..TIMEOUTS
        });
        merge.add(1, 0);
        merge.add(2, 0);
        merge.push(2, 20, "b");
        assert!(all(&mut merge, 4000).0.is_empty());
        merge.expect_item(1, 4000);
        assert!(all(&mut merge, 8000).0.is_empty());
        merge.push(1, 10, "a");
        assert_eq!(all(&mut merge, 8000).0, ["a"]);
        assert_eq!(all(&mut merge, 13_000).0, ["b"]);
    }
}
