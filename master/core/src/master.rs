//! [`Master`]: the components of the state, and the dispatch of inputs and timers to them.

use std::sync::Arc;

use mezzo_authorization::Acls;
use mezzo_limits::Budget;
use mezzo_master_allocator::Allocator;
use mezzo_proto::storage::v1::command::Command;
use mezzo_proto::v1;
use mezzo_proto::v1::scheduler::{Event, event};
use mezzo_types::{AgentId, FrameworkId, Now, Position, Principal, TaskId};

use crate::agents::{Agents, Conditions, Descriptions, RemovalRate};
use crate::config::Config;
use crate::effect::{Answer, AuditRecord, Effect, ViewChange};
use crate::frameworks::{FULL_DISK_BYTES_MAX, Frameworks, Throttle};
use crate::ids::Ids;
use crate::input::{Input, StreamId};
use crate::occupancy::Cluster;
use crate::offers::{Availability, InverseOffers, Offers};
use crate::operations::{Operations, Resizes};
use crate::operator::{Maintenance, Masters, Quotas, Weights};
use crate::output::Output;
use crate::preemption::Preemptions;
use crate::refusal::Refusal;
use crate::statistics::Statistics;
use crate::timers::{Timer, Timers};

/// The state machine of the leading master. The crate's documentation describes how to drive it.
///
/// The state is divided into parts, such as agents, frameworks and offers. Each part keeps its
/// fields private and updates them together with its indexes. The methods of `Master` coordinate
/// the parts, and are defined in the parts' modules.
pub struct Master {
    pub(crate) config: Config,
    /// Permissions of frameworks and operators.
    pub(crate) acls: Arc<Acls>,
    /// Raft term in which this master leads. Agents refuse launches of earlier terms.
    pub(crate) term: u64,
    pub(crate) ids: Ids,
    pub(crate) allocator: Box<dyn Allocator>,
    pub(crate) frameworks: Frameworks,
    pub(crate) agents: Agents,
    pub(crate) conditions: Conditions,
    pub(crate) removal_rate: RemovalRate,
    /// Agents that reregistered with a task digest and have not sent the details of their tasks
    /// yet.
    pub(crate) descriptions: Descriptions,
    pub(crate) offers: Offers,
    pub(crate) availability: Availability,
    pub(crate) operations: Operations,
    pub(crate) resizes: Resizes,
    pub(crate) weights: Weights,
    pub(crate) quotas: Quotas,
    preemptions: Preemptions,
    pub(crate) maintenance: Maintenance,
    pub(crate) masters: Masters,
    pub(crate) inverse_offers: InverseOffers,
    pub(crate) timers: Timers,
    pub(crate) throttle: Throttle,
    pub(crate) statistics: Statistics,
    /// Set while the master's disk is full: the error with which launches and new agents are
    /// rejected.
    pub(crate) shortage: Option<Refusal>,
    /// The bytes that the subscriptions of each principal have written since the disk became full.
    pub(crate) full_disk_writes: Budget<Option<Principal>>,
    pub(crate) output: Output,
}

impl Master {
    /// Creates an empty master for `term`. [`Master::recover`] fills it from the registry.
    pub(crate) fn empty(config: Config, term: u64, allocator: Box<dyn Allocator>) -> Self {
        let throttle = Throttle::new(&config.call_rates);
        Self {
            config,
            acls: Arc::default(),
            term,
            ids: Ids::default(),
            allocator,
            frameworks: Frameworks::default(),
            agents: Agents::default(),
            conditions: Conditions::default(),
            removal_rate: RemovalRate::default(),
            descriptions: Descriptions::default(),
            offers: Offers::default(),
            availability: Availability::default(),
            operations: Operations::default(),
            resizes: Resizes::default(),
            weights: Weights::default(),
            quotas: Quotas::default(),
            preemptions: Preemptions::default(),
            maintenance: Maintenance::default(),
            masters: Masters::default(),
            inverse_offers: InverseOffers::default(),
            timers: Timers::default(),
            throttle,
            statistics: Statistics::default(),
            shortage: None,
            full_disk_writes: Budget::per_holder(FULL_DISK_BYTES_MAX),
            output: Output::default(),
        }
    }

