//! Broadcasts events to subscribers. The leader loop only records events; a separate task batches
//! them every few milliseconds, and all subscribers share the encoded bytes.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::FutureExt;
use mezzo_access::{Caller, may_log_refusal};
use mezzo_proto::v1::master::event::Type;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

use super::View;
use super::event::{EventCell, heartbeat};
use super::idle::IDLE_TIMEOUT;
use super::parts::{ChunkedBody, Parts};
use super::scan::{put_field_header, put_varint};
use super::snapshot::{Read, Snapshot};
use super::visibility::Viewer;
use crate::api::Encoding;

/// Base interval at which batches of events are published. Each subscriber adds
/// `BATCH_INTERVAL_PER_LISTENER` to the interval, because a batch costs one socket write per
/// subscriber, and a thousand writes take almost ten milliseconds.
const BATCH_INTERVAL: Duration = Duration::from_millis(10);
const BATCH_INTERVAL_PER_LISTENER: Duration = Duration::from_micros(15);
/// Maximum number of events that are published in one batch. The publishing Tokio task yields
/// between batches.
const BATCH_EVENTS: usize = 4096;
/// A batch of up to this many events is sent as one HTTP chunk per event, because some clients
/// expect one record per chunk. The events of a larger batch share a chunk: those clients could not
/// keep up with that many events anyway.
const UNJOINED_EVENTS_MAX: usize = 8;
/// Size in bytes of the buffer that keeps published events for subscribers that have not read them
/// yet. All subscribers share it. The stream of a subscriber that falls further behind ends.
///
/// If some subscribers use JSON and some use protobuf, both encodings of an event count.
const KEPT_BYTES: usize = 64 * 1024 * 1024;
/// Maximum number of event batches that are kept for slow subscribers. That is about ten seconds of
/// events in a busy cluster.
const KEPT_BATCHES: usize = 1024;
/// A subscriber stops taking event batches from the shared buffer once it holds this many bytes.
/// This bounds the memory of a stalled subscriber, whose events stay in memory until its client
/// reads them. Subscribers take only whole batches, so a batch is also ended once it reaches this
/// size.
const TAKEN_BYTES: usize = 256 * 1024;
/// Heartbeat interval, as in Mesos.
pub(crate) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);
/// Maximum size in bytes up to which the SUBSCRIBED event, which contains the cluster state, is
/// sent as a single HTTP chunk.
const SINGLE_CHUNK_BYTES_MAX: usize = 1024 * 1024;
/// Approximate length of a log line about a closed subscription, for the log's rate limit.
const LOG_LINE_BYTES: usize = 160;

/// Reason why a subscription ended.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CloseReason {
    #[error(
        "the subscriber reads too slowly: it is {behind} events behind, more than the master \
         buffers; subscribe again to get the full state"
    )]
    Slow { behind: u64 },
    #[error(
        "the subscription was closed because --max-operator-event-stream-subscribers was \
         exceeded or the ACLs changed: subscribe again"
    )]
    Evicted,
    #[error("the master is shutting down")]
    ShuttingDown,
}

/// The shared event buffer and its subscribers.
#[derive(Debug)]
pub(super) struct Broadcaster {
    retained: Mutex<RetainedBatches>,
    /// Sequence number of the last published event.
    newest: watch::Sender<u64>,
    pub(super) events_pending: Notify,
    /// The subscribers, oldest first.
    listeners: Mutex<VecDeque<Listener>>,
    listeners_max: usize,
    next_id: AtomicU64,
}

#[derive(Debug)]
struct Listener {
    id: u64,
    principal: Option<String>,
    encoding: Encoding,
    close_signal: Arc<Notify>,
}

#[derive(Debug, Default)]
struct RetainedBatches {
    batches: VecDeque<Arc<Batch>>,
    bytes: usize,
}

/// Events that are published together.
#[derive(Debug)]
struct Batch {
    /// Sequence number of the first event.
    first: u64,
    cells: Vec<Arc<EventCell>>,
    /// Total size of the events in all encodings that subscribers use, plus the data of large
    /// events.
    bytes: usize,
    protobuf: OnceLock<Bytes>,
    json: OnceLock<Bytes>,
}

impl Batch {
    fn end(&self) -> u64 {
        self.first + self.cells.len() as u64
    }

    /// Returns the RecordIO records of all events in the batch, concatenated.
    fn joined(&self, encoding: Encoding) -> Bytes {
        let cached = match encoding {
            Encoding::Protobuf => &self.protobuf,
            Encoding::Json => &self.json,
        };
        let join = || {
            let mut joined = BytesMut::new();
            for cell in &self.cells {
                joined.extend_from_slice(cell.record(encoding));
            }
            joined.freeze()
        };
        cached.get_or_init(join).clone()
    }
}

