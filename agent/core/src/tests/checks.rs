//! Tests of health checks and general checks (`TaskInfo.check`): their schedule, their status
//! updates and their consequences.

use mezzo_agent_container::{CheckKind, CheckOutcome, ContainerEvent, ObservedState, Probe};
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState::{self, TaskKilled, TaskKilling, TaskRunning};
use mezzo_proto::v1::framework_info::capability;
use mezzo_proto::v1::task_info::Lifecycle;
use mezzo_proto::v1::task_status::Reason;
use mezzo_types::ContainerId;
use proptest::prelude::*;

use super::{World, config, framework, grace, task};
use crate::checks::PENDING_UPDATES_MAX;
use crate::{Effect, Input};

const PASS: CheckOutcome = CheckOutcome::Connected(true);
const FAIL: CheckOutcome = CheckOutcome::Connected(false);

/// Returns a TCP health check with Mesos' defaults.
fn health() -> v1::HealthCheck {
    v1::HealthCheck {
        r#type: Some(v1::health_check::Type::Tcp as i32),
        tcp: Some(v1::health_check::TcpCheckInfo { port: 80, ..Default::default() }),
        ..v1::HealthCheck::default()
    }
}

/// Returns a health check that runs every second, without delay.
fn quick_health() -> v1::HealthCheck {
    v1::HealthCheck {
        delay_seconds: Some(0.0),
        interval_seconds: Some(1.0),
        grace_period_seconds: Some(0.0),
        ..health()
    }
}

fn readiness_check() -> v1::CheckInfo {
    let command = v1::CommandInfo { value: Some("ready".into()), ..Default::default() };
    v1::CheckInfo {
        r#type: Some(v1::check_info::Type::Command as i32),
        command: Some(v1::check_info::Command { command }),
        delay_seconds: Some(0.0),
        interval_seconds: Some(1.0),
        ..v1::CheckInfo::default()
    }
}

fn checked_task(health: Option<v1::HealthCheck>, check: Option<v1::CheckInfo>) -> v1::TaskInfo {
    v1::TaskInfo { health_check: health, check, ..task("t") }
}

/// Returns a world in which the task runs and all its updates are acknowledged.
fn world_with_running_task(info: &v1::TaskInfo) -> (World, ContainerId) {
    let mut world = World::registered();
    world.run(info, framework(&[]));
    let container = world.container_of("t");
    world.started(&container);
    acknowledge_all(&mut world);
    (world, container)
}

fn acknowledge_all(world: &mut World) {
    while world.acknowledge("t").is_some() {}
    world.effects.clear();
}

/// Returns the checks requested since the last call.
fn requested_checks(world: &mut World) -> Vec<CheckKind> {
    let effects = std::mem::take(&mut world.effects);
    let kind = |effect: &Effect| match effect {
        Effect::Check { check, .. } => Some(check.kind),
        _ => None,
    };
    effects.iter().filter_map(kind).collect()
}

fn finish_check(
    world: &mut World,
    container: &ContainerId,
    kind: CheckKind,
    outcome: CheckOutcome,
) {
    world.handle(Input::Container(ContainerEvent::Checked {
        container: container.clone(),
        kind,
        outcome,
    }));
}

/// Advances by a second, and finishes the health check with the given outcome.
fn run_health_check(world: &mut World, container: &ContainerId, outcome: CheckOutcome) {
    world.effects.clear();
    world.advance(1.0);
    assert_eq!(requested_checks(world), [CheckKind::Health]);
    finish_check(world, container, CheckKind::Health, outcome);
}

/// Acknowledges and returns the updates sent since the last call.
fn take_updates(world: &mut World) -> Vec<(TaskState, Option<bool>, Option<Reason>)> {
    let mut reported = Vec::new();
    loop {
        let record = &world.records.tasks[&("f".to_owned(), "t".to_owned())];
        let Some(status) = record.updates.first() else { return reported };
        reported.push((status.state(), status.healthy, status.reason.map(|_| status.reason())));
        if status.state() == TaskKilled {
            return reported;
        }
        world.acknowledge("t");
    }
}

const HEALTH: Option<Reason> = Some(Reason::TaskHealthCheckStatusUpdated);
const CHECK: Option<Reason> = Some(Reason::TaskCheckStatusUpdated);

