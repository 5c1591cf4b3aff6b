//! The tasks of placed gangs. Only the placement is atomic, so a task can still fail alone.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use crate::v1::scheduler::{Call, call};
use crate::{is_terminal, v1};

#[derive(Default)]
pub(super) struct Members {
    /// The ids of all tasks of a gang, for each of its live tasks.
    gangs: HashMap<String, Arc<[String]>>,
    /// The live tasks of gangs that have failed.
    doomed: BTreeSet<String>,
}

impl Members {
    pub(super) fn insert(&mut self, tasks: &[v1::TaskInfo]) {
        let ids: Arc<[String]> = tasks.iter().map(|task| task.task_id.value.clone()).collect();
        self.gangs.extend(ids.iter().map(|id| (id.clone(), Arc::clone(&ids))));
    }

    /// Returns the kills that a status update calls for.
    pub(super) fn update(&mut self, status: &v1::TaskStatus) -> Vec<Call> {
        let id = &status.task_id.value;
        let state = status.state();
        if !is_terminal(state) && state != v1::TaskState::TaskUnknown {
            return Vec::new();
        }

        self.doomed.remove(id);
        let Some(gang) = self.gangs.remove(id) else { return Vec::new() };
        if state == v1::TaskState::TaskFinished {
            return Vec::new();
        }

        let mut kills = Vec::new();
        for id in gang.iter() {
            // The id of a finished task may belong to a later gang by now.
            if self.gangs.get(id).is_some_and(|other| Arc::ptr_eq(other, &gang)) {
                self.gangs.remove(id);
                self.doomed.insert(id.clone());
                kills.push(kill(id));
            }
        }
        kills
    }

    /// Returns the kills to repeat in a new subscription, because a new leader does not know them.
    pub(super) fn pending_kills(&self) -> impl Iterator<Item = Call> {
        self.doomed.iter().map(|id| kill(id))
    }
}

fn kill(id: &str) -> Call {
    let kill = call::Kill { task_id: v1::TaskId { value: id.to_owned() }, ..call::Kill::default() };
    Call { r#type: Some(call::Type::Kill as i32), kill: Some(kill), ..Call::default() }
}
