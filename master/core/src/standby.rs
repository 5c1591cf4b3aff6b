//! A follower's up-to-date copy of the leader's data structures. With this copy, the time to become
//! the leader does not grow with the size of the cluster.

use std::sync::Arc;

use mezzo_master_allocator::Allocator;
use mezzo_proto::storage::v1::command::Command as Kind;
use mezzo_proto::storage::v1::{
    AgentRecord, Command, FrameworkRecord, Placement, TaskKey, agent_record, framework_record,
};
use mezzo_proto::v1;
use mezzo_types::{AgentId, FrameworkId, Now, Principal, Resources, TaskId};

use crate::agents::{Agent, identifying_info};
use crate::config::Config;
use crate::effect::{Effect, ViewChange};
use crate::frameworks::{Framework, FrameworkOwner, allocator_options};
use crate::ids::Ids;
use crate::master::Master;
use crate::registry::Registry;
use crate::tasks::{LaunchPosition, Task};
use crate::timers::Timer;
use crate::validation::ConstraintsOfRoles;

/// The state of a master that is not the leader. It must receive every committed command, in order.
pub struct Standby {
    /// Holds the agents, frameworks and tasks. It receives no inputs until this master becomes the
    /// leader.
    master: Master,
    /// The parts of the registry that `master` does not hold, such as operator settings and id
    /// counters. They are small.
    cluster_state: Registry,
}

impl Standby {
    /// Creates a standby with an empty registry.
    pub fn new(config: Config, allocator: Box<dyn Allocator>) -> Self {
        Self { master: Master::empty(config, 0, allocator), cluster_state: Registry::default() }
    }

    /// Loads a complete registry.
    pub fn load(&mut self, now: Now, registry: &Registry) {
        for (id, record) in &registry.frameworks {
            self.put_framework(now, id, record);
        }
        self.view_completed_frameworks(registry);
        for (id, record) in &registry.agents {
            self.put_agent(now, id, record);
        }
        for placement in registry.placements.values() {
            self.place(placement);
        }

        self.cluster_state = Registry {
            operations: registry.operations.clone(),
            weights: registry.weights.clone(),
            maintenance: registry.maintenance.clone(),
            masters: registry.masters.clone(),
            format: registry.format,
            counters: registry.counters.clone(),
            ..Registry::default()
        };

        if !registry.weights.is_empty() {
            self.master.output.view(ViewChange::Weights(registry.weights.clone()));
        }
        if !registry.quotas.is_empty() {
            self.master.adopt_quotas(now, registry.quotas.values().cloned().collect());
        }
    }

    /// Applies one committed command. The result is the same as applying the command with
    /// [`Registry::apply`] and then loading that registry with [`Standby::load`].
    pub fn apply(&mut self, now: Now, command: &Command) {
        match &command.command {
            Some(Kind::PutAgent(put)) => {
                let Some(record) = &put.agent else { return };
                let Some(id) = record.info.as_ref().and_then(|info| info.id.as_ref()) else {
                    return;
                };
                self.put_agent(now, &id.into(), record);
            }
            Some(Kind::RemoveAgent(remove)) => {
                let id = AgentId::from(remove.agent_id.as_str());
                let agent = self.take_agent(&id);
                self.forget_tasks_of(agent);
                self.master.output.view(ViewChange::AgentRemoved(id));
            }
            Some(Kind::PutFramework(put)) => {
                let Some(record) = &put.framework else { return };
                let Some(id) = record.info.as_ref().and_then(|info| info.id.as_ref()) else {
                    return;
                };
                self.put_framework(now, &id.into(), record);
            }
            Some(Kind::RemoveFramework(remove)) => {
                let id = FrameworkId::from(remove.framework_id.as_str());
                self.complete_framework(now, &id);
                self.master.frameworks.unban(&id);
            }
            Some(Kind::PlaceTasks(place)) => {
                for placement in &place.placements {
                    self.place(placement);
                }
            }
            Some(Kind::ForgetTasks(forget)) => {
                for task in &forget.tasks {
                    self.forget_placement(task);
                }
            }
            Some(Kind::EndResize(end)) => {
                if let Some(placement @ Placement { framework_id, task_id, .. }) = &end.placement {
                    self.forget_placement(&TaskKey {
                        framework_id: framework_id.clone(),
                        task_id: task_id.clone(),
                    });
                    self.place(placement);
                }
                if let Some(operation) = &end.operation {
                    self.cluster_state.put_operation(operation);
                }
            }
            Some(Kind::PutWeights(_)) => {
                self.cluster_state.apply(command);
                self.master.output.view(ViewChange::Weights(self.cluster_state.weights.clone()));
            }
            Some(Kind::PutQuotas(put)) => self.master.adopt_quotas(now, put.quotas.clone()),
            _ => self.cluster_state.apply(command),
        }
    }