fn world_with_lifecycle(
    health: Option<v1::HealthCheck>,
    lifecycle: Lifecycle,
) -> (World, ContainerId) {
    let lifecycle = Some(Box::new(lifecycle));
    world_with_running_task(&v1::TaskInfo { lifecycle, ..checked_task(health, None) })
}

#[test]
fn task_is_healthy_only_while_all_health_checks_pass() {
    let lifecycle = Lifecycle { health_checks: vec![quick_health()], ..Lifecycle::default() };
    let (mut world, container) = world_with_lifecycle(Some(quick_health()), lifecycle);

    let first = CheckKind::Health;
    let second = CheckKind::FurtherHealth(0);
    for (kind, outcome, reported) in [
        (first, PASS, None),
        (second, PASS, Some(true)),
        (second, FAIL, Some(false)),
        (first, FAIL, Some(false)),
        (first, PASS, None),
        (second, PASS, Some(true)),
    ] {
        world.advance(1.0);
        finish_check(&mut world, &container, kind, outcome);
        let expected = reported.map(|_| (TaskRunning, reported, HEALTH));
        assert_eq!(take_updates(&mut world), expected.as_slice());
    }
}

#[test]
fn readiness_check_runs_until_it_gets_a_listed_status() {
    let http =
        v1::health_check::HttpCheckInfo { port: 80, statuses: vec![404], ..Default::default() };
    let mut check = v1::HealthCheck { http: Some(http), ..quick_health() };
    check.set_type(v1::health_check::Type::Http);
    let lifecycle = Lifecycle { readiness_check: Some(check), ..Lifecycle::default() };
    let (mut world, container) = world_with_lifecycle(None, lifecycle);

    for status in [200, 500, 500, 500, 404] {
        assert_eq!(take_updates(&mut world), []);
        world.advance(1.0);
        assert_eq!(requested_checks(&mut world), [CheckKind::Readiness]);
        finish_check(
            &mut world,
            &container,
            CheckKind::Readiness,
            CheckOutcome::HttpStatus(status),
        );
    }

    let record = &world.records.tasks[&("f".to_owned(), "t".to_owned())];
    assert_eq!(record.updates[0].ready, Some(true));
    world.advance(2.0);
    assert_eq!(requested_checks(&mut world), []);
}

/// Returns a world whose task has startup probes, a regular run after each second, and is killed by
/// its first failure.
fn world_with_startup_probes(grace_seconds: f64) -> (World, ContainerId) {
    let check = v1::HealthCheck {
        startup_delay_seconds: Some(0.0),
        delay_seconds: Some(1.0),
        grace_period_seconds: Some(grace_seconds),
        consecutive_failures: Some(1),
        ..quick_health()
    };
    world_with_running_task(&checked_task(Some(check), None))
}

/// Answers all probes of the next milliseconds with `outcome`, and returns their number.
fn answer_probes(
    world: &mut World,
    container: &ContainerId,
    duration_ms: u32,
    outcome: &CheckOutcome,
) -> usize {
    let mut probes = 0;
    for _ in 0..duration_ms {
        world.advance(0.001);
        probes += requested_checks(world).len();
        finish_check(world, container, CheckKind::Health, outcome.clone());
    }
    probes
}

#[test]
fn startup_probes_find_a_server_within_milliseconds_and_then_stop() {
    let (mut world, container) = world_with_startup_probes(0.0);
    answer_probes(&mut world, &container, 10, &FAIL);
    answer_probes(&mut world, &container, 4, &PASS);
    assert_eq!(take_updates(&mut world), [(TaskRunning, Some(true), HEALTH)]);
    assert_eq!(answer_probes(&mut world, &container, 1500, &PASS), 1);
}

#[test]
fn failed_startup_probes_neither_count_nor_move_the_regular_run() {
    let (mut world, container) = world_with_startup_probes(0.0);
    let probes = answer_probes(&mut world, &container, 995, &FAIL);
    assert!((15..30).contains(&probes), "{probes}");
    assert_eq!(take_updates(&mut world), []);
    answer_probes(&mut world, &container, 10, &FAIL);
    assert_eq!(take_updates(&mut world)[0], (TaskRunning, Some(false), HEALTH));
}

