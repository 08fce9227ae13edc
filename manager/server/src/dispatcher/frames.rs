//! Splits a message with assignments into frames of limited size.

use prost::Message;
use proto::dispatch::AssignmentsMessage;

/// Maximum size of a frame in bytes. Only a frame with a single large object may be larger. A receiver accepts 4 MiB,
/// but the transport keeps a buffer of up to twice the largest frame for each node. This size also fits into one frame of
/// HTTP/2 and one record of TLS.
const FRAME_BYTES: usize = 16_000;

/// Splits changed assignments into one or more frames. In all frames except the last, `more` is set. The last frame
/// contains the message number that the node must acknowledge.
pub(super) fn split(
    whole: AssignmentsMessage,
    full: bool,
    index: u64,
    acknowledge: u64,
) -> Vec<AssignmentsMessage> {
    let mut frames = FrameBuilder {
        done: Vec::new(),
        open: empty(full, index),
        bytes: 0,
    };
    // The objects that tasks need come before the tasks.
    for network in whole.networks {
        frames.room(&network).networks.push(network);
    }
    for secret in whole.secrets {
        frames.room(&secret).secrets.push(secret);
    }
    for config in whole.configs {
        frames.room(&config).configs.push(config);
    }
    for peer in whole.peers {
        frames.room(&peer).peers.push(peer);
    }
    for service in whole.services {
        frames.room(&service).services.push(service);
    }
    for part in whole.parts {
        frames.room(&part).parts.push(part);
    }
    for list in whole.lists {
        frames.room(&list).lists.push(list);
    }
    for task in whole.tasks {
        frames.room(&task).tasks.push(task);
    }
    for key in whole.removed {
        frames.room(&key).removed.push(key);
    }
    for node in whole.removed_peers {
        frames.room(&node).removed_peers.push(node);
    }
    for task in whole.held {
        frames.room(&task).held.push(task);
    }
    for task in whole.released {
        frames.room(&task).released.push(task);
    }
    let mut last = frames.open;
    last.more = false;
    last.acknowledge = acknowledge;
    frames.done.push(last);
    frames.done
}

fn empty(full: bool, index: u64) -> AssignmentsMessage {
    AssignmentsMessage {
        index,
        full,
        more: true,
        ..AssignmentsMessage::default()
    }
}

struct FrameBuilder {
    done: Vec<AssignmentsMessage>,
    open: AssignmentsMessage,
    bytes: usize,
}

impl FrameBuilder {
    /// Returns a frame with enough space for `item`. Starts a new frame if the present frame is full.
    fn room(&mut self, item: &impl Message) -> &mut AssignmentsMessage {
        let bytes = item.encoded_len() + 8;
        if self.bytes > 0 && self.bytes + bytes > FRAME_BYTES {
            let next = empty(self.open.full, self.open.index);
            self.done.push(std::mem::replace(&mut self.open, next));
            self.bytes = 0;
        }
        self.bytes += bytes;
        &mut self.open
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::assignment::AssignmentDiff;
    use model::object::{Config, Meta};
    use model::{ConfigId, TaskId};
    use std::sync::Arc;

    #[test]
    fn an_empty_difference_is_one_frame_and_a_large_one_is_several() {
        let frames = split(AssignmentsMessage::default(), true, 7, 5);
        assert_eq!(
            frames,
            [AssignmentsMessage {
                index: 7,
                full: true,
                acknowledge: 5,
                ..AssignmentsMessage::default()
            }]
        );

        let mut diff = AssignmentDiff::default();
        for id in 1..=9 {
            let spec = model::spec::ConfigSpec {
                data: vec![1; 6_000],
                ..Default::default()
            };
            let config = Config {
                owner: None,
                is_earlier: false,
                id: ConfigId(id),
                meta: Meta::default(),
                spec: Arc::new(spec),
            };
            diff.update.configs.insert(ConfigId(id), Arc::new(config));
        }
        diff.remove_tasks.push(TaskId(5));
        let frames = split((&diff).into(), false, 7, 8);
        let asked: Vec<u64> = frames.iter().map(|f| f.acknowledge).filter(|n| *n != 0).collect();
        assert_eq!(asked, [8], "only the last frame asks for an acknowledgement");
        assert_eq!(frames.iter().map(|f| f.configs.len()).sum::<usize>(), 9);
        assert_eq!(frames.iter().map(|f| f.removed.len()).sum::<usize>(), 1);
        let (last, before) = frames.split_last().unwrap();
        assert!(!last.more && before.iter().all(|f| f.more));
        assert!(
            frames
                .iter()
                .all(|f| f.encoded_len() <= FRAME_BYTES && f.index == 7 && !f.full)
        );
    }
}
