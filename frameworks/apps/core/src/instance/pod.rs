//! The tasks of a pod's instance. The rest of the scheduler sees them as one [`Task`].

use mezzo_apps_model::{PodContainer, Timestamp};
use mezzo_instances::has_ended;
use mezzo_proto::v1::TaskState::{
    self, TaskFinished, TaskKilled, TaskKilling, TaskRunning, TaskStaging, TaskStarting,
    TaskUnreachable,
};
use mezzo_proto::v1::TaskStatus;
use serde::{Deserialize, Serialize};

use super::{Task, message_of};

/// The task of one container of a pod.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ContainerTask {
    pub name: String,
    /// The facts from the container's status updates.
    pub task: Task,
    /// Time and message of the last change of state.
    pub since: Timestamp,
    pub message: String,
    has_health_check: bool,
}

/// The order in which containers explain the state of their pod.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Relevance {
    Failed,
    Unhealthy,
    /// The agent kills the other containers when a container fails.
    Killed,
    Live,
    Finished,
}

impl ContainerTask {
    pub(super) fn staged(definition: &PodContainer, since: Timestamp) -> ContainerTask {
        ContainerTask {
            name: definition.name.clone(),
            task: Task { state: TaskStaging, ..Task::default() },
            since,
            message: String::new(),
            has_health_check: definition.health_check.is_some(),
        }
    }

    /// Returns whether the container has succeeded, and waits only for its cleanup.
    fn is_finishing(&self) -> bool {
        self.task.state == TaskKilling
            && self.task.cleanup.as_ref().is_some_and(|cleanup| cleanup.has_succeeded)
    }

    fn relevance(&self) -> Relevance {
        match self.task.state {
            TaskFinished => Relevance::Finished,
            TaskKilled if self.task.health.healthy == Some(false) => Relevance::Unhealthy,
            TaskKilled => Relevance::Killed,
            state if has_ended(state) => Relevance::Failed,
            _ => Relevance::Live,
        }
    }
}

impl Task {
    /// Returns the container that ended the pod, or else the first container that has not finished.
    pub(crate) fn main_container(&self) -> Option<&ContainerTask> {
        self.containers.iter().min_by_key(|container| container.relevance())
    }

    pub(crate) fn live_containers(&self) -> impl Iterator<Item = &ContainerTask> {
        self.containers.iter().filter(|container| !has_ended(container.task.state))
    }

    /// Returns the containers on whose health the pod's health depends.
    pub(super) fn checked_containers(&self) -> impl Iterator<Item = &Task> {
        let checked = self.containers.iter().filter(|container| container.has_health_check);
        checked.map(|container| &container.task).filter(|task| task.state != TaskFinished)
    }

    /// Returns whether a container has ended without success, so that the other containers must end
    /// too.
    pub(crate) fn has_lost_container(&self) -> bool {
        self.main_container().is_some_and(|container| container.relevance() < Relevance::Live)
    }

    /// Applies a status of the container at `index`, and combines the states of all containers.
    pub(super) fn apply_to_container(
        &mut self,
        index: usize,
        status: &TaskStatus,
        time: Timestamp,
    ) {
        let container = &mut self.containers[index];
        let before = container.task.state;
        container.task.apply(status, time);
        if container.task.state != before {
            container.since = time;
            container.message = message_of(status);
        }
        if !container.task.addresses.is_empty() {
            self.addresses.clone_from(&container.task.addresses);
        }

        self.state = self.combined_state();
        if self.state == TaskRunning {
            self.started_at.get_or_insert(time);
        }
        self.unreachable_since =
            self.containers.iter().find_map(|container| container.task.unreachable_since);
        self.inactive &= self.state == TaskUnreachable;
        self.cleanup = self.containers.iter().find_map(|container| container.task.cleanup.clone());

        let worst = self
            .checked_containers()
            .min_by_key(|task| (task.health.healthy != Some(false), task.health.healthy));
        self.health = worst.map(|task| task.health.clone()).unwrap_or_default();
    }

    fn combined_state(&self) -> TaskState {
        // A pod outlives a container that succeeds, however long its cleanup takes.
        let occurs = |state: &TaskState| {
            self.live_containers().any(|live| live.task.state == *state && !live.is_finishing())
        };
        match [TaskUnreachable, TaskKilling, TaskStaging, TaskStarting, TaskRunning]
            .into_iter()
            .find(occurs)
        {
            Some(TaskUnreachable) => TaskUnreachable,
            Some(_) if self.has_lost_container() => TaskKilling,
            Some(state) => state,
            None if self.containers.iter().any(ContainerTask::is_finishing) => TaskKilling,
            None => self.main_container().map_or(self.state, |main| main.task.state),
        }
    }
}

#[cfg(test)]
mod tests {
    use TaskState::TaskFailed;
    use mezzo_apps_model::App;
    use mezzo_proto::v1::task_status::{Reason, Source, Termination};

    use super::*;

    #[test]
    fn pod_outlives_finished_container_and_ends_with_state_of_failed_container() {
        let pod = App { containers: vec![PodContainer::default(); 3], ..App::default() };
        let mut task = Task::staged(&pod, 1, Vec::new(), Timestamp::default());
        for (index, state, expected) in [
            (0, TaskFinished, TaskStaging),
            (1, TaskRunning, TaskStaging),
            (2, TaskRunning, TaskRunning),
            (1, TaskUnreachable, TaskUnreachable),
            (1, TaskRunning, TaskRunning),
            (2, TaskFailed, TaskKilling),
            (1, TaskKilled, TaskFailed),
        ] {
            let status = TaskStatus { state: state as i32, ..TaskStatus::default() };
            task.apply_to_container(index, &status, Timestamp::default());
            assert_eq!(task.state, expected, "after {state:?} of container {index}");
        }
    }

    #[test]
    fn slow_cleanup_stops_pod_only_after_a_failure_and_delays_its_end() {
        let pod = App { containers: vec![PodContainer::default(); 2], ..App::default() };
        let time = Timestamp::default();
        let status = |state: TaskState| TaskStatus { state: state as i32, ..TaskStatus::default() };

        for (exit_code, expected) in [(Some(0), TaskRunning), (None, TaskKilling)] {
            let cleanup = TaskStatus {
                source: Some(Source::Agent as i32),
                reason: Some(Reason::ExecutorTerminated as i32),
                termination: Some(Termination { exit_code, ..Termination::default() }),
                ..status(TaskKilling)
            };
            let mut task = Task::staged(&pod, 1, Vec::new(), time);
            task.apply_to_container(0, &status(TaskRunning), time);
            task.apply_to_container(1, &cleanup, time);
            assert_eq!((task.state, task.cleanup.is_some()), (expected, true));

            task.apply_to_container(0, &status(TaskFailed), time);
            assert_eq!(task.state, TaskKilling);
        }
    }
}
