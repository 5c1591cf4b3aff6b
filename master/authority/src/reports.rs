//! Decides when a restored master has heard enough machines to admit the users.

use std::collections::BTreeSet;
use std::time::Duration;

use mezzo_enrollment::Holder;
use tokio::sync::watch;
use tokio::time::timeout;

/// Time that the other machines get after the first survivor. A running daemon connects within
/// about six seconds.
const STRAGGLER_TIME: Duration = Duration::from_secs(15);

/// The daemons that the leader has heard while the users are held.
#[derive(Debug)]
pub(crate) struct Reports {
    /// The name of this machine.
    own: String,
    progress: watch::Sender<Progress>,
}

#[derive(Debug, Default)]
struct Progress {
    /// The principals of the daemons whose rosters are from before the restore.
    earlier: BTreeSet<String>,
    /// The principals of the daemons that have nothing more to report.
    finished: BTreeSet<String>,
    has_survivor: bool,
}

impl Reports {
    pub(crate) fn new(own: String) -> Self {
        Self { own, progress: watch::Sender::default() }
    }

    /// Notes that the daemon `principal` has a roster from before the restore.
    pub(crate) fn add_earlier_roster(&self, principal: &str) {
        self.progress.send_if_modified(|progress| progress.earlier.insert(principal.to_owned()));
    }

    /// Notes that the daemon `principal` still has access, and nothing more to report.
    pub(crate) fn add_check_in(&self, principal: &str) {
        // This machine's rosters may come from an old archive of keys. The principals of masters
        // and schedulers name no machine.
        let is_remote = Holder::daemon_with(principal).is_some_and(|holder| {
            matches!(holder, Holder::Agent | Holder::Router)
                && holder.principal(&self.own) != principal
        });

        self.progress.send_modify(|progress| {
            progress.has_survivor |= is_remote && progress.earlier.contains(principal);
            progress.finished.insert(principal.to_owned());
        });
    }

    /// Notes daemons that cannot connect, because a roster has shown their removal.
    pub(crate) fn add_removed(&self, principals: impl Iterator<Item = String>) {
        self.progress.send_modify(|progress| progress.finished.extend(principals));
    }

    /// Waits for a survivor without a time limit, and then briefly for the `awaited` daemons.
    /// Returns the number of those daemons that have stayed silent.
    pub(crate) async fn wait(&self, awaited: &BTreeSet<String>) -> usize {
        let mut progress = self.progress.subscribe();
        progress.wait_for(|progress| progress.has_survivor).await.ok();

        let is_complete = |progress: &Progress| awaited.is_subset(&progress.finished);
        timeout(STRAGGLER_TIME, progress.wait_for(is_complete)).await.ok();

        awaited.difference(&progress.borrow().finished).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const YEAR: Duration = Duration::from_secs(365 * 86_400);

    /// Returns the number of silent daemons, or `None` if the users still wait after `time`.
    async fn outcome(reports: &Reports, awaited: &[&str], time: Duration) -> Option<usize> {
        let awaited = BTreeSet::from_iter(awaited.iter().map(ToString::to_string));
        timeout(time, reports.wait(&awaited)).await.ok()
    }

    fn survive(reports: &Reports, principal: &str) {
        reports.add_earlier_roster(principal);
        reports.add_check_in(principal);
    }

    #[tokio::test(start_paused = true)]
    async fn users_wait_without_a_limit_until_another_machine_has_survived() {
        let reports = &Reports::new("m".to_owned());
        for local in ["agent/m", "router/m", "master"] {
            survive(reports, local);
        }
        reports.add_check_in("agent/joined-since");
        reports.add_earlier_roster("agent/removed");
        reports.add_removed(["agent/removed".to_owned()].into_iter());

        for awaited in [&[][..], &["agent/removed"], &["agent/lost"]] {
            assert_eq!(outcome(reports, awaited, YEAR).await, None, "{awaited:?}");
        }

        survive(reports, "agent/a");
        assert_eq!(outcome(reports, &["agent/a"], Duration::from_millis(1)).await, Some(0));
    }

    #[tokio::test(start_paused = true)]
    async fn first_survivor_leaves_time_for_the_other_machines() {
        let reports = &Reports::new("m".to_owned());
        let awaited = ["agent/a", "agent/lost"];
        survive(reports, "agent/a");

        assert_eq!(outcome(reports, &awaited, STRAGGLER_TIME / 2).await, None);
        assert_eq!(outcome(reports, &awaited, YEAR).await, Some(1));
    }
}
