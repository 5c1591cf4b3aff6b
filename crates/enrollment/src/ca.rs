//! The cluster's certificate authority (CA).

use std::fmt;
use std::time::Duration;

use mezzo_access::Fingerprint;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, Error, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PublicKey, PublicKeyData, SerialNumber,
};
use time::OffsetDateTime;
use uuid::Uuid;

use crate::api::SigningRequest;
use crate::subject::shared_name;
use crate::{Holder, Subject};

/// Lifetime of the CA's certificate. It is long because a new CA must reach every machine.
pub const CA_LIFETIME: Duration = Duration::from_hours(3650 * 24);

/// Certificates are backdated by this much, to allow for clock skew.
const BACKDATE: Duration = Duration::from_hours(1);

/// The start of 2026, as the time since 1970. A clock that shows an earlier time has not been set.
const EARLIEST_TIME: Duration = Duration::from_hours(20_454 * 24);

/// The action that a signing request states as its common name. A replayed request of a join or
/// renewal thus cannot remove or move a machine.
#[derive(Debug, Clone, Copy)]
pub enum Intent {
    Leave,
    Move,
}

impl Intent {
    fn common_name(self) -> &'static str {
        match self {
            Self::Leave => "leave the cluster",
            Self::Move => "change the address",
        }
    }
}

/// The identity that a certificate states.
#[derive(Debug)]
pub struct Certified {
    pub principal: String,
    /// Without hosts, the certificate is valid only for a client.
    pub hosts: Vec<String>,
}

/// A public key whose private key has signed a request.
#[derive(Debug)]
pub struct ProvenKey(PublicKey);

impl ProvenKey {
    pub fn fingerprint(&self) -> Fingerprint {
        Fingerprint::of(&self.0.subject_public_key_info())
    }
}

impl SigningRequest {
    pub(crate) fn new(key: &KeyPair) -> Result<Self, Error> {
        CertificateParams::default().serialize_request(key)?.pem().map(Self)
    }

    pub(crate) fn with_intent(key: &KeyPair, intent: Intent) -> Result<Self, Error> {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, intent.common_name());
        params.serialize_request(key)?.pem().map(Self)
    }

    /// Returns the signer's key if this is a correctly signed request with that `intent`.
    #[cfg(feature = "daemon")]
    pub fn verify_intent(&self, intent: Intent) -> Option<ProvenKey> {
        let request = rcgen::CertificateSigningRequestParams::from_pem(&self.0).ok()?;
        let name = request.params.distinguished_name.get(&DnType::CommonName)?;
        (*name == intent.common_name().into()).then_some(ProvenKey(request.public_key))
    }

    /// Checks the signature, and discards the requested names and extensions.
    #[cfg(feature = "daemon")]
    pub fn verify(&self) -> Result<ProvenKey, Error> {
        Ok(ProvenKey(rcgen::CertificateSigningRequestParams::from_pem(&self.0)?.public_key))
    }
}

/// A CA with its private key.
pub struct Ca {
    certificate: String,
    issuer: Issuer<'static, KeyPair>,
}

impl fmt::Debug for Ca {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Ca({})", self.fingerprint())
    }
}

impl Ca {
    pub fn generate() -> Result<Self, Error> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        // Give each CA a unique name. A peer that trusts another CA then reports "unknown issuer",
        // which is clearer than "bad signature".
        let name = format!("Mezzo cluster authority {}", Uuid::new_v4());
        let mut params = params(&name, Vec::new(), CA_LIFETIME)?;
        // This certificate is never renewed, so it must still be valid after a wrong clock is
        // corrected.
        params.not_before = OffsetDateTime::UNIX_EPOCH;
        params.not_after = params.not_after.max(params.not_before + EARLIEST_TIME + CA_LIFETIME);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];

        Ok(Self { certificate: params.self_signed(&key)?.pem(), issuer: Issuer::new(params, key) })
    }

    #[cfg(feature = "daemon")]
    pub fn from_pem(certificate: String, key: &str) -> Result<Self, Error> {
        let issuer = Issuer::from_ca_cert_pem(&certificate, KeyPair::from_pem(key)?)?;
        Ok(Self { certificate, issuer })
    }

    pub fn certificate_pem(&self) -> &str {
        &self.certificate
    }

    pub fn key_pem(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    pub fn fingerprint(&self) -> Fingerprint {
        Fingerprint::of(&self.issuer.key().subject_public_key_info())
    }

    /// Returns the certificate chain of a daemon or user, in PEM format.
    pub fn issue(
        &self,
        subject: &Subject,
        key: &ProvenKey,
        lifetime: Duration,
    ) -> Result<String, Error> {
        let certificate = self.sign(subject.certified(), &key.0, lifetime)?;
        // A master also presents the CA, because a token contains only the CA's fingerprint.
        Ok(certificate + if subject.holder == Holder::Master { &self.certificate } else { "" })
    }

    /// Returns a certificate in PEM format. For a master's or a scheduler's principal, adds the DNS
    /// name by which clients recognise that daemon.
    pub fn sign(
        &self,
        Certified { principal, mut hosts }: Certified,
        key: &impl PublicKeyData,
        lifetime: Duration,
    ) -> Result<String, Error> {
        let server_usage = (!hosts.is_empty()).then_some(ExtendedKeyUsagePurpose::ServerAuth);
        hosts.extend(shared_name(&principal).map(str::to_owned));
        let mut params = params(&principal, hosts, lifetime)?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        params.extended_key_usages.extend(server_usage);
        Ok(params.signed_by(key, &self.issuer)?.pem())
    }
}

fn params(name: &str, hosts: Vec<String>, lifetime: Duration) -> Result<CertificateParams, Error> {
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name.push(DnType::CommonName, name);
    // The default serial number depends only on the key, so a renewal would repeat it. Firefox
    // refuses that.
    params.serial_number = Some(SerialNumber::from_slice(Uuid::new_v4().as_bytes()));

    let now = OffsetDateTime::now_utc();
    params.not_before = now - BACKDATE;
    params.not_after = now + lifetime.min(CA_LIFETIME);
    Ok(params)
}

#[cfg(all(test, feature = "daemon"))]
mod tests {
    use super::*;

    #[test]
    fn request_proves_only_its_own_intent() {
        let key = KeyPair::generate().unwrap();
        assert!(SigningRequest::new(&key).unwrap().verify_intent(Intent::Leave).is_none());

        let request = SigningRequest::with_intent(&key, Intent::Leave).unwrap();
        assert!(request.verify_intent(Intent::Leave).is_some());
        assert!(request.verify_intent(Intent::Move).is_none());
    }
}
