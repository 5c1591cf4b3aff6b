//! Kills, framework removal, and the agent's departure.

use mezzo_agent_container::ObservedState;
use mezzo_proto::v1;
use mezzo_proto::v1::framework_info::capability;
use mezzo_proto::v1::task_status::Reason;

use super::{LINK, World, framework, grace, task};
use crate::{Input, LinkId};

#[test]
fn kill_sends_sigterm_and_destroys_after_three_seconds() {
    let mut world = World::registered();
    let container = world.running("t");
    world.transcript();

    world.kill("t", None);
    assert_eq!(world.transcript(), "persist t KILLING [STARTING RUNNING]\nsignal 15 after 4");

    world.advance(2.999);
    assert_eq!(world.transcript(), "");
    world.advance(0.001);
    assert_eq!(world.transcript(), "destroy after 4");

    world.exited(&container, 9);
    assert_eq!(world.latest("t").state(), v1::TaskState::TaskKilled);
    assert_eq!(world.latest("t").message(), "Command terminated with signal Killed");
}

#[test]
fn capable_framework_gets_task_killing() {
    let mut world = World::registered();
    world.run(&task("t"), framework(&[capability::Type::TaskKillingState]));
    let container = world.container_of("t");
    world.started(&container);
    world.acknowledge("t");
    world.acknowledge("t");
    world.transcript();

    world.kill("t", None);
    assert_eq!(
        world.transcript(),
        "persist t KILLING [KILLING]\nsignal 15 after 6\nsend t KILLING (KILLING) after 6"
    );
}

/// Kills a task at 0 s and again at 1 s, and checks that SIGKILL follows at `expected` seconds.
/// `task_grace` is the grace period of the task's kill policy; `first` and `second` are those of
/// the two kills.
fn check_grace(task_grace: Option<f64>, first: Option<f64>, second: Option<f64>, expected: f64) {
    let mut world = World::registered();
    let mut info = task("t");
    info.kill_policy = task_grace.map(grace);
    world.run(&info, framework(&[]));
    let container = world.container_of("t");
    world.started(&container);

    world.kill("t", first.map(grace));
    world.advance(1.0);
    world.kill("t", second.map(grace));

    // Advance the time in steps of 0.5 s until the container is destroyed. If the second kill moved
    // the deadline into the past, the container is destroyed at once.
    let mut elapsed_s: f64 = 1.0;
    world.transcript();
    loop {
        elapsed_s += 0.5;
        assert!(elapsed_s < 100.0, "SIGKILL never followed");
        world.now = world.now.advanced(std::time::Duration::from_millis(500));
        world.core.handle_timeout(world.now);
        let destroyed = std::iter::from_fn(|| world.core.poll_effect())
            .any(|effect| matches!(effect, crate::Effect::Destroy { .. }));
        if destroyed {
            break;
        }
    }
    assert_eq!(elapsed_s, expected, "own {task_grace:?}, first {first:?}, second {second:?}");
}

#[test]
fn kill_overrides_grace_period_and_repeats_only_shorten_it() {
    check_grace(None, None, None, 3.0);
    check_grace(Some(8.0), None, None, 8.0);
    check_grace(Some(8.0), Some(5.0), None, 5.0);
    check_grace(None, Some(10.0), Some(4.0), 4.0);
    check_grace(None, Some(10.0), Some(0.0), 1.5);
    check_grace(None, Some(4.0), Some(60.0), 4.0);
}

#[test]
fn kill_aborts_launch() {
    let mut world = World::registered();
    let container = world.launched("t");
    world.transcript();

    world.kill("t", None);
    assert_eq!(world.transcript(), "persist t KILLING []\ndestroy after 3");

    world.kill("t", None);
    assert_eq!(world.transcript(), "");

    world.destroyed(&container);
    assert_eq!(
        world.transcript(),
        "persist t ENDED [KILLED]\npersist no container\nsend t KILLED (KILLED) after 4"
    );
    assert_eq!(world.latest("t").reason(), Reason::TaskKilledDuringLaunch);
}

