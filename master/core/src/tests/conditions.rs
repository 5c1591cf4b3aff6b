//! Agents that are suspect, are shutting down or have problems.

use std::time::Duration;

use mezzo_proto::internal::v1::agent_to_master::Message as ToMaster;
use mezzo_proto::internal::v1::master_to_agent::Message as ToAgent;
use mezzo_proto::internal::v1::{
    AgentToMaster, LaunchPosition, MachineShutdown, ProblemReport, Register,
};
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::agent_condition::suspicion::Cause;
use mezzo_proto::v1::framework_info::{Capability, capability};
use mezzo_proto::v1::scheduler::call::Subscribe;
use mezzo_proto::v1::scheduler::event::Type::{self, AgentConditions, Offers, Rescind, Update};

use super::agents::{RESOURCES, reported_task};
use super::cluster::{Cluster, RunningTask, framework_info, running_task};
use super::operator_commands::assert_done;
use crate::{AgentContact, Input, LinkId, OperatorCommand, Standing, StreamId, Suspicion};

const SECOND: Duration = Duration::from_secs(1);
pub(super) const DEAD: Suspicion = Suspicion {
    cause: Cause::Machine,
    silent_since_unix_ns: 7,
    spares_allowed: true,
    is_presumed_lost: true,
};

pub(super) fn opted_in(mut info: v1::FrameworkInfo) -> v1::FrameworkInfo {
    info.capabilities.push(Capability { r#type: Some(capability::Type::AgentConditions as i32) });
    info
}

pub(super) fn set_suspect(cluster: &mut Cluster, link: LinkId, is_suspect: bool) {
    let agent = cluster.master.agent_on(link).expect("a connected agent").clone();
    cluster.input(Input::Suspicion { agent, suspicion: is_suspect.then_some(DEAD) });
}

/// Takes the types of the events up to a second from now, without heartbeats.
fn event_types(cluster: &mut Cluster, stream: StreamId) -> Vec<Type> {
    cluster.advance(SECOND);
    let types = cluster.take_events(stream).into_iter().map(|event| event.r#type());
    types.filter(|kind| *kind != Type::Heartbeat).collect()
}

/// Returns the conditions that a new framework receives.
fn initial_conditions(cluster: &mut Cluster) -> Vec<v1::AgentCondition> {
    let stream = cluster.subscribe(opted_in(framework_info(true)));
    let event = cluster.take_events(stream).remove(1).agent_conditions.expect("conditions");
    assert!(event.reset());
    event.conditions
}

#[test]
fn suspect_is_offered_only_to_frameworks_without_the_capability() {
    let mut cluster = Cluster::new();
    let (aware, _) = cluster.framework(opted_in(framework_info(true)));
    let (link, _) = cluster.agent(RESOURCES);
    assert_eq!(event_types(&mut cluster, aware), [Offers]);
    set_suspect(&mut cluster, link, true);
    assert_eq!(event_types(&mut cluster, aware), [AgentConditions, Rescind]);
    set_suspect(&mut cluster, link, false);
    assert_eq!(event_types(&mut cluster, aware), [AgentConditions, Offers]);

    let (plain, _) = cluster.framework(framework_info(true));
    set_suspect(&mut cluster, link, true);
    assert_eq!(event_types(&mut cluster, plain), [Offers]);
    cluster.send_from_agent(link, ToMaster::MachineShutdown(MachineShutdown {}));
    assert_eq!(event_types(&mut cluster, plain), []);
    let statistics = cluster.master.statistics();
    assert_eq!((statistics.agents_suspect, statistics.suspicions), (1, 2));
}

#[test]
fn shutdown_outlasts_the_link_and_ends_with_a_registration() {
    let mut cluster = Cluster::new();
    let (link, agent) = cluster.agent(RESOURCES);
    cluster.send_from_agent(link, ToMaster::MachineShutdown(MachineShutdown {}));
    cluster.input(Input::LinkClosed { link });
    cluster.input(Input::Suspicion { agent: agent.as_str().into(), suspicion: Some(DEAD) });
    let condition = initial_conditions(&mut cluster).remove(0);
    assert!(condition.shutting_down() && condition.suspicion.is_some());
    cluster.register(Some(&agent), RESOURCES, LaunchPosition::default(), Vec::new(), "boot-2");
    assert_eq!(initial_conditions(&mut cluster), []);
}

#[test]
fn deactivation_is_a_condition_and_outlasts_a_registration() {
    let mut cluster = Cluster::new();
    let (link, agent) = cluster.agent(RESOURCES);
    assert_done(&mut cluster, OperatorCommand::Deactivate(agent.as_str().into()));
    assert!(initial_conditions(&mut cluster)[0].deactivated());

    cluster.input(Input::LinkClosed { link });
    cluster.register(Some(&agent), RESOURCES, LaunchPosition::default(), Vec::new(), "boot-2");
    assert!(initial_conditions(&mut cluster)[0].deactivated());

    assert_done(&mut cluster, OperatorCommand::Reactivate(agent.as_str().into()));
    assert_eq!(initial_conditions(&mut cluster), []);
}

fn full_disk() -> Vec<v1::AgentProblem> {
    let kind = Some(v1::agent_problem::Kind::Disk as i32);
    vec![v1::AgentProblem { kind, network: None, message: Some("free some space".to_owned()) }]
}

#[test]
fn agent_with_problem_is_announced_and_stays_on_offer() {
    let mut cluster = Cluster::new();
    let (aware, _) = cluster.framework(opted_in(framework_info(true)));
    let register = Register { problems: full_disk(), ..Register::default() };
    let (link, _) = cluster.send_register(RESOURCES, register, None);
    assert_eq!(event_types(&mut cluster, aware), [AgentConditions, Offers]);
    assert_eq!(initial_conditions(&mut cluster)[0].problems, full_disk());
    assert_eq!(cluster.master.statistics().agents_with_problems, 1);

    cluster.send_from_agent(link, ToMaster::ProblemReport(ProblemReport::default()));
    assert_eq!(event_types(&mut cluster, aware), [AgentConditions]);
    assert_eq!(cluster.master.statistics().agents_with_problems, 0);
}

#[test]
fn watcher_gets_conditions_before_offers_and_keeps_the_offer_of_a_suspect() {
    let mut cluster = Cluster::new();
    let (link, _) = cluster.agent(RESOURCES);
    let subscribe = Subscribe {
        framework_info: framework_info(true),
        watch_agent_conditions: Some(true),
        ..Subscribe::default()
    };
    let stream = cluster.subscribe_with(None, subscribe);
    assert_eq!(event_types(&mut cluster, stream), [Type::Subscribed, AgentConditions, Offers]);
    set_suspect(&mut cluster, link, true);
    assert_eq!(event_types(&mut cluster, stream), [AgentConditions]);
}

#[test]
fn flood_of_problem_reports_ends_the_connection() {
    let mut cluster = Cluster::new();
    let (link, _) = cluster.agent(RESOURCES);
    for _ in 0..=60 {
        assert_eq!(cluster.take_messages(link), []);
        let report = ProblemReport { problems: full_disk() };
        cluster.send_from_agent(link, ToMaster::ProblemReport(report));
    }
    assert!(matches!(cluster.take_messages(link)[..], [ToAgent::Refused(_)]));
}

#[test]
fn task_stays_doubted_for_15_minutes_and_survives_the_return() {
    let RunningTask { mut cluster, id, link, agent, .. } = running_task();
    let doubted_state = |cluster: &Cluster| {
        cluster.master.locate_task(&(&id).into(), &"t".into()).expect("a task").doubted_state
    };
    set_suspect(&mut cluster, link, true);
    assert_eq!(doubted_state(&cluster), None, "the framework lacks the capability");
    let info = v1::FrameworkInfo { id: Some(id.clone()), ..framework_info(true) };
    let (stream, _) = cluster.framework(opted_in(info));
    assert_eq!(doubted_state(&cluster), Some(TaskState::TaskRunning));

    cluster.advance(SECOND * 900);
    assert_eq!(event_types(&mut cluster, stream), [Update, AgentConditions, Type::Failure]);
    assert_eq!(doubted_state(&cluster), Some(TaskState::TaskRunning));

    let tasks = vec![reported_task(&id, &agent, TaskState::TaskRunning)];
    let last_launch = LaunchPosition { term: 1, sequence: 1 };
    let (link, _) = cluster.register(Some(&agent), RESOURCES, last_launch, tasks, "boot-1");
    assert_eq!(cluster.take_messages(link), []);
    assert_eq!(doubted_state(&cluster), None);
}

#[test]
fn new_leader_knows_source_address_and_blocked_port() {
    let mut cluster = Cluster::new();
    let info = v1::AgentInfo {
        hostname: "victim".to_owned(),
        machine_name: Some("worker".to_owned()),
        ..v1::AgentInfo::default()
    };
    let register =
        Register { agent_info: Some(info), ip: "203.0.113.9".to_owned(), ..Register::default() };

    cluster.input(Input::AgentMessage {
        link: LinkId(1),
        peer: Some([192, 0, 2, 1].into()),
        principal: None,
        message: Box::new(AgentToMaster { message: Some(ToMaster::Register(Box::new(register))) }),
    });

    let agent = cluster.master.agent_on(LinkId(1)).expect("registered").clone();
    let record = &cluster.registry.agents[&agent];
    let info = record.info.as_ref().expect("a record should have the agent's info");
    assert_eq!((record.peer_ip.as_str(), info.machine_name()), ("192.0.2.1", "worker"));

    cluster.input(Input::PortChecked { agent: agent.clone(), blocked: true });
    let address = Some(([192, 0, 2, 1], 5051).into());
    let expected = AgentContact { link: None, address, port_blocked: true };
    assert_eq!(cluster.fail_over().master.agent_contact(&agent), Some(expected));
}

#[test]
fn task_stays_unconfirmed_across_elections_until_its_agent_registers() {
    let RunningTask { mut cluster, id, agent, .. } = running_task();
    cluster.framework(opted_in(v1::FrameworkInfo { id: Some(id.clone()), ..framework_info(true) }));
    let standing = |cluster: &Cluster| {
        cluster.master.locate_task(&(&id).into(), &"t".into()).expect("a task").standing
    };

    cluster.input(Input::Unconfirmed { agent: agent.as_str().into(), since_unix_ns: Some(7) });
    let mut cluster = cluster.fail_over();
    assert_eq!(standing(&cluster), Standing::Unconfirmed);

    cluster.input(Input::Unconfirmed { agent: agent.as_str().into(), since_unix_ns: Some(9) });
    let since = initial_conditions(&mut cluster)[0].unconfirmed_since;
    assert_eq!(since, Some(v1::TimeInfo { nanoseconds: 7 }));

    let tasks = vec![reported_task(&id, &agent, TaskState::TaskRunning)];
    let last_launch = LaunchPosition { term: 1, sequence: 1 };
    cluster.register(Some(&agent), RESOURCES, last_launch, tasks, "boot-1");
    assert_eq!(standing(&cluster), Standing::Confirmed);
    assert_eq!(standing(&cluster.fail_over()), Standing::Confirmed);
}
