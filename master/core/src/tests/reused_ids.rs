//! Tests of a task's status updates that arrive after the master has launched a new task with the
//! same id.

use std::time::Duration;

use mezzo_proto::internal::v1::agent_to_master::Message as ToMaster;
use mezzo_proto::internal::v1::{AgentTask, LaunchPosition, StatusUpdate};
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use prost::Message;

use super::cluster::{Cluster, RunningTask, running_task, task};

/// Returns the terminal update of the task `t`, from an agent whose last launch is `last_launch`.
fn finished(framework: &v1::FrameworkId, last_launch: LaunchPosition) -> ToMaster {
    let status = v1::TaskStatus {
        task_id: v1::TaskId { value: "t".to_owned() },
        state: TaskState::TaskFinished as i32,
        uuid: Some(vec![2; 16].into()),
        ..v1::TaskStatus::default()
    };
    ToMaster::StatusUpdate(Box::new(StatusUpdate {
        framework_id: framework.value.clone(),
        latest_state: status.state,
        status: Some(status),
        last_launch: Some(last_launch),
    }))
}

fn holds_resources(cluster: &Cluster, framework: &v1::FrameworkId) -> bool {
    let framework = cluster.master.frameworks.get(framework.value.as_str()).expect("known");
    framework.tasks().get("t").expect("known").holds_resources
}

#[test]
fn resent_update_of_earlier_task_does_not_end_new_task() {
    let RunningTask { mut cluster, stream, id, link, agent } = running_task();
    let launch = |sequence| LaunchPosition { term: 1, sequence };
    cluster.send_from_agent(link, finished(&id, launch(1)));
    cluster.advance(Duration::from_secs(6));
    let offers = cluster.take_events(stream).into_iter().find_map(|event| event.offers);
    let offer = offers.expect("an offer").offers.remove(0);
    cluster.acknowledge(stream, &id, &agent, "t", 2);
    cluster.launch(stream, &id, &[&offer], vec![task("t", &agent, "cpus:1")]);

    // The agent resent the update before the acknowledgement and the launch reached it.
    cluster.send_from_agent(link, finished(&id, launch(1)));
    assert!(holds_resources(&cluster, &id));
    assert!(cluster.take_statuses(stream).is_empty());

    cluster.send_from_agent(link, finished(&id, launch(2)));
    assert!(!holds_resources(&cluster, &id));
}

#[test]
fn accepts_update_from_agent_that_lost_its_launch_position() {
    let RunningTask { cluster, id, agent, .. } = running_task();
    let mut cluster = cluster.fail_over();
    let reported = AgentTask {
        framework_id: id.value.clone(),
        task_info: task("t", &agent, "cpus:1").encode_to_vec().into(),
        latest: None,
        acknowledged: Vec::new(),
    };

    let lost_position = LaunchPosition::default();
    let (link, _) =
        cluster.register(Some(&agent), "cpus:4;mem:1024", lost_position, vec![reported], "boot-1");
    assert!(holds_resources(&cluster, &id));

    cluster.send_from_agent(link, finished(&id, lost_position));
    assert!(!holds_resources(&cluster, &id));
}
