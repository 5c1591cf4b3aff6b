//! Windows of tasks, compared with a sorted GET_TASKS.

use proptest::prelude::*;

use super::*;

/// Enough tasks for more pages than a small window has rows, so that pages are skipped.
const TASKS: u32 = 700;

fn change() -> impl Strategy<Value = ViewChange> {
    use TaskState::{TaskFailed, TaskRunning, TaskStaging, TaskUnreachable};
    let states =
        proptest::sample::select(vec![TaskStaging, TaskRunning, TaskUnreachable, TaskFailed]);
    let number = || prop_oneof![0..5_u32, 0..TASKS, TASKS - 5..TASKS + 5];
    prop_oneof![
        3 => (number(), states, number())
            .prop_map(|(task, state, time)| timed_task(task, state, time)),
        1 => number()
            .prop_map(|task| ViewChange::TaskCompleted("f".into(), format!("t{task}").into())),
    ]
}

/// Returns the ids of the tasks on `agent`, or of the running tasks, by start time.
fn sorted_ids(view: &View, agent: Option<&str>, descending: bool) -> Vec<String> {
    let encoded = view.snapshot().response(Read::Tasks, Encoding::Protobuf).concat();
    let all = Response::decode(encoded).expect("a response").get_tasks.expect("tasks");
    let mut tasks = [all.tasks, all.unreachable_tasks, all.completed_tasks].concat();
    tasks.retain(|task| {
        agent.map_or(task.state() == TaskState::TaskRunning, |id| task.agent_id.value == id)
    });
    tasks.sort_by_cached_key(|task| {
        let time = task.statuses.first().map_or(i64::MAX, |status| status.timestamp() as i64);
        (if descending { -time } else { time }, task.task_id.value.clone())
    });
    tasks.into_iter().map(|task| task.task_id.value).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn window_equals_fresh_query_after_any_changes(
        rounds in proptest::collection::vec(proptest::collection::vec(change(), 1..10), 6),
        first in prop_oneof![3 => 0..4_usize, 1 => 0..800_usize],
        agent in proptest::option::of(Just("a1")),
        descending: bool,
    ) {
        let view = view_with_tasks(TASKS);
        let cached = source(&view);
        let filter = agent.map_or(json!({"state": "TASK_RUNNING"}), |id| json!({"agentId": id}));
        let order = json!({"by": "time", "descending": descending});
        let params = json!({"table": "tasks", "filter": filter, "order": order, "first": first, "count": 5});

        for changes in rounds {
            for change in changes {
                view.apply(change);
            }

            let window = ask(&cached, "window", &params);
            let ids = sorted_ids(&view, agent, descending);
            prop_assert_eq!(&window, &ask(&source(&view), "window", &params));
            prop_assert_eq!(&window["total"], ids.len());
            let expected: Value = ids.into_iter().skip(first).take(5).collect();
            prop_assert_eq!(column(&window["rows"], "taskId"), expected);
        }
    }
}

#[test]
fn only_time_orders_more_than_20000_tasks() {
    let view = view_with_tasks(20_000);
    let params = json!({"table": "tasks", "order": {"by": "name"}, "first": 1, "count": 2});
    let window = ask(&source(&view), "window", &params);
    assert_eq!((&window["sortable"], &window["keys"]), (&json!(true), &json!(["f/t1", "f/t10"])));
    view.apply(timed_task(20_000, TaskState::TaskStaging, 0));
    let window = ask(&source(&view), "window", &params);
    assert_eq!(
        (&window["sortable"], &window["keys"]),
        (&json!(false), &json!(["f/t19999", "f/t19998"]))
    );
}

#[test]
fn runs_with_same_id_have_different_keys() {
    let view = view_with_tasks(1);
    view.apply(ViewChange::TaskCompleted("f".into(), "t0".into()));
    view.apply(timed_task(0, TaskState::TaskRunning, 1));
    assert_eq!(ask(&source(&view), "window", &window("tasks"))["keys"], json!(["f/t0", "f/t0/1"]));
}
