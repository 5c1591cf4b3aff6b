//! The only call that returns a value: the app scheduler reads the certificate of a route.

use mezzo_access::{Caller, SchedulerKind};
use mezzo_authorization::Action;
use mezzo_master_core::Refusal;
use mezzo_proto::v1::secrets::{Certificate, ReadCertificate};

use crate::Secrets;
use crate::calls::parse;
use crate::error::SecretError;

const KEY_LABELS: [&str; 3] = ["PRIVATE KEY", "EC PRIVATE KEY", "RSA PRIVATE KEY"];

impl Secrets {
    /// A caller is anonymous only if frameworks need no credentials, and can then read the value
    /// through a task.
    pub(crate) fn read_certificate(
        &self,
        caller: &Caller,
        ReadCertificate { role, name }: ReadCertificate,
    ) -> Result<Certificate, Refusal> {
        if caller.name().is_some_and(|principal| principal != SchedulerKind::APPS.name) {
            return Err(SecretError::NotAppScheduler.into());
        }
        caller.check(Action::RegisterFrameworks, Some(&role))?;
        let name = parse(&role, &name)?;
        if name.service().is_some() {
            return Err(SecretError::NoCertificate(name).into());
        }

        let contents = self.contents();
        let Some(record) = contents.catalog.find(&role, &name) else {
            return Err(SecretError::NotFound { role, name }.into());
        };
        let value = contents
            .open(record)
            .map_err(|cause| SecretError::Unreadable { name: name.clone(), cause })?;

        let pem = chain_and_key(&String::from_utf8_lossy(&value));
        Ok(Certificate {
            version: record.version,
            pem: pem.ok_or(SecretError::NoCertificate(name))?,
        })
    }
}

/// Returns the certificates and the only private key in `text`. All other content stays on the
/// master.
fn chain_and_key(text: &str) -> Option<String> {
    let mut chain = String::new();
    let mut keys = Vec::new();
    for section in text.split("-----BEGIN ").skip(1) {
        let (label, rest) = section.split_once("-----")?;
        let end = format!("-----END {label}-----");
        let (body, _) = rest.split_once(&end)?;
        let block = format!("-----BEGIN {label}-----{body}{end}\n");
        if label == "CERTIFICATE" {
            chain.push_str(&block);
        } else if KEY_LABELS.contains(&label) {
            keys.push(block);
        }
    }

    match &keys[..] {
        [key] if !chain.is_empty() => Some(chain + key),
        _ => None,
    }
}
