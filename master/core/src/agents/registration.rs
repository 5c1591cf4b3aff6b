//! Registration of new, disconnected and unreachable agents.

use std::collections::BTreeMap;
use std::net::IpAddr;

use bytes::Bytes;
use mezzo_proto::internal::v1::{ListTasks, Register, Registered, master_to_agent};
use mezzo_proto::storage::v1::agent_record;
use mezzo_proto::v1;
use mezzo_types::deliberate_bug::{Bug, is_on};
use mezzo_types::{AgentId, FrameworkId, Now, Position, Principal, Resources, validate_role};

use super::clones;
use super::conditions::Condition;
use super::departure::gone_message;
use super::reconciliation::{Reconciliation, RegistrationContext};
use super::volume_drivers::VolumeDrivers;
use crate::agents::Agent;
use crate::frameworks::roles_of;
use crate::input::LinkId;
use crate::master::Master;
use crate::refusal::{Refusal, conflict, invalid};
use crate::tasks::LaunchPosition;
use crate::timers::Timer;
use crate::{size, validation};

/// An agent whose `Register` message is valid.
struct Applicant {
    link: LinkId,
    peer: Option<IpAddr>,
    principal: Option<Principal>,
    /// The id from an earlier registration; `None` for a new agent.
    claimed_id: Option<AgentId>,
    info: v1::AgentInfo,
    total: Resources,
}

/// An agent that the master has admitted, but not yet answered.
struct Admission {
    id: AgentId,
    /// The log position that must be committed before the agent is answered.
    position: Position,
    is_new: bool,
    rebooted: bool,
    /// True if the agent was marked unreachable, so that frameworks consider its tasks lost. That
    /// includes an agent that was unreachable for so long that the registry forgot it.
    tasks_considered_lost: bool,
}

impl Master {
    /// Handles `Register`: admits the agent, reconciles its tasks, and replies `Registered` once
    /// the registry changes are committed.
    ///
    /// # Errors
    /// The agent may not join now; the caller must tell it and close its link. Gone agents and
    /// machines in maintenance are answered here instead, because they may have to shut down.
    pub(crate) fn register(
        &mut self,
        now: Now,
        link: LinkId,
        peer: Option<IpAddr>,
        principal: Option<Principal>,
        mut register: Register,
    ) -> Result<(), Refusal> {
        let applicant = self.check_registration(now, link, peer, principal, &mut register)?;
        if self.answer_early(now, &applicant, &register)? {
            return Ok(());
        }

        let admission = self.admit_agent(now, applicant, &mut register)?;
        let reconciliation = self.reconcile_registration(now, &admission, &register);
        self.answer_registration(link, &admission.id, &register, reconciliation);

        self.put_into_service(now, &admission.id, &register);
        self.record_address(now, admission, &register);
        Ok(())
    }

    /// Checks the agent's cluster, term, resources and domain, and the size of its message.
    fn check_registration(
        &self,
        now: Now,
        link: LinkId,
        peer: Option<IpAddr>,
        principal: Option<Principal>,
        register: &mut Register,
    ) -> Result<Applicant, Refusal> {
        let Some(info) = register.agent_info.clone() else {
            return Err(invalid!(
                "the agent's Register message has no agent_info, which is required"
            ));
        };

        // Check the agent's cluster before its raft term, because the terms of different clusters
        // are not comparable.
        let claimed_id = info.id.as_ref().map(AgentId::from);
        self.check_agent_id(now, claimed_id.as_ref())?;
        if register.highest_term > self.term && !is_on(Bug::MasterAdmitsLaterTerms) {
            return Err(conflict!(
                "the agent has seen term {} but this master leads in term {} (the term grows with \
                 each leader election): either this master is no longer the leader, or the agent \
                 was connected to another cluster or to a process that impersonated a master; if \
                 this is the right master, stop the agent, run `mezzo agent reset-term` on its \
                 machine and start it again",
                register.highest_term,
                self.term
            ));
        }

        size::reported_tasks([&mut register.tasks, &mut register.ending_tasks])?;
        let is_known = |framework: &str, task: &str| {
            self.frameworks.get(framework).is_some_and(|framework| framework.tasks().contains(task))
        };
        size::registration(register, is_known)?;

        let configured = Resources::from_proto(&info.resources)
            .map_err(|error| invalid!("agent_info.resources is invalid: {error}"))?;
        let total = Self::registered_total(&configured, &register.total_resources)?;
        self.check_domain(&info)?;
        Ok(Applicant { link, peer, principal, claimed_id, info, total })
    }