#[test]
fn successful_startup_probe_does_not_end_the_grace_period() {
    let (mut world, container) = world_with_startup_probes(60.0);
    answer_probes(&mut world, &container, 1, &PASS);
    for outcome in [FAIL, FAIL, PASS] {
        run_health_check(&mut world, &container, outcome);
    }
    let expected = [true, false, true].map(|healthy| (TaskRunning, Some(healthy), HEALTH));
    assert_eq!(take_updates(&mut world), expected);
}

#[test]
fn check_runs_after_delay_and_then_at_intervals() {
    let (mut world, container) = world_with_running_task(&checked_task(Some(health()), None));
    world.advance(14.9);
    assert_eq!(requested_checks(&mut world), []);

    world.advance(0.1);
    let check = world.effects.iter().find_map(|effect| match effect {
        Effect::Check { container, check } => {
            Some((container.clone(), check.kind, check.probe.clone(), check.timeout))
        }
        _ => None,
    });
    let probe = Probe::Tcp { ipv6: false, port: 80 };
    let limit = Some(std::time::Duration::from_secs(20));
    assert_eq!(check, Some((container.clone(), CheckKind::Health, probe, limit)));
    world.effects.clear();

    // No new check starts until the running check has a result, however long that takes.
    world.advance(100.0);
    assert_eq!(requested_checks(&mut world), []);

    finish_check(&mut world, &container, CheckKind::Health, PASS);
    world.advance(9.9);
    assert_eq!(requested_checks(&mut world), []);
    world.advance(0.1);
    assert_eq!(requested_checks(&mut world), [CheckKind::Health]);
}

#[test]
fn zero_interval_is_clamped_and_zero_timeout_is_unlimited() {
    let check = v1::HealthCheck {
        interval_seconds: Some(0.0),
        timeout_seconds: Some(0.0),
        ..quick_health()
    };
    let (mut world, container) = world_with_running_task(&checked_task(Some(check), None));

    world.advance(0.0);
    assert!(world.transcript().contains("check Health for None"));

    finish_check(&mut world, &container, CheckKind::Health, PASS);
    world.advance(0.09);
    assert_eq!(requested_checks(&mut world), []);
    world.advance(0.01);
    assert_eq!(requested_checks(&mut world), [CheckKind::Health]);
}

#[test]
fn reports_health_like_mesos() {
    let (mut world, container) = world_with_running_task(&checked_task(Some(quick_health()), None));

    run_health_check(&mut world, &container, PASS);
    assert_eq!(take_updates(&mut world), [(TaskRunning, Some(true), HEALTH)]);
    run_health_check(&mut world, &container, PASS);
    assert_eq!(take_updates(&mut world), []);

    // Every failure is reported.
    for count in 1..=2 {
        run_health_check(&mut world, &container, FAIL);
        assert_eq!(
            take_updates(&mut world),
            [(TaskRunning, Some(false), HEALTH)],
            "failure {count}"
        );
    }
    assert_eq!(
        world.latest("t").message(),
        "The health check failed 2 times in a row: the TCP connection failed"
    );

    run_health_check(&mut world, &container, CheckOutcome::Unavailable("no launcher".into()));
    assert_eq!(take_updates(&mut world), []);
    run_health_check(&mut world, &container, PASS);
    assert_eq!(take_updates(&mut world), [(TaskRunning, Some(true), HEALTH)]);
    assert_eq!(world.latest("t").message, None);
    assert!(world.latest("t").container_status.is_some(), "earlier results are repeated");

    let statistics = world.core.statistics();
    assert_eq!((statistics.health_checks, statistics.health_checks_failed), (5, 2));
    assert_eq!((statistics.checks, statistics.checks_unavailable), (0, 1));
}

#[test]
fn consecutive_failures_kill_task() {
    let (mut world, container) = world_with_running_task(&checked_task(Some(quick_health()), None));
    for _ in 0..2 {
        run_health_check(&mut world, &container, FAIL);
        run_health_check(&mut world, &container, PASS);
        run_health_check(&mut world, &container, FAIL);
    }
    run_health_check(&mut world, &container, CheckOutcome::Failed("it took too long".into()));
    acknowledge_all(&mut world);

    run_health_check(&mut world, &container, FAIL);
    let transcript = world.transcript();
    assert!(transcript.contains("signal 15"), "{transcript}");
    assert_eq!(take_updates(&mut world), [(TaskRunning, Some(false), HEALTH)]);

    world.advance(2.9);
    assert_eq!(requested_checks(&mut world), [], "the checks have stopped");

    world.exited(&container, 15);
    assert_eq!(take_updates(&mut world), [(TaskKilled, Some(false), None)]);
    assert_eq!(world.latest("t").message(), "Command terminated with signal Terminated");
}

