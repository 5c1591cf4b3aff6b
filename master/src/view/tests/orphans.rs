//! Tests of the tasks that outlive their framework.

use super::*;
use crate::view::HistoryLimits;

/// Returns the sorted names of the orphan tasks, and the number of CPUs that are allocated on the
/// only agent.
fn orphan_names_and_cpus(view: &View) -> (Vec<String>, f64) {
    #[expect(deprecated, reason = "Mezzo still uses the field")]
    let tasks = read(view, Read::Tasks).get_tasks.expect("tasks").orphan_tasks;
    let mut names: Vec<String> = tasks.into_iter().map(|task| task.name).collect();
    names.sort();
    let agents = read(view, Read::Agents).get_agents.expect("agents").agents;
    let allocated = Resources::from_proto(&agents[0].allocated_resources).expect("resources");
    (names, allocated.cpus().to_f64())
}

#[test]
fn orphan_tasks_are_listed_and_allocated_without_a_history() {
    let view = View::new(HistoryLimits { completed_frameworks: 0, ..HistoryLimits::default() }, 10);
    view.apply(agent("a", AgentState::Active));
    for (framework_id, id) in [("f", "1"), ("g", "2"), ("f", "3"), ("g", "4")] {
        view.apply(framework(framework_id));
        view.apply(ViewChange::Task(task(framework_id, id, "a", TaskState::TaskRunning)));
        let orphan =
            v1::Task { name: String::new(), ..task(framework_id, id, "a", TaskState::TaskKilling) };
        view.apply(ViewChange::OrphanTask(orphan));
    }
    for id in ["f", "g"] {
        view.apply(ViewChange::FrameworkCompleted { id: id.into(), unix_ns: SECOND });
    }

    let names = |ids: &[u8]| Vec::from_iter(ids.iter().map(|id| format!("name of {id}")));
    assert_eq!(orphan_names_and_cpus(&view), (names(&[1, 2, 3, 4]), 2.0));

    view.apply(ViewChange::OrphanTasksRemoved { framework: "f".into(), agent: "a".into() });
    assert_eq!(orphan_names_and_cpus(&view), (names(&[2, 4]), 1.0));

    view.apply(ViewChange::OrphanTasksRemoved { framework: "g".into(), agent: "a".into() });
    assert_eq!(orphan_names_and_cpus(&view), (names(&[]), 0.0));
}