impl Broadcaster {
    pub(super) fn new(listeners_max: usize) -> Broadcaster {
        Broadcaster {
            retained: Mutex::default(),
            newest: watch::Sender::new(0),
            events_pending: Notify::new(),
            listeners: Mutex::default(),
            listeners_max: listeners_max.max(1),
            next_id: AtomicU64::new(0),
        }
    }

    pub(super) fn count(&self) -> usize {
        self.listeners.lock().len()
    }

    /// Returns the encodings that at least one subscriber uses.
    fn encodings(&self) -> Vec<Encoding> {
        let listeners = self.listeners.lock();
        [Encoding::Protobuf, Encoding::Json]
            .into_iter()
            .filter(|encoding| listeners.iter().any(|listener| listener.encoding == *encoding))
            .collect()
    }

    fn push_batch(&self, batch: Batch) {
        let end = batch.end();
        let mut retained = self.retained.lock();
        retained.bytes += batch.bytes;
        retained.batches.push_back(Arc::new(batch));

        // Drop the oldest batches until the buffer is within its limits. Always keep the newest
        // batch, even if it alone exceeds them.
        while retained.batches.len() > 1
            && (retained.bytes > KEPT_BYTES || retained.batches.len() > KEPT_BATCHES)
        {
            let Some(oldest) = retained.batches.pop_front() else { break };
            retained.bytes -= oldest.bytes;
        }
        drop(retained);

        self.newest.send_replace(end.saturating_sub(1));
    }
}

impl View {
    /// Publishes events and evicts unused encodings, until the future is dropped.
    pub(crate) async fn run_publisher(self) {
        let mut sweeps = interval_at(Instant::now() + IDLE_TIMEOUT, IDLE_TIMEOUT);
        loop {
            // Both arms are cancel-safe. `Notify` stores a permit, so no wake-up is lost. A delayed
            // `sweeps` tick only postpones the eviction of unused cached encodings.
            tokio::select! {
                () = self.broadcaster.events_pending.notified() => {}
                _ = sweeps.tick() => {
                    for form in self.last_requests.take_idle(IDLE_TIMEOUT) {
                        self.snapshot().evict(form);
                    }
                    continue;
                }
            }

            let started = Instant::now();
            self.publish_pending().await;
            let listeners = u32::try_from(self.broadcaster.count()).unwrap_or(u32::MAX);
            let interval = BATCH_INTERVAL + BATCH_INTERVAL_PER_LISTENER.saturating_mul(listeners);
            tokio::time::sleep_until(started + interval).await;
        }
    }

    pub(super) async fn publish_pending(&self) {
        let (cells, end) = {
            let mut state = self.state.lock();
            (state.take_events(), state.last_event + 1)
        };

        // Look up which encodings the subscribers use only after taking the events. A subscriber
        // that registers after this point starts from a snapshot that includes these events, so it
        // does not need them in its encoding.
        let encodings = self.broadcaster.encodings();
        let mut first = end - cells.len() as u64;
        // Move the events into their batches, so that an event is freed as soon as its batch leaves
        // the buffer.
        let mut rest = cells.into_iter();
        while !rest.as_slice().is_empty() {
            // Take events for the next batch until it reaches the limit on count or size. The size
            // of an event covers its data and its encodings, which all stay in memory; the size
            // also counts against `KEPT_BYTES`.
            let mut cells = Vec::new();
            let mut bytes = 0;
            while cells.len() < BATCH_EVENTS && bytes < TAKEN_BYTES {
                let Some(cell) = rest.next() else { break };
                bytes += cell.excess_bytes;
                for encoding in &encodings {
                    bytes += cell.record(*encoding).len();
                }
                cells.push(cell);
            }

            let batch =
                Batch { first, cells, bytes, protobuf: OnceLock::new(), json: OnceLock::new() };
            first = batch.end();
            self.broadcaster.push_batch(batch);
            tokio::task::yield_now().await;
        }

        // Free the buffered events if there are no subscribers. Holding the `listeners` lock keeps
        // a new subscriber from registering in the meantime. A subscriber that registers afterwards
        // starts from a snapshot and does not need these events.
        let listeners = self.broadcaster.listeners.lock();
        if listeners.is_empty() {
            *self.broadcaster.retained.lock() = RetainedBatches::default();
        }
    }

    /// Closes the event streams of all subscribers. Called when the ACLs change, because each
    /// stream is filtered by the permissions that its subscriber had when it subscribed.
    pub(crate) fn disconnect_listeners(&self) {
        for listener in self.broadcaster.listeners.lock().iter() {
            listener.close_signal.notify_one();
        }
    }

