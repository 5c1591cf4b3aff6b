//! Holds outgoing messages until the log position they depend on is committed. Keeps their order
//! per destination.

use std::collections::{BTreeMap, HashMap, VecDeque};

use mezzo_master_core::{LinkId, RequestId, StreamId};
use mezzo_proto::internal::v1::{MasterToAgent, master_to_agent};
use mezzo_types::Position;

/// Recipient of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Destination {
    Stream(StreamId),
    Link(LinkId),
    /// A second queue to an agent, for acknowledgements of terminal status updates. Such an
    /// acknowledgement is sent only after the task's removal from the registry is committed. The
    /// master delays removals to batch them, so in the normal queue the acknowledgement would hold
    /// up the messages behind it.
    ///
    /// The outbox releases the messages of both queues in the order of their log positions. So the
    /// acknowledgement is still sent after earlier kills of the task, and before a later launch
    /// with the same task id.
    Removals(LinkId),
    Request(RequestId),
}

impl Destination {
    /// Chooses the queue for a message to an agent. `after` is the log position that must be
    /// committed before the message is sent.
    pub(crate) fn for_agent_message(
        link: LinkId,
        message: &MasterToAgent,
        after: Position,
    ) -> Destination {
        let acknowledges =
            matches!(message.message, Some(master_to_agent::Message::Acknowledge(_)));
        if acknowledges && after > Position(0) {
            Destination::Removals(link)
        } else {
            Destination::Link(link)
        }
    }
}

/// Holds messages until they may be sent. The cost per message is O(log n) in the waiting
/// destinations.
#[derive(Debug)]
pub(crate) struct Outbox<M> {
    committed: Position,
    waiting: HashMap<Destination, VecDeque<(Position, M)>>,
    /// Destinations that have waiting messages, keyed by the log position that their first message
    /// waits for.
    heads: BTreeMap<Position, Vec<Destination>>,
}

impl<M> Default for Outbox<M> {
    fn default() -> Self {
        Self { committed: Position(0), waiting: HashMap::new(), heads: BTreeMap::new() }
    }
}

impl<M> Outbox<M> {
    /// Queues a message, or returns it if it may be sent immediately.
    pub(crate) fn push(&mut self, to: Destination, after: Position, message: M) -> Option<M> {
        match self.waiting.get_mut(&to) {
            Some(queue) => {
                queue.push_back((after, message));
                None
            }
            None if after <= self.committed => Some(message),
            None => {
                self.waiting.insert(to, VecDeque::from([(after, message)]));
                self.heads.entry(after).or_default().push(to);
                None
            }
        }
    }

    /// Records a commit up to `position`. Returns the released messages, in the same order as if
    /// each position had been committed separately.
    pub(crate) fn committed(&mut self, position: Position) -> Vec<(Destination, M)> {
        self.committed = self.committed.max(position);
        let mut released = Vec::new();
        while let Some(entry) = self.heads.first_entry() {
            if *entry.key() > self.committed {
                break;
            }
            let (reached, destinations) = entry.remove_entry();
            for to in destinations {
                self.release(to, reached, &mut released);
            }
        }
        released
    }

    fn release(
        &mut self,
        to: Destination,
        reached: Position,
        released: &mut Vec<(Destination, M)>,
    ) {
        let Some(mut queue) = self.waiting.remove(&to) else { return };
        while let Some((after, message)) = queue.pop_front() {
            if after > reached {
                self.heads.entry(after).or_default().push(to);
                queue.push_front((after, message));
                self.waiting.insert(to, queue);
                return;
            }
            released.push((to, message));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: Destination = Destination::Stream(StreamId(1));
    const B: Destination = Destination::Link(LinkId(1));

    #[test]
    fn holds_messages_in_order_until_their_position_is_committed() {
        let mut outbox = Outbox::default();
        assert_eq!(outbox.push(A, Position(0), "free"), Some("free"));
        assert_eq!(outbox.push(A, Position(2), "second"), None);
        assert_eq!(outbox.push(A, Position(0), "behind"), None);
        assert_eq!(outbox.push(A, Position(3), "third"), None);
        assert_eq!(outbox.push(B, Position(1), "other"), None);
        assert_eq!(outbox.committed(Position(1)), [(B, "other")]);
        assert_eq!(outbox.committed(Position(2)), [(A, "second"), (A, "behind")]);
        assert_eq!(outbox.push(A, Position(0), "last"), None);
        assert_eq!(outbox.committed(Position(9)), [(A, "third"), (A, "last")]);
        assert_eq!(outbox.push(A, Position(9), "free again"), Some("free again"));
    }

    #[test]
    fn removal_does_not_block_messages_and_precedes_later_launch() {
        let removals = Destination::Removals(LinkId(1));
        let mut outbox = Outbox::default();
        assert_eq!(outbox.push(removals, Position(1), "acknowledged"), None);
        assert_eq!(outbox.push(B, Position(0), "ping"), Some("ping"));
        assert_eq!(outbox.push(B, Position(2), "launch"), None);
        let released = outbox.committed(Position(2));
        assert_eq!(released, [(removals, "acknowledged"), (B, "launch")]);
    }

    #[test]
    fn removal_keeps_its_place_when_one_commit_covers_many_positions() {
        let removals = Destination::Removals(LinkId(1));
        let messages = [
            (removals, 1, "acknowledge a"),
            (B, 2, "launch b"),
            (B, 0, "kill t"),
            (removals, 3, "acknowledge t"),
            (B, 4, "launch t"),
        ];

        // Run once with the first message in the `Removals` queue, and once with the first message
        // in the normal queue.
        for messages in [&messages[..], &messages[1..]] {
            let mut outbox = Outbox::default();
            let mut expected = Vec::new();
            for &(to, after, message) in messages {
                assert_eq!(outbox.push(to, Position(after), message), None);
                expected.push((to, message));
            }
            assert_eq!(outbox.committed(Position(4)), expected);
        }
    }

    #[test]
    fn committed_position_never_decreases() {
        let mut outbox = Outbox::default();
        assert_eq!(outbox.committed(Position(5)), Vec::<(Destination, &str)>::new());
        assert_eq!(outbox.committed(Position(1)), []);
        assert_eq!(outbox.push(A, Position(4), "x"), Some("x"));
    }
}
