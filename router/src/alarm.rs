//! A timer for deadlines that usually move before they are reached.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::FutureExt;
use tokio::task::unconstrained;
use tokio::time::{Instant, Sleep, sleep_until};

/// A later deadline takes effect only when the earlier deadline has passed. A busy connection thus
/// registers a few timers per second instead of a few per request.
#[derive(Default)]
pub(crate) struct Alarm(Option<Pin<Box<Sleep>>>);

impl Alarm {
    /// Returns `Ready` once `deadline` has passed.
    pub(crate) fn poll(&mut self, context: &mut Context<'_>, deadline: Instant) -> Poll<()> {
        let sleep = self.0.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        if deadline < sleep.deadline() {
            sleep.as_mut().reset(deadline);
        }

        loop {
            // A flooding peer uses up the task's budget in every poll, which must not hide the
            // deadline.
            ready!(unconstrained(sleep.as_mut()).poll_unpin(context));
            if sleep.deadline() >= deadline {
                return Poll::Ready(());
            }
            sleep.as_mut().reset(deadline);
        }
    }

    /// Completes at `deadline`, which is computed anew in each poll.
    pub(crate) fn until(&mut self, deadline: impl Fn() -> Instant) -> impl Future<Output = ()> {
        std::future::poll_fn(move |context| self.poll(context, deadline()))
    }
}
