//! Tests of offers that are large because the agent's `AgentInfo` is large.

use std::time::Duration;

use mezzo_proto::v1;
use mezzo_proto::v1::scheduler::call;
use prost::Message;

use super::agent_budgets::register;
use super::cluster::{Cluster, framework_info};
use crate::offers::{EVENT_BYTES, EXCESS_BYTES_MAX};

#[test]
fn large_offers_are_split_and_limited_per_framework() {
    const AGENTS: usize = 300;
    let mut cluster = Cluster::new();
    for link in 0..AGENTS as u64 {
        register(&mut cluster, 100 + link, "bob", None).expect("admitted");
    }
    let (_, ordinary) = cluster.agent("cpus:1");
    let (stream, framework) = cluster.framework(framework_info(true));

    let next_offers = |cluster: &mut Cluster| {
        cluster.advance(Duration::from_secs(6));
        let events = cluster.take_events(stream);
        let mut sizes = events.iter().map(Message::encoded_len);
        assert!(sizes.all(|bytes| bytes < EVENT_BYTES + 200_000));
        let offers = events.into_iter().filter_map(|event| event.offers);
        Vec::from_iter(offers.flat_map(|event| event.offers))
    };

    let first = next_offers(&mut cluster);
    let bytes: usize = first.iter().map(Message::encoded_len).sum();
    assert!(bytes < EXCESS_BYTES_MAX + (1 << 20) && bytes > EXCESS_BYTES_MAX / 2, "{bytes}");
    assert!(first.iter().any(|offer| offer.agent_id.value == ordinary));
    assert_eq!(
        next_offers(&mut cluster).len(),
        0,
        "the framework has reached its limit for large offers"
    );

    let declined = cluster.call(stream, &framework, call::Type::Decline, |call| {
        call.decline = Some(call::Decline {
            offer_ids: first.iter().map(|offer| offer.id.clone()).collect(),
            filters: Some(v1::Filters { refuse_seconds: Some(60.0) }),
        });
    });
    declined.expect("accepted");
    let second = next_offers(&mut cluster);
    assert_eq!(first.len() + second.len(), AGENTS + 1, "the remaining agents are offered next");
}

#[test]
fn large_offers_are_limited_per_principal() {
    let mut cluster = Cluster::new();
    cluster.master.offers.set_principal_limit(300_000);
    for link in 0..20 {
        register(&mut cluster, 100 + link, "agents", None).expect("admitted");
    }

    let subscribe = |cluster: &mut Cluster, principal: &str| {
        let stream = cluster.subscribe_as(Some(principal), framework_info(true));
        cluster.advance(Duration::from_secs(6));
        let events = cluster.take_events(stream).into_iter();
        let offers = events.filter_map(|event| event.offers).flat_map(|event| event.offers);
        (stream, Vec::from_iter(offers))
    };

    let (stream, first) = subscribe(&mut cluster, "alice");
    assert!((1..10).contains(&first.len()), "{} offers", first.len());

    let (waiting, second) = subscribe(&mut cluster, "alice");
    assert_eq!(second.len(), 0, "the principal has reached its limit");
    assert_eq!(subscribe(&mut cluster, "bob").1.len(), first.len());

    cluster.call(stream, &first[0].framework_id, call::Type::Teardown, |_| {}).expect("accepted");
    cluster.advance(Duration::from_secs(6));
    assert!(cluster.take_events(waiting).iter().any(|event| event.offers.is_some()));
}
