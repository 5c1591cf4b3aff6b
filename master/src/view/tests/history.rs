//! Tests of the history that agents report to a new leader.

use super::*;
use crate::view::HistoryLimits;

/// Reports failed tasks by id and end time. Returns all completed tasks as `ID@AGENT`.
fn report(view: &View, user: &str, agent: &str, tasks: &[(&str, f64)]) -> Vec<String> {
    let failed = |&(id, time): &(&str, f64)| {
        let mut task = task("f", id, agent, TaskState::TaskFailed);
        task.statuses[0].timestamp = Some(time);
        task
    };
    view.apply(ViewChange::CompletedTasks {
        framework: "f".into(),
        user: user.to_owned(),
        agent: agent.into(),
        tasks: tasks.iter().map(failed).collect(),
    });

    let tasks = read(view, Read::Tasks).get_tasks.expect("tasks").completed_tasks;
    tasks.iter().map(|task| format!("{}@{}", task.task_id.value, task.agent_id.value)).collect()
}

#[test]
fn keeps_newest_reported_tasks_and_replaces_only_the_agents_own() {
    let limits = HistoryLimits { completed_tasks_per_framework: 3, ..HistoryLimits::default() };
    let view = View::new(limits, 10);
    assert!(report(&view, "root", "a", &[("unknown-framework", 1.0)]).is_empty());
    view.apply(framework("f"));
    assert!(report(&view, "eve", "a", &[("other-user", 1.0)]).is_empty());
    for _ in 0..2 {
        assert_eq!(report(&view, "root", "a", &[("t", 2.0), ("u", 4.0)]), ["t@a", "u@a"]);
    }
    view.apply(ViewChange::FrameworkCompleted { id: "f".into(), unix_ns: SECOND });
    assert_eq!(report(&view, "root", "b", &[("v", 1.0), ("t", 3.0)]), ["t@a", "t@b", "u@a"]);
}

#[test]
fn reported_statuses_replace_update_that_arrived_first() {
    let view = View::new(HistoryLimits::default(), 10);
    view.apply(framework("f"));
    let mut running = task("f", "t", "a", TaskState::TaskRunning);
    view.apply(ViewChange::Task(running.clone()));
    running.statuses.insert(0, task("f", "t", "a", TaskState::TaskStarting).statuses.remove(0));
    view.apply(ViewChange::Task(running.clone()));
    assert_eq!(read(&view, Read::Tasks).get_tasks.expect("tasks").tasks, [running]);
}

#[test]
fn ignores_report_that_is_older_than_full_history() {
    let limits = HistoryLimits { completed_tasks_per_framework: 2, ..HistoryLimits::default() };
    let view = View::new(limits, 10);
    view.apply(framework("f"));
    report(&view, "root", "a", &[("u", 3.0)]);
    assert_eq!(report(&view, "root", "a", &[("t", 2.0)]), ["t@a", "u@a"]);
    assert_eq!(report(&view, "root", "a", &[("u", 1.0)]), ["t@a", "u@a"]);
}
