//! A login for pipelines: a secret with its own principal, and a part of its owner's rights.

use std::net::IpAddr;
use std::time::Duration;

use mezzo_access::{Cutoff, Fingerprint, Roster};
use mezzo_authorization::{Grant, ci_principal};
use mezzo_enrollment::{Login, NewCiLogin, Origin, Secret, check_user_name, short_id};
use serde::{Deserialize, Serialize};

use super::removals::MARGIN;
use super::tokens::expiry;
use super::{Change, Records};
use crate::error::{AuthorityError, Result};

/// The record never changes. Its rights follow from the time, the owner and the revocations, so an
/// expiry needs no write, and a wrong clock or a mistyped role does no lasting harm.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct CiLogin {
    digest: Fingerprint,
    owner: String,
    name: String,
    grant: Grant,
    origin: Origin,
    expires: u64,
    /// See [`NewCiLogin::long_lived`].
    #[serde(default)]
    long_lived: bool,
    /// The version of the records before this login was added.
    #[serde(default)]
    added_after: u64,
}

impl CiLogin {
    /// Checks the name and the lifetime of a login that `owner` has requested from `address`.
    pub(crate) fn new(
        now: Duration,
        secret: &Secret,
        owner: &str,
        address: IpAddr,
        NewCiLogin { name, grant, ttl_secs, long_lived }: NewCiLogin,
    ) -> Result<Self> {
        if check_user_name(&name).is_err() {
            return Err(AuthorityError::LoginName(name));
        }
        let expires = expiry(now, ttl_secs)?;
        let origin = Origin { time: now.as_secs(), address };
        Ok(Self {
            digest: secret.digest(),
            owner: owner.to_owned(),
            name,
            grant,
            origin,
            expires,
            long_lived,
            added_after: 0,
        })
    }

    /// Returns the change that adds this new login to `records`.
    pub(super) fn add_to(self, records: &Records) -> Change {
        Change::CiLogin(self.digest, Some(Self { added_after: records.version, ..self }))
    }

    pub(super) fn added_after(&self) -> u64 {
        self.added_after
    }

    pub(super) fn digest(&self) -> Fingerprint {
        self.digest
    }

    pub(super) fn owner(&self) -> &str {
        &self.owner
    }

    /// Returns the expiry, as the time since 1970.
    pub(crate) fn expires(&self) -> Duration {
        Duration::from_secs(self.expires)
    }

    /// Returns the lifetime of a new certificate. The certificate ends with the login, also on a
    /// daemon that cannot reach the leader.
    pub(crate) fn certificate_lifetime(&self, now: Duration, records: &Records) -> Duration {
        let remaining = self.expires().saturating_sub(now);
        if self.long_lived { remaining } else { remaining.min(records.certificate_lifetime) }
    }

    /// Returns the principal. It contains the id, so that no later login revives the certificates
    /// and sessions of this login.
    pub(crate) fn principal(&self) -> String {
        ci_principal(&self.owner, &format!("{}-{}", self.name, short_id(self.digest)))
    }

    /// Returns whether `limit` includes all rights that were requested.
    pub(super) fn is_within(&self, limit: &Grant) -> bool {
        self.grant.limited_to(limit).as_ref() == Some(&self.grant)
    }

    /// Returns the current rights, or the reason for which the login does not work.
    pub(crate) fn rights(&self, now: Duration, records: &Records) -> Result<Grant> {
        if records.roster.revoked_keys.contains_key(&self.digest) {
            return Err(AuthorityError::LoginRevoked);
        }
        if now >= self.expires() {
            return Err(AuthorityError::LoginExpired);
        }

        let limit = records.grant_of_owner(&self.owner).ok_or(AuthorityError::LoginRevoked)?;
        self.grant
            .limited_to(&limit)
            .ok_or_else(|| AuthorityError::LoginSuspended(self.owner.clone()))
    }

    /// Adds the login to `roster` as a user or as a removed user.
    pub(super) fn publish(&self, now: Duration, records: &Records, roster: &mut Roster) {
        if let Ok(grant) = self.rights(now, records) {
            roster.users.insert(self.principal(), grant);
        } else {
            let cutoff = Cutoff { added_again_ms: None, until: self.kept_until(records) };
            roster.cutoffs.insert(self.principal(), cutoff);
        }
    }

    /// Returns `None` if the login has ended.
    pub(super) fn describe(&self, now: Duration, records: &Records) -> Option<Login> {
        let grant = match self.rights(now, records) {
            Ok(grant) => Some(grant),
            Err(AuthorityError::LoginSuspended(_)) => None,
            Err(_) => return None,
        };
        Some(Login {
            id: short_id(self.digest),
            owner: self.owner.clone(),
            name: Some(self.name.clone()),
            grant,
            origin: Some(self.origin),
            expires: Some(self.expires),
        })
    }

    /// Revokes the digest like a key, so that the revocation also survives a restore.
    pub(super) fn revoke(&self, now: Duration, records: &Records) -> Change {
        let mut until = self.kept_until(records);
        if !self.long_lived {
            until = until.min(records.revocation_end(now));
        }
        Change::RevokedKey(self.digest, Some(until))
    }

    /// Returns the time at which all certificates and sessions have expired, in seconds since 1970.
    /// The revocation must not be deleted before the record.
    pub(super) fn kept_until(&self, records: &Records) -> u64 {
        let revocation = records.roster.revoked_keys.get(&self.digest).copied();
        revocation.unwrap_or(self.expires + MARGIN.as_secs())
    }
}
