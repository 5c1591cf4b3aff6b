//! Messages of the framework `g` overtake the waiting operations of the framework `f`, unless they
//! depend on them.

use mezzo_proto::internal::v1::{Drain, ExecutorMessage};

use super::*;

fn unreserve(text: &str) -> Operation {
    let body = operation::Unreserve { resources: reserved(text) };
    Operation { unreserve: Some(body), ..empty_operation(Type::Unreserve) }
}

fn unreserved(text: &str) -> Vec<v1::Resource> {
    Resources::parse(text, "*").unwrap().to_proto()
}

/// Returns an agent that is creating the volume `v` of the framework `f`, as operation 2.
fn world_creating_volume() -> World {
    let mut world = world();
    world.apply(1, reserve("cpus:2;disk:300"));
    world.apply(2, create("v"));
    world.effects.clear();
    world
}

impl World {
    fn run_as(&mut self, framework_id: &str, id: &str, resources: Vec<v1::Resource>) {
        let proto_id = Some(v1::FrameworkId { value: framework_id.into() });
        let framework_info = v1::FrameworkInfo { id: proto_id, ..framework(&[]) };
        self.run(&v1::TaskInfo { resources, ..task(id) }, framework_info);
    }

    fn kill_as(&mut self, framework_id: &str, id: &str) {
        let kill =
            KillTask { framework_id: framework_id.into(), task_id: id.into(), kill_policy: None };
        self.send_as_master(master_to_agent::Message::KillTask(kill));
    }

    /// Consumes the effects and returns the ids of the tasks that were launched.
    fn take_launched_ids(&mut self) -> Vec<String> {
        let id = |effect: Effect| match effect {
            Effect::Launch { spec, .. } => Some(spec.executor_id.to_string()),
            _ => None,
        };
        std::mem::take(&mut self.effects).into_iter().filter_map(id).collect()
    }
}

#[test]
fn flood_of_operations_does_not_delay_other_framework() {
    let mut world = world_creating_volume();
    for number in (4..200).step_by(4) {
        world.apply(number, destroy("v"));
        world.apply(number + 1, create("v"));
        world.apply(number + 2, reserve("cpus:1"));
        world.apply(number + 3, unreserve("cpus:1"));
    }

    world.run_as("g", "t", unreserved("cpus:1;disk:100"));
    assert_eq!(world.take_launched_ids(), ["t"]);

    world.kill_as("g", "t");
    assert!(world.transcript().contains("destroy after"));

    let message = ExecutorMessage { framework_id: "g".into(), ..ExecutorMessage::default() };
    world.send_as_master(master_to_agent::Message::ExecutorMessage(message));
    assert_eq!(world.core.statistics().messages_invalid, 1);

    let shutdown = ShutdownFramework { framework_id: "h".into() };
    world.send_as_master(master_to_agent::Message::ShutdownFramework(shutdown));
    assert!(world.transcript().contains("framework h ended"));

    // Later messages overtook the operations, but the agent must not mistake the operations for
    // duplicates.
    world.volumes_made(2, Ok(()));
    for number in (5..200).step_by(4) {
        world.volumes_made(number, Ok(()));
    }
    assert!(
        (4..200)
            .all(|number| world.operation_state(number) == Some(OperationState::OperationFinished))
    );
    assert_eq!(world.records.last_launch.sequence, world.sequence);
}

#[test]
fn launch_waits_for_recreated_volume_and_kill_waits_for_launch() {
    let mut world = world();
    world.set_up_volume();
    world.apply(3, create("w"));
    world.apply(4, destroy("v"));
    world.apply(5, create("v"));
    world.run_as("g", "t", vec![volume("v")]);
    world.kill_as("g", "t");

    world.volumes_made(3, Ok(()));
    let lines = world.transcript();
    assert!(!lines.contains("launch t") && !lines.contains("send t"), "{lines}");

    world.volumes_made(5, Ok(()));
    let lines = world.transcript();
    assert!(lines.find("launch t").unwrap() < lines.find("destroy after").unwrap(), "{lines}");
}

#[test]
fn launch_on_reservation_of_another_role_does_not_wait() {
    let mut resources = reserved("cpus:1");
    resources[0].reservations[0].role = Some("db".into());
    let body = operation::Reserve { source: Vec::new(), resources: resources.clone() };
    let mut world = world();
    world.apply(1, Operation { reserve: Some(body), ..empty_operation(Type::Reserve) });
    world.apply(2, reserve("disk:300"));
    world.apply(3, create("v"));
    world.run_as("g", "t", resources);
    assert_eq!(world.take_launched_ids(), ["t"]);
}

#[test]
fn launch_waits_for_resources_that_an_operation_releases() {
    let mut world = world_creating_volume();
    world.run_as("g", "running", unreserved("cpus:0.5"));
    world.run_as("f", "deferred", unreserved("cpus:0.5"));
    world.apply(3, unreserve("cpus:2"));
    world.run_as("g", "fits", unreserved("cpus:1"));
    world.run_as("g", "exceeds", unreserved("cpus:0.5"));
    assert_eq!(world.take_launched_ids(), ["running", "fits"]);
    world.volumes_made(2, Ok(()));
    assert_eq!(world.take_launched_ids(), ["deferred", "exceeds"]);
}

