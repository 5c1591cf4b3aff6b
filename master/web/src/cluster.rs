//! The master's state, as this crate reads it.
//!
//! The master implements these traits on the entries that its other readers use, so the web
//! interface needs no copy of the state. An entry never changes; the master replaces it. Times are
//! seconds since 1970.

use std::sync::Arc;

use futures::future::BoxFuture;
use mezzo_proto::v1;
use mezzo_types::{AgentProblems, FrameworkId, Quantities, Resources};
use serde::Serialize;

use crate::events::Events;

/// An iterator that a trait object can return.
pub type Iter<'a, T> = Box<dyn Iterator<Item = T> + 'a>;

/// The current state of the cluster, without regard to ACLs.
pub trait Cluster: Send + Sync {
    /// Returns a future that resolves at the first change after this call.
    fn next_change(&self) -> BoxFuture<'static, ()>;
    fn agents(&self) -> Vec<Arc<dyn Agent>>;
    fn agent(&self, id: &str) -> Option<Arc<dyn Agent>>;
    /// Returns the current and the completed frameworks.
    fn frameworks(&self) -> Vec<Arc<dyn Framework>>;
    /// Returns the current task with these ids, or else the task that started last.
    fn task(&self, framework: &str, id: &str) -> Option<(Arc<dyn Framework>, Box<dyn Task>)>;
    /// Returns the roles that are in use or configured, and their ancestors.
    fn roles(&self) -> Vec<Role>;
    /// Returns the roles that hold resources, or `None` if there are more than `limit` such roles.
    fn role_loads(&self, limit: usize) -> Option<Vec<RoleLoad>>;
    fn totals(&self) -> Totals;
    fn events(&self) -> Events;
}

/// An agent in any state.
pub trait Agent {
    fn info(&self) -> &v1::AgentInfo;
    fn version(&self) -> &str;
    fn state(&self) -> AgentState;
    /// Returns whether the agent has registered with this leader, and is neither unreachable nor
    /// gone.
    fn is_registered(&self) -> bool;
    /// Returns whether the agent is suspect, and frameworks may not start spares for its tasks.
    fn has_spares_held(&self) -> bool;
    /// Returns the faults that the agent reports about its machine.
    fn problems(&self) -> AgentProblems;
    /// Returns the time of a suspect agent's last answer, or else the start of the drain, or else
    /// the time of the last change of the connection.
    fn since(&self) -> f64;
    fn registered_at(&self) -> f64;
    fn total(&self) -> &Resources;
    fn allocated(&self) -> Resources;
    fn offered(&self) -> Resources;
    /// Returns the number of tasks that hold resources.
    fn task_count(&self) -> usize;

    fn id(&self) -> &str {
        self.info().id.as_ref().map_or("", |id| &id.value)
    }

    fn zone(&self) -> Option<&str> {
        Some(&self.info().domain.as_ref()?.fault_domain.as_ref()?.zone.name)
    }
}

/// A current or completed framework.
pub trait Framework {
    fn info(&self) -> &v1::FrameworkInfo;
    fn roles(&self) -> Vec<&str>;
    fn state(&self) -> FrameworkState;
    fn registered_at(&self) -> f64;
    fn ended_at(&self) -> Option<f64>;
    fn allocated(&self) -> Resources;
    fn offered(&self) -> Resources;
    fn offers(&self) -> Iter<'_, Offer<'_>>;
    /// Returns the number of tasks that hold resources.
    fn task_count(&self) -> usize;
    /// Returns the current, unreachable and completed tasks.
    fn task_pages(&self) -> Iter<'_, &dyn TaskPage>;

    /// Returns whether the framework plans to leave its tasks alone for a year or more, like
    /// `mezzo run --detach`.
    fn is_detached(&self) -> bool {
        self.info().failover_timeout() >= 365.0 * 24.0 * 3600.0
    }

    fn id(&self) -> &str {
        self.info().id.as_ref().map_or("", |id| &id.value)
    }
}

/// A few dozen tasks of one framework, in no order.
pub trait TaskPage {
    /// Returns a number that no page with other content has, or ever had.
    fn version(&self) -> u64;
    fn tasks(&self) -> Iter<'_, &dyn Task>;
}

