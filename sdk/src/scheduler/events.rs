//! The receiving half of a subscription.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use crate::error::{CallError, ServerKind, SubscriptionEnd};
use crate::scheduler::Acknowledgement;
use crate::scheduler::calls::{Calls, acknowledgement, operation_acknowledgement, reconciliation};
use crate::scheduler::event::Event;
use crate::scheduler::reconciliation::Reconciliation;
use crate::v1;
use crate::v1::scheduler::Call;

/// The events of a subscription, in order. Dropping it ends the subscription: the master then
/// waits for the framework's failover timeout before it ends the tasks.
#[derive(Debug)]
pub struct Events {
    queue: mpsc::Receiver<Result<Event, SubscriptionEnd>>,
    calls: Calls,
    acknowledgement: Acknowledgement,
    /// The pending automatic acknowledgement of the last returned update.
    pending_ack: Option<Call>,
    reconciliation: Option<Reconciliation>,
    /// True if reconciliation is complete but `Reconciled` has not been returned yet.
    reconciled: bool,
    implicit: Option<ImplicitReconciliation>,
    ended: Option<SubscriptionEnd>,
}

/// The schedule of implicit reconciliation, a periodic request for the state of all the framework's
/// tasks.
#[derive(Debug)]
struct ImplicitReconciliation {
    interval: Duration,
    due: Instant,
}

impl Events {
    pub(crate) fn new(
        queue: mpsc::Receiver<Result<Event, SubscriptionEnd>>,
        calls: Calls,
        acknowledgement: Acknowledgement,
        implicit: Option<Duration>,
    ) -> Self {
        let implicit = implicit
            .map(|interval| ImplicitReconciliation { interval, due: Instant::now() + interval });
        Events {
            queue,
            calls,
            acknowledgement,
            pending_ack: None,
            reconciliation: None,
            reconciled: false,
            implicit,
            ended: None,
        }
    }

    /// Returns the next event. With automatic acknowledgement, first acknowledges the previous
    /// update. Cancel-safe: dropping the future loses no event and no acknowledgement.
    ///
    /// # Errors
    /// Returns [`SubscriptionEnd`] if the subscription has ended permanently. Every later call
    /// returns the same error.
    pub async fn next(&mut self) -> Result<Event, SubscriptionEnd> {
        if let Some(ended) = &self.ended {
            return Err(ended.clone());
        }

        if let Some(call) = &self.pending_ack {
            // Queue the acknowledgement without waiting for the master's response: if it is lost,
            // the agent resends the update. Clear `pending_ack` only after queuing, because this
            // future may be dropped while it waits for room in the queue.
            self.calls.queue(call.clone()).await;
            self.pending_ack = None;
        }

        if std::mem::take(&mut self.reconciled) {
            return Ok(Event::Reconciled);
        }

        loop {
            let due = self.due();
            tokio::select! {
                // Cancel-safe: an event is either received or still in the queue.
                next = self.queue.recv() => {
                    // The queue closes without a final error only if the runtime drops the
                    // connection task.
                    let next = next.unwrap_or_else(|| Err(SubscriptionEnd::Protocol {
                        server: ServerKind::Master,
                        problem: "the runtime dropped the connection task".to_owned(),
                    }));
                    self.observe(&next);
                    return next;
                }
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                    self.send_due_reconciliations().await;
                }
            }
        }
    }

    /// Requests the state of `tasks` until each task has an update. Retries with a backoff of up to
    /// a minute, and after each reconnection. Results arrive as ordinary updates, followed by
    /// [`Event::Reconciled`].
    ///
    /// Call this after each `Subscribed`, with all tasks that are not known to have ended. Agent
    /// ids make the results more precise. Replaces any reconciliation in progress. Requests are
    /// sent only while [`next`](Self::next) is awaited.
    pub fn reconcile(
        &mut self,
        tasks: impl IntoIterator<Item = (v1::TaskId, Option<v1::AgentId>)>,
    ) {
        self.reconciliation = Reconciliation::of(tasks, Instant::now());
        self.reconciled = self.reconciliation.is_none();
    }

    /// Acknowledges the most recently returned status update now, and waits until the master
    /// accepts the acknowledgement. Automatic acknowledgement otherwise happens only in the next
    /// call of `next`, so call this before a scheduler exits without tearing down its framework.
    /// Does nothing if no automatic acknowledgement is pending.
    ///
    /// # Errors
    /// Returns a [`CallError`] if the master refuses the acknowledgement, the connection is lost,
    /// or the subscription has ended. The framework's next scheduler then receives the update
    /// again.
    pub async fn settle(&mut self) -> Result<(), CallError> {
        if let Some(call) = &self.pending_ack {
            self.calls.call(call.clone()).await?;
            self.pending_ack = None;
        }
        Ok(())
    }

    /// Returns the time of the next reconciliation request.
    fn due(&self) -> Option<Instant> {
        let explicit = self.reconciliation.as_ref().map(Reconciliation::due);
        let implicit = self.implicit.as_ref().map(|implicit| implicit.due);
        explicit.into_iter().chain(implicit).min()
    }

    /// Sends the reconciliation requests that are due. If this future is dropped midway, the next
    /// call may send a request again, which is harmless.
    async fn send_due_reconciliations(&mut self) {
        let now = Instant::now();
        if let Some(explicit) =
            self.reconciliation.as_mut().filter(|explicit| explicit.due() <= now)
        {
            for call in explicit.calls() {
                self.calls.queue(call).await;
            }
            explicit.schedule_retry(now);
        }

        if let Some(implicit) = self.implicit.as_mut().filter(|implicit| implicit.due <= now) {
            self.calls.queue(reconciliation([])).await;
            implicit.due = now + implicit.interval;
        }
    }

    fn observe(&mut self, next: &Result<Event, SubscriptionEnd>) {
        let automatic = self.acknowledgement == Acknowledgement::Automatic;
        match next {
            Ok(Event::Update(status)) => {
                if automatic {
                    self.pending_ack = acknowledgement(status);
                }

                let explicit = self.reconciliation.as_mut();
                if explicit.is_some_and(|explicit| explicit.record_update(&status.task_id)) {
                    self.reconciliation = None;
                    self.reconciled = true;
                }
            }
            Ok(Event::OperationUpdate(status)) if automatic => {
                self.pending_ack = operation_acknowledgement(status);
            }
            Ok(Event::Subscribed { .. }) => {
                if let Some(explicit) = &mut self.reconciliation {
                    explicit.start_over(Instant::now());
                }
            }
            Ok(_) => {}
            Err(ended) => self.ended = Some(ended.clone()),
        }
    }
}
