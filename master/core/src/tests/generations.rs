//! Schedulers that reconnect after another scheduler has taken their framework over.

use mezzo_proto::v1;
use mezzo_proto::v1::scheduler::call;

use super::cluster::{Cluster, framework_info};
use crate::{Answer, Input, StreamId};

const FAILED_OVER: &str = "Framework failed over";

fn cluster_with_framework() -> (Cluster, v1::FrameworkId) {
    let mut cluster = Cluster::new();
    let (_, id) = cluster.framework(framework_info(true));
    (cluster, id)
}

/// Returns the stream and the generation of the subscription, or the reason for its refusal.
fn subscribe(
    cluster: &mut Cluster,
    id: &v1::FrameworkId,
    generation: Option<u64>,
) -> Result<(StreamId, u64), String> {
    let framework_info = cluster.master.frameworks.get(&id.value).unwrap().info().clone();
    let subscribe = call::Subscribe { framework_info, generation, ..Default::default() };
    let stream = cluster.subscribe_with(None, subscribe);
    let first = cluster.take_subscription_result(stream);
    match first.subscribed {
        Some(subscribed) => Ok((stream, subscribed.generation.unwrap())),
        None => Err(first.error.unwrap().message),
    }
}

#[test]
fn refuses_replaced_scheduler_whether_or_not_its_successor_is_connected() {
    let (mut cluster, id) = cluster_with_framework();
    let (stream, replaced) = subscribe(&mut cluster, &id, None).unwrap();
    cluster.input(Input::StreamClosed { stream });
    let (stream, successor) = subscribe(&mut cluster, &id, None).unwrap();

    assert_eq!(subscribe(&mut cluster, &id, Some(replaced)).unwrap_err(), FAILED_OVER);
    assert_eq!(cluster.call(stream, &id, call::Type::Revive, |_| {}), Ok(Answer::Accepted));

    cluster.input(Input::StreamClosed { stream });
    assert_eq!(subscribe(&mut cluster, &id, Some(replaced)).unwrap_err(), FAILED_OVER);
    subscribe(&mut cluster, &id, Some(successor)).unwrap();
}

#[test]
fn scheduler_reconnects_before_the_master_notices_its_broken_stream() {
    let (mut cluster, id) = cluster_with_framework();
    let (_, generation) = subscribe(&mut cluster, &id, None).unwrap();
    assert_eq!(subscribe(&mut cluster, &id, Some(generation)).unwrap().1, generation);
}

#[test]
fn later_scheduler_wins_after_a_change_of_leader() {
    let (mut cluster, id) = cluster_with_framework();
    let (_, first) = subscribe(&mut cluster, &id, None).unwrap();
    let (_, second) = subscribe(&mut cluster, &id, None).unwrap();

    let mut cluster = cluster.fail_over();
    subscribe(&mut cluster, &id, Some(first)).expect("the new leader knows no later scheduler yet");
    subscribe(&mut cluster, &id, Some(second)).unwrap();
    assert_eq!(subscribe(&mut cluster, &id, Some(first)).unwrap_err(), FAILED_OVER);

    let mut cluster = cluster.fail_over();
    subscribe(&mut cluster, &id, None).unwrap();
    assert_eq!(subscribe(&mut cluster, &id, Some(second)).unwrap_err(), FAILED_OVER);
}
