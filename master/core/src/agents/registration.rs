//! Registration of new, disconnected and unreachable agents.

use std::collections::BTreeMap;
use std::net::IpAddr;

use bytes::Bytes;
use mezzo_proto::internal::v1::{ListTasks, Register, Registered, master_to_agent};
use mezzo_proto::storage::v1::agent_record;
use mezzo_types::deliberate_bug::{Bug, is_on};
use mezzo_types::{AgentId, FrameworkId, Now, Position, Principal, Resources, validate_role};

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
        size::registration(&register, is_known)?;
        let configured = Resources::from_proto(&info.resources)
            .map_err(|error| invalid!("agent_info.resources is invalid: {error}"))?;
        let total = Self::registered_total(&configured, &register.total_resources)?;
        self.check_domain(&info)?;
        if let Some(id) = &claimed_id
            && self.agents.is_gone(id)
        {
            self.refuse_link(link, &gone_message(id), true);
            return Ok(());
        }
        self.check_agent_principal(claimed_id.as_ref(), principal.as_deref())?;
        if self.reject_if_machine_down(now, link, &info, &register.ip, claimed_id.as_ref()) {
            return Ok(());
        }
        if !register.task_digest.is_empty() && !self.digest_matches(claimed_id.as_ref(), &register)
        {
            let list_tasks = master_to_agent::Message::ListTasks(ListTasks::default());
            self.output.send_agent(link, list_tasks, Position(0));
            return Ok(());
        }
        let is_reregistration = claimed_id.is_some();
        if !is_reregistration {
            // A new agent cannot have tasks from this cluster, so ignore any that it reports.
            register.tasks.clear();
            register.executors.clear();
            register.frameworks.clear();
            register.operations.clear();
            register.ending_tasks.clear();
        }
        self.frameworks.check_reported(&register.frameworks)?;
        let principal =
            principal.or_else(|| self.agents.get(claimed_id.as_ref()?)?.principal().cloned());
        self.agents.check_resource_names(&principal, &info)?;
        let bytes = size::of_agent(&info, &register.total_resources);
        self.make_room_for_agent(now, claimed_id.as_ref(), &principal, bytes)?;
        let (id, mut admitted_position) = match claimed_id {
            Some(id) => {
                self.skip_agent_id(&id);
                (id, Position(0))
            }
            None => self.next_agent_id(now),
        };
        let previous = self.agents.get(&id);
        let old_link = previous.and_then(|agent| agent.link());
        let was_unreachable = previous.is_some_and(|agent| agent.is_unreachable());
        let rebooted = previous.is_some_and(|agent| agent.boot_id != register.boot_id);
        // Frameworks consider the agent's tasks lost if it was marked unreachable. That includes an
        // agent that was unreachable for so long that the registry forgot it.
        let tasks_considered_lost = was_unreachable || is_reregistration && previous.is_none();
        let old_info = previous.map(|agent| agent.info.clone());
        let old_total = previous.map(|agent| agent.confirmed_total.clone());
        let old_principal = previous.and_then(|agent| agent.principal().cloned());
        let has_new_peer = previous.is_some_and(|agent| agent.peer != peer);
        if let Some(old_link) = old_link {
            self.unlink(now, &id);
            self.refuse_link(
                old_link,
                "the master closes this connection because the agent registered again on another \
                 connection",
                false,
            );
        }
        if is_reregistration {
            self.statistics.agents_reregistered += 1;
        } else {
            self.statistics.agents_registered += 1;
        }
        let has_new_principal = principal != old_principal;
        let mut info = info;
        info.id = Some((&id).into());
        let mut agent = Agent::new(id.clone(), info, total, &register.total_resources, principal);
        agent.peer = peer;
        self.connect_agent(now, link, agent, &register);
        let agent = self.agents.get(&id);
        let changed = agent.map(|a| &a.info) != old_info.as_ref()
            || agent.map(|a| &a.confirmed_total) != old_total.as_ref();
        if changed || has_new_principal || has_new_peer || rebooted || was_unreachable {
            admitted_position =
                admitted_position.max(self.persist_agent(now, &id, agent_record::State::Admitted));
        }
        admitted_position = admitted_position.max(self.adopt_frameworks(now, &register));
        let reportable = self.reportable_resources(&id);
        let context = RegistrationContext {
            last_launch: last_launch(&register),
            rebooted,
            tasks_considered_lost,
            reportable,
        };
        let reconciliation = if register.task_digest.is_empty() {
            self.reconcile_agent_tasks(now, &id, &register.tasks, &context)
        } else {
            Reconciliation::default()
        };
        self.settle_executors(&id, &register.executors, &context.reportable);
        self.settle_ending(now, &id, &register);
        let operations_position =
            self.settle_operations(&id, &register.operations, context.last_launch);
        let admitted_position =
            admitted_position.max(reconciliation.position).max(operations_position);
        if let Some(agent) = self.agents.get_mut(&id) {
            agent.admitted_position = admitted_position;
        }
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
            admitted_position,
        );
        self.resend_missed_messages(link, &id, &register, reconciliation.duplicates);
        self.repeat_drain(link, &id);
        self.add_to_allocator(now, &id);
        let condition = Condition {
            suspicion: None,
            shutting_down: register.shutting_down,
            problems: self.read_problems(&register.problems),
        };
        self.set_condition(now, &id, condition);
        self.view_agent(&id);
        self.queue_task_list_request(&id);
        let displaced = self.agents.claim_address(&id);
        if !is_reregistration
            && let Some(old) = self.agents.predecessor(&id, &register.former_agent_id, displaced)
            && let Some(agent) = self.agents.get_mut(&old)
        {
            agent.successor = Some(id);
            self.remove_if_replaced(now, &old);
        }
        Ok(())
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
        agent.owes_completed_tasks &= register.lists_completed_tasks;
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
