//! [`DrainState`]: the active drain. Every change also updates the checkpoint and the API's view.

use std::time::Duration;

use mezzo_proto::storage::v1::DrainRecord;
use mezzo_proto::v1;
use mezzo_types::Now;

use crate::effect::{Change, ViewChange};
use crate::output::Output;
use crate::time::duration;

/// Extra time for an executor to end its tasks and send their terminal updates. It starts when the
/// drain's maximum grace period ends.
const REPORTING_TIME: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct DrainState {
    active: Option<ActiveDrain>,
}

#[derive(Clone, Copy, Debug)]
struct ActiveDrain {
    config: v1::DrainConfig,
    /// Time at which the drain was first requested. After an agent restart, the time at which the
    /// drain was restored from the checkpoint.
    since_unix_ns: i64,
    /// Monotonic time at which the agent destroys the remaining executors.
    due_ns: Option<u64>,
}

impl DrainState {
    pub(crate) fn is_active(&self) -> bool {
        self.active.is_some()
    }

    /// Returns whether the agent will be marked gone after the drain.
    pub(super) fn marks_gone(&self) -> bool {
        self.active.is_some_and(|drain| drain.config.mark_gone())
    }

    /// Returns the drain's maximum grace period.
    pub(crate) fn max_grace(&self) -> Option<Duration> {
        self.active?.config.max_grace_period.as_ref().map(duration)
    }

    /// Shortens a grace period to the drain's maximum.
    pub(super) fn limit_grace(&self, grace: Duration) -> Duration {
        self.max_grace().map_or(grace, |max| max.min(grace))
    }

    pub(crate) fn next_deadline(&self) -> Option<u64> {
        self.active?.due_ns
    }

    /// Clears the deadline if it is due by `until_ns`. Returns whether the deadline was due.
    pub(crate) fn pop_timer(&mut self, until_ns: u64) -> bool {
        let Some(drain) = &mut self.active else { return false };
        drain.due_ns.take_if(|due_ns| *due_ns <= until_ns).is_some()
    }

    /// Starts a drain, or replaces the configuration of the current drain.
    pub(super) fn start(&mut self, now: Now, config: v1::DrainConfig, output: &mut Output) {
        output.persist_synced(vec![Change::PutDrain(Some(DrainRecord { config: Some(config) }))]);
        self.resume(now, config, output);
    }

    /// Activates a drain in memory and in the API's view. The caller must make sure that the drain
    /// is checkpointed.
    pub(super) fn resume(&mut self, now: Now, config: v1::DrainConfig, output: &mut Output) {
        let since_unix_ns = self.active.map_or(now.unix_ns, |drain| drain.since_unix_ns);
        let requested_ns = config
            .max_grace_period
            .map(|max| now.plus(duration(&max).saturating_add(REPORTING_TIME)));
        // Like a repeated kill, a repeated drain can only make the deadline earlier.
        let due_ns = requested_ns.into_iter().chain(self.next_deadline()).min();
        self.active = Some(ActiveDrain { config, since_unix_ns, due_ns });
        output.view(ViewChange::Drain(Some((config, since_unix_ns))));
    }

    /// Cancels the drain, so that the agent accepts tasks again. Tasks that are already being
    /// killed are still killed.
    pub(crate) fn stop(&mut self, output: &mut Output) {
        if self.active.take().is_some() {
            output.persist_synced(vec![Change::PutDrain(None)]);
            output.view(ViewChange::Drain(None));
        }
    }
}
