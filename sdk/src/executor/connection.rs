//! The Tokio task that owns an executor's connection.

use std::time::Duration;

use mezzo_types::Backoff;
use prost::bytes::Bytes;
use tokio::sync::mpsc::error::TrySendError;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use crate::error::{ConnectError, ServerKind, SubscriptionEnd};
use crate::executor::api::{Api, ExecutorIds};
use crate::executor::event::{DecodedEvent, ExecutorEvent};
use crate::executor::ledger::Ledger;
use crate::link::{self, Finder, Link, OpenLink, Queues, Session, Step};
use crate::v1::executor::{self, Call, call};

/// The reason why a session ended.
enum SessionEnd {
    /// The application dropped `ExecutorEvents`.
    EventsDropped,
    Ended(SubscriptionEnd),
    Lost(String),
}

/// An established subscription and its first event.
pub(crate) struct Subscribed {
    link: Link<Api>,
    first_event: executor::Event,
    event: ExecutorEvent,
}

/// Subscribes. The SUBSCRIBE call includes the unacknowledged tasks and status updates from
/// `ledger`.
pub(crate) async fn subscribe(
    finder: &mut Finder,
    ids: &ExecutorIds,
    ledger: &Ledger,
) -> Result<Subscribed, ConnectError> {
    let call =
        Call { subscribe: Some(ledger.build_subscribe()), ..ids.call(call::Type::Subscribe) };
    let OpenLink { link, first_event, target } = finder.open::<Api>(&call).await?;
    let problem = match DecodedEvent::from_wire(first_event.clone()) {
        DecodedEvent::Event(event @ ExecutorEvent::Subscribed { .. }) => {
            return Ok(Subscribed { link, first_event, event });
        }
        DecodedEvent::Event(ExecutorEvent::Shutdown) => {
            return Ok(Subscribed { link, first_event, event: ExecutorEvent::Shutdown });
        }
        DecodedEvent::Error(message) => {
            return Err(ConnectError::Refused {
                server: target.server,
                address: target.address,
                code: 403,
                message,
            });
        }
        DecodedEvent::Event(_) => "an event came before SUBSCRIBED".to_owned(),
        DecodedEvent::Heartbeat => "a heartbeat came before SUBSCRIBED".to_owned(),
        DecodedEvent::Unrecognized => "its first event is not SUBSCRIBED".to_owned(),
    };
    Err(ConnectError::Protocol { server: target.server, address: target.address, problem })
}

pub(crate) struct Connection {
    pub(crate) finder: Finder,
    pub(crate) ids: ExecutorIds,
    pub(crate) ledger: Ledger,
    pub(crate) backoff: Backoff,
    /// Maximum time to try to reconnect after the connection to the agent is lost. With `None`, the
    /// executor shuts down without trying.
    pub(crate) recovery_timeout: Option<Duration>,
    pub(crate) queues: Queues<Api, ExecutorEvent>,
}

impl Connection {
    pub(crate) async fn run(mut self, first: Subscribed) {
        let mut subscribed = first;
        let mut shutdown_requested = false;
        let end_reason = loop {
            let reason = match self.serve(subscribed, &mut shutdown_requested).await {
                SessionEnd::EventsDropped => return,
                SessionEnd::Ended(end_reason) => break end_reason,
                SessionEnd::Lost(reason) => reason,
            };

            let recovery_timeout = if shutdown_requested { None } else { self.recovery_timeout };
            let Some(recovery_timeout) = recovery_timeout else {
                let reason = if shutdown_requested {
                    "the agent requested a shutdown and disconnected".to_owned()
                } else {
                    format!("{reason}, and the framework has checkpointing disabled")
                };
                if self.shut_down(shutdown_requested).await.is_none() {
                    return;
                }
                break SubscriptionEnd::Shutdown { reason };
            };

            let disconnected = ExecutorEvent::Disconnected { reason };
            if self.queues.announce_disconnection(disconnected).await.is_none() {
                return;
            }
            subscribed = match self.reconnect(recovery_timeout).await {
                Some(Ok(subscribed)) => subscribed,
                Some(Err(end_reason)) => {
                    if self.shut_down(false).await.is_none() {
                        return;
                    }
                    break end_reason;
                }
                None => return,
            };
        };

        self.queues.close(end_reason).await;
    }