#[test]
fn kill_racing_with_start_ends_task_as_killed() {
    let mut world = World::registered();
    let container = world.launched("t");
    world.kill("t", None);
    world.started(&container);
    world.exited(&container, 9);
    let updates = &world.records.tasks[&("f".to_owned(), "t".to_owned())].updates;
    let states: Vec<_> = updates.iter().map(|status| status.state().as_str_name()).collect();
    assert_eq!(states, ["TASK_KILLED"]);
}

#[test]
fn kill_of_ended_or_unknown_task_changes_no_state() {
    let mut world = World::registered();
    let container = world.running("t");
    world.exited(&container, 0);
    world.transcript();

    world.kill("t", None);
    assert_eq!(world.transcript(), "");
    world.kill("other", None);
    assert_eq!(world.transcript(), "send other LOST (LOST) after 0");

    // A partition-aware framework gets TASK_DROPPED instead of TASK_LOST.
    world.run(&task("u"), framework(&[capability::Type::PartitionAware]));
    world.transcript();
    world.kill("other", None);
    assert_eq!(world.transcript(), "send other DROPPED (DROPPED) after 0");
}

#[test]
fn framework_shutdown_leaves_no_records() {
    let mut world = World::registered();
    let running = world.running("t");
    let launching = world.launched("u");
    let ended = world.running("v");
    world.exited(&ended, 0);
    world.destroyed(&ended);
    world.transcript();

    world.shutdown_framework();
    assert_eq!(
        world.transcript(),
        "persist t RUNNING []\npersist t KILLING []\nsignal 15 after 10\n\
         persist u LAUNCHING []\npersist u KILLING []\ndestroy after 12\n\
         persist no v, completed 0"
    );

    world.exited(&running, 15);
    assert_eq!(world.transcript(), "persist no t, completed 1\ndestroy after 14");
    world.destroyed(&running);
    world.destroyed(&launching);
    assert!(world.records.tasks.is_empty() && world.records.containers.is_empty());
    assert_eq!(world.take_sent_states(), [] as [&str; 0]);
}

/// The agent tells the master when all tasks of a removed framework have ended. The master then
/// offers their resources again.
#[test]
fn reports_framework_ended_after_its_last_task() {
    let mut world = World::registered();
    let containers = ["t", "u"].map(|name| world.running(name));

    world.shutdown_framework();
    for container in &containers {
        assert!(!world.transcript().contains("framework f ended"));
        world.exited(container, 15);
    }
    assert!(world.transcript().contains("framework f ended"));

    // The master may send `ShutdownFramework` again after the agent reregisters. The agent then
    // repeats its report that the framework has ended.
    world.shutdown_framework();
    assert!(world.transcript().contains("framework f ended"));
}

#[test]
fn leaving_agent_unregisters_and_kills_tasks() {
    let mut world = World::registered();
    let container = world.running("t");
    world.acknowledge("t");
    world.acknowledge("t");
    world.transcript();

    world.handle(Input::Leave);
    world.handle(Input::Leave);
    assert_eq!(
        world.transcript(),
        "persist synced no identity, last launch 0.0\nsend unregister after 6\n\
         persist t KILLING []\nsignal 15 after 7"
    );
    assert_eq!(world.records.identity, None);

    // The master closes the link, and the agent does not register again.
    world.handle(Input::LinkDown { link: LINK });
    world.handle(Input::LinkUp { link: LinkId(2) });
    assert_eq!(world.transcript(), "close link 2: the agent left the cluster");

    world.exited(&container, 15);
    world.destroyed(&container);
    assert_eq!(
        world.transcript(),
        "persist t ENDED [KILLED]\ndestroy after 8\npersist no container\npersist no t\n\
         left None after 10"
    );
    assert!(world.records.tasks.is_empty());
}

#[test]
fn leaving_agent_rejects_launch() {
    let mut world = World::registered();
    world.running("t");
    world.handle(Input::Leave);
    world.run(&task("late"), framework(&[]));
    assert_eq!(world.latest("late").state(), v1::TaskState::TaskLost);
}

#[test]
fn agent_can_rejoin_after_leaving() {
    let mut world = World::registered();
    let container = world.running("t");
    world.handle(Input::Leave);
    world.exited(&container, 15);
    world.destroyed(&container);
    world.restart(super::config(), &[]);
    world.register(LINK, super::TERM);
    world.sequence = 0;
    world.launched("t");
    assert_eq!(world.core.statistics().launches, 1);
}

