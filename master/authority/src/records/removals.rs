//! Removes machines and users, and revokes their keys.
//!
//! Sessions and tokens for agents end with a removal, and stay invalid if the name is added again.
//! Revoking one computer also ends all browser sessions of its user. A leader whose disk is full
//! refuses removals. `mezzo master leave` alone revokes nothing.
//!
//! An agent that has not joined with a token has no record here. To lock it out, an operator denies
//! its principal `register_agents`, restarts the masters, and marks the agent gone.

use std::time::Duration;

use mezzo_access::{Cutoff, Fingerprint, Roster};
use mezzo_enrollment::{Holder, Member, Purpose, User};

use super::{Change, Logins, Records};

/// Time for which a revocation outlasts the last certificate. It covers clock skew, and the 12
/// hours of a session.
pub(super) const MARGIN: Duration = Duration::from_hours(24);
/// Number of revocations that outlast their certificates. A key needs no certificate to renew, so
/// it would work again after the restore of an old backup. Each takes 60 bytes in every roster.
pub(super) const EXPIRED_REVOCATIONS_MAX: usize = 10_000;
/// The holders whose principals contain the name of their machine.
pub(super) const OWN_HOLDERS: [Holder; 3] = [Holder::Admin, Holder::Agent, Holder::Router];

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

    /// Deletes the cutoffs and CI logins whose certificates and sessions have expired, and the
    /// oldest revocations of keys without a valid certificate.
    pub(crate) fn prune(&self, now: Duration) -> Vec<Change> {
        let Roster { revoked_keys, cutoffs, .. } = &self.roster;
        let is_expired = |until: u64| until < now.as_secs();
        let mut keys = Vec::from_iter(revoked_keys.iter().filter(|(_, until)| is_expired(**until)));
        keys.sort_by_key(|(_, until)| **until);
        keys.truncate(keys.len().saturating_sub(EXPIRED_REVOCATIONS_MAX));

        let cutoffs = cutoffs.iter().filter(|(_, cutoff)| is_expired(cutoff.until));
        let keys = keys.into_iter().map(|(key, _)| Change::RevokedKey(*key, None));
        let cutoffs = cutoffs.map(|(name, _)| Change::Cutoff(name.clone(), None));
        keys.chain(cutoffs).chain(Logins::new(self, now).prune()).collect()
    }

    pub(super) fn revocation_end(&self, now: Duration) -> u64 {
        (now + self.certificate_lifetime + MARGIN).as_secs()
    }
}

/// Returns the principals that a machine does not share with other machines.
pub(super) fn own_principals(member: &Member) -> impl Iterator<Item = String> {
    let holders = member.keys.keys().filter(|holder| OWN_HOLDERS.contains(holder));
    holders.map(|holder| holder.principal(member.principal_name()))
}
