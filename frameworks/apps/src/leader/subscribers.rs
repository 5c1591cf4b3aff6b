//! Streams of server-sent events.

use std::cell::LazyCell;
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use futures::{StreamExt, stream};
use mezzo_access::{Caller, Principal};
use mezzo_apps_model::{PathId, Timestamp};
use mezzo_free_text::Values;
use mezzo_limits::Budget;
use mezzo_router_protocol::{CONFIRMATION, CertificateUpdate, KEEP_ALIVE, Update};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::timeout;

use crate::api::{ApiError, Permissions};
use crate::json;
use crate::view::{Audience, Notification};

/// Maximum number of streams, in total and for one principal. The loop checks each event against
/// each stream. At the total, only a principal below an equal share gets more. A further stream
/// gets 429.
const STREAMS_MAX: usize = 1024;
const STREAMS_PER_PRINCIPAL: usize = 256;

/// Maximum size of the unread events of a stream; enough for the start of 5,000 instances. Streams
/// share their events. Beyond the limit, the stream ends.
const BACKLOG_BYTES: usize = 16 << 20;

/// The content of a stream.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Topic {
    /// Marathon's events of these types, or of all types if the list is empty.
    Events(Vec<String>),
    Endpoints,
    /// The routes of all apps, with checkpoints. A confidential stream also has the certificates
    /// and their keys.
    Router {
        is_confidential: bool,
    },
    /// An empty event after each round, unless the previous event is still unread.
    Changes,
}

impl Topic {
    fn has_routes(&self) -> bool {
        matches!(self, Topic::Endpoints | Topic::Router { .. })
    }
}

struct Subscriber {
    caller: Caller,
    ip: Option<IpAddr>,
    topic: Topic,
    /// Bounded by `room`, which has a permit for each byte. `room` is closed when the subscriber
    /// falls behind.
    queue: mpsc::UnboundedSender<(Bytes, OwnedSemaphorePermit)>,
    room: Arc<Semaphore>,
}

impl Subscriber {
    fn send(&self, frame: &Bytes) {
        let size = frame.len().min(BACKLOG_BYTES) as u32;
        let permit = Arc::clone(&self.room).try_acquire_many_owned(size);
        if !permit.is_ok_and(|permit| self.queue.send((frame.clone(), permit)).is_ok()) {
            self.room.close();
        }
    }
}

pub(crate) struct Subscribers {
    all: Vec<Subscriber>,
    counts: Budget<Option<Principal>>,
}

impl Subscribers {
    pub(super) fn new() -> Self {
        Self { all: Vec::new(), counts: Budget::shared(STREAMS_MAX, STREAMS_PER_PRINCIPAL) }
    }

    /// Opens a stream that begins with `snapshot`. The stream ends with the leadership, or if its
    /// reader falls behind.
    pub(crate) fn add(
        &mut self,
        caller: &Caller,
        ip: Option<IpAddr>,
        topic: Topic,
        snapshot: impl IntoIterator<Item = Update>,
    ) -> Result<Body, ApiError> {
        if !self.counts.try_take(&caller.name().map(Principal::new), 1) {
            return Err(ApiError::TooManyStreams);
        }

        let (queue, frames) = mpsc::unbounded_channel();
        let room = Arc::new(Semaphore::new(BACKLOG_BYTES));
        self.all.push(Subscriber { caller: caller.clone(), ip, topic, queue, room });

        let updates = snapshot.into_iter().map(|update| endpoints_frame(&update));
        let snapshot = String::from_iter(updates);
        let frames = stream::unfold(frames, |mut frames| async move {
            match timeout(KEEP_ALIVE, frames.recv()).await {
                Ok(next) => Some((next?.0, frames)),
                Err(_) => Some((Bytes::from_static(b"\n"), frames)),
            }
        });
        Ok(Body::from_stream(
            stream::iter([Bytes::from(snapshot)]).chain(frames).map(Ok::<_, Infallible>),
        ))
    }

    /// Forgets the streams that have ended, and returns the events that announce their end.
    pub(super) fn remove_closed(&mut self) -> Vec<Notification> {
        let mut events = Vec::new();
        for closed in
            self.all.extract_if(.., |stream| stream.queue.is_closed() || stream.room.is_closed())
        {
            self.counts.release(&closed.caller.name().map(Principal::new), 1);
            if let Topic::Events(_) = closed.topic {
                events.push(Notification::StreamDetached { remote_address: closed.ip });
            }
        }
        events
    }

    pub(crate) fn want_events(&self) -> bool {
        self.all.iter().any(|subscriber| matches!(subscriber.topic, Topic::Events(_)))
    }

