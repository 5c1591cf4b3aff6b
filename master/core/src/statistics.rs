//! Counters for the metrics endpoints. They are updated incrementally, so reading them is O(1).
//!
//! | module | contents |
//! |---|---|
//! | here | [`Statistics`], which is copied after every round of the event loop |
//! | `framework` | per-framework counters |
//! | `operations` | operations on resources by type and state |

mod framework;
mod operations;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use mezzo_proto::internal::v1::agent_to_master::Message as FromAgent;
use mezzo_proto::v1::TaskStatus;
use mezzo_proto::v1::offer::operation::Type as OperationType;
use mezzo_proto::v1::scheduler::Call;
use mezzo_proto::v1::scheduler::call::Type as CallType;
use mezzo_types::{FrameworkId, IdMap};

pub use framework::{CALL_TYPES, EVENT_TYPES, FrameworkCounts, OPERATION_TYPES};
pub use operations::{OPERATION_STATES, OperationCounts};

/// A counter that all clones of [`Statistics`] share. `Statistics` is cloned after every iteration
/// of the event loop, and copying all counters each time, such as those of every framework, would
/// be too slow.
#[derive(Debug, Default)]
pub struct Count(AtomicU64);

impl Count {
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn add(&self, events: u64) {
        self.0.fetch_add(events, Ordering::Relaxed);
    }
}

impl PartialEq for Count {
    fn eq(&self, other: &Self) -> bool {
        self.get() == other.get()
    }
}

impl Eq for Count {}

/// Numbers of scheduler calls from one principal's frameworks. All clones of [`Statistics`] share
/// these counters, so the clone made after each iteration of the event loop need not copy the map
/// of principals.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct MessageCounts {
    received: Count,
    processed: Count,
}

impl MessageCounts {
    /// Returns the number of calls received, including dropped calls.
    pub fn received(&self) -> u64 {
        self.received.get()
    }

    /// Returns the number of the principal's calls that the master has processed.
    pub fn processed(&self) -> u64 {
        self.processed.get()
    }

    pub(crate) fn count_received(&self) {
        self.received.add(1);
    }

    pub(crate) fn count_processed(&self) {
        self.processed.add(1);
    }
}

/// The state, source and reason with which a task ended or became unreachable, as enum numbers.
pub type TaskEndCause = (i32, i32, i32);

/// Numbers of messages from agents, by kind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AgentMessages {
    /// Registrations without an agent id.
    pub register: u64,
    /// Registrations with an agent id.
    pub reregister: u64,
    pub unregister: u64,
    pub status_update: u64,
    pub operation_update: u64,
    pub executor_message: u64,
    pub executor_exited: u64,
}

