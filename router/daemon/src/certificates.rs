//! The certificates that the router presents.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::SystemTime;

use mezzo_router::{Certificate, InvalidCertificate, Router};
use mezzo_router_protocol::CertificateSet;
use mezzo_telemetry::chain;
use parking_lot::Mutex;

#[derive(Default)]
pub(crate) struct Certificates {
    /// The set has its own lock, so that requests for challenges do not wait for an installation.
    served: Mutex<Arc<CertificateSet>>,
    status: Mutex<Status>,
}

#[derive(Default)]
struct Status {
    expiries: BTreeMap<String, SystemTime>,
    /// One message for each host whose new certificate the router has refused.
    refusals: BTreeSet<String>,
}

impl Certificates {
    pub(crate) fn served(&self) -> Arc<CertificateSet> {
        Arc::clone(&self.served.lock())
    }

    /// Makes `router` present the certificates of `next`. Returns false if a host keeps its old
    /// certificate, because the new certificate is invalid.
    pub(crate) fn install(&self, router: &Router, mut next: CertificateSet) -> bool {
        let mut status = self.status.lock();
        let served = self.served();
        for host in served.hosts.keys().filter(|host| next.pem(host).is_none()) {
            router.remove_certificate(host);
            status.expiries.remove(host);
        }

        // Several hosts can share a certificate, which is then parsed only once.
        let mut parsed = BTreeMap::new();
        let mut refusals = BTreeSet::new();
        for (host, id) in next.hosts.clone() {
            let changed = next.pem(&host).filter(|pem| Some(*pem) != served.pem(&host));
            let Some(pem) = changed else { continue };

            let mut set_certificate = || -> Result<SystemTime, InvalidCertificate> {
                if !parsed.contains_key(&id) {
                    parsed.insert(id.clone(), Certificate::from_pem(pem.expose().as_bytes())?);
                }
                router.set_certificate(&host, &parsed[&id])?;
                Ok(parsed[&id].not_after())
            };
            match set_certificate() {
                Ok(expiry) => _ = status.expiries.insert(host, expiry),
                Err(error) => {
                    refusals
                        .insert(format!("refused the certificate of {host}: {}", chain(&error)));
                    keep_served(&mut next, &served, host);
                }
            }
        }

        for refusal in refusals.difference(&status.refusals) {
            tracing::warn!("{refusal}");
        }

        status.refusals = refusals;
        *self.served.lock() = Arc::new(next);
        status.refusals.is_empty()
    }

    pub(crate) fn expiries(&self) -> BTreeMap<String, SystemTime> {
        self.status.lock().expiries.clone()
    }

    pub(crate) fn problems(&self) -> Vec<String> {
        self.status.lock().refusals.iter().cloned().collect()
    }
}

/// Gives a host its old certificate back, so that the stored file keeps that certificate too.
fn keep_served(next: &mut CertificateSet, served: &CertificateSet, host: String) {
    next.hosts.remove(&host);
    if let Some(pem) = served.pem(&host) {
        let id = format!("kept for {host}");
        next.certificates.insert(id.clone(), pem.clone());
        next.hosts.insert(host, id);
    }
}

#[cfg(test)]
mod tests {
    use mezzo_router::Config;

    use super::*;

    /// Assigns `web.test` a certificate for `name`.
    fn set_with(name: &str) -> CertificateSet {
        let issued = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
        let pem = issued.cert.pem() + &issued.signing_key.serialize_pem();
        CertificateSet {
            certificates: [("1".to_owned(), pem.into())].into(),
            hosts: [("web.test".to_owned(), "1".to_owned())].into(),
            ..CertificateSet::default()
        }
    }

    #[test]
    fn keeps_old_certificate_instead_of_an_invalid_successor() {
        let router = Router::start(Config::default()).unwrap();
        let certificates = Certificates::default();
        let valid = set_with("web.test");
        assert!(certificates.install(&router, valid.clone()));
        assert!(!certificates.install(&router, set_with("other.test")));
        assert_eq!(certificates.served().pem("web.test"), valid.pem("web.test"));
        assert_eq!((certificates.problems().len(), certificates.expiries().len()), (1, 1));

        assert!(certificates.install(&router, CertificateSet::default()));
        assert_eq!((certificates.problems().len(), certificates.expiries().len()), (0, 0));
    }
}
