//! The rules that keep a restore from giving access back.
//!
//! A backup does not show who has lost access since. A restored master therefore:
//!
//! - refuses all tokens from before the restore
//! - refuses the sessions of users, and the logins that the backup lacks
//! - repeats the removals that the roster of a surviving machine shows
//! - holds all users until such a machine has reported, or an operator admits them
//!
//! Root on a master does not wait, and a cluster of one machine always needs the operator. After
//! the first survivor, users wait up to 15 s for the other machines. A survivor that was cut off
//! knows only the removals until then.
//!
//! Newer machines keep their access until their certificates expire, unless a roster revokes them.
//! `mezzo cluster rm --force` locks them out, but cannot check an address for typos. Rules in an
//! operator's own ACLs still apply to a newer user's certificate.
//!
//! A roster keeps the latest 10,000 revocations whose certificates have expired. After the restore
//! of a very old backup, keys with an older revocation work again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mezzo_access::{Cutoff, Fingerprint, KnownLogins, Roster};
use mezzo_enrollment::{Holder, Machine, Member};
use serde::{Deserialize, Serialize};

use super::removals::{OWN_HOLDERS, own_principals};
use super::{Change, Records, not_found};
use crate::error::Result;

/// Number of restores for which a late roster still counts.
const GAPS_MAX: usize = 16;

/// The last restore, recovery or repair of the masters.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Restore {
    /// See [`Leader::restore_id`](crate::Leader::restore_id).
    id: u64,
    /// The time at which the restored master first led, in milliseconds since 1970.
    time_ms: u64,
    /// See [`Roster::gaps`]. An earlier restore's gap stays open, because its master may never have
    /// reached the surviving machines.
    gaps: BTreeMap<u64, u64>,
    holds_users: bool,
}

impl Restore {
    /// Returns the restore with this `id`, if `records` are still those of its backup.
    pub(crate) fn detect(now: Duration, records: &Records, id: u64) -> Option<Self> {
        let is_new = match &records.restore {
            Some(last) => last.id != id,
            // Old data has no record of its restore, but later writes show that it is over.
            None => id != 0 && records.version <= id,
        };
        if !is_new {
            return None;
        }

        let gaps = records.restore.as_ref().map(|last| last.gaps.clone()).unwrap_or_default();
        let mut restore = Self { id, time_ms: now.as_millis() as u64, gaps, holds_users: true };
        restore.set_gap(id, records.version);
        Some(restore)
    }

    pub(super) fn id(&self) -> u64 {
        self.id
    }

    /// Returns whether a roster with this `version` reflects writes that neither the backup nor
    /// an earlier report has brought back.
    pub(crate) fn needs(&self, version: u64) -> bool {
        self.gap_with(version).is_some()
    }

    /// Returns whether a leader has issued the roster with this `version` before this restore. A
    /// roster without a version shows no removals to a restored master.
    pub(crate) fn follows(&self, version: u64) -> bool {
        (1..=self.id).contains(&version)
    }

    /// Returns whether `records` give access to a user or a CI login.
    pub(crate) fn has_users(records: &Records) -> bool {
        !records.users.is_empty() || !records.ci_logins.is_empty()
    }

    /// Returns the principals of the daemons for whose rosters the users wait. `own` is the name of
    /// the restored machine. A machine with a master and without an agent is usually lost.
    pub(crate) fn awaited(records: &Records, own: &str) -> BTreeSet<String> {
        let is_awaited = |member: &&Member| !member.is_gone && member.principal_name() != own;
        let principal = |member: &Member| {
            let has_agent = member.keys.contains_key(&Holder::Agent);
            let holder = if has_agent { Holder::Agent } else { member.main_holder()? };
            (holder != Holder::Master).then(|| holder.principal(member.principal_name()))
        };
        records.machines.values().filter(is_awaited).filter_map(principal).collect()
    }

    pub(crate) fn holds_users(&self) -> bool {
        self.holds_users
    }

    pub(crate) fn release_users(&self) -> Change {
        Change::Restore(Self { holds_users: false, ..self.clone() })
    }

