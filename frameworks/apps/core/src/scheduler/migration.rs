//! The part of the [migration](crate::migrations) of unnumbered records that depends on the meaning
//! of several records. Its changes are stored in the same round as the number.

use mezzo_journal::SubjectKind;

use super::Scheduler;
use crate::Plan;
use crate::planner::{Draft, add_conditions};

impl Scheduler {
    pub(super) fn complete_migration(&mut self) {
        for id in Vec::from_iter(self.workloads.iter().map(|workload| workload.id().clone())) {
            self.workloads.change(&id, |workload| {
                workload.complete_record(&mut self.round, &mut self.cluster.peerings)
            });
        }

        self.review_apps_with_problems();
        self.order_stored_plans();
    }

    /// Release 0.2 has no journal, and may have removed these apps.
    fn review_apps_with_problems(&mut self) {
        for subject in self.round.journal.open_problems().map(|entry| &entry.subject) {
            if matches!(subject.kind, SubjectKind::App | SubjectKind::Job)
                && let Ok(id) = subject.name.parse()
            {
                self.round.wakeups.add_app(&id);
            }
        }
    }

    /// A plan of release 0.2 has ordered its apps by steps, and may not have reached all of them.
    fn order_stored_plans(&mut self) {
        let draft = Draft::new(&self.catalog, &self.round.config, self.round.time());
        let stored = self.deployments.iter().map(|stored| Plan::clone(stored.plan()));
        let mut plans = Vec::from_iter(stored);
        for plan in &mut plans {
            // The apps beyond the limit on dependencies continue without an order.
            _ = add_conditions(plan, &draft, &self.workloads);
        }

        for plan in plans {
            self.put_into_effect(&plan);
        }
    }
}
