//! Agents that return with fewer resources than their tasks hold.

use std::time::Duration;

use mezzo_proto::internal::v1::LaunchPosition;
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_types::Resources;

use super::agents::{reported_task, with_task};
use super::cluster::{Cluster, config, framework_info, resources};
use crate::{Input, StreamId};

fn new_offers(cluster: &mut Cluster, stream: StreamId) -> Resources {
    cluster.advance(Duration::from_secs(10));
    let events = cluster.take_events(stream).into_iter();
    let offers = events.filter_map(|event| event.offers).flat_map(|offers| offers.offers);
    offers.map(|offer| Resources::from_proto(&offer.resources).unwrap().unallocated()).sum()
}

/// Checks the return of an agent whose task holds one CPU. `meanwhile` runs while the agent is
/// disconnected.
fn check_return(meanwhile: fn(Cluster) -> Cluster) {
    for (total, cpus) in [("cpus:0.5;mem:2048", 0.5), ("mem:2048", 0.0)] {
        let (mut cluster, _, id, link, agent) = with_task(true);
        cluster.input(Input::LinkClosed { link });
        let mut cluster = meanwhile(cluster);
        let (stream, _) =
            cluster.framework(v1::FrameworkInfo { id: Some(id.clone()), ..framework_info(true) });

        let tasks = vec![reported_task(&id, &agent, TaskState::TaskRunning)];
        let last_launch = LaunchPosition { term: 1, sequence: 1 };
        let (link, _) = cluster.register(Some(&agent), total, last_launch, tasks, "boot-1");
        let recorded = cluster.registry.agents[agent.as_str()].info.as_ref().unwrap();
        assert_eq!(recorded.resources, resources(total));
        assert_eq!(cluster.registry.placements.len(), 1);
        assert_eq!(new_offers(&mut cluster, stream).to_string(), "mem:2048");

        cluster.update(link, &id, "t", TaskState::TaskFinished, 1);
        assert_eq!(new_offers(&mut cluster, stream).cpus().to_f64(), cpus);
        cluster.fail_over();
    }
}

#[test]
fn same_leader_withholds_overcommitted_resource() {
    check_return(|cluster| cluster);
}

#[test]
fn new_leader_withholds_overcommitted_resource() {
    check_return(Cluster::fail_over);
}

#[test]
fn unreachable_agent_may_return_overcommitted() {
    check_return(|mut cluster| {
        cluster.advance(config().agent_reregister_timeout);
        assert_eq!(cluster.master.statistics().agents_unreachable, 1);
        cluster
    });
}
