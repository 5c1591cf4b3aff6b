use std::time::Duration;

use super::*;
use crate::resource::scalar;
use crate::v1::TaskState;
use crate::v1::scheduler::event::commit_result::{Conflict, conflict::Reason};
use crate::v1::scheduler::event::{Availability, CommitResult, availability};

/// A placer with one gang of the tasks `a` and `b`, which has just been committed.
struct Fixture {
    placer: Placer,
    now: Instant,
    commit: String,
}

fn agent_id() -> v1::AgentId {
    v1::AgentId { value: "agent".to_owned() }
}

fn unused(cpus: f64) -> Vec<v1::Resource> {
    vec![scalar("cpus", cpus), scalar("mem", 1024.0)]
}

impl Fixture {
    fn new() -> Self {
        let mut fixture = Fixture {
            placer: Placer::new("*".to_owned()),
            now: Instant::now(),
            commit: String::new(),
        };
        let tasks = ["a", "b"].map(|id| Task::command(id, id).cpus(1.0).mem(32.0));
        fixture.placer.submit(Box::new(move |agents| spread(&tasks, agents)));
        assert_eq!(fixture.subscribe(), ["SUPPRESS"]);
        assert!(fixture.show(1.0).is_empty(), "half a gang is not committed");
        assert_eq!(fixture.show(2.0), ["COMMIT"]);
        fixture
    }

    /// Returns the types of the resulting calls.
    fn wait(&mut self, ms: u64) -> Vec<&'static str> {
        self.now += Duration::from_millis(ms);
        self.placer.advance(self.now);
        if let Some(commit) = self.placer.calls.iter().find_map(|call| call.commit.as_ref()) {
            self.commit.clone_from(&commit.id);
        }
        self.placer.calls.drain(..).map(|call| call.r#type().as_str_name()).collect()
    }

    fn handle(&mut self, event: Event) -> Vec<&'static str> {
        self.placer.handle(self.now, event);
        self.wait(0)
    }

    fn subscribe(&mut self) -> Vec<&'static str> {
        self.handle(Event::Disconnected { reason: String::new() });
        self.handle(Event::Subscribed { framework_id: Default::default(), master: None })
    }

    fn show(&mut self, cpus: f64) -> Vec<&'static str> {
        let agent_info = v1::AgentInfo { id: Some(agent_id()), ..Default::default() };
        let agents = vec![availability::Agent { agent_info, unused: unused(cpus) }];
        self.handle(Event::Availability(Availability { agents, ..Default::default() }))
    }

    fn answer(&mut self, conflict: Option<(Reason, f64)>) -> Vec<&'static str> {
        let conflict = conflict.map(|(reason, cpus)| Conflict {
            agent_id: agent_id(),
            reason: Some(reason as i32),
            unused: unused(cpus),
            message: None,
        });
        self.handle(Event::CommitResult(CommitResult {
            id: self.commit.clone(),
            conflicts: Vec::from_iter(conflict),
        }))
    }

    fn update(&mut self, id: &str, state: TaskState) -> Vec<&'static str> {
        let reason = Some(v1::task_status::Reason::Reconciliation as i32);
        self.handle(Event::Update(v1::TaskStatus {
            task_id: v1::TaskId { value: id.to_owned() },
            state: state as i32,
            reason,
            ..Default::default()
        }))
    }

    fn is_placed(&self) -> bool {
        self.placer.events.iter().any(|event| matches!(event, GangEvent::Placed(_)))
    }
}

#[test]
fn revives_after_three_conflicts_and_holds_offers_for_one_second() {
    let mut fixture = Fixture::new();
    for _ in 0..2 {
        assert!(fixture.answer(Some((Reason::FairShare, 2.0))).is_empty());
        assert_eq!(fixture.wait(100), ["COMMIT"]);
    }
    assert_eq!(fixture.answer(Some((Reason::InsufficientResources, 0.0))), ["REVIVE"]);

    let offer = |cpus| {
        Event::Offers(vec![v1::Offer {
            agent_id: agent_id(),
            resources: unused(cpus),
            ..Default::default()
        }])
    };
    assert!(fixture.handle(offer(1.0)).is_empty() && fixture.wait(999).is_empty());
    assert_eq!(fixture.wait(1), ["DECLINE"]);

    assert_eq!(fixture.handle(offer(2.0)), ["COMMIT"]);
    assert_eq!(fixture.answer(None), ["DECLINE", "SUPPRESS"]);
    assert!(fixture.is_placed());
}

#[test]
fn kills_the_rest_of_a_gang_only_after_a_failure() {
    let mut fixture = Fixture::new();
    fixture.answer(None);
    assert!(fixture.update("a", TaskState::TaskFinished).is_empty());

    let mut fixture = Fixture::new();
    fixture.answer(None);
    assert_eq!(fixture.update("a", TaskState::TaskFailed), ["KILL"]);
    assert_eq!(fixture.subscribe(), ["KILL", "SUPPRESS"]);
    fixture.update("b", TaskState::TaskKilled);
    assert_eq!(fixture.subscribe(), ["SUPPRESS"]);
}

#[test]
fn commits_again_after_a_lost_result_only_if_no_task_is_known() {
    for (state, call) in [(TaskState::TaskUnknown, "COMMIT"), (TaskState::TaskRunning, "KILL")] {
        let mut fixture = Fixture::new();
        assert_eq!(fixture.subscribe(), ["RECONCILE", "SUPPRESS"]);
        assert!(
            fixture.show(2.0).is_empty() && fixture.update("a", TaskState::TaskUnknown).is_empty()
        );
        assert_eq!(fixture.update("b", state), [call]);
        assert_eq!(fixture.is_placed(), state == TaskState::TaskRunning);
    }
}
