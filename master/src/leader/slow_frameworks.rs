//! Handles frameworks that do not read their events. Each queue has its own limit; this module also
//! limits their total size.

use std::collections::BTreeMap;

use mezzo_master_core::StreamId;
use mezzo_proto::v1::TaskStatus;
use mezzo_proto::v1::scheduler::Event;
use mezzo_types::{essential_status, status_bytes};
use prost::Message as _;

use super::{Leader, Log};
use crate::leader::queue::QueueUsage;

/// Memory limit for the queued events of all frameworks. Beyond it, frameworks are disconnected;
/// see [`streams_to_end`].
const EVENTS_BYTES_MAX: usize = 256 << 20;

/// The total size of all event queues is checked each time this many bytes of events have been
/// queued. It is not checked more often because a check visits every framework.
const MEASURE_INTERVAL_BYTES: usize = 16 << 20;

/// Returns whether the event comes from an agent and can safely be dropped: executor messages are
/// best effort, and agents resend status updates until they are acknowledged. Dropping such events
/// keeps an agent from overflowing a framework's queue, which would end the subscription.
fn may_be_dropped(event: &Event) -> bool {
    let update = event.update.as_ref();
    event.message.is_some() || update.is_some_and(|update| update.status.uuid.is_some())
}

/// Maximum encoded size of an event: the default message size limit of gRPC clients, minus the five
/// bytes that `ConnectResponse` adds. A client ends its subscription if it receives a larger event.
/// Without this limit, an agent could disconnect a framework again and again by sending huge status
/// updates. A larger status loses its `data` and `labels`, and then its other details. A larger
/// message of an executor is dropped.
const EVENT_BYTES_MAX: usize = (4 << 20) - 5;

/// Length to which `TaskStatus.message` is truncated if the status update is too large to send.
const MESSAGE_BYTES_MAX: usize = 64 << 10;

/// Makes an event small enough for all clients. Returns its encoded length, or `None` if it cannot
/// be sent.
fn shrink_to_limit(event: &mut Event) -> Option<usize> {
    let bytes = event.encoded_len();
    if bytes <= EVENT_BYTES_MAX {
        return Some(bytes);
    }

    if let Some(update) = &mut event.update {
        let status = &mut update.status;
        let mut message = status.message.take().unwrap_or_default();
        message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
        message.push_str(&format!(" (without data and labels: the status had {bytes} bytes)"));
        status.message = Some(message);
        status.data = None;
        status.labels = None;
        status.plugin_labels = None;
    }

    // If the update is still too large, keep only the message and the essential fields. An executor
    // can also make other fields huge, such as `container_status`.
    if event.encoded_len() > EVENT_BYTES_MAX
        && let Some(update) = &mut event.update
    {
        let message = update.status.message.take();
        update.status = TaskStatus { message, ..essential_status(&update.status) };
    }

    event.message.is_none().then(|| event.encoded_len())
}

/// Estimates the memory of a queued event whose encoding has `encoded` bytes. A `TaskStatus` is
/// measured separately, because an executor can fill it with lists that take sixty times as much
/// memory as their encoding.
fn queued_bytes(event: &Event, encoded: usize) -> usize {
    let status = event.update.as_ref().map_or(0, |update| status_bytes(&update.status));
    size_of::<Event>() + encoded.max(status)
}

/// The queued events of one framework.
#[derive(Debug)]
struct Backlog<'a> {
    stream: StreamId,
    principal: Option<&'a str>,
    waiting: QueueUsage,
}

/// Returns the streams to end so that the remaining backlogs fit into [`EVENTS_BYTES_MAX`].
///
/// The principal that uses the most memory loses its largest backlog first. Otherwise a principal
/// could fill the memory with many small backlogs, and a short burst of events would then
/// disconnect another principal's framework.
fn streams_to_end(mut backlogs: Vec<Backlog<'_>>) -> Vec<(StreamId, QueueUsage)> {
    let mut total: usize = backlogs.iter().map(|backlog| backlog.waiting.bytes).sum();
    backlogs.sort_unstable_by_key(|backlog| backlog.waiting.bytes);
    let mut by_principal = BTreeMap::<_, (usize, Vec<(StreamId, QueueUsage)>)>::new();
    for Backlog { stream, principal, waiting } in backlogs {
        let (bytes, streams) = by_principal.entry(principal).or_default();
        *bytes += waiting.bytes;
        streams.push((stream, waiting));
    }

    let mut ended = Vec::new();
    while total > EVENTS_BYTES_MAX
        && let Some((bytes, streams)) = by_principal.values_mut().max_by_key(|(bytes, _)| *bytes)
        && let Some((stream, waiting)) = streams.pop()
    {
        *bytes -= waiting.bytes;
        total -= waiting.bytes;
        ended.push((stream, waiting));
    }
    ended
}

