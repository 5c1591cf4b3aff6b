//! Tasks that mount a volume without holding it.

use mezzo_proto::v1::task_status::{Pause, pause};
use mezzo_proto::v1::volume::source;

use super::*;

fn viewer(role: &str, volume: &str) -> v1::TaskInfo {
    let source = v1::volume::Source {
        r#type: Some(source::Type::View as i32),
        view: Some(source::View { persistence_id: volume.into(), ..Default::default() }),
        ..Default::default()
    };
    let mount = |path: &str| v1::Volume {
        mode: v1::volume::Mode::Rw as i32,
        container_path: path.into(),
        source: Some(source.clone()),
        ..Default::default()
    };
    v1::TaskInfo {
        resources: Resources::parse("cpus:1", "*").unwrap().allocate(role).to_proto(),
        container: Some(v1::ContainerInfo {
            volumes: vec![mount("a"), mount("b")],
            ..Default::default()
        }),
        ..task("t")
    }
}

fn sized(mb: f64) -> v1::Resource {
    v1::Resource { scalar: Some(v1::value::Scalar { value: mb }), ..volume("v") }
}

#[test]
fn view_needs_the_role_and_the_creator_of_an_existing_volume() {
    let ann = Some("ann");
    for (creator, principal, role, id, is_allowed) in [
        (ann, ann, "web", "v", true),
        (None, None, "web", "v", true),
        (None, ann, "web", "v", true),
        (ann, None, "web", "v", false),
        (ann, Some("bob"), "web", "v", false),
        (ann, ann, "web/test", "v", false),
        (None, None, "db", "v", false),
        (ann, ann, "web", "missing", false),
    ] {
        let mut creation = create("v");
        let disk = creation.create.as_mut().unwrap().volumes[0].disk.as_mut().unwrap();
        disk.persistence.as_mut().unwrap().principal = creator.map(Into::into);
        let mut world = world();
        world.apply(1, reserve("disk:100"));
        world.apply(2, creation);
        world.volumes_made(2, Ok(()));

        let framework =
            v1::FrameworkInfo { principal: principal.map(Into::into), ..framework(&[]) };
        world.run(&viewer(role, id), framework);
        let granted = world.effects.iter().find_map(|effect| match effect {
            Effect::Launch { spec, .. } => Some(spec.viewed_volumes.iter().count()),
            _ => None,
        });
        assert_eq!(granted, is_allowed.then_some(1), "{creator:?} {principal:?} {role} {id}");
    }
}

#[test]
fn view_waits_for_the_volume_that_another_framework_creates() {
    let mut world = world();
    world.apply(1, reserve("disk:100"));
    world.apply(2, create("v"));
    let other =
        v1::FrameworkInfo { id: Some(v1::FrameworkId { value: "g".into() }), ..framework(&[]) };

    world.run(&viewer("web", "v"), other);
    world.volumes_made(2, Ok(()));

    let lines = world.transcript();
    assert!(lines.contains("launch t"), "{lines}");
}

#[test]
fn viewed_volume_can_only_grow_even_after_a_restart() {
    let mut world = world();
    world.set_up_volume();
    world.run(&viewer("web", "v"), framework(&[]));
    let container = world.container_of("t");
    world.started(&container);
    let running = ObservedState::Running { pid: 42, start_time_ticks: 4200, limitation: None };
    world.restart(config_with_disk(), &[(&container, running)]);
    world.register(LINK, TERM);

    let grow =
        operation::GrowVolume { volume: volume("v"), addition: reserved("disk:50").remove(0) };
    let subtract = v1::value::Scalar { value: 1.0 };
    let shrink = operation::ShrinkVolume { volume: sized(150.0), subtract };
    let destroy = operation::Destroy { volumes: vec![sized(150.0)] };
    let destroy = Operation { destroy: Some(destroy), ..empty_operation(Type::Destroy) };
    world.apply(
        3,
        Operation { grow_volume: Some(grow.into()), ..empty_operation(Type::GrowVolume) },
    );
    world.apply(
        4,
        Operation { shrink_volume: Some(shrink.into()), ..empty_operation(Type::ShrinkVolume) },
    );
    world.apply(5, destroy.clone());
    world.exited(&container, 0);
    world.apply(6, destroy);

    let finished = Some(OperationState::OperationFinished);
    let failed = Some(OperationState::OperationFailed);
    let states = [3, 4, 5, 6].map(|number| world.operation_state(number));
    assert_eq!(states, [finished, failed, failed, finished]);
}

/// Starts a task whose view asks for a pause, and returns its container.
fn start_pausing(world: &mut World) -> mezzo_types::ContainerId {
    let mut info = viewer("web", "v");
    let source = info.container.as_mut().unwrap().volumes[0].source.as_mut().unwrap();
    source.view.as_mut().unwrap().pause = Some(v1::DurationInfo { nanoseconds: 1 });

    world.set_up_volume();
    world.run(&info, framework(&[]));
    let container = world.container_of("t");
    world.started(&container);
    container
}

fn is_destroying(world: &World) -> bool {
    world.effects.iter().any(|effect| matches!(effect, Effect::Destroy { .. }))
}

#[test]
fn task_finishes_only_if_its_pause_has_held() {
    for (failure, state) in [
        (None, v1::TaskState::TaskFinished),
        (Some(pause::Failure::TimeOver.into()), v1::TaskState::TaskFailed),
    ] {
        let mut world = world();
        let container = start_pausing(&mut world);
        let result = Pause { duration: None, failure };

        let ended = ContainerEvent::PauseEnded { container: container.clone(), result };
        world.handle(Input::Container(ended));
        assert_eq!(is_destroying(&world), failure.is_some());

        world.exited(&container, 0);
        let status = world.latest("t");
        assert_eq!((status.state(), status.pause), (state, Some(result.into())));
    }
}

#[test]
fn restart_fails_a_task_with_a_pause() {
    let mut world = world();
    let container = start_pausing(&mut world);
    let running = ObservedState::Running { pid: 42, start_time_ticks: 4200, limitation: None };

    world.restart(config_with_disk(), &[(&container, running)]);
    assert!(is_destroying(&world));

    world.exited(&container, 0);
    let status = world.latest("t");
    assert_eq!(status.state(), v1::TaskState::TaskFailed);
    assert_eq!(status.pause.unwrap().failure(), pause::Failure::Interrupted);
}
