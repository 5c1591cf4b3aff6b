//! The validity period of a certificate.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use mezzo_tls::BoundedServerVerifier;
use tokio_rustls::rustls::CertificateError::{ExpiredContext, NotValidYetContext};
use tokio_rustls::rustls::client::danger::ServerCertVerifier;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::{Error, RootCertStore};

/// Returns whether `time` is in the validity period of the first certificate in `pem`. Checks
/// nothing else.
pub(crate) fn is_valid_at(pem: &str, time: SystemTime) -> bool {
    let Ok(certificate) = CertificateDer::from_pem_slice(pem.as_bytes()) else { return false };
    let time = UnixTime::since_unix_epoch(time.duration_since(UNIX_EPOCH).unwrap_or_default());
    // The portable client has no X.509 parser. The verifier checks the period before the issuer,
    // the usage and the name.
    let provider = mezzo_tls::crypto_provider();
    let verifier = BoundedServerVerifier::new(Arc::new(RootCertStore::empty()), &provider);
    let name = ServerName::from(std::net::Ipv4Addr::LOCALHOST);
    let verified = verifier.verify_server_cert(&certificate, &[], &name, &[], time);
    !verified.is_err_and(|error| is_outside_period(&error))
}

/// Returns whether a certificate was rejected because it has expired or is not valid yet.
pub(crate) fn is_outside_period(error: &Error) -> bool {
    matches!(error, Error::InvalidCertificate(ExpiredContext { .. } | NotValidYetContext { .. }))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{Ca, Certified};

    const DAY: Duration = Duration::from_hours(24);

    #[test]
    fn certificate_is_valid_only_in_its_period() {
        let ca = Ca::generate().unwrap();
        let key = rcgen::KeyPair::generate().unwrap();
        for hosts in [vec![], vec!["a1".to_owned()]] {
            let pem = ca.sign(Certified { principal: "p".to_owned(), hosts }, &key, DAY).unwrap();
            let now = SystemTime::now();
            let validity = [now - DAY, now, now + 2 * DAY].map(|time| is_valid_at(&pem, time));
            assert_eq!(validity, [false, true, false]);
        }
    }

    #[test]
    fn ca_stays_valid_when_the_clock_is_set_back() {
        let ca = Ca::generate().unwrap();
        assert!(is_valid_at(ca.certificate_pem(), SystemTime::now() - 3650 * DAY));
    }
}
