//! Generates unique ids for frameworks and agents.
//!
//! A framework or agent can present an id that this master has not issued, if the registry was
//! restored from an older backup. The master then advances its counter past the number in that id.

use std::time::Duration;

use mezzo_proto::storage::v1::command::Command as CommandKind;
use mezzo_proto::storage::v1::{Counters, PutCounters};
use mezzo_types::{AgentId, FrameworkId, Now, Position};

use crate::master::Master;

/// Limits how far an unknown agent or framework id may advance the id counter, so that a forged id
/// cannot exhaust it.
///
/// The master accepts the id if its number is below `counter + SKIPPED_MAX`. It also accepts a
/// number below the Unix time in milliseconds ([`unix_millis`]), because the counter restarts from
/// that time after a restore.
const SKIPPED_MAX: u64 = 1 << 20;

/// Threshold above which an id counter is considered corrupt. Such a counter could overflow, so it
/// is reset to a value derived from the clock.
const CORRUPT_COUNTER_THRESHOLD: u64 = 1 << 62;

/// Age up to which a restore makes a new leader guard unknown ids. An operator starts the master
/// well within that time.
const RESTORE_AGE_MAX: Duration = Duration::from_secs(86_400);

/// The cluster's id, and the counters from which new ids are numbered.
#[derive(Debug, Default)]
pub(crate) struct Ids {
    counters: Counters,
    /// Monotonic time until which agents may report frameworks that a restore has lost.
    reports_due_ns: u64,
}

impl Ids {
    /// Continues from the registry's counters. A new cluster takes the id of its first leader.
    /// Agents return within `return_time`.
    pub(crate) fn recover(
        now: Now,
        counters: &Counters,
        master_id: &str,
        return_time: Duration,
    ) -> Self {
        let mut counters = counters.clone();
        if counters.cluster_id.is_empty() {
            counters.cluster_id = master_id.to_owned();
        }

        // The revision is the time of the restore.
        let restored_at = Duration::from_micros(counters.restored_revision);
        let age = Duration::from_millis(unix_millis(now)).saturating_sub(restored_at);
        let is_restored = counters.restored_revision > 0 && age < RESTORE_AGE_MAX;
        Self { counters, reports_due_ns: if is_restored { now.plus(return_time) } else { 0 } }
    }

    /// Returns whether an unknown framework may have tasks on an agent that has not returned since
    /// a restore.
    pub(crate) fn awaits_lost_frameworks(&self, now: Now) -> bool {
        now.mono_ns < self.reports_due_ns
    }

    pub(crate) fn cluster_id(&self) -> &str {
        &self.counters.cluster_id
    }

    /// Returns whether the number in the framework's id is too high to have been issued by this
    /// cluster.
    pub(crate) fn is_forged_framework(&self, now: Now, id: &FrameworkId) -> bool {
        let number = self.number_in(id.as_str(), "-");
        number.is_some_and(|number| number >= id_number_limit(now, self.counters.next_framework))
    }

    /// Returns whether the agent id must be forged: it does not have this cluster's format, or its
    /// number is too high to have been issued.
    pub(crate) fn is_forged_agent(&self, now: Now, id: &AgentId) -> bool {
        // Accept only the canonical spelling of the number. Otherwise `S7` and `S007` would be two
        // agents with the same number.
        let number = self.number_in(id.as_str(), "-S");
        let number = number.filter(|number| id.as_str().ends_with(&format!("-S{number}")));
        number.is_none_or(|number| number >= id_number_limit(now, self.counters.next_agent))
    }

    /// Returns the number in an id of this cluster. `separator` comes between the cluster's id and
    /// the number.
    fn number_in(&self, id: &str, separator: &str) -> Option<u64> {
        id.strip_prefix(&self.counters.cluster_id)?.strip_prefix(separator)?.parse().ok()
    }

    #[cfg(test)]
    pub(crate) fn counters(&mut self) -> &mut Counters {
        &mut self.counters
    }
}

impl Master {
    pub(crate) fn next_framework_id(&mut self, now: Now) -> (FrameworkId, Position) {
        let counters = &mut self.ids.counters;
        let number = take_number(now, &mut counters.next_framework);
        let id = FrameworkId::from(format!("{}-{number:04}", counters.cluster_id));
        (id, self.persist_counters())
    }

    pub(crate) fn next_agent_id(&mut self, now: Now) -> (AgentId, Position) {
        let counters = &mut self.ids.counters;
        let number = take_number(now, &mut counters.next_agent);
        let id = AgentId::from(format!("{}-S{number}", counters.cluster_id));
        (id, self.persist_counters())
    }

    /// Returns the node id for a joining master. `highest` is the highest node id in use.
    pub(crate) fn next_master_id(&mut self, highest: u64) -> u64 {
        let node_id = self.ids.counters.next_master.max(highest) + 1;
        self.ids.counters.next_master = node_id;
        self.persist_counters();
        node_id
    }

    /// Advances the counter past the number in the framework's id, so that the id is not issued
    /// again. Ignores a number that is too high to be genuine, so that a forged id cannot exhaust
    /// the counter.
    pub(crate) fn skip_framework_id(&mut self, now: Now, id: &FrameworkId) {
        if self.ids.is_forged_framework(now, id) {
            return;
        }
        let number = self.ids.number_in(id.as_str(), "-");
        if let Some(taken) = number.filter(|number| *number >= self.ids.counters.next_framework) {
            self.ids.counters.next_framework = taken.saturating_add(1);
            self.persist_counters();
        }
    }

    /// Advances the counter past the number in the agent's id, so that the id is not issued again.
    pub(crate) fn skip_agent_id(&mut self, id: &AgentId) {
        let number = self.ids.number_in(id.as_str(), "-S");
        if let Some(taken) = number.filter(|number| *number >= self.ids.counters.next_agent) {
            self.ids.counters.next_agent = taken.saturating_add(1);
            self.persist_counters();
        }
    }

    fn persist_counters(&mut self) -> Position {
        let counters = Some(self.ids.counters.clone());
        self.output.persist(CommandKind::PutCounters(PutCounters { counters }))
    }
}

/// Returns the limit for the number at the end of an agent or framework id: an id at or above the
/// limit counts as forged. `next` is the next number that the master would issue. The limit is
/// higher than `next`, because after a restore from an older backup, genuine ids can be above
/// `next`.
fn id_number_limit(now: Now, next: u64) -> u64 {
    next.saturating_add(SKIPPED_MAX).max(unix_millis(now))
}

/// Returns the Unix time in milliseconds. After the registry is restored from a backup, the id
/// counters continue from this number, so that ids issued after the backup are not issued again.
fn unix_millis(now: Now) -> u64 {
    u64::try_from(now.unix_ns).unwrap_or_default() / 1_000_000
}

fn take_number(now: Now, next: &mut u64) -> u64 {
    if *next > CORRUPT_COUNTER_THRESHOLD {
        *next = unix_millis(now).saturating_add(SKIPPED_MAX);
    }
    let number = *next;
    *next += 1;
    number
}
