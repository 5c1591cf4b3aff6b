//! Hosts whose routes no longer name a secret. That secret keeps serving until ACME has issued its
//! successor.

use std::collections::BTreeMap;

use mezzo_apps_model::{PathId, Timestamp};
use serde::{Deserialize, Serialize};

use crate::SecretId;
use crate::acme::Acme;
use crate::demand::Demand;
use crate::records::{CertificateRecord, Journal, handover_key};

/// Maximum number of stored handovers. Further handovers end with the term.
const STORED_HANDOVERS_MAX: usize = 2000;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct CertificateHandover {
    tenant: PathId,
    pub secret: SecretId,
}

#[derive(Default)]
pub(crate) struct CertificateHandovers {
    pub active: BTreeMap<String, CertificateHandover>,
    /// The hosts that named a secret at the last update.
    candidates: BTreeMap<String, CertificateHandover>,
}

impl CertificateHandovers {
    pub fn update(&mut self, now: Timestamp, demand: &Demand, acme: &Acme, journal: &mut Journal) {
        let is_needed = |host: &str, handover: &CertificateHandover| {
            demand
                .of_host(host)
                .is_some_and(|need| need.secret.is_none() && need.tenant == handover.tenant)
                && acme.certificate(host).is_none_or(|successor| successor.has_expired(now))
        };
        for (host, _) in self.active.extract_if(.., |host, handover| !is_needed(host, handover)) {
            journal.delete(handover_key(&host));
        }

        for (host, handover) in std::mem::take(&mut self.candidates) {
            if is_needed(&host, &handover) {
                if self.active.len() < STORED_HANDOVERS_MAX {
                    journal.put(&CertificateRecord::Handover(host.clone(), handover.clone()));
                }
                self.active.insert(host, handover);
            }
        }

        for (host, need) in demand.hosts() {
            if let Some(secret) = need.secret.clone() {
                self.candidates.insert(
                    host.clone(),
                    CertificateHandover { tenant: need.tenant.clone(), secret },
                );
            }
        }
    }
}
