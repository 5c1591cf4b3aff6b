//! Tests that the master sends a message only after the log entries that the message depends on are
//! committed, even if another framework or agent caused those entries.

use mezzo_proto::internal::v1::agent_to_master::Message as ToMaster;
use mezzo_proto::internal::v1::master_to_agent::Message as ToAgent;
use mezzo_proto::internal::v1::{AgentTask, AgentToMaster, LaunchPosition, Register, StatusUpdate};
use mezzo_proto::v1;
use mezzo_proto::v1::scheduler::call;
use mezzo_types::Position;
use prost::Message;

use super::cluster::{Cluster, framework_info, resources, task};
use crate::{Effect, Input, LinkId, RequestId};

/// Passes an input to the master and returns all resulting effects, in order.
fn effects(cluster: &mut Cluster, input: Input) -> Vec<Effect> {
    cluster.master.handle(cluster.now, input);
    std::iter::from_fn(|| cluster.master.poll_effect()).collect()
}

fn agent_message(link: LinkId, message: ToMaster) -> Input {
    Input::AgentMessage {
        peer: None,
        principal: None,
        link,
        message: Box::new(AgentToMaster { message: Some(message) }),
    }
}

fn register(id: Option<&str>, tasks: Vec<AgentTask>) -> ToMaster {
    ToMaster::Register(Box::new(Register {
        agent_info: Some(v1::AgentInfo {
            hostname: "host".to_owned(),
            resources: resources("cpus:8;mem:1024"),
            id: id.map(|value| v1::AgentId { value: value.to_owned() }),
            ..v1::AgentInfo::default()
        }),
        boot_id: "boot-1".to_owned(),
        last_launch: Some(LaunchPosition::default()),
        tasks,
        ..Register::default()
    }))
}

fn count_persisted(effects: &[Effect]) -> u64 {
    effects.iter().filter(|effect| matches!(effect, Effect::Persist(_))).count() as u64
}

#[test]
fn offers_wait_for_commit_of_agent() {
    let mut cluster = Cluster::new();
    cluster.framework(framework_info(true));
    let before = cluster.log.len() as u64;
    let registration_effects =
        effects(&mut cluster, agent_message(LinkId(1), register(None, vec![])));
    let admission_position = Position(before + count_persisted(&registration_effects));
    let offer_position = registration_effects.iter().find_map(|effect| match effect {
        Effect::Event { event, after, .. } if event.offers.is_some() => Some(*after),
        _ => None,
    });
    assert_eq!(offer_position, Some(admission_position));
}

#[test]
fn shutdown_and_acknowledgement_wait_for_commit_of_framework_removal() {
    let mut cluster = Cluster::new();
    let (_, id) = cluster.framework(framework_info(true));
    let (link, agent) = cluster.agent("cpus:8;mem:1024");
    cluster.input(Input::LinkClosed { link });
    let before = cluster.log.len() as u64;
    let teardown =
        Input::Teardown { request: RequestId(1), principal: None, framework: (&id).into() };
    let removal_effects = effects(&mut cluster, teardown);
    let removal_position = Position(before + count_persisted(&removal_effects));

    // The agent returns with a running task of the removed framework.
    let info = task("t", &agent, "cpus:1");
    let latest = v1::TaskStatus {
        task_id: info.task_id.clone(),
        state: v1::TaskState::TaskRunning as i32,
        uuid: Some(vec![1; 16].into()),
        ..v1::TaskStatus::default()
    };
    let reported = AgentTask {
        framework_id: id.value.clone(),
        task_info: info.encode_to_vec().into(),
        latest: Some(latest.clone()),
        acknowledged: Vec::new(),
    };

    let reregistration = agent_message(LinkId(9), register(Some(&agent), vec![reported]));
    let shutdown_after =
        effects(&mut cluster, reregistration).into_iter().find_map(|effect| match effect {
            Effect::Agent { message, after, .. } => {
                matches!(message.message, Some(ToAgent::ShutdownFramework(_))).then_some(after)
            }
            _ => None,
        });
    assert_eq!(shutdown_after, Some(removal_position));

    let update = StatusUpdate {
        framework_id: id.value,
        latest_state: latest.state,
        status: Some(latest),
        last_launch: None,
    };

    let update = agent_message(LinkId(9), ToMaster::StatusUpdate(Box::new(update)));
    let acknowledge_after =
        effects(&mut cluster, update).into_iter().find_map(|effect| match effect {
            Effect::Agent { message, after, .. } => {
                matches!(message.message, Some(ToAgent::Acknowledge(_))).then_some(after)
            }
            _ => None,
        });
    assert_eq!(acknowledge_after, Some(removal_position));
}

#[test]
fn reconciliation_waits_for_commit_of_task_removal() {
    let mut cluster = Cluster::new();
    let (stream, id) = cluster.framework(framework_info(true));
    let (link, agent) = cluster.agent("cpus:8;mem:1024");
    let offers = cluster.take_offers(stream);
    cluster.launch(stream, &id, &[&offers[0]], vec![task("t", &agent, "cpus:1")]);
    cluster.input(Input::LinkClosed { link });
    cluster.input(agent_message(LinkId(9), register(Some(&agent), vec![])));
    let status =
        cluster.take_statuses(stream).pop().expect("a status for the launch that never arrived");
    assert_eq!(status.state(), v1::TaskState::TaskDropped);

    let requested = call::reconcile::Task {
        task_id: v1::TaskId { value: "t".to_owned() },
        agent_id: Some(v1::AgentId { value: agent }),
    };
    let reconcile = call::Reconcile { tasks: vec![requested] };
    cluster
        .call(stream, &id, call::Type::Reconcile, |c| c.reconcile = Some(reconcile))
        .expect("taken");
    let status = cluster.take_statuses(stream).pop().expect("answered");
    assert_eq!(status.state(), v1::TaskState::TaskGone);
    assert_eq!(cluster.latest_after[&stream], Position(cluster.log.len() as u64));
}

/// A terminal task stays in the registry until its update is acknowledged. A new leader can
/// therefore see more tasks on an agent than its resources allow, until the agent reregisters.
#[test]
fn ended_tasks_in_registry_may_exceed_agent_total() {
    let mut cluster = Cluster::new();
    let (stream, id) = cluster.framework(framework_info(true));
    let (link, agent) = cluster.agent("cpus:8;mem:1024");

    for name in ["first", "second"] {
        let offers = cluster.take_offers(stream);
        cluster.launch(stream, &id, &[&offers[0]], vec![task(name, &agent, "cpus:8")]);
        cluster.take_messages(link);
        if name == "first" {
            cluster.update(link, &id, name, v1::TaskState::TaskFinished, 1);
            cluster.advance(std::time::Duration::from_secs(10));
            cluster.events.get_mut(&stream).expect("events").retain(|event| event.offers.is_some());
        }
    }

    assert_eq!(cluster.fail_over().master.check_invariants(), Ok(()));
}
