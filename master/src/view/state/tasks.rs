//! Adds, updates and completes tasks.

use std::collections::BTreeMap;
use std::sync::Arc;

use mezzo_master_core::TaskDelta;
use mezzo_master_web::Event;
use mezzo_proto::v1;
use mezzo_proto::v1::task_status::Reason;
use mezzo_types::{AgentId, FrameworkId, Resources, TaskId};

use super::{State, TaskIndex};
use crate::view::agent::adjust_count;
use crate::view::event::EventData;
use crate::view::framework::FrameworkFacts;
use crate::view::role::Direction;
use crate::view::task::{TaskEntry, holds_resources};

impl State {
    /// Looks up a task among the current and unreachable tasks of its framework.
    pub(in crate::view) fn task(&self, framework: &str, id: &str) -> Option<&TaskEntry> {
        let index = self.framework_index.get(framework)?;
        let known = index.tasks.get(id)?;
        let entry = self.frameworks.get(index.position)?;
        let pages = if known.is_unreachable() { &entry.unreachable } else { &entry.tasks };
        pages.get(known.position)
    }

    pub(super) fn put_task(&mut self, task: v1::Task) {
        let framework = FrameworkId::from(task.framework_id.value.as_str());
        let id = TaskId::from(task.task_id.value.as_str());
        let agent = AgentId::from(task.agent_id.value.as_str());
        let state = task.state;

        let Some(index) = self.framework_index.get(&framework) else { return };
        match index.tasks.get(&id) {
            // The task id was reused on another agent, so the previous task with this id has ended.
            Some(task_index) if task_index.agent != agent => self.complete_task(&framework, &id),
            Some(_) => {
                let status = task.statuses.last().cloned().map(Arc::new);
                let change = TaskChange { framework: &framework, id: &id, state, status };
                let appends = task.statuses.len() <= 1;
                self.change_task(change, |before| TaskEntry::new(task, appends.then_some(before)));
                return;
            }
            None => {}
        }

        let Some(index) = self.framework_index.get_mut(&framework) else { return };
        let Some(entry) = self.frameworks.get_mut(index.position).map(Arc::make_mut) else {
            return;
        };
        let resources = holds_resources(state)
            .then(|| Resources::from_proto(&task.resources).unwrap_or_default());
        let status_state = task.statuses.last().map(|status| status.state);
        let new_task = TaskEntry::new(task, None);
        let added_event = self.has_subscribers.then(|| EventData::TaskAdded {
            task: new_task.clone(),
            framework: Arc::clone(&entry.facts),
        });

        let task_index = TaskIndex { position: 0, agent: agent.clone(), state, status_state };
        let pages =
            if task_index.is_unreachable() { &mut entry.unreachable } else { &mut entry.tasks };
        let position = pages.push(new_task);
        index.tasks.insert(id, TaskIndex { position, ..task_index });

        adjust_count(&mut entry.counts, state, true);
        if let Some(resources) = &resources {
            entry.allocated.add(resources);
            self.roles.update_task(resources, Direction::Add);
        }
        self.update_load(&agent, |load| {
            load.add_task(&framework, state);
            if let Some(resources) = &resources {
                load.allocated.add(resources);
            }
        });

        if let Some(added_event) = added_event {
            self.publish(added_event);
        }
    }

    /// Applies an update to a task. Ignores unknown tasks.
    pub(super) fn apply_delta(&mut self, delta: &TaskDelta) {
        let change = TaskChange {
            framework: &delta.framework,
            id: &delta.task,
            state: delta.state as i32,
            status: delta.status.clone(),
        };
        self.change_task(change, |before| before.with_delta(delta));
    }

    /// Replaces the resources and limits of a task. Ignores unknown tasks.
    pub(super) fn resize_task(
        &mut self,
        framework: &FrameworkId,
        id: &TaskId,
        resources: Vec<v1::Resource>,
        limits: BTreeMap<String, v1::value::Scalar>,
    ) {
        let Some(old) = self.task(framework.as_str(), id.as_str()) else { return };
        let new = TaskEntry::new(v1::Task { resources, limits, ..old.decode() }, None);
        let state = old.state();
        let agent = AgentId::from(old.agent_id());
        let changes = [(old.resources(), Direction::Subtract), (new.resources(), Direction::Add)];
        self.change_task(TaskChange { framework, id, state, status: None }, |_| new);

        if !holds_resources(state) {
            return;
        }
        for (resources, direction) in changes {
            let index = self.framework_index.get(framework);
            if let Some(entry) = index.and_then(|index| self.frameworks.get_mut(index.position)) {
                Arc::make_mut(entry).allocated.change(&resources, direction);
            }
            self.roles.update_task(&resources, direction);
            self.update_load(&agent, |load| load.allocated.change(&resources, direction));
        }
    }

