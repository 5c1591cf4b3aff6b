//! All changes that the other parts of the master can make to an [`Agent`].

use std::collections::BTreeMap;

use mezzo_proto::storage::v1::AgentRecord;
use mezzo_types::{Conversion, FrameworkId, Position, Resources};

use super::Agent;
use crate::offers::OfferIds;
use crate::operations::OperationsOfAgent;
use crate::tasks::{Executor, ExecutorKey, LaunchPosition};

impl Agent {
    /// Restores the boot id, the contact, the registration time and the operator-set state from the
    /// registry.
    pub(crate) fn restore(&mut self, record: &AgentRecord) {
        self.owes_completed_tasks = true;
        self.boot_id = record.boot_id.clone();
        self.peer = record.peer_ip.parse().ok();
        self.port_blocked = record.port_blocked;
        self.registered_unix_ns = record.since_unix_ns;
        self.deactivated = record.deactivated;
        self.drain = record.drain_info.map(|info| (info, record.drain_started_unix_ns));
    }

    /// Holds back later messages to the agent, and offers of its resources, until `position` is
    /// committed.
    pub(crate) fn depend_on(&mut self, position: Position) {
        self.admitted_position = self.admitted_position.max(position);
    }

    /// Returns the sequence number for the next launch or operation that the leader of `term` sends
    /// to the agent.
    pub(crate) fn next_launch(&mut self, term: u64) -> LaunchPosition {
        let previous = if self.last_launch.term == term { self.last_launch.sequence } else { 0 };
        self.last_launch = LaunchPosition { term, sequence: previous.saturating_add(1) };
        self.last_launch
    }

    /// Applies an operation, such as RESERVE, to the agent's total resources before the agent has
    /// confirmed it.
    pub(crate) fn begin_operation(&mut self, steps: &[Conversion]) {
        if let Ok(total) = self.total.convert(steps) {
            self.total = total;
        }
    }

    /// Applies an operation that the agent reported as successful to `confirmed_total`, the agent's
    /// total resources without pending operations.
    pub(crate) fn confirm_operation(&mut self, steps: &[Conversion]) {
        match self.confirmed_total.convert(steps) {
            Ok(confirmed) => self.confirmed_total = confirmed,
            // The agent confirmed an operation that cannot be applied to the resources that the
            // master has recorded for it, so that record is wrong. The agent's next registration
            // corrects the record.
            Err(_) => self.has_failed_operation = true,
        }
    }

    /// Records that an operation, such as RESERVE, failed on the agent. The agent's total resources
    /// still include the operation's result, so the caller must fix them with `correct_total`.
    pub(crate) fn fail_operation(&mut self) {
        self.has_failed_operation = true;
    }

    /// Replaces the agent's total resources with `total`, which must include the results of pending
    /// operations. Returns whether the total changed.
    pub(crate) fn correct_total(&mut self, total: &Resources) -> bool {
        let is_changed = self.total != *total;
        if is_changed {
            self.total = total.clone();
        }
        is_changed
    }

    pub(crate) fn insert_executor(&mut self, key: ExecutorKey, executor: Executor) {
        self.executors.insert(key, executor);
    }

    pub(crate) fn remove_executor(&mut self, key: &ExecutorKey) -> Option<Executor> {
        self.executors.remove(key)
    }

    /// Keeps the resources of a removed framework allocated while its tasks shut down.
    /// [`take_ending`](Self::take_ending) releases them.
    pub(crate) fn add_ending(&mut self, framework: &FrameworkId, resources: &Resources) {
        *self.ending_resources.entry(framework.clone()).or_default() += resources;
    }

    /// Stops counting the resources that the tasks and executors of a removed framework held on
    /// this agent while they shut down. Returns those resources.
    pub(crate) fn take_ending(&mut self, framework: &FrameworkId) -> Option<Resources> {
        self.ending_resources.remove(framework)
    }

    /// Replaces the resources that removed frameworks still hold. Returns the previous resources.
    pub(crate) fn replace_ending(
        &mut self,
        ending: BTreeMap<FrameworkId, Resources>,
    ) -> BTreeMap<FrameworkId, Resources> {
        std::mem::replace(&mut self.ending_resources, ending)
    }

    /// Returns the agent's outstanding offers for modification. Only `Offers` can add or remove
    /// entries.
    pub(crate) fn offers_mut(&mut self) -> &mut OfferIds {
        &mut self.offers
    }

    /// Returns the agent's operations for modification. Only `Operations` can add or remove
    /// entries.
    pub(crate) fn operations_mut(&mut self) -> &mut OperationsOfAgent {
        &mut self.operations
    }
}