/// Counters since this master became the leader, and gauges of its current state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Statistics {
    /// Number of tasks currently in each state, indexed by the enum value of `TaskState`.
    pub tasks_now: [i64; 14],
    /// Number of tasks that have reached each state, indexed by the enum value of `TaskState`.
    pub tasks_reached: [u64; 14],
    pub offers_sent: u64,
    pub offers_accepted: u64,
    pub offers_declined: u64,
    pub offers_rescinded: u64,
    /// The rescinded offers that were unused, and fitted a demand of another framework.
    pub offers_reclaimed: u64,
    /// Valid COMMIT calls, by outcome.
    pub commits_placed: u64,
    pub commits_conflicted: u64,
    /// Command tasks and executors that this master asked agents to evict.
    pub containers_preempted: u64,
    pub agents_registered: u64,
    pub agents_reregistered: u64,
    /// Agents queued to be marked unreachable. The next two fields count cancellations and
    /// completions.
    pub unreachable_scheduled: u64,
    pub unreachable_canceled: u64,
    pub unreachable_completed: u64,
    /// Number of times that an agent became suspect.
    pub suspicions: u64,
    /// All agent removals. The next three fields split them into unreachable, unregistered and
    /// marked gone.
    pub removals: u64,
    pub removals_unhealthy: u64,
    pub removals_unregistered: u64,
    pub removals_gone: u64,
    /// Agents recovered from the registry that did not reregister in time after a failover.
    pub recovery_removals: u64,
    pub updates_valid: u64,
    pub updates_invalid: u64,
    pub acknowledgements_valid: u64,
    pub acknowledgements_invalid: u64,
    /// Messages between frameworks and executors: `valid` if forwarded, `invalid` if dropped for
    /// lack of a recipient.
    pub messages_to_executors_valid: u64,
    pub messages_to_executors_invalid: u64,
    pub messages_of_executors_valid: u64,
    pub messages_of_executors_invalid: u64,
    pub operation_updates_valid: u64,
    pub operation_updates_invalid: u64,
    pub operation_acknowledgements_valid: u64,
    pub operation_acknowledgements_invalid: u64,
    /// Resource operations in ACCEPT calls that were rejected.
    pub operations_refused: u64,
    /// Resizes that the master refused without asking the agent.
    pub resizes_refused: u64,
    pub calls: u64,
    /// Number of calls from known frameworks, indexed by the enum value of the call type. Rejected
    /// calls count too.
    pub calls_by_type: [u64; CALL_TYPES],
    /// LAUNCH operations with tasks. `launches_empty` counts those without tasks, which act as
    /// declines.
    pub launches: u64,
    pub launches_empty: u64,
    /// SUBSCRIBE calls with a framework id.
    pub resubscribes: u64,
    pub agent_messages: AgentMessages,
    /// Number of ended tasks by state, source and reason. Statuses without a reason are not
    /// counted. The map stays small, because few combinations occur.
    pub endings: Arc<BTreeMap<TaskEndCause, Arc<Count>>>,
    pub operations: Arc<OperationCounts>,
    /// Counters of frameworks that subscribed to this leader. The counters of a completed framework
    /// are kept while the API still lists that framework.
    pub frameworks: Arc<IdMap<FrameworkId, Arc<FrameworkCounts>>>,
    /// Call counters of each principal that has a known framework.
    pub messages: Arc<BTreeMap<String, Arc<MessageCounts>>>,
    pub frameworks_connected: i64,
    pub frameworks_disconnected: i64,
    /// Number of connected frameworks with the capability OPTIMISTIC_OFFERS.
    pub frameworks_optimistic: i64,
    pub agents_connected: i64,
    /// Number of connected agents that are not deactivated.
    pub agents_active: i64,
    pub agents_disconnected: i64,
    /// False if no agent is known to have a source of secrets of its own.
    pub agents_may_resolve_secrets: bool,
    pub agents_suspect: i64,
    pub agents_unreachable: i64,
    pub agents_with_problems: i64,
    pub outstanding_offers: i64,
}

impl Statistics {
    /// Starts counting the calls of a principal.
    pub(crate) fn count_messages_of(&mut self, principal: &str) {
        if !self.messages.contains_key(principal) {
            Arc::make_mut(&mut self.messages).insert(principal.to_owned(), Arc::default());
        }
    }

    /// Drops the counters of a principal whose last framework was removed.
    pub(crate) fn forget_messages_of(&mut self, principal: &str) {
        Arc::make_mut(&mut self.messages).remove(principal);
    }

    /// Counts a subscription, creating the framework's counters if necessary.
    pub(crate) fn framework_subscribed(&mut self, id: &FrameworkId) {
        if !self.frameworks.contains_key(id) {
            Arc::make_mut(&mut self.frameworks).insert(id.clone(), Arc::default());
        }
        if let Some(framework) = self.framework(id) {
            framework.count_call(CallType::Subscribe as i32);
        }
    }

    /// Drops the counters of a completed framework that the API no longer lists.
    pub(crate) fn forget_framework(&mut self, id: &FrameworkId) {
        if self.frameworks.contains_key(id) {
            Arc::make_mut(&mut self.frameworks).swap_remove(id);
        }
    }

    pub(crate) fn call_received(&mut self, id: &FrameworkId, call: &Call) {
        let number = call.r#type.unwrap_or_default();
        count_in(&mut self.calls_by_type, number);

        if number == CallType::Accept as i32 {
            let operations = call.accept.iter().flat_map(|accept| &accept.operations);
            let launch = OperationType::Launch as i32;
            for operation in operations.filter(|operation| operation.r#type == Some(launch)) {
                let empty = operation.launch.as_ref().is_none_or(|l| l.task_infos.is_empty());
                if empty {
                    self.launches_empty += 1;
                } else {
                    self.launches += 1;
                }
            }
        }

        if let Some(framework) = self.frameworks.get(id) {
            framework.count_call(number);
        }
    }

