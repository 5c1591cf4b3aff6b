//! Tests of the agent's memory limits, against frameworks that launch very large or very many
//! tasks.

use mezzo_proto::internal::v1::{AgentTask, Register, UpdateFramework};

use super::super::framework;
use super::backlog::written_bytes;
use super::*;
use crate::LinkId;

/// Number of launches with `LARGE` bytes of data each. One such launch fits into a message from the
/// master, but together they exceed the agent's memory limit for one framework.
const LAUNCHES: usize = 160;
const LARGE: usize = 2_800_000;

fn task_with_data(id: &str) -> v1::TaskInfo {
    v1::TaskInfo { data: Some(vec![7; LARGE].into()), ..executor_task(id) }
}

fn framework_with_id(id: &str) -> v1::FrameworkInfo {
    v1::FrameworkInfo { id: Some(v1::FrameworkId { value: id.into() }), ..framework(&[]) }
}

/// Returns the size of all task records.
fn recorded_bytes(world: &World) -> usize {
    world.records.tasks.values().map(|record| record.encoded_len()).sum()
}

fn registration(world: &World) -> Register {
    let register = world.effects.iter().rev().find_map(|effect| match effect {
        Effect::Send { message, .. } => match &message.message {
            Some(agent_to_master::Message::Register(register)) => Some(*register.clone()),
            _ => None,
        },
        _ => None,
    });
    register.expect("the agent registers")
}

/// Simulates an attack: a framework fills the agent's memory with large tasks, which stay queued
/// because their executor never subscribes.
#[test]
fn memory_of_queued_tasks_is_bounded() {
    let mut world = World::registered();
    let container = world.run_in_new_executor("0");
    for id in 1..LAUNCHES {
        world.run_with(&task_with_data(&id.to_string()), false, framework(&[]));
    }

    let is_refused = |id: &usize| {
        let record = &world.records.tasks[&("f".to_owned(), id.to_string())];
        record.latest.as_ref().is_some_and(|latest| latest.state() == TaskState::TaskLost)
    };
    let refused = (1..LAUNCHES).filter(is_refused).count();
    let waiting = LAUNCHES - 1 - refused;
    assert!((30..40).contains(&waiting), "{waiting} tasks wait");
    assert!(recorded_bytes(&world) < 96 << 20);

    let latest = world.latest("159");
    assert_eq!(latest.reason(), Reason::ContainerLaunchFailed);
    assert!(latest.message().contains("of the agent's memory"), "{}", latest.message());

    // Another framework is not affected.
    world.effects.clear();
    world.run_with(&task_with_data("other"), true, framework_with_id("g"));
    assert!(world.transcript().contains("launch e as nobody"));

    // Once the executor subscribes, it receives each queued task with its full `data`. The agent
    // then drops its own copy of that data.
    world.started(&container);
    world.subscribe(STREAM);
    world.confirm_resize(&container, LAUNCHES as u64);
    let data = world.effects.iter().filter_map(|effect| match effect {
        Effect::ExecutorEvent { event, .. } => match &**event {
            ExecutorEvent::Launch(task) => v1::TaskInfo::decode(task.raw.clone()).unwrap().data,
            _ => None,
        },
        _ => None,
    });
    assert_eq!(data.filter(|data| data.len() == LARGE).count(), waiting);
    assert!(recorded_bytes(&world) < LARGE + (1 << 20));

    world.run_with(&task_with_data("next"), false, framework(&[]));
    assert!(world.records.tasks[&("f".to_owned(), "next".to_owned())].latest.is_none());
}

/// Simulates an attack: a framework inflates `/state` with control characters, which take six bytes
/// each in JSON.
#[test]
fn labels_count_with_their_json_size() {
    let launch_tasks = |character: &str| {
        let mut world = World::registered();
        let label = v1::Label { key: "k".into(), value: Some(character.repeat(250_000)) };
        for id in 0..70 {
            let labels = Some(v1::Labels { labels: vec![label.clone()] });
            let info = v1::TaskInfo { labels, ..executor_task(&id.to_string()) };
            world.run_with(&info, id == 0, framework(&[]));
        }
        world
    };

    assert!(!launch_tasks("v").has_status("69"));
    let latest = launch_tasks("\u{1}").latest("69");
    assert!(latest.message().contains("of the agent's memory"), "{}", latest.message());
}

