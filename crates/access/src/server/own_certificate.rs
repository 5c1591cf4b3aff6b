//! Checks a daemon's own certificate as its clients will. A daemon does not learn why a client
//! rejects a handshake.

use std::net::IpAddr;
use std::time::Duration;

use tokio_rustls::rustls::client::danger::ServerCertVerifier;
use tokio_rustls::rustls::client::verify_server_name;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{self, CertificateError};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::parse_x509_certificate;
use x509_parser::time::ASN1Time;

use crate::Identity;

/// A certificate that clients accept.
#[derive(Debug, Clone)]
pub struct ValidCertificate {
    /// Host names and IP addresses.
    pub names: Vec<String>,
    /// Time until the expiry.
    pub remaining: Duration,
    /// Length of the whole validity period.
    pub lifetime: Duration,
}

/// The reason why clients reject a daemon's certificate.
#[derive(Debug, thiserror::Error)]
pub enum CertificateFault {
    #[error(
        "the certificate in --tls-cert has the names [{}], but clients require '{required}'; create a certificate \
         with that name (`mezzo certs PRINCIPAL --host {required}`), or correct --tls-cert or --hostname",
        names.join(", ")
    )]
    MissingName { required: String, names: Vec<String> },
    #[error(
        "the certificate in --tls-cert expired on {0}; check this machine's clock, then get a new certificate with \
         `mezzo cluster join` or `mezzo certs`"
    )]
    Expired(ASN1Time),
    #[error("the certificate in --tls-cert is not valid before {0}; correct this machine's clock")]
    NotYetValid(ASN1Time),
    #[error(
        "the certificate in --tls-cert cannot be verified with --tls-ca ({0}); use a server certificate from the \
         cluster's certificate authority"
    )]
    Unverified(rustls::Error),
}

impl Identity {
    /// Verifies this process's certificate as that of a server with all `required` names. Returns
    /// `None` if the process has no certificate.
    ///
    /// # Errors
    /// Clients that trust the same CAs would reject the certificate.
    pub fn check_certificate(
        &self,
        required: &[&str],
    ) -> Result<Option<ValidCertificate>, CertificateFault> {
        let Some(material) = self.tls().map(|tls| tls.current()) else { return Ok(None) };
        let Some((pem, _)) = &material.own_pem else { return Ok(None) };

        let malformed = || CertificateFault::Unverified(CertificateError::BadEncoding.into());
        let chain = Vec::from_iter(CertificateDer::pem_slice_iter(pem).map_while(Result::ok));
        let (leaf, intermediates) = chain.split_first().ok_or_else(malformed)?;
        let (_, parsed) = parse_x509_certificate(leaf).map_err(|_| malformed())?;
        let valid = describe(&parsed)?;

        for &name in required {
            let name = matching_name(leaf, name).ok_or_else(|| CertificateFault::MissingName {
                required: name.to_owned(),
                names: valid.names.clone(),
            })?;
            let verifier = &material.server_verifier;
            verifier
                .verify_server_cert(leaf, intermediates, &name, &[], UnixTime::now())
                .map_err(CertificateFault::Unverified)?;
        }
        Ok(Some(valid))
    }
}

fn matching_name<'a>(leaf: &CertificateDer<'_>, name: &'a str) -> Option<ServerName<'a>> {
    let leaf = ParsedCertificate::try_from(leaf).ok()?;
    ServerName::try_from(name).ok().filter(|name| verify_server_name(&leaf, name).is_ok())
}

/// Fails outside of the validity period.
fn describe(certificate: &X509Certificate<'_>) -> Result<ValidCertificate, CertificateFault> {
    let start = certificate.validity().not_before;
    let end = certificate.validity().not_after;
    let now = ASN1Time::now();
    if now < start {
        return Err(CertificateFault::NotYetValid(start));
    }
    if now > end {
        return Err(CertificateFault::Expired(end));
    }

    let until_end =
        |time: ASN1Time| Duration::from_secs(end.timestamp().abs_diff(time.timestamp()));
    let extension = certificate.subject_alternative_name().ok().flatten();
    let names = extension.iter().flat_map(|extension| &extension.value.general_names);
    Ok(ValidCertificate {
        names: names.filter_map(host).collect(),
        remaining: until_end(now),
        lifetime: until_end(start),
    })
}

fn host(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(octets) => {
            let v4 = <[u8; 4]>::try_from(octets).map(IpAddr::from);
            Some(v4.or(<[u8; 16]>::try_from(octets).map(IpAddr::from)).ok()?.to_string())
        }
        _ => None,
    }
}