    /// Handles one input. Read the resulting effects with [`Master::poll_effect`].
    pub fn handle(&mut self, now: Now, input: Input) {
        match input {
            Input::Subscribe { stream, call, principal } => {
                self.statistics.subscribe_received(&call);
                self.subscribe(now, stream, *call, principal);
            }
            Input::Call { request, stream, call, task_infos } => {
                self.statistics.calls += 1;
                self.throttle_call(now, request, stream, call, task_infos);
            }
            Input::StreamClosed { stream } => self.stream_closed(now, stream),
            Input::AgentMessage { link, peer, principal, message } => {
                self.agent_message(now, link, peer, principal.map(Principal), *message);
            }
            Input::LinkClosed { link } => self.link_closed(now, link),
            Input::Suspicion { agent, suspicion } => {
                self.change_condition(now, &agent, |condition| condition.suspicion = suspicion);
            }
            Input::Unconfirmed { agent, since_unix_ns } => {
                self.set_unconfirmed(now, &agent, since_unix_ns);
            }
            Input::PortChecked { agent, blocked } => self.set_port_blocked(now, &agent, blocked),
            Input::DiskSpace { shortage } => {
                if shortage.is_none() {
                    self.full_disk_writes = Budget::per_holder(FULL_DISK_BYTES_MAX);
                }
                self.shortage = shortage;
            }
            Input::Acls(acls) => self.acls = acls,
            Input::KillTask { request, principal, framework, task, policy } => {
                let result = self.operator_kill(principal.as_deref(), framework, &task, policy);
                self.output.reply(request, result);
            }
            Input::ResizeTask { request, principal, framework, task, size } => {
                if let Err(refusal) =
                    self.operator_resize(now, request, principal.as_deref(), framework, &task, size)
                {
                    self.output.reply(request, Err(refusal));
                }
            }
            Input::Teardown { request, principal, framework } => {
                self.operator_teardown(now, request, principal.as_deref(), &framework);
            }
            Input::MarkAgentGone { request, agent } => self.mark_agent_gone(now, request, &agent),
            Input::Operate { request, agent, operation, principal } => {
                self.operator_operation(now, request, &agent, &operation, principal.as_deref());
            }
            Input::Explain { request, subject } => self.explain(now, request, &subject),
            Input::Usage { request } => {
                self.output.reply(request, Ok(Answer::Usage(Box::new(self.allocator.usage()))));
            }
            Input::Policy { request, policy } => {
                self.allocator.set_policy(now, *policy);
                self.output.reply(request, Ok(Answer::Done));
            }
            Input::Command { request, command } => self.operator_command(now, request, *command),
            Input::PutState(put) => {
                self.output.persist(Command::PutState(put));
            }
        }

        self.run_deferred_work(now);
    }

    /// Runs the timers that are due at `now`. Call it when the time from [`Master::poll_timeout`]
    /// has passed.
    pub fn handle_timeout(&mut self, now: Now) {
        while let Some(timer) = self.timers.pop_due(now.mono_ns) {
            match timer {
                Timer::Heartbeat(stream) => self.heartbeat(now, stream),
                Timer::Ping(link) => self.ping(now, link),
                Timer::Failover(framework) => self.failover_timeout(now, &framework),
                Timer::Reregister(agent) => self.reregister_timeout(now, &agent),
                Timer::Recovery => self.recovery_timeout(now),
                Timer::Removal => self.run_removals(now),
                Timer::RegistryGc => self.prune_registry(now),
                Timer::OfferTimeout(offer) => self.offer_timeout(now, &offer),
                Timer::InverseOffer(agent, _) => self.inverse_filter_expired(&agent),
                Timer::MoveDeadline(agent) => {
                    self.inverse_offers.clear_deadline(&mut self.timers, &agent);
                    self.agents.work_ended(&agent);
                }
                Timer::Throttle(limit) => self.throttle_timeout(now, limit),
            }
        }

        self.run_deferred_work(now);
    }

    /// Runs the work that is deferred until an input is fully handled: completing drains,
    /// requesting task lists from agents, allocation, unused offers, preemption, inverse offers and
    /// AVAILABILITY events.
    fn run_deferred_work(&mut self, now: Now) {
        self.complete_drains(now);
        self.request_task_lists();
        self.allocate_if_due(now);
        self.rescind_unused_offers(now);
        self.preempt_if_due(now);
        self.send_inverse_offers(now);
        let Self { allocator, agents, offers, frameworks, output, .. } = self;
        self.availability.publish(now, &mut **allocator, agents, offers, frameworks, output);
    }

