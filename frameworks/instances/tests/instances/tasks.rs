//! Kills, holds and reconciliation.

use std::collections::VecDeque;

use mezzo_instances::{Doubt, Effect, Stop, TaskRelation, Wait};
use mezzo_proto::v1::TaskState::{TaskKilled, TaskKilling, TaskRunning, TaskUnreachable};
use mezzo_proto::v1::scheduler::Call;
use mezzo_proto::v1::{self, TaskState};

use crate::{DB, Engine, at, engine};

fn report(engine: &mut Engine, task: &str, state: TaskState, relation: TaskRelation) {
    let status = v1::TaskStatus {
        task_id: v1::TaskId { value: task.to_owned() },
        agent_id: Some(v1::AgentId { value: "agent".to_owned() }),
        state: state as i32,
        ..v1::TaskStatus::default()
    };
    engine.update(at(0), &DB, &status, relation);
}

fn calls(engine: &mut Engine, seconds: u64) -> impl Iterator<Item = Call> {
    let mut effects = VecDeque::<Effect>::new();
    engine.flush(at(seconds), &mut effects);
    effects.into_iter().filter_map(|effect| match effect {
        Effect::Call(call) => Some(call),
        Effect::Roles { .. } => None,
    })
}

fn killed(engine: &mut Engine, seconds: u64) -> Vec<String> {
    calls(engine, seconds).filter_map(|call| Some(call.kill?.task_id.value)).collect()
}

fn reconciled(engine: &mut Engine, seconds: u64) -> Vec<String> {
    let tasks =
        calls(engine, seconds).filter_map(|call| call.reconcile).flat_map(|call| call.tasks);
    tasks.map(|task| task.task_id.value).collect()
}

#[test]
fn repeats_a_kill_until_the_task_has_ended() {
    let engine = &mut engine();
    report(engine, "a", TaskRunning, TaskRelation::Obsolete);
    assert_eq!(killed(engine, 0), ["a"]);

    report(engine, "a", TaskKilling, TaskRelation::Obsolete);
    assert!(killed(engine, 29).is_empty());
    assert_eq!(killed(engine, 30), ["a"]);

    report(engine, "a", TaskKilled, TaskRelation::Obsolete);
    assert!(killed(engine, 60).is_empty());
}

#[test]
fn unanswered_kills_delay_further_kills_for_one_interval() {
    let engine = &mut engine();
    for number in 0..102 {
        engine.kill(&DB, number.to_string().into(), Stop::Retire);
    }
    assert_eq!(killed(engine, 0).len(), 100);

    report(engine, "0", TaskKilling, TaskRelation::Recorded);
    assert_eq!(killed(engine, 0), ["100"]);
    assert!(killed(engine, 30).contains(&"101".to_owned()));
}

#[test]
fn hold_delays_all_kills_but_those_of_a_user() {
    let engine = &mut engine();
    engine.kill(&DB, "earlier".into(), Stop::Decided);
    engine.hold(at(0), &DB, Doubt::Backup);
    report(engine, "obsolete", TaskRunning, TaskRelation::Obsolete);
    assert_eq!(engine.check_stop(&DB, Stop::Shutdown), Err(Wait::Held));
    assert!(killed(engine, 0).is_empty());

    engine.kill(&DB, "earlier".into(), Stop::Requested);
    engine.kill(&"web", "other".into(), Stop::Retire);
    assert_eq!(killed(engine, 0), ["earlier", "other"]);

    engine.end_hold(at(0), &DB);
    assert_eq!(killed(engine, 0), ["obsolete"]);
}

#[test]
fn matching_tasks_end_a_hold_once_the_master_has_had_time_to_report() {
    let engine = &mut engine();
    engine.hold(at(0), &DB, Doubt::Backup);
    assert_eq!(engine.subscribe(at(0), "f".into()), None);
    engine.hold(at(14), &"web", Doubt::Backup);
    assert!(engine.take_due_holds(at(14)).is_empty());
    assert!(!engine.review_hold(at(14), &DB, true));

    assert_eq!(engine.take_due_holds(at(15)), [DB, "web"]);
    assert!(!engine.review_hold(at(15), &DB, false));
    assert!(engine.review_hold(at(15), &DB, true));
}

#[test]
fn stray_that_a_user_kills_begins_no_new_hold() {
    let engine = &mut engine();
    report(engine, "a", TaskRunning, TaskRelation::Stray);
    engine.kill_strays(&DB);
    engine.end_hold(at(0), &DB);

    report(engine, "a", TaskKilling, TaskRelation::Stray);
    assert!(engine.holds.is_empty());
}

#[test]
fn adopted_stray_survives_an_earlier_kill() {
    let engine = &mut engine();
    engine.kill(&DB, "a".into(), Stop::Decided);
    report(engine, "a", TaskRunning, TaskRelation::Stray);
    engine.end_hold(at(0), &DB);
    assert!(killed(engine, 0).is_empty());
}

#[test]
fn stray_holds_its_owner_across_subscriptions_until_it_has_ended() {
    let engine = &mut engine();
    report(engine, "a", TaskRunning, TaskRelation::Stray);
    assert_eq!(engine.subscribe(at(0), "f".into()), None);
    assert_eq!(reconciled(engine, 0), ["a"]);
    report(engine, "a", TaskUnreachable, TaskRelation::Stray);
    assert!(!engine.review_hold(at(0), &DB, true));

    report(engine, "a", TaskKilled, TaskRelation::Stray);
    assert!(engine.review_hold(at(0), &DB, true));
}

#[test]
fn asks_about_an_unreachable_task_until_it_returns() {
    let engine = &mut engine();
    report(engine, "a", TaskUnreachable, TaskRelation::Recorded);
    assert_eq!([reconciled(engine, 0), reconciled(engine, 1)], [["a"], ["a"]]);

    report(engine, "a", TaskRunning, TaskRelation::Recorded);
    assert!(reconciled(engine, 60).is_empty());
}

#[test]
fn unreachable_stray_does_not_keep_the_searches_frequent() {
    let engine = &mut engine();
    report(engine, "a", TaskUnreachable, TaskRelation::Stray);
    engine.reconcile_strays(at(900), |_| true);
    assert!(engine.search.start_if_due(at(900)));
    assert!(!engine.search.start_if_due(at(1499)));
}

#[test]
fn searches_become_rarer_after_a_restore() {
    let engine = &mut engine();
    engine.search.set_restored_at(at(0).unix_ns);
    for (seconds, next) in [(0, 2), (30, 45), (900, 1500)] {
        assert!(calls(engine, seconds).any(|call| call.reconcile.is_some()));
        assert_eq!(engine.poll_timeout(), Some(at(next).mono_ns));
    }
}