#[test]
fn launch_waits_for_resources_that_are_reserved_in_between() {
    let mut world = world_creating_volume();
    world.apply(3, reserve("cpus:2"));
    world.apply(4, unreserve("cpus:2"));
    world.run_as("g", "t", unreserved("cpus:1"));
    assert!(world.take_launched_ids().is_empty());
    world.volumes_made(2, Ok(()));
    assert_eq!(world.take_launched_ids(), ["t"]);
}

#[test]
fn launch_does_not_overtake_end_of_drain() {
    let mut world = world_creating_volume();
    world.send_as_master(master_to_agent::Message::Drain(Drain { config: None, ended: true }));
    world.run_as("g", "t", Vec::new());
    assert!(world.take_launched_ids().is_empty());
    world.volumes_made(2, Ok(()));
    assert_eq!(world.take_launched_ids(), ["t"]);
}

#[test]
fn framework_stops_waiting_once_its_messages_are_handled() {
    let mut world = world_creating_volume();
    world.run_as("g", "first", vec![volume("v")]);
    world.apply(3, create("w"));
    world.volumes_made(2, Ok(()));
    world.run_as("g", "second", Vec::new());
    assert_eq!(world.take_launched_ids(), ["first", "second"]);
}

#[test]
fn acknowledgement_of_terminal_update_discards_waiting_kill() {
    let mut world = world();
    let container = world.running("t");
    world.running("other");
    world.apply(1, reserve("disk:300"));
    world.apply(2, create("v"));

    world.kill("t", None);
    world.kill("other", None);
    world.exited(&container, 0);
    world.destroyed(&container);
    while world.acknowledge("t").is_some() {}
    world.run(&task("t"), framework(&[]));
    world.effects.clear();

    world.volumes_made(2, Ok(()));
    let lines = world.transcript();
    assert!(lines.contains("launch t") && !lines.contains("send t"), "{lines}");
    assert!(lines.contains("signal"), "the kill of the other task must remain: {lines}");

    // The discarded kill no longer counts as a waiting message of its framework.
    world.sequence += 1;
    world.send_as_master(master_to_agent::Message::ApplyOperation(Box::new(ApplyOperation {
        position: Some(LaunchPosition { term: TERM, sequence: world.sequence }),
        operation_uuid: uuid(3).as_bytes().to_vec().into(),
        framework_id: "g".into(),
        info: Some(create("w")),
    })));
    world.run(&task("next"), framework(&[]));
    assert_eq!(world.take_launched_ids(), ["next"]);
}

#[test]
fn acknowledgement_for_unknown_task_discards_waiting_kill() {
    let mut world = world_creating_volume();
    world.kill("t", None);
    world.acknowledge_uuid("t", vec![1; 16].into());
    world.run(&task("t"), framework(&[]));
    world.volumes_made(2, Ok(()));
    let lines = world.transcript();
    assert!(lines.contains("launch t") && !lines.contains("send t"), "{lines}");
}

#[test]
fn ignores_duplicate_of_deferred_operation() {
    let mut world = world_creating_volume();
    world.apply(3, reserve("cpus:1"));
    world.apply_at(3, 4, reserve("cpus:1"));
    world.volumes_made(2, Ok(()));
    assert_eq!(
        (world.operation_state(3), world.operation_state(4)),
        (Some(OperationState::OperationFinished), None)
    );
}

#[test]
fn crash_keeps_overtaking_launch_and_drops_waiting_operations() {
    let mut world = world_creating_volume();
    let total = world.total();
    world.apply(3, destroy("v"));
    world.run_as("g", "t", unreserved("cpus:1"));
    world.restart(config_with_disk(), &[]);
    assert_eq!(world.total(), total);
    assert_eq!((world.operation_state(2), world.operation_state(3)), (None, None));
    assert!(world.records.tasks.contains_key(&("g".to_owned(), "t".to_owned())));
    assert_eq!(world.records.last_launch.sequence, 4);
}

#[test]
fn thousands_of_waiting_launches_and_kills_do_not_close_link() {
    let mut world = world_creating_volume();
    let ids = Vec::from_iter((0..4400).map(|number| format!("t{number}")));
    for id in &ids {
        world.run_as("f", id, Vec::new());
        world.kill_as("f", "unknown");
    }
    world.run_as("g", "other", Vec::new());
    assert_eq!(world.take_launched_ids(), ["other"]);
    world.volumes_made(2, Ok(()));
    assert_eq!(world.operation_state(2), Some(OperationState::OperationFinished));
    assert_eq!(world.take_launched_ids(), ids);
}

#[test]
fn too_many_waiting_bytes_fail_creation_and_lose_no_message() {
    let mut world = world_creating_volume();
    world.run_as("f", "first", Vec::new());
    world.apply(3, create("w"));

    let data = vec![0; 16 << 20].into();
    let message = ExecutorMessage { framework_id: "f".into(), data, ..ExecutorMessage::default() };
    for _ in 0..8 {
        world.send_as_master(master_to_agent::Message::ExecutorMessage(message.clone()));
    }

    world.run_as("f", "second", Vec::new());
    assert_eq!(world.take_launched_ids(), ["first", "second"]);
    // The executor does not exist, so the agent counts each message that it handles as invalid.
    assert_eq!(world.core.statistics().messages_invalid, 8);

    // The agent ignores the late result of a creation that it has failed.
    world.volumes_made(2, Ok(()));
    assert_eq!(
        [world.operation_state(2), world.operation_state(3)],
        [Some(OperationState::OperationFailed); 2]
    );
}
