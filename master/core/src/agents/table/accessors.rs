//! Read access to an [`Agent`] for the other parts of the master.

use std::collections::BTreeMap;
use std::net::IpAddr;

use mezzo_proto::v1;
use mezzo_types::{AddressScope, AgentId, Position, Resources};

use super::Agent;
use crate::offers::OfferIds;
use crate::operations::OperationsOfAgent;
use crate::tasks::{Executor, ExecutorKey};

impl Agent {
    pub(crate) fn id(&self) -> &AgentId {
        &self.id
    }

    /// Returns the `AgentInfo`. For an unreachable agent it has only the names, port and id.
    pub(crate) fn info(&self) -> &v1::AgentInfo {
        &self.info
    }

    /// Returns the address that the agent reports. Empty until the agent has registered.
    pub(crate) fn ip(&self) -> &str {
        &self.ip
    }

    /// Returns the address at which other machines reach the agent. An agent that listens on all
    /// addresses reports loopback, so the source address of its connection stands in.
    pub(crate) fn routable_address(&self) -> Option<IpAddr> {
        let reported = self.ip.parse::<IpAddr>().ok();
        let candidates = [reported, self.peer.map(|peer| peer.to_canonical())];
        let is_routable = |address: &IpAddr| AddressScope::of(*address).is_routable();
        candidates.into_iter().flatten().find(is_routable).or(reported)
    }

    /// Returns the id of the machine's current boot.
    #[cfg(test)]
    pub(crate) fn boot_id(&self) -> &str {
        &self.boot_id
    }

    /// Returns the agent's total resources, assuming that all pending operations succeed.
    pub(crate) fn total(&self) -> &Resources {
        &self.total
    }

    /// Returns the agent's total resources, counting only the operations that the agent has
    /// confirmed.
    pub(crate) fn confirmed_total(&self) -> &Resources {
        &self.confirmed_total
    }

    /// Returns the resources that tasks and executors held beyond the total when the agent
    /// registered.
    pub(crate) fn excess(&self) -> &Resources {
        &self.excess
    }

    /// Returns whether an operation, such as RESERVE, failed on the agent. Tasks may then hold
    /// resources that do not exist, because the master lets tasks use an operation's result before
    /// the agent confirms it.
    pub(crate) fn has_failed_operation(&self) -> bool {
        self.has_failed_operation
    }

    /// Returns the log position that must be committed before the master sends messages to the
    /// agent or offers its resources.
    pub(crate) fn admitted_position(&self) -> Position {
        self.admitted_position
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

    /// Returns the resources that the tasks and executors of removed frameworks hold until they
    /// have shut down.
    pub(crate) fn ending_resources(&self) -> impl Iterator<Item = &Resources> {
        self.ending_resources.values()
    }

    /// Returns whether the agent reports when the tasks of a removed framework have ended. False
    /// until the agent has registered with this leader.
    pub(crate) fn reports_ended_frameworks(&self) -> bool {
        self.reports_ended_frameworks
    }

    /// Returns whether the agent evicts containers on request. False until the agent has
    /// registered with this leader.
    pub(crate) fn supports_preemption(&self) -> bool {
        self.supports_preemption
    }

    /// Returns the drivers of external volumes that `role` may use on the agent.
    pub(crate) fn volume_drivers(&self, role: &str) -> Vec<String> {
        self.volume_drivers.of_role(role)
    }

    /// Returns whether an operator deactivated the agent.
    pub(crate) fn is_deactivated(&self) -> bool {
        self.deactivated
    }

    /// Returns the drain state and the start time of the drain, in nanoseconds since the epoch.
    pub(crate) fn drain(&self) -> Option<&(v1::DrainInfo, i64)> {
        self.drain.as_ref()
    }
}
