//! Tests of frameworks that disconnect and never return, but have a long failover timeout.

use std::time::Duration;

use mezzo_proto::v1;

use super::cluster::{Cluster, framework_info, task};
use crate::frameworks::DISCONNECTED_MAX;
use crate::{Input, StreamId};

const YEAR_SECS: f64 = 31_536_000.0;

/// Subscribes a framework, disconnects it and returns its id.
fn subscribe_and_disconnect(cluster: &mut Cluster, principal: &str) -> v1::FrameworkId {
    let info = v1::FrameworkInfo { failover_timeout: Some(YEAR_SECS), ..framework_info(true) };
    let stream = cluster.subscribe_as(Some(principal), info);
    disconnect(cluster, stream)
}

fn disconnect(cluster: &mut Cluster, stream: StreamId) -> v1::FrameworkId {
    let first = cluster.take_subscription_result(stream);
    let id = first.subscribed.expect("subscribed").framework_id;
    cluster.input(Input::StreamClosed { stream });
    cluster.advance(Duration::from_millis(1));
    id
}

#[test]
fn keeps_a_limited_number_of_disconnected_frameworks_per_principal() {
    let mut cluster = Cluster::new();
    let (link, agent) = cluster.agent("cpus:4;mem:1024");
    let ann_framework = subscribe_and_disconnect(&mut cluster, "ann");

    // Bob's first framework has a task, which must keep running.
    let info = v1::FrameworkInfo { failover_timeout: Some(YEAR_SECS), ..framework_info(true) };
    let stream = cluster.subscribe_as(Some("bob"), info);
    cluster.advance(Duration::from_secs(1));
    let events = cluster.take_events(stream);
    let busy = events[0].subscribed.clone().expect("subscribed").framework_id;
    let offer = events[1].offers.clone().expect("an offer").offers.remove(0);
    cluster.launch(stream, &busy, &[&offer], vec![task("t", &agent, "cpus:1")]);
    cluster.input(Input::StreamClosed { stream });
    cluster.advance(Duration::from_millis(1));

    let idle = subscribe_and_disconnect(&mut cluster, "bob");
    let next = subscribe_and_disconnect(&mut cluster, "bob");
    for _ in 3..DISCONNECTED_MAX {
        subscribe_and_disconnect(&mut cluster, "bob");
    }
    let is_known = |cluster: &Cluster, id: &v1::FrameworkId| {
        cluster.master.frameworks.contains(id.value.as_str())
    };
    assert!(is_known(&cluster, &idle), "frameworks within the limit should be kept");

    subscribe_and_disconnect(&mut cluster, "bob");
    assert!(!is_known(&cluster, &idle), "the idle framework that disconnected first is removed");
    for kept in [&busy, &next, &ann_framework] {
        assert!(is_known(&cluster, kept));
    }
    assert_eq!(cluster.master.frameworks.iter().count(), DISCONNECTED_MAX + 1);

    // Once its only task has finished, the framework `busy` counts as idle and can be removed, even
    // though it has not acknowledged the terminal update.
    cluster.update(link, &busy, "t", v1::TaskState::TaskFinished, 1);
    subscribe_and_disconnect(&mut cluster, "bob");
    assert!(!is_known(&cluster, &busy) && is_known(&cluster, &next));

    // A framework that resubscribes no longer counts towards the limit on disconnected frameworks.
    let info = v1::FrameworkInfo {
        id: Some(next.clone()),
        failover_timeout: Some(YEAR_SECS),
        ..framework_info(true)
    };
    let resubscribed = cluster.subscribe_as(Some("bob"), info);
    subscribe_and_disconnect(&mut cluster, "bob");
    assert!(is_known(&cluster, &next));
    assert_eq!(cluster.master.frameworks.iter().count(), DISCONNECTED_MAX + 2);

    disconnect(&mut cluster, resubscribed);
    assert_eq!(cluster.master.frameworks.iter().count(), DISCONNECTED_MAX + 1);
}

#[test]
fn new_leader_does_not_evict_recovered_frameworks() {
    let mut cluster = Cluster::new();
    for _ in 0..DISCONNECTED_MAX {
        subscribe_and_disconnect(&mut cluster, "ann");
    }
    let last = subscribe_and_disconnect(&mut cluster, "ann");

    let mut cluster = cluster.fail_over();
    let recovered = cluster.master.frameworks.iter().count();
    subscribe_and_disconnect(&mut cluster, "ann");
    assert!(
        cluster.master.frameworks.iter().count() >= recovered,
        "recovered frameworks are kept, because they may still resubscribe"
    );
    assert!(cluster.master.frameworks.contains(last.value.as_str()));
}