/// A task that is killed for being unhealthy gets the grace period of its kill policy. Its
/// TASK_KILLING update has no `healthy` field.
#[test]
fn unhealthy_task_is_killed_gracefully() {
    let mut world = World::registered();
    let check = v1::HealthCheck { consecutive_failures: Some(0), ..quick_health() };
    let mut info = checked_task(Some(check), Some(readiness_check()));
    info.kill_policy = Some(grace(7.0));
    world.run(&info, framework(&[capability::Type::TaskKillingState]));
    let container = world.container_of("t");
    world.started(&container);
    acknowledge_all(&mut world);

    world.advance(0.0);
    finish_check(&mut world, &container, CheckKind::Check, CheckOutcome::Exited(1));
    assert_eq!(take_updates(&mut world), [(TaskRunning, None, CHECK)]);

    finish_check(&mut world, &container, CheckKind::Health, FAIL);
    assert_eq!(
        take_updates(&mut world),
        [(TaskRunning, Some(false), HEALTH), (TaskKilling, None, None)]
    );
    let empty = v1::check_status_info::Command { exit_code: None };
    assert_eq!(world.latest("t").check_status.and_then(|status| status.command), Some(empty));

    world.effects.clear();
    world.advance(6.9);
    assert_eq!(world.transcript(), "");
    world.advance(0.1);
    assert!(world.transcript().starts_with("destroy"));
}

#[test]
fn failures_do_not_count_in_the_grace_period_before_the_first_success() {
    let check = v1::HealthCheck { grace_period_seconds: Some(3.5), ..quick_health() };
    let (mut world, container) = world_with_running_task(&checked_task(Some(check.clone()), None));
    for _ in 0..3 {
        run_health_check(&mut world, &container, FAIL);
        assert_eq!(take_updates(&mut world), []);
    }
    run_health_check(&mut world, &container, FAIL);
    assert_eq!(take_updates(&mut world), [(TaskRunning, Some(false), HEALTH)]);

    let (mut world, container) = world_with_running_task(&checked_task(Some(check), None));
    run_health_check(&mut world, &container, FAIL);
    run_health_check(&mut world, &container, PASS);
    run_health_check(&mut world, &container, FAIL);
    let expected = [(TaskRunning, Some(true), HEALTH), (TaskRunning, Some(false), HEALTH)];
    assert_eq!(take_updates(&mut world), expected);
}