    /// Answers an agent that is gone, whose machine is down, or that must list its tasks first.
    /// Returns whether the agent was answered.
    ///
    /// # Errors
    /// The claimed id belongs to an agent of another principal, or to a machine that may still run.
    fn answer_early(
        &mut self,
        now: Now,
        applicant: &Applicant,
        register: &Register,
    ) -> Result<bool, Refusal> {
        let link = applicant.link;
        let claimed_id = applicant.claimed_id.as_ref();

        if let Some(id) = claimed_id
            && self.agents.is_gone(id)
        {
            self.refuse_link(link, &gone_message(id), true);
            return Ok(true);
        }
        self.check_agent_principal(claimed_id, applicant.principal.as_deref())?;
        if let Some(agent) = claimed_id.and_then(|id| self.agents.get_mut(id)) {
            let is_suspect = self.conditions.get(&agent.id).suspicion.is_some();
            clones::check_boot(now, agent, is_suspect, &register.boot_id, applicant.peer)?;
        }
        if self.reject_if_machine_down(now, link, &applicant.info, &register.ip, claimed_id) {
            return Ok(true);
        }

        if !register.task_digest.is_empty() && !self.digest_matches(claimed_id, register) {
            let list_tasks = master_to_agent::Message::ListTasks(ListTasks::default());
            self.output.send_agent(link, list_tasks, Position(0));
            return Ok(true);
        }
        Ok(false)
    }

    /// Makes room for the agent within the limits of its principal, and records it as connected.
    fn admit_agent(
        &mut self,
        now: Now,
        mut applicant: Applicant,
        register: &mut Register,
    ) -> Result<Admission, Refusal> {
        let claimed_id = applicant.claimed_id.as_ref();
        if claimed_id.is_none() {
            // A new agent cannot have tasks from this cluster, so ignore any that it reports.
            register.tasks.clear();
            register.executors.clear();
            register.frameworks.clear();
            register.operations.clear();
            register.ending_tasks.clear();
        }
        self.frameworks.check_reported(&register.frameworks)?;

        if applicant.principal.is_none()
            && let Some(known) = claimed_id.and_then(|id| self.agents.get(id))
        {
            applicant.principal = known.principal().cloned();
        }
        self.agents.check_resource_names(&applicant.principal, &applicant.info)?;
        let bytes = size::of_agent(&applicant.info, &register.total_resources);
        self.make_room_for_agent(now, claimed_id, &applicant.principal, bytes)?;

        Ok(self.record_agent(now, applicant, register))
    }

    /// Gives the agent its id and its new link, and persists its record if that has changed.
    fn record_agent(&mut self, now: Now, applicant: Applicant, register: &Register) -> Admission {
        let Applicant { link, peer, principal, claimed_id, mut info, total } = applicant;
        let is_new = claimed_id.is_none();
        let (id, mut position) = match claimed_id {
            Some(id) => {
                self.skip_agent_id(&id);
                (id, Position(0))
            }
            None => self.next_agent_id(now),
        };
        info.id = Some((&id).into());
        let mut agent = Agent::new(id.clone(), info, total, &register.total_resources, principal);
        agent.peer = peer;

        let previous = self.agents.get(&id);
        let was_unreachable = previous.is_some_and(|agent| agent.is_unreachable());
        let rebooted = previous.is_some_and(|agent| agent.boot_id != register.boot_id);
        let tasks_considered_lost = was_unreachable || !is_new && previous.is_none();
        let has_changed = previous.is_none_or(|previous| {
            previous.info != agent.info
                || previous.confirmed_total != agent.confirmed_total
                || previous.principal() != agent.principal()
                || previous.peer != agent.peer
        });

        if let Some(old_link) = previous.and_then(|agent| agent.link()) {
            self.unlink(now, &id);
            self.refuse_link(
                old_link,
                "the master closes this connection because the agent registered again on another \
                 connection",
                false,
            );
        }
        if is_new {
            self.statistics.agents_registered += 1;
        } else {
            self.statistics.agents_reregistered += 1;
        }
        self.connect_agent(now, link, agent, register);

        if has_changed || rebooted || was_unreachable {
            position = position.max(self.persist_agent(now, &id, agent_record::State::Admitted));
        }
        Admission { id, position, is_new, rebooted, tasks_considered_lost }
    }

