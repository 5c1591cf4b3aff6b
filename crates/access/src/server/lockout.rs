//! Refuses the requests of removed machines and users, and ends their connections.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::{CurrentRoster, Fingerprint, Principal, Roster};

/// The time at which a master issued a session or a token, in milliseconds since 1970. A request of
/// a session has it as an extension.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct IssuedAt(u64);

impl IssuedAt {
    const NEVER: Self = Self(u64::MAX);
    /// Stands for a certificate or a password, which outlasts the end of its user's sessions.
    const LATEST: Self = Self(u64::MAX - 1);

    pub fn now() -> Self {
        Self(UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64)
    }
}

/// Compares the callers on one connection with the [`Roster`]. The server adds it to each request's
/// extensions.
#[derive(Debug)]
pub struct Lockout {
    roster: watch::Receiver<Arc<Roster>>,
    /// The key in the client's certificate.
    key: Option<Fingerprint>,
    admitted: Mutex<Admitted>,
}

#[derive(Debug, Default)]
struct Admitted {
    /// False until a request passes. A connection of a revoked key stays open, so that its client
    /// can read the reason.
    has_requests: bool,
    /// The callers that are users or have a session or token, each with the time of its oldest
    /// proof.
    users: BTreeMap<Principal, IssuedAt>,
}

impl Lockout {
    pub(crate) fn new(roster: &CurrentRoster, key: Option<Fingerprint>) -> Self {
        Self { roster: roster.subscribe(), key, admitted: Mutex::default() }
    }

    /// Returns whether a request may proceed. `issued_at` is set if a session or an agent token
    /// proved the principal.
    pub(crate) fn admit(&self, principal: Option<&Principal>, issued_at: Option<IssuedAt>) -> bool {
        // The borrow delays changes of the roster, so `removed` cannot miss this caller.
        let roster = self.roster.borrow();
        let earliest = principal.map(|name| valid_from(&roster, name)).unwrap_or_default();
        let is_cut_off = earliest == IssuedAt::NEVER || issued_at.is_some_and(|at| at < earliest);
        if is_cut_off || self.has_revoked_key(&roster) {
            return false;
        }

        let mut admitted = self.admitted.lock();
        admitted.has_requests = true;
        if let Some(user) =
            principal.filter(|name| issued_at.is_some() || roster.users.contains_key(&*name.0))
        {
            let oldest = admitted.users.entry(user.clone()).or_insert(IssuedAt::LATEST);
            *oldest = issued_at.unwrap_or(IssuedAt::LATEST).min(*oldest);
        }
        true
    }

    /// Resolves when a machine or user that has used this connection is removed. Cancel-safe.
    pub async fn removed(&self) {
        let is_removed = |roster: &Arc<Roster>| {
            let Admitted { has_requests, users } = &*self.admitted.lock();
            *has_requests && self.has_revoked_key(roster)
                || users.iter().any(|(user, oldest)| valid_from(roster, user) > *oldest)
        };
        if self.roster.clone().wait_for(is_removed).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Returns false if the client's certificate is revoked. Otherwise a later revocation ends the
    /// connection.
    pub fn admit_certificate(&self) -> bool {
        self.admit(None, None)
    }

    fn has_revoked_key(&self, roster: &Roster) -> bool {
        self.key.is_some_and(|key| roster.revoked_keys.contains_key(&key))
    }
}

/// Returns the earliest time at which a valid session or token of `principal` can have been issued.
fn valid_from(roster: &Roster, principal: &str) -> IssuedAt {
    let cutoff = roster.cutoffs.get(principal);
    cutoff.map(|cutoff| cutoff.added_again_ms.map_or(IssuedAt::NEVER, IssuedAt)).unwrap_or_default()
}
