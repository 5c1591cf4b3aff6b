//! Tests of the limits on status updates that executors send and their framework never
//! acknowledges.

use mezzo_types::is_terminal;

use super::super::{framework as framework_info, sent_update, task};
use super::*;
use crate::Change;

const LARGE: usize = 3 << 20;

fn large_status(state: TaskState, uuid: u8) -> v1::TaskStatus {
    v1::TaskStatus { data: Some(vec![uuid; LARGE].into()), ..status("t", state, uuid) }
}

/// Returns the bytes that the collected effects write to the checkpoint.
pub(super) fn written_bytes(world: &World) -> usize {
    let persisted = world.effects.iter().filter_map(|effect| match effect {
        Effect::Persist(persist) => Some(&persist.changes),
        _ => None,
    });
    let bytes = |change: &Change| match change {
        Change::PutTask(_, _, record) => record.encoded_len(),
        Change::PutUpdate(record) => record.encoded_len(),
        Change::PutExecutor(_, _, record) => record.encoded_len(),
        Change::PutContainer(record) => record.encoded_len(),
        Change::PutDescription(record) => record.encoded_len(),
        _ => 0,
    };
    persisted.flatten().map(bytes).sum()
}

/// Acknowledges every update that arrives. Returns the first byte of each update's uuid.
fn acknowledge_all(world: &mut World) -> Vec<u8> {
    let mut arrived = Vec::new();
    while let Some(sent) = world.effects.iter().filter_map(sent_update).next_back() {
        let uuid = sent.status.unwrap_or_default().uuid.unwrap_or_default();
        arrived.push(uuid[0]);
        world.effects.clear();
        world.acknowledge_uuid("t", uuid);
    }
    arrived
}

/// Simulates an attack: an executor sends a series of large updates that its framework never
/// acknowledges.
#[test]
fn unacknowledged_updates_are_bounded_and_each_is_written_once() {
    let (mut world, container) = World::with_executor();
    let mut accepted = Vec::new();
    for uuid in 1..=20 {
        world.executor_call(None, update_call(large_status(TaskState::TaskRunning, uuid)));
        // Each large status is written to the checkpoint once as an update, and at most once more
        // as the task's latest status.
        assert!(
            written_bytes(&world) < 3 * LARGE,
            "update {uuid} costs {} bytes",
            written_bytes(&world)
        );

        match executor_lines(&mut world).last().unwrap().as_str() {
            "answer 9 Accepted" => accepted.push(uuid),
            answer => assert!(
                answer.starts_with("answer 9 503") && answer.contains("has not acknowledged 307"),
                "{answer}"
            ),
        }
    }
    assert_eq!(accepted, Vec::from_iter(1..=10));

    world.executor_call(None, update_call(large_status(TaskState::TaskFinished, 21)));
    assert_eq!(executor_lines(&mut world), ["event 1 ACKNOWLEDGED t 21", "answer 9 Accepted"]);
    // The terminal update must be inside the task record.
    let record = &world.records.tasks[&("f".to_owned(), "t".to_owned())];
    assert_eq!(record.updates.len(), 1);
    assert_eq!(record.updates[0].state(), TaskState::TaskFinished);
    assert!(record.encoded_len() < 4096);

    let alive = ObservedState::Running { pid: 42, start_time_ticks: 4200, limitation: None };
    world.restart(config(), &[(&container, alive)]);
    world.register(LINK, TERM);
    accepted.push(21);
    assert_eq!(acknowledge_all(&mut world), accepted);
    assert!(world.records.tasks.is_empty() && world.records.updates.is_empty());
}

/// Simulates an attack: a principal registers many frameworks that never acknowledge status
/// updates.
#[test]
fn full_backlogs_do_not_starve_other_frameworks() {
    const FRAMEWORKS: usize = 12;
    let mut world = World::registered();

    let mut send_update = |framework: usize, update: v1::TaskStatus| {
        let framework_id = v1::FrameworkId { value: framework.to_string() };
        let for_framework = |call: Call| Call { framework_id: framework_id.clone(), ..call };
        if world.core.frameworks.contains(&mezzo_types::FrameworkId::from(&framework_id)) {
            world.executor_call(None, for_framework(update_call(update)));
        } else {
            let owner = v1::FrameworkInfo { id: Some(framework_id.clone()), ..framework_info(&[]) };
            world.run_with(&executor_task("t"), true, owner);
            let stream = ExecutorStreamId(framework as u64);
            world.executor_call(Some(stream), for_framework(subscribe_call(&[], vec![update])));
        }
        let refused = world.transcript().contains("answer 9 503");
        (refused, world.core.updates.backlog_bytes(&(&framework_id).into()))
    };

    // Each framework of the attacker fills its backlog until the agent refuses an update.
    let mut backlog_bytes = 0;
    for framework in 1..=FRAMEWORKS {
        for uuid in 1.. {
            let (refused, bytes) =
                send_update(framework, large_status(TaskState::TaskRunning, uuid));
            if refused {
                backlog_bytes += bytes;
                break;
            }
        }
    }
    assert!(backlog_bytes < 256 << 20, "{} MiB", backlog_bytes >> 20);

    let (refused, _) = send_update(FRAMEWORKS + 1, status("t", TaskState::TaskRunning, 1));
    assert!(!refused);
    let (refused, _) = send_update(FRAMEWORKS + 1, status("t", TaskState::TaskRunning, 2));
    assert!(!refused, "a small backlog is not refused");

    let (refused, _) = send_update(1, large_status(TaskState::TaskFinished, 100));
    assert!(!refused, "a terminal update is always accepted");
}

