//! The Tokio task that owns a scheduler's connection: it sends calls, receives events and
//! reconnects.
//!
//! While a call is pending, this Tokio task never waits for room in the event queue. Waiting could
//! deadlock, because the application may be waiting for that call instead of reading events.
//! Instead, a full event queue closes the connection. Pending calls then fail as disconnected, and
//! the application can read its events again.

use std::pin::pin;

use mezzo_discovery::Address;
use mezzo_types::Backoff;
use tokio::sync::mpsc::error::TrySendError;

use crate::error::{ConnectError, ServerKind, SubscriptionEnd};
use crate::link::{Finder, Link, OpenLink, Queues, Session, Step};
use crate::scheduler::api::{Api, TrackedCall};
use crate::scheduler::event::{DecodedEvent, Event};
use crate::scheduler::subscription::Subscription;
use crate::v1;
use crate::v1::scheduler;

/// The reason why a session ended.
enum SessionEnd {
    /// The application dropped `Events`.
    EventsDropped,
    Ended(SubscriptionEnd),
    Lost(String),
    /// The master at this address has become the leader.
    Replaced(Address),
}

/// An established subscription and its first event.
pub(crate) struct Subscribed {
    link: Link<Api>,
    first_event: scheduler::Event,
    event: Event,
    pub(crate) framework_id: v1::FrameworkId,
}

/// Finds the leading master and subscribes.
pub(crate) async fn subscribe(
    finder: &mut Finder,
    subscription: &Subscription,
) -> Result<Subscribed, ConnectError> {
    let OpenLink { link, first_event, target } = finder.open::<Api>(&subscription.call()).await?;
    let refused = |message| ConnectError::Refused {
        server: target.server,
        address: target.address.clone(),
        code: 403,
        message,
    };

    let problem = match DecodedEvent::from_wire(first_event.clone()) {
        DecodedEvent::Event(event) => match &event {
            Event::Subscribed { framework_id, .. } => {
                let framework_id = framework_id.clone();
                return Ok(Subscribed { link, first_event, event, framework_id });
            }
            _ => "an event came before SUBSCRIBED".to_owned(),
        },
        DecodedEvent::Error(message) => return Err(refused(message)),
        DecodedEvent::Heartbeat => "a heartbeat came before SUBSCRIBED".to_owned(),
        DecodedEvent::Unrecognized => "its first event is not SUBSCRIBED".to_owned(),
    };
    Err(ConnectError::Protocol { server: target.server, address: target.address, problem })
}

pub(crate) struct Connection {
    pub(crate) finder: Finder,
    pub(crate) subscription: Subscription,
    pub(crate) backoff: Backoff,
    pub(crate) queues: Queues<Api, Event>,
}

impl Connection {
    pub(crate) async fn run(mut self, first: Subscribed) {
        let mut subscribed = first;
        let end_reason = loop {
            self.subscription.set_framework_id(subscribed.framework_id.clone());
            let (reason, leader) = match self.serve(subscribed).await {
                SessionEnd::EventsDropped => return,
                SessionEnd::Ended(end_reason) => break end_reason,
                SessionEnd::Lost(reason) => (reason, None),
                SessionEnd::Replaced(leader) => {
                    (format!("the master at {leader} has become the leader"), Some(leader))
                }
            };

            let disconnected = Event::Disconnected { reason };
            if self.queues.announce_disconnection(disconnected).await.is_none() {
                return;
            }

            subscribed = match self.reconnect(leader).await {
                Some(Ok(subscribed)) => subscribed,
                Some(Err(end_reason)) => break end_reason,
                None => return,
            };
        };

        self.queues.close(end_reason).await;
    }

    async fn serve(&mut self, subscribed: Subscribed) -> SessionEnd {
        let Subscribed { link, first_event, event, .. } = subscribed;
        self.subscription.generation =
            first_event.subscribed.as_ref().and_then(|subscribed| subscribed.generation);
        let mut session = Session::new(link, &first_event);
        if let Some(end) = self.forward(event) {
            return end;
        }
        self.backoff.reset();

        let finder = self.finder.clone();
        let mut leader_changed = pin!(finder.wait_for_new_leader());
        loop {
            let step = tokio::select! {
                // Cancel-safe; see `Session::step`.
                step = session.step(&mut self.queues.commands) => step,
                // Cancel-safe: `leader_changed` is pinned outside the loop, so it keeps its
                // progress.
                leader = &mut leader_changed => return SessionEnd::Replaced(leader),
                () = self.queues.events.closed() => return SessionEnd::EventsDropped,
            };

            match step {
                Ok(Step::Event(event)) => match DecodedEvent::from_wire(event) {
                    DecodedEvent::Event(event) => {
                        if let Some(end) = self.forward(event) {
                            return end;
                        }
                    }
                    DecodedEvent::Error(message) => {
                        return SessionEnd::Ended(SubscriptionEnd::Error {
                            server: ServerKind::Master,
                            message,
                        });
                    }
                    DecodedEvent::Heartbeat | DecodedEvent::Unrecognized => {}
                },
                Ok(Step::Answered { context: TrackedCall::Teardown, accepted: true }) => {
                    return SessionEnd::Ended(SubscriptionEnd::TornDown);
                }
                Ok(Step::Answered { context: call, accepted: true }) => {
                    self.subscription.apply_accepted_call(call);
                }
                // The offers of a refused call stay open, although the application has used them
                // up.
                Ok(Step::Answered {
                    context: TrackedCall::Accept { decline },
                    accepted: false,
                }) => {
                    session.enqueue("DECLINE", *decline);
                }
                Ok(Step::Answered { accepted: false, .. }) => {}
                Err(error) => {
                    return match error.fatal_reason() {
                        Some(end_reason) => SessionEnd::Ended(end_reason),
                        None => SessionEnd::Lost(error.to_string()),
                    };
                }
            }
        }
    }

    fn forward(&self, event: Event) -> Option<SessionEnd> {
        match self.queues.events.try_send(Ok(event)) {
            Ok(()) => None,
            Err(TrySendError::Closed(_)) => Some(SessionEnd::EventsDropped),
            Err(TrySendError::Full(_)) => Some(SessionEnd::Lost(format!(
                "the framework reads events too slowly: {} were queued",
                self.queues.events.max_capacity()
            ))),
        }
    }

    /// Resubscribes, retrying until a fatal error. Returns `None` if the event stream was dropped.
    async fn reconnect(
        &mut self,
        leader: Option<Address>,
    ) -> Option<Result<Subscribed, SubscriptionEnd>> {
        self.finder.record_disconnect();
        self.finder.prefer(leader);

        loop {
            let pause = self.backoff.next_delay();
            let attempt = async {
                self.finder.pause(pause).await;
                subscribe(&mut self.finder, &self.subscription).await
            };
            match self.queues.while_disconnected(attempt).await? {
                Ok(subscribed) => return Some(Ok(subscribed)),
                Err(error) => {
                    if let Some(end_reason) = error.fatal_reason() {
                        return Some(Err(end_reason));
                    }
                }
            }
        }
    }
}
