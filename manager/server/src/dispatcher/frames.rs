//! Splits a message with assignments into frames of limited size.

use prost::Message;
use proto::dispatch::{AssignmentsMessage, IngressChange};

/// Maximum size of a frame in bytes. Only a frame with a single large object may be larger. A receiver accepts 4 MiB,
/// but the transport holds a frame for each node until the node has read it. This size also fits into one frame of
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
    if let Some(change) = whole.ingress {
        frames.add_ingress(change);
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
    /// Spreads the entries of a change over frames. Each of these frames repeats the other fields.
    fn add_ingress(&mut self, change: IngressChange) {
        let head = IngressChange {
            serves: change.serves,
            floating: change.floating,
            is_removed: change.is_removed,
            ..IngressChange::default()
        };
        self.ingress_room(&head, &head);
        for secret in change.secrets {
            self.ingress_room(&secret, &head).secrets.push(secret);
        }
        for certificate in change.certificates {
            self.ingress_room(&certificate, &head)
                .certificates
                .push(certificate);
        }
        for name in change.removed_secrets {
            self.ingress_room(&name, &head).removed_secrets.push(name);
        }
        for host in change.removed_certificates {
            self.ingress_room(&host, &head).removed_certificates.push(host);
        }
    }

    fn ingress_room(&mut self, item: &impl Message, head: &IngressChange) -> &mut IngressChange {
        if self.room(item).ingress.is_none() {
            self.bytes += head.encoded_len() + 8;
        }
        self.open.ingress.get_or_insert_with(|| head.clone())
    }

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
    fn many_certificates_are_spread_over_frames_that_each_can_be_read() {
        use model::assignment::{Challenge, IngressAssignment, ServedCertificate};
        let served = Arc::new(ServedCertificate {
            chain: "c".repeat(3_000),
            key: "key".into(),
            challenge: Some(Challenge::default()),
        });
        let ingress = IngressAssignment {
            trusted_proxies: vec!["10.0.0.0/8".parse().unwrap()],
            certificates: (0..40).map(|n| (format!("h{n}.test"), served.clone())).collect(),
            ..IngressAssignment::default()
        };
        let mut diff = AssignmentDiff::default();
        diff.update.ingress = Some(Arc::new(ingress.clone()));
        diff.remove_ingress.certificates.push("old.test".into());
        let (mut certificates, mut removed) = (std::collections::BTreeMap::new(), Vec::new());
        for frame in split((&diff).into(), false, 7, 0) {
            assert!(frame.encoded_len() <= FRAME_BYTES);
            let read = AssignmentDiff::try_from(frame).unwrap();
            let part = read.update.ingress.unwrap();
            assert_eq!(part.trusted_proxies, ingress.trusted_proxies);
            certificates.extend(part.certificates.clone());
            removed.extend(read.remove_ingress.certificates);
        }
        assert_eq!(certificates, ingress.certificates);
        assert_eq!(removed, ["old.test"]);
    }

    #[test]
    fn a_node_finds_the_spec_of_a_task_in_an_earlier_frame() {
        let mut first = model::object::Task::default();
        Arc::make_mut(&mut first.spec).container.env = vec![format!("A={}", "x".repeat(40_000))];
        let task = |id| {
            Arc::new(model::object::Task {
                id: TaskId(id),
                ..first.clone()
            })
        };
        let (tasks, mut specs) = (
            Vec::from_iter((1..=500).map(task)),
            proto::shared_specs::SharedSpecs::default(),
        );
        let whole = AssignmentsMessage {
            tasks: tasks.iter().map(|task| specs.write_task(task, || None)).collect(),
            ..AssignmentsMessage::default()
        };
        assert!(whole.encoded_len() < 200_000);
        let (mut node, mut read) = (proto::parts::HeldParts::default(), Vec::new());
        for frame in split(whole, true, 7, 0) {
            read.extend(node.read(frame).unwrap().update.tasks.into_values());
        }
        assert!(read == tasks);
    }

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
