//! Chooses the certificate of each host. A secret serves only the hosts whose routes name it, even
//! if it covers more.

use mezzo_apps_model::Timestamp;
use mezzo_router_protocol::CertificateSet;

use super::Certificates;
use crate::demand::CertificateNeed;
use crate::records::{handover_key, host_key, secret_key};
use crate::{Certificate, SecretId};

impl Certificates {
    /// Returns the secret that serves a host, or `None` for ACME.
    pub(super) fn secret_of<'a>(
        &'a self,
        host: &str,
        need: &'a CertificateNeed,
    ) -> Option<&'a SecretId> {
        need.secret.as_ref().or_else(|| Some(&self.handovers.active.get(host)?.secret))
    }

    pub(super) fn choose(&self, host: &str, secret: Option<&SecretId>) -> Option<&Certificate> {
        let Some(id) = secret else { return self.acme.certificate(host) };
        let certificate = &self.copies.get(id)?.certificate;
        certificate.covers(host).then_some(certificate)
    }

    pub(super) fn choose_all(&self, now: Timestamp) -> CertificateSet {
        let mut set =
            CertificateSet { is_partial: self.is_recovering, ..CertificateSet::default() };
        for (host, need) in self.demand.hosts() {
            let secret = self.secret_of(host, need);
            let key = secret.map_or_else(|| host_key(host), secret_key);
            match self.choose(host, secret) {
                // The routers probably have a successor that the backup lacks.
                Some(certificate) if self.is_recovering && certificate.has_expired(now) => {}
                Some(certificate) => {
                    set.certificates.insert(key.clone(), certificate.pem.clone());
                    set.hosts.insert(host.clone(), key);
                }
                None => {
                    let unreadable = &self.journal.unreadable;
                    set.is_partial |=
                        unreadable.contains(&key) || unreadable.contains(&handover_key(host));
                }
            }
        }

        for (name, host) in &self.acme.hosts {
            if let Some(challenge) = host.order.as_ref().and_then(|order| order.challenge.clone()) {
                set.challenges.insert(name.clone(), challenge);
            }
        }
        set
    }
}
