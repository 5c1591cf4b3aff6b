//! Tests that a large `TaskInfo`, `ExecutorInfo` or `FrameworkInfo` is checkpointed once, not at
//! every state change.

use super::backlog::written_bytes;
use super::*;

const LARGE: usize = 250_000;
const RUNNING: ObservedState =
    ObservedState::Running { pid: 42, start_time_ticks: 4200, limitation: None };

fn labels() -> Option<v1::Labels> {
    Some(v1::Labels { labels: vec![v1::Label { key: "k".into(), value: Some("v".repeat(LARGE)) }] })
}

fn large_task() -> v1::TaskInfo {
    v1::TaskInfo { labels: labels(), kill_policy: Some(grace(30.0)), ..task("t") }
}

fn large_framework() -> v1::FrameworkInfo {
    v1::FrameworkInfo { labels: labels(), ..framework(&[]) }
}

fn start(info: &v1::TaskInfo, framework_info: v1::FrameworkInfo) -> (World, ContainerId) {
    let mut world = World::registered();
    world.run_with(info, info.executor.is_some(), framework_info);
    let container = world.container_of("t");
    world.started(&container);
    (world, container)
}

/// Returns the kinds of object ("framework", "task", "executor") that the core published for the
/// agent's HTTP API with the test's large labels intact.
fn views_with_labels(world: &World) -> Vec<&'static str> {
    let views = world.effects.iter().filter_map(|effect| match effect {
        Effect::View(ViewChange::Framework(_, info)) => Some(("framework", &info.labels)),
        Effect::View(ViewChange::Task(task)) => Some(("task", &task.info.labels)),
        Effect::View(ViewChange::Executor(executor)) => Some(("executor", &executor.info.labels)),
        _ => None,
    });
    let mut kinds: Vec<_> = views.filter(|view| *view.1 == labels()).map(|view| view.0).collect();
    kinds.dedup();
    kinds
}

/// Simulates an attack: a framework makes one field of its `TaskInfo` or `FrameworkInfo` huge.
/// Rewriting that field to the checkpoint at every state change would delay other tasks.
#[test]
fn command_task_writes_large_description_once() {
    let command = v1::CommandInfo { value: Some("x".repeat(LARGE)), ..Default::default() };
    let resources = vec![scalar("cpus", 0.001); LARGE / 21];
    for (info, framework_info) in [
        (large_task(), framework(&[])),
        (v1::TaskInfo { name: "x".repeat(LARGE), ..task("t") }, framework(&[])),
        (v1::TaskInfo { command: Some(command), ..task("t") }, framework(&[])),
        (v1::TaskInfo { resources, ..task("t") }, framework(&[])),
        (task("t"), large_framework()),
    ] {
        let (mut world, container) = start(&info, framework_info);
        while world.acknowledge("t").is_some() {}
        world.kill("t", None);
        world.exited(&container, 15);
        world.acknowledge("t");

        assert!(
            (LARGE..LARGE + 20_000).contains(&written_bytes(&world)),
            "{} bytes",
            written_bytes(&world)
        );
        assert!(world.records.tasks.is_empty() && world.records.descriptions.is_empty());
    }
}

#[test]
fn large_descriptions_survive_restart_without_being_rewritten() {
    let executor = Some(v1::ExecutorInfo { labels: labels(), ..executor("e") });
    let info = v1::TaskInfo { labels: labels(), executor, ..executor_task("t") };
    let (mut world, container) = start(&info, large_framework());
    world.subscribe(STREAM);
    world.executor_call(None, update_call(status("t", TaskState::TaskRunning, 1)));

    world.restart(config(), &[(&container, RUNNING)]);
    assert_eq!(views_with_labels(&world), ["framework", "task", "executor"]);

    world.register(LINK, TERM);
    world.subscribe(STREAM);
    world.run_with(&executor_task("u"), false, large_framework());
    for uuid in 2..10 {
        world.executor_call(None, update_call(status("t", TaskState::TaskRunning, uuid)));
        world.acknowledge("t");
    }

    world.shutdown_framework();
    world.exited(&container, 0);
    assert!(written_bytes(&world) < 20_000, "{} bytes", written_bytes(&world));
    assert!(world.records.descriptions.is_empty());
}

#[test]
fn recovers_inline_description_of_previous_release() {
    let (mut world, container) = start(&task("t"), framework(&[]));
    assert!(world.records.descriptions.is_empty(), "small descriptions stay inline");

    let record = world.records.tasks.values_mut().next().unwrap();
    record.task_info = large_task().encode_to_vec().into();
    record.framework_info = Some(large_framework());

    for _ in 0..2 {
        world.restart(config(), &[(&container, RUNNING)]);
        assert_eq!(views_with_labels(&world), ["framework", "task"]);
        world.register(LINK, TERM);
        world.acknowledge("t");
        assert_eq!(world.records.descriptions.len(), 2);
    }
}

/// A large `TaskInfo` is checkpointed in a separate record, and the task's own record holds only a
/// summary of it. If the separate record is lost, the task keeps running with the summary.
#[test]
fn task_runs_on_with_summary_if_description_is_lost() {
    let (mut world, container) = start(&large_task(), large_framework());
    world.records.descriptions.clear();
    world.restart(config(), &[(&container, RUNNING)]);
    assert_eq!(world.core.statistics().recovery_errors, 1);
    world.register(LINK, TERM);
    world.kill("t", None);
    world.advance(29.0);
    assert!(!world.transcript().contains("destroy"));
    world.advance(1.0);
    assert!(world.transcript().contains("destroy"));
}

#[test]
fn recovery_deletes_stale_descriptions() {
    // Simulate that another task has reused the task id: the separate `TaskInfo` record of the
    // first task remains, but the task record no longer refers to it.
    let (mut world, container) = start(&large_task(), framework(&[]));
    for record in world.records.tasks.values_mut() {
        record.summarized = false;
    }
    world.restart(config(), &[(&container, RUNNING)]);
    assert!(views_with_labels(&world).is_empty() && world.records.descriptions.is_empty());

    let (mut world, _) = start(&large_task(), large_framework());
    world.restart(crate::Config { boot_id: "boot-2".into(), ..config() }, &[]);
    assert!(world.records.descriptions.is_empty());
}
