//! Looks up all instances that share a name.

use mezzo_sdk::is_terminal;
use mezzo_sdk::v1::master::response::{GetFrameworks, GetTasks};
use mezzo_sdk::v1::{FrameworkId, Task};

use crate::client::find::last_status_time;

/// Key of the framework label that holds the number of instances of a `mezzo run`.
pub(crate) const COUNT_LABEL: &str = "mezzo.instances";

/// Returns the framework of the `mezzo run` with the name `wanted`, if it has instances left to
/// launch. Returns `None` if the name also stands for another run, or for active tasks of another
/// framework.
pub(crate) fn waiting_run<'f>(
    frameworks: &'f GetFrameworks,
    tasks: &GetTasks,
    wanted: &str,
    framework: Option<&str>,
) -> Option<&'f FrameworkId> {
    let is_selected = |id: &FrameworkId| framework.is_none_or(|given| id.value == given);
    let connected = frameworks.frameworks.iter().filter(|it| it.connected);
    let runs = connected.map(|it| &it.framework_info).filter(|info| {
        info.name.strip_prefix("mezzo run ") == Some(wanted) && info.id.iter().any(is_selected)
    });
    let [run] = Vec::from_iter(runs)[..] else { return None };

    let label = run.labels.as_ref()?.labels.iter().find(|label| label.key == COUNT_LABEL)?;
    let id = run.id.as_ref()?;
    let count = label.value().parse::<usize>().ok()?;

    let all = tasks.tasks.iter().chain(&tasks.unreachable_tasks).chain(&tasks.completed_tasks);
    let (launched, foreign): (Vec<&Task>, Vec<&Task>) = all
        .filter(|task| task.name == wanted && is_selected(&task.framework_id))
        .partition(|task| task.framework_id == *id);
    (launched.len() < count && foreign.iter().all(|task| is_terminal(task.state()))).then_some(id)
}

/// Returns the instances of the current or latest run with the name `wanted`, in the order of their
/// numbers. `wanted` may also be their ids without the number.
///
/// Returns `None` if `wanted` stands for a single task, or for active tasks of several frameworks.
/// Call [`check_one_owner`](crate::client::find::check_one_owner) first.
pub(crate) fn named<'t>(
    tasks: &'t GetTasks,
    wanted: &str,
    framework: Option<&str>,
) -> Option<Vec<&'t Task>> {
    let all = tasks.tasks.iter().chain(&tasks.unreachable_tasks).chain(&tasks.completed_tasks);
    let mut instances: Vec<&Task> = all
        .filter(|task| framework.is_none_or(|id| task.framework_id.value == id))
        .filter(|task| {
            task.name == wanted || task.task_id.value == wanted || split_id(task).0 == wanted
        })
        .collect();

    let is_active = |task: &Task| !is_terminal(task.state());
    let newest = *instances.iter().max_by(|a, b| {
        is_active(a).cmp(&is_active(b)).then(last_status_time(a).total_cmp(&last_status_time(b)))
    })?;
    let in_framework = |task: &Task| task.framework_id == newest.framework_id;
    instances.retain(|task| {
        is_active(task) || (in_framework(task) && split_id(task).0 == split_id(newest).0)
    });
    instances.sort_by_key(|&task| split_id(task));

    let is_one_run =
        instances.iter().all(|task| in_framework(task) && task.task_id.value != wanted);
    (is_one_run && instances.len() > 1).then_some(instances)
}

/// Splits the instance number off an id such as `web.3`.
fn split_id(task: &Task) -> (&str, Option<u32>) {
    let id = task.task_id.value.as_str();
    match id.rsplit_once('.').map(|(stem, number)| (stem, number.parse())) {
        Some((stem, Ok(number))) => (stem, Some(number)),
        _ => (id, None),
    }
}

#[cfg(test)]
mod tests {
    use mezzo_sdk::v1::{FrameworkId, TaskId, TaskState};

    use super::*;

    #[test]
    fn name_selects_instances_of_only_one_run() {
        let task = |id: &str, framework: &str, state: TaskState| Task {
            name: "web".to_owned(),
            task_id: TaskId { value: id.to_owned() },
            framework_id: FrameworkId { value: framework.to_owned() },
            state: state as i32,
            ..Task::default()
        };
        let ids = |tasks: &GetTasks, framework| {
            let instances = named(tasks, "web", framework).unwrap_or_default();
            Vec::from_iter(instances.iter().map(|task| task.task_id.value.clone()))
        };

        let mut tasks = GetTasks {
            tasks: vec![task("web.10", "new", TaskState::TaskRunning)],
            completed_tasks: vec![
                task("web.0", "old", TaskState::TaskFinished),
                task("web.9", "new", TaskState::TaskFailed),
            ],
            ..GetTasks::default()
        };
        assert_eq!(ids(&tasks, None), ["web.9", "web.10"]);

        tasks.tasks.push(task("web.1", "other", TaskState::TaskRunning));
        assert!(ids(&tasks, None).is_empty());
        assert_eq!(ids(&tasks, Some("new")).len(), 2);
    }
}
