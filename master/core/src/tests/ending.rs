//! Resources of removed frameworks are offered again when their tasks have ended, not before.

use std::time::Duration;

use mezzo_proto::internal::v1::agent_to_master::Message as ToMaster;
use mezzo_proto::internal::v1::master_to_agent::Message as ToAgent;
use mezzo_proto::internal::v1::{AgentTask, FrameworkEnded, LaunchPosition};
use mezzo_proto::v1;
use mezzo_proto::v1::scheduler::call;
use prost::Message;

use super::cluster::{Cluster, RunningTask, config, framework_info, running_task, task};
use crate::{Answer, Input, LinkId, RequestId};

const LAST_LAUNCH: LaunchPosition = LaunchPosition { term: 1, sequence: 1 };

/// Returns the number of CPUs that a new framework is offered.
fn offered_cpus(cluster: &mut Cluster) -> f64 {
    let (stream, id) = cluster.framework(framework_info(true));
    cluster.advance(Duration::from_secs(1));
    let offers = cluster.take_offers(stream);
    cluster.call(stream, &id, call::Type::Teardown, |_| {}).expect("the call succeeds");
    let resources = offers.iter().flat_map(|offer| &offer.resources).cloned().collect::<Vec<_>>();
    mezzo_types::Resources::from_proto(&resources).expect("valid").cpus().to_f64()
}

fn orphans(cluster: &Cluster) -> Vec<(&str, v1::TaskState)> {
    cluster.orphan_tasks.iter().map(|task| (task.task_id.value.as_str(), task.state())).collect()
}

fn report_end(cluster: &mut Cluster, link: LinkId, id: &v1::FrameworkId) {
    let ended = FrameworkEnded { framework_id: id.value.clone() };
    cluster.send_from_agent(link, ToMaster::FrameworkEnded(ended));
}

#[test]
fn resources_stay_allocated_until_the_agent_reports_the_end() {
    let RunningTask { mut cluster, link, stream, id, .. } = running_task();
    let answer = cluster.call(stream, &id, call::Type::Teardown, |_| {});
    assert_eq!(answer, Ok(Answer::Accepted));
    assert_eq!(offered_cpus(&mut cluster), 3.0);
    assert_eq!(orphans(&cluster), [("t", v1::TaskState::TaskKilling)]);
    for _ in 0..2 {
        report_end(&mut cluster, link, &id);
        assert_eq!(offered_cpus(&mut cluster), 4.0);
        assert!(cluster.orphan_tasks.is_empty());
    }
}

#[test]
fn orphan_tasks_are_removed_with_their_agent() {
    for is_gone in [false, true] {
        let RunningTask { mut cluster, link, agent, stream, id } = running_task();
        cluster.call(stream, &id, call::Type::Teardown, |_| {}).expect("the call succeeds");
        cluster.input(Input::LinkClosed { link });
        assert_eq!(cluster.orphan_tasks.len(), 1);

        if is_gone {
            cluster.input(Input::MarkAgentGone { request: RequestId(0), agent: agent.into() });
        } else {
            cluster.advance(config().agent_reregister_timeout);
        }
        assert!(cluster.orphan_tasks.is_empty());
    }
}

/// An agent can return with tasks of a framework that was removed while the agent was disconnected,
/// or by a previous leader. Their resources must not be offered until the tasks have ended.
#[test]
fn an_agent_that_returns_with_tasks_of_a_removed_framework_keeps_their_resources() {
    let RunningTask { mut cluster, link, agent, stream, id } = running_task();
    cluster.input(Input::LinkClosed { link });
    cluster.call(stream, &id, call::Type::Teardown, |_| {}).expect("the call succeeds");

    for _ in 0..2 {
        let leftover = AgentTask {
            framework_id: id.value.clone(),
            task_info: task("t", &agent, "cpus:1").encode_to_vec().into(),
            latest: None,
            acknowledged: Vec::new(),
        };
        let (link, _) = cluster.register(
            Some(&agent),
            "cpus:4;mem:1024",
            LAST_LAUNCH,
            vec![leftover],
            "boot-1",
        );
        let messages = cluster.take_messages(link);
        assert!(matches!(messages.first(), Some(ToAgent::ShutdownFramework(_))), "{messages:?}");
        assert_eq!(offered_cpus(&mut cluster), 3.0);
        assert_eq!(orphans(&cluster), [("t", v1::TaskState::TaskKilling)]);

        report_end(&mut cluster, link, &id);
        assert_eq!(offered_cpus(&mut cluster), 4.0);
        assert!(cluster.orphan_tasks.is_empty());

        cluster = cluster.fail_over();
    }
}
