//! Tests of agents that reregister with a digest of their tasks instead of the task list.

use std::time::Duration;

use mezzo_proto::internal::v1::agent_to_master::Message as ToMaster;
use mezzo_proto::internal::v1::master_to_agent::Message as ToAgent;
use mezzo_proto::internal::v1::{AgentTask, CompletedTask, LaunchPosition, Register, TaskList};
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::scheduler::call;
use mezzo_types::{FrameworkId, TaskDigest, TaskId};

use super::agents::{RESOURCES, reported_task, with_task};
use super::cluster::{Cluster, framework_info, resources, task};
use crate::{LinkId, StreamId};

const LINK: LinkId = LinkId(77);
const LAST_LAUNCH: LaunchPosition = LaunchPosition { term: 1, sequence: 1 };

/// Builds a registration with a digest of the framework's `tasks`.
fn digest_registration(id: &v1::FrameworkId, agent: &str, tasks: &[&str]) -> Register {
    let info = v1::FrameworkInfo { id: Some(id.clone()), ..framework_info(true) };
    let owner = FrameworkId::from(id);
    let tasks: Vec<TaskId> = tasks.iter().map(|task| TaskId::from(*task)).collect();
    let digest = TaskDigest::new([&info], tasks.iter().map(|task| (&owner, task)));

    Register {
        agent_info: Some(v1::AgentInfo {
            hostname: "host".to_owned(),
            resources: resources(RESOURCES),
            id: Some(v1::AgentId { value: agent.to_owned() }),
            ..v1::AgentInfo::default()
        }),
        boot_id: "boot-1".to_owned(),
        last_launch: Some(LAST_LAUNCH),
        task_digest: digest.as_bytes().to_vec().into(),
        ..Register::default()
    }
}

fn reconcile(cluster: &mut Cluster, stream: StreamId, id: &v1::FrameworkId) -> Vec<TaskState> {
    let call = call::Reconcile::default();
    let result = cluster.call(stream, id, call::Type::Reconcile, |c| c.reconcile = Some(call));
    result.expect("accepted");
    cluster.take_statuses(stream).iter().map(|status| status.state()).collect()
}

#[test]
fn new_leader_offers_agent_before_receiving_task_list() {
    let (cluster, _, id, _, agent) = with_task(true);
    let mut cluster = cluster.fail_over();
    let (stream, _) =
        cluster.framework(v1::FrameworkInfo { id: Some(id.clone()), ..framework_info(true) });

    cluster.send_from_agent(
        LINK,
        ToMaster::Register(Box::new(digest_registration(&id, &agent, &["t"]))),
    );
    let messages = cluster.take_messages(LINK);
    assert!(
        matches!(&messages[..], [ToAgent::Registered(_), ToAgent::ListTasks(_)]),
        "{messages:?}"
    );

    cluster.advance(Duration::from_secs(1));
    let offer = cluster.take_offers(stream).remove(0);
    let free = mezzo_types::Resources::from_proto(&offer.resources).expect("valid");
    assert_eq!(free.cpus().to_f64(), 3.0, "the task's share is not offered");
    assert_eq!(reconcile(&mut cluster, stream, &id), [], "the task's state is not known yet");

    let tasks = vec![reported_task(&id, &agent, TaskState::TaskRunning)];
    cluster.send_from_agent(
        LINK,
        ToMaster::TaskList(TaskList { tasks: tasks.clone(), completed: vec![] }),
    );
    assert_eq!(reconcile(&mut cluster, stream, &id), [TaskState::TaskRunning]);
    assert_eq!(cluster.master.statistics().tasks_now[TaskState::TaskRunning as usize], 1);

    // The master ignores a task list that it has not requested.
    cluster.update(LINK, &id, "t", TaskState::TaskFinished, 1);
    cluster.send_from_agent(LINK, ToMaster::TaskList(TaskList { tasks, completed: vec![] }));
    assert_eq!(reconcile(&mut cluster, stream, &id)[1..], [TaskState::TaskFinished]);
}

