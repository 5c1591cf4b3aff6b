//! Optimistic offers: AVAILABILITY and COMMIT.

use std::time::Duration;

use mezzo_proto::v1;
use mezzo_proto::v1::framework_info::{Capability, capability};
use mezzo_proto::v1::offer::{Operation, operation};
use mezzo_proto::v1::scheduler::call;
use mezzo_proto::v1::scheduler::event::commit_result::conflict::Reason;
use mezzo_types::{Position, Resources};

use super::cluster::{Cluster, task};
use super::operator_commands::{NONE, assert_done, in_role, quota};
use crate::{Input, LinkId, OperatorCommand, Refusal, RefusalKind, StreamId};

const ROUND: Duration = Duration::from_secs(1);

fn optimistic() -> v1::FrameworkInfo {
    let mut info = in_role("gang");
    info.capabilities.push(Capability { r#type: Some(capability::Type::OptimisticOffers as i32) });
    info
}

/// Agents with four CPUs, and a framework that commits tasks.
struct Fixture {
    cluster: Cluster,
    agents: Vec<(LinkId, String)>,
    stream: StreamId,
    id: v1::FrameworkId,
}

impl Fixture {
    /// Subscribes an optimistic framework that has suppressed offers.
    fn new(agents: usize) -> Self {
        let mut cluster = Cluster::new();
        let (stream, id) = cluster.framework(optimistic());
        cluster.call(stream, &id, call::Type::Suppress, |_| {}).expect("the call should be valid");
        let agents = (0..agents).map(|_| cluster.agent("cpus:4")).collect();
        Fixture { cluster, agents, stream, id }
    }

    /// Subscribes an ordinary framework, which then holds an offer of each agent.
    fn with_offers(agents: usize) -> Self {
        let mut cluster = Cluster::new();
        let (stream, id) = cluster.framework(in_role("gang"));
        let agents = (0..agents).map(|_| cluster.agent("cpus:4")).collect();
        cluster.advance(ROUND);
        Fixture { cluster, agents, stream, id }
    }

    /// Commits tasks that are given by id, agent and CPUs. Returns the reasons of the conflicts.
    fn commit(&mut self, tasks: &[(&str, usize, u32)]) -> Result<Vec<Reason>, Refusal> {
        let agents = tasks.iter().map(|(id, agent, cpus)| {
            let agent = self.agents.get(*agent).map_or("unknown", |(_, id)| id);
            let task = task(id, agent, &format!("cpus:{cpus}"));
            let agent_id = task.agent_id.clone();
            let launch = Some(operation::Launch { task_infos: vec![task] });
            let operation = Operation {
                r#type: Some(operation::Type::Launch as i32),
                launch,
                ..Operation::default()
            };
            call::commit::Agent { agent_id, operations: vec![operation] }
        });

        let commit = call::Commit { id: "c".to_owned(), role: None, agents: agents.collect() };
        self.cluster.call(self.stream, &self.id, call::Type::Commit, |call| {
            call.commit = Some(Box::new(commit));
        })?;

        let result =
            self.cluster.take_events(self.stream).into_iter().find_map(|event| event.commit_result);
        Ok(result
            .expect("a commit should have a result")
            .conflicts
            .iter()
            .map(|conflict| conflict.reason())
            .collect())
    }

    /// Returns the unused resources of the agents that have changed.
    fn changes(&mut self) -> Vec<Resources> {
        self.cluster.advance(ROUND);
        let updates = self
            .cluster
            .take_events(self.stream)
            .into_iter()
            .filter_map(|event| event.availability);
        updates
            .flat_map(|update| update.agents)
            .flat_map(|agent| Resources::from_proto(&agent.unused))
            .collect()
    }
}

#[test]
fn gang_is_stored_in_one_command_before_its_result() {
    let mut fixture = Fixture::new(2);
    let before = fixture.cluster.log.len();
    assert_eq!(fixture.commit(&[("a", 0, 4), ("b", 1, 4)]), Ok(vec![]));
    assert_eq!(fixture.cluster.log.len(), before + 1);
    assert_eq!(fixture.cluster.latest_after[&fixture.stream], Position(before as u64 + 1));
    assert_eq!(fixture.cluster.fail_over().registry.placements.len(), 2);
}

#[test]
fn ordinary_framework_commits_on_its_own_offers() {
    let mut fixture = Fixture::with_offers(2);
    let (rival, _) = fixture.cluster.framework(in_role("rival"));

    // The rival has the lower share afterwards, so only the offers secure these resources.
    assert_eq!(fixture.commit(&[("a", 0, 4), ("b", 1, 4)]), Ok(vec![]));
    assert_eq!(fixture.cluster.registry.placements.len(), 2);
    assert_eq!(fixture.changes(), []);
    assert!(fixture.cluster.take_events(rival).iter().all(|event| event.offers.is_none()));
}

#[test]
fn failed_commit_changes_nothing() {
    let mut fixture = Fixture::new(2);
    let (classic, _) = fixture.cluster.framework(in_role("classic"));
    fixture.cluster.advance(ROUND);
    fixture.cluster.take_events(classic);

    assert_eq!(
        fixture.commit(&[("a", 0, 1), ("b", 1, 5)]),
        Ok(vec![Reason::InsufficientResources])
    );
    assert_eq!(fixture.commit(&[("a", 0, 1), ("b", 9, 1)]), Ok(vec![Reason::AgentUnavailable]));

    for second in [("a", 1, 1), ("b/c", 1, 1), ("b", 0, 1), ("b", 1, 0)] {
        let refused = fixture.commit(&[("a", 0, 1), second]).unwrap_err();
        assert_eq!(refused.kind, RefusalKind::Invalid, "{second:?}");
    }

    let refused = fixture.commit(&[("a", 0, 1); 1001]).unwrap_err();
    assert_eq!(refused.kind, RefusalKind::Invalid);
    assert!(refused.message.contains("1001 tasks"), "{refused}");

    let acls: mezzo_authorization::Acls = r#"{"run_tasks": [{"principals": {"type": "ANY"}, "users": {"type": "NONE"}}]}"#.parse().unwrap();
    fixture.cluster.input(Input::Acls(acls.into()));
    assert_eq!(fixture.commit(&[("a", 0, 1)]).unwrap_err().kind, RefusalKind::Denied);

    assert!(fixture.cluster.registry.placements.is_empty());
    assert_eq!(fixture.cluster.take_events(classic), []);
}

#[test]
fn greedy_framework_takes_only_its_share_of_hoarded_offers() {
    let mut fixture = Fixture::new(10);
    let (classic, _) = fixture.cluster.framework(in_role("classic"));
    fixture.cluster.advance(ROUND);

    for agent in 0..10 {
        let expected = if agent >= 5 { vec![Reason::FairShare] } else { Vec::new() };
        assert_eq!(
            fixture.commit(&[(&format!("t{agent}"), agent, 4)]),
            Ok(expected),
            "agent {agent}"
        );
    }

    assert_eq!(
        fixture.cluster.take_events(classic).iter().filter(|event| event.rescind.is_some()).count(),
        5
    );
}

#[test]
fn limits_and_guarantees_apply_to_the_whole_gang() {
    for quota in [quota("gang", NONE, 5.0), quota("other", 3.0, NONE)] {
        let mut fixture = Fixture::new(2);
        assert_done(
            &mut fixture.cluster,
            OperatorCommand::UpdateQuotas { quotas: vec![quota], force: true },
        );
        assert_eq!(fixture.commit(&[("a", 0, 3), ("b", 1, 3)]), Ok(vec![Reason::Quota]));
        assert_eq!(fixture.commit(&[("a", 0, 3), ("b", 1, 2)]), Ok(vec![]));
    }
}

#[test]
fn availability_follows_tasks_but_not_offers() {
    let cpus = |count: u32| format!("cpus:{count}").parse::<Resources>().unwrap();
    let mut fixture = Fixture::new(2);
    assert_eq!(fixture.changes(), [cpus(4), cpus(4)]);
    let (classic, _) = fixture.cluster.framework(in_role("classic"));
    assert_eq!(fixture.changes(), []);
    assert_eq!(fixture.commit(&[("a", 0, 1)]), Ok(vec![]));
    fixture.changes();
    fixture.cluster.update(fixture.agents[0].0, &fixture.id, "a", v1::TaskState::TaskFinished, 1);
    assert_eq!(fixture.changes(), [cpus(4)]);
    assert!(fixture.cluster.take_events(classic).iter().all(|event| event.availability.is_none()));
}

#[test]
fn at_most_64_frameworks_are_optimistic() {
    let mut cluster = Cluster::new();
    for number in 1..=65 {
        let stream = cluster.subscribe(optimistic());
        assert_eq!(cluster.take_events(stream)[0].error.is_some(), number > 64);
    }
}

#[test]
fn refuses_oversized_task_as_invalid_with_short_message() {
    let id = "x".repeat(4 << 20);
    let refused = Fixture::new(1).commit(&[(&id, 0, 1)]).unwrap_err();
    assert!(refused.message.len() <= 4096);
    assert!(refused.message.contains("pass large data as a file"), "{refused}");
    assert_eq!(refused.http_code(), 400);
}