    pub(super) fn send_event(&self, event: &Notification, time: Timestamp) {
        let kind = event.kind();
        let audience = event.audience();
        // Subscribers often copy events into logs, so even an app's managers get no values.
        let frame = LazyCell::new(|| Bytes::from(Values::Hidden.of(event).to_frame(time)));

        for subscriber in &self.all {
            if let Topic::Events(kinds) = &subscriber.topic
                && (kinds.is_empty() || kinds.iter().any(|wanted| wanted == kind))
                && subscriber.caller.refreshed().belongs_to(&audience)
            {
                subscriber.send(&frame);
            }
        }
    }

    pub(super) fn send_endpoints(&self, app: &PathId, update: impl FnOnce() -> Update) {
        let frame = LazyCell::new(|| Bytes::from(endpoints_frame(&update())));
        for subscriber in &self.all {
            if subscriber.topic == Topic::Endpoints && subscriber.caller.refreshed().may_view(app) {
                subscriber.send(&frame);
            }
        }
    }

    pub(crate) fn send_to_routers(&self, update: &Update) {
        let frame = LazyCell::new(|| Bytes::from(endpoints_frame(update)));
        for subscriber in
            self.all.iter().filter(|stream| matches!(stream.topic, Topic::Router { .. }))
        {
            subscriber.send(&frame);
        }
    }

    pub(super) fn send_certificate(&self, update: CertificateUpdate) {
        let frame = LazyCell::new(|| Bytes::from(endpoints_frame(&Update::Tls { update })));
        for subscriber in &self.all {
            if matches!(subscriber.topic, Topic::Router { is_confidential: true }) {
                subscriber.send(&frame);
            }
        }
    }

    /// Sends an update that concerns all apps.
    pub(super) fn send_recovery(&self, update: &Update) {
        self.send_to_routers(update);
        let frame = Bytes::from(endpoints_frame(update));
        for subscriber in &self.all {
            if subscriber.topic == Topic::Endpoints
                && subscriber.caller.refreshed().belongs_to(&Audience::AllApps)
            {
                subscriber.send(&frame);
            }
        }
    }

    pub(super) fn send_confirmation(&self) {
        let frame = Bytes::from(format!("{CONFIRMATION}\n\n"));
        for subscriber in self.all.iter().filter(|stream| stream.topic.has_routes()) {
            subscriber.send(&frame);
        }
    }

    pub(super) fn send_change(&self) {
        for subscriber in &self.all {
            if subscriber.topic == Topic::Changes
                && subscriber.room.available_permits() == BACKLOG_BYTES
            {
                subscriber.send(&Bytes::from_static(b"data: {}\n\n"));
            }
        }
    }
}

fn endpoints_frame(update: &Update) -> String {
    format!("data: {}\n\n", json::to_string(update))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subscribe(subscribers: &mut Subscribers, principal: &str) -> Result<Body, ApiError> {
        let caller = Caller::new(Some(Principal::new(principal)), Arc::default());
        subscribers.add(&caller, None, Topic::Events(Vec::new()), [])
    }

    #[test]
    fn drops_subscriber_that_does_not_read() {
        let mut subscribers = Subscribers::new();
        let _unread = subscribe(&mut subscribers, "ann").unwrap();
        let frame = Bytes::from(vec![0; BACKLOG_BYTES / 2]);
        for dropped in [0, 0, 1] {
            subscribers.all[0].send(&frame);
            assert_eq!(subscribers.remove_closed().len(), dropped);
        }
    }

    #[test]
    fn sends_certificates_only_to_confidential_streams_of_routers() {
        let [plain, confidential] =
            [false, true].map(|is_confidential| Topic::Router { is_confidential });
        for (topic, is_sent) in [(Topic::Endpoints, false), (plain, false), (confidential, true)] {
            let mut subscribers = Subscribers::new();
            let _unread = subscribers.add(&Caller::new(None, Arc::default()), None, topic, []);
            subscribers.send_certificate(CertificateUpdate::Synced { partial: false });
            assert_eq!(subscribers.all[0].room.available_permits() < BACKLOG_BYTES, is_sent);
        }
    }

    #[test]
    fn limits_streams_of_each_principal() {
        let mut subscribers = Subscribers::new();
        let streams =
            Vec::from_iter(std::iter::from_fn(|| subscribe(&mut subscribers, "ann").ok()));
        assert_eq!(streams.len(), STREAMS_PER_PRINCIPAL);
        assert!(subscribe(&mut subscribers, "bob").is_ok());
        drop(streams);
        subscribers.remove_closed();
        assert!(subscribe(&mut subscribers, "ann").is_ok());
    }
}
