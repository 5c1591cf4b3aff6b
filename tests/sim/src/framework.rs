//! Simulated frameworks: their state and their handling of events. All frameworks except
//! `Profile::Lying`, which sends invalid calls, follow Mesos' rules: they acknowledge every update
//! and never reuse a task id. They reconcile after each subscription, periodically, and implicitly
//! at the end of the run.
//!
//! Half of the subscriptions have the capability `COMPACT_UPDATES`, and acknowledge in batches.

mod actions;
mod direct;
mod invalid_calls;
mod operations;
mod pods;

use std::collections::{BTreeMap, BTreeSet};

use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::framework_info::capability::Type as Capability;
use mezzo_proto::v1::scheduler::{Call, Event, call, event};
use mezzo_proto::v1::task_status::Reason;
use mezzo_types::{FrameworkId, is_terminal};

use crate::describe;
use crate::evictions::Strategy;
use crate::fact::Fact;
use crate::network::{Client, ConnId, End};
use crate::rng::Rng;
use crate::world::{MS, SimEvent, World};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Profile {
    /// Accepts every offer immediately.
    Greedy,
    /// Holds offers and delays acknowledgements.
    Slow,
    /// Crashes and resubscribes with the same id.
    Crashing,
    /// Sends invalid calls.
    Lying,
}

/// A scheduled action of a framework.
#[derive(Clone, Debug)]
pub(crate) enum FrameworkAction {
    Subscribe,
    /// Takes the framework's next periodic random action. Ignored if a newer `Tick` action, with a
    /// higher `round`, has been scheduled since.
    Tick {
        round: u64,
    },
    /// Accepts an offer.
    AcceptOffer,
    Acknowledge {
        agent: String,
        task: String,
        uuid: bytes::Bytes,
    },
    /// Acknowledges the updates in `Framework::batch` with one call.
    AcknowledgeBatch,
    AcknowledgeOperation {
        agent: String,
        operation: String,
        uuid: bytes::Bytes,
    },
}

/// A task as its framework knows it.
#[derive(Clone, Debug)]
pub(crate) struct KnownTask {
    pub(crate) agent: String,
    pub(crate) state: TaskState,
    /// True if the framework expects no further status updates for this task.
    pub(crate) has_ended: bool,
    /// True if the task has had a status update, or was launched on an earlier subscription. Only
    /// such tasks are reconciled, because the launch of any other task may still be on its way to
    /// the master.
    pub(crate) confirmed: bool,
    pub(crate) endless: bool,
    pub(crate) killed: bool,
}

pub(crate) struct Framework {
    pub(crate) profile: Profile,
    pub(crate) strategy: Strategy,
    pub(crate) partition_aware: bool,
    pub(crate) role: &'static str,
    pub(crate) failover_s: f64,
    pub(crate) rng: Rng,
    pub(crate) id: Option<FrameworkId>,
    pub(crate) stream: Option<ConnId>,
    pub(crate) subscribed: bool,
    /// Counts the crashes of the framework's process. Actions scheduled by an earlier process are
    /// dropped.
    pub(crate) incarnation: u64,
    /// The framework will not subscribe again.
    pub(crate) gone: bool,
    /// True if an operator is scheduled to tear down this framework at the end of the run. The
    /// framework then does not kill its own tasks, so that the teardown has to kill them.
    pub(crate) teardown_scheduled: bool,
    /// True if the framework keeps its offers, and makes no calls of its own.
    pub(crate) is_stopped: bool,
    pub(crate) suppressed: bool,
    pub(crate) tasks: BTreeMap<String, KnownTask>,
    pub(crate) offers: BTreeMap<String, v1::Offer>,
    /// The agents that AVAILABILITY events have listed.
    agents: BTreeSet<String>,
    /// The tasks of COMMIT calls that have had no status update.
    committed: BTreeMap<String, KnownTask>,
    pub(crate) next_task: u64,
    pub(crate) next_operation: u64,
    /// Operations without a terminal status yet.
    pub(crate) pending_operations: BTreeSet<String>,
    /// The framework cannot reach the master before this time.
    pub(crate) unreachable_until: u64,
    /// True if the framework sends all calls on one connection, so that they arrive in order.
    ordered: bool,
    last_call_arrival_ns: u64,
    latency_ns: u64,
    /// UUIDs of received status updates. A framework with `Profile::Lying` reuses them in invalid
    /// acknowledgements.
    received_uuids: Vec<bytes::Bytes>,
    /// True if the framework has the capability COMPACT_UPDATES. Each subscription draws it anew,
    /// as if schedulers of two releases took turns.
    is_compact: bool,
    /// The acknowledgements that wait for `FrameworkAction::AcknowledgeBatch`.
    batch: Vec<call::Acknowledge>,
    /// Sequence number of the most recently scheduled `FrameworkAction::Tick`. Older actions are
    /// ignored.
    round: u64,
}

