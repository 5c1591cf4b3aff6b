//! The workload's part of the [migration](crate::migrations) of unnumbered records.

use super::Workload;
use crate::peerings::Peerings;
use crate::round::Round;

impl Workload {
    /// Adds what release 0.2 did not store: that a job must run, and that a release has used the
    /// data.
    pub fn complete_record(&mut self, round: &mut Round, peerings: &mut Peerings) {
        self.releases.conditions.needs_run |= self.releases.is_untried_migration();

        let target = self.instances.target();
        let started = self.instances().filter(|instance| instance.task.started_at.is_some());
        let current = started.filter(|instance| target.is_current(instance));
        for app in Vec::from_iter(current.map(|instance| instance.app.clone())) {
            self.releases.note_launch(&app);
        }
        self.update_target(round, peerings);
        self.save(&mut round.store);
    }
}
