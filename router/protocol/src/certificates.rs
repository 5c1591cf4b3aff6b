//! The private stream that carries certificates, keys and challenges from the scheduler to a
//! router.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// Path below which a router asks for the answer to a challenge: `PATH/TOKEN?host=HOST`.
pub const CHALLENGES_PATH: &str = "/mezzo/v1/router/challenges";

/// PEM text that includes a private key. `Debug` hides the text. Cheap to clone.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct Pem(Arc<str>);

impl Pem {
    /// Returns the text, which must not be logged.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl From<String> for Pem {
    fn from(text: String) -> Self {
        Self(text.into())
    }
}

impl From<Pem> for String {
    fn from(pem: Pem) -> Self {
        pem.expose().to_owned()
    }
}

impl fmt::Debug for Pem {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Pem(..)")
    }
}

/// An HTTP-01 challenge of ACME.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Challenge {
    pub token: String,
    /// The body of the response.
    pub answer: String,
}

/// The certificates and challenges that a router serves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CertificateSet {
    /// Chains with their keys, by id.
    pub certificates: BTreeMap<String, Pem>,
    /// The id of each host's certificate. A wildcard certificate serves only the hosts that are
    /// listed for it.
    pub hosts: BTreeMap<String, String>,
    /// The open challenge of each host.
    pub challenges: BTreeMap<String, Challenge>,
    /// True if the scheduler's records may be incomplete, as after a restore from a backup.
    pub is_partial: bool,
}

/// A change of a [`CertificateSet`]. `None` removes an entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "camelCase")]
pub enum CertificateUpdate {
    Certificate {
        id: String,
        pem: Option<Pem>,
    },
    Host {
        host: String,
        certificate: Option<String>,
    },
    Challenge {
        host: String,
        challenge: Option<Challenge>,
    },
    /// Ends a batch of changes.
    Synced {
        partial: bool,
    },
    /// An update of a later release.
    #[serde(other)]
    Unknown,
}

impl CertificateSet {
    /// Returns the chain and key for a host.
    pub fn pem(&self, host: &str) -> Option<&Pem> {
        self.certificates.get(self.hosts.get(host)?)
    }

    /// Returns the answer to a host's challenge.
    pub fn answer(&self, host: &str, token: &str) -> Option<&str> {
        let challenge = self.challenges.get(host)?;
        (challenge.token == token).then_some(&challenge.answer)
    }

    /// Returns the batch that turns `old` into this set.
    pub fn updates_since(&self, old: &CertificateSet) -> Vec<CertificateUpdate> {
        let mut updates = Vec::new();
        for (id, pem) in difference(&old.certificates, &self.certificates) {
            updates.push(CertificateUpdate::Certificate { id, pem });
        }
        for (host, certificate) in difference(&old.hosts, &self.hosts) {
            updates.push(CertificateUpdate::Host { host, certificate });
        }
        for (host, challenge) in difference(&old.challenges, &self.challenges) {
            updates.push(CertificateUpdate::Challenge { host, challenge });
        }
        updates.push(CertificateUpdate::Synced { partial: self.is_partial });
        updates
    }

    /// Gives the `hosts` the certificates that they have in `served`, if any.
    pub fn keep_hosts(&mut self, served: &CertificateSet, hosts: &[String]) {
        for host in hosts {
            if let Some(id) = served.hosts.get(host)
                && let Some(pem) = served.certificates.get(id)
            {
                self.hosts.insert(host.clone(), id.clone());
                self.certificates.insert(id.clone(), pem.clone());
            }
        }
    }

    fn add_missing_hosts(&mut self, served: &CertificateSet) {
        for (host, id) in &served.hosts {
            if !self.hosts.contains_key(host)
                && let Some(pem) = served.certificates.get(id)
            {
                self.hosts.insert(host.clone(), id.clone());
                self.certificates.entry(id.clone()).or_insert_with(|| pem.clone());
            }
        }
    }
}

/// Collects the updates of one connection.
#[derive(Debug, Default)]
pub struct CertificateFeed(CertificateSet);

impl CertificateFeed {
    /// Returns the successor of `served` at the end of each batch. A partial set takes no
    /// certificate from a host.
    pub fn apply(
        &mut self,
        update: CertificateUpdate,
        served: &CertificateSet,
    ) -> Option<CertificateSet> {
        let set = &mut self.0;
        match update {
            CertificateUpdate::Certificate { id, pem } => replace(&mut set.certificates, id, pem),
            CertificateUpdate::Host { host, certificate } => {
                replace(&mut set.hosts, host, certificate);
            }
            CertificateUpdate::Challenge { host, challenge } => {
                replace(&mut set.challenges, host, challenge);
            }
            CertificateUpdate::Synced { partial } => {
                let mut next = CertificateSet { is_partial: partial, ..set.clone() };
                if partial {
                    next.add_missing_hosts(served);
                }
                return Some(next);
            }
            CertificateUpdate::Unknown => {}
        }
        None
    }
}

fn difference<T: Clone + PartialEq>(
    old: &BTreeMap<String, T>,
    new: &BTreeMap<String, T>,
) -> Vec<(String, Option<T>)> {
    let removed = old.keys().filter(|key| !new.contains_key(*key));
    let changed = new.keys().filter(|key| old.get(*key) != new.get(*key));
    removed.chain(changed).map(|key| (key.clone(), new.get(key).cloned())).collect()
}

fn replace<T>(map: &mut BTreeMap<String, T>, key: String, value: Option<T>) {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set_of(hosts: &[(&str, &str)]) -> CertificateSet {
        let mut set = CertificateSet::default();
        for &(host, id) in hosts {
            set.hosts.insert(host.to_owned(), id.to_owned());
            set.certificates.insert(id.to_owned(), format!("key of {id}").into());
        }
        set
    }

    fn transfer(old: &CertificateSet, new: &CertificateSet) -> Option<CertificateSet> {
        let text = serde_json::to_string(&new.updates_since(old)).unwrap();
        let updates: Vec<CertificateUpdate> = serde_json::from_str(&text).unwrap();
        let mut feed = CertificateFeed(old.clone());
        updates.into_iter().find_map(|update| feed.apply(update, old))
    }

    #[test]
    fn sends_only_changes() {
        let old = set_of(&[("a", "wildcard"), ("b", "single")]);
        let new = set_of(&[("a", "wildcard"), ("c", "wildcard")]);
        assert_eq!(new.updates_since(&old).len(), 4);
        assert_eq!(transfer(&old, &new), Some(new));
        assert!(!format!("{old:?}").contains("key of"));
    }

    #[test]
    fn kept_host_ignores_a_certificate_with_another_or_the_same_id() {
        let old = set_of(&[("a", "1"), ("b", "2"), ("c", "3")]);
        let mut new = set_of(&[("a", "4"), ("b", "2"), ("c", "5")]);
        new.certificates.insert("2".to_owned(), "another key".to_owned().into());

        new.keep_hosts(&old, &["a", "b", "unknown"].map(String::from));
        assert_eq!([new.pem("a"), new.pem("b")], [old.pem("a"), old.pem("b")]);
        assert_ne!(new.pem("c"), old.pem("c"));
    }

    #[test]
    fn partial_set_keeps_certificates_of_unlisted_hosts() {
        let old = set_of(&[("a", "1"), ("b", "2")]);
        let new = CertificateSet { is_partial: true, ..set_of(&[("a", "3")]) };
        let served = transfer(&old, &new).unwrap();
        assert_eq!([served.pem("a"), served.pem("b")], [new.pem("a"), old.pem("b")]);
    }
}
