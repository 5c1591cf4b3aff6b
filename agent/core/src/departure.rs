//! Leaving the cluster permanently: the agent unregisters, ends every task, and exits.
//!
//! The agent unregisters before it ends its tasks, as a Mesos agent does on SIGUSR1. Frameworks
//! thus learn at once that the tasks are lost. Unregistering deletes the agent's id from the
//! checkpoint. If the agent is killed after that, it destroys the remaining containers at its next
//! start and joins as a new agent.
//!
//! A disconnected agent cannot unregister, so it keeps its id until it reaches a master or all
//! tasks have ended.

mod state;

use std::time::Duration;

use mezzo_proto::internal::v1::{Drain, Unregister, agent_to_master};
use mezzo_proto::v1;
use mezzo_types::Now;

pub(crate) use self::state::Departure;
use crate::core::Core;

impl Core {
    /// Starts leaving the cluster. `shutdown_reason` is the master's message if the master shut the
    /// agent down.
    pub(crate) fn leave(&mut self, now: Now, shutdown_reason: Option<String>) {
        if self.departure.has_begun() {
            return;
        }
        let shut_down_by_master = shutdown_reason.is_some();
        self.departure.begin_unregistering(shutdown_reason);
        if shut_down_by_master {
            self.departure.end_membership(&mut self.identity, &mut self.output);
        } else {
            self.unregister();
        }
        self.end_all_tasks(now);
    }

    /// Ends all tasks, then leaves the cluster. Until then the agent stays registered and rejects
    /// new tasks.
    pub(crate) fn end_tasks_and_leave(&mut self, now: Now) {
        if !self.departure.has_begun() {
            self.departure.begin_ending_tasks();
            self.end_all_tasks(now);
        }
    }

    /// Like [`Self::end_tasks_and_leave`], but each task gets its own grace period, up to
    /// `max_grace`.
    pub(crate) fn drain_and_leave(&mut self, now: Now, max_grace: Duration) {
        if self.departure.has_begun() {
            return;
        }
        self.departure.begin_ending_tasks();
        let nanoseconds = max_grace.as_nanos().try_into().unwrap_or(i64::MAX);
        let max_grace_period = Some(v1::DurationInfo { nanoseconds });
        let config = v1::DrainConfig { max_grace_period, ..v1::DrainConfig::default() };
        self.drain_requested(now, Drain { config: Some(config), ..Drain::default() });
        self.finish_departure_if_idle();
    }

    fn end_all_tasks(&mut self, now: Now) {
        self.shut_down_executors(now, |_| true);
        for key in self.tasks.keys_where(|_, _| true) {
            self.kill_abandoned(now, &key);
        }
        self.finish_departure_if_idle();
    }

    /// Sends `Unregister` if the agent is waiting to unregister and a master is connected. The
    /// master removes the agent and closes the link.
    pub(crate) fn unregister(&mut self) {
        let Some(link) = self.link.registered_id() else { return };
        if self.departure.end_membership(&mut self.identity, &mut self.output) {
            self.updates.pause();
            self.operations.pause_updates();
            self.output.send(link, agent_to_master::Message::Unregister(Unregister {}));
        }
    }

    /// Completes a departure once no container and no live task is left.
    pub(crate) fn finish_departure_if_idle(&mut self) {
        if !self.departure.has_begun() || self.departure.has_left() {
            return;
        }
        if !self.containers.is_empty() || self.tasks.iter().any(|(_, task)| !task.has_ended()) {
            return;
        }

        self.departure.begin_unregistering(None);
        self.unregister();
        // Delete the agent's id from the checkpoint here too, because `unregister` does nothing if
        // no master is connected. The agent then leaves without telling the master.
        self.departure.end_membership(&mut self.identity, &mut self.output);

        let keys = self.tasks.keys_where(|_, _| true);
        let deletions = keys.iter().flat_map(|key| self.remove_task(key)).collect();
        self.output.persist_if_any(deletions);
        self.departure.finish(&mut self.output);
    }
}
