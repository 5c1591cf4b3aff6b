//! Fair order of the messages of several callers.
//!
//! Some calls take a thousand times as long as usual. If the master carried out calls in the order in which they arrive, one
//! framework could hold up all other frameworks. Therefore each caller has its own queue, and the caller whose messages have
//! taken the least time is next. This is start-time fair queueing (Goyal, Vin and Cheng 1996), with the measured time of each
//! message as its length.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::hash::Hash;
use std::time::Duration;

/// Callers without waiting messages that are remembered before any is forgotten.
const IDLE_MAX: usize = 1024;

/// The waiting messages of all callers.
#[derive(Debug)]
pub(crate) struct Turns<C, M> {
    callers: HashMap<C, Queue<M>>,
    /// Callers with waiting messages, by the time that they have used.
    waiting: BTreeSet<(Duration, C)>,
    /// Time used by the caller that had the last turn. New callers start with it, so that nobody saves time up.
    reached: Duration,
    /// Size of `callers` at which idle ones are forgotten.
    crowded: usize,
}

#[derive(Debug)]
struct Queue<M> {
    messages: VecDeque<M>,
    used: Duration,
}

impl<C, M> Default for Turns<C, M> {
    fn default() -> Self {
        Self {
            callers: HashMap::new(),
            waiting: BTreeSet::new(),
            reached: Duration::ZERO,
            crowded: IDLE_MAX,
        }
    }
}

impl<C: Clone + Eq + Hash + Ord, M> Turns<C, M> {
    pub(crate) fn push(&mut self, caller: C, message: M) {
        let reached = self.reached;
        let queue = self.callers.entry(caller.clone());
        let queue = queue.or_insert_with(|| Queue { messages: VecDeque::new(), used: reached });
        if queue.messages.is_empty() {
            queue.used = queue.used.max(reached);
            self.waiting.insert((queue.used, caller));
        }
        queue.messages.push_back(message);
    }

    /// Takes the next message. Messages of one caller keep their order.
    pub(crate) fn pop(&mut self) -> Option<(C, M)> {
        let (used, caller) = self.waiting.pop_first()?;
        self.reached = used;
        let queue = self.callers.get_mut(&caller)?;
        let message = queue.messages.pop_front()?;
        if !queue.messages.is_empty() {
            self.waiting.insert((used, caller.clone()));
        }
        Some((caller, message))
    }

    /// Notes how long a message of the caller took.
    pub(crate) fn charge(&mut self, caller: C, took: Duration) {
        let Some(queue) = self.callers.get_mut(&caller) else { return };
        let before = queue.used;
        queue.used += took;
        if !queue.messages.is_empty() {
            self.waiting.remove(&(before, caller.clone()));
            self.waiting.insert((queue.used, caller));
        }
        if self.callers.len() > self.crowded {
            self.callers.retain(|_, queue| !queue.messages.is_empty());
            self.crowded = IDLE_MAX.max(2 * self.callers.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes `count` messages and returns their callers. Messages of "greedy" take a second, others a millisecond.
    fn take(turns: &mut Turns<&'static str, u32>, count: usize) -> Vec<&'static str> {
        let mut next = || {
            let (caller, _) = turns.pop()?;
            turns.charge(caller, Duration::from_millis(if caller == "greedy" { 1000 } else { 1 }));
            Some(caller)
        };
        (0..count).map_while(|_| next()).collect()
    }

    #[test]
    fn a_caller_waits_for_one_message_of_a_greedy_one_at_most() {
        let mut turns = Turns::default();
        (0..100).for_each(|number| turns.push("greedy", number));
        assert_eq!(take(&mut turns, 2), ["greedy"; 2]);
        for _ in 0..10 {
            (0..3).for_each(|number| turns.push("modest", number));
            assert_eq!(take(&mut turns, 3), ["modest"; 3]);
        }
        assert_eq!(take(&mut turns, 200), ["greedy"; 98]);
    }

    #[test]
    fn a_greedy_caller_gains_nothing_by_sending_one_message_at_a_time() {
        let mut turns = Turns::default();
        turns.push("greedy", 0);
        take(&mut turns, 1);
        turns.push("greedy", 1);
        turns.push("modest", 0);
        assert_eq!(take(&mut turns, 2), ["modest", "greedy"]);
    }

    #[test]
    fn nobody_saves_time_up() {
        let mut turns = Turns::default();
        for number in 0..10 {
            turns.push("greedy", number);
            take(&mut turns, 1);
        }
        (0..3000).for_each(|number| turns.push("new", number));
        (0..2).for_each(|number| turns.push("greedy", number));
        // It starts where the others are, not at zero: after a second of its own the greedy one has a turn.
        assert_eq!(take(&mut turns, 1100).iter().filter(|caller| **caller == "greedy").count(), 1);
    }

    #[test]
    fn messages_of_one_caller_keep_their_order_and_idle_callers_are_forgotten() {
        let mut turns = Turns::default();
        for caller in 0..10_000 {
            turns.push(caller, 0);
            turns.push(caller, 1);
            let taken = [turns.pop(), turns.pop()];
            assert_eq!(taken, [Some((caller, 0)), Some((caller, 1))]);
            turns.charge(caller, Duration::from_millis(1));
            assert_eq!(turns.pop(), None);
        }
        assert!(turns.callers.len() <= IDLE_MAX + 1, "{}", turns.callers.len());
    }
}
