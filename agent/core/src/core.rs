//! The state, and how an input finds its way.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use mezzo_proto::internal::v1::{AgentToMaster, LaunchPosition, MasterToAgent, agent_to_master};
use mezzo_proto::storage::v1::AgentIdentity;
use mezzo_proto::{memory_of, v1};
use mezzo_status_updates::UpdateStreams;
use mezzo_types::{ContainerId, FrameworkId, IdSource, Now, Position, Resources, Uuid16};

use crate::backlog::Outgoing;
use crate::config::Config;
use crate::descriptions::Descriptions;
use crate::drain::Draining;
use crate::effect::{Change, Effect, Persist, TaskView, ViewChange};
use crate::executor::{Executor, ExecutorKey};
use crate::input::{Input, LinkId};
use crate::link::Link;
use crate::memory_budget::MemoryBudget;
use crate::operation::{Applying, Operation, OutgoingOperation};
use crate::statistics::Statistics;
use crate::task::{Container, Framework, Task, TaskKey};
use crate::timers::{Timer, Timers};

/// The agent's state machine. Made by [`Core::recover`], also at the first start.
#[derive(Debug)]
pub struct Core {
    pub(crate) config: Config,
    /// `info.id` is set once a master admitted the agent.
    pub(crate) identity: AgentIdentity,
    pub(crate) last_launch: LaunchPosition,
    pub(crate) frameworks: BTreeMap<FrameworkId, Framework>,
    pub(crate) tasks: BTreeMap<TaskKey, Task>,
    /// Those that have not ended. Command tasks have none.
    pub(crate) executors: BTreeMap<ExecutorKey, Executor>,
    /// Every container of which something may be left.
    pub(crate) containers: BTreeMap<ContainerId, Container>,
    /// Containers of nobody that were found at the start and are being destroyed.
    pub(crate) strangers: BTreeSet<ContainerId>,
    /// Memory of tasks, executors and what frameworks say of themselves.
    pub(crate) task_memory: MemoryBudget<FrameworkId>,
    pub(crate) descriptions: Descriptions,
    pub(crate) updates: UpdateStreams<TaskKey, Outgoing>,
    /// Memory of updates that wait for an acknowledgement.
    pub(crate) update_memory: MemoryBudget<FrameworkId>,
    /// What the agent has: what it was configured with, as operations left it.
    pub(crate) total: Resources,
    pub(crate) operations: BTreeMap<Uuid16, Operation>,
    pub(crate) operation_updates: UpdateStreams<Uuid16, OutgoingOperation>,
    /// Its directories are being made; the master's orders wait.
    pub(crate) applying: Option<Applying>,
    pub(crate) waiting: VecDeque<MasterToAgent>,
    pub(crate) link: Option<Link>,
    /// The masters of the cluster know tasks by their digest. Forgotten by a restart.
    pub(crate) takes_digests: bool,
    pub(crate) timers: Timers,
    pub(crate) ids: IdSource,
    pub(crate) effects: VecDeque<Effect>,
    /// Of the last Persist.
    pub(crate) position: Position,
    pub(crate) leaving: Option<Leaving>,
    pub(crate) draining: Option<Draining>,
    /// Why nothing new can be written down, if so: launches are refused with it.
    pub(crate) shortage: Option<String>,
    pub(crate) statistics: Statistics,
}

/// The agent ends all tasks and goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Leaving {
    /// Why, if it was not asked to.
    pub(crate) reason: Option<String>,
    /// The master knows, or would not listen.
    pub(crate) told: bool,
    /// Nothing is left to be done.
    pub(crate) done: bool,
    /// The master is told when all tasks have ended, not before.
    pub(crate) tells_last: bool,
}

impl Core {
    pub fn handle(&mut self, now: Now, input: Input) {
        match input {
            Input::LinkUp { link } => self.link_up(now, link),
            Input::LinkDown { link } => self.link_down(link),
            Input::Master { link, message } => self.master_message(now, link, *message),
            Input::Container(event) => self.container_event(now, event),
            Input::ExecutorCall { request, stream, container, call } => {
                self.executor_call(now, request, stream, container, *call);
            }
            Input::ExecutorGone { stream } => self.executor_gone(stream),
            Input::VolumesMade { operation, outcome } => {
                self.volumes_made(now, operation, outcome);
            }
            Input::Room { shortage } => self.shortage = shortage,
            Input::Leave => self.leave(now, None),
            Input::EndTasksAndLeave => self.end_tasks_and_leave(now),
        }
        self.forward_updates();
        self.forward_operations();
    }

