//! The frameworks that the cluster knows, with all indexes over them.
//!
//! A framework is either connected by a stream, or disconnected until it resubscribes or its
//! failover timeout expires. The id of a removed framework is banned. Only [`Frameworks`] connects,
//! disconnects and removes frameworks and adds their tasks and executors, so that indexes and
//! budgets stay consistent.

mod bans;
mod budget;
mod demands;
mod disconnected;
mod framework;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use mezzo_proto::v1;
use mezzo_types::{AgentId, FrameworkId, IdMap, Now, Principal, TaskId};

use self::bans::Bans;
use self::budget::{FrameworkBudgets, share_key};
pub(crate) use self::budget::{FrameworkBytes, describe_owner};
pub(crate) use self::demands::DemandCost;
#[cfg(test)]
pub(crate) use self::disconnected::DISCONNECTED_MAX;
use self::disconnected::DisconnectedFrameworks;
pub(crate) use self::framework::{Framework, has_capability, roles_of};
use crate::input::StreamId;
use crate::invariants::Violation;
use crate::tasks::{ExecutorKey, Task, TaskMut};

/// All known frameworks and their indexes.
#[derive(Default)]
pub(crate) struct Frameworks {
    by_id: IdMap<FrameworkId, Framework>,
    by_stream: BTreeMap<StreamId, FrameworkId>,
    disconnected: DisconnectedFrameworks,
    budgets: FrameworkBudgets,
    /// Removed frameworks, whose ids cannot be reused.
    completed: Bans,
}

impl Frameworks {
    pub(crate) fn get(&self, id: impl AsRef<str>) -> Option<&Framework> {
        self.by_id.get(id.as_ref())
    }

    pub(crate) fn get_mut(&mut self, id: impl AsRef<str>) -> Option<&mut Framework> {
        self.by_id.get_mut(id.as_ref())
    }

    pub(crate) fn contains(&self, id: impl AsRef<str>) -> bool {
        self.by_id.contains_key(id.as_ref())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Framework> {
        self.by_id.values()
    }

    /// Returns the numbers of connected and of disconnected frameworks.
    pub(crate) fn count(&self) -> (usize, usize) {
        (self.by_stream.len(), self.by_id.len() - self.by_stream.len())
    }

    /// Returns the framework that is connected by this stream.
    pub(crate) fn of_stream(&self, stream: StreamId) -> Option<&FrameworkId> {
        self.by_stream.get(&stream)
    }

    /// Returns the stream of a framework, if it is connected.
    pub(crate) fn stream_of(&self, id: &FrameworkId) -> Option<StreamId> {
        self.by_id.get(id)?.stream
    }

    /// Adds a framework that is not connected yet.
    pub(crate) fn insert(&mut self, framework: Framework) {
        self.budgets.add(&framework);
        self.completed.remove(&framework.id);
        self.by_id.insert(framework.id.clone(), framework);
    }

    /// Removes a framework from the table and from all indexes, and bans its id.
    pub(crate) fn remove(&mut self, id: &FrameworkId) -> Option<Framework> {
        let mut framework = self.by_id.swap_remove(id)?;
        if let Some(stream) = framework.stream.take() {
            self.by_stream.remove(&stream);
        }
        self.disconnected.remove(&mut framework);
        self.budgets.remove(&framework);
        self.completed.insert(id.clone(), framework.principal.clone());
        Some(framework)
    }

    /// Attaches an event stream to a framework, which marks the framework as connected.
    pub(crate) fn connect(&mut self, id: &FrameworkId, stream: StreamId) -> Option<&mut Framework> {
        let framework = self.by_id.get_mut(id)?;
        self.disconnected.remove(framework);
        self.by_stream.insert(stream, id.clone());
        framework.stream = Some(stream);
        Some(framework)
    }

    /// Detaches the framework from its event stream and returns the stream.
    pub(crate) fn disconnect(&mut self, id: &FrameworkId) -> Option<StreamId> {
        let stream = self.by_id.get_mut(id)?.stream.take()?;
        self.by_stream.remove(&stream);
        self.release_ended_demands(id);
        Some(stream)
    }

    /// Adds a framework to its principal's list of disconnected frameworks, where it stays until it
    /// resubscribes.
    pub(crate) fn track_disconnected(&mut self, now: Now, id: &FrameworkId) {
        if let Some(framework) = self.by_id.get_mut(id) {
            self.disconnected.add(now.mono_ns, framework);
        }
    }

    /// Bans the id of a framework that the registry lists as removed.
    pub(crate) fn ban(&mut self, id: FrameworkId, principal: Option<Principal>) {
        self.completed.insert(id, principal);
    }

    pub(crate) fn unban(&mut self, id: &FrameworkId) {
        self.completed.remove(id);
    }

    /// If too many framework ids are banned from reuse, lifts one ban and returns that id.
    pub(crate) fn next_to_unban(&mut self) -> Option<FrameworkId> {
        self.completed.pop_surplus()
    }

    /// Returns the ids of removed frameworks.
    pub(crate) fn completed(&self) -> &BTreeSet<FrameworkId> {
        self.completed.ids()
    }

    /// Returns the ids of removed frameworks, starting with the framework that was removed last.
    pub(crate) fn recently_completed(&self) -> impl Iterator<Item = &FrameworkId> {
        self.completed.newest_first()
    }

    pub(crate) fn task(&self, framework: &FrameworkId, id: &TaskId) -> Option<&Task> {
        self.by_id.get(framework)?.tasks.get(id)
    }

    pub(crate) fn task_mut(&mut self, framework: &FrameworkId, id: &TaskId) -> Option<TaskMut<'_>> {
        self.by_id.get_mut(framework)?.tasks.get_mut(id)
    }

