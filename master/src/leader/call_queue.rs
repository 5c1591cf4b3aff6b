//! The order in which the leader loop takes the calls of frameworks and operators.
//!
//! A launch causes more work, whereas an acknowledgement ends work. If acknowledgements waited
//! behind the launches of an overloaded master, agents would repeat their updates, which adds to
//! the load. So each caller has two lanes in the [`FairQueue`]. All calls arrive in the first lane.
//! A launch that reaches its head moves to the slower second lane, and so do the calls that must
//! stay behind that launch. Only acknowledgements ever overtake a call of the same caller.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;

use mezzo_master_core::Input;
use mezzo_proto::v1::scheduler::call::Type;

use crate::leader::fair_queue::FairQueue;
use crate::leader::handle::Message;

/// After a launch, other messages go first for up to this many times the launch's duration. A task
/// causes four to six updates and acknowledgements, each cheaper than the launch. The limit keeps
/// these messages from starving launches.
pub(crate) const LAUNCH_WEIGHT: u32 = 4;

/// The role of a message in the order of its caller's messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Launch,
    /// Another call about offers, whose effect depends on no acknowledgement.
    Offers,
    Acknowledgement,
    /// A message that nothing overtakes. For example, a KILL would find its task unknown after the
    /// acknowledgement of the task's end.
    Barrier,
}

impl Kind {
    pub(crate) fn of(message: &Message) -> Self {
        let Message::Request { input: Input::Call { call, .. }, .. } = message else {
            return Self::Barrier;
        };
        match call.r#type() {
            Type::Accept | Type::Commit => Self::Launch,
            Type::Decline | Type::Revive | Type::Suppress | Type::Demand => Self::Offers,
            Type::Acknowledge => Self::Acknowledgement,
            _ => Self::Barrier,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum Lane {
    Arrived,
    Deferred,
}

/// The content of one caller's [`Lane::Deferred`].
#[derive(Debug, Default)]
struct Deferred {
    messages: usize,
    barriers: usize,
}

/// The origin of a message that has left the queue.
#[derive(Debug)]
pub(crate) struct Turn<C> {
    pub(crate) caller: C,
    pub(crate) kind: Kind,
    lane: Lane,
}

/// The waiting messages of all callers.
#[derive(Debug)]
pub(crate) struct CallQueue<C, M> {
    lanes: FairQueue<(Lane, C), (Kind, M)>,
    /// Has an entry only while the caller's [`Lane::Deferred`] has messages.
    deferred: HashMap<C, Deferred>,
}

impl<C, M> Default for CallQueue<C, M> {
    fn default() -> Self {
        Self { lanes: FairQueue::default(), deferred: HashMap::new() }
    }
}

impl<C: Clone + Eq + Hash + Ord, M> CallQueue<C, M> {
    pub(crate) fn push(&mut self, caller: C, kind: Kind, message: M) {
        self.lanes.push((Lane::Arrived, caller), (kind, message));
    }

    /// Takes the next message of a caller that is not paused.
    pub(crate) fn pop(&mut self, is_paused: impl Fn(&C) -> bool) -> Option<(Turn<C>, M)> {
        loop {
            let ((lane, caller), (kind, message)) =
                self.lanes.pop(|(_, caller)| is_paused(caller))?;

            if lane == Lane::Deferred {
                self.forget_deferred(&caller, kind);
            } else if self.must_defer(&caller, kind) {
                self.defer(caller, kind, message);
                continue;
            }
            return Some((Turn { caller, kind, lane }, message));
        }
    }

    /// Records the time that the message of `turn` took to process.
    pub(crate) fn charge(&mut self, turn: Turn<C>, elapsed: Duration) {
        let weight = if turn.kind == Kind::Launch { LAUNCH_WEIGHT } else { 1 };
        self.lanes.charge((turn.lane, turn.caller), elapsed * weight);
    }

    fn must_defer(&self, caller: &C, kind: Kind) -> bool {
        let deferred = self.deferred.get(caller);
        match kind {
            Kind::Launch => true,
            Kind::Offers | Kind::Barrier => deferred.is_some(),
            Kind::Acknowledgement => deferred.is_some_and(|deferred| deferred.barriers > 0),
        }
    }

    fn defer(&mut self, caller: C, kind: Kind, message: M) {
        let deferred = self.deferred.entry(caller.clone()).or_default();
        deferred.messages += 1;
        deferred.barriers += usize::from(kind == Kind::Barrier);
        self.lanes.push((Lane::Deferred, caller), (kind, message));
    }

    fn forget_deferred(&mut self, caller: &C, kind: Kind) {
        let Some(deferred) = self.deferred.get_mut(caller) else { return };
        deferred.messages -= 1;
        deferred.barriers -= usize::from(kind == Kind::Barrier);
        if deferred.messages == 0 {
            self.deferred.remove(caller);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Kind::{Acknowledgement, Barrier, Launch, Offers};
    use super::*;

    /// Queues equally expensive calls of one caller. Returns their indices in the order of service.
    fn served(kinds: &[Kind]) -> Vec<usize> {
        let mut queue = CallQueue::default();
        for (index, kind) in kinds.iter().enumerate() {
            queue.push("caller", *kind, index);
        }

        let mut order = Vec::new();
        while let Some((turn, index)) = queue.pop(|_| false) {
            queue.charge(turn, Duration::from_millis(1));
            order.push(index);
        }
        assert!(queue.deferred.is_empty());
        order
    }

    #[test]
    fn acknowledgements_overtake_launches_without_starving_them() {
        let kinds = [[Launch; 100], [Acknowledgement; 100]].concat();
        let launches = served(&kinds)[..100].iter().filter(|index| **index < 100).count();
        assert_eq!(launches, 20);
    }

    #[test]
    fn only_acknowledgements_overtake_and_never_a_barrier() {
        const KINDS: [Kind; 4] = [Launch, Offers, Acknowledgement, Barrier];

        // Try every sequence of six calls.
        for number in 0..4usize.pow(6) {
            let kinds = Vec::from_iter((0..6).map(|digit| KINDS[number / 4usize.pow(digit) % 4]));
            let order = served(&kinds);
            assert_eq!(order.len(), kinds.len());

            for (position, &call) in order.iter().enumerate() {
                for &overtaken in order[position..].iter().filter(|later| **later < call) {
                    let is_allowed = kinds[call] == Acknowledgement && kinds[overtaken] != Barrier;
                    assert!(is_allowed, "{kinds:?} was served as {order:?}");
                }
            }
        }
    }
}
