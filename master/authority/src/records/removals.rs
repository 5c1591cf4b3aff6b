//! Removes machines and users, and revokes their keys.

use std::time::Duration;

use mezzo_access::{Cutoff, Fingerprint, Roster};
use mezzo_enrollment::{Holder, Member, Purpose, User};

use super::{Change, Logins, Records};

/// Time for which a revocation outlasts the last certificate. It covers clock skew, and the 12
/// hours of a session.
pub(super) const MARGIN: Duration = Duration::from_hours(24);

impl Records {
    pub(crate) fn remove_machine(&self, now: Duration, member: &Member) -> Vec<Change> {
        // A master renews its own certificate, so that certificate never expires.
        let until = if member.is_master() { u64::MAX } else { self.revocation_end(now) };
        let revocations = member.keys.values().map(|key| Change::RevokedKey(*key, Some(until)));
        let cutoff = Cutoff { added_again_ms: None, until: self.revocation_end(now) };
        let cutoffs = own_principals(member).map(|name| Change::Cutoff(name, Some(cutoff)));
        let admin = Holder::Admin.principal(member.principal_name());
        revocations
            .chain(cutoffs)
            .chain(Logins::new(self, now).revoke_owned_by(&admin))
            .chain([Change::Machine(member.machine.name.clone(), None)])
            .collect()
    }

    pub(crate) fn remove_user(&self, now: Duration, User { name, keys, .. }: &User) -> Vec<Change> {
        let until = self.revocation_end(now);
        let cutoff = Cutoff { added_again_ms: None, until };
        let mut changes =
            vec![Change::User(name.clone(), None), Change::Cutoff(name.clone(), Some(cutoff))];
        changes.extend(keys.iter().map(|key| Change::RevokedKey(*key, Some(until))));
        changes.extend(self.revoke_tokens_of(name));
        changes.extend(Logins::new(self, now).revoke_owned_by(name));
        changes
    }

    fn revoke_tokens_of(&self, user: &str) -> Vec<Change> {
        let purpose = Purpose::User(user.to_owned());
        let tokens = self.tokens.values().filter(|token| token.info.purpose == purpose);
        tokens.map(|token| token.revoke()).collect()
    }

    /// Revokes the keys of `user` that `is_revoked` selects, and keeps the user.
    pub(super) fn revoke_keys(
        &self,
        now: Duration,
        user: &User,
        is_revoked: impl Fn(&Fingerprint) -> bool,
    ) -> Vec<Change> {
        let mut remaining = user.clone();
        let mut changes = vec![self.end_sessions(now, user)];
        for key in user.keys.iter().filter(|key| is_revoked(key)) {
            remaining.keys.remove(key);
            remaining.origins.remove(key);
            changes.push(Change::RevokedKey(*key, Some(self.revocation_end(now))));

            // The key's token could outlast the revocation, and would admit the key again.
            let tokens = self.tokens.values().filter(|token| token.was_used_by(*key));
            changes.extend(tokens.map(|token| token.revoke()));
        }

        changes.push(Change::User(user.name.clone(), Some(remaining)));
        changes
    }

    /// Ends all browser sessions and agent tokens of a user, because they do not name their login.
    pub(crate) fn end_sessions(&self, now: Duration, user: &User) -> Change {
        let added_again_ms = Some(now.as_millis() as u64);
        let cutoff = Cutoff { added_again_ms, until: self.revocation_end(now) };
        Change::Cutoff(user.name.clone(), Some(cutoff))
    }

    /// Notes a change of a user's rights in the roster, so that a restore cannot undo the change.
    /// Ends no session.
    pub(super) fn renew_cutoff(&self, now: Duration, user: &User) -> Change {
        let earlier = self.roster.cutoffs.get(&user.name);
        let added_again_ms = earlier.map_or(Some(0), |cutoff| cutoff.added_again_ms);
        let cutoff = Cutoff { added_again_ms, until: self.revocation_end(now) };
        Change::Cutoff(user.name.clone(), Some(cutoff))
    }

    /// Deletes the revocations and CI logins whose certificates and sessions have expired.
    pub(crate) fn prune(&self, now: Duration) -> Vec<Change> {
        let Roster { revoked_keys, cutoffs, .. } = &self.roster;
        let keys = revoked_keys.iter().filter(|(_, until)| **until < now.as_secs());
        let cutoffs = cutoffs.iter().filter(|(_, cutoff)| cutoff.until < now.as_secs());
        let keys = keys.map(|(key, _)| Change::RevokedKey(*key, None));
        let cutoffs = cutoffs.map(|(name, _)| Change::Cutoff(name.clone(), None));
        keys.chain(cutoffs).chain(Logins::new(self, now).prune()).collect()
    }

    /// Repeats the removals that this master's stored roster shows and the records lack. Restoring
    /// an older backup would otherwise bring those machines, users, rights and tokens back.
    pub(crate) fn repeat_removals(&self, now: Duration, stored: &Roster) -> Vec<Change> {
        let is_lost = |key: &Fingerprint| {
            stored.revoked_keys.get(key).is_some_and(|until| *until >= now.as_secs())
                && !self.roster.revoked_keys.contains_key(key)
        };
        let keys = stored.revoked_keys.iter().filter(|(key, _)| is_lost(key));
        let machines = self.machines.values().filter(|member| member.keys.values().any(is_lost));
        let mut changes =
            Vec::from_iter(keys.map(|(key, until)| Change::RevokedKey(*key, Some(*until))));
        changes.extend(machines.flat_map(|member| self.remove_machine(now, member)));
        let tokens = self.tokens.values().filter(|token| is_lost(&token.digest));
        changes.extend(tokens.map(|token| token.revoke()));

        // Only the cutoff shows new rights, or the removal of a user without keys in the backup.
        let is_affected = |user: &&User| {
            user.keys.iter().any(is_lost) || self.lacks_cutoff(now, stored, &user.name)
        };
        for user in self.users.values().filter(is_affected) {
            // A user with other keys and other rights may be a namesake of a removed user.
            let has_lost_all_keys = !user.keys.is_empty() && user.keys.iter().all(is_lost);
            if let Some(grant) = stored.users.get(&user.name)
                && (*grant == user.grant || !has_lost_all_keys)
            {
                let user = User { grant: grant.clone(), ..user.clone() };
                changes.extend(self.revoke_keys(now, &user, is_lost));
                // A revoked login may have used a token that is unused in the backup.
                changes.extend(self.revoke_tokens_of(&user.name));
            } else {
                changes.extend(self.remove_user(now, user));
            }
        }
        changes
    }

    /// Returns whether `stored` has a later cutoff for `principal` than the records.
    fn lacks_cutoff(&self, now: Duration, stored: &Roster, principal: &str) -> bool {
        let until = |roster: &Roster| roster.cutoffs.get(principal).map(|cutoff| cutoff.until);
        until(stored) >= Some(now.as_secs()) && until(stored) > until(&self.roster)
    }

    pub(super) fn revocation_end(&self, now: Duration) -> u64 {
        (now + self.certificate_lifetime + MARGIN).as_secs()
    }
}

/// Returns the principals that a machine does not share with other machines.
pub(super) fn own_principals(member: &Member) -> impl Iterator<Item = String> {
    let holders = member
        .keys
        .keys()
        .filter(|holder| matches!(holder, Holder::Admin | Holder::Agent | Holder::Router));
    holders.map(|holder| holder.principal(member.principal_name()))
}
