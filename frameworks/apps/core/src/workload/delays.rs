//! Launch delays. Each slot has its own delay, so a failing index holds up no other index.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mezzo_apps_model::{App, Timestamp};
use mezzo_toolkit::{Backoff, BackoffPolicy};
use mezzo_types::Now;

use super::failures::is_failed_start;
use super::slots::SlotKey;
use crate::Instance;

#[derive(Clone, Copy)]
pub(super) enum DelayChange<'a> {
    /// The task of this instance has failed.
    Start(&'a Instance),
    /// Time has passed.
    Expire,
    Reset(SlotKey),
    ResetAll,
}

#[derive(Clone, Default)]
pub(super) struct Delays {
    /// The release that has failed last in each slot, and its delay.
    backoffs: BTreeMap<SlotKey, (Timestamp, Backoff)>,
    /// The same for the release that has failed before, because two releases can fail in turn.
    displaced: BTreeMap<SlotKey, (Timestamp, Backoff)>,
    /// The running delays, by their ends in monotonic nanoseconds.
    running: BTreeSet<(Option<u64>, SlotKey)>,
}

impl Delays {
    pub fn contains(&self, key: SlotKey) -> bool {
        let entry = self.backoffs.get(&key);
        entry.is_some_and(|(_, backoff)| self.running.contains(&(backoff.deadline(), key)))
    }

    /// Returns the time until the first delay ends.
    pub fn shortest(&self, now: Now) -> Option<Duration> {
        let (_, key) = self.running.first()?;
        self.backoffs.get(key).map(|(_, backoff)| backoff.remaining(now))
    }

    /// Returns the slots whose delays are running.
    pub fn slots(&self) -> Vec<SlotKey> {
        self.running.iter().map(|(_, key)| *key).collect()
    }

    /// Returns the slots whose delays may have begun or ended.
    pub fn apply(&mut self, change: DelayChange, now: Now) -> Vec<SlotKey> {
        match change {
            DelayChange::Start(instance) => {
                self.start(instance, now);
                vec![instance.slot()]
            }
            DelayChange::Expire => std::iter::from_fn(|| self.pop_ended(now)).collect(),
            DelayChange::Reset(key) => Vec::from_iter(self.remove(key).map(|_| key)),
            DelayChange::ResetAll => std::mem::take(self).slots(),
        }
    }

    /// Starts the delay after the failure of an instance's task. Only repeated failed starts of one
    /// release make it longer.
    fn start(&mut self, instance: &Instance, now: Now) {
        let Instance { app, task, .. } = instance;
        let key = instance.slot();
        let mut backoff = Backoff::default();
        for (release, known) in
            [self.displaced.remove(&key), self.remove(key)].into_iter().flatten()
        {
            if release != app.config_version() {
                self.displaced.insert(key, (release, known));
            } else if is_failed_start(task, now.into()) {
                backoff = known;
            }
        }

        backoff.fail(now, &backoff_policy(app));
        self.backoffs.insert(key, (app.config_version(), backoff));
        self.running.insert((backoff.deadline(), key));
    }

    /// Ends the first delay if its time has come, and returns its slot.
    fn pop_ended(&mut self, now: Now) -> Option<SlotKey> {
        self.shortest(now).filter(Duration::is_zero)?;
        self.running.pop_first().map(|(_, key)| key)
    }

    /// Forgets the failures of a slot.
    pub fn remove(&mut self, key: SlotKey) -> Option<(Timestamp, Backoff)> {
        let (release, backoff) = self.backoffs.remove(&key)?;
        self.running.remove(&(backoff.deadline(), key));
        Some((release, backoff))
    }
}

pub(super) fn backoff_policy(app: &App) -> BackoffPolicy {
    BackoffPolicy {
        initial: Duration::from_secs(app.backoff_seconds.into()),
        factor: app.backoff_factor,
        max: Duration::from_secs(app.max_launch_delay_seconds.into()),
    }
}
