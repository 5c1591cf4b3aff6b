//! Creates, redeems and revokes tokens.

use std::time::Duration;

use ipnet::IpNet;
use mezzo_access::Fingerprint;
use mezzo_enrollment::api::TTL_SECS;
use mezzo_enrollment::{Purpose, Secret, TokenInfo};
use serde::{Deserialize, Serialize};

use super::{Change, Records, not_found};
use crate::error::{AuthorityError, Result, below};

/// Maximum number of stored tokens: two for each possible user.
const TOKENS_MAX: usize = 20_000;
/// Maximum number of a token's networks, which keeps its record small.
const NETWORKS_MAX: usize = 16;
/// Time for which an expired token is kept, so that its refusal can name the reason.
const RETENTION_SECS: u64 = 7 * 24 * 3600;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct TokenRecord {
    pub(super) info: TokenInfo,
    digest: Fingerprint,
    state: TokenState,
    /// See [`Records::restore_id`].
    #[serde(default)]
    restore_id: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum TokenState {
    Valid,
    /// Only the holder of this key can use the token again, to correct its join.
    Used(Fingerprint),
    Revoked,
}

impl TokenRecord {
    /// Checks that the holder of `keys` may use the token. Returns the change that uses it up, if
    /// it works only once.
    pub(super) fn redeem(
        &self,
        now: Duration,
        records: &Records,
        keys: &[Fingerprint],
    ) -> Result<Option<Change>> {
        match self.state {
            // The token may have been used or revoked since the backup.
            _ if self.restore_id != records.restore_id() => Err(AuthorityError::TokenBeforeRestore),
            TokenState::Revoked => Err(AuthorityError::TokenRevoked),
            TokenState::Used(key) if !keys.contains(&key) => Err(AuthorityError::TokenUsed),
            _ if self.has_expired(now) => Err(AuthorityError::TokenExpired),
            _ if self.info.purpose == Purpose::Agent => Ok(None),
            _ => Ok(keys.first().map(|key| self.with_state(TokenState::Used(*key)))),
        }
    }

    pub(super) fn revoke(&self) -> Change {
        self.with_state(TokenState::Revoked)
    }

    pub(super) fn was_used_by(&self, key: Fingerprint) -> bool {
        self.state == TokenState::Used(key)
    }

    fn is_usable(&self, now: Duration, records: &Records) -> bool {
        self.redeem(now, records, &[]).is_ok()
    }

    fn has_expired(&self, now: Duration) -> bool {
        now.as_secs() >= self.info.expires
    }

    fn with_state(&self, state: TokenState) -> Change {
        Change::Token(self.info.id.clone(), Some(Self { state, ..self.clone() }))
    }
}

impl Records {
    pub(crate) fn usable_tokens(&self, now: Duration) -> Vec<&TokenInfo> {
        let usable = self.tokens.values().filter(|token| token.is_usable(now, self));
        usable.map(|token| &token.info).collect()
    }

    pub(crate) fn token(&self, secret: &Secret) -> Result<&TokenRecord> {
        let token = self.tokens.get(&secret.id()).filter(|token| token.digest == secret.digest());
        token.ok_or(AuthorityError::TokenUnknown)
    }

    /// Returns the networks for which a token vouches, unless the token is no longer valid.
    pub(crate) fn vouched_networks(&self, now: Duration, secret: &Secret) -> &[IpNet] {
        match self.token(secret) {
            Ok(token) if token.is_usable(now, self) => &token.info.addresses,
            _ => &[],
        }
    }

    /// Adds a token, and deletes the tokens that expired long ago.
    pub(crate) fn create_token(
        &self,
        now: Duration,
        secret: &Secret,
        purpose: Purpose,
        ttl_secs: u64,
        addresses: Vec<IpNet>,
    ) -> Result<(TokenInfo, Vec<Change>)> {
        let expires = expiry(now, ttl_secs)?;
        if addresses.len() > NETWORKS_MAX {
            return Err(AuthorityError::Limit { items: "networks in a token", max: NETWORKS_MAX });
        }
        if let Purpose::User(name) = &purpose {
            self.user(name)?;
        }

        let is_full = self.tokens.len() >= TOKENS_MAX;
        let obsolete = self.tokens.iter().filter(|(_, token)| {
            if is_full {
                !token.is_usable(now, self)
            } else {
                token.info.expires + RETENTION_SECS < now.as_secs()
            }
        });
        let mut changes = Vec::from_iter(obsolete.map(|(id, _)| Change::Token(id.clone(), None)));
        below(TOKENS_MAX, "valid tokens", self.tokens.len() - changes.len())?;

        let info = TokenInfo { id: secret.id(), purpose, expires, addresses };
        let token = TokenRecord {
            info: info.clone(),
            digest: secret.digest(),
            state: TokenState::Valid,
            restore_id: self.restore_id(),
        };
        changes.push(Change::Token(secret.id(), Some(token)));
        Ok((info, changes))
    }

    pub(crate) fn revoke_token(&self, id: &str) -> Result<Vec<Change>> {
        let token = self.tokens.get(id).ok_or_else(|| not_found("token", id, "cluster token"))?;
        Ok(vec![token.revoke()])
    }
}

/// Checks the lifetime of a new token or CI login, and returns its expiry in seconds since 1970.
pub(super) fn expiry(now: Duration, ttl_secs: u64) -> Result<u64> {
    if !TTL_SECS.contains(&ttl_secs) {
        return Err(AuthorityError::InvalidTtl(ttl_secs));
    }
    Ok(now.as_secs() + ttl_secs)
}