    /// Subscribes to the current state and all later events. If that exceeds the subscriber limit,
    /// closes the oldest subscription of the principal that has the most subscriptions. One
    /// principal therefore cannot displace all other principals.
    pub(crate) fn watch(&self, caller: &Caller, encoding: Encoding) -> Watch {
        let id = self.broadcaster.next_id.fetch_add(1, Ordering::Relaxed);
        let close_signal = Arc::new(Notify::new());
        let mut listeners = self.broadcaster.listeners.lock();
        let principal = caller.principal();
        listeners.push_back(Listener {
            id,
            principal,
            encoding,
            close_signal: Arc::clone(&close_signal),
        });

        if listeners.len() > self.broadcaster.listeners_max
            && let Some(surplus) = take_surplus(&mut listeners)
        {
            if may_log_refusal(caller.name(), LOG_LINE_BYTES) {
                tracing::info!(
                    subscriber = surplus.id,
                    principal = surplus.principal,
                    limit = self.broadcaster.listeners_max,
                    "too many subscribers of operator events; closing the oldest subscription of \
                     the principal that has the most subscriptions"
                );
            }
            // The notification is not lost if the subscriber is busy: `Notify` stores it until the
            // subscriber polls.
            surplus.close_signal.notify_one();
        }

        let snapshot = {
            let mut state = self.state.lock();
            state.has_subscribers = true;
            Snapshot::of(&state, false, &self.last_requests)
        };
        drop(listeners);

        // Read the ACLs only after registering the subscriber. An ACL change closes the streams of
        // registered subscribers only, so in the opposite order a change between the two steps
        // would be missed.
        let caller = &caller.refreshed();
        let next = snapshot.last_event + 1;
        let mut heartbeats = interval_at(Instant::now() + HEARTBEAT_INTERVAL, HEARTBEAT_INTERVAL);
        heartbeats.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Watch {
            view: self.clone(),
            id,
            principal: caller.principal(),
            encoding,
            snapshot: Some(snapshot.seen_by(caller)),
            viewer: Viewer::of(caller),
            next,
            newest: self.broadcaster.newest.subscribe(),
            heartbeats,
            close_signal,
            separate_events: false,
        }
    }
}

/// Removes the oldest listener of the principal that has the most listeners. All callers without a
/// principal count as one principal.
fn take_surplus(listeners: &mut VecDeque<Listener>) -> Option<Listener> {
    let mut counts = HashMap::<Option<&str>, usize>::new();
    for listener in &*listeners {
        *counts.entry(listener.principal.as_deref()).or_default() += 1;
    }
    let max_count = counts.values().max()?;
    let has_most = |listener: &Listener| counts[&listener.principal.as_deref()] == *max_count;
    let oldest = listeners.iter().position(has_most)?;
    listeners.remove(oldest)
}

/// An event subscription. Dropping it unsubscribes.
#[derive(Debug)]
pub(crate) struct Watch {
    view: View,
    id: u64,
    principal: Option<String>,
    encoding: Encoding,
    snapshot: Option<Snapshot>,
    viewer: Option<Viewer>,
    /// Sequence number of the next event to send to this subscriber.
    next: u64,
    newest: watch::Receiver<u64>,
    heartbeats: Interval,
    close_signal: Arc<Notify>,
    /// True if each event must be returned separately, as gRPC needs, instead of being joined with
    /// other events.
    separate_events: bool,
}

impl Watch {
    /// Returns the initial SUBSCRIBED record. Encoding is slow, so call this on a blocking thread.
    pub(crate) fn subscribed(&mut self) -> ChunkedBody {
        let Some(snapshot) = self.snapshot.take() else { return ChunkedBody::default() };
        let record = encode_subscribed(&snapshot, self.encoding);
        let mut parts = Parts::default();
        parts.literal(&format!("{}\n", record.bytes));
        for part in record.parts {
            parts.put(part);
        }

        let body = parts.finish();
        if body.bytes <= SINGLE_CHUNK_BYTES_MAX {
            ChunkedBody { bytes: body.bytes, parts: vec![body.concat()] }
        } else {
            body
        }
    }

    /// Waits for the next events, and returns them as RecordIO records. The caller should send each
    /// element of the result as one HTTP chunk.
    ///
    /// # Errors
    /// Returns the reason why the subscription ended.
    pub(crate) async fn records(&mut self) -> Result<Vec<Bytes>, CloseReason> {
        loop {
            // Check whether the subscriber must be disconnected before taking events. The `select!`
            // below checks that too, but a subscriber that always has unread events never reaches
            // it.
            if self.close_signal.notified().now_or_never().is_some() {
                return Err(CloseReason::Evicted);
            }

            let records = self.take_records()?;
            if !records.is_empty() {
                return Ok(records);
            }

            // All arms are cancel-safe.
            tokio::select! {
                () = self.close_signal.notified() => return Err(CloseReason::Evicted),
                changed = self.newest.changed() => changed.map_err(|_| CloseReason::ShuttingDown)?,
                _ = self.heartbeats.tick() => return Ok(vec![heartbeat(self.encoding)]),
            }
        }
    }