/// Simulates an attack: one principal fills the agent's memory for unacknowledged updates with
/// several frameworks. That memory is shared equally, so each extra framework shrinks the share of
/// the other principals' frameworks.
#[test]
fn full_backlogs_of_one_principal_leave_a_share_for_other_principals() {
    let mut world = World::registered();
    let mut fill = |principal: &str, number: u64| {
        let framework_id = v1::FrameworkId { value: number.to_string() };
        let for_framework = |call: Call| Call { framework_id: framework_id.clone(), ..call };
        let owner = v1::FrameworkInfo {
            id: Some(framework_id.clone()),
            principal: Some(principal.into()),
            ..framework_info(&[])
        };

        world.run_with(&executor_task("t"), true, owner);
        let updates = (1..=10).map(|uuid| large_status(TaskState::TaskRunning, uuid)).collect();
        let subscribe = for_framework(subscribe_call(&[], updates));
        world.executor_call(Some(ExecutorStreamId(number)), subscribe);
        world.effects.clear();
        world.core.updates.backlog_bytes(&(&framework_id).into()) / LARGE
    };

    let greedy: Vec<usize> = (1..=5).map(|number| fill("greedy", number)).collect();
    assert!(greedy[4] < 10, "the backlog should be full: {greedy:?}");
    assert_eq!(fill("other", 6), 10);
}

/// Simulates an attack: a framework launches tasks that the agent rejects, and never acknowledges
/// the resulting status updates, so that they pile up on the agent.
#[test]
fn rejection_is_sent_once_when_backlog_is_full() {
    const REFUSALS: usize = 100;
    let (mut world, _) = World::with_executor();
    for uuid in 1..=10 {
        world.executor_call(None, update_call(large_status(TaskState::TaskRunning, uuid)));
    }
    let free_bytes = (32 << 20) - world.core.updates.backlog_bytes(&"f".into());
    let almost_all = v1::TaskStatus {
        data: Some(vec![11; free_bytes - (64 << 10)].into()),
        ..status("t", TaskState::TaskRunning, 11)
    };
    world.executor_call(None, update_call(almost_all));

    for id in 0..REFUSALS {
        world.effects.clear();
        // The launch fails, because it names an executor that is not running and does not ask to
        // start it.
        let info =
            v1::TaskInfo { executor: Some(executor("other")), ..executor_task(&id.to_string()) };
        world.run_with(&info, false, framework_info(&[]));
        assert_eq!(world.take_sent_states(), ["TASK_LOST"], "{id}");
    }
    let kept = world.records.tasks.len();
    assert!((2..REFUSALS).contains(&kept), "{kept}");

    world.run(&task("command"), framework_info(&[]));
    assert_eq!(world.take_sent_states(), ["TASK_LOST"]);
    assert_eq!(world.records.tasks.len(), kept);

    // Another framework is not affected.
    let other = Some(v1::FrameworkId { value: "g".into() });
    world.run(&task("command"), v1::FrameworkInfo { id: other, ..framework_info(&[]) });
    assert!(world.transcript().contains("launch command as nobody"));
}

#[test]
fn updates_in_records_of_an_earlier_release_arrive_in_order() {
    let (mut world, container) = World::with_executor();
    for uuid in 1..=3 {
        world.executor_call(None, update_call(large_status(TaskState::TaskRunning, uuid)));
    }

    // Move the updates into the task record, as an earlier release stored them.
    let updates = std::mem::take(&mut world.records.updates);
    let record = world.records.tasks.get_mut(&("f".to_owned(), "t".to_owned())).unwrap();
    record.updates = updates.into_values().filter_map(|update| update.status).collect();
    record.latest = record.updates.last().cloned();

    let alive = ObservedState::Running { pid: 42, start_time_ticks: 4200, limitation: None };
    world.restart(config(), &[(&container, alive)]);
    world.subscribe(STREAM);
    world.executor_call(None, update_call(large_status(TaskState::TaskRunning, 4)));
    world.register(LINK, TERM);
    assert_eq!(acknowledge_all(&mut world), [1, 2, 3, 4]);
    assert!(world.records.updates.is_empty());
}

#[test]
fn deletes_updates_of_removed_framework() {
    let (mut world, _) = World::with_executor();
    for uuid in 1..=3 {
        world.executor_call(None, update_call(large_status(TaskState::TaskRunning, uuid)));
    }
    assert_eq!(world.records.updates.len(), 3);
    world.shutdown_framework();
    assert!(world.records.updates.is_empty());
    assert!(!is_terminal(world.latest("t").state()));
}
