//! Framework rate limits, in virtual time.

use std::time::Duration;

use mezzo_proto::v1;
use mezzo_proto::v1::scheduler::{Call, call, event};

use super::cluster::{Cluster, framework_info};
use crate::{Answer, CallRate, CallRates, Input, Refusal, RefusalKind, RequestId, StreamId};

/// A rate limit: calls per second, and the capacity of the queue.
type Limit = (f64, Option<u64>);

fn cluster(principals: &[(&str, Option<Limit>)], others: Option<f64>) -> Cluster {
    let rate = |(per_second, capacity): Limit| CallRate { per_second, capacity };
    let by_principal = principals.iter().map(|(name, limit)| ((*name).to_owned(), limit.map(rate)));
    let by_principal = by_principal.collect();
    let others = others.map(|per_second| rate((per_second, None)));
    Cluster::with(|config| config.call_rates = CallRates { by_principal, others })
}

fn framework(cluster: &mut Cluster, principal: Option<&str>) -> (StreamId, v1::FrameworkId) {
    let principal = principal.map(str::to_owned);
    cluster.framework(v1::FrameworkInfo { principal, ..framework_info(true) })
}

/// Sends a call that has no side effects. Its reply is stored in `cluster.replies` under the id
/// `request`.
fn send(cluster: &mut Cluster, caller: &(StreamId, v1::FrameworkId), request: u64) {
    send_with(cluster, caller, request, 0);
}

/// Like `send`, with a payload of `bytes` bytes.
fn send_with(
    cluster: &mut Cluster,
    caller: &(StreamId, v1::FrameworkId),
    request: u64,
    bytes: usize,
) {
    let call = Call {
        framework_id: Some(caller.1.clone()),
        r#type: Some(call::Type::Revive as i32),
        ..Call::default()
    };
    cluster.input(Input::Call {
        request: RequestId(request),
        stream: Some(caller.0),
        call: Box::new(call),
        task_infos: vec![vec![0; bytes].into()],
    });
}

fn answered(cluster: &Cluster, requests: std::ops::Range<u64>) -> Vec<u64> {
    requests.filter(|request| cluster.replies.contains_key(&RequestId(*request))).collect()
}

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

#[test]
fn calls_are_carried_out_at_the_rate_and_in_order() {
    let mut cluster = cluster(&[("slow", Some((10.0, None)))], None);
    let slow = framework(&mut cluster, Some("slow"));

    for request in 0..5 {
        send(&mut cluster, &slow, request);
    }
    assert_eq!(answered(&cluster, 0..5), [0], "the first call is not queued");

    cluster.advance(ms(99));
    assert_eq!(answered(&cluster, 0..5), [0]);
    cluster.advance(ms(1));
    assert_eq!(answered(&cluster, 0..5), [0, 1]);
    cluster.advance(ms(200));
    assert_eq!(answered(&cluster, 0..5), [0, 1, 2, 3]);

    // A new call queues behind the waiting calls.
    send(&mut cluster, &slow, 5);
    cluster.advance(ms(200));
    assert_eq!(answered(&cluster, 0..6), [0, 1, 2, 3, 4, 5]);
    assert!(cluster.replies.values().all(|reply| *reply == Ok(Answer::Accepted)));

    // An idle period does not allow a burst of calls afterwards.
    cluster.advance(Duration::from_secs(60));
    for request in 10..13 {
        send(&mut cluster, &slow, request);
    }
    assert_eq!(answered(&cluster, 10..13), [10]);
}

#[test]
fn late_timer_catches_up() {
    let mut cluster = cluster(&[("slow", Some((1000.0, None)))], None);
    let slow = framework(&mut cluster, Some("slow"));
    for request in 0..20 {
        send(&mut cluster, &slow, request);
    }

    let late = cluster.now.advanced(ms(10));
    cluster.now = late;
    cluster.master.handle_timeout(late);
    cluster.input(Input::DiskSpace { shortage: None });
    assert_eq!(answered(&cluster, 0..20).len(), 11);
}

#[test]
fn rate_limit_is_shared_within_principal_only() {
    let mut cluster = cluster(&[("slow", Some((1.0, None))), ("free", None)], None);
    let pair = [framework(&mut cluster, Some("slow")), framework(&mut cluster, Some("slow"))];
    let free = framework(&mut cluster, Some("free"));
    let unknown = framework(&mut cluster, Some("unknown"));
    let nobody = framework(&mut cluster, None);

    send(&mut cluster, &pair[0], 0);
    send(&mut cluster, &pair[1], 1);
    for (request, caller) in [&free, &free, &unknown, &unknown, &nobody, &nobody].iter().enumerate()
    {
        send(&mut cluster, caller, 10 + request as u64);
    }
    assert_eq!(answered(&cluster, 0..2), [0]);
    assert_eq!(answered(&cluster, 10..16).len(), 6);

    cluster.advance(ms(1000));
    assert_eq!(answered(&cluster, 0..2), [0, 1]);
}

#[test]
fn unlisted_principals_share_default_limit() {
    let mut cluster = cluster(&[("free", None)], Some(1.0));
    let free = framework(&mut cluster, Some("free"));
    let unknown = framework(&mut cluster, Some("unknown"));
    let nobody = framework(&mut cluster, None);
    for (request, caller) in [&free, &free, &unknown, &nobody].iter().enumerate() {
        send(&mut cluster, caller, request as u64);
    }
    assert_eq!(answered(&cluster, 0..4), [0, 1, 2]);
    cluster.advance(ms(1000));
    assert_eq!(answered(&cluster, 0..4), [0, 1, 2, 3]);
}

