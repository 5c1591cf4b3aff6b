//! The lifecycle of a task, from its launch until its terminal update is acknowledged.

use mezzo_agent_container::{ContainerEvent, LaunchStage};
use mezzo_proto::internal::v1::{LaunchPosition, RunTask, UpdateFramework, master_to_agent};
use mezzo_proto::v1;
use mezzo_proto::v1::framework_info::capability;
use mezzo_types::Resources;
use prost::Message;

use super::{TERM, World, framework, task};
use crate::{Effect, Input};

#[test]
fn task_runs_from_launch_to_acknowledgement() {
    let mut world = World::registered();
    let container = world.launched("t");
    assert_eq!(
        world.transcript(),
        "persist last launch 7.1, container with pid 0, t LAUNCHING []\n\
         launch t as nobody after 2"
    );

    world.started(&container);
    assert_eq!(
        world.transcript(),
        "persist container with pid 42, t RUNNING [STARTING RUNNING]\n\
         send t STARTING (RUNNING) after 3"
    );

    assert_eq!(world.acknowledge("t").as_deref(), Some("TASK_STARTING"));
    assert_eq!(world.transcript(), "persist t RUNNING [RUNNING]\nsend t RUNNING (RUNNING) after 3");

    world.exited(&container, 0);
    assert_eq!(world.transcript(), "persist t ENDED [RUNNING FINISHED]\ndestroy after 5");

    world.acknowledge("t");
    assert_eq!(
        world.transcript(),
        "persist t ENDED [FINISHED]\nsend t FINISHED (FINISHED) after 5"
    );

    world.destroyed(&container);
    assert_eq!(world.transcript(), "persist no container");

    world.acknowledge("t");
    assert_eq!(world.transcript(), "persist no t, completed 0");
    assert!(world.records.tasks.is_empty() && world.records.containers.is_empty());
    assert_eq!(world.core.poll_timeout(), Some(world.now.plus(std::time::Duration::from_secs(90))));
}

#[test]
fn compact_updates_omit_task_starting() {
    let mut world = World::registered();
    world.run(&task("t"), framework(&[capability::Type::CompactUpdates]));
    world.transcript();

    world.started(&world.container_of("t"));
    assert_eq!(
        world.transcript(),
        "persist container with pid 42, t RUNNING [RUNNING]\nsend t RUNNING (RUNNING) after 3"
    );
}

#[test]
fn status_has_ids_address_and_timestamp() {
    let mut world = World::registered();
    let container = world.running("t");
    let status = world.latest("t");
    assert_eq!(status.source(), v1::task_status::Source::Executor);
    assert_eq!(status.executor_id.unwrap().value, "t");
    assert_eq!(status.agent_id.unwrap().value, "S0");
    assert_eq!(status.timestamp, Some(1_700_000_000.0));
    assert_eq!(status.uuid.unwrap().len(), 16);

    let container_status = status.container_status.unwrap();
    assert_eq!(container_status.container_id.unwrap().value, container.as_str());
    assert_eq!(container_status.executor_pid, Some(42));
    assert_eq!(container_status.network_infos[0].ip_addresses[0].ip_address(), "10.0.0.1");
}

/// The agent takes the task's role from the master's launch message. Secrets are resolved by role,
/// so a task without its role would get the secrets of the default role `*`.
#[test]
fn task_gets_role_from_master() {
    let mut world = World::registered();
    let resources = Resources::parse("cpus:1", "*").expect("valid").to_proto();
    let task = v1::TaskInfo { resources, ..task("t") };
    world.send_as_master(master_to_agent::Message::RunTask(Box::new(RunTask {
        position: Some(LaunchPosition { term: TERM, sequence: 1 }),
        framework_info: Some(framework(&[])),
        task_info: task.encode_to_vec().into(),
        launch_executor: false,
        role: "ann".to_owned(),
        secrets_error: None,
    })));

    let launch = world.effects.iter().find_map(|effect| match effect {
        Effect::Launch { spec, .. } => Some(spec),
        _ => None,
    });
    let roles = launch.expect("launched").resources.allocation_roles();
    assert_eq!(roles.iter().map(|role| &**role).collect::<Vec<&str>>(), ["ann"]);
}

