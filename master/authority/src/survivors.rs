//! Collects the rosters of the machines that have outlived the masters.

use std::sync::Arc;

use mezzo_access::Roster;

use crate::error::{AuthorityError, Result};
use crate::records::Restore;
use crate::reports::Reports;
use crate::store::{Store, now};

/// The I/O around [`Restore`].
#[derive(Debug)]
pub(crate) struct Survivors {
    store: Arc<Store>,
    /// The name of this machine.
    own: String,
    /// Filled only while the users are held.
    reports: Reports,
}

impl Survivors {
    pub(crate) fn new(store: Arc<Store>, own: String) -> Self {
        Self { store, reports: Reports::new(own.clone()), own }
    }

    /// Checks that the daemon `principal` may replace its roster, which has this `version`.
    pub(crate) async fn check_in(&self, principal: &str, version: Option<u64>) -> Result<()> {
        let records = self.store.lock().await?;
        let Some(restore) = records.restore() else { return Ok(()) };
        if version.is_some_and(|version| restore.needs(version)) {
            return Err(AuthorityError::RosterNeeded);
        }

        if restore.holds_users() {
            if version.is_some_and(|version| restore.follows(version)) {
                self.reports.add_earlier_roster(principal);
            }
            self.reports.add_check_in(principal);
        }
        Ok(())
    }

    /// Repeats the removals in the `roster` of the daemon `principal`.
    pub(crate) async fn report(&self, principal: &str, roster: &Roster) -> Result<()> {
        self.store.seal_key().verify(roster)?;
        let records = self.store.lock().await?;
        let Some(restore) = records.restore() else { return Ok(()) };
        if restore.holds_users() && restore.follows(roster.version) {
            self.reports.add_earlier_roster(principal);
        }
        if !restore.needs(roster.version) {
            return Ok(());
        }

        let changes = restore.repeat_removals(now(), &records, roster);
        let before = Restore::awaited(&records, &self.own);
        let records = self.store.commit(records, changes).await?;
        tracing::info!(daemon = principal, "repeated the removals that the restored backup lacks");

        if records.restore().is_some_and(Restore::holds_users) {
            let after = Restore::awaited(&records, &self.own);
            self.reports.add_removed(before.difference(&after).cloned());
        }
        Ok(())
    }

    /// Ends the hold after a restore, when the surviving machines have reported.
    pub(crate) async fn release_after_reports(&self) -> Result<()> {
        let records = self.store.lock().await?;
        if !records.restore().is_some_and(Restore::holds_users) {
            return Ok(());
        }
        let has_users = Restore::has_users(&records);
        let awaited = Restore::awaited(&records, &self.own);
        drop(records);

        if has_users {
            tracing::warn!(
                "users have no access until a surviving agent or router has reported the removals \
                 since the backup; if no other machine has survived, repeat those removals, and \
                 run `mezzo users admit`"
            );
            let silent = self.reports.wait(&awaited).await;
            if silent > 0 {
                tracing::warn!(
                    silent,
                    expected = awaited.len(),
                    "admitting the users of the restored backup, although some machines have not \
                     reported their removals; check `mezzo logins ls` and `mezzo cluster ls`"
                );
            }
        }
        self.release().await
    }

    /// Ends the hold after a restore now.
    pub(crate) async fn release(&self) -> Result<()> {
        let records = self.store.lock().await?;
        let holding = records.restore().filter(|restore| restore.holds_users());
        let changes = Vec::from_iter(holding.map(Restore::release_users));
        self.store.commit(records, changes).await?;
        Ok(())
    }
}