/// An encoded task. Only `state` and `started_at` are cheap enough to call for all tasks of a large
/// cluster.
pub trait Task {
    fn state(&self) -> v1::TaskState;
    /// Returns the time of the first status.
    fn started_at(&self) -> Option<f64>;
    fn id(&self) -> &str;
    fn name(&self) -> &str;
    fn agent_id(&self) -> &str;
    /// Returns the id of the task's pod, if it runs in a pod.
    fn pod(&self) -> Option<&str>;
    /// Returns the task's user, if it overrides the framework's user.
    fn user(&self) -> Option<&str>;
    fn role(&self) -> &str;
    fn resources(&self) -> Resources;
    fn last_status(&self) -> Option<v1::TaskStatus>;
    fn decode(&self) -> v1::Task;
}

/// An outstanding offer.
#[derive(Debug)]
pub struct Offer<'a> {
    pub id: &'a str,
    pub agent_id: &'a str,
    pub resources: &'a Resources,
    pub since: f64,
}

/// A role. Its amounts include the subroles, but its frameworks do not.
#[derive(Debug, Default)]
pub struct Role {
    pub name: String,
    pub weight: f64,
    pub quota: v1::quota::QuotaConfig,
    pub allocated: Quantities,
    pub offered: Quantities,
    pub reserved: Quantities,
    pub consumed: Quantities,
    pub frameworks: Vec<FrameworkId>,
}

/// Allocated regular resources, and the number of tasks that hold resources.
#[derive(Debug, Clone, Copy, Default)]
pub struct Load {
    pub(crate) cpus: f64,
    pub(crate) mem: f64,
    pub(crate) tasks: usize,
}

impl Load {
    /// Keeps only the resources that the overview charts.
    pub fn new(allocated: &Quantities, tasks: usize) -> Self {
        let [cpus, mem] = ["cpus", "mem"].map(|name| allocated.get(&name.into()).to_f64());
        Self { cpus, mem, tasks }
    }
}

/// The load of a role, without its subroles.
#[derive(Debug)]
pub struct RoleLoad {
    pub role: Arc<str>,
    pub load: Load,
}

/// The resources of the registered agents.
#[derive(Debug, Default)]
pub struct Totals {
    pub total: Quantities,
    pub allocated: Quantities,
    pub offered: Quantities,
}

/// An agent's condition, or else the state of its connection, or else the state that operators have
/// set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "snake_case")]
pub enum AgentState {
    Active,
    Deactivated,
    Draining,
    Drained,
    ShuttingDown,
    Disconnected,
    /// The agent has not registered since the election.
    Recovering,
    Suspect,
    Unreachable,
    Gone,
}

/// The state of a framework's subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "snake_case")]
pub enum FrameworkState {
    Active,
    Inactive,
    Disconnected,
    Recovered,
    Completed,
}

/// The group of masters, as its leader sees it.
#[derive(Debug, Default, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct Masters {
    pub cluster_id: String,
    pub term: u64,
    pub last_index: u64,
    pub elected_at: f64,
    pub masters: Vec<Master>,
    /// A sentence about the leader's disk, if it is full or slow.
    #[serde(skip)]
    pub disk_problem: Option<String>,
}

/// A master, with the fields of `MasterStatus`.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct Master {
    pub node_id: u64,
    pub address: String,
    pub leads: bool,
    pub votes: bool,
    pub active: bool,
    pub behind: u64,
    pub release: String,
}

impl AgentState {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Deactivated => "deactivated",
            Self::Draining => "draining",
            Self::Drained => "drained",
            Self::ShuttingDown => "shutting_down",
            Self::Disconnected => "disconnected",
            Self::Recovering => "recovering",
            Self::Suspect => "suspect",
            Self::Unreachable => "unreachable",
            Self::Gone => "gone",
        }
    }
}

impl FrameworkState {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Inactive => "inactive",
            Self::Disconnected => "disconnected",
            Self::Recovered => "recovered",
            Self::Completed => "completed",
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The page filters by the state that it has read in a row.
    #[test]
    fn states_have_the_same_names_in_rows_and_filters() {
        use AgentState::*;
        use FrameworkState::{Completed, Inactive, Recovered};

        let connected = [Active, Deactivated, Draining, Drained, ShuttingDown];
        let absent = [Disconnected, Recovering, Suspect, Unreachable, Gone];
        for state in connected.into_iter().chain(absent) {
            assert_eq!(json!(state), state.name());
        }
        for state in
            [FrameworkState::Active, Inactive, FrameworkState::Disconnected, Recovered, Completed]
        {
            assert_eq!(json!(state), state.name());
        }
    }
}
