//! The users, revocations and masters of a cluster that `mezzo cluster init` has created.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_authorization::Users;
use mezzo_tls::Revocations;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio_rustls::rustls::pki_types::CertificateDer;

use crate::Fingerprint;

/// The document that the leading master sends to all daemons. It lists no agents, so a new agent
/// does not change it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Roster {
    /// The `host:port` of each master.
    pub masters: Vec<String>,
    pub users: Users,
    /// The keys of removed machines and logins; for a CI login, the digest of its secret. Each
    /// entry is kept at least until its time, in seconds since 1970.
    pub revoked_keys: BTreeMap<Fingerprint, u64>,
    /// The users, machines and CI logins whose sessions have ended, by principal.
    pub cutoffs: BTreeMap<String, Cutoff>,
    /// A version of the masters' key-value store. The roster reflects all writes up to that
    /// version. It is 0 in a stored roster without a version.
    pub version: u64,
    /// The writes that restores have lost, and that this roster does not reflect: the last version
    /// of each range, and the version that precedes the range.
    pub gaps: BTreeMap<u64, u64>,
    /// Proves to a restored master that a leader has issued the version, the gaps, the users and
    /// the revoked keys.
    pub seal: Option<Fingerprint>,
    /// True while a restored master collects the rosters of the surviving machines. All users and
    /// CI logins must wait.
    pub holds_users: bool,
    /// Set after a restore, until all certificates from before that restore have expired.
    pub known_logins: Option<KnownLogins>,
}

/// The only certificates and sessions of users that are valid after a restore. The masters could
/// neither list nor revoke a login that their backup lacks.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct KnownLogins {
    /// The keys of each user's computers.
    pub keys: BTreeMap<String, BTreeSet<Fingerprint>>,
    /// The time from which the sessions of these users are valid, in milliseconds since 1970.
    pub sessions_from_ms: u64,
}

/// Revokes the sessions and agent tokens of a removed user. These name only a principal, which may
/// be added again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cutoff {
    /// The time from which new sessions are valid, in milliseconds since 1970: the name was added
    /// again, or one of its logins was revoked. `None` refuses the principal altogether.
    pub added_again_ms: Option<u64>,
    /// The time until which this entry is kept, in seconds since 1970.
    pub until: u64,
}

/// The latest roster that this process has received; empty with an operator's own CA. Clones share
/// it.
#[derive(Debug, Clone, Default)]
pub struct CurrentRoster {
    roster: watch::Sender<Arc<Roster>>,
    users: watch::Sender<Arc<Users>>,
}

impl CurrentRoster {
    pub fn snapshot(&self) -> Arc<Roster> {
        Arc::clone(&self.roster.borrow())
    }

    pub fn subscribe(&self) -> watch::Receiver<Arc<Roster>> {
        self.roster.subscribe()
    }

    /// Returns a receiver that is notified only when the users change.
    pub fn users(&self) -> watch::Receiver<Arc<Users>> {
        self.users.subscribe()
    }

    /// Replaces the roster, and returns whether it has changed.
    pub fn replace(&self, roster: &Roster) -> bool {
        update(&self.users, &roster.users);
        update(&self.roster, roster)
    }
}

fn update<T: Clone + PartialEq>(sender: &watch::Sender<Arc<T>>, value: &T) -> bool {
    sender.send_if_modified(|current| {
        let is_new = **current != *value;
        if is_new {
            *current = Arc::new(value.clone());
        }
        is_new
    })
}

impl Revocations for CurrentRoster {
    fn is_revoked(&self, certificate: &CertificateDer<'_>) -> bool {
        let key = Fingerprint::of_key_in(certificate);
        key.is_some_and(|key| self.roster.borrow().revoked_keys.contains_key(&key))
    }
}
