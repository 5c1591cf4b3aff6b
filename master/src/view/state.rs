//! The mutable state of the view, written by the leader loop. The cost of a change does not depend
//! on the state's size.

mod agents;
mod executors_and_operations;
mod frameworks;
mod history;
mod offers;
mod orphans;
mod tasks;

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use mezzo_master_core::{AgentState, ViewChange};
use mezzo_proto::v1;
use mezzo_proto::v1::quota::QuotaConfig;
use mezzo_types::{AgentId, ExecutorId, FrameworkId, OfferId, Resources, TaskId};

use self::orphans::Orphans;
use super::agent::{AgentEntry, AgentFacts, Load};
use super::event::{EventCell, EventData};
use super::framework::{FrameworkEntry, FrameworkFacts};
use super::pages::Pages;
use super::role::Roles;

/// Maximum number of unpublished events. They are normally published every few milliseconds; at the
/// limit, all subscribers are disconnected to bound the memory.
const EVENTS_MAX: usize = 1 << 19;

/// Limit on the sum of `excess_bytes` (memory beyond an event's ordinary size) over the unpublished
/// events. A framework can cause large events faster than the master encodes them. At the limit,
/// all subscribers are disconnected.
const EVENTS_BYTES_MAX: usize = 256 << 20;

/// Limits on the history of completed frameworks and tasks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HistoryLimits {
    pub(crate) completed_frameworks: usize,
    pub(crate) completed_tasks_per_framework: usize,
    /// Maximum total size of all completed tasks, in bytes.
    pub(crate) completed_tasks_bytes: usize,
}

/// Default limit on the total size of completed tasks. Enough for 50 completed and 150 active
/// frameworks with 1000 typical completed tasks each. The cached encodings of these tasks take
/// several times as much memory. Beyond the limit, the framework with the largest history loses its
/// oldest tasks.
const HISTORY_BYTES_MAX: usize = 64 << 20;

impl Default for HistoryLimits {
    /// Uses the Mesos defaults for the numbers of completed frameworks and tasks to keep.
    fn default() -> Self {
        HistoryLimits {
            completed_frameworks: 50,
            completed_tasks_per_framework: 1000,
            completed_tasks_bytes: HISTORY_BYTES_MAX,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) history_limits: HistoryLimits,
    pub(super) frameworks: Pages<Arc<FrameworkEntry>>,
    framework_index: HashMap<FrameworkId, FrameworkIndex>,
    /// Completed frameworks, oldest first.
    pub(super) completed: VecDeque<Arc<FrameworkEntry>>,
    /// Total size of the completed tasks of all frameworks, in bytes.
    history_bytes: usize,
    pub(super) orphans: Orphans,
    pub(super) agents: Agents,
    agent_index: HashMap<AgentId, (AgentList, usize)>,
    /// Allocations, offers and task counts that refer to agents which are not in the view yet, or
    /// not any more.
    unknown_agents: HashMap<AgentId, Load>,
    offers: HashMap<OfferId, (FrameworkId, usize)>,
    inverse_offers: HashMap<String, (FrameworkId, usize)>,
    pub(super) operations: Pages<Arc<v1::Operation>>,
    operation_index: HashMap<Bytes, usize>,
    pub(super) roles: Roles,
    pub(super) weights: Arc<BTreeMap<String, f64>>,
    pub(super) quotas: Arc<BTreeMap<String, QuotaConfig>>,
    /// True if there are subscribers. Events are recorded only then.
    pub(super) has_subscribers: bool,
    /// Unpublished events. `last_event` is the sequence number of the newest.
    pub(super) events: Vec<Arc<EventCell>>,
    pub(super) last_event: u64,
    /// Sum of [`EventCell::excess_bytes`] over `events`.
    events_bytes: usize,
    /// The events that the web interface shows.
    pub(super) latest_events: mezzo_master_web::Events,
    /// Dropped at the next change, which wakes the receivers. Further changes then cost nothing.
    pub(super) unchanged: Option<tokio::sync::watch::Sender<()>>,
}

/// Agents, grouped by state.
#[derive(Debug, Clone, Default)]
pub(super) struct Agents {
    pub(super) registered: Pages<Arc<AgentEntry>>,
    pub(super) recovered: Pages<Arc<AgentEntry>>,
    pub(super) unreachable: Pages<Arc<AgentEntry>>,
    pub(super) gone: Pages<Arc<AgentEntry>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AgentList {
    Registered,
    Recovered,
    Unreachable,
    Gone,
}

impl From<AgentState> for AgentList {
    fn from(state: AgentState) -> Self {
        match state {
            AgentState::Active | AgentState::Disconnected => AgentList::Registered,
            AgentState::Recovered => AgentList::Recovered,
            AgentState::Unreachable => AgentList::Unreachable,
            AgentState::Gone => AgentList::Gone,
        }
    }
}

impl Agents {
    fn list(&self, list: AgentList) -> &Pages<Arc<AgentEntry>> {
        match list {
            AgentList::Registered => &self.registered,
            AgentList::Recovered => &self.recovered,
            AgentList::Unreachable => &self.unreachable,
            AgentList::Gone => &self.gone,
        }
    }