/// Maximum number of tasks that a framework launches in a run.
const TASKS_MAX: u64 = 40;

impl Framework {
    pub(crate) fn new(
        mut rng: Rng,
        profile: Profile,
        partition_aware: bool,
        role: &'static str,
        failover_s: f64,
    ) -> Self {
        let ordered = rng.chance(50);
        let latency_ns = rng.skewed(MS / 10, 100 * MS);
        Framework {
            profile,
            partition_aware,
            role,
            failover_s,
            rng,
            strategy: Strategy::Regular,
            id: None,
            stream: None,
            subscribed: false,
            incarnation: 0,
            gone: false,
            teardown_scheduled: false,
            is_stopped: false,
            suppressed: false,
            tasks: BTreeMap::new(),
            offers: BTreeMap::new(),
            agents: BTreeSet::new(),
            committed: BTreeMap::new(),
            next_task: 0,
            next_operation: 0,
            pending_operations: BTreeSet::new(),
            unreachable_until: 0,
            ordered,
            last_call_arrival_ns: 0,
            latency_ns,
            received_uuids: Vec::new(),
            is_compact: false,
            batch: Vec::new(),
            round: 0,
        }
    }

    pub(crate) fn follows_protocol(&self) -> bool {
        self.profile != Profile::Lying
    }

