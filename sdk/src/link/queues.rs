//! The queues between the application and the Tokio task that owns its connection.

use std::pin::pin;

use tokio::sync::mpsc;

use super::{Api, Command};
use crate::error::SubscriptionEnd;

/// Calls from the application, and events of type `E` for it.
pub(crate) struct Queues<A: Api, E> {
    pub(crate) commands: mpsc::Receiver<Command<A>>,
    pub(crate) events: mpsc::Sender<Result<E, SubscriptionEnd>>,
}

impl<A: Api, E> Queues<A, E> {
    /// Runs `work`. Calls that arrive meanwhile fail as disconnected. Returns `None` if the event
    /// stream was dropped.
    pub(crate) async fn while_disconnected<T>(
        &mut self,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let mut work = pin!(work);
        loop {
            tokio::select! {
                outcome = &mut work => return Some(outcome),
                () = self.events.closed() => return None,
                // `recv` is cancel-safe. Once all senders are dropped it returns `None`, which
                // disables this branch.
                Some(command) = self.commands.recv() => command.refuse_disconnected(),
            }
        }
    }

    /// Emits `event`, then waits until the event queue is at most half full, so that the next
    /// connection does not overflow it at once. Returns `None` if the event stream was dropped.
    pub(crate) async fn announce_disconnection(&mut self, event: E) -> Option<()> {
        let events = self.events.clone();
        let announce = async {
            events.send(Ok(event)).await.ok()?;
            events.reserve_many(events.max_capacity() / 2).await.ok().map(drop)
        };
        self.while_disconnected(announce).await.flatten()
    }

    /// Ends the event stream with `reason`.
    pub(crate) async fn close(&mut self, reason: SubscriptionEnd) {
        // Fail the queued calls before sending the final event. The application may be waiting for
        // such a call instead of reading events. If the event queue is full, sending first would
        // deadlock.
        self.commands.close();
        while let Some(command) = self.commands.recv().await {
            command.refuse_ended();
        }
        let _ = self.events.send(Err(reason)).await;
    }
}