    fn list_mut(&mut self, list: AgentList) -> &mut Pages<Arc<AgentEntry>> {
        match list {
            AgentList::Registered => &mut self.registered,
            AgentList::Recovered => &mut self.recovered,
            AgentList::Unreachable => &mut self.unreachable,
            AgentList::Gone => &mut self.gone,
        }
    }
}

#[derive(Debug)]
struct FrameworkIndex {
    position: usize,
    tasks: HashMap<TaskId, TaskIndex>,
    executors: HashMap<(AgentId, ExecutorId), usize>,
}

#[derive(Debug)]
struct TaskIndex {
    position: usize,
    agent: AgentId,
    state: i32,
    /// The `TaskState` in the task's last status update, which can lag behind `state`.
    status_state: Option<i32>,
}

impl TaskIndex {
    fn is_unreachable(&self) -> bool {
        self.state == v1::TaskState::TaskUnreachable as i32
    }
}

impl State {
    pub(super) fn new(history_limits: HistoryLimits) -> State {
        State { history_limits, ..State::default() }
    }

    pub(super) fn apply(&mut self, change: ViewChange) {
        self.unchanged = None;

        match change {
            ViewChange::Framework {
                info,
                owner,
                offer_constraints,
                connected,
                active,
                recovered,
                registered_unix_ns,
                reregistered_unix_ns,
            } => self.put_framework(FrameworkFacts {
                info,
                owner,
                offer_constraints,
                connected,
                active,
                recovered,
                registered_unix_ns,
                reregistered_unix_ns,
                unregistered_unix_ns: None,
            }),
            ViewChange::FrameworkCompleted { id, unix_ns } => self.complete_framework(&id, unix_ns),
            ViewChange::Agent {
                info,
                version,
                release,
                state,
                since_unix_ns,
                registered_unix_ns,
                total,
                deactivated,
                drain,
                condition,
                port_blocked,
                volume_drivers,
            } => self.put_agent(AgentFacts {
                info,
                version,
                release,
                state,
                since_unix_ns,
                registered_unix_ns,
                total: Resources::from_proto(&total).unwrap_or_default(),
                deactivated,
                drain,
                condition,
                port_blocked,
                volume_drivers,
                encoded: OnceLock::new(),
            }),
            ViewChange::AgentRemoved(id) => self.remove_agent(&id),
            ViewChange::Task(task) => self.put_task(task),
            ViewChange::TaskResized { framework, task, resources, limits } => {
                self.resize_task(&framework, &task, resources, limits);
            }
            ViewChange::TaskDelta(delta) => self.apply_delta(&delta),
            ViewChange::TaskCompleted(framework, task) => self.complete_task(&framework, &task),
            ViewChange::CompletedTasks { framework, user, agent, tasks } => {
                self.restore_history(&framework, &user, &agent, tasks);
            }
            ViewChange::OrphanTask(task) => self.put_orphan_task(task),
            ViewChange::OrphanTasksRemoved { framework, agent } => {
                self.remove_orphan_tasks(framework, agent);
            }
            ViewChange::Offer(offer) => self.put_offer(offer),
            ViewChange::OfferRemoved(id) => self.remove_offer(&id),
            ViewChange::InverseOffer(offer) => self.put_inverse_offer(offer),
            ViewChange::InverseOfferRemoved(id) => self.remove_inverse_offer(&id),
            ViewChange::Executor { framework, agent, info } => {
                self.put_executor(&framework, agent, info);
            }
            ViewChange::ExecutorRemoved { framework, agent, executor } => {
                self.remove_executor(&framework, agent, executor);
            }
            ViewChange::Operation(operation) => self.put_operation(operation),
            ViewChange::OperationRemoved(uuid) => self.remove_operation(&uuid.value),
            ViewChange::Weights(weights) => self.weights = Arc::new(weights),
            ViewChange::Quotas(quotas) => self.quotas = Arc::new(quotas),
            // Nothing to do here: `OperatorSettings` stores the maintenance state.
            ViewChange::Maintenance { .. } => {}
        }
    }

    fn publish(&mut self, event_data: EventData) {
        if !self.has_subscribers {
            return;
        }

        self.last_event += 1;
        if self.events.len() >= EVENTS_MAX || self.events_bytes >= EVENTS_BYTES_MAX {
            // Drop the unpublished events. Subscribers notice the gap in the sequence numbers and
            // are disconnected.
            self.take_events();
        }

        let cell = EventCell::new(event_data);
        self.events_bytes += cell.excess_bytes;
        self.events.push(Arc::new(cell));
    }

    /// Removes and returns the unpublished events.
    pub(super) fn take_events(&mut self) -> Vec<Arc<EventCell>> {
        self.events_bytes = 0;
        std::mem::take(&mut self.events)
    }

    fn framework_mut(&mut self, id: &FrameworkId) -> Option<&mut FrameworkEntry> {
        let position = self.framework_index.get(id)?.position;
        Some(Arc::make_mut(self.frameworks.get_mut(position)?))
    }
}

/// Applies `change` to an agent's [`Load`] (allocations, offers and task counts). If the agent is
/// not in the view, its load is kept in `unknown_agents`.
fn with_load(
    agents: &mut Agents,
    index: &HashMap<AgentId, (AgentList, usize)>,
    unknown_agents: &mut HashMap<AgentId, Load>,
    agent: &AgentId,
    change: impl FnOnce(&mut Load),
) {
    if let Some((list, position)) = index.get(agent) {
        if let Some(entry) = agents.list_mut(*list).get_mut(*position) {
            change(&mut Arc::make_mut(entry).load);
        }
        return;
    }
    let load = unknown_agents.entry(agent.clone()).or_default();
    change(load);
    if load.is_empty() {
        unknown_agents.remove(agent);
    }
}
