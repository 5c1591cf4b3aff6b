//! Describes certificates for users and alerts.

use std::collections::BTreeSet;

use mezzo_apps_model::api::{SecretUse, SecretUseKind};
use mezzo_apps_model::certificates::{CertificateState, CertificateStatus, PendingRevocation};
use mezzo_apps_model::{PathId, Timestamp, role_flag};
use mezzo_types::SecretName;

use super::Certificates;
use crate::acme::{Host, Issued};
use crate::demand::CertificateNeed;
use crate::records::{handover_key, host_key, secret_key};
use crate::{OrderObstacle, SecretId};

impl Certificates {
    /// Returns the status of a host. Returns `None` if no route needs or gets a certificate for the
    /// host.
    pub fn status(&self, host: &str, now: Timestamp) -> Option<CertificateStatus> {
        let need = self.demand.of_host(host)?;
        let secret = self.secret_of(host, need);
        let certificate = self.choose(host, secret);
        let failure = match &need.secret {
            Some(id) => self.secret_failure(host, id),
            None if !need.is_required && certificate.is_none() && self.obstacle(host).is_some() => {
                return None;
            }
            None => self.acme_failure(host, now),
        };
        let failure = self.storage_failure(host, need).or(failure);

        let state = match (certificate, &failure) {
            (None, None) => CertificateState::Pending,
            (None, Some(_)) if self.awaits_only_retry(host, need) => CertificateState::Pending,
            (None, Some(_)) => CertificateState::Missing,
            (Some(certificate), _) if certificate.has_expired(now) => CertificateState::Expired,
            (Some(certificate), _) if certificate.is_expiring(now) => CertificateState::Expiring,
            (Some(_), Some(_)) => CertificateState::RenewalFailed,
            (Some(_), None) => CertificateState::Valid,
        };

        let has_problem = state > CertificateState::Pending;
        let problem = failure.or_else(|| has_problem.then(|| renewal_advice(need.secret.as_ref())));
        Some(CertificateStatus {
            host: host.to_owned(),
            state,
            secret: secret.map(|id| match self.copies.get(id) {
                Some(copy) => format!("{}@{}", id.name(), copy.version),
                None => id.reference.clone(),
            }),
            issuer: certificate.and_then(|certificate| certificate.issuer.clone()),
            expires: certificate.map(|certificate| certificate.not_after),
            problem: problem.or_else(|| self.revocation_failure(host)),
        })
    }

    /// Returns the status of each host that an app has for which `is_visible` is true.
    pub fn statuses(
        &self,
        now: Timestamp,
        is_visible: impl Fn(&PathId) -> bool,
    ) -> Vec<CertificateStatus> {
        let visible = self.demand.all().filter(|(app, ..)| is_visible(app));
        let hosts = BTreeSet::from_iter(visible.map(|(_, host, _)| host));
        hosts.into_iter().filter_map(|host| self.status(host, now)).collect()
    }

    /// Returns a status for each host that has no route with TLS, but a valid certificate whose
    /// revocation has failed.
    pub fn unrevoked_without_route(&self) -> impl Iterator<Item = CertificateStatus> {
        let hosts = self.acme.hosts.keys().filter(|host| self.demand.of_host(host).is_none());
        hosts.filter_map(|host| {
            Some(CertificateStatus {
                problem: Some(self.revocation_failure(host)?),
                host: host.clone(),
                state: CertificateState::Valid,
                secret: None,
                issuer: None,
                expires: None,
            })
        })
    }

    /// Returns the hosts whose reissue has not ended, including those of removed routes.
    pub fn pending_revocations(&self, now: Timestamp) -> Vec<PendingRevocation> {
        let mut pending = Vec::new();
        for (name, _) in self.acme.hosts.iter().filter(|(_, host)| host.awaits_revocation()) {
            let problem = match self.demand.of_host(name) {
                Some(need) if need.secret.is_none() => {
                    self.storage_failure(name, need).or_else(|| self.acme_failure(name, now))
                }
                None if self.is_recovering => Some(
                    "a held app may still serve the certificate; adopt the held apps".to_owned(),
                ),
                _ => None,
            };
            let problem = problem.or_else(|| self.revocation_failure(name));
            pending.push(PendingRevocation { host: name.clone(), problem });
        }
        pending
    }

