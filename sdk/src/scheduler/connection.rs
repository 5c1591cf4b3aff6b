//! The Tokio task that owns a scheduler's connection: it sends calls, receives events and reconnects.
//!
//! While a call is pending, this Tokio task never waits for room in the event queue. Waiting could deadlock, because
//! the application may be waiting for that call instead of reading events. Instead, a full event queue closes the
//! connection. Pending calls then fail as disconnected, and the application can read its events again.

use std::future::Future;
use std::pin::pin;

use mezzo_discovery::Address;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;

use crate::backoff::Backoff;
use crate::error::{ConnectError, ServerKind, SubscriptionEnd};
use crate::link::{Command, Finder, Link, LinkError, OpenLink, Session, Step};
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
    pub(crate) commands: mpsc::Receiver<Command<Api>>,
    pub(crate) events: mpsc::Sender<Result<Event, SubscriptionEnd>>,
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
            if self.announce_disconnection(reason).await.is_none() {
                return;
            }
            subscribed = match self.reconnect(leader).await {
                Some(Ok(subscribed)) => subscribed,
                Some(Err(end_reason)) => break end_reason,
                None => return,
            };
        };
        // Fail the queued calls before sending the final event. The application may be waiting for such a call instead
        // of reading events. If the event queue is full, sending first would deadlock.
        self.commands.close();
        while let Some(command) = self.commands.recv().await {
            command.refuse_ended();
        }
        let _ = self.events.send(Err(end_reason)).await;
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
                step = session.step(&mut self.commands) => step,
                // Cancel-safe: `leader_changed` is pinned outside the loop, so it keeps its progress.
                leader = &mut leader_changed => return SessionEnd::Replaced(leader),
                () = self.events.closed() => return SessionEnd::EventsDropped,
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
                    self.subscription.apply_accepted_call(call)
                }
                // The offers of a refused call stay open, although the application has used them up.
                Ok(Step::Answered {
                    context: TrackedCall::Accept { decline },
                    accepted: false,
                }) => {
                    session.enqueue("DECLINE", *decline);
                }
                Ok(Step::Answered { accepted: false, .. }) => {}
                Err(LinkError::Lost(reason)) => return SessionEnd::Lost(reason),
                Err(LinkError::Fatal(error)) => {
                    return match error.fatal_reason() {
                        Some(end_reason) => SessionEnd::Ended(end_reason),
                        None => SessionEnd::Lost(error.to_string()),
                    };
                }
            }
        }
    }

    fn forward(&self, event: Event) -> Option<SessionEnd> {
        match self.events.try_send(Ok(event)) {
            Ok(()) => None,
            Err(TrySendError::Closed(_)) => Some(SessionEnd::EventsDropped),
            Err(TrySendError::Full(_)) => Some(SessionEnd::Lost(format!(
                "the framework reads events too slowly: {} were queued",
                self.events.max_capacity()
            ))),
        }
    }

    /// Emits `Disconnected`, then waits until the event queue is at most half full, so that the next connection does
    /// not overflow it at once. Returns `None` if the application dropped `Events`.
    async fn announce_disconnection(&mut self, reason: String) -> Option<()> {
        let events = self.events.clone();
        let sent = self
            .while_disconnected(async {
                events.send(Ok(Event::Disconnected { reason })).await.ok()?;
                events.reserve_many(events.max_capacity() / 2).await.ok().map(drop)
            })
            .await;
        sent.flatten()
    }

    /// Resubscribes, retrying until a fatal error. Returns `None` if the event stream was dropped.
    async fn reconnect(
        &mut self,
        leader: Option<Address>,
    ) -> Option<Result<Subscribed, SubscriptionEnd>> {
        let mut finder = self.finder.clone();
        finder.record_disconnect();
        finder.prefer(leader);
        let subscription = self.subscription.clone();
        loop {
            let pause = self.backoff.next_pause();
            let attempt = async {
                finder.pause(pause).await;
                subscribe(&mut finder, &subscription).await
            };
            match self.while_disconnected(attempt).await? {
                Ok(subscribed) => {
                    self.finder = finder;
                    return Some(Ok(subscribed));
                }
                Err(error) => {
                    if let Some(end_reason) = error.fatal_reason() {
                        return Some(Err(end_reason));
                    }
                }
            }
        }
    }

    /// Runs `work`. Calls that arrive meanwhile fail as disconnected. Returns `None` if the event stream was dropped.
    async fn while_disconnected<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        let events = self.events.clone();
        loop {
            tokio::select! {
                outcome = &mut work => return Some(outcome),
                () = events.closed() => return None,
                // `recv` is cancel-safe. Once all senders are dropped it returns `None`, which disables this branch.
                Some(command) = self.commands.recv() => command.refuse_disconnected(),
            }
        }
    }
}
