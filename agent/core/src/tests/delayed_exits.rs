//! Commands that have ended, but whose cleanup is slow.

use mezzo_agent_container::{CheckKind, CheckOutcome, CommandExit, ContainerEvent, ObservedState};
use mezzo_proto::v1::framework_info::capability::Type::TaskKillingState;
use mezzo_proto::v1::{self, TaskState};
use mezzo_types::ContainerId;

use super::{World, config, framework, task};
use crate::Input;

const MESSAGE: &str = "still unmounting";

fn start(info: &v1::TaskInfo, framework: v1::FrameworkInfo) -> (World, ContainerId) {
    let mut world = World::registered();
    world.run(info, framework);
    let container = world.container_of("t");
    world.started(&container);
    (world, container)
}

fn delay_exit(world: &mut World, container: &ContainerId) {
    world.handle(Input::Container(ContainerEvent::ExitDelayed {
        container: container.clone(),
        exit: CommandExit::Status(0),
        message: MESSAGE.to_owned(),
    }));
}

#[test]
fn delay_is_reported_once_and_keeps_the_result() {
    let max_completion_time = Some(v1::DurationInfo { nanoseconds: 5_000_000_000 });
    let info = v1::TaskInfo { max_completion_time, ..task("t") };
    let (mut world, container) = start(&info, framework(&[TaskKillingState]));

    delay_exit(&mut world, &container);
    let status = world.latest("t");
    assert_eq!((status.state(), status.message()), (TaskState::TaskKilling, MESSAGE));
    assert_eq!(status.termination.unwrap().exit_code, Some(0));

    world.advance(60.0);
    world.restart(config(), &[(&container, ObservedState::Launching)]);
    world.transcript();
    delay_exit(&mut world, &container);
    assert_eq!(world.transcript(), "");

    world.exited(&container, 0);
    assert_eq!(world.latest("t").state(), TaskState::TaskFinished);
}

#[test]
fn killed_task_reports_its_delay_but_no_success() {
    let (mut world, container) = start(&task("t"), framework(&[TaskKillingState]));
    world.kill("t", None);
    delay_exit(&mut world, &container);

    let status = world.latest("t");
    assert_eq!((status.message(), status.termination), (MESSAGE, None));
}

#[test]
fn framework_without_task_killing_sees_only_a_failed_health_check() {
    let (mut world, container) = start(&task("t"), framework(&[]));
    world.transcript();
    delay_exit(&mut world, &container);
    assert_eq!(world.transcript(), "");

    let check = v1::HealthCheck {
        r#type: Some(v1::health_check::Type::Http as i32),
        http: Some(v1::health_check::HttpCheckInfo { port: 80, ..Default::default() }),
        ..Default::default()
    };
    let info = v1::TaskInfo { health_check: Some(check), ..task("t") };
    let (mut world, container) = start(&info, framework(&[]));
    world.advance(15.0);
    world.handle(Input::Container(ContainerEvent::Checked {
        container: container.clone(),
        kind: CheckKind::Health,
        outcome: CheckOutcome::HttpStatus(200),
    }));

    delay_exit(&mut world, &container);
    let status = world.latest("t");
    assert_eq!((status.state(), status.healthy), (TaskState::TaskRunning, Some(false)));
}
