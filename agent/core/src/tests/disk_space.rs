//! A full disk: launches are rejected, and running tasks continue.

use mezzo_agent_container::{ContainerEvent, Limitation};
use mezzo_proto::v1;
use mezzo_proto::v1::framework_info::capability;
use mezzo_proto::v1::task_status::{Reason, Source};
use mezzo_types::{AgentProblems, ProblemKind};

use super::{World, framework, grace, task};
use crate::Input;

const SHORTAGE: &str = "the file system of /data is full";

fn set_shortage(world: &mut World, shortage: Option<&str>) {
    let mut problems = AgentProblems::default();
    problems.set(ProblemKind::FullDisk, shortage);
    world.handle(Input::Problems(problems));
    world.transcript();
}

#[test]
fn full_disk_rejects_launches_and_keeps_running_tasks() {
    for (capabilities, state) in
        [(&[capability::Type::PartitionAware][..], "DROPPED"), (&[], "LOST")]
    {
        let mut world = World::registered();
        let container = world.running("t");
        world.transcript();

        set_shortage(&mut world, Some(SHORTAGE));
        assert_eq!(world.transcript(), "", "a full disk must not affect running tasks");

        world.run(&task("u"), framework(capabilities));
        assert_eq!(
            world.transcript(),
            format!("persist last launch 7.2, u ENDED [{state}]\nsend u {state} ({state}) after 4")
        );
        let status = world.latest("u");
        assert_eq!((status.message(), status.reason()), (SHORTAGE, Reason::ContainerLaunchFailed));
        assert_eq!(status.source(), Source::Agent);

        world.acknowledge("u");
        assert_eq!(world.transcript(), "persist no u, completed 0");

        // The running task can still end and be cleaned up while the disk is full.
        for reported in ["TASK_STARTING", "TASK_RUNNING"] {
            assert_eq!(world.acknowledge("t").as_deref(), Some(reported));
        }
        world.exited(&container, 7 << 8);
        world.destroyed(&container);
        assert_eq!(world.acknowledge("t").as_deref(), Some("TASK_FAILED"));
        assert!(world.records.tasks.is_empty() && world.records.containers.is_empty());
        world.transcript();

        set_shortage(&mut world, None);
        world.run(&task("v"), framework(capabilities));
        assert!(
            world.transcript().contains("launch v as nobody"),
            "launches must succeed once the disk has space again"
        );
    }
}

/// A launch is rejected because the disk is full. A second launch with the same task id is ignored
/// even after space was freed, because the agent still holds the rejected task.
#[test]
fn repeated_launch_stays_rejected() {
    let mut world = World::registered();
    set_shortage(&mut world, Some(SHORTAGE));
    world.run(&task("u"), framework(&[]));
    set_shortage(&mut world, None);
    world.transcript();
    world.run(&task("u"), framework(&[]));
    assert_eq!(world.transcript(), "persist last launch 7.2");
    assert_eq!(world.latest("u").message(), SHORTAGE);
}

/// The core does not checkpoint that the disk is full. After a restart it accepts launches until
/// `mezzo-agent`, which does the I/O, reports a full disk again.
#[test]
fn restart_forgets_shortage() {
    let mut world = World::registered();
    set_shortage(&mut world, Some(SHORTAGE));
    world.restart(super::config(), &[]);
    world.register(super::LINK, super::TERM);
    world.transcript();
    world.run(&task("u"), framework(&[]));
    assert!(world.transcript().contains("launch u as nobody"));
}

#[test]
fn disk_limit_stops_a_task_with_its_grace_period_up_to_a_maximum() {
    for (grace_s, expected_s) in [(30.0, 30.0), (1e6, 600.0)] {
        let mut world = World::registered();
        world.run(&v1::TaskInfo { kill_policy: Some(grace(grace_s)), ..task("t") }, framework(&[]));
        let container = world.container_of("t");
        world.started(&container);

        let reason = Reason::ContainerLimitationDisk;
        let limitation = Limitation {
            reason,
            message: "full".into(),
            resources: Vec::new(),
            memory_limit_bytes: None,
        };
        let stop = ContainerEvent::StopRequested { container: container.clone(), limitation };
        world.handle(Input::Container(stop));

        world.advance(expected_s - 1.0);
        let transcript = world.transcript();
        assert!(
            transcript.contains("signal 15") && !transcript.contains("destroy"),
            "{transcript}"
        );

        world.advance(1.0);
        assert!(world.transcript().contains("destroy"));

        world.exited(&container, 0);
        let status = world.latest("t");
        assert_eq!((status.state(), status.reason()), (v1::TaskState::TaskFailed, reason));
    }
}