    /// Returns the monotonic time at which [`Master::handle_timeout`] has to be called.
    pub fn poll_timeout(&self) -> Option<u64> {
        let preemption = self.preemptions.poll_timeout(&*self.allocator, &self.agents);
        [
            self.timers.next_due(),
            self.allocator.poll_timeout(),
            self.allocator.poll_rescission(&self.occupancy()),
            preemption,
            self.availability.next_due(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Takes the next effect.
    pub fn poll_effect(&mut self) -> Option<Effect> {
        self.output.poll()
    }

    /// Returns the counters and gauges for the metrics endpoints.
    pub fn statistics(&self) -> Statistics {
        let (connected, disconnected) = self.frameworks.count();
        let agents = self.agents.counts();
        Statistics {
            frameworks_connected: count(connected),
            frameworks_disconnected: count(disconnected),
            agents_connected: count(agents.connected),
            agents_active: count(agents.active),
            agents_disconnected: count(agents.disconnected),
            agents_may_resolve_secrets: self.agents.may_resolve_secrets(),
            agents_suspect: count(self.conditions.suspect_count()),
            agents_unreachable: count(agents.unreachable),
            agents_with_problems: count(self.conditions.problem_count()),
            frameworks_optimistic: count(self.availability.subscriber_count()),
            outstanding_offers: count(self.offers.len()),
            containers_preempted: self.preemptions.victim_count(),
            ..self.statistics.clone()
        }
    }

    /// Refuses a call that adds state while the master's disk is full.
    pub(crate) fn check_disk_space(&self) -> Result<(), Refusal> {
        match &self.shortage {
            Some(refusal) => Err(refusal.clone()),
            None => Ok(()),
        }
    }

    fn allocate_if_due(&mut self, now: Now) {
        if self.allocator.poll_timeout().is_some_and(|due| due <= now.mono_ns) {
            let allocations = self.allocator.allocate(now);
            self.make_offers(now, allocations);
        }
    }

    pub(crate) fn occupancy(&self) -> Cluster<'_> {
        Cluster { agents: &self.agents, frameworks: &self.frameworks, offers: &self.offers }
    }

    fn preempt_if_due(&mut self, now: Now) {
        let cluster =
            Cluster { agents: &self.agents, frameworks: &self.frameworks, offers: &self.offers };
        for offer in self.preemptions.advance(now, &mut *self.allocator, &cluster, &mut self.output)
        {
            self.rescind_offer(now, &offer);
        }
    }

    /// Sends an event, and counts it in the statistics of the framework that owns the stream, if
    /// any.
    pub(crate) fn send_event(&mut self, stream: StreamId, event: Event, after: Position) {
        let framework =
            self.frameworks.of_stream(stream).and_then(|id| self.statistics.framework(id));
        if let (Some(framework), Some(number)) = (framework, event.r#type) {
            framework.count_event(number);
        }
        self.output.send_event(stream, event, after);
    }

    /// Sends an ERROR event and closes the stream.
    pub(crate) fn send_error(&mut self, stream: StreamId, message: String) {
        let event = Event {
            r#type: Some(event::Type::Error as i32),
            error: Some(event::Error { message }),
            ..Event::default()
        };
        self.send_event(stream, event, Position(0));
        self.output.close_stream(stream);
    }

    /// Sends an UPDATE event, if the framework is connected.
    pub(crate) fn send_status(
        &mut self,
        framework: &FrameworkId,
        status: v1::TaskStatus,
        after: Position,
    ) {
        let Some(stream) = self.frameworks.stream_of(framework) else { return };
        let event = Event {
            r#type: Some(event::Type::Update as i32),
            update: Some(event::Update { status }),
            ..Event::default()
        };
        self.send_event(stream, event, after);
    }

    /// Writes the outcome of a framework's request to the audit log.
    pub(crate) fn audit(
        &mut self,
        framework: &FrameworkId,
        description: String,
        outcome: Result<(), &Refusal>,
    ) {
        let Some(framework) = self.frameworks.get(framework) else { return };
        let principal = framework.acl_principal().map(str::to_owned);
        let outcome = outcome.map_err(Refusal::shortened);
        let stream = framework.stream();
        self.output.audit(AuditRecord { principal, stream, description, outcome });
    }

    pub(crate) fn view_framework(&mut self, id: &FrameworkId) {
        let Some(framework) = self.frameworks.get(id) else { return };
        self.output.view(framework.to_view());
    }

    pub(crate) fn view_agent(&mut self, id: &AgentId) {
        if let Some(change) = self.agents.to_view(id, self.conditions.to_view(id)) {
            self.output.view(change);
        }
    }

    /// Updates the API view (the copy of the state that serves reads) with the task's state and its
    /// newest status.
    pub(crate) fn view_task(&mut self, framework: &FrameworkId, task: &TaskId) {
        let task = self.frameworks.task(framework, task);
        if let Some(task) = task {
            let change = ViewChange::TaskDelta(task.to_delta(task.last_status.clone()));
            self.output.view(change);
        }
    }
}

fn count(length: usize) -> i64 {
    i64::try_from(length).unwrap_or(i64::MAX)
}
