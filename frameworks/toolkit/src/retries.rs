//! Requests that are repeated until they are answered.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mezzo_types::Now;

use crate::BackoffPolicy;

/// Unanswered requests, each with its own backoff. KILL and RECONCILE need this: a call can be
/// lost, and a new master says nothing about a task until the task's agent has registered again.
#[derive(Clone, Debug)]
pub struct Retries<K> {
    policy: BackoffPolicy,
    /// For each request, the time of the next attempt and the delay before that attempt.
    pending: BTreeMap<K, (u64, Option<Duration>)>,
    by_deadline: BTreeSet<(u64, K)>,
}

impl<K: Ord + Clone> Retries<K> {
    pub fn new(policy: BackoffPolicy) -> Self {
        Retries { policy, pending: BTreeMap::new(), by_deadline: BTreeSet::new() }
    }

    /// Adds a request that is due at once. A request that is already pending keeps its schedule.
    pub fn insert(&mut self, now: Now, key: K) {
        if !self.contains(&key) {
            self.schedule(now, key, None);
        }
    }

    /// Removes an answered request. Returns false if the request was not pending.
    pub fn remove(&mut self, key: &K) -> bool {
        let Some((key, (deadline, _))) = self.pending.remove_entry(key) else { return false };
        self.by_deadline.remove(&(deadline, key))
    }

    pub fn contains(&self, key: &K) -> bool {
        self.pending.contains_key(key)
    }

    pub fn len(&self) -> usize {
        self.pending.len()
    }

    pub fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Returns up to `max` requests to send now, and schedules their next attempts.
    pub fn take_due(&mut self, now: Now, max: usize) -> Vec<K> {
        let due = self.by_deadline.iter().take_while(|(deadline, _)| now.reached(*deadline));
        let keys: Vec<K> = due.take(max).map(|(_, key)| key.clone()).collect();
        for key in &keys {
            let (_, previous) = self.pending[key];
            self.remove(key);
            self.schedule(now, key.clone(), Some(self.policy.delay_after(previous)));
        }
        keys
    }

    /// Makes all requests due at once. Call this after each subscription, because earlier calls may
    /// be lost.
    pub fn restart(&mut self, now: Now) {
        for (_, key) in std::mem::take(&mut self.by_deadline) {
            self.schedule(now, key, None);
        }
    }

    /// Returns the time of the next attempt, in monotonic nanoseconds.
    pub fn poll_timeout(&self) -> Option<u64> {
        self.by_deadline.first().map(|(deadline, _)| *deadline)
    }

    fn schedule(&mut self, now: Now, key: K, delay: Option<Duration>) {
        let deadline = now.plus(delay.unwrap_or_default());
        self.pending.insert(key.clone(), (deadline, delay));
        self.by_deadline.insert((deadline, key));
    }
}