#[test]
fn reports_check_result_when_it_changes() {
    let (mut world, container) =
        world_with_running_task(&checked_task(None, Some(readiness_check())));
    let code = |world: &World| {
        let status =
            world.latest("t").check_status.expect("a task with a check has a check status");
        assert_eq!(status.r#type(), v1::check_info::Type::Command);
        status.command.expect("the check status has a command result").exit_code
    };
    assert_eq!(code(&world), None, "the check has no result yet");

    let mut expect = |outcome: CheckOutcome, changed: bool, exit_code: Option<i32>| {
        world.advance(1.0);
        assert_eq!(requested_checks(&mut world), [CheckKind::Check]);
        finish_check(&mut world, &container, CheckKind::Check, outcome);
        let expected = if changed { vec![(TaskRunning, None, CHECK)] } else { Vec::new() };
        assert_eq!(take_updates(&mut world), expected);
        assert_eq!(code(&world), exit_code);
        world.effects.clear();
    };

    expect(CheckOutcome::Failed("too late".into()), false, None);
    expect(CheckOutcome::Exited(1), true, Some(1));
    expect(CheckOutcome::Exited(1), false, Some(1));
    expect(CheckOutcome::Exited(0), true, Some(0));
    expect(CheckOutcome::Unavailable("no launcher".into()), false, Some(0));
    expect(CheckOutcome::Failed("too late".into()), true, None);
    assert_eq!(world.core.statistics().checks_failed, 2);
}

#[test]
fn update_carries_results_of_both_checks() {
    let (mut world, container) =
        world_with_running_task(&checked_task(Some(quick_health()), Some(readiness_check())));
    world.advance(0.0);
    assert_eq!(requested_checks(&mut world), [CheckKind::Health, CheckKind::Check]);

    finish_check(&mut world, &container, CheckKind::Check, CheckOutcome::Exited(4));
    finish_check(&mut world, &container, CheckKind::Health, PASS);
    let latest = world.latest("t");
    assert_eq!(latest.healthy, Some(true));
    let command = latest.check_status.and_then(|status| status.command);
    assert_eq!(command.and_then(|command| command.exit_code), Some(4));

    // The terminal status does not repeat the last results of the health check and the general
    // check.
    world.exited(&container, 0);
    let latest = world.latest("t");
    assert_eq!(latest.healthy, None);
    let command = latest.check_status.and_then(|status| status.command);
    assert_eq!(command, Some(v1::check_status_info::Command { exit_code: None }));
}

#[test]
fn kill_stops_checks() {
    let (mut world, container) =
        world_with_running_task(&checked_task(Some(quick_health()), Some(readiness_check())));
    world.advance(0.0);
    finish_check(&mut world, &container, CheckKind::Health, PASS);
    acknowledge_all(&mut world);

    world.kill("t", Some(grace(1000.0)));
    acknowledge_all(&mut world);

    // At the time of the kill, the general check was running and the health check was scheduled.
    // Neither has any effect now.
    finish_check(&mut world, &container, CheckKind::Check, CheckOutcome::Exited(0));
    world.advance(80.0);
    assert_eq!(world.transcript(), "");
}

#[test]
fn health_state_survives_restart() {
    let check = v1::HealthCheck { consecutive_failures: Some(4), ..quick_health() };
    let (mut world, container) =
        world_with_running_task(&checked_task(Some(check), Some(readiness_check())));
    world.advance(0.0);
    finish_check(&mut world, &container, CheckKind::Check, CheckOutcome::Exited(7));
    finish_check(&mut world, &container, CheckKind::Health, PASS);
    for _ in 0..2 {
        world.advance(1.0);
        finish_check(&mut world, &container, CheckKind::Health, FAIL);
        finish_check(&mut world, &container, CheckKind::Check, CheckOutcome::Exited(7));
    }
    acknowledge_all(&mut world);

    let alive = ObservedState::Running { pid: 42, start_time_ticks: 4200, limitation: None };
    world.restart(config(), &[(&container, alive)]);
    world.register(super::LINK, super::TERM);
    world.effects.clear();

    world.advance(0.0);
    assert_eq!(requested_checks(&mut world), [CheckKind::Health, CheckKind::Check]);
    finish_check(&mut world, &container, CheckKind::Check, CheckOutcome::Exited(7));
    assert_eq!(take_updates(&mut world), [], "an unchanged result must not be reported again");
    finish_check(&mut world, &container, CheckKind::Health, FAIL);
    assert_eq!(take_updates(&mut world), [(TaskRunning, Some(false), HEALTH)]);

    world.effects.clear();
    world.advance(1.0);
    finish_check(&mut world, &container, CheckKind::Health, FAIL);
    let transcript = world.transcript();
    assert!(
        transcript.contains("signal 15"),
        "the fourth failure in a row must kill the task: {transcript}"
    );

    // After another restart, the agent still knows that it killed the task for being unhealthy.
    let alive = ObservedState::Running { pid: 42, start_time_ticks: 4200, limitation: None };
    world.restart(config(), &[(&container, alive)]);
    world.exited(&container, 15);
    assert_eq!(world.latest("t").healthy, Some(false));
}

#[test]
fn restart_does_not_reset_delay() {
    let (mut world, container) = world_with_running_task(&checked_task(Some(health()), None));
    world.advance(10.0);
    let alive = ObservedState::Running { pid: 42, start_time_ticks: 4200, limitation: None };
    world.restart(config(), &[(&container, alive)]);
    world.advance(4.9);
    assert_eq!(requested_checks(&mut world), []);
    world.advance(0.1);
    assert_eq!(requested_checks(&mut world), [CheckKind::Health]);
}

#[test]
fn slow_framework_eventually_gets_latest_result() {
    let check = v1::HealthCheck { consecutive_failures: Some(u32::MAX), ..quick_health() };
    let (mut world, container) = world_with_running_task(&checked_task(Some(check), None));

    for _ in 0..15 {
        run_health_check(&mut world, &container, FAIL);
        run_health_check(&mut world, &container, PASS);
    }
    run_health_check(&mut world, &container, FAIL);
    let waiting = world.records.tasks[&("f".to_owned(), "t".to_owned())].updates.len();
    assert_eq!(waiting, PENDING_UPDATES_MAX);
    assert_eq!(world.latest("t").healthy, Some(true));

    assert_eq!(take_updates(&mut world).last(), Some(&(TaskRunning, Some(false), HEALTH)));
    assert_eq!(world.latest("t").healthy, Some(false));
}

/// `max_completion_time` counts from the start of the command. Later TASK_RUNNING updates from
/// health checks must not change that start time, even after an agent restart.
#[test]
fn completion_time_counts_from_the_start_also_after_a_restart() {
    let mut info = checked_task(Some(quick_health()), None);
    info.max_completion_time = Some(v1::DurationInfo { nanoseconds: 10_000_000_000 });
    let (mut world, container) = world_with_running_task(&info);
    for _ in 0..4 {
        run_health_check(&mut world, &container, FAIL);
        run_health_check(&mut world, &container, PASS);
    }

    let alive = ObservedState::Running { pid: 42, start_time_ticks: 4200, limitation: None };
    world.restart(config(), &[(&container, alive)]);
    world.transcript();

    world.advance(1.9);
    assert!(!world.transcript().contains("signal"));

    world.advance(0.1);
    let transcript = world.transcript();
    // A task that exceeds its `max_completion_time` is killed without a grace period.
    assert!(transcript.contains("signal 15") && transcript.contains("destroy"), "{transcript}");
}

/// A direct port of Mesos' health checker (`src/checks/health_checker.cpp`).
struct MesosHealthChecker {
    initializing: bool,
    consecutive_failures: u32,
    limit: u32,
    grace_s: f64,
}

impl MesosHealthChecker {
    /// Returns the reported health, and whether the task is killed.
    fn result(&mut self, seconds_since_start: f64, passes: bool) -> (Option<bool>, bool) {
        if !passes {
            if self.initializing && self.grace_s > 0.0 && seconds_since_start <= self.grace_s {
                return (None, false);
            }
            self.consecutive_failures += 1;
            return (Some(false), self.consecutive_failures >= self.limit);
        }
        let should_report = self.initializing || self.consecutive_failures > 0;
        self.initializing = false;
        self.consecutive_failures = 0;
        (should_report.then_some(true), false)
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    /// Covers any sequence of results and agent restarts.
    #[test]
    fn health_matches_reference_model(
        limit in 0u32..5,
        grace_s in prop_oneof![Just(0.0), 0.0..20.0f64],
        steps in proptest::collection::vec((0u8..8, 0.0..3.0f64), 1..60),
    ) {
        let check = v1::HealthCheck {
            consecutive_failures: Some(limit),
            grace_period_seconds: Some(grace_s),
            ..quick_health()
        };
        let (mut world, container) = world_with_running_task(&checked_task(Some(check), None));
        let started_at = world.now;
        let mut reference =
            MesosHealthChecker { initializing: true, consecutive_failures: 0, limit, grace_s };

        for (choice, duration_s) in steps {
            world.effects.clear();
            world.advance(1.0);
            prop_assert_eq!(requested_checks(&mut world), [CheckKind::Health]);
            world.advance(duration_s);

            if choice == 0 {
                // Restart the agent while the check runs, so that its result is lost.
                let alive =
                    ObservedState::Running { pid: 42, start_time_ticks: 4200, limitation: None };
                world.restart(config(), &[(&container, alive)]);
                world.register(super::LINK, super::TERM);
                continue;
            }

            let passes = choice > 4;
            finish_check(
                &mut world,
                &container,
                CheckKind::Health,
                if passes { PASS } else { FAIL },
            );
            let elapsed_s = world.now.since(started_at.mono_ns).as_secs_f64();
            let (expected, killed) = reference.result(elapsed_s, passes);

            let reported_health: Vec<Option<bool>> =
                take_updates(&mut world).iter().map(|status| status.1).collect();
            prop_assert_eq!(reported_health, expected.map(Some).into_iter().collect::<Vec<_>>());
            prop_assert_eq!(world.transcript().contains("signal 15"), killed);
            if killed {
                world.exited(&container, 15);
                prop_assert_eq!(take_updates(&mut world), [(TaskKilled, Some(false), None)]);
                return Ok(());
            }
        }
    }
}