#[test]
fn ignores_duplicate_launch() {
    let mut world = World::registered();
    world.launched("t");
    world.transcript();
    let launch_at = |sequence| {
        master_to_agent::Message::RunTask(Box::new(RunTask {
            position: Some(LaunchPosition { term: TERM, sequence }),
            framework_info: Some(framework(&[])),
            task_info: task("t").encode_to_vec().into(),
            launch_executor: false,
            role: String::new(),
            secrets_error: None,
        }))
    };

    world.send_as_master(launch_at(1));
    assert_eq!(world.transcript(), "");
    world.send_as_master(launch_at(2));
    assert_eq!(world.transcript(), "persist last launch 7.2");
    assert_eq!(world.core.statistics().launches_repeated, 2);
    assert_eq!(world.records.containers.len(), 1);
}

#[test]
fn failed_launch_ends_task() {
    let mut world = World::registered();
    let container = world.launched("t");
    world.transcript();

    let message = "no user 'x' on this host".to_owned();
    world.handle(Input::Container(ContainerEvent::LaunchFailed {
        stage: LaunchStage::Launch,
        container: container.clone(),
        message,
    }));
    assert_eq!(
        world.transcript(),
        "persist t ENDED [FAILED]\ndestroy after 3\nsend t FAILED (FAILED) after 3"
    );

    let status = world.latest("t");
    assert_eq!(status.reason(), v1::task_status::Reason::ContainerLaunchFailed);
    assert_eq!(status.source(), v1::task_status::Source::Agent);
    assert_eq!(status.message(), "Failed to launch container: no user 'x' on this host");
    assert_eq!(status.program_not_found, None);
    world.destroyed(&container);
}

/// Launches an invalid task and checks its status.
fn check_rejected(change: impl Fn(&mut v1::TaskInfo), state: &str, message: &str) {
    let mut world = World::registered();
    let mut info = task("t");
    change(&mut info);
    world.run(&info, framework(&[capability::Type::PartitionAware]));
    assert_eq!(world.take_sent_states(), [state]);
    assert_eq!(world.latest("t").message(), message);
    world.acknowledge("t");
    assert!(world.records.tasks.is_empty());
}

#[test]
fn rejects_invalid_tasks_with_reason() {
    check_rejected(
        |info| info.executor = Some(Default::default()),
        "TASK_ERROR",
        "task 't': both command and executor are set; set one of them",
    );
    check_rejected(|info| info.command = None, "TASK_ERROR", "task 't': command must be set");
    check_rejected(
        |info| info.command.as_mut().unwrap().user = Some(String::new()),
        "TASK_ERROR",
        "task 't': no user to run as; set command.user or the framework's user",
    );
}

#[test]
fn wrong_acknowledgements_are_counted_and_dropped() {
    let mut world = World::registered();
    world.launched("t");
    world.transcript();
    world.acknowledge_uuid("t", vec![9; 16].into());
    world.acknowledge_uuid("t", vec![9; 3].into());
    world.acknowledge_uuid("other", vec![9; 16].into());
    assert_eq!(world.transcript(), "");
    assert_eq!(world.core.statistics().acknowledgements_invalid, 3);
    assert_eq!(world.core.statistics().acknowledgements_valid, 0);
}

#[test]
fn updates_carry_position_of_last_launch() {
    let mut world = World::registered();
    world.running("t");
    world.kill("unknown", None);
    let updates = world.effects.iter().filter_map(super::sent_update);
    let sequences: Vec<_> = updates.map(|update| update.last_launch.unwrap().sequence).collect();
    assert_eq!(sequences, [1, 1]);
}

/// Simulates an attack: a framework takes the id of a framework whose task still runs, to become
/// the user by which access to the task's sandbox is authorized.
#[test]
fn framework_with_tasks_keeps_its_user() {
    let mut world = World::registered();
    world.running("t");
    let other = v1::FrameworkInfo { user: "bob".into(), ..framework(&[]) };
    let update = UpdateFramework { framework_info: Some(other.clone()) };
    world.send_as_master(master_to_agent::Message::UpdateFramework(Box::new(update)));
    world.run(&task("u"), other);
    assert!(world.latest("u").message().contains("another user"));
    assert_eq!(world.core.frameworks.info(&"f".into()).unwrap().user, "nobody");
}
