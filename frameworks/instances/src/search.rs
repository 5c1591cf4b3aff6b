//! The schedule of the search for tasks that the records lack.
//!
//! The master announces the tasks of a returning agent only if it had reported their loss, so the
//! scheduler has to ask.

use std::time::Duration;

use mezzo_types::Now;

/// The usual interval, as in Marathon.
const INTERVAL: Duration = Duration::from_secs(600);
/// The interval while the records are in doubt, because agents return at different times.
const FREQUENT_INTERVAL: Duration = Duration::from_secs(15);
/// Duration of the frequent searches. It exceeds [`RECOVERY_TIME`].
const FREQUENT_TIME: Duration = Duration::from_secs(15 * 60);
/// The interval in the first seconds after a restore, when most agents return.
const EARLY_INTERVAL: Duration = Duration::from_secs(2);
/// Time from the first sign of an unknown task until the search. Several signs share a search.
const SIGN_DELAY: Duration = Duration::from_secs(1);

/// Time after a restore in which agents are expected to return; the masters'
/// `--agent-reregister-timeout`.
const RECOVERY_TIME: Duration = Duration::from_secs(600);
/// Time in which the agents that are newer than the backup reconnect. The masters do not know that
/// they are missing.
const RECONNECT_TIME: Duration = Duration::from_secs(30);

/// The return of the agents after the masters were restored from a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recovery {
    /// Even healthy agents may not have reconnected yet.
    JustBegun,
    /// The masters still wait for their missing agents.
    Ongoing,
    /// The masters have stopped waiting, or were never restored.
    Over,
}

/// Decides when the engine asks the master for all tasks.
#[derive(Default)]
pub struct Search {
    /// Time of the next search; `None` without a subscription.
    due_ns: Option<u64>,
    /// True from the start of a search until its call is sent.
    needs_call: bool,
    started_at_unix_ns: i64,
    frequent_until_ns: u64,
    restored_at_unix_ns: Option<i64>,
}

impl Search {
    /// Notes the time of the masters' last restore, in nanoseconds since the Unix epoch.
    pub fn set_restored_at(&mut self, unix_ns: i64) {
        self.restored_at_unix_ns = Some(unix_ns);
    }

    /// Returns the stage of the last restore.
    pub fn recovery(&self, now: Now) -> Recovery {
        if self.was_restored_within(now, RECONNECT_TIME) {
            Recovery::JustBegun
        } else if self.was_restored_within(now, RECOVERY_TIME) {
            Recovery::Ongoing
        } else {
            Recovery::Over
        }
    }

    /// Brings the next search forward, because of a sign that an unknown task runs.
    pub fn start_soon(&mut self, now: Now) {
        self.start_within(now, SIGN_DELAY);
    }

    /// Begins a period of frequent searches, or postpones its end.
    pub fn intensify(&mut self, now: Now) {
        self.frequent_until_ns = now.plus(FREQUENT_TIME);
        self.start_within(now, FREQUENT_INTERVAL);
    }

    /// Starts the search and returns true if it is due. A scheduler needs this only to do work of
    /// its own with each search.
    pub fn start_if_due(&mut self, now: Now) -> bool {
        if !self.due_ns.is_some_and(|due_ns| now.reached(due_ns)) {
            return false;
        }

        self.needs_call = true;
        self.started_at_unix_ns = now.unix_ns;
        self.due_ns = Some(now.plus(self.interval(now)));
        true
    }

    /// Repeats a search that an agent has missed. A new master does not list the tasks of a silent
    /// agent.
    pub(crate) fn silence_ended(&mut self, now: Now, silent_since_unix_ns: i64) {
        if silent_since_unix_ns <= self.started_at_unix_ns {
            self.start_soon(now);
        }
    }

    pub(crate) fn resume(&mut self, now: Now) {
        self.due_ns = Some(now.mono_ns);
    }

    pub(crate) fn pause(&mut self) {
        self.due_ns = None;
    }

    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        self.due_ns
    }

    /// Returns whether the engine must now ask for all tasks.
    pub(crate) fn poll(&mut self, now: Now) -> bool {
        self.start_if_due(now);
        std::mem::take(&mut self.needs_call)
    }

    fn start_within(&mut self, now: Now, delay: Duration) {
        self.due_ns = self.due_ns.map(|due_ns| due_ns.min(now.plus(delay)));
    }

    fn interval(&self, now: Now) -> Duration {
        if self.recovery(now) == Recovery::JustBegun {
            EARLY_INTERVAL
        } else if self.was_restored_within(now, FREQUENT_TIME)
            || !now.reached(self.frequent_until_ns)
        {
            FREQUENT_INTERVAL
        } else {
            INTERVAL
        }
    }

    fn was_restored_within(&self, now: Now, time: Duration) -> bool {
        let Some(restored_at_unix_ns) = self.restored_at_unix_ns else { return false };
        let age_ns = u64::try_from(now.unix_ns.saturating_sub(restored_at_unix_ns));
        age_ns.is_ok_and(|age_ns| Duration::from_nanos(age_ns) < time)
    }
}
