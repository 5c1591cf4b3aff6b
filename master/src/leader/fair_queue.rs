//! Fair order of the messages of several callers.
//!
//! Some calls take a thousand times as long as usual. If the master carried out calls in order of
//! arrival, one framework could hold up all other frameworks. Therefore each caller has its own
//! queue, and the caller whose messages have taken the least time is served next. This is
//! start-time fair queueing (Goyal, Vin and Cheng 1996), with a message's processing time in place
//! of a packet's length.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::hash::Hash;
use std::time::Duration;

/// Number of tracked callers above which callers without waiting messages may be forgotten, to
/// limit memory.
const IDLE_MAX: usize = 1024;

/// The waiting messages of all callers.
#[derive(Debug)]
pub(crate) struct FairQueue<C, M> {
    callers: HashMap<C, Queue<M>>,
    /// Callers with waiting messages, ordered by the processing time that they have used.
    waiting: BTreeSet<(Duration, C)>,
    /// The virtual time of fair queueing: the processing time used by the caller that was served
    /// last. New and idle callers start from this value, so that they cannot save up credit while
    /// they are idle.
    virtual_time: Duration,
    /// The size of `callers` that triggers the next cleanup, which removes all callers without
    /// waiting messages.
    cleanup_threshold: usize,
}

#[derive(Debug)]
struct Queue<M> {
    messages: VecDeque<M>,
    used: Duration,
}

impl<C, M> Default for FairQueue<C, M> {
    fn default() -> Self {
        Self {
            callers: HashMap::new(),
            waiting: BTreeSet::new(),
            virtual_time: Duration::ZERO,
            cleanup_threshold: IDLE_MAX,
        }
    }
}

impl<C: Clone + Eq + Hash + Ord, M> FairQueue<C, M> {
    pub(crate) fn push(&mut self, caller: C, message: M) {
        let virtual_time = self.virtual_time;
        let queue = self.callers.entry(caller.clone());
        let queue =
            queue.or_insert_with(|| Queue { messages: VecDeque::new(), used: virtual_time });
        if queue.messages.is_empty() {
            queue.used = queue.used.max(virtual_time);
            self.waiting.insert((queue.used, caller));
        }
        queue.messages.push_back(message);
    }

    /// Takes the next message of a caller that is not paused. Messages of one caller keep their
    /// order.
    pub(crate) fn pop(&mut self, is_paused: impl Fn(&C) -> bool) -> Option<(C, M)> {
        let next = self.waiting.iter().find(|(_, caller)| !is_paused(caller))?.clone();
        let (used, caller) = self.waiting.take(&next)?;

        // A caller saves up no credit while it is paused.
        let used = used.max(self.virtual_time);
        self.virtual_time = used;
        let queue = self.callers.get_mut(&caller)?;
        queue.used = used;

        let message = queue.messages.pop_front()?;
        if !queue.messages.is_empty() {
            self.waiting.insert((used, caller.clone()));
        }
        Some((caller, message))
    }

    /// Adds the time that a message took to process to the total of its caller.
    pub(crate) fn charge(&mut self, caller: C, elapsed: Duration) {
        let Some(queue) = self.callers.get_mut(&caller) else { return };
        let before = queue.used;
        queue.used += elapsed;
        if !queue.messages.is_empty() {
            self.waiting.remove(&(before, caller.clone()));
            self.waiting.insert((queue.used, caller));
        }
        if self.callers.len() > self.cleanup_threshold {
            self.callers.retain(|_, queue| !queue.messages.is_empty());
            self.cleanup_threshold = IDLE_MAX.max(2 * self.callers.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes `count` messages and returns their callers. Messages of "greedy" cost a second, the
    /// rest a millisecond.
    fn take(fair_queue: &mut FairQueue<&'static str, u32>, count: usize) -> Vec<&'static str> {
        let mut next = || {
            let (caller, _) = fair_queue.pop(|_| false)?;
            fair_queue
                .charge(caller, Duration::from_millis(if caller == "greedy" { 1000 } else { 1 }));
            Some(caller)
        };
        (0..count).map_while(|_| next()).collect()
    }

    #[test]
    fn caller_waits_for_at_most_one_slow_message() {
        let mut fair_queue = FairQueue::default();
        for number in 0..100 {
            fair_queue.push("greedy", number);
        }
        assert_eq!(take(&mut fair_queue, 2), ["greedy"; 2]);

        for _ in 0..10 {
            for number in 0..3 {
                fair_queue.push("modest", number);
            }
            assert_eq!(take(&mut fair_queue, 3), ["modest"; 3]);
        }
        assert_eq!(take(&mut fair_queue, 200), ["greedy"; 98]);
    }

    #[test]
    fn a_greedy_caller_gains_nothing_by_sending_one_message_at_a_time() {
        let mut fair_queue = FairQueue::default();
        fair_queue.push("greedy", 0);
        take(&mut fair_queue, 1);
        fair_queue.push("greedy", 1);
        fair_queue.push("modest", 0);
        assert_eq!(take(&mut fair_queue, 2), ["modest", "greedy"]);
    }

    #[test]
    fn idle_caller_accumulates_no_credit() {
        let mut fair_queue = FairQueue::default();
        for number in 0..10 {
            fair_queue.push("greedy", number);
            take(&mut fair_queue, 1);
        }

        for number in 0..3000 {
            fair_queue.push("new", number);
        }
        for number in 0..2 {
            fair_queue.push("greedy", number);
        }

        // The queue serves the caller that has used the least processing time. "greedy" has used
        // 10 s. "new" does not start at zero but at 9 s, the total that "greedy" had when its last
        // message was taken. So "greedy" gets another turn after "new" has used 1 s, which is 1000
        // messages.
        assert_eq!(
            take(&mut fair_queue, 1100).iter().filter(|caller| **caller == "greedy").count(),
            1
        );
    }

    #[test]
    fn messages_of_one_caller_keep_their_order_and_idle_callers_are_forgotten() {
        let mut fair_queue = FairQueue::default();
        for caller in 0..10_000 {
            fair_queue.push(caller, 0);
            fair_queue.push(caller, 1);
            let taken = [fair_queue.pop(|_| false), fair_queue.pop(|_| false)];
            assert_eq!(taken, [Some((caller, 0)), Some((caller, 1))]);
            fair_queue.charge(caller, Duration::from_millis(1));
            assert_eq!(fair_queue.pop(|_| false), None);
        }
        assert!(fair_queue.callers.len() <= IDLE_MAX + 1, "{}", fair_queue.callers.len());
    }
}