#[test]
fn agent_killed_while_leaving_destroys_orphans_and_rejoins() {
    let mut world = World::registered();
    let container = world.running("t");
    world.handle(Input::Leave);

    let alive = ObservedState::Running { pid: 42, start_time_ticks: 4200, limitation: None };
    world.restart(super::config(), &[(&container, alive)]);
    assert!(world.records.tasks.is_empty());
    assert!(
        world.transcript().contains("destroy"),
        "the container is an orphan and must be destroyed"
    );

    // The agent registers only after it has destroyed the container left over from its previous
    // run.
    world.handle(Input::LinkUp { link: LINK });
    assert_eq!(world.transcript(), "");
    world.destroyed(&container);
    let transcript = world.transcript();
    assert!(transcript.ends_with("send register of term 0 [] after 2"), "{transcript}");
    assert!(world.core.info().is_some_and(|info| info.id.is_none()));
}

/// An agent that is killed while it ends its tasks recovers them at its next start. This happens in
/// `mezzo dev`: the first Ctrl-C makes the agent end its tasks, and a second Ctrl-C kills the agent
/// while a task still ignores SIGTERM.
#[test]
fn agent_killed_while_ending_tasks_recovers_them() {
    let mut world = World::registered();
    let container = world.running("t");
    world.transcript();
    world.handle(Input::EndTasksAndLeave);
    let transcript = world.transcript();
    assert!(transcript.contains("signal 15") && !transcript.contains("unregister"), "{transcript}");
    let alive = ObservedState::Running { pid: 42, start_time_ticks: 4200, limitation: None };
    world.restart(super::config(), &[(&container, alive)]);
    assert_eq!((world.records.identity.is_some(), world.records.tasks.len()), (true, 1));

    world.register(LINK, super::TERM);
    world.handle(Input::EndTasksAndLeave);
    world.exited(&container, 15);
    world.destroyed(&container);
    let transcript = world.transcript();
    assert!(transcript.contains("send unregister"), "{transcript}");
    assert_eq!(world.records.identity, None);
}

/// The agent is asked to leave while it is disconnected. It reconnects before its last task has
/// ended, and unregisters then.
#[test]
fn disconnected_agent_still_leaves() {
    let mut world = World::registered();
    let container = world.running("t");
    world.handle(Input::LinkDown { link: LINK });
    world.handle(Input::Leave);
    assert!(!world.transcript().contains("unregister"));

    world.register(LinkId(2), super::TERM + 1);
    let transcript = world.transcript();
    assert!(transcript.ends_with("send unregister after 5"), "{transcript}");
    assert_eq!(world.records.identity, None);

    world.exited(&container, 15);
    world.destroyed(&container);
    assert!(world.transcript().contains("left None"));
}

/// Once its framework is removed, a task gets only the default grace period, even if its kill
/// policy or an earlier kill allows more.
#[test]
fn framework_removal_caps_task_grace_period() {
    let endless_grace =
        || v1::KillPolicy { grace_period: Some(v1::DurationInfo { nanoseconds: i64::MAX }) };
    for killed_before in [false, true] {
        let mut world = World::registered();
        world
            .run(&v1::TaskInfo { kill_policy: Some(endless_grace()), ..task("t") }, framework(&[]));
        let container = world.container_of("t");
        world.started(&container);

        if killed_before {
            world.kill("t", Some(endless_grace()));
        }
        world.shutdown_framework();
        world.transcript();
        world.advance(3.1);
        let transcript = world.transcript();
        assert!(transcript.contains("destroy"), "killed before: {killed_before}: {transcript}");
    }
}

#[test]
fn departure_caps_task_grace_period() {
    let mut world = World::registered();
    let grace_period = Some(v1::DurationInfo { nanoseconds: i64::MAX });
    let kill_policy = Some(v1::KillPolicy { grace_period });
    world.run(&v1::TaskInfo { kill_policy, ..task("t") }, framework(&[]));
    let container = world.container_of("t");
    world.started(&container);
    world.handle(Input::Leave);
    world.transcript();
    world.advance(3.1);
    assert!(world.transcript().contains("destroy"));
}
