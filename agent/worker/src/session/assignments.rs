//! Reads the stream of assignments. Changes that wait at the same time become one, so a busy host does not fall behind.

use agent_core::assignments::AssignmentFrames;
use model::assignment::AssignmentSet;
use proto::dispatch::AssignmentsMessage;
use proto::parts::HeldParts;
use tonic::Status;

use super::SessionEnd;

/// What one stream has brought so far.
#[derive(Default)]
pub(super) struct ReceivedAssignments {
    set: AssignmentSet,
    frames: AssignmentFrames,
    /// Present while `set` has changes that nobody has taken. It is the number to acknowledge for them, or zero.
    news: Option<u64>,
}

impl ReceivedAssignments {
    /// Adds frames. Returns the end of the session if one of them is an error; the changes before it still count.
    pub(super) fn add(
        &mut self,
        parts: &mut HeldParts,
        messages: Vec<Result<AssignmentsMessage, Status>>,
    ) -> Option<SessionEnd> {
        for message in messages {
            let message = match message {
                Ok(message) => message,
                Err(status) => return Some(status.into()),
            };
            let (full, more, number) = (message.full, message.more, message.acknowledge);
            let frame = match parts.read(message) {
                Ok(frame) => frame,
                Err(error) => {
                    return Some(format!("cannot read the assignments of the manager: {error}").into());
                }
            };
            if let Some(next) = self.frames.take(&self.set, frame, full, more) {
                self.set = next;
                // An acknowledgement includes all lower numbers.
                self.news = self.news.max(Some(number));
            }
        }
        None
    }

    /// The newest complete assignments and the number to acknowledge, unless an earlier call has returned them.
    pub(super) fn take_news(&mut self) -> Option<(&AssignmentSet, u64)> {
        let number = self.news.take()?;
        Some((&self.set, number))
    }
}

#[cfg(test)]
mod tests {
    use model::TaskId;

    use super::*;

    #[test]
    fn waiting_changes_become_one_and_keep_their_acknowledgement() {
        let frame = |task, acknowledge, more| AssignmentsMessage {
            held: vec![TaskId(task).to_string()],
            acknowledge,
            more,
            ..AssignmentsMessage::default()
        };
        let (mut received, mut parts) = (ReceivedAssignments::default(), HeldParts::default());
        let first = vec![
            Ok(frame(1, 7, false)),
            Ok(frame(2, 0, false)),
            Ok(frame(3, 0, true)),
        ];
        let last = vec![Ok(frame(5, 9, false)), Err(Status::aborted("ended"))];
        for (messages, wanted, ends) in [
            (first, Some((2, 7)), false),
            (vec![Ok(frame(4, 0, true))], None, false),
            (last, Some((5, 9)), true),
        ] {
            assert_eq!(received.add(&mut parts, messages).is_some(), ends);
            let news = received.take_news();
            assert_eq!(news.map(|(set, number)| (set.held.len(), number)), wanted);
        }
    }
}