    async fn serve(&mut self, subscribed: Subscribed, shutdown_requested: &mut bool) -> SessionEnd {
        let Subscribed { link, first_event, event } = subscribed;
        let mut session = Session::new(link, &first_event);
        for status in self.ledger.take_unsent() {
            session.enqueue("UPDATE", self.ids.update(status));
        }
        *shutdown_requested |= event == ExecutorEvent::Shutdown;
        if let Some(end) = self.forward(event) {
            return end;
        }
        self.backoff.reset();

        let period = <Api as link::Api>::HEARTBEAT_INTERVAL;
        let mut heartbeat = interval_at(Instant::now() + period, period);
        heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let step = tokio::select! {
                // Cancel-safe; see `Session::step`.
                step = session.step(&mut self.queues.commands) => step,
                () = self.queues.events.closed() => return SessionEnd::EventsDropped,
                // Cancel-safe: if another branch completes first, no tick of the interval is lost.
                _ = heartbeat.tick() => {
                    session.enqueue("HEARTBEAT", self.ids.call(call::Type::Heartbeat));
                    continue;
                }
            };

            match step {
                Ok(Step::Event(event)) => match DecodedEvent::from_wire(event) {
                    DecodedEvent::Event(event) => {
                        *shutdown_requested |= event == ExecutorEvent::Shutdown;
                        if let Some(end) = self.forward(event) {
                            return end;
                        }
                    }
                    DecodedEvent::Error(message) => {
                        return SessionEnd::Ended(SubscriptionEnd::Error {
                            server: ServerKind::Agent,
                            message,
                        });
                    }
                    DecodedEvent::Heartbeat | DecodedEvent::Unrecognized => {}
                },
                Ok(Step::Answered { context, accepted: false }) => {
                    self.ledger.refused(&context.uuid);
                }
                Ok(Step::Answered { accepted: true, .. }) => {}
                Err(error) => {
                    return match error.fatal_reason() {
                        Some(end_reason) => SessionEnd::Ended(end_reason),
                        None => SessionEnd::Lost(error.to_string()),
                    };
                }
            }
        }
    }

    /// Updates the list of unacknowledged tasks and status updates for a launch or an
    /// acknowledgement, then queues the event for the application.
    fn forward(&self, event: ExecutorEvent) -> Option<SessionEnd> {
        let permit = match self.queues.events.try_reserve() {
            Ok(permit) => permit,
            Err(TrySendError::Closed(())) => return Some(SessionEnd::EventsDropped),
            Err(TrySendError::Full(())) => {
                let queued = self.queues.events.max_capacity();
                return Some(SessionEnd::Lost(format!(
                    "the executor reads events too slowly: {queued} were queued"
                )));
            }
        };

        match &event {
            ExecutorEvent::Launch(task) => self.ledger.launched([task.clone()]),
            ExecutorEvent::LaunchGroup(group) => self.ledger.launched(group.tasks.iter().cloned()),
            ExecutorEvent::Acknowledged { task_id, uuid } => {
                self.ledger.acknowledged(task_id, &Bytes::copy_from_slice(uuid));
            }
            _ => {}
        }
        permit.send(Ok(event));
        None
    }

    /// Emits `Shutdown` unless the agent already sent it. Returns `None` if the event stream was
    /// dropped.
    async fn shut_down(&mut self, already_sent: bool) -> Option<()> {
        if already_sent {
            return Some(());
        }
        let events = self.queues.events.clone();
        let shutdown = Ok(ExecutorEvent::Shutdown);
        self.queues.while_disconnected(async { events.send(shutdown).await.ok() }).await.flatten()
    }

    /// Resubscribes, retrying until a fatal error or the timeout. Returns `None` if the event
    /// stream was dropped.
    async fn reconnect(
        &mut self,
        recovery_timeout: Duration,
    ) -> Option<Result<Subscribed, SubscriptionEnd>> {
        self.finder.record_disconnect();
        let deadline = Instant::now() + recovery_timeout;
        loop {
            let pause = self.backoff.next_delay();
            if Instant::now() + pause > deadline {
                let reason =
                    format!("the agent did not return within {} s", recovery_timeout.as_secs());
                return Some(Err(SubscriptionEnd::Shutdown { reason }));
            }

            let attempt = async {
                self.finder.pause(pause).await;
                subscribe(&mut self.finder, &self.ids, &self.ledger).await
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