    /// Returns the reason why ACME would give a host no certificate.
    pub fn obstacle(&self, host: &str) -> Option<OrderObstacle> {
        self.suspension.clone().map(OrderObstacle::Storage).or_else(|| self.acme.obstacle(host))
    }

    /// Returns the app, the host and the secret of each route that names a secret.
    pub fn routes_with_secrets(&self) -> impl Iterator<Item = (&PathId, &String, &SecretId)> {
        self.demand.all().filter_map(|(app, host, need)| Some((app, host, need.secret.as_ref()?)))
    }

    /// Returns the hosts that serve their former secret until ACME has issued a certificate.
    pub fn handovers(&self) -> impl Iterator<Item = &str> {
        self.handovers.active.keys().map(String::as_str)
    }

    /// Returns the secret that serves a host, even if no route names that secret any more.
    pub fn serving_secret(&self, host: &str) -> Option<&SecretId> {
        self.secret_of(host, self.demand.of_host(host)?)
    }

    /// Returns the secrets of a role that routes use.
    pub fn secret_uses(&self, role: &str) -> BTreeSet<SecretUse> {
        let mut uses = BTreeSet::new();
        for (app, _, id) in self.routes_with_secrets().filter(|(.., id)| id.role == role) {
            let Ok(SecretName { name, version }) = id.reference.parse() else { continue };
            let kind = if version.is_some() {
                SecretUseKind::Explicit
            } else {
                SecretUseKind::Certificate
            };
            let version = version.or(self.copies.get(id).map(|copy| copy.version));
            uses.insert(SecretUse { name, app: Some(app.clone()), version, kind });
        }
        uses
    }

    /// Returns whether nothing but a temporary failure delays a host's order.
    fn awaits_only_retry(&self, host: &str, need: &CertificateNeed) -> bool {
        need.secret.is_none()
            && self.acme.hosts.get(host).is_some_and(Host::may_recover_soon)
            && !self.acme.waits.contains_key(host)
            && self.obstacle(host).is_none()
            && self.storage_failure(host, need).is_none()
    }

    fn revocation_failure(&self, host: &str) -> Option<String> {
        self.acme.hosts.get(host)?.kept().iter().find_map(Issued::revocation_failure)
    }

    fn storage_failure(&self, host: &str, need: &CertificateNeed) -> Option<String> {
        let key = need.secret.as_ref().map_or_else(|| host_key(host), secret_key);
        let reason = self.journal.refusal(&key).or(self.journal.refusal(&handover_key(host)))?;
        Some(format!(
            "the masters refused to store the certificate of the app {}: {reason}; the scheduler tries again every few minutes",
            need.app
        ))
    }

    fn secret_failure(&self, host: &str, id: &SecretId) -> Option<String> {
        match (self.copies.get(id), &self.suspension) {
            (Some(copy), _) => copy.check_host(host).err().map(|error| error.to_string()),
            (None, Some(reason)) => Some(OrderObstacle::Storage(reason.clone()).to_string()),
            (None, None) => self.copies.load_error(id).map(str::to_owned),
        }
    }

    /// An obstacle matters only once an order is due.
    fn acme_failure(&self, name: &str, now: Timestamp) -> Option<String> {
        let host = self.acme.hosts.get(name);
        let due = host.map_or(now, |host| host.due(self.acme.directory()));
        let wait = self.acme.waits.get(name).map(ToString::to_string);

        match (self.obstacle(name), host.and_then(|host| host.error.as_ref())) {
            (_, None) if due > now => None,
            (Some(obstacle), _) => Some(obstacle.to_string()),
            (None, Some(error)) if due > now => Some(format!(
                "{error}; the next attempt is at {due}, or after `mezzo cluster acme --retry`"
            )),
            (None, Some(error)) => Some(format!(
                "{error}; {}",
                wait.as_deref().unwrap_or("the next attempt is under way")
            )),
            (None, None) => wait,
        }
    }
}

fn renewal_advice(secret: Option<&SecretId>) -> String {
    match secret {
        None => "the renewal is under way".to_owned(),
        Some(id) if id.name() != id.reference => {
            "store a renewed certificate, and name its version with --certificate".to_owned()
        }
        Some(SecretId { role, reference }) => format!(
            "store a renewed certificate with `mezzo secret set {reference} {} --deploy`",
            role_flag(role)
        ),
    }
}
