//! Tests of pods.

use mezzo_types::Resources;

use super::*;

fn pod() -> v1::ExecutorInfo {
    let r#type = Some(v1::executor_info::Type::Default as i32);
    v1::ExecutorInfo { r#type, command: None, ..executor("e") }
}

fn running(pid: i32) -> ObservedState {
    ObservedState::Running { pid, start_time_ticks: 0, limitation: None }
}

fn ended(status: i32) -> ObservedState {
    ObservedState::Ended { exit: CommandExit::Status(status), limitation: None }
}

impl World {
    fn run_in_pod(&mut self, pod: v1::ExecutorInfo, tasks: &[v1::TaskInfo]) {
        self.sequence += 1;
        self.send_as_master(master_to_agent::Message::RunTaskGroup(Box::new(RunTaskGroup {
            position: Some(LaunchPosition { term: TERM, sequence: self.sequence }),
            framework_info: Some(framework(&[])),
            executor_info: Some(pod),
            task_infos: tasks.iter().map(|task| task.encode_to_vec().into()).collect(),
            launch_executor: self.records.executors.is_empty(),
            role: String::new(),
            secrets_error: None,
        })));
    }

    /// Returns a world with a running group, the pod's container, and the containers of the tasks.
    fn with_pod<const N: usize>(
        info: v1::ExecutorInfo,
        tasks: [v1::TaskInfo; N],
    ) -> (World, ContainerId, [ContainerId; N]) {
        let mut world = World::registered();
        world.run_in_pod(info, &tasks);
        let pod = world.container_of(&tasks[0].name);
        world.started(&pod);

        let containers = tasks.map(|task| world.container_of(&task.name));
        for container in &containers {
            world.started(container);
        }
        world.effects.clear();
        (world, pod, containers)
    }

    /// Consumes the effects, and compares the commands for containers with `expected`.
    #[track_caller]
    fn assert_commands(&mut self, expected: &[(&str, &ContainerId)]) {
        let effects = std::mem::take(&mut self.effects);
        let commands = effects.iter().filter_map(|effect| match effect {
            Effect::Launch { spec, .. } => Some(("launch", &spec.container_id)),
            Effect::Signal { container, .. } => Some(("signal", container)),
            Effect::Destroy { container, .. } => Some(("destroy", container)),
            _ => None,
        });
        assert_eq!(Vec::from_iter(commands), expected);
    }
}

#[test]
fn pod_ends_after_the_containers_of_its_tasks() {
    let (mut world, pod, [a, b]) = World::with_pod(pod(), [task("a"), task("b")]);
    world.exited(&a, 0);
    world.assert_commands(&[("destroy", &a)]);
    world.exited(&b, 0);
    world.destroyed(&b);
    world.assert_commands(&[("destroy", &b)]);
    world.destroyed(&a);
    world.assert_commands(&[("destroy", &pod)]);
    world.destroyed(&pod);
    assert_eq!(world.executor_exit_statuses(), [0]);
}

#[test]
fn failed_groups_spare_the_pod_and_leave_no_records() {
    let (mut world, _, _) = World::with_pod(pod(), [task("server")]);
    for _ in 0..300 {
        world.run_in_pod(pod(), &[task("hook")]);
        let hook = world.container_of("hook");
        world.started(&hook);
        world.exited(&hook, 1 << 8);
        world.destroyed(&hook);
        while world.acknowledge("hook").is_some() {}
        world.assert_commands(&[("launch", &hook), ("destroy", &hook)]);
    }
    assert_eq!((world.records.tasks.len(), world.records.containers.len()), (1, 2));
}

#[test]
fn kill_of_a_queued_task_ends_group_and_pod() {
    let mut world = World::registered();
    world.run_in_pod(pod(), &[task("a"), task("b")]);
    let pod = world.container_of("a");
    world.kill("a", None);
    world.started(&pod);
    world.assert_commands(&[("launch", &pod), ("destroy", &pod)]);
    assert_eq!(world.latest("b").reason(), Reason::TaskKilledDuringLaunch);
}

#[test]
fn shutdown_grace_period_caps_kill_policies() {
    let patient = v1::TaskInfo { kill_policy: Some(grace(60.0)), ..task("a") };
    let (mut world, _, [a]) = World::with_pod(pod(), [patient]);
    world.shutdown_executor();
    world.advance(4.9);
    world.assert_commands(&[("signal", &a)]);
    world.advance(0.2);
    world.assert_commands(&[("destroy", &a)]);
}

#[test]
fn pod_ends_with_the_task_whose_port_it_maps() {
    let mapping =
        v1::network_info::PortMapping { host_port: 80, container_port: 80, protocol: None };
    let network = v1::NetworkInfo {
        name: Some("bridge".into()),
        port_mappings: vec![mapping],
        ..Default::default()
    };
    let r#type = v1::container_info::Type::Mesos as i32;
    let container =
        Some(v1::ContainerInfo { r#type, network_infos: vec![network], ..Default::default() });

    let resources = Resources::parse("ports:[80-80]", "*").unwrap().to_proto();
    let tasks = [v1::TaskInfo { resources, ..task("a") }, task("b"), task("c")];
    let (mut world, _, [a, b, c]) = World::with_pod(v1::ExecutorInfo { container, ..pod() }, tasks);

    world.exited(&c, 0);
    world.assert_commands(&[("destroy", &c)]);

    world.exited(&a, 0);
    world.assert_commands(&[("signal", &b), ("destroy", &a)]);
}

#[test]
fn task_cannot_subscribe_as_its_pod() {
    let (mut world, _, _) = World::with_pod(pod(), [task("a")]);
    world.subscribe(STREAM);
    assert_eq!(executor_lines(&mut world), ["answer 9 400: Executor cannot be found"]);
}

#[test]
fn restart_reports_each_exit_and_kills_the_rest_of_the_group() {
    let (mut world, pod, [a, b, c]) = World::with_pod(pod(), [task("a"), task("b"), task("c")]);
    world.restart(
        config(),
        &[(&pod, running(0)), (&a, ended(1 << 8)), (&b, ended(0)), (&c, running(42))],
    );
    world.assert_commands(&[("destroy", &a), ("destroy", &b), ("signal", &c)]);
    assert_eq!(world.latest("b").state(), TaskState::TaskFinished);
}

#[test]
fn restart_launches_a_queued_group_only_if_its_pod_exists() {
    for (state, is_launched) in [(running(0), true), (ObservedState::NotStarted, false)] {
        let mut world = World::registered();
        world.run_in_pod(pod(), &[task("a")]);
        let pod = world.container_of("a");
        world.restart(config(), &[(&pod, state)]);
        let a = world.container_of("a");
        world.assert_commands(&[if is_launched { ("launch", &a) } else { ("destroy", &pod) }]);
        assert_eq!(world.has_status("a"), !is_launched);
    }
}

#[test]
fn full_volume_of_a_pod_leaves_its_tasks_their_grace_periods() {
    let patient = v1::TaskInfo { kill_policy: Some(grace(60.0)), ..task("a") };
    let (mut world, container, [a]) = World::with_pod(pod(), [patient]);
    let reason = Reason::ContainerLimitationDisk;
    let limitation = Limitation {
        reason,
        message: "full".into(),
        resources: Vec::new(),
        memory_limit_bytes: None,
    };

    world.handle(Input::Container(ContainerEvent::StopRequested { container, limitation }));
    world.advance(59.0);
    world.assert_commands(&[("signal", &a)]);

    world.exited(&a, 0);
    assert_eq!(world.latest("a").reason(), reason);
}

#[test]
fn group_fails_with_the_masters_reason_if_secrets_are_missing() {
    let mut world = World::registered();
    world.send_as_master(master_to_agent::Message::RunTaskGroup(Box::new(RunTaskGroup {
        position: Some(LaunchPosition { term: TERM, sequence: 1 }),
        framework_info: Some(framework(&[])),
        executor_info: Some(pod()),
        task_infos: vec![task("a").encode_to_vec().into(), task("b").encode_to_vec().into()],
        launch_executor: true,
        role: String::new(),
        secrets_error: Some("wrong key".to_owned()),
    })));

    for id in ["a", "b"] {
        let status = world.latest(id);
        assert_eq!((status.state(), status.message()), (v1::TaskState::TaskFailed, "wrong key"));
    }
    world.assert_commands(&[]);
}