    /// Returns the next update for the API view (the copy of the state that serves reads). A
    /// standby produces no other effects.
    pub fn poll_view(&mut self) -> Option<ViewChange> {
        match self.master.poll_effect()? {
            Effect::View(change) => Some(*change),
            _ => None,
        }
    }

    /// Returns the state other than agents, frameworks and tasks: masters, counters and operator
    /// settings.
    pub fn cluster_state(&self) -> &Registry {
        &self.cluster_state
    }

    /// Returns the agents, frameworks and tasks with which this master would begin to lead.
    pub fn master(&self) -> &Master {
        &self.master
    }

    /// Turns the standby into the leader of `term`. `info` describes this master.
    ///
    /// Known frameworks and agents start disconnected. Each agent is reconciled and offered as soon
    /// as it reregisters, without waiting for other agents. Agents that do not reregister within
    /// the reregister timeout are marked unreachable.
    pub fn lead(self, now: Now, term: u64, info: v1::MasterInfo) -> Master {
        let Self { mut master, cluster_state } = self;
        master.term = term;
        let reregister_timeout = master.config.agent_reregister_timeout;
        master.ids = Ids::recover(now, &cluster_state.counters, &info.id, reregister_timeout);
        master.config.master_info = info;

        let frameworks: Vec<FrameworkId> =
            master.frameworks.iter().map(|framework| framework.id().clone()).collect();
        for id in frameworks {
            master.start_failover(now, &id, reregister_timeout);
        }

        master.mark_unreachable_tasks();
        master.recover_operations(&cluster_state);
        master.recover_settings(now, &cluster_state);

        master.agents.begin_recovery();
        master.timers.set(now.plus(reregister_timeout), Timer::Recovery);
        master.schedule_pruning(now);
        master
    }

    fn put_framework(&mut self, now: Now, id: &FrameworkId, record: &FrameworkRecord) {
        let Some(mut info) = record.info.clone() else { return };
        if !record.principal.is_empty() {
            // Prefer the authenticated principal. It may differ from the claim in `info`.
            info.principal = Some(record.principal.clone());
        }

        let principal = Principal::non_empty(&record.principal);
        if record.state() == framework_record::State::Completed {
            self.complete_framework(now, id);
            self.master.frameworks.ban(id.clone(), principal);
            return;
        }

        let master = &mut self.master;
        let before = master.frameworks.remove(id);
        if before.is_some() {
            master.allocator.remove_framework(id);
        }

        let constraints = ConstraintsOfRoles::default();
        let mut framework = Framework::new(id.clone(), info, principal, &constraints);
        framework.restore(record);
        let mut options = allocator_options(framework.info(), &[], constraints);
        if framework.owner() == FrameworkOwner::Unknown {
            options.principal = None;
        }
        master.allocator.add_framework(now, id, options);
        master.allocator.deactivate_framework(id);

        if let Some(before) = before {
            framework.keep_tasks(before);
        }
        master.frameworks.insert(framework);
        master.view_framework(id);
    }

    /// Adds the most recently removed frameworks to the API view, so that it can list their tasks.
    /// Skips records without a user, because the ACLs cannot be applied to them.
    fn view_completed_frameworks(&mut self, registry: &Registry) {
        let mut completed: Vec<_> = registry
            .frameworks
            .iter()
            .filter(|(_, record)| record.state() == framework_record::State::Completed)
            .filter_map(|(id, record)| Some((record, id, record.info.as_ref()?)))
            .filter(|(.., info)| !info.user.is_empty())
            .collect();
        completed.sort_by_key(|(record, ..)| record.since_unix_ns);
        let excess = completed.len().saturating_sub(self.master.config.completed_frameworks);

        for (record, id, info) in completed.into_iter().skip(excess) {
            let unix_ns = record.since_unix_ns;
            let owner = match Principal::non_empty(&record.principal) {
                Some(principal) => FrameworkOwner::Authenticated(principal),
                // The record of a completed framework keeps no claim.
                None => FrameworkOwner::Unauthenticated(None),
            };
            self.master.output.view(ViewChange::Framework {
                info: info.clone(),
                owner,
                offer_constraints: Arc::default(),
                connected: false,
                active: false,
                recovered: true,
                registered_unix_ns: unix_ns,
                reregistered_unix_ns: None,
            });
            self.master.output.view(ViewChange::FrameworkCompleted { id: id.clone(), unix_ns });
        }
    }

