//! Launches gangs of tasks with optimistic offers.
//!
//! - `placer`: commits, conflicts and lost results (no I/O)
//! - `view`: the unused resources of the cluster
//! - `fallback`: offers, for a framework whose commits keep failing
//! - `members`: kills the rest of a gang after a failure

mod fallback;
mod members;
mod placer;
#[cfg(test)]
mod tests;
mod view;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use self::placer::Placer;
use crate::{CallError, Calls, Event, Events, OfferCapacity, SubscriptionEnd, Task, v1};

/// An event of a framework that uses [`Gangs`].
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "only one short-lived value exists at a time")]
pub enum GangEvent {
    /// The master has placed all tasks of a gang. Their status updates follow.
    Placed(Vec<v1::TaskInfo>),
    /// The master refused a gang as invalid or unauthorized. No task was placed, and the gang is
    /// not retried.
    Refused(Vec<v1::TaskInfo>, CallError),
    /// Any other event. Offers and AVAILABILITY events are not passed on.
    Other(Event),
}

/// Places each submitted gang completely or not at all, in the order of submission. If a task of a
/// gang ends in any state other than `TASK_FINISHED`, the gang's other tasks are killed. Submit
/// independent tasks as gangs of one task.
///
/// The framework needs the capability `OPTIMISTIC_OFFERS`, and must leave its offers to this type.
/// Offers stay suppressed until three commits in a row have failed, and are held for at most 1 s.
pub struct Gangs {
    calls: Calls,
    placer: Placer,
    /// The master's responses to COMMIT calls, with the ids of the commits.
    responses: JoinSet<(String, Result<(), CallError>)>,
}

impl std::fmt::Debug for Gangs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gangs").field("calls", &self.calls).finish_non_exhaustive()
    }
}

impl Gangs {
    /// Prepares to launch in `role`. Call this before reading the subscription's first event.
    pub fn new(calls: Calls, role: impl Into<String>) -> Self {
        Gangs { calls, placer: Placer::new(role.into()), responses: JoinSet::new() }
    }

    /// Queues a gang of up to 1,000 tasks, to be spread over random agents.
    pub fn submit(&mut self, tasks: Vec<Task>) {
        self.submit_with(move |agents| spread(&tasks, agents));
    }

    /// Queues a gang whose agents `place` chooses. For each attempt, `place` gets the unused
    /// resources of the agents in the form of offers, in random order. It returns all tasks of the
    /// gang, or `None` if they do not fit.
    pub fn submit_with(
        &mut self,
        place: impl FnMut(&mut dyn Iterator<Item = &v1::Offer>) -> Option<Vec<v1::TaskInfo>>
        + Send
        + 'static,
    ) {
        self.placer.submit(Box::new(place));
    }

    /// Returns the next event. Use this method instead of [`Events::next`]: gangs make progress
    /// only while it is awaited. Cancel-safe.
    ///
    /// # Errors
    /// Returns [`SubscriptionEnd`] if the subscription has ended permanently.
    pub async fn next(&mut self, events: &mut Events) -> Result<GangEvent, SubscriptionEnd> {
        loop {
            self.placer.advance(Instant::now());
            self.send_calls().await;
            if let Some(event) = self.placer.events.pop_front() {
                return Ok(event);
            }

            let due = self.placer.next_due();
            tokio::select! {
                event = events.next() => self.placer.handle(Instant::now(), event?),
                Some(response) = self.responses.join_next() => {
                    if let Ok((id, Err(error))) = response {
                        self.placer.commit_failed(Instant::now(), &id, error);
                    }
                }
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
            }
        }
    }

    async fn send_calls(&mut self) {
        // A call stays in the queue until it is sent, because this future may be dropped.
        while let Some(call) = self.placer.calls.front().cloned() {
            let response = self.calls.pipeline(call).await;
            if let Some(id) = self.placer.calls.pop_front().and_then(|call| Some(call.commit?.id)) {
                self.responses.spawn(async move { (id, response.await) });
            }
        }
    }
}

/// Gives each task an agent of its own while there are more agents, and then fills the agents in
/// turn.
fn spread(
    tasks: &[Task],
    agents: &mut dyn Iterator<Item = &v1::Offer>,
) -> Option<Vec<v1::TaskInfo>> {
    let mut seen = std::collections::VecDeque::new();
    let place = |task| {
        let mut untried = seen.len();
        loop {
            let mut capacity = match agents.next() {
                Some(agent) => OfferCapacity::of(agent),
                None => {
                    untried = untried.checked_sub(1)?;
                    seen.pop_front()?
                }
            };
            let info = capacity.fit(task);
            seen.push_back(capacity);
            if info.is_some() {
                return info;
            }
        }
    };
    tasks.iter().map(place).collect()
}
