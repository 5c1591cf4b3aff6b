//! Tests of concurrent reads and writes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::*;

/// Applies `count` changes and returns their durations, sorted.
fn time_changes(view: &View, from: u32, count: u32) -> Vec<Duration> {
    let mut times = Vec::new();
    for number in from..from + count {
        let id = format!("{number:08}");
        let agent = format!("a{}", number % 100);
        let change = ViewChange::Task(task("f", &id, &agent, TaskState::TaskRunning));
        let start = Instant::now();
        view.apply(change);
        times.push(start.elapsed());
    }
    times.sort();
    times
}

#[test]
fn reads_are_consistent_and_do_not_block_writer() {
    let view = View::default();
    view.apply(framework("f"));
    for number in 0..100 {
        view.apply(agent(&format!("a{number}"), AgentState::Active));
    }
    time_changes(&view, 0, 20_000);
    let without_readers = time_changes(&view, 20_000, 5_000);

    let done = AtomicBool::new(false);
    let with_readers = std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                let mut reads = 0;
                let mut last_count = 0;
                while !done.load(Ordering::Relaxed) || reads == 0 {
                    let answer = view.snapshot().response(Read::State, Encoding::Protobuf);
                    let state = Response::decode(answer.concat()).expect("a response");
                    let state = state.get_state.expect("a state");

                    let mut ids: Vec<u32> = state
                        .get_tasks
                        .expect("tasks")
                        .tasks
                        .iter()
                        .map(|task| task.task_id.value.parse().expect("a number"))
                        .collect();
                    ids.sort_unstable();
                    // The tasks are added in the order of their ids 0, 1, 2, …, so a consistent
                    // snapshot has all ids up to some number, without gaps.
                    let count = u32::try_from(ids.len()).expect("few");
                    assert!(
                        ids.iter().copied().eq(0..count),
                        "the state should be a consistent snapshot"
                    );
                    assert!(count >= last_count, "the task count should never decrease");
                    last_count = count;

                    let agents = state.get_agents.expect("agents").agents;
                    let cpus: f64 = agents
                        .iter()
                        .map(|agent| Resources::from_proto(&agent.allocated_resources))
                        .map(|resources| resources.expect("resources").cpus().to_f64())
                        .sum();
                    assert_eq!(
                        cpus,
                        f64::from(count) * 0.5,
                        "agents and tasks should come from the same snapshot"
                    );
                    reads += 1;
                }
            });
        }

        let times = time_changes(&view, 25_000, 20_000);
        done.store(true, Ordering::Relaxed);
        times
    });

    let median = |times: &[Duration]| times[times.len() / 2];
    let without_readers = median(&without_readers);
    let with_readers = median(&with_readers);
    println!(
        "a change takes {without_readers:?} alone and {with_readers:?} beside readers (median)"
    );
    // Concurrent readers must not slow down changes much. If readers held the view's lock while
    // encoding a response, a change would wait for milliseconds.
    assert!(
        with_readers < without_readers * 10 + Duration::from_micros(100),
        "a change took {without_readers:?} without readers, {with_readers:?} with readers"
    );
}
