//! Tests of the leader loop's startup and event delivery.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::FutureExt;
use mezzo_master_core::Registry;
use mezzo_proto::v1::{self, MasterInfo};

mod costs;
mod every_field;

use super::*;
use crate::access::callers::unrestricted;
use crate::flags::Flags;
use crate::leader::handle::Handle;
use crate::registry::standby::Standby;

struct SilentLog;

impl Log for SilentLog {
    fn append(&self, _: Vec<u8>) -> anyhow::Result<()> {
        Ok(())
    }

    fn confirm(&self, _: u64) -> anyhow::Result<bool> {
        Ok(false)
    }

    fn shortage(&self) -> Option<Refusal> {
        None
    }
}

/// Returns a leader that starts from `registry`, and the view (the read-only copy of the state)
/// that it updates.
fn leader(registry: &Registry) -> (Leader<SilentLog>, View) {
    let clock = Clock::start();
    promote(Standby::new(&Flags::from_args(&[]), clock, registry), clock)
}

fn promote(standby: Standby, clock: Clock) -> (Leader<SilentLog>, View) {
    let (takeover, view, metrics) = standby.lead(1, MasterInfo::default());
    let (statistics, _) = watch::channel(takeover.core.statistics());
    let (_handle, inbox) = Handle::new();
    let shared_view = view.clone();
    let meters = Meters::new(&metrics);
    let leader = Leader::begin(takeover, clock, SilentLog, view, statistics, inbox, meters);
    (leader.expect("begins"), shared_view)
}

#[test]
fn recovered_settings_are_visible_immediately() {
    let weights = BTreeMap::from([("eng".to_owned(), 2.5)]);
    let (_leader, view) = leader(&Registry { weights, ..Registry::default() });
    assert_eq!(view.settings().weights(&unrestricted()).len(), 1);
}

/// Regression test: many frameworks with unread events, each within its own limit, used 1.2 GB of
/// the master's memory.
#[test]
fn disconnects_frameworks_with_largest_backlog_first() {
    let (mut leader, _) = leader(&Registry::default());
    // All events share this one buffer, so that the test itself needs little memory.
    let data = Bytes::from(vec![0; 3 << 20]);
    let mut readers = Vec::new();
    let mut deliver = |stream, data| {
        let (events, received) = queue::queue(queue::QueueLimits::messages(100));
        leader.streams.insert(stream, events);
        readers.push(received);
        let message = event::Message { data, ..event::Message::default() };
        let event = Event { message: Some(message), ..Event::default() };
        leader.deliver_event(stream, Box::new(event));
    };

    let small_stream = StreamId(0);
    deliver(small_stream, data.slice(..1000));
    for stream in 1..=400 {
        deliver(StreamId(stream), data.clone());
    }
    assert!(leader.streams.contains_key(&small_stream));
    let waiting = leader.streams.values().map(|events| events.waiting().bytes).sum::<usize>();
    // The total size of the queued events is checked only after every 16 MiB, so it can exceed the
    // limit of 256 MiB by that much.
    assert!((200 << 20..272 << 20).contains(&waiting), "{waiting} bytes wait");

    let received_error = |reader: &mut queue::Receiver<Event>| {
        let event = reader.recv().now_or_never().flatten();
        event.is_some_and(|event| event.error.is_some())
    };
    let mut disconnected = 0;
    for reader in &mut readers {
        if received_error(reader) {
            disconnected += 1;
        }
    }
    assert_eq!(
        disconnected,
        401 - leader.streams.len(),
        "each disconnected subscriber should receive the reason"
    );
}

/// Executor messages and status updates are dropped when a framework's queue is half full.
/// Otherwise an agent could end the subscription of any framework by flooding it.
#[test]
fn messages_and_updates_of_agents_do_not_fill_the_queue_of_a_framework() {
    let (mut leader, _) = leader(&Registry::default());
    let (events, mut reader) = queue::queue(queue::QueueLimits::messages(10));
    let stream = StreamId(1);
    leader.streams.insert(stream, events);
    let status = |uuid| v1::TaskStatus { uuid, ..v1::TaskStatus::default() };
    let update =
        |uuid| Event { update: Some(event::Update { status: status(uuid) }), ..Event::default() };

    for _ in 0..100 {
        let message = Some(event::Message::default());
        leader.deliver_event(stream, Box::new(Event { message, ..Event::default() }));
        leader.deliver_event(stream, Box::new(update(Some(Bytes::from_static(&[7; 16])))));
    }

    // An update without a UUID comes from the master and is never resent, so it must not be
    // dropped.
    leader.deliver_event(stream, Box::new(update(None)));

    let mut received = Vec::new();
    while let Some(Some(event)) = reader.recv().now_or_never() {
        received.push(*event);
    }
    assert_eq!(received.len(), 6);
    assert_eq!(received.last(), Some(&update(None)));
    assert!(leader.streams.contains_key(&stream));
}
