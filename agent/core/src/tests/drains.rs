//! Draining, also across reconnections and restarts.

use mezzo_agent_container::ObservedState;
use mezzo_proto::internal::v1::{Drain, UpdateFramework, master_to_agent};
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::framework_info::capability;
use mezzo_proto::v1::task_status::Reason;

use super::{TERM, World, config, framework, grace, task};
use crate::LinkId;

pub(super) fn drain(world: &mut World, max_grace: Option<f64>, mark_gone: bool) {
    let max_grace_period = max_grace.and_then(|seconds| grace(seconds).grace_period);
    let config =
        v1::DrainConfig { max_grace_period, mark_gone: Some(mark_gone), move_timeout: None };
    world.send_as_master(master_to_agent::Message::Drain(Drain {
        config: Some(config),
        ended: false,
    }));
}

#[test]
fn drain_kills_every_task_with_draining_reason() {
    let mut world = World::registered();
    let running = world.running("t");
    let launching = world.launched("u");
    world.transcript();

    drain(&mut world, None, false);
    let lines = world.transcript();
    assert_eq!(
        lines,
        "persist synced drain\npersist t KILLING [STARTING RUNNING]\nsignal 15 after 6\n\
         persist u KILLING []\ndestroy after 7"
    );

    world.exited(&running, 15);
    world.destroyed(&launching);
    for id in ["t", "u"] {
        let status = world.latest(id);
        assert_eq!(
            (status.state(), status.reason()),
            (TaskState::TaskKilled, Reason::AgentDraining)
        );
    }
}

/// Drains the agent, and checks that the task's container is destroyed after `expected` seconds.
/// `task_grace` is the grace period of the task's kill policy, and `max_grace` is the drain's
/// maximum grace period.
fn check_grace(task_grace: Option<f64>, max_grace: Option<f64>, expected: f64) {
    let mut world = World::registered();
    let mut info = task("t");
    info.kill_policy = task_grace.map(grace);
    world.run(&info, framework(&[]));
    let container = world.container_of("t");
    world.started(&container);

    drain(&mut world, max_grace, false);
    world.transcript();
    world.advance(expected - 0.001);
    assert_eq!(world.transcript(), "", "own {task_grace:?}, longest {max_grace:?}");

    world.advance(0.001);
    assert!(world.transcript().starts_with("destroy"), "own {task_grace:?}, longest {max_grace:?}");
}

#[test]
fn drain_caps_grace_period() {
    check_grace(None, None, 3.0);
    check_grace(Some(8.0), None, 8.0);
    check_grace(Some(8.0), Some(5.0), 5.0);
    check_grace(Some(2.0), Some(5.0), 2.0);
    check_grace(None, Some(1.0), 1.0);
}

#[test]
fn repeated_drain_shortens_endless_grace_period() {
    let mut world = World::registered();
    let mut info = task("t");
    info.kill_policy = Some(grace(1e9));
    world.run(&info, framework(&[]));
    let container = world.container_of("t");
    world.started(&container);

    drain(&mut world, None, false);
    world.advance(30.0);
    assert!(!world.transcript().contains("destroy"));

    drain(&mut world, Some(1.0), false);
    world.advance(1.0);
    assert!(world.transcript().contains("destroy"));
}

#[test]
fn kill_in_progress_becomes_part_of_drain() {
    let mut world = World::registered();
    let container = world.running("t");
    world.kill("t", Some(grace(60.0)));
    drain(&mut world, Some(1.0), false);
    world.transcript();
    world.advance(1.0);
    assert!(world.transcript().starts_with("destroy"));
    world.exited(&container, 9);
    assert_eq!(world.latest("t").reason(), Reason::AgentDraining);
}

#[test]
fn capable_framework_gets_drain_reason_and_gone_state() {
    let mut world = World::registered();
    let capabilities = [capability::Type::TaskKillingState, capability::Type::PartitionAware];
    world.run(&task("t"), framework(&capabilities));
    let container = world.container_of("t");
    world.started(&container);

    drain(&mut world, None, true);
    let killing = world.latest("t");
    assert_eq!(
        (killing.state(), killing.reason()),
        (TaskState::TaskKilling, Reason::AgentDraining)
    );

    world.exited(&container, 15);
    let ended = world.latest("t");
    let gone = (TaskState::TaskGoneByOperator, Reason::AgentDraining);
    assert_eq!((ended.state(), ended.reason()), gone);
}

#[test]
fn drops_launch_during_drain() {
    let mut world = World::registered();
    drain(&mut world, None, false);
    world.run(&task("t"), framework(&[capability::Type::PartitionAware]));
    let status = world.latest("t");
    assert_eq!((status.state(), status.reason()), (TaskState::TaskDropped, Reason::AgentDraining));
    world.send_as_master(master_to_agent::Message::Drain(Drain { config: None, ended: true }));
    assert_eq!(world.records.drain, None);
    world.launched("u");
    assert!(!world.has_status("u"), "the task must be launched");
}

#[test]
fn drain_survives_restart_and_ends_at_registration() {
    let mut world = World::registered();
    let container = world.running("t");
    drain(&mut world, Some(60.0), true);
    let alive = ObservedState::Running { pid: 42, start_time_ticks: 4200, limitation: None };
    world.restart(config(), &[(&container, alive)]);
    assert!(world.records.drain.is_some());
    world.register(LinkId(2), TERM);
    assert_eq!(world.records.drain, None, "the master must repeat the drain");
    // The drain has ended, but the kill that it started continues.
    world.exited(&container, 15);
    assert_eq!(world.latest("t").reason(), Reason::AgentDraining);
}

#[test]
fn applies_and_checkpoints_framework_update() {
    let mut world = World::registered();
    let container = world.running("t");
    let tasks = world.records.tasks.clone();
    let renamed = v1::FrameworkInfo { name: "renamed".into(), ..framework(&[]) };
    let update = |info: &v1::FrameworkInfo| {
        let framework_info = Some(info.clone());
        master_to_agent::Message::UpdateFramework(Box::new(UpdateFramework { framework_info }))
    };

    world.send_as_master(update(&renamed));
    assert_eq!(world.records.tasks, tasks, "an update must not rewrite the records of all tasks");

    world.transcript();
    world.send_as_master(update(&renamed));
    assert_eq!(world.transcript(), "", "a repeated framework update must have no effect");

    let unknown = v1::FrameworkInfo { id: None, ..renamed.clone() };
    world.send_as_master(update(&unknown));
    assert_eq!(world.transcript(), "");

    let alive = ObservedState::Running { pid: 42, start_time_ticks: 4200, limitation: None };
    world.restart(config(), &[(&container, alive)]);
    assert_eq!(world.core.frameworks.info(&"f".into()).map(|info| &**info), Some(&renamed));
}