    pub fn handle_timeout(&mut self, now: Now) {
        while let Some(timer) = self.timers.pop_due(now) {
            match timer {
                Timer::Kill(key) => self.grace_over(&key),
                Timer::Completion(key) => self.completion_time_over(now, &key),
                Timer::Check(key, kind) => self.check_due(&key, kind),
                Timer::Silence(link) => self.silence_over(now, link),
                Timer::Executor(key) => self.executor_time_over(&key),
            }
        }
        self.updates.handle_timeout(now);
        self.operation_updates.handle_timeout(now);
        self.forward_updates();
        self.forward_operations();
    }

    /// Monotonic time, in nanoseconds, at which [`Self::handle_timeout`] has something to do.
    pub fn poll_timeout(&self) -> Option<u64> {
        let updates = [self.updates.poll_timeout(), self.operation_updates.poll_timeout()];
        let timers = [self.timers.next(), updates[0], updates[1]];
        timers.into_iter().flatten().min()
    }

    pub fn poll_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    /// Takes what readers are to see out of the effects, and leaves the others.
    ///
    /// For use after [`Self::recover`]: what that shows follows from the records and the host, so readers need not wait for what it has
    /// written, as they would if the effects were taken in order.
    pub fn take_views(&mut self) -> Vec<ViewChange> {
        let mut views = Vec::new();
        for effect in std::mem::take(&mut self.effects) {
            match effect {
                Effect::View(change) => views.push(change),
                effect => self.effects.push_back(effect),
            }
        }
        views
    }

    pub fn statistics(&self) -> &Statistics {
        &self.statistics
    }

    /// The agent as the cluster knows it; `id` is unset before the first registration.
    pub fn info(&self) -> Option<&v1::AgentInfo> {
        self.identity.info.as_ref()
    }

    /// What the agent has, as operations left it.
    pub fn total(&self) -> &Resources {
        &self.total
    }

    pub(crate) fn agent_id(&self) -> Option<&v1::AgentId> {
        self.identity.info.as_ref()?.id.as_ref()
    }

    pub(crate) fn persist(&mut self, changes: Vec<Change>, synced: bool) {
        self.position = self.position.next();
        self.effects.push_back(Effect::Persist(Persist { changes, synced }));
    }

    pub(crate) fn send(
        &mut self,
        link: LinkId,
        message: agent_to_master::Message,
        after: Position,
    ) {
        let message = Box::new(AgentToMaster { message: Some(message) });
        self.effects.push_back(Effect::Send { link, message, after });
    }

    pub(crate) fn view(&mut self, change: ViewChange) {
        self.effects.push_back(Effect::View(change));
    }

    pub(crate) fn view_task(&mut self, key: &TaskKey) {
        let Some(task) = self.tasks.get(key) else { return };
        let view = TaskView {
            framework_id: key.0.clone(),
            task_id: key.1.clone(),
            executor_id: task.executor().cloned(),
            info: task.info.clone(),
            container: task.container.clone(),
            pid: task.pid,
            stage: task.stage,
            waiting: task.part.as_ref().is_some_and(|part| !part.delivered),
            status: task.latest.clone(),
        };
        self.view(ViewChange::Task(Box::new(view)));
    }

    /// Adds a task; its framework is known from the first task or executor to the last.
    pub(crate) fn insert_task(&mut self, key: TaskKey, task: Task, owner: Arc<v1::FrameworkInfo>) {
        self.know_framework(&key.0, owner).tasks += 1;
        self.task_memory.take(&key.0, task.bytes());
        self.tasks.insert(key, task);
    }