    /// Counts a SUBSCRIBE call, whose framework may not exist yet.
    pub(crate) fn subscribe_received(&mut self, call: &Call) {
        count_in(&mut self.calls_by_type, CallType::Subscribe as i32);
        let id = call.subscribe.as_ref().and_then(|s| s.framework_info.id.as_ref());
        self.resubscribes += u64::from(id.is_some_and(|id| !id.value.is_empty()));
    }

    pub(crate) fn framework(&self, id: &FrameworkId) -> Option<&FrameworkCounts> {
        self.frameworks.get(id).map(|counts| &**counts)
    }

    /// Counts an accepted operation of the framework.
    pub(crate) fn count_operation(&self, id: &FrameworkId, kind: OperationType) {
        if let Some(framework) = self.framework(id) {
            framework.count_operation(kind as i32);
        }
    }

    pub(crate) fn agent_message_received(&mut self, message: &FromAgent) {
        let counts = &mut self.agent_messages;
        let count = match message {
            FromAgent::Register(register) => {
                let has_id = register.agent_info.as_ref().is_some_and(|info| info.id.is_some());
                if has_id { &mut counts.reregister } else { &mut counts.register }
            }
            FromAgent::Unregister(_) => &mut counts.unregister,
            FromAgent::StatusUpdate(_) => &mut counts.status_update,
            FromAgent::OperationUpdate(_) => &mut counts.operation_update,
            FromAgent::ExecutorMessage(_) => &mut counts.executor_message,
            FromAgent::ExecutorExited(_) => &mut counts.executor_exited,
            // These messages have no Mesos metric: Mesos does not count pongs, and lacks the other
            // messages.
            FromAgent::Pong(_)
            | FromAgent::Heartbeat(_)
            | FromAgent::ImagePrepared(_)
            | FromAgent::MachineShutdown(_)
            | FromAgent::ProblemReport(_)
            | FromAgent::RevocableTotal(_)
            | FromAgent::TaskList(_)
            | FromAgent::FrameworkEnded(_) => return,
        };
        *count += 1;
    }

    /// Counts a task that has ended or become unreachable. Call it only for the first status that
    /// reports this.
    pub(crate) fn task_ended(&mut self, framework: &FrameworkId, status: &TaskStatus) {
        if mezzo_types::is_terminal(status.state())
            && let Some(framework) = self.framework(framework)
        {
            framework.task_ended(status.state);
        }

        // As in Mesos, a status without a reason counts only in the per-state totals.
        let Some(reason) = status.reason else { return };
        let ending = (status.state, status.source.unwrap_or_default(), reason);
        if let Some(count) = self.endings.get(&ending) {
            count.add(1);
            return;
        }

        let count = Arc::new(Count::default());
        count.add(1);
        Arc::make_mut(&mut self.endings).insert(ending, count);
    }

    pub(crate) fn task_moved(&mut self, from: Option<i32>, to: Option<i32>) {
        if from == to {
            return;
        }

        if let Some(slot) = from.and_then(|s| self.tasks_now.get_mut(usize::try_from(s).ok()?)) {
            *slot -= 1;
        }

        let Some(to) = to.and_then(|s| usize::try_from(s).ok()) else { return };
        if let Some(slot) = self.tasks_now.get_mut(to) {
            *slot += 1;
        }
        if let Some(slot) = self.tasks_reached.get_mut(to) {
            *slot += 1;
        }
    }

    /// Counts a task state that the master reports to a framework but does not store, such as
    /// TASK_LOST for an unreachable task.
    pub(crate) fn task_reached(&mut self, state: mezzo_proto::v1::TaskState) {
        let slot = usize::try_from(state as i32).ok().and_then(|i| self.tasks_reached.get_mut(i));
        if let Some(slot) = slot {
            *slot += 1;
        }
    }
}

/// Increments `counts[number]`, ignoring numbers that are out of range.
fn count_in<const N: usize>(counts: &mut [u64; N], number: i32) {
    let slot = usize::try_from(number).ok().and_then(|i| counts.get_mut(i));
    if let Some(slot) = slot {
        *slot += 1;
    }
}