    /// Replaces a known task with the result of `make`.
    fn change_task(&mut self, change: TaskChange<'_>, make: impl FnOnce(&TaskEntry) -> TaskEntry) {
        let TaskChange { framework, id, state, status } = change;
        let Some(index) = self.framework_index.get_mut(framework) else { return };
        let Some(task_index) = index.tasks.get_mut(id) else { return };
        let Some(entry) = self.frameworks.get_mut(index.position).map(Arc::make_mut) else {
            return;
        };

        let old_state = task_index.state;
        let old_position = task_index.position;
        let was_unreachable = task_index.is_unreachable();
        let (from, to) = if was_unreachable {
            (&mut entry.unreachable, &mut entry.tasks)
        } else {
            (&mut entry.tasks, &mut entry.unreachable)
        };
        let Some(old) = from.get(old_position) else { return };

        let facts = &entry.facts;
        let updated_event = if self.has_subscribers {
            task_updated_event(task_index, facts, old, state, &status)
        } else {
            None
        };
        let new = make(old);
        // Decoding the task's resources is expensive, so do it only if the state change makes the
        // task acquire or release them.
        let changed_resources =
            (holds_resources(state) != holds_resources(old_state)).then(|| new.resources());

        task_index.state = state;
        if let Some(status) = &status
            && task_index.status_state.replace(status.state) != Some(status.state)
        {
            self.latest_events.record(Event::of_task(&facts.info, &new, status));
        }

        // Replace the entry, or move it between the lists of reachable and unreachable tasks.
        let agent = task_index.agent.clone();
        if task_index.is_unreachable() == was_unreachable {
            if let Some(slot) = from.get_mut(old_position) {
                *slot = new;
            }
        } else {
            from.swap_remove(old_position);
            task_index.position = to.push(new);
            let moved = from.get(old_position).map(|moved| moved.task_id().to_owned());
            if let Some(moved) = moved.and_then(|id| index.tasks.get_mut(id.as_str())) {
                moved.position = old_position;
            }
        }

        adjust_count(&mut entry.counts, old_state, false);
        adjust_count(&mut entry.counts, state, true);
        let direction = if holds_resources(state) { Direction::Add } else { Direction::Subtract };
        if let Some(resources) = &changed_resources {
            entry.allocated.change(resources, direction);
            self.roles.update_task(resources, direction);
        }
        if old_state != state {
            self.update_load(&agent, |load| {
                load.change_task_state(old_state, state);
                if let Some(resources) = &changed_resources {
                    load.allocated.change(resources, direction);
                }
            });
        }

        if let Some(updated_event) = updated_event {
            self.publish(updated_event);
        }
    }

    /// Moves a task to the history.
    pub(super) fn complete_task(&mut self, framework: &FrameworkId, id: &TaskId) {
        let capacity = self.history_limits.completed_tasks_per_framework;
        let Some(index) = self.framework_index.get_mut(framework) else { return };
        let Some(task_index) = index.tasks.remove(id) else { return };
        let Some(entry) = self.frameworks.get_mut(index.position).map(Arc::make_mut) else {
            return;
        };

        let pages =
            if task_index.is_unreachable() { &mut entry.unreachable } else { &mut entry.tasks };
        let Some(task) = pages.swap_remove(task_index.position) else { return };
        if let Some(moved) =
            pages.get(task_index.position).and_then(|moved| index.tasks.get_mut(moved.task_id()))
        {
            moved.position = task_index.position;
        }

        let held = holds_resources(task_index.state).then(|| task.resources());
        if let Some(held) = &held {
            entry.allocated.subtract(held);
            self.roles.update_task(held, Direction::Subtract);
        }

        // The history is a ring buffer: when it is full, the task replaces the oldest task.
        let mut forgotten = None;
        let bytes_before = entry.completed_bytes;
        entry.completed_bytes += task.size();
        if entry.completed.len() < capacity {
            entry.completed.push(task);
        } else if capacity == 0 {
            forgotten = Some(task);
        } else {
            let position = entry.next_completed % capacity;
            forgotten =
                entry.completed.get_mut(position).map(|oldest| std::mem::replace(oldest, task));
            entry.next_completed = (position + 1) % capacity;
        }
        if let Some(forgotten) = &forgotten {
            adjust_count(&mut entry.counts, forgotten.state(), false);
            entry.completed_bytes -= forgotten.size();
        }
        self.history_bytes = self.history_bytes - bytes_before + entry.completed_bytes;

        if let Some(held) = &held {
            self.update_load(&task_index.agent, |load| load.allocated.subtract(held));
        }
        if let Some(forgotten) = forgotten {
            let agent = AgentId::from(forgotten.agent_id());
            self.update_load(&agent, |load| load.remove_task(framework, forgotten.state()));
        }
        self.shorten_history();
    }
}

/// New state and status of a known task.
struct TaskChange<'a> {
    framework: &'a FrameworkId,
    id: &'a TaskId,
    state: i32,
    status: Option<Arc<v1::TaskStatus>>,
}

/// Returns the TASK_UPDATED event for a change. As in Mesos, there is an event only if the task has
/// a new state, or if the status carries the result of a check or health check. A resize causes an
/// event too.
fn task_updated_event(
    task_index: &TaskIndex,
    framework: &Arc<FrameworkFacts>,
    task: &TaskEntry,
    state: i32,
    status: &Option<Arc<v1::TaskStatus>>,
) -> Option<EventData> {
    let is_check = |status: &v1::TaskStatus| {
        matches!(
            status.reason(),
            Reason::TaskCheckStatusUpdated | Reason::TaskHealthCheckStatusUpdated
        ) && status.reason.is_some()
    };
    let is_reportable = |status: &v1::TaskStatus| {
        task_index.status_state != Some(status.state) || is_check(status) || status.size.is_some()
    };

    let status = status.as_ref().filter(|status| is_reportable(status)).cloned();
    if task_index.state == state && status.is_none() {
        return None;
    }

    // If the task's state changed without a new status update, build a minimal status for the
    // event.
    let status = status.unwrap_or_else(|| {
        Arc::new(v1::TaskStatus {
            task_id: v1::TaskId { value: task.task_id().to_owned() },
            agent_id: Some((&task_index.agent).into()),
            state,
            ..v1::TaskStatus::default()
        })
    });
    let framework = Arc::clone(framework);
    let user = task.user().map(Into::into);
    Some(EventData::TaskUpdated { framework, user, role: task.role().into(), status, state })
}
