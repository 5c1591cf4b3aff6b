//! Shutdowns of the machine.

use mezzo_proto::internal::v1::{Registered, agent_to_master, master_to_agent};
use mezzo_proto::v1::framework_info::capability::Type::AgentConditions;
use mezzo_proto::v1::task_status::Reason;
use mezzo_proto::v1::{TaskInfo, TaskState};

use super::{LINK, TERM, World, framework, grace, task};
use crate::ShutdownProgress::{Moving, Ready, Reporting, Stopping};
use crate::{Effect, Input};

/// Opens the link, and returns `Register.shutting_down`.
fn connect(world: &mut World) -> bool {
    world.handle(Input::LinkUp { link: LINK });
    let Some(Effect::Send { message, .. }) = world.effects.pop() else { panic!("no message") };
    let Some(agent_to_master::Message::Register(register)) = message.message else {
        panic!("no registration")
    };
    register.shutting_down
}

/// Confirms the registration as a master that supports shutdowns.
fn confirm(world: &mut World) {
    world.send_as_master(master_to_agent::Message::Registered(Registered {
        agent_id: "S0".into(),
        term: TERM,
        heartbeat_interval_ms: 500,
        ..Registered::default()
    }));
}

/// Returns an agent that has just announced a shutdown. Its task `db` has a grace period of 60 s.
fn shutting_down() -> World {
    let mut world = World::new();
    connect(&mut world);
    confirm(&mut world);
    let database = TaskInfo { kill_policy: Some(grace(60.0)), ..task("db") };
    world.run(&database, framework(&[AgentConditions]));
    world.started(&world.container_of("db"));
    while world.acknowledge("db").is_some() {}
    world.transcript();
    world.handle(Input::MachineShutdown);
    assert!(world.transcript().starts_with("send shutdown"));
    world
}

fn outcome(world: &World, id: &str) -> (TaskState, Reason) {
    let status = world.latest(id);
    (status.state(), status.reason())
}

#[test]
fn machine_is_ready_once_last_end_is_acknowledged() {
    let mut world = shutting_down();
    world.kill("db", None);
    assert_eq!(world.core.shutdown_progress(), Some(Moving { tasks: 1 }));
    world.exited(&world.container_of("db"), 0);
    assert_eq!(world.core.shutdown_progress(), Some(Reporting));
    world.acknowledge("db");
    assert_eq!(world.core.shutdown_progress(), Some(Ready { unreported: 0 }));
}

#[test]
fn task_of_silent_framework_gets_its_whole_grace_period() {
    let mut world = shutting_down();
    world.advance(24.0);
    world.handle(Input::MachineShutdown);
    assert_eq!(world.transcript(), "");

    world.advance(1.0);
    assert!(world.transcript().contains("signal 15"));

    world.advance(59.0);
    assert_eq!(world.transcript(), "");
    assert_eq!(world.core.shutdown_progress(), Some(Stopping { tasks: 1 }));

    world.exited(&world.container_of("db"), 0);
    assert_eq!(outcome(&world, "db"), (TaskState::TaskKilled, Reason::AgentDraining));

    world.advance(5.0);
    assert_eq!(world.core.shutdown_progress(), Some(Ready { unreported: 1 }));
}

#[test]
fn loss_of_masters_shortens_wait_but_change_of_leader_does_not() {
    let mut world = shutting_down();
    world.handle(Input::LinkDown { link: LINK });
    world.advance(9.0);
    assert!(connect(&mut world));
    confirm(&mut world);
    world.advance(2.0);
    assert_eq!(world.core.shutdown_progress(), Some(Moving { tasks: 1 }));
    world.handle(Input::LinkDown { link: LINK });
    world.advance(10.0);
    assert!(world.transcript().contains("signal 15"));
}

#[test]
fn announces_shutdown_that_begins_during_registration() {
    let mut world = World::new();
    assert!(!connect(&mut world));
    world.handle(Input::MachineShutdown);
    assert_eq!(world.transcript(), "");
    confirm(&mut world);
    assert!(world.transcript().contains("send shutdown"));
}

#[test]
fn master_without_heartbeats_gets_no_announcement_and_launches_back_off() {
    let mut world = World::registered();
    world.handle(Input::MachineShutdown);
    assert_eq!(world.transcript(), "");
    world.run(&task("t"), framework(&[AgentConditions]));
    assert_eq!(world.latest("t").reason(), Reason::ContainerLaunchFailed);
}

#[test]
fn tasks_of_mesos_frameworks_are_not_awaited_killed_or_rejected() {
    let mut world = World::registered();
    world.running("t");
    world.handle(Input::MachineShutdown);
    assert_eq!(world.core.shutdown_progress(), Some(Ready { unreported: 0 }));
    world.running("u");
    world.advance(60.0);
    assert!(!world.transcript().contains("signal"));
    assert_eq!(world.latest("u").state(), TaskState::TaskRunning);
}

#[test]
fn cancellation_keeps_tasks_and_allows_launches_again() {
    let mut world = shutting_down();
    world.run(&task("early"), framework(&[AgentConditions]));
    assert_eq!(outcome(&world, "early"), (TaskState::TaskLost, Reason::AgentDraining));
    world.handle(Input::MachineShutdownCancelled);
    assert!(world.transcript().contains("close link"));
    assert!(!connect(&mut world));
    confirm(&mut world);
    world.run(&task("late"), framework(&[AgentConditions]));
    world.advance(60.0);
    let lines = world.transcript();
    assert!(lines.contains("launch late") && !lines.contains("signal"), "{lines}");
}
