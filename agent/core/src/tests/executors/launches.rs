//! Delivery of tasks to their executor.

use super::*;

#[test]
fn task_is_queued_until_executor_subscribes() {
    let mut world = World::registered();
    let container = world.run_in_new_executor("t");
    assert_eq!(
        world.transcript(),
        "persist last launch 7.1, t LAUNCHING [], container with pid 0, executor e REGISTERING\n\
         launch e as nobody after 2"
    );
    assert_eq!(world.container_of("t"), container);

    world.started(&container);
    assert_eq!(world.transcript(), "persist container with pid 42");

    world.subscribe(STREAM);
    assert_eq!(
        world.transcript(),
        "answer 9 Subscribed after 3\n\
         persist executor e SUBSCRIBED\n\
         event 1 SUBSCRIBED after 4\n\
         persist t LAUNCHING []\n\
         event 1 LAUNCH t after 5"
    );

    world.update("t", TaskState::TaskRunning, 1);
    assert_eq!(
        world.transcript(),
        "persist t RUNNING [RUNNING]\n\
         event 1 ACKNOWLEDGED t 1 after 6\n\
         answer 9 Accepted after 6\n\
         send t RUNNING (RUNNING) after 6"
    );

    world.update("t", TaskState::TaskFinished, 2);
    assert_eq!(
        world.transcript(),
        "persist t ENDED [RUNNING FINISHED]\n\
         persist container with pid 42\n\
         update 1 to cpus:0.1 after 8\n\
         event 1 ACKNOWLEDGED t 2 after 8\n\
         answer 9 Accepted after 8"
    );

    assert_eq!(world.acknowledge("t").unwrap(), "TASK_RUNNING");
    assert_eq!(world.acknowledge("t").unwrap(), "TASK_FINISHED");
    assert!(world.records.tasks.is_empty() && world.records.executors.len() == 1);
}

#[test]
fn view_shows_queued_tasks() {
    let mut world = World::registered();
    let container = world.run_in_new_executor("t");
    let waiting_flags = |world: &mut World| {
        let effects = std::mem::take(&mut world.effects);
        let flags = effects.iter().filter_map(|effect| match effect {
            Effect::View(ViewChange::Task(task)) => Some(task.waiting),
            _ => None,
        });
        flags.collect::<Vec<bool>>()
    };
    assert_eq!(waiting_flags(&mut world), [true]);

    world.started(&container);
    world.subscribe(STREAM);
    assert_eq!(waiting_flags(&mut world).last(), Some(&false));
}

#[test]
fn agent_completes_executor_status() {
    let (mut world, container) = World::with_executor();
    world.update("t", TaskState::TaskRunning, 1);
    let latest = world.latest("t");
    assert_eq!(latest.executor_id.unwrap().value, "e");
    assert_eq!(latest.agent_id.unwrap().value, "S0");
    assert_eq!(latest.source, Some(Source::Executor as i32));
    let container_status = latest.container_status.unwrap();
    assert_eq!(container_status.container_id, Some(container.to_proto()));
    assert_eq!(container_status.executor_pid, Some(42));
    assert!(latest.timestamp.is_some() && container_status.network_infos.len() == 1);
}

/// Sends an update with the given container id and a forged pid, and returns the container status
/// that the agent keeps.
fn report_container(world: &mut World, id: v1::ContainerId, uuid: u8) -> v1::ContainerStatus {
    let container_status = Some(v1::ContainerStatus {
        container_id: Some(id),
        executor_pid: Some(1),
        ..v1::ContainerStatus::default()
    });
    let update = v1::TaskStatus { container_status, ..status("t", TaskState::TaskRunning, uuid) };
    world.executor_call(None, update_call(update));
    world.latest("t").container_status.unwrap()
}

fn nested(value: &str, parent: v1::ContainerId) -> v1::ContainerId {
    v1::ContainerId { value: value.into(), parent: Some(Box::new(parent)) }
}

#[test]
fn agent_overwrites_forged_pid_and_foreign_container_id() {
    let (mut world, container) = World::with_executor();
    let own_id = container.to_proto();
    let foreign = v1::ContainerId { value: "foreign".into(), parent: None };
    let forged =
        [foreign.clone(), nested("child", foreign.clone()), nested(&own_id.value, foreign)];
    for (uuid, id) in (1..=u8::MAX).zip(forged) {
        let kept = report_container(&mut world, id, uuid);
        assert_eq!(kept.container_id.as_ref(), Some(&own_id));
        assert_eq!(kept.executor_pid, Some(42));
    }
}

#[test]
fn executor_cannot_claim_address_on_cluster_network() {
    let (mut world, _) = World::with_executor();
    for (uuid, reported, kept) in [(1, "overlay", "overlay"), (2, "cluster", "")] {
        let mut update = status("t", TaskState::TaskRunning, uuid);
        update.container_status.get_or_insert_default().network_infos =
            vec![v1::NetworkInfo { name: Some(reported.into()), ..Default::default() }];
        world.executor_call(None, update_call(update));
        assert_eq!(world.latest("t").container_status.unwrap().network_infos[0].name(), kept);
    }
}

#[test]
fn agent_keeps_container_id_nested_in_executor_container() {
    let (mut world, container) = World::with_executor();
    let id = nested("grandchild", nested("child", container.to_proto()));
    assert_eq!(report_container(&mut world, id.clone(), 1).container_id, Some(id));
}

#[test]
fn additional_task_waits_for_container_resize() {
    let (mut world, container) = World::with_executor();
    world.run_in_existing_executor("u");
    assert_eq!(
        world.transcript(),
        "persist last launch 7.2, u LAUNCHING []\n\
         persist container with pid 42\n\
         update 1 to cpus:2.1 after 7"
    );

    world.confirm_resize(&container, 1);
    assert_eq!(executor_lines(&mut world), ["event 1 LAUNCH u"]);

    // The container shrinks when the task ends.
    world.update("u", TaskState::TaskFinished, 2);
    assert!(world.transcript().contains("update 2 to cpus:1.1"), "the container must shrink");
}

#[test]
fn burst_of_tasks_shares_a_resize() {
    let (mut world, container) = World::with_executor();
    for n in 0..100 {
        world.run_in_existing_executor(&format!("n{n}"));
    }

    let resize_lines = |world: &mut World| {
        let transcript = world.transcript();
        let is_resize = |line: &&str| line.starts_with("update");
        transcript.lines().filter(is_resize).map(str::to_owned).collect::<Vec<_>>()
    };
    assert_eq!(resize_lines(&mut world).len(), 1, "the first resize is in progress");

    world.confirm_resize(&container, 1);
    let resizes = resize_lines(&mut world);
    assert_eq!(resizes.len(), 1, "{resizes:?}");
    assert!(resizes[0].starts_with("update 100 to cpus:101.1"), "{resizes:?}");

    world.confirm_resize(&container, 100);
    assert_eq!(count_launch_events(&mut world), 99);
}

fn count_launch_events(world: &mut World) -> usize {
    executor_lines(world).iter().filter(|line| line.contains("LAUNCH")).count()
}

#[test]
fn failed_resize_destroys_executor() {
    let (mut world, container) = World::with_executor();
    world.run_in_existing_executor("u");
    world.handle(Input::Container(ContainerEvent::UpdateFailed {
        container: container.clone(),
        message: "no memory".to_owned(),
    }));
    assert!(world.transcript().contains("destroy"));

    world.exited(&container, 9);
    for id in ["t", "u"] {
        let latest = world.latest(id);
        assert_eq!(
            (latest.state(), latest.reason()),
            (TaskState::TaskLost, Reason::ContainerUpdateFailed)
        );
    }
}