    /// Returns the initial SUBSCRIBED message of a gRPC stream.
    pub(crate) fn subscribed_message(&mut self) -> ChunkedBody {
        let snapshot = self.snapshot.take();
        snapshot.map_or_else(ChunkedBody::default, |snapshot| {
            encode_subscribed(&snapshot, self.encoding)
        })
    }

    /// Like [`records`](Self::records), for gRPC: each element is one event without framing.
    ///
    /// # Errors
    /// Returns the reason why the subscription ended.
    pub(crate) async fn messages(&mut self) -> Result<Vec<Bytes>, CloseReason> {
        self.separate_events = true;
        Ok(self.records().await?.iter().map(strip_length_prefix).collect())
    }

    /// Logs why the subscription ended, with a rate limit.
    pub(crate) fn log_closing(&self, reason: &CloseReason) {
        if may_log_refusal(self.principal.as_deref(), LOG_LINE_BYTES) {
            tracing::info!(subscriber = self.id, %reason, "closing a stream of operator events");
        }
    }

    fn take_records(&mut self) -> Result<Vec<Bytes>, CloseReason> {
        let newest = *self.newest.borrow_and_update();
        if newest < self.next {
            return Ok(Vec::new());
        }

        let batches: Vec<Arc<Batch>> = {
            let retained = self.view.broadcaster.retained.lock();
            let from = retained.batches.partition_point(|batch| batch.end() <= self.next);
            retained.batches.range(from..).cloned().collect()
        };

        let mut pieces = Vec::new();
        let mut taken_bytes = 0;
        for batch in batches {
            if taken_bytes >= TAKEN_BYTES && !pieces.is_empty() {
                return Ok(pieces);
            }
            taken_bytes += batch.bytes;
            if batch.first > self.next {
                // The subscriber's next event is no longer retained.
                return Err(CloseReason::Slow { behind: newest + 1 - self.next });
            }

            let skip = usize::try_from(self.next - batch.first).unwrap_or(usize::MAX);
            let cells = batch.cells.get(skip..).unwrap_or_default();
            if let Some(viewer) = &self.viewer {
                pieces
                    .extend(cells.iter().filter_map(|cell| cell.record_for(viewer, self.encoding)));
            } else if skip == 0 && cells.len() > UNJOINED_EVENTS_MAX && !self.separate_events {
                pieces.push(batch.joined(self.encoding));
            } else {
                pieces.extend(cells.iter().map(|cell| cell.record(self.encoding).clone()));
            }
            self.next = batch.end();
        }

        if newest >= self.next {
            return Err(CloseReason::Slow { behind: newest + 1 - self.next });
        }
        Ok(pieces)
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut listeners = self.view.broadcaster.listeners.lock();
        listeners.retain(|listener| listener.id != self.id);
        if listeners.is_empty() {
            let mut state = self.view.state.lock();
            state.has_subscribers = false;
            state.take_events();
        }
    }
}

/// Encodes the SUBSCRIBED event, which contains the whole state, without the RecordIO length
/// prefix.
fn encode_subscribed(snapshot: &Snapshot, encoding: Encoding) -> ChunkedBody {
    let mut parts = Parts::default();
    match encoding {
        Encoding::Protobuf => {
            parts.varint_field(1, Type::Subscribed as i32);
            let mut inner = Parts::default();
            inner.nested(1, snapshot.protobuf(Read::State));
            // The heartbeat interval in seconds: field 2, a double.
            put_varint(inner.tail(), 2 << 3 | 1);
            inner.tail().extend_from_slice(&HEARTBEAT_INTERVAL.as_secs_f64().to_le_bytes());
            let inner = inner.finish();
            put_field_header(parts.tail(), 2, inner.bytes);
            for part in inner.parts {
                parts.put(part);
            }
        }
        Encoding::Json => {
            parts.literal(r#"{"type":"SUBSCRIBED","subscribed":{"get_state":"#);
            snapshot.json(Read::State, &mut parts);
            parts.literal(&format!(
                r#","heartbeat_interval_seconds":{:.1}}}}}"#,
                HEARTBEAT_INTERVAL.as_secs_f64()
            ));
        }
    }
    parts.finish()
}

/// Strips the RecordIO length prefix from a record.
fn strip_length_prefix(record: &Bytes) -> Bytes {
    let begin = record.iter().position(|byte| *byte == b'\n').map_or(0, |index| index + 1);
    record.slice(begin..)
}