    /// Removes a completed framework and its tasks.
    fn complete_framework(&mut self, now: Now, id: &FrameworkId) {
        let master = &mut self.master;
        let Some(mut framework) = master.frameworks.remove(id) else { return };
        master.allocator.remove_framework(id);
        for task in framework.take_tasks().into_sorted() {
            master.allocator.recover_awaited(&task.agent, &task.role, &task.resources);
            master.agents.remove_task(&task.agent, &(task.framework, task.id));
        }
        master.output.view(ViewChange::FrameworkCompleted { id: id.clone(), unix_ns: now.unix_ns });
    }

    fn put_agent(&mut self, now: Now, id: &AgentId, record: &AgentRecord) {
        let Some(info) = record.info.clone() else { return };
        let before = self.take_agent(id);
        if record.state() == agent_record::State::Gone {
            self.forget_tasks_of(before);
            self.master.remember_gone(info, record.since_unix_ns);
            return;
        }

        let unreachable = record.state() == agent_record::State::Unreachable;
        // For an unreachable agent, keep only the id, hostname and port.
        let info = if unreachable { identifying_info(&info) } else { info };
        let configured = Resources::from_proto(&info.resources).unwrap_or_default();
        let total =
            Master::registered_total(&configured, &record.total_resources).unwrap_or(configured);
        let total_resources = if unreachable { &[][..] } else { &record.total_resources };

        let principal = Principal::non_empty(&record.principal);
        let mut agent = Agent::new(id.clone(), info, total, total_resources, principal);
        agent.restore(record);
        if let Some(before) = before {
            agent.keep_tasks(before);
        }

        let master = &mut self.master;
        if unreachable {
            master.agents.insert_unreachable(record.since_unix_ns, agent);
        } else {
            master.agents.insert_recovered(now, agent);
            master.conditions.restore(id, record, &mut master.output);
        }
        if !unreachable && !master.quotas.is_empty() {
            master.charge_recovered_agent(id);
        }
        master.view_agent(id);
    }

    /// Removes an agent from the table, the allocator and the list of gone agents.
    fn take_agent(&mut self, id: &AgentId) -> Option<Agent> {
        let master = &mut self.master;
        master.allocator.remove_agent(id);
        master.conditions.forget(id, &mut master.output);
        master.agents.unban(id);
        master.agents.remove(id)
    }

    /// Removes the tasks of a removed agent from their frameworks.
    fn forget_tasks_of(&mut self, agent: Option<Agent>) {
        for (framework, task) in agent.iter().flat_map(|agent| agent.tasks()) {
            self.master.frameworks.remove_task(framework, task);
        }
    }

    fn place(&mut self, placement: &Placement) {
        let framework_id = FrameworkId::from(placement.framework_id.as_str());
        let id = TaskId::from(placement.task_id.as_str());
        let master = &mut self.master;
        if !master.frameworks.contains(&framework_id) {
            return;
        }
        let Some(agent) = master.agents.get(&placement.agent_id) else { return };

        let agent = agent.id().clone();
        let key = (framework_id, id);
        master.agents.insert_task(&agent, key.clone());

        let resources = Resources::from_proto(&placement.resources).unwrap_or_default();
        let launch =
            LaunchPosition { term: placement.launch_term, sequence: placement.launch_sequence };
        let task = Task::new(key, agent, placement.role.clone(), resources, launch);
        master.allocator.charge_awaited(&task.agent, &task.role, &task.resources);
        master.frameworks.insert_task(task);
    }

    fn forget_placement(&mut self, key: &TaskKey) {
        let framework_id = FrameworkId::from(key.framework_id.as_str());
        let id = TaskId::from(key.task_id.as_str());
        let Some(task) = self.master.frameworks.remove_task(&framework_id, &id) else { return };
        self.master.allocator.recover_awaited(&task.agent, &task.role, &task.resources);
        self.master.agents.remove_task(&task.agent, &(framework_id, task.id));
    }
}

impl Master {
    /// Creates the leader of `term` from a registry, by loading and promoting a [`Standby`].
    pub fn recover(
        config: Config,
        term: u64,
        registry: &Registry,
        allocator: Box<dyn Allocator>,
        now: Now,
    ) -> Self {
        let info = config.master_info.clone();
        let mut standby = Standby::new(config, allocator);
        standby.load(now, registry);
        standby.lead(now, term, info)
    }

    /// Marks the tasks of unreachable agents as unreachable. Other tasks get their state when their
    /// agents reregister.
    fn mark_unreachable_tasks(&mut self) {
        for (since, id) in self.agents.unreachable().clone() {
            let Some(agent) = self.agents.get(&id) else { continue };
            for (framework, task) in agent.tasks().clone() {
                let Some(mut task) = self.frameworks.task_mut(&framework, &task) else { continue };
                task.holds_resources = false;
                task.unreachable_since_unix_ns = Some(since);
                task.count(&mut self.statistics);
                let change = ViewChange::Task(task.to_view(None));
                self.output.view(change);
            }
        }
    }
}
