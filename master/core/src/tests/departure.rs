//! Tests of removing agents permanently, pruning them from the registry, and reregistering them
//! with changed settings.

use std::time::Duration;

use mezzo_proto::internal::v1::agent_to_master::Message as ToMaster;
use mezzo_proto::internal::v1::master_to_agent::Message as ToAgent;
use mezzo_proto::internal::v1::{LaunchPosition, Register, Unregister};
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::scheduler::event;
use mezzo_proto::v1::task_status::Reason;

use super::agents::{RESOURCES, reported_task, with_task};
use super::cluster::{Cluster, framework_info, task};
use crate::{Answer, Input, LinkId, Refusal, RequestId};

const LAST_LAUNCH: LaunchPosition = LaunchPosition { term: 1, sequence: 1 };

fn mark_gone(cluster: &mut Cluster, agent: &str) -> Result<Answer, Refusal> {
    let request = RequestId(u64::MAX);
    cluster.input(Input::MarkAgentGone { request, agent: agent.into() });
    cluster.replies.remove(&request).expect("answered")
}

/// Registers as `agent` and returns the rejection's message and shutdown flag.
fn refusal(cluster: &mut Cluster, agent: &str) -> (String, bool) {
    let link = LinkId(1_000_000);
    let agent_info = v1::AgentInfo {
        hostname: "host".to_owned(),
        id: Some(v1::AgentId { value: agent.to_owned() }),
        ..v1::AgentInfo::default()
    };
    let register = Register { agent_info: Some(agent_info), ..Register::default() };
    cluster.send_from_agent(link, ToMaster::Register(Box::new(register)));
    let messages = cluster.take_messages(link);
    let [ToAgent::Refused(refused)] = messages.as_slice() else { panic!("{messages:?}") };
    (refused.message.clone(), refused.shutdown)
}

