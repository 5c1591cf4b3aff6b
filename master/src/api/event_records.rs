//! Encodes the events of a framework's subscription as RecordIO.

use bytes::Bytes;
use mezzo_proto::v1::scheduler::{Event, event::Type};
use mezzo_proto::{json, recordio};
use prost::Message;

use super::scheduler_http::Encoding;
use crate::leader::queue;

/// A framework's event stream, with a heartbeat added after SUBSCRIBED and after each burst of
/// events. Several client libraries handle an event only when the next event begins. Without the
/// extra heartbeats they would see the last event of a burst up to 15 seconds late. Mesos adds only
/// the heartbeat after SUBSCRIBED.
#[derive(Debug)]
pub(super) struct EventRecords<S> {
    /// The framework's subscription, which owns the queue of events.
    subscription: S,
    events: fn(&mut S) -> &mut queue::Receiver<Event>,
    encoding: Encoding,
    last: Type,
}

impl<S> EventRecords<S> {
    pub(super) fn new(
        subscription: S,
        events: fn(&mut S) -> &mut queue::Receiver<Event>,
        encoding: Encoding,
    ) -> Self {
        Self { subscription, events, encoding, last: Type::Heartbeat }
    }

    /// Returns the next RecordIO record, or `None` when the stream has ended.
    pub(super) async fn next(&mut self) -> Option<Bytes> {
        let events = (self.events)(&mut self.subscription);
        let is_heartbeat_due = match self.last {
            Type::Subscribed => true,
            // No heartbeat follows a heartbeat, or ERROR, which is the last event of a stream.
            Type::Heartbeat | Type::Error => false,
            _ => events.is_empty(),
        };
        if is_heartbeat_due {
            self.last = Type::Heartbeat;
            let heartbeat = Event { r#type: Some(Type::Heartbeat as i32), ..Event::default() };
            return Some(self.record(&heartbeat));
        }

        let event = events.recv().await?;
        self.last = event.r#type();
        Some(self.record(&event))
    }

    fn record(&self, event: &Event) -> Bytes {
        match self.encoding {
            Encoding::Json => recordio::encode(&json::to_vec(event)),
            Encoding::Protobuf => recordio::encode(&event.encode_to_vec()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader::queue::QueueLimits;

    #[tokio::test]
    async fn a_heartbeat_follows_the_subscription_and_each_burst() {
        let (sender, receiver) = queue::queue(QueueLimits { messages: 8, bytes: 1 << 20 });
        let mut records = EventRecords::new(receiver, |events| events, Encoding::Json);
        let send = |kinds: &[Type]| {
            for kind in kinds {
                let event = Event { r#type: Some(*kind as i32), ..Event::default() };
                sender.send(Box::new(event), 1).expect("room");
            }
        };
        let mut next = async || {
            let record = records.next().await.expect("a record");
            let text = String::from_utf8(record.to_vec()).expect("JSON");
            text.split('"').nth(3).expect("a type").to_owned()
        };

        send(&[Type::Subscribed, Type::Offers, Type::Update]);
        for expected in ["SUBSCRIBED", "HEARTBEAT", "OFFERS", "UPDATE", "HEARTBEAT"] {
            assert_eq!(next().await, expected);
        }

        send(&[Type::Heartbeat, Type::Error]);
        assert_eq!((next().await, next().await), ("HEARTBEAT".to_owned(), "ERROR".to_owned()));

        drop(sender);
        assert_eq!(records.next().await, None);
    }
}