    pub(crate) fn know_framework(
        &mut self,
        id: &FrameworkId,
        owner: Arc<v1::FrameworkInfo>,
    ) -> &mut Framework {
        let known = self.frameworks.get(id);
        let is_new = known.is_none_or(|framework| framework.info != owner);
        let known_bytes = known.map_or(0, |framework| framework.info_bytes);
        let info_bytes = if is_new { memory_of(&*owner) } else { known_bytes };
        if is_new {
            self.view(ViewChange::Framework(id.clone(), owner.clone()));
            self.task_memory.give_back(id, known_bytes);
            self.task_memory.take(id, info_bytes);
        }
        let framework = self.frameworks.entry(id.clone()).or_insert_with(|| Framework {
            info: owner.clone(),
            tasks: 0,
            executors: 0,
            info_bytes,
            removed: false,
        });
        if is_new {
            framework.info = owner;
        }
        framework.info_bytes = info_bytes;
        framework
    }

    /// Forgets a framework of which neither a task nor an executor is left. Returns the deletion of its description.
    pub(crate) fn drop_framework_if_idle(&mut self, id: &FrameworkId) -> Option<Change> {
        let idle = |framework: &Framework| framework.tasks == 0 && framework.executors == 0;
        if self.frameworks.get(id).is_some_and(idle)
            && let Some(framework) = self.frameworks.remove(id)
        {
            self.task_memory.give_back(id, framework.info_bytes);
            self.view(ViewChange::FrameworkGone(id.clone()));
            if framework.removed {
                self.tell_framework_ended(id);
            }
            return self.descriptions.remove_framework(id);
        }
        None
    }

    /// The framework says something else of itself. Tasks that are launched later bring it as well.
    pub(crate) fn update_framework(&mut self, info: v1::FrameworkInfo) {
        let Some(id) = info.id.as_ref().map(FrameworkId::from) else { return };
        if self.frameworks.get(&id).is_none_or(|framework| *framework.info == info) {
            return;
        }
        self.know_framework(&id, Arc::new(info));
        // Records of tasks that wait for their executor can be large, and a framework can change as often as it likes. If the
        // agent finds an old description there after a restart, the master sends the new one again.
        let waits = |task: &Task| task.part.as_ref().is_some_and(|part| !part.delivered);
        let own = self.tasks.iter().filter(|(key, task)| key.0 == id && !waits(task));
        let keys: Vec<TaskKey> = own.map(|(key, _)| key.clone()).collect();
        let mut records = Vec::new();
        for key in keys {
            self.record_task(&key, &mut records);
        }
        self.persist(records, false);
    }

    /// Forgets a task that ended and whose ending is nobody's business any more.
    pub(crate) fn forget_task(&mut self, key: &TaskKey) {
        let deletions = self.drop_task(key);
        if deletions.is_empty() {
            return;
        }
        self.persist(deletions, false);
        self.go_if_ended();
    }

    /// Takes a task out of memory. Returns the changes that delete its records, none if there was no such task.
    pub(crate) fn drop_task(&mut self, key: &TaskKey) -> Vec<Change> {
        let Some(task) = self.tasks.remove(key) else { return Vec::new() };
        self.task_memory.give_back(&key.0, task.bytes());
        self.cancel_timers(key, &task);
        let mut deletions = self.forget_updates(key);
        deletions.push(Change::DeleteTask(key.0.clone(), key.1.clone()));
        self.view(ViewChange::TaskGone(key.0.clone(), key.1.clone()));
        if let Some(framework) = self.frameworks.get_mut(&key.0) {
            framework.tasks -= 1;
        }
        if !task.ended() {
            self.leave_executor(key, task.executor());
        }
        deletions.extend(self.descriptions.remove_task(key));
        deletions.extend(self.drop_framework_if_idle(&key.0));
        deletions
    }

    pub(crate) fn cancel_timers(&mut self, key: &TaskKey, task: &Task) {
        if let Some(due) = task.kill.and_then(|kill| kill.due_ns) {
            self.timers.cancel(due, Timer::Kill(key.clone()));
        }
        if let Some(due) = task.completion_due_ns {
            self.timers.cancel(due, Timer::Completion(key.clone()));
        }
        for (due, kind) in task.checks.iter().flat_map(|checks| checks.due()) {
            self.timers.cancel(due, Timer::Check(key.clone(), kind));
        }
    }
}
