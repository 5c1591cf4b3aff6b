//! A timer for deadlines that usually move before they are reached.

use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use futures::FutureExt;
use tokio::task::unconstrained;
use tokio::time::{Instant, Sleep, sleep_until};

/// A later deadline takes effect only when the earlier deadline has passed. A busy connection thus
/// registers a few timers per second instead of a few per request.
#[derive(Default)]
pub(crate) struct Alarm {
    sleep: Option<Pin<Box<Sleep>>>,
    /// The task that `sleep` wakes. Registering it again would take four atomic operations.
    task: Option<Waker>,
}

impl Alarm {
    /// Returns `Ready` once `deadline` has passed.
    pub(crate) fn poll(&mut self, context: &mut Context<'_>, deadline: Instant) -> Poll<()> {
        let sleep = self.sleep.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        let is_same_task = self.task.as_ref().is_some_and(|task| task.will_wake(context.waker()));
        if deadline < sleep.deadline() {
            sleep.as_mut().reset(deadline);
        } else if is_same_task && !sleep.is_elapsed() {
            return Poll::Pending;
        }

        self.task = Some(context.waker().clone());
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn wakes_the_latest_task_at_the_latest_deadline() {
        let step = Duration::from_millis(10);
        let first = Instant::now() + step;
        let second = first + step;
        let mut alarm = Alarm::default();
        assert!(alarm.poll(&mut Context::from_waker(Waker::noop()), first).is_pending());

        alarm.until(|| second).await;
        assert!(Instant::now() >= second);
    }
}
