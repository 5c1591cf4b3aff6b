//! Limits how long a request body may take to arrive, and how long it keeps its memory while the
//! peer sends nothing.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

use crate::memory::budget::{Budget, BudgetExhausted, Charge};
use crate::memory::stalled_bodies::Loan;

/// Size of a *part*: the number of body bytes that must arrive within each timeout period. The
/// timer restarts after each part, so a peer cannot save up time by sending the first parts
/// quickly.
pub(crate) const PART: usize = 256 * 1024;

/// A body, or a message of a gRPC stream, that has not arrived in full.
#[derive(Debug)]
pub(crate) struct PartialBody {
    budget: Budget,
    timeout: Duration,
    charge: Charge,
    /// While the reader waits for more bytes, the body's memory reservation (`charge`) is lent back
    /// to the budget. Another request may then take that memory, which aborts this body.
    loan: Option<Loan>,
    /// The body is timed in parts of [`PART`] bytes. `part_started_at` is the start time of the
    /// current part, and `part_received` is the number of its bytes received so far.
    part_started_at: Instant,
    part_received: usize,
    /// The timer of the current part. It is created at the first wait, because most bodies arrive
    /// in one piece.
    deadline: Option<Pin<Box<Sleep>>>,
}

/// Reason why reading a body was aborted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AbortReason {
    /// The next [`PART`] bytes of the body did not arrive before the timeout.
    Slow,
    /// The body had stalled, and another request needed its memory.
    Evicted,
}

impl PartialBody {
    /// Starts the timer for a body. Each [`PART`] bytes of the body must arrive within `timeout`.
    pub(crate) fn new(timeout: Duration, budget: Budget) -> PartialBody {
        PartialBody {
            budget,
            timeout,
            charge: Charge::default(),
            loan: None,
            part_started_at: Instant::now(),
            part_received: 0,
            deadline: None,
        }
    }

    /// Resolves when reading the body must be aborted, because the body has timed out or another
    /// request has reclaimed its memory. Poll this only while waiting for more bytes, because
    /// polling lets other requests reclaim that memory.
    pub(crate) fn poll_aborted(&mut self, context: &mut Context<'_>) -> Poll<AbortReason> {
        match &self.loan {
            Some(loan) if loan.poll_taken(context).is_ready() => {
                return Poll::Ready(AbortReason::Evicted);
            }
            None if self.charge.reserved_bytes() > 0 => {
                let charge = std::mem::take(&mut self.charge);
                self.loan = Some(self.budget.lend(charge, self.part_started_at, context.waker()));
            }
            _ => {}
        }

        let due = self.part_started_at + self.timeout;
        let deadline = self.deadline.get_or_insert_with(|| Box::pin(sleep_until(due)));
        deadline.as_mut().poll(context).map(|()| AbortReason::Slow)
    }

    /// Records that `bytes` more bytes have arrived. While a body waits for data, other requests
    /// may reclaim its memory. This call ends that wait, even if `bytes` is zero. Fails if the
    /// memory has already been reclaimed.
    pub(crate) fn received(&mut self, bytes: usize) -> Result<(), AbortReason> {
        if let Some(loan) = self.loan.take() {
            self.charge = loan.recover().ok_or(AbortReason::Evicted)?;
        }

        self.part_received += bytes;
        if self.part_received >= PART {
            self.part_received = 0;
            self.part_started_at = Instant::now();
            self.deadline = None;
        }
        Ok(())
    }

    /// Grows the body's memory reservation to `bytes`, the total received so far. Waits briefly if
    /// the budget is exhausted.
    pub(crate) async fn grow(&mut self, bytes: usize) -> Result<(), BudgetExhausted> {
        self.charge.grow(&self.budget, bytes).await
    }

    /// Reserves memory for a whole gRPC message, whose length prefix has announced `bytes`.
    pub(crate) fn reserve(&mut self, bytes: usize) -> Result<(), BudgetExhausted> {
        self.charge = self.budget.charge(bytes)?;
        Ok(())
    }

    /// Returns the size of the body if it is small enough to be exempt from the budget. Otherwise
    /// returns 0.
    pub(crate) fn uncounted(&self) -> usize {
        self.charge.uncounted()
    }

    /// Returns the memory reservation of a body that has arrived in full.
    pub(crate) fn into_charge(self) -> Charge {
        self.charge
    }
}