    /// Takes away all access that has ended according to `survivor`, a roster that a leader has
    /// issued. The order of several rosters does not matter.
    pub(crate) fn repeat_removals(
        &self,
        now: Duration,
        records: &Records,
        survivor: &Roster,
    ) -> Vec<Change> {
        let is_newer = self.needs(survivor.version);
        let is_revoked = |key: &Fingerprint| survivor.revoked_keys.contains_key(key);

        // A revocation is final, so it counts whatever the roster's version. These changes come
        // first, because the later changes also cover the certificates since the restore.
        let mut changes = Vec::new();
        for (key, until) in &survivor.revoked_keys {
            if !records.roster.revoked_keys.contains_key(key) {
                changes.push(Change::RevokedKey(*key, Some(*until)));
            }
        }
        for member in records.machines.values() {
            if member.keys.values().any(is_revoked) {
                changes.extend(Self::revoke_machine(now, records, member));
            }
        }

        for user in records.users.values() {
            let is_outdated = is_newer && reflects_write_after(survivor, user.grant_version);
            let grant =
                if is_outdated { survivor.users.get(&user.name) } else { Some(&user.grant) };
            let Some(grant) = grant else {
                changes.extend(records.remove_user(now, user));
                continue;
            };

            let mut current = user.clone();
            if *grant != user.grant {
                current.grant = grant.clone();
                current.grant_version = survivor.version - 1;
            }
            if user.keys.iter().any(is_revoked) {
                changes.extend(records.revoke_keys(now, &current, is_revoked));
            } else if current != *user {
                changes.push(Change::User(user.name.clone(), Some(current)));
            }
        }

        if is_newer {
            changes.extend(Self::revoke_missing_ci_logins(now, records, survivor));
            changes.push(Change::Restore(self.narrowed_by(survivor)));
        }
        changes
    }

    /// Removes `member` and ends its sessions, but admits its principals with other keys. The
    /// machine may have joined again since the backup, or may now run the restored master.
    fn revoke_machine(now: Duration, records: &Records, member: &Member) -> Vec<Change> {
        let added_again_ms = Some(now.as_millis() as u64);
        let cutoff = Cutoff { added_again_ms, until: records.revocation_end(now) };

        let mut changes = records.remove_machine(now, member);
        changes.extend(own_principals(member).map(|name| Change::Cutoff(name, Some(cutoff))));
        changes
    }

    /// Revokes the backup's CI logins that do not work according to `survivor`.
    fn revoke_missing_ci_logins(
        now: Duration,
        records: &Records,
        survivor: &Roster,
    ) -> Vec<Change> {
        let mut changes = Vec::new();
        for login in records.ci_logins.values() {
            if reflects_write_after(survivor, login.added_after())
                && !survivor.users.contains_key(&login.principal())
            {
                changes.push(login.revoke(now, records));
            }
        }
        changes
    }

    /// Refuses the principals of the machine `name`, which has joined after the backup. The masters
    /// do not know its keys, and do not renew its certificates.
    pub(crate) fn lock_out_newer_machine(
        now: Duration,
        records: &Records,
        name: &str,
    ) -> Result<Vec<Change>> {
        let name = Machine::canonical_host(name)?;
        let is_recent = records.restore().is_some_and(|restore| restore.is_recent(now, records));
        // A machine that has moved away from this address still has these principals.
        if !is_recent || records.machine_of_principal(&name).is_some() {
            return Err(not_found("machine", &name, "cluster"));
        }

        let cutoff = Cutoff { added_again_ms: None, until: records.revocation_end(now) };
        let principals = OWN_HOLDERS.map(|holder| holder.principal(&name));
        Ok(principals.map(|principal| Change::Cutoff(principal, Some(cutoff))).into())
    }

    /// Adds the restrictions for users to `roster`.
    pub(super) fn publish(&self, now: Duration, records: &Records, roster: &mut Roster) {
        roster.holds_users = self.holds_users;
        roster.gaps = self.gaps.clone();

        if self.is_recent(now, records) {
            let keys = records.users.values().map(|user| (user.name.clone(), user.keys.clone()));
            roster.known_logins =
                Some(KnownLogins { keys: keys.collect(), sessions_from_ms: self.time_ms });
        }
    }

    /// Returns the gap that contains `version`, as in [`Roster::gaps`].
    fn gap_with(&self, version: u64) -> Option<(u64, u64)> {
        let mut gaps = self.gaps.range(version..).map(|(last, known)| (*last, *known));
        gaps.find(|(_, known)| *known < version)
    }

    /// Returns this restore with the gaps that remain after the report of `survivor`.
    fn narrowed_by(&self, survivor: &Roster) -> Self {
        let mut narrowed = self.clone();
        if let Some((last, known)) = self.gap_with(survivor.version) {
            narrowed.set_gap(last, survivor.version);
            for (other_last, other_known) in survivor.gaps.range(known + 1..) {
                narrowed.set_gap(*other_last, known.max(*other_known));
            }
        }
        narrowed
    }

    fn set_gap(&mut self, last: u64, known: u64) {
        self.gaps.insert(last, known);
        if self.gaps.len() > GAPS_MAX {
            self.gaps.pop_first();
        }
    }

    /// Returns whether certificates from before the restore may still be valid.
    fn is_recent(&self, now: Duration, records: &Records) -> bool {
        now.as_secs() <= records.revocation_end(Duration::from_millis(self.time_ms))
    }
}

/// Returns whether `roster` knows of the write that has followed `version`. A roster must not undo
/// a later decision, or a decision that an earlier restore has lost.
fn reflects_write_after(roster: &Roster, version: u64) -> bool {
    let is_lost = roster.gaps.iter().any(|(last, known)| (*known..*last).contains(&version));
    version < roster.version && !is_lost
}