#[test]
fn marking_agent_gone_bans_id_and_ends_tasks() {
    for partition_aware in [true, false] {
        let (mut cluster, stream, id, link, agent) = with_task(partition_aware);
        cluster.update(link, &id, "t", TaskState::TaskRunning, 1);
        cluster.take_events(stream);

        assert_eq!(mark_gone(&mut cluster, &agent), Ok(Answer::Done));
        let events = cluster.take_events(stream);
        let status = events.iter().find_map(|e| e.update.as_ref()).expect("UPDATE");
        let (state, reason) = if partition_aware {
            (TaskState::TaskGoneByOperator, Reason::AgentRemovedByOperator)
        } else {
            (TaskState::TaskLost, Reason::AgentRemoved)
        };
        assert_eq!((status.status.state(), status.status.reason()), (state, reason));
        assert!(events.iter().any(|e| e.r#type == Some(event::Type::Failure as i32)));

        let messages = cluster.take_messages(link);
        let Some(ToAgent::Refused(refused)) = messages.last() else { panic!("{messages:?}") };
        assert!(refused.shutdown);
        assert!(cluster.registry.placements.is_empty());
        assert_eq!(mark_gone(&mut cluster, &agent), Ok(Answer::Done), "again");

        let mut cluster = cluster.fail_over();
        let (message, shutdown) = refusal(&mut cluster, &agent);
        assert!(shutdown);
        assert_eq!(
            message,
            format!(
                "agent '{agent}' was marked gone by an operator and cannot come back: the agent \
                 now kills its tasks and stops; after a restart, the host joins as a new agent"
            )
        );
    }
}

#[test]
fn rejects_marking_unknown_agent_gone() {
    let mut cluster = Cluster::new();
    let refused = mark_gone(&mut cluster, "who").expect_err("unknown");
    assert_eq!(refused.http_code(), 404);
    assert_eq!(refused.to_string(), "no agent has the id 'who': `mezzo agents` lists them");
}

#[test]
fn an_unreachable_agent_can_be_marked_gone() {
    let (mut cluster, stream, _, link, agent) = with_task(true);
    cluster.input(Input::LinkClosed { link });
    cluster.advance(Duration::from_secs(600));
    cluster.take_events(stream);
    assert_eq!(mark_gone(&mut cluster, &agent), Ok(Answer::Done));
    assert_eq!(cluster.take_statuses(stream)[0].state(), TaskState::TaskGoneByOperator);
    assert_eq!(cluster.master.statistics().agents_unreachable, 0);
}

#[test]
fn unregistering_agent_marks_tasks_lost() {
    for partition_aware in [true, false] {
        let (mut cluster, stream, id, link, agent) = with_task(partition_aware);
        cluster.update(link, &id, "t", TaskState::TaskRunning, 1);
        cluster.take_events(stream);

        cluster.send_from_agent(link, ToMaster::Unregister(Unregister {}));
        let status = cluster.take_statuses(stream).remove(0);
        assert_eq!((status.state(), status.reason()), (TaskState::TaskLost, Reason::AgentRemoved));
        assert_eq!(cluster.closed_links, [link]);
        assert!(!cluster.registry.agents.contains_key(agent.as_str()));
        assert!(cluster.registry.placements.is_empty());
        let statistics = cluster.master.statistics();
        assert_eq!((statistics.removals, statistics.removals_unregistered), (1, 1));
    }
}

#[test]
fn unregistering_agent_keeps_terminal_states() {
    let (mut cluster, stream, id, link, _) = with_task(true);
    cluster.update(link, &id, "t", TaskState::TaskFinished, 1);
    cluster.take_events(stream);
    cluster.send_from_agent(link, ToMaster::Unregister(Unregister {}));
    let status = cluster.take_statuses(stream).remove(0);
    assert_eq!((status.state(), status.uuid), (TaskState::TaskFinished, None));
}

#[test]
fn prunes_unreachable_and_gone_agents_by_age() {
    let mut cluster = Cluster::with(|c| c.agent_reregister_timeout = Duration::from_secs(60));
    let (link, unreachable) = cluster.agent(RESOURCES);
    let (_, gone) = cluster.agent(RESOURCES);
    mark_gone(&mut cluster, &gone).expect("known");
    cluster.input(Input::LinkClosed { link });

    let day = Duration::from_secs(24 * 60 * 60);
    cluster.advance(13 * day);
    assert_eq!(cluster.registry.agents.len(), 2);
    cluster.advance(2 * day);
    assert!(cluster.registry.agents.is_empty());

    // Once an agent is pruned from the registry, its id may register again.
    let last = LaunchPosition::default();
    for id in [unreachable, gone] {
        assert_eq!(cluster.register(Some(&id), RESOURCES, last, vec![], "boot-1").1, id);
    }
}

#[test]
fn prunes_oldest_agents_beyond_count_limit() {
    let mut cluster = Cluster::with(|c| c.registry_max_agent_count = 2);
    let gone: Vec<_> = (0..3).map(|_| cluster.agent(RESOURCES).1).collect();
    for id in &gone {
        cluster.advance(Duration::from_millis(1));
        mark_gone(&mut cluster, id).expect("known");
    }

    let unreachable: Vec<_> = (0..3).map(|_| cluster.agent(RESOURCES)).collect();
    for (link, _) in &unreachable {
        cluster.advance(Duration::from_millis(1));
        cluster.input(Input::LinkClosed { link: *link });
    }

    cluster.advance(Duration::from_secs(15 * 60));
    let remaining: Vec<_> = cluster.registry.agents.keys().map(ToString::to_string).collect();
    assert_eq!(
        remaining,
        [&gone[1], &gone[2], &unreachable[1].1, &unreachable[2].1].map(Clone::clone)
    );
}

/// An agent that was pruned from the registry gets its tasks restored when it reregisters, even if
/// the master has also lost their framework.
#[test]
fn a_forgotten_agent_returns_with_its_tasks() {
    let (mut cluster, stream, id, link, agent) = with_task(true);
    cluster.update(link, &id, "t", TaskState::TaskRunning, 1);
    cluster.input(Input::LinkClosed { link });
    cluster.advance(Duration::from_secs(16 * 24 * 60 * 60));
    cluster.take_events(stream);
    assert!(cluster.registry.agents.is_empty());
    assert!(cluster.registry.placements.is_empty());

    let tasks = vec![reported_task(&id, &agent, TaskState::TaskRunning)];
    let (link, _) = cluster.register(Some(&agent), RESOURCES, LAST_LAUNCH, tasks.clone(), "boot-1");
    // The agent's resources are offered right after it registers, so the events below include an
    // offer.
    cluster.advance(Duration::from_secs(1));
    let events = cluster.take_events(stream);
    let status = &events.iter().find_map(|e| e.update.as_ref()).expect("UPDATE").status;
    assert_eq!(status.reason(), Reason::AgentReregistered);
    assert_eq!(cluster.registry.placements.len(), 1);

    // The next launch must get a higher sequence number than the last launch that the agent
    // reported, because an agent ignores numbers that it has already seen.
    let offer = events.into_iter().find_map(|e| e.offers).expect("OFFERS").offers.remove(0);
    cluster.launch(stream, &id, &[&offer], vec![task("u", &agent, "cpus:1")]);
    let messages = cluster.take_messages(link);
    let [ToAgent::RunTask(run)] = messages.as_slice() else { panic!("{messages:?}") };
    assert_eq!(run.position, Some(LaunchPosition { term: 1, sequence: 2 }));

    // Repeat with a registry that lost everything except its id counters.
    let mut other = Cluster::new();
    other.master.ids.counters().next_agent = 1;
    other.master.ids.counters().next_framework = 1;
    other.registry.counters = other.master.ids.counters().clone();

    let info = v1::FrameworkInfo { id: Some(id.clone()), ..framework_info(true) };
    let agent_info = v1::AgentInfo {
        hostname: "host".to_owned(),
        resources: super::cluster::resources(RESOURCES),
        id: Some(v1::AgentId { value: agent.clone() }),
        ..v1::AgentInfo::default()
    };
    let register = Register {
        agent_info: Some(agent_info),
        tasks,
        frameworks: vec![info.clone()],
        ..Register::default()
    };

    other.send_from_agent(LinkId(5), ToMaster::Register(Box::new(register)));
    assert_eq!(other.registry.placements.len(), 1);

    let (stream, _) = other.framework(info);
    other.advance(Duration::from_secs(1));
    let offer = other.take_offers(stream).remove(0);
    let free = mezzo_types::Resources::from_proto(&offer.resources).expect("valid");
    assert_eq!(free.cpus().to_f64(), 3.0, "the task's share is not offered");
}

/// An agent is pruned from the registry, and the framework reuses the id of that agent's task on
/// another agent. When the first agent returns, the master must kill the older task.
#[test]
fn kills_older_task_with_duplicate_id() {
    let (mut cluster, stream, id, link, agent) = with_task(true);
    cluster.input(Input::LinkClosed { link });
    cluster.advance(Duration::from_secs(16 * 24 * 60 * 60));
    cluster.take_events(stream);

    let (_, other) = cluster.agent(RESOURCES);
    cluster.advance(Duration::from_secs(1));
    let offer = cluster.take_offers(stream).remove(0);
    cluster.launch(stream, &id, &[&offer], vec![task("t", &other, "cpus:1")]);

    let tasks = vec![reported_task(&id, &agent, TaskState::TaskRunning)];
    let (link, _) = cluster.register(Some(&agent), RESOURCES, LAST_LAUNCH, tasks, "boot-1");
    let messages = cluster.take_messages(link);
    let [ToAgent::KillTask(kill)] = messages.as_slice() else { panic!("{messages:?}") };
    assert_eq!(kill.task_id, "t");
    assert!(cluster.take_statuses(stream).is_empty(), "nothing of the framework's task changed");
}

#[test]
fn offers_added_resources_after_reregistration() {
    let (mut cluster, stream, id, link, agent) = with_task(true);
    cluster.update(link, &id, "t", TaskState::TaskRunning, 1);
    cluster.advance(Duration::from_secs(10));
    let offer = cluster.take_events(stream).into_iter().find_map(|e| e.offers);
    let offer = offer.expect("the rest of the agent is offered").offers.remove(0);

    // The agent restarts before the master notices that the old connection closed.
    let tasks = vec![reported_task(&id, &agent, TaskState::TaskRunning)];
    cluster.register(Some(&agent), "cpus:8;mem:1024;slots:2", LAST_LAUNCH, tasks, "boot-1");
    cluster.advance(Duration::from_secs(1));
    let events = cluster.take_events(stream);
    let rescinded = events.iter().find_map(|e| e.rescind.as_ref()).expect("RESCIND");
    assert_eq!(rescinded.offer_id, offer.id);
    assert!(events.iter().all(|e| e.update.is_none()), "the running task gets no status update");

    let offer = events.into_iter().find_map(|e| e.offers).expect("OFFERS").offers.remove(0);
    let free = mezzo_types::Resources::from_proto(&offer.resources).expect("valid");
    assert_eq!(free.cpus().to_f64(), 7.0);
    assert!(free.scalar("slots").is_some());

    let record = &cluster.registry.agents[agent.as_str()];
    let total = &record.info.as_ref().expect("info").resources;
    let total = mezzo_types::Resources::from_proto(total).expect("valid");
    assert_eq!(total.cpus().to_f64(), 8.0, "the registry has the new total");
}
