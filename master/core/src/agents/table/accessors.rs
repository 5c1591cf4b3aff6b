//! Read access to an [`Agent`] for the other parts of the master.

use std::collections::BTreeMap;

use mezzo_proto::v1;
use mezzo_types::{AgentId, Position, Resources};

use super::Agent;
use crate::offers::OfferIds;
use crate::operations::OperationsOfAgent;
use crate::tasks::{Executor, ExecutorKey};

impl Agent {
    pub(crate) fn id(&self) -> &AgentId {
        &self.id
    }

    /// Returns the agent's description; only its identity if the agent is unreachable.
    pub(crate) fn info(&self) -> &v1::AgentInfo {
        &self.info
    }

    /// Returns the address that the agent reports. Empty until the agent has registered.
    pub(crate) fn ip(&self) -> &str {
        &self.ip
    }

    /// Returns the id of the machine's current boot.
    #[cfg(test)]
    pub(crate) fn boot_id(&self) -> &str {
        &self.boot_id
    }

    /// Returns the resources if all operations in flight succeed.
    pub(crate) fn total(&self) -> &Resources {
        &self.total
    }

    /// Returns the resources after the operations that have succeeded.
    pub(crate) fn confirmed(&self) -> &Resources {
        &self.confirmed
    }

    /// Returns whether an operation failed, so that tasks may hold resources that do not exist.
    pub(crate) fn is_doubtful(&self) -> bool {
        self.doubtful
    }

    /// Returns the position on which all messages to the agent and all offers of its resources depend.
    pub(crate) fn admitted(&self) -> Position {
        self.admitted
    }

    /// Returns the time of the agent's registration.
    pub(crate) fn registered_unix_ns(&self) -> i64 {
        self.registered_unix_ns
    }

    /// Returns the outstanding offers of the agent's resources.
    pub(crate) fn offers(&self) -> &OfferIds {
        &self.offers
    }

    /// Returns the operations on the agent's resources.
    pub(crate) fn operations(&self) -> &OperationsOfAgent {
        &self.operations
    }

    /// Returns the executors that have not ended.
    pub(crate) fn executors(&self) -> &BTreeMap<ExecutorKey, Executor> {
        &self.executors
    }

    /// Returns the resources that removed frameworks still hold.
    pub(crate) fn ending(&self) -> impl Iterator<Item = &Resources> {
        self.ending.values()
    }

    /// Returns whether the agent reports the end of a removed framework's tasks. Earlier releases do not.
    pub(crate) fn reports_ended_frameworks(&self) -> bool {
        self.reports_ended_frameworks
    }

    /// Returns whether an operator deactivated the agent.
    pub(crate) fn is_deactivated(&self) -> bool {
        self.deactivated
    }

    /// Returns the state of a drain with its start, in nanoseconds since the epoch.
    pub(crate) fn drain(&self) -> Option<&(v1::DrainInfo, i64)> {
        self.drain.as_ref()
    }
}
