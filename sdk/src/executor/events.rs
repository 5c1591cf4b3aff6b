//! The receiving half of an executor's subscription.

use tokio::sync::mpsc;

use crate::error::{ServerKind, SubscriptionEnd};
use crate::executor::event::ExecutorEvent;

/// The events of a subscription, in order. Dropping it ends the subscription.
#[derive(Debug)]
pub struct ExecutorEvents {
    queue: mpsc::Receiver<Result<ExecutorEvent, SubscriptionEnd>>,
    ended: Option<SubscriptionEnd>,
}

impl ExecutorEvents {
    pub(crate) fn new(queue: mpsc::Receiver<Result<ExecutorEvent, SubscriptionEnd>>) -> Self {
        ExecutorEvents { queue, ended: None }
    }

    /// Returns the next event. Cancel-safe.
    ///
    /// # Errors
    /// Returns [`SubscriptionEnd`] if the subscription has ended permanently; the executor should
    /// then exit. Every later call returns the same error.
    pub async fn next(&mut self) -> Result<ExecutorEvent, SubscriptionEnd> {
        if let Some(ended) = &self.ended {
            return Err(ended.clone());
        }

        // The queue closes without a final error only if the runtime drops the connection task.
        let next = self.queue.recv().await.unwrap_or_else(|| {
            Err(SubscriptionEnd::Protocol {
                server: ServerKind::Agent,
                problem: "the runtime dropped the connection task".to_owned(),
            })
        });
        if let Err(ended) = &next {
            self.ended = Some(ended.clone());
        }
        next
    }
}