    /// Adds a task to its framework.
    pub(crate) fn insert_task(&mut self, task: Task) {
        let Some(framework) = self.by_id.get_mut(&task.framework) else { return };
        self.budgets.charge(&framework.principal, &mut framework.bytes, task.bytes());
        framework.bytes_by_role.take(&share_key(&task.role), task.bytes());
        framework.tasks.insert(task);
    }

    /// Removes a task from its framework.
    pub(crate) fn remove_task(&mut self, framework: &FrameworkId, id: &TaskId) -> Option<Task> {
        let framework = self.by_id.get_mut(framework)?;
        let task = framework.tasks.remove(id)?;
        self.budgets.discharge(&framework.principal, &mut framework.bytes, task.bytes());
        framework.bytes_by_role.release(&share_key(&task.role), task.bytes());
        Some(task)
    }

    /// Fills in a task's details from its agent's report. After a failover, the master knows only
    /// the task's id, agent and resources until then.
    pub(crate) fn describe_task(
        &mut self,
        framework: &FrameworkId,
        id: &TaskId,
        info: &v1::TaskInfo,
    ) -> Option<TaskMut<'_>> {
        let Framework { principal, bytes, bytes_by_role, tasks, .. } =
            self.by_id.get_mut(framework)?;
        let mut task = tasks.get_mut(id)?;
        self.budgets.discharge(principal, bytes, task.bytes());
        bytes_by_role.release(&share_key(&task.role), task.bytes());
        task.describe(info);
        bytes_by_role.take(&share_key(&task.role), task.bytes());
        self.budgets.charge(principal, bytes, task.bytes());
        Some(task)
    }

    /// Adds an executor whose description takes `bytes` to its framework. Returns false if the
    /// framework is unknown.
    pub(crate) fn insert_executor(
        &mut self,
        (framework, id): &ExecutorKey,
        agent: &AgentId,
        role: &str,
        bytes: usize,
    ) -> bool {
        let Some(framework) = self.by_id.get_mut(framework) else { return false };
        framework.executors.insert((agent.clone(), id.clone()));
        self.budgets.charge(&framework.principal, &mut framework.bytes, bytes);
        framework.bytes_by_role.take(&share_key(role), bytes);
        true
    }

    /// Removes an executor from its framework's list.
    pub(crate) fn remove_executor(
        &mut self,
        (framework, id): &ExecutorKey,
        agent: &AgentId,
        role: &str,
        bytes: usize,
    ) {
        let Some(framework) = self.by_id.get_mut(framework) else { return };
        framework.executors.remove(&(agent.clone(), id.clone()));
        self.budgets.discharge(&framework.principal, &mut framework.bytes, bytes);
        framework.bytes_by_role.release(&share_key(role), bytes);
    }

    /// Checks the index of streams against the frameworks.
    pub(crate) fn check(&self) -> Result<(), Violation> {
        let connected =
            self.iter().filter_map(|framework| Some((framework.stream?, framework.id.clone())));
        if self.by_stream == connected.collect() {
            return Ok(());
        }
        let detail = "the index of event streams does not match the framework records".to_owned();
        Err(Violation { name: "no-task-lost", detail })
    }
}
