//! Terminal statuses of command tasks.

use mezzo_agent_container::{CommandExit, ContainerEvent, Limitation};
use mezzo_proto::v1;
use mezzo_proto::v1::framework_info::capability;
use mezzo_proto::v1::task_status::{Reason, Source};

use super::{World, task};
use crate::Input;

#[derive(Default)]
struct ExitScenario {
    killed: bool,
    limitation_reason: Option<Reason>,
    exit_unknown: bool,
    wait_status: i32,
}

/// Ends a task as `scenario` describes, and checks its terminal status. `expected` holds the state,
/// source, reason, message and `[exit code, signal, oom]`, where -1 means unset.
fn check(scenario: ExitScenario, expected: (&str, Source, Option<Reason>, &str, [i32; 3])) {
    let mut world = World::registered();
    let container = world.running("t");

    if scenario.killed {
        world.kill("t", None);
    }
    if let Some(reason) = scenario.limitation_reason {
        let message = "Memory limit exceeded: Requested: 32MB Maximum Used: 32MB".to_owned();
        let resources = vec![v1::Resource { name: "mem".into(), ..Default::default() }];
        world.limited(
            &container,
            Limitation { reason, message, resources, memory_limit_bytes: None },
        );
    }

    let exit = if scenario.exit_unknown {
        CommandExit::Unknown
    } else {
        CommandExit::Status(scenario.wait_status)
    };
    world.handle(Input::Container(ContainerEvent::Exited { container, exit }));

    let status = world.latest("t");
    let termination = status.termination.unwrap_or_default();
    let numbers = [
        termination.exit_code.unwrap_or(-1),
        termination.signal.unwrap_or(-1),
        termination.oom.map_or(-1, i32::from),
    ];
    let reason = status.reason.is_some().then(|| status.reason());
    let reported =
        (status.state().as_str_name(), status.source(), reason, status.message(), numbers);
    assert_eq!(reported, expected);
    assert_eq!(status.limitation.is_some(), scenario.limitation_reason.is_some());
}

#[test]
fn terminal_statuses_match_mesos() {
    use Source::{Agent, Executor};
    let scenario = ExitScenario::default;

    check(
        scenario(),
        ("TASK_FINISHED", Executor, None, "Command exited with status 0", [0, -1, -1]),
    );
    check(
        ExitScenario { wait_status: 3 << 8, ..scenario() },
        ("TASK_FAILED", Executor, None, "Command exited with status 3", [3, -1, -1]),
    );
    check(
        ExitScenario { wait_status: 9, ..scenario() },
        ("TASK_FAILED", Executor, None, "Command terminated with signal Killed", [-1, 9, -1]),
    );
    check(
        ExitScenario { wait_status: 11 | 0x80, ..scenario() },
        (
            "TASK_FAILED",
            Executor,
            None,
            "Command terminated with signal Segmentation fault (core dumped)",
            [-1, 11, -1],
        ),
    );

    check(
        ExitScenario { killed: true, wait_status: 15, ..scenario() },
        ("TASK_KILLED", Executor, None, "Command terminated with signal Terminated", [-1, 15, -1]),
    );
    check(
        ExitScenario { killed: true, wait_status: 0, ..scenario() },
        ("TASK_KILLED", Executor, None, "Command exited with status 0", [0, -1, -1]),
    );

    check(
        ExitScenario {
            limitation_reason: Some(Reason::ContainerLimitationMemory),
            wait_status: 9,
            ..scenario()
        },
        (
            "TASK_FAILED",
            Agent,
            Some(Reason::ContainerLimitationMemory),
            "Memory limit exceeded: Requested: 32MB Maximum Used: 32MB",
            [-1, 9, 1],
        ),
    );

    check(
        ExitScenario { exit_unknown: true, ..scenario() },
        (
            "TASK_FAILED",
            Agent,
            Some(Reason::ExecutorTerminated),
            "The command ended but its exit status is unknown: its init process was killed",
            [-1, -1, -1],
        ),
    );
}

#[test]
fn exceeded_limit_is_checkpointed_before_container_is_destroyed() {
    let mut world = World::registered();
    let container = world.running("t");
    world.transcript();
    let limitation = Limitation {
        reason: Reason::ContainerLimitationMemory,
        message: "full".into(),
        resources: Vec::new(),
        memory_limit_bytes: None,
    };
    world.limited(&container, limitation);
    assert_eq!(world.transcript(), "persist container with pid 42\ndestroy after 4");
}

#[test]
fn task_fails_after_max_completion_time() {
    let mut world = World::registered();
    let mut info = task("t");
    info.max_completion_time = Some(v1::DurationInfo { nanoseconds: 5_000_000_000 });
    world.run(&info, super::framework(&[]));
    let container = world.container_of("t");
    world.started(&container);

    world.advance(4.9);
    world.transcript();
    world.advance(0.1);
    // A task that exceeds its `max_completion_time` is killed without a grace period.
    assert_eq!(
        world.transcript(),
        "persist t KILLING [STARTING RUNNING]\nsignal 15 after 4\ndestroy after 4"
    );

    world.exited(&container, 15);
    let status = world.latest("t");
    assert_eq!(status.state(), v1::TaskState::TaskFailed);
    assert_eq!(status.reason(), Reason::MaxCompletionTimeReached);
}

/// As in Mesos' command executor, a `max_completion_time` of zero means no limit, and an expired
/// limit causes no TASK_KILLING.
#[test]
fn completion_time_skips_task_killing_and_zero_is_unlimited() {
    let mut world = World::registered();
    let mut info = task("t");
    info.kill_policy = Some(super::grace(100.0));
    info.max_completion_time = Some(v1::DurationInfo { nanoseconds: 0 });
    let killing = capability::Type::TaskKillingState;
    world.run(&info, super::framework(&[killing]));
    let container = world.container_of("t");
    world.started(&container);

    world.advance(80.0);
    assert_eq!(world.latest("t").state(), v1::TaskState::TaskRunning);

    info.task_id.value = "u".into();
    info.max_completion_time = Some(v1::DurationInfo { nanoseconds: 1 });
    world.run(&info, super::framework(&[killing]));
    let container = world.container_of("u");
    world.started(&container);
    world.transcript();

    world.advance(0.1);
    assert!(world.transcript().contains("destroy"));
    assert_eq!(
        world.latest("u").state(),
        v1::TaskState::TaskRunning,
        "TASK_KILLING must not be reported"
    );
}

/// `max_completion_time` expires while the task is already being killed. The grace period of that
/// earlier kill still applies.
#[test]
fn earlier_kill_keeps_its_grace_period() {
    let mut world = World::registered();
    let mut info = task("t");
    info.max_completion_time = Some(v1::DurationInfo { nanoseconds: 5_000_000_000 });
    world.run(&info, super::framework(&[]));
    let container = world.container_of("t");
    world.started(&container);

    world.advance(4.0);
    world.kill("t", Some(super::grace(20.0)));
    world.transcript();
    world.advance(19.0);
    assert!(!world.transcript().contains("destroy"));

    world.exited(&container, 15);
    assert_eq!(world.latest("t").state(), v1::TaskState::TaskKilled);
}

#[test]
fn vanished_container_ends_its_task() {
    let mut world = World::registered();
    let container = world.running("t");
    world.destroyed(&container);
    assert_eq!(world.latest("t").reason(), Reason::ExecutorTerminated);
    let container = world.launched("u");
    world.destroyed(&container);
    assert_eq!(world.latest("u").reason(), Reason::ContainerLaunchFailed);
}
