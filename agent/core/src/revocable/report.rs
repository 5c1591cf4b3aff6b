//! [`Reporter`]: tells the master about the pool, and spares it the small changes.

use std::time::Duration;

use mezzo_proto::internal::v1::{RevocableTotal, agent_to_master};
use mezzo_types::{Now, Scalar};

use super::Amount;
use crate::input::LinkId;
use crate::output::Output;

/// A change is reported if it reaches this percentage of the reported amount.
const CHANGE_PERCENT: i64 = 5;

/// Minimum time between two increases. Decreases are reported at once.
const INCREASE_INTERVAL: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub(super) struct Reporter {
    /// The pool that the master knows; `None` before the first report.
    reported: Option<Amount>,
    next_increase_ns: u64,
    has_postponed_increase: bool,
    reports_any_decrease: bool,
}

impl Reporter {
    pub(super) fn report_any_decrease(&mut self) {
        self.reports_any_decrease = true;
    }

    pub(super) fn next_deadline(&self) -> Option<u64> {
        self.has_postponed_increase.then_some(self.next_increase_ns)
    }

    pub(super) fn report(
        &mut self,
        now: Now,
        link: Option<LinkId>,
        pool: Amount,
        output: &mut Output,
    ) {
        self.has_postponed_increase = false;
        let Some(link) = link else { return };
        let pool = self.reported.map_or(pool, |reported| self.next_report(now, reported, pool));
        if self.reported.replace(pool) != Some(pool) {
            let total = RevocableTotal {
                cpus_thousandths: pool.cpus.thousandths().unsigned_abs(),
                mem_mb: pool.mem_mb.thousandths().unsigned_abs() / 1000,
            };
            output.send(link, agent_to_master::Message::RevocableTotal(total));
        }
    }

    fn next_report(&mut self, now: Now, reported: Amount, pool: Amount) -> Amount {
        let is_large = |change: Scalar, base: Scalar| {
            !change.is_zero() && change.thousandths() * 100 >= base.thousandths() * CHANGE_PERCENT
        };
        let is_large = |change: Amount| {
            is_large(change.cpus, reported.cpus) || is_large(change.mem_mb, reported.mem_mb)
        };

        let increase = pool - reported;
        let decrease = reported - pool;
        let reports_decrease = std::mem::take(&mut self.reports_any_decrease) || is_large(decrease);
        if is_large(increase) && now.reached(self.next_increase_ns) {
            self.next_increase_ns = now.plus(INCREASE_INTERVAL);
            return pool;
        }

        self.has_postponed_increase = is_large(increase);
        if reports_decrease { reported - decrease } else { reported }
    }
}