    /// Reconciles the master's frameworks, tasks, executors and operations with the agent's report.
    /// The returned position covers all registry changes of this registration.
    fn reconcile_registration(
        &mut self,
        now: Now,
        admission: &Admission,
        register: &Register,
    ) -> Reconciliation {
        let id = &admission.id;
        let frameworks_position = self.adopt_frameworks(now, register);

        let context = RegistrationContext {
            last_launch: last_launch(register),
            rebooted: admission.rebooted,
            tasks_considered_lost: admission.tasks_considered_lost,
            reportable: self.reportable_resources(id),
        };
        let reconciliation = if register.task_digest.is_empty() {
            self.reconcile_agent_tasks(now, id, &register.tasks, &context)
        } else {
            Reconciliation::default()
        };
        self.settle_executors(id, &register.executors, &context.reportable);
        self.settle_ending(now, id, register);
        let operations_position =
            self.settle_operations(id, &register.operations, context.last_launch);

        let position = admission
            .position
            .max(frameworks_position)
            .max(reconciliation.position)
            .max(operations_position);
        if let Some(agent) = self.agents.get_mut(id) {
            agent.admitted_position = position;
        }
        Reconciliation { position, ..reconciliation }
    }

    /// Sends `Registered`, followed by the messages that the agent has missed.
    fn answer_registration(
        &mut self,
        link: LinkId,
        id: &AgentId,
        register: &Register,
        reconciliation: Reconciliation,
    ) {
        let registered = Registered {
            agent_id: id.to_string(),
            term: self.term,
            ping_timeout_ms: u64::try_from(self.ping_deadline().as_millis()).unwrap_or(u64::MAX),
            takes_digests: true,
            // The key that signs access tokens for this agent. It must be random, and this state
            // machine cannot generate random numbers, so the master's I/O layer fills it in.
            token_key: Bytes::new(),
            // The I/O layer sends the heartbeats, and announces them here.
            heartbeat_interval_ms: 0,
        };
        self.output.send_agent(
            link,
            master_to_agent::Message::Registered(registered),
            reconciliation.position,
        );

        self.resend_missed_messages(link, id, register, reconciliation.duplicates);
        self.repeat_drain(link, id);
    }

    /// Makes a registered agent known to the allocator and the API.
    fn put_into_service(&mut self, now: Now, id: &AgentId, register: &Register) {
        self.add_to_allocator(now, id);
        let condition = Condition {
            unconfirmed_since_unix_ns: None,
            suspicion: None,
            shutting_down: register.shutting_down,
            deactivated: self.agents.get(id).is_some_and(|agent| agent.deactivated),
            problems: self.read_problems(&register.problems),
        };
        self.set_condition(now, id, condition);

        self.view_agent(id);
        self.queue_task_list_request(id);
    }

    /// Records the address at which the agent registered. A new agent becomes the successor of the
    /// agent that it replaces on its machine.
    fn record_address(&mut self, now: Now, admission: Admission, register: &Register) {
        let Admission { id, is_new, .. } = admission;
        let displaced = self.agents.claim_address(&id);
        if is_new
            && let Some(old) = self.agents.predecessor(&id, &register.former_agent_id, displaced)
            && let Some(agent) = self.agents.get_mut(&old)
        {
            agent.successor = Some(id);
            self.remove_if_replaced(now, &old);
        }
    }

    /// Returns how long an agent should wait for a ping before it considers the connection dead.
    fn ping_deadline(&self) -> std::time::Duration {
        self.config.agent_ping_timeout * (self.config.max_agent_ping_timeouts + 1)
    }

    /// Replaces the agent's record with `agent` and starts to ping it. The tasks, executors,
    /// operations and drain state of the old record are kept.
    fn connect_agent(&mut self, now: Now, link: LinkId, mut agent: Agent, register: &Register) {
        self.cancel_removal(&agent.id);
        self.forget_ending(&agent.id);
        match self.agents.remove(&agent.id) {
            Some(previous) => {
                if let Some(due) = previous.reregister_due_ns {
                    self.timers.cancel(due, Timer::Reregister(agent.id.clone()));
                }
                agent.inherit_from(previous);
            }
            // The master has no record of the agent, but may have had one earlier in this raft term
            // and sent it launches. Launches have sequence numbers, and the agent ignores numbers
            // that it has already seen. So continue the numbering after the last launch that the
            // agent reports.
            None => {
                let last = last_launch(register);
                agent.last_launch =
                    if last.term == self.term { last } else { LaunchPosition::default() };
            }
        }

        if !register.lacks_secret_resolver {
            self.agents.add_secret_resolver(agent.id.clone());
        }
        agent.version = register.version.clone();
        agent.release = register.release.clone();
        agent.boot_id = register.boot_id.clone();
        agent.ip = register.ip.clone();
        agent.supports_preemption = register.supports_preemption;
        agent.reports_ended_frameworks = register.reports_ended_frameworks;
        agent.volume_drivers = VolumeDrivers::new(&register.volume_drivers);

        agent.registered_unix_ns = now.unix_ns;
        // The agent owes no answer before its first ping.
        agent.received_since_ping = true;
        agent.ping_due_ns = now.plus(self.config.agent_ping_timeout);
        self.timers.set(agent.ping_due_ns, Timer::Ping(link));
        self.agents.insert_connected(now, link, agent);
    }