#[test]
fn calls_beyond_the_capacity_are_dropped_with_an_error_event() {
    let mut cluster = cluster(&[("slow", Some((2.5, Some(2))))], None);
    let slow = framework(&mut cluster, Some("slow"));
    for request in 0..4 {
        send(&mut cluster, &slow, request);
    }

    let message = "Call REVIVE dropped: capacity(2) exceeded: too many calls of frameworks of principal \
         'slow' are already queued for their rate limit of 2.5 per second; send fewer calls";
    let dropped = Some(&Err(Refusal::unavailable(message)));
    assert_eq!(cluster.replies.get(&RequestId(3)), dropped);

    let events = cluster.take_events(slow.0);
    let [error] = &events[..] else { panic!("one event: {events:?}") };
    assert_eq!(error.r#type(), event::Type::Error);
    assert_eq!(error.error.as_ref().map(|error| error.message.as_str()), Some(message));
    assert!(cluster.closed_streams.is_empty(), "the stream stays open for the queued calls");

    cluster.advance(ms(800));
    assert_eq!(answered(&cluster, 0..4), [0, 1, 2, 3]);
    assert_eq!(cluster.replies.get(&RequestId(2)), Some(&Ok(Answer::Accepted)));
}

/// Regression test: 350 large calls waited for hours in a rate limit's queue, and used up the
/// memory budget that all API requests share.
#[test]
fn memory_of_queued_calls_is_limited() {
    let mut cluster = cluster(&[("slow", Some((1.0, None)))], None);
    let slow = framework(&mut cluster, Some("slow"));

    for request in 0..5 {
        send_with(&mut cluster, &slow, request, 20 << 20);
    }
    assert_eq!(answered(&cluster, 0..5), [0, 4], "three calls of 20 MiB are queued");
    let Err(Refusal { kind: RefusalKind::Unavailable, message: reason }) =
        &cluster.replies[&RequestId(4)]
    else {
        panic!("the call should be dropped");
    };
    assert!(reason.starts_with("Call REVIVE dropped: more than 64 MiB of calls"), "{reason}");

    cluster.advance(ms(1000));
    send_with(&mut cluster, &slow, 5, 20 << 20);
    assert_eq!(answered(&cluster, 0..6), [0, 1, 4], "the queue should have room again");
}

#[test]
fn zero_capacity_queues_no_calls() {
    let mut cluster = cluster(&[("slow", Some((1.0, Some(0))))], None);
    let slow = framework(&mut cluster, Some("slow"));
    send(&mut cluster, &slow, 0);
    send(&mut cluster, &slow, 1);
    assert_eq!(cluster.replies[&RequestId(0)], Ok(Answer::Accepted));
    assert_eq!(cluster.replies[&RequestId(1)].clone().unwrap_err().kind, RefusalKind::Unavailable);
}

#[test]
fn answers_queued_calls_of_disconnected_framework() {
    let mut cluster = cluster(&[("slow", Some((1.0, None)))], None);
    let slow = framework(&mut cluster, Some("slow"));
    for request in 0..3 {
        send(&mut cluster, &slow, request);
    }

    cluster.input(Input::StreamClosed { stream: slow.0 });
    cluster.advance(Duration::from_secs(2));
    assert_eq!(answered(&cluster, 0..3), [0, 1, 2]);
    assert_eq!(cluster.replies[&RequestId(1)].clone().unwrap_err().kind, RefusalKind::Denied);
}

#[test]
fn calls_on_wrong_stream_do_not_consume_rate() {
    let mut cluster = cluster(&[("slow", Some((1.0, None)))], None);
    let slow = framework(&mut cluster, Some("slow"));
    let wrong_stream = (StreamId(77_777), slow.1.clone());
    send(&mut cluster, &wrong_stream, 0);
    send(&mut cluster, &slow, 1);
    assert_eq!(cluster.replies[&RequestId(0)].clone().unwrap_err().kind, RefusalKind::Invalid);
    assert_eq!(cluster.replies[&RequestId(1)], Ok(Answer::Accepted));
    assert_eq!(counts(&cluster, "slow"), Some((1, 1)));
}

fn counts(cluster: &Cluster, principal: &str) -> Option<(u64, u64)> {
    let statistics = cluster.master.statistics();
    statistics.messages.get(principal).map(|counts| (counts.received(), counts.processed()))
}

#[test]
fn calls_are_counted_per_principal_while_it_has_frameworks() {
    let mut cluster = cluster(&[("slow", Some((1.0, Some(1))))], None);
    assert_eq!(counts(&cluster, "slow"), None);

    let slow = framework(&mut cluster, Some("slow"));
    let other = framework(&mut cluster, Some("slow"));
    assert_eq!(counts(&cluster, "slow"), Some((0, 0)));

    for request in 0..3 {
        send(&mut cluster, &slow, request);
    }
    assert_eq!(counts(&cluster, "slow"), Some((3, 1)), "one call was dropped and one is queued");
    cluster.advance(Duration::from_secs(1));
    assert_eq!(counts(&cluster, "slow"), Some((3, 2)));

    for (index, (_, id)) in [&slow, &other].into_iter().enumerate() {
        assert!(counts(&cluster, "slow").is_some());
        let framework = id.value.as_str().into();
        let request = RequestId(100 + index as u64);
        cluster.input(Input::Teardown { request, principal: None, framework });
    }
    assert_eq!(counts(&cluster, "slow"), None);
}