#[test]
fn data_of_queued_task_survives_restart() {
    let mut world = World::registered();
    world.run_with(&task_with_data("t"), true, framework(&[]));
    let container = world.container_of("t");
    world.started(&container);

    let alive = ObservedState::Running { pid: 42, start_time_ticks: 4200, limitation: None };
    world.restart(config(), &[(&container, alive)]);
    world.confirm_resize(&container, 1);
    world.subscribe(STREAM);
    assert!(world.effects.iter().any(|effect| matches!(
        effect,
        Effect::ExecutorEvent { event, .. }
            if matches!(&**event, ExecutorEvent::Launch(task) if task.raw.len() > LARGE)
    )));
}

/// Simulates an attack: a framework with large queued tasks keeps updating its `FrameworkInfo`, to
/// make the agent rewrite the tasks' checkpoint records each time.
#[test]
fn changed_framework_does_not_cause_large_writes() {
    let mut world = World::registered();
    world.run_with(&task_with_data("t"), true, framework(&[]));
    assert!(written_bytes(&world) > LARGE);
    world.effects.clear();
    let framework_info = Some(v1::FrameworkInfo { name: "changed".into(), ..framework(&[]) });
    let update = UpdateFramework { framework_info };
    world.send_as_master(master_to_agent::Message::UpdateFramework(Box::new(update)));
    assert!(written_bytes(&world) < 4096, "{} bytes", written_bytes(&world));
}

/// Simulates an attack: tasks whose `TaskInfo`s together would make the `Register` message too
/// large for the master.
#[test]
fn agent_with_large_tasks_can_register() {
    let mut world = World::registered();
    let label = v1::Label { key: "k".into(), value: Some("v".repeat(250_000)) };
    for id in 0..150 {
        let labels = Some(v1::Labels { labels: vec![label.clone()] });
        let info = v1::TaskInfo {
            labels,
            data: Some(vec![7; 100_000].into()),
            ..executor_task(&id.to_string())
        };
        world.run_with(&info, id == 0, framework(&[]));
    }

    world.effects.clear();
    world.register(LinkId(2), TERM);
    let register = registration(&world);
    assert!(register.encoded_len() < 20 << 20, "{} bytes", register.encoded_len());
    let info = |task: &AgentTask| v1::TaskInfo::decode(task.task_info.clone()).unwrap();
    assert_eq!(register.tasks.len(), 150);
    assert!(register.tasks.iter().map(info).all(|info| {
        info.data.is_none()
            && info.resources == [scalar("cpus", 1.0)]
            && info.executor.is_some_and(|executor| executor.executor_id.value == "e")
    }));
}

/// Simulates an attack: an executor sends large status updates to fill the agent's memory with each
/// task's latest status. The framework acknowledges them, so the limit on unacknowledged updates
/// never applies.
#[test]
fn acknowledged_status_is_shortened() {
    let (mut world, _) = World::with_executor();
    let label = v1::Label { key: "k".into(), value: Some("v".repeat(LARGE)) };
    let status = v1::TaskStatus {
        data: Some(vec![7; LARGE].into()),
        labels: Some(v1::Labels { labels: vec![label] }),
        ..status("t", TaskState::TaskRunning, 1)
    };

    world.executor_call(None, update_call(status));
    world.acknowledge_uuid("t", vec![1; 16].into());
    assert!(world.records.updates.is_empty());
    assert!(recorded_bytes(&world) < 4096);
    assert_eq!(world.latest("t").state(), TaskState::TaskRunning);
}

/// Simulates an attack: a framework launches thousands of small tasks in one executor. Each launch
/// must stay cheap, so it must not add up and checkpoint the resources of all the earlier tasks
/// again.
#[test]
fn cost_of_launch_does_not_grow_with_executors_tasks() {
    let mut world = World::registered();
    let large =
        v1::TaskInfo { resources: vec![scalar(&"x".repeat(100_000), 1.0)], ..executor_task("t") };
    world.run_with(&large, true, framework(&[]));
    let container = world.container_of("t");
    world.run_in_existing_executor("resizing");

    for id in 0..5000 {
        world.run_unchecked(&executor_task(&id.to_string()), framework(&[]), false);
        assert!(written_bytes(&world) < 4096, "{} bytes", written_bytes(&world));
    }

    world.kill("0", None);
    world.confirm_resize(&container, 1);
    assert!(world.transcript().contains("cpus:5000.1"));
}