impl<L: Log> Leader<L> {
    pub(super) fn deliver_event(&mut self, stream: StreamId, mut event: Box<Event>) {
        let Some(events) = self.streams.get(&stream) else { return };
        let Some(encoded) = shrink_to_limit(&mut event) else {
            let _span = self.spans.enter_stream(stream);
            tracing::warn!(
                "dropped an executor message to a framework, because it exceeds the limit of 4 MiB"
            );
            return;
        };
        if may_be_dropped(&event) && events.is_half_full() {
            let _span = self.spans.enter_stream(stream);
            tracing::debug!("dropped an event: the framework reads too slowly");
            return;
        }

        let bytes = queued_bytes(&event, encoded);
        if let Err(full) = events.send(event, bytes) {
            self.end_slow_stream(stream, full);
            return;
        }

        self.unmeasured_bytes += bytes;
        if self.unmeasured_bytes >= MEASURE_INTERVAL_BYTES {
            self.unmeasured_bytes = 0;
            self.disconnect_largest_backlogs();
        }
    }

    /// Disconnects frameworks until the total size of all backlogs is within the limit.
    fn disconnect_largest_backlogs(&mut self) {
        let backlogs = self.streams.iter().map(|(&stream, events)| Backlog {
            stream,
            principal: self.inbox.principal_of(stream),
            waiting: events.waiting(),
        });
        for (stream, waiting) in streams_to_end(backlogs.collect()) {
            self.end_slow_stream(stream, waiting);
        }
    }

    fn end_slow_stream(&mut self, stream: StreamId, waiting: QueueUsage) {
        let QueueUsage { messages, bytes } = waiting;
        let _span = self.spans.enter_stream(stream);
        tracing::warn!(
            waiting = messages,
            bytes,
            "the framework reads its events too slowly; closing its event stream"
        );

        let message = format!(
            "the scheduler reads too slowly: {messages} events ({bytes} bytes in total) are \
             unread; subscribe again and reconcile"
        );
        self.end_stream(stream, message);
    }
}

#[cfg(test)]
mod tests {
    use mezzo_proto::v1::scheduler::event;
    use mezzo_proto::v1::{ContainerStatus, NetworkInfo};

    use super::*;

    /// Simulates an attack: a principal fills the memory with small backlogs, so that a burst of
    /// events gives another principal's framework the largest backlog.
    #[test]
    fn ends_streams_of_principal_that_uses_most_memory() {
        let backlog = |stream, principal, mebibytes: usize| Backlog {
            stream: StreamId(stream),
            principal: Some(principal),
            waiting: QueueUsage { messages: 1, bytes: mebibytes << 20 },
        };
        let mut backlogs =
            vec![backlog(0, "other", 5), backlog(1, "greedy", 2), backlog(2, "greedy", 3)];
        backlogs.extend((3..254).map(|stream| backlog(stream, "greedy", 1)));
        let ended = streams_to_end(backlogs).into_iter().map(|(stream, _)| stream.0);
        assert_eq!(Vec::from_iter(ended), [2, 1]);
    }

    #[test]
    fn shrinks_or_drops_oversized_events() {
        let update = |bytes: usize| {
            let data = Some(vec![7; bytes].into());
            let status =
                TaskStatus { data, message: Some("done".to_owned()), ..TaskStatus::default() };
            Event { update: Some(event::Update { status }), ..Event::default() }
        };

        let mut small = update(4_000_000);
        assert!(shrink_to_limit(&mut small).is_some());
        assert_eq!(small, update(4_000_000));

        let mut large = update(10_000_000);
        assert!(shrink_to_limit(&mut large).is_some());
        assert!(large.encoded_len() < 1000);
        let message = large.update.expect("an update").status.message.expect("a message");
        assert!(message.starts_with("done (without data"), "{message}");

        let message = event::Message { data: vec![7; 5_000_000].into(), ..Default::default() };
        assert!(
            shrink_to_limit(&mut Event { message: Some(message), ..Event::default() }).is_none()
        );
    }

    fn update_with(network_infos: Vec<NetworkInfo>) -> Event {
        let container_status = Some(ContainerStatus { network_infos, ..Default::default() });
        let uuid = Some(vec![7; 16].into());
        let status = TaskStatus { container_status, uuid, ..TaskStatus::default() };
        Event { update: Some(event::Update { status }), ..Event::default() }
    }

    #[test]
    fn removes_oversized_container_status() {
        let network = NetworkInfo { name: Some("x".repeat(4 << 20)), ..NetworkInfo::default() };
        let mut event = update_with(vec![network]);
        assert!(shrink_to_limit(&mut event).is_some_and(|bytes| bytes < 1000));
        assert!(event.update.expect("an update").status.uuid.is_some());
    }

    #[test]
    fn counts_queued_status_by_its_memory() {
        let event = update_with(vec![NetworkInfo::default(); 1000]);
        assert!(queued_bytes(&event, event.encoded_len()) > 1000 * size_of::<NetworkInfo>());
    }
}
