//! The logins of all kinds: users' computers and CI logins.

use std::time::Duration;

use mezzo_access::{Fingerprint, Roster};
use mezzo_authorization::Grant;
use mezzo_enrollment::{Login, Secret, User, short_id};

use super::{Change, CiLogin, Records, not_found};
use crate::error::{AuthorityError, Result, below};

/// Maximum number of an owner's CI logins. Ended logins count while they are in every daemon's
/// roster. That lasts until a day after the expiry, or until the revocation is deleted.
const CI_LOGINS_MAX: usize = 50;

/// A view of the records at one time.
pub(crate) struct Logins<'a> {
    records: &'a Records,
    now: Duration,
}

impl<'a> Logins<'a> {
    pub(crate) fn new(records: &'a Records, now: Duration) -> Self {
        Self { records, now }
    }

    /// Returns the logins that have not ended.
    pub(crate) fn list(&self) -> impl Iterator<Item = Login> {
        let computers = self.computers().map(|(user, key)| Login {
            id: short_id(key),
            owner: user.name.clone(),
            name: None,
            grant: Some(user.grant.clone()),
            origin: user.origins.get(&key).copied(),
            expires: None,
        });
        computers.chain(self.ci_logins().filter_map(|login| login.describe(self.now, self.records)))
    }

    /// Refuses to take rights from the CI logins of `owner`, unless the caller has `accepted` just
    /// that harm. Without a new `grant`, the owner is removed.
    pub(crate) fn check_new_grant(
        &self,
        owner: &str,
        grant: Option<&Grant>,
        accepted: Option<&str>,
    ) -> Result<()> {
        let is_harmed = |login: &Login| match (grant, &login.grant) {
            (Some(limit), Some(own)) => own.limited_to(limit).as_ref() != Some(own),
            (limit, _) => limit.is_none(),
        };
        let owned = self.owned_by(owner).filter_map(|login| login.describe(self.now, self.records));
        let mut names = Vec::from_iter(owned.filter(is_harmed).filter_map(|login| login.name));
        names.sort();

        let effect = if grant.is_some() { "lose rights too" } else { "end" };
        let harm = format!("the CI logins of {owner} {effect}: {}", names.join(", "));
        if names.is_empty() || accepted == Some(&harm) {
            return Ok(());
        }
        Err(AuthorityError::Harm(harm))
    }

    pub(crate) fn with_secret(&self, secret: &Secret) -> Result<&'a CiLogin> {
        self.records.ci_logins.get(&secret.digest()).ok_or(AuthorityError::LoginUnknown)
    }

    /// Adds a CI login, and deletes obsolete records.
    pub(crate) fn add(&self, login: CiLogin) -> Result<(Login, Vec<Change>)> {
        let denied = AuthorityError::Denied("users, and root on a master, may create logins");
        let limit = self.records.grant_of_owner(login.owner()).ok_or(denied)?;
        if !login.is_within(&limit) {
            return Err(AuthorityError::LoginTooWide);
        }

        let kept = self.owned_by(login.owner()).filter(|other| !self.is_obsolete(other));
        below(CI_LOGINS_MAX, "current and recently ended CI logins of one user", kept.count())?;

        let added = login.describe(self.now, self.records).ok_or(AuthorityError::LoginExpired)?;
        let mut changes = self.records.prune(self.now);
        changes.push(login.add_to(self.records));
        Ok((added, changes))
    }

    /// Revokes the login with this id, if the caller `may_manage` that login.
    pub(crate) fn revoke(
        &self,
        id: &str,
        may_manage: impl Fn(&Login) -> bool,
    ) -> Result<(Login, Vec<Change>)> {
        let login = self.list().find(|login| login.id == id && may_manage(login));
        let login = login.ok_or_else(|| not_found("login", id, "logins"))?;
        let has_id = |digest: &Fingerprint| short_id(*digest) == id;

        let mut changes = self.records.prune(self.now);
        if let Some(ci) = self.owned_by(&login.owner).find(|ci| has_id(&ci.digest())) {
            changes.push(ci.revoke(self.now, self.records));
        } else {
            changes.extend(self.records.revoke_keys(
                self.now,
                self.records.user(&login.owner)?,
                has_id,
            ));
        }
        Ok((login, changes))
    }

    /// Revokes the CI logins of a removed owner, whose name may be added again.
    pub(super) fn revoke_owned_by(&self, owner: &str) -> Vec<Change> {
        self.owned_by(owner).map(|login| login.revoke(self.now, self.records)).collect()
    }

    /// Deletes the CI logins whose certificates and sessions have expired, with their revocations.
    pub(super) fn prune(&self) -> Vec<Change> {
        let obsolete = self.ci_logins().filter(|login| self.is_obsolete(login));
        let delete = |digest| [Change::CiLogin(digest, None), Change::RevokedKey(digest, None)];
        obsolete.flat_map(|login| delete(login.digest())).collect()
    }

    /// Returns the roster for the daemons: the stored roster with the CI logins, and with the
    /// restrictions after a restore.
    pub(crate) fn roster(&self) -> Roster {
        let mut roster = self.records.roster.clone();
        for login in self.ci_logins() {
            login.publish(self.now, self.records, &mut roster);
        }
        if let Some(restore) = &self.records.restore {
            restore.publish(self.now, self.records, &mut roster);
        }
        roster
    }

    /// Returns the time until the next expiry changes the [roster](Self::roster).
    pub(crate) fn next_expiry(&self) -> Option<Duration> {
        self.ci_logins().filter_map(|login| login.expires().checked_sub(self.now)).min()
    }

    fn computers(&self) -> impl Iterator<Item = (&User, Fingerprint)> {
        self.records.users.values().flat_map(|user| user.keys.iter().map(move |key| (user, *key)))
    }

    fn ci_logins(&self) -> impl Iterator<Item = &CiLogin> {
        self.records.ci_logins.values()
    }

    fn owned_by(&self, owner: &str) -> impl Iterator<Item = &CiLogin> {
        self.ci_logins().filter(move |login| login.owner() == owner)
    }

    fn is_obsolete(&self, login: &CiLogin) -> bool {
        login.kept_until(self.records) < self.now.as_secs()
    }
}