    /// Frees `bytes` of the principal's memory budget for a registering agent, by removing the
    /// records of idle, disconnected agents. Returns the rejection message if that is not enough,
    /// or if the principal registers new agents too fast.
    fn make_room_for_agent(
        &mut self,
        now: Now,
        claimed_id: Option<&AgentId>,
        principal: &Option<Principal>,
        bytes: usize,
    ) -> Result<(), Refusal> {
        match claimed_id.and_then(|id| self.agents.get(id)) {
            Some(agent) if !agent.may_be_forgotten() => {
                return self.agents.check_growth(agent, bytes);
            }
            Some(_) => {}
            None => self.agents.check_registration_rate(now, principal, bytes)?,
        }

        while let Some(id) = self.agents.next_to_forget(claimed_id, principal, bytes)? {
            self.forget_agent(now, &id);
        }
        Ok(())
    }

    /// Adds the frameworks that have tasks or executors on the agent but are unknown to the master,
    /// for example because the registry was lost. They start disconnected. A framework with an
    /// invalid id or role is not added, because it could never subscribe, yet would be stored in
    /// the registry and loaded by every later leader.
    fn adopt_frameworks(&mut self, now: Now, register: &Register) -> Position {
        let min_failover_timeout = self.config.agent_reregister_timeout;
        let mut position = Position(0);
        for info in &register.frameworks {
            let Some(id) = info.id.as_ref().map(FrameworkId::from) else { continue };
            let owns_task =
                |task: &mezzo_proto::internal::v1::AgentTask| task.framework_id == id.as_str();
            let owns_executor = |executor: &mezzo_proto::internal::v1::AgentExecutor| {
                executor.framework_id == id.as_str()
            };

            if self.frameworks.contains(&id)
                || self.frameworks.completed().contains(&id)
                || validation::id::check("framework_info.id", id.as_str()).is_err()
                || roles_of(info).iter().any(|role| validate_role(role).is_err())
                || !(register.tasks.iter().any(owns_task)
                    || register.executors.iter().any(owns_executor))
            {
                continue;
            }

            position =
                self.admit_disconnected(now, &id, info.clone(), min_failover_timeout).max(position);
        }
        position
    }

    /// Adds the agent to the allocator, with the resources that its tasks and executors hold.
    fn add_to_allocator(&mut self, now: Now, id: &AgentId) {
        let Some(agent) = self.agents.get_mut(id) else { return };
        let mut used: BTreeMap<(FrameworkId, String), Resources> = BTreeMap::new();
        for (framework, task) in agent.tasks() {
            let task = self.frameworks.task(framework, task);
            let Some(task) = task.filter(|task| task.holds_resources) else { continue };
            *used.entry((framework.clone(), task.role.clone())).or_default() += &task.resources;
        }
        for ((framework, _), executor) in &agent.executors {
            let key = (framework.clone(), executor.role.clone());
            *used.entry(key).or_default() += &executor.resources;
        }

        let held: Resources = used.values().chain(agent.ending_resources()).sum();
        agent.excess = held.unallocated().without(&agent.total).non_shared().non_revocable();

        let deactivated = agent.deactivated;
        let options = agent.allocator_options(self.config.master_info.domain.as_ref());
        self.allocator.add_agent(now, id, agent.total.clone(), used, options);
        for (framework, resources) in &agent.ending_resources {
            self.allocator.charge(framework, id, resources);
        }
        if deactivated {
            self.allocator.deactivate_agent(id);
        }

        self.report_maintenance(id);
        self.inverse_offers.mark_changed(id);
    }
}

/// Returns the sequence number of the last launch that the agent received.
pub(super) fn last_launch(register: &Register) -> LaunchPosition {
    register.last_launch.unwrap_or_default().into()
}