/// The agent's task list can show that a task has ended before its terminal status update arrives.
/// The task's resources are then offered without waiting for that update.
#[test]
fn terminal_tasks_in_list_release_resources() {
    let (cluster, _, id, _, agent) = with_task(true);
    let mut cluster = cluster.fail_over();
    let (stream, _) =
        cluster.framework(v1::FrameworkInfo { id: Some(id.clone()), ..framework_info(true) });
    cluster.send_from_agent(
        LINK,
        ToMaster::Register(Box::new(digest_registration(&id, &agent, &["t"]))),
    );

    let tasks = vec![reported_task(&id, &agent, TaskState::TaskFinished)];
    cluster.send_from_agent(LINK, ToMaster::TaskList(TaskList { tasks, completed: vec![] }));
    cluster.advance(Duration::from_secs(1));
    let offers = cluster.take_offers(stream);
    let free = offers.iter().map(|offer| {
        let resources = mezzo_types::Resources::from_proto(&offer.resources);
        resources.expect("valid").cpus().to_f64()
    });
    assert_eq!(free.sum::<f64>(), 4.0);

    cluster.update(LINK, &id, "t", TaskState::TaskFinished, 1);
    assert_eq!(cluster.take_statuses(stream)[0].state(), TaskState::TaskFinished);
}

#[test]
fn digest_mismatch_requests_task_list() {
    let (mut cluster, _, id, _, agent) = with_task(true);
    let good = digest_registration(&id, &agent, &["t"]);
    let mut unknown = good.clone();
    unknown.agent_info.as_mut().expect("the agent info should be set").id = None;
    let others = [
        digest_registration(&id, &agent, &[]),
        digest_registration(&id, &agent, &["t", "u"]),
        Register { boot_id: "boot-2".to_owned(), ..good.clone() },
        // The digest matches, but the agent claims that it never received a launch. Its task `t`
        // then cannot be the task `t` that the master launched, so the master must ask for the task
        // list.
        Register { last_launch: Some(LaunchPosition::default()), ..good.clone() },
        unknown,
    ];

    for (register, link) in others.into_iter().zip(100..) {
        let link = LinkId(link);
        let before = cluster.log.len();
        cluster.send_from_agent(link, ToMaster::Register(Box::new(register)));
        let messages = cluster.take_messages(link);
        assert!(matches!(&messages[..], [ToAgent::ListTasks(_)]), "{messages:?}");
        assert_eq!(cluster.log.len(), before, "nothing is persisted for a wrong digest");
    }

    cluster.send_from_agent(LINK, ToMaster::Register(Box::new(good)));
    let messages = cluster.take_messages(LINK);
    assert!(
        matches!(&messages[..], [ToAgent::Registered(_)]),
        "the full task list is accepted: {messages:?}"
    );
}

#[test]
fn new_leader_takes_only_valid_history_under_the_agents_own_id() {
    let (cluster, _, id, _, agent) = with_task(true);
    let mut cluster = cluster.fail_over();
    let (stream, _) =
        cluster.framework(v1::FrameworkInfo { id: Some(id.clone()), ..framework_info(true) });

    // The agent's report names another agent, and has oversized messages.
    let status = |state: TaskState| v1::TaskStatus {
        state: state as i32,
        healthy: Some(true),
        agent_id: Some(v1::AgentId { value: "victim".to_owned() }),
        message: Some("m".repeat(1 << 20)),
        ..v1::TaskStatus::default()
    };
    let completed = |task_id, state| CompletedTask {
        framework_id: id.value.clone(),
        task_info: Some(task(task_id, "victim", "cpus:1")),
        statuses: vec![status(state)],
        ..CompletedTask::default()
    };

    let acknowledged = vec![status(TaskState::TaskRunning)];
    let list = TaskList {
        tasks: vec![AgentTask {
            acknowledged,
            ..reported_task(&id, &agent, TaskState::TaskRunning)
        }],
        completed: vec![
            completed("t", TaskState::TaskFailed),
            completed("live", TaskState::TaskRunning),
            completed("../invalid", TaskState::TaskFailed),
        ],
    };

    // The agent registers twice with the same history.
    for link in [LINK, LinkId(78)] {
        let register = digest_registration(&id, &agent, &["t"]);
        cluster.send_from_agent(link, ToMaster::Register(Box::new(register)));
        cluster.send_from_agent(link, ToMaster::TaskList(list.clone()));
    }

    let [task] = &cluster.completed_tasks[..] else { panic!("one task should be accepted once") };
    assert_eq!(task.agent_id.value, agent);
    assert_eq!(task.statuses[0].agent_id.as_ref(), Some(&task.agent_id));
    assert!(task.statuses[0].message().len() <= crate::STATUS_BYTES_MAX);

    cluster.take_events(stream);
    let reconcile = Some(call::Reconcile::default());
    cluster
        .call(stream, &id, call::Type::Reconcile, |c| c.reconcile = reconcile)
        .expect("accepted");
    let answer = cluster.take_statuses(stream).remove(0);
    assert_eq!((answer.state(), answer.healthy), (TaskState::TaskRunning, Some(true)));
}
