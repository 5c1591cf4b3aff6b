//! Tells the master which task the run waits for, so that the master can take back unused offers or
//! preempt.

use mezzo_sdk::v1::scheduler::Demand;
use mezzo_sdk::{CallError, Calls};

use crate::output::failure::warn;
use crate::task::run::batch::Batch;

/// The demand that the master has on the current subscription.
pub(super) struct StatedDemand {
    role: String,
    preempt: bool,
    stated: Option<Demand>,
    has_warned: bool,
}

impl StatedDemand {
    pub(super) fn new(role: &str, preempt: bool) -> Self {
        StatedDemand { role: role.to_owned(), preempt, stated: None, has_warned: false }
    }

    /// Records that the demand has ended with the previous subscription.
    pub(super) fn forget(&mut self) {
        self.stated = None;
    }

    /// States the demand of the next waiting task, or withdraws the demand. Does nothing if the
    /// master has it already. A failure does not end the run, which still gets ordinary offers.
    pub(super) async fn update(&mut self, calls: &Calls, batch: &Batch) {
        let demand = batch.stated_demand(self.preempt);
        if demand == self.stated {
            return;
        }

        if self.preempt && demand.as_ref().is_some_and(|demand| !demand.preempt()) {
            self.warn_once(
                "--preempt has no effect, because the master cannot check the constraints; avoid \
                 numeric attributes, or use --agent",
            );
        }

        self.stated.clone_from(&demand);
        // After a lost connection, the next subscription states the demand again.
        let answer = calls.demand(&self.role, Vec::from_iter(demand)).await;
        if let Err(error @ CallError::Refused { .. }) = answer {
            self.warn_once(&format!("the master will not make room for the task: {error}"));
        }
    }

    fn warn_once(&mut self, message: &str) {
        if !std::mem::replace(&mut self.has_warned, true) {
            warn(message);
        }
    }
}
