//! Disconnected frameworks. Each is removed when its failover timeout expires, or earlier if its
//! principal has too many disconnected frameworks.

use std::time::Duration;

use mezzo_types::{FrameworkId, Now, Principal, is_terminal};

use super::Framework;
use crate::input::StreamId;
use crate::master::Master;
use crate::timers::Timer;

impl Master {
    /// Handles a closed stream. The framework stays disconnected until it resubscribes or its
    /// failover timeout expires.
    pub(crate) fn stream_closed(&mut self, now: Now, stream: StreamId) {
        let Some(id) = self.frameworks.of_stream(stream).cloned() else { return };
        self.disconnect(now, &id);
        let principal = self.frameworks.get(&id).and_then(|framework| framework.principal());
        let principal = principal.cloned();
        self.start_failover(now, &id, Duration::ZERO);
        self.remove_surplus_disconnected(now, &principal);
        self.manage_unattended(now, &id);
    }

    /// Detaches the framework from its stream, which stops offers and events.
    pub(super) fn disconnect(&mut self, now: Now, id: &FrameworkId) {
        let Some(stream) = self.frameworks.disconnect(id) else { return };
        let due = self.frameworks.get(id).map_or(0, |framework| framework.heartbeat_due_ns);
        self.timers.cancel(due, Timer::Heartbeat(stream));
        self.allocator.deactivate_framework(id);
        self.availability.framework_changed(id, &self.frameworks);
        self.conditions.unsubscribe(stream);
        self.remove_offers_of_framework(now, id);
        self.forget_inverse_offers_of_framework(id);
        self.view_framework(id);
    }

    /// Starts the failover timeout, after which the disconnected framework is removed. The timeout
    /// is at least `min_timeout`.
    pub(crate) fn start_failover(&mut self, now: Now, id: &FrameworkId, min_timeout: Duration) {
        let Some(framework) = self.frameworks.get_mut(id) else { return };
        let seconds = framework.info().failover_timeout.unwrap_or(0.0).max(0.0);
        let timeout =
            Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX).max(min_timeout);
        if timeout.is_zero() {
            self.remove_framework(now, &id.clone());
            return;
        }

        let due = now.plus(timeout);
        framework.failover_due_ns = Some(due);
        self.frameworks.track_disconnected(now, id);
        self.timers.set(due, Timer::Failover(id.clone()));
    }

    pub(crate) fn failover_timeout(&mut self, now: Now, id: &FrameworkId) {
        let due = self.frameworks.get(id).and_then(|f| f.failover_due_ns);
        if due.is_some_and(|due| due <= now.mono_ns) {
            self.remove_framework(now, id);
        }
    }

    /// Removes idle, disconnected frameworks of the principal until it is within the limit on
    /// disconnected frameworks.
    fn remove_surplus_disconnected(&mut self, now: Now, principal: &Option<Principal>) {
        while let Some(id) = self.disconnected_to_remove(now, principal) {
            self.remove_framework(now, &id);
        }
    }

    fn disconnected_to_remove(
        &self,
        now: Now,
        principal: &Option<Principal>,
    ) -> Option<FrameworkId> {
        let mut surplus = self.frameworks.surplus_disconnected(principal);
        let is_removable = |framework: &&Framework| {
            self.is_framework_idle(framework) && !self.is_awaited(now, framework)
        };
        surplus.find(is_removable).map(|framework| framework.id.clone())
    }

    /// Returns whether the framework has no running tasks, executors or operations. Unacknowledged
    /// terminal updates do not count.
    pub(super) fn is_framework_idle(&self, framework: &Framework) -> bool {
        framework.executors().is_empty()
            && framework.tasks().iter().all(|task| is_terminal(task.state))
            && self.operations.have_ended(framework.operations.iter())
    }

    /// Returns whether the framework still has time to resubscribe after a recent master failover.
    /// Such a framework must not be removed as idle: it may have executors that the agents have not
    /// reported to this master yet.
    fn is_awaited(&self, now: Now, framework: &Framework) -> bool {
        let timeout_ns = u64::try_from(self.config.agent_reregister_timeout.as_nanos());
        let since = framework.disconnected_ns().unwrap_or_default();
        framework.recovered && now.mono_ns < since.saturating_add(timeout_ns.unwrap_or(u64::MAX))
    }
}