    fn info(&self) -> v1::FrameworkInfo {
        let mut capabilities = vec![
            Capability::MultiRole,
            Capability::ReservationRefinement,
            Capability::TaskKillingState,
        ];
        if self.partition_aware {
            capabilities.push(Capability::PartitionAware);
        }
        if self.strategy == Strategy::Borrow {
            capabilities.push(Capability::RevocableResources);
        }
        if self.is_compact {
            capabilities.push(Capability::CompactUpdates);
        }
        if self.profile != Profile::Slow {
            capabilities.push(Capability::OptimisticOffers);
        }

        v1::FrameworkInfo {
            user: "nobody".to_owned(),
            name: format!("{:?}", self.profile),
            id: self.id.as_ref().map(Into::into),
            roles: vec![self.role.to_owned()],
            failover_timeout: Some(self.failover_s),
            offer_filters: self.offer_filters(),
            capabilities: capabilities
                .into_iter()
                .map(|kind| v1::framework_info::Capability { r#type: Some(kind as i32) })
                .collect(),
            ..v1::FrameworkInfo::default()
        }
    }

    /// Clears id and state, so that the next subscription creates a new framework.
    fn reset(&mut self) {
        self.id = None;
        self.tasks.clear();
        self.committed.clear();
        self.pending_operations.clear();
        self.offers.clear();
    }
}

impl World {
    pub(crate) fn act_later(&mut self, number: usize, delay_ns: u64, action: FrameworkAction) {
        let incarnation = self.frameworks[number].incarnation;
        let sim_event = SimEvent::Framework { framework: number, incarnation, action };
        self.queue.push(self.now_ns + delay_ns, sim_event);
    }

    pub(crate) fn schedule_tick(&mut self, number: usize, delay_ns: u64) {
        self.frameworks[number].round += 1;
        let round = self.frameworks[number].round;
        self.act_later(number, delay_ns, FrameworkAction::Tick { round });
    }

    /// Crashes a framework and restarts it after `downtime_ns`. Its id and its tasks persist.
    pub(crate) fn crash_framework(&mut self, number: usize, downtime_ns: u64) {
        self.note(format_args!("framework {number} dies"));
        for conn in self.network.conns_of_client(Client::Framework(number)) {
            self.close(conn, End::Client);
        }
        let framework = &mut self.frameworks[number];
        framework.incarnation += 1;
        framework.unsubscribe();
        self.act_later(number, downtime_ns, FrameworkAction::Subscribe);
    }

    pub(crate) fn subscribe(&mut self, number: usize) {
        let now_ns = self.now_ns;
        let framework = &self.frameworks[number];
        if framework.stream.is_some() || framework.gone {
            return;
        }
        let master = match self.leader {
            Some(master) if framework.unreachable_until <= now_ns => master,
            _ => {
                self.act_later(number, 300 * MS, FrameworkAction::Subscribe);
                return;
            }
        };

        let framework = &mut self.frameworks[number];
        framework.is_compact = framework.rng.chance(50);
        framework.batch.clear();

        let info = framework.info();
        let call = Call {
            framework_id: info.id.clone(),
            r#type: Some(call::Type::Subscribe as i32),
            subscribe: Some(Box::new(call::Subscribe {
                framework_info: info,
                ..call::Subscribe::default()
            })),
            ..Call::default()
        };

        let conn = self.network.open(Client::Framework(number), master);
        self.note(format_args!("framework {number} dials master {master}: stream {conn}"));
        let framework = &mut self.frameworks[number];
        framework.stream = Some(conn);
        framework.subscribed = false;
        framework.suppressed = false;
        if let Some(at) = self.network.send(self.now_ns, conn, End::Master) {
            self.queue.push(at, SimEvent::Subscribe { conn, call: Box::new(call) });
        }
    }

    /// Tells the framework that its stream has closed.
    pub(crate) fn stream_down(&mut self, number: usize, conn: ConnId) {
        let framework = &mut self.frameworks[number];
        if framework.stream != Some(conn) {
            return;
        }
        framework.unsubscribe();
        let pause = framework.rng.skewed(10 * MS, 2_000 * MS);
        self.act_later(number, pause, FrameworkAction::Subscribe);
    }

    pub(crate) fn framework_receives(&mut self, number: usize, conn: ConnId, event: Event) {
        let framework = &mut self.frameworks[number];
        if framework.stream != Some(conn) {
            return;
        }

        let kind = event.r#type();
        if kind != event::Type::Heartbeat {
            let text = describe::event(&event);
            self.note(format_args!("framework {number} < {text}"));
        }
        let framework = &self.frameworks[number];
        let follows_protocol = framework.follows_protocol();
        let id = framework.id.as_ref();
        self.monitor.observe(&Fact::FrameworkReceives {
            framework: number,
            follows_protocol,
            id,
            event: &event,
        });

        match kind {
            event::Type::Subscribed => {
                if let Some(subscribed) = event.subscribed {
                    self.handle_subscribed(number, &subscribed.framework_id);
                }
            }
            event::Type::Offers => {
                let framework = &mut self.frameworks[number];
                let offers = event.offers.unwrap_or_default().offers;
                framework.offers.extend(offers.into_iter().map(|o| (o.id.value.clone(), o)));
                if framework.profile == Profile::Greedy && !self.settling {
                    self.act_later(number, MS, FrameworkAction::AcceptOffer);
                }
            }
            event::Type::Rescind => {
                let id = event.rescind.map(|rescind| rescind.offer_id.value).unwrap_or_default();
                self.frameworks[number].offers.remove(&id);
            }
            event::Type::Update => {
                if let Some(update) = event.update {
                    self.handle_status(number, update.status);
                }
            }
            event::Type::UpdateOperationStatus => {
                if let Some(update) = event.update_operation_status {
                    self.handle_operation_status(number, update.status);
                }
            }
            event::Type::Availability => {
                self.frameworks[number].update_view(event.availability.unwrap_or_default());
            }
            event::Type::Error => self.handle_error(number, conn, &event),
            _ => {}
        }
    }

    fn handle_subscribed(&mut self, number: usize, id: &v1::FrameworkId) {
        let framework = &mut self.frameworks[number];
        framework.id = Some(FrameworkId::from(id));
        framework.subscribed = true;
        for task in framework.tasks.values_mut() {
            task.confirmed = true;
            // Let the framework send KILL for this task again. The master may have rejected a KILL
            // that was sent before the framework resubscribed.
            task.killed = false;
        }

        self.reconcile(number);
        self.state_demand(number);
        self.schedule_tick(number, MS);
    }

    fn handle_status(&mut self, number: usize, status: v1::TaskStatus) {
        let settling = self.settling;
        let framework = &mut self.frameworks[number];
        let state = status.state();
        let id = status.task_id.value.clone();
        framework.confirm_committed(&id);

        if let Some(task) = framework.tasks.get_mut(&id) {
            // Ignore a rejected launch if the task is already known to exist. The rejection is for
            // a second launch with the same task id, and does not affect the original task.
            let refused = state == TaskState::TaskError || status.reason() == Reason::InvalidOffers;
            if refused && task.confirmed {
                return;
            }

            task.confirmed = true;
            task.state = state;
            if let Some(agent) = &status.agent_id {
                task.agent.clone_from(&agent.value);
            }
            // Recompute `has_ended` for every update: a framework that is not partition-aware may
            // get a non-terminal update after TASK_LOST.
            task.has_ended = is_terminal(state) || state == TaskState::TaskUnknown;
        }

        let Some(uuid) = status.uuid else { return };
        if framework.received_uuids.len() < 64 {
            framework.received_uuids.push(uuid.clone());
        }

        let delay_ns = match framework.profile {
            _ if settling => MS,
            Profile::Greedy => MS,
            Profile::Crashing => framework.rng.skewed(MS, 500 * MS),
            Profile::Slow => framework.rng.skewed(10 * MS, 8_000 * MS),
            // A lying framework often omits the acknowledgement.
            Profile::Lying if framework.rng.chance(60) => return,
            Profile::Lying => framework.rng.skewed(MS, 3_000 * MS),
        };
        let agent = status.agent_id.map(|id| id.value).unwrap_or_default();
        self.act_later(number, delay_ns, FrameworkAction::Acknowledge { agent, task: id, uuid });
    }

    fn handle_operation_status(&mut self, number: usize, status: v1::OperationStatus) {
        let settling = self.settling;
        let framework = &mut self.frameworks[number];
        let operation = status.operation_id.clone().unwrap_or_default().value;
        let is_terminal_state = matches!(
            status.state(),
            v1::OperationState::OperationFinished
                | v1::OperationState::OperationFailed
                | v1::OperationState::OperationError
                | v1::OperationState::OperationDropped
                | v1::OperationState::OperationGoneByOperator
        );
        if is_terminal_state || status.state() == v1::OperationState::OperationUnknown {
            framework.pending_operations.remove(&operation);
        }

        let Some(uuid) = status.uuid else { return };
        let delay_ns = match framework.profile {
            _ if settling => MS,
            Profile::Lying if framework.rng.chance(60) => return,
            _ => framework.rng.skewed(MS, 3_000 * MS),
        };
        let agent = status.agent_id.map(|id| id.value).unwrap_or_default();
        let acknowledge =
            FrameworkAction::AcknowledgeOperation { agent, operation, uuid: uuid.value };
        self.act_later(number, delay_ns, acknowledge);
    }

    fn handle_error(&mut self, number: usize, conn: ConnId, event: &Event) {
        let message = event.error.as_ref().map(|error| error.message.as_str()).unwrap_or_default();
        let removed = message.contains("removed") || message.contains("torn down");
        if !removed {
            return;
        }

        self.close(conn, End::Client);
        let framework = &mut self.frameworks[number];
        framework.unsubscribe();
        framework.reset();
        // While faults are being injected, a removed framework usually subscribes again as a new
        // framework. After the faults have ended, it never does.
        framework.gone = self.settling || framework.rng.chance(30);
        self.act_later(number, 500 * MS, FrameworkAction::Subscribe);
    }
}

impl Framework {
    pub(crate) fn unsubscribe(&mut self) {
        self.stream = None;
        self.subscribed = false;
        self.offers.clear();
    }
}
