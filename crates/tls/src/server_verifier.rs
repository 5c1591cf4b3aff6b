//! Verification of server certificates.

use std::fmt::Debug;
use std::sync::Arc;

use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use tokio_rustls::rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};

use crate::chain::bounded_intermediates;

/// A changing set of revoked certificates.
pub trait Revocations: Debug + Send + Sync + 'static {
    fn is_revoked(&self, certificate: &CertificateDer<'_>) -> bool;
}

/// Rejects chains that are expensive to search, and then makes the same checks as rustls'
/// `WebPkiServerVerifier`.
///
/// This type does not wrap `WebPkiServerVerifier`, which requires at least one root certificate.
/// Some machines have no CA certificates.
#[derive(Debug)]
pub struct BoundedServerVerifier {
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
    revocations: Option<Box<dyn Revocations>>,
}

impl BoundedServerVerifier {
    /// Creates a verifier that trusts `roots`. Without roots it rejects every certificate.
    pub fn new(roots: Arc<RootCertStore>, provider: &CryptoProvider) -> Self {
        Self { roots, algorithms: provider.signature_verification_algorithms, revocations: None }
    }

    /// Returns a verifier that also rejects revoked certificates.
    #[must_use]
    pub fn with_revocations(self, revocations: impl Revocations) -> Self {
        Self { revocations: Some(Box::new(revocations)), ..self }
    }
}

impl ServerCertVerifier for BoundedServerVerifier {
    #[expect(clippy::disallowed_methods, reason = "the chain is bounded before the search")]
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.revocations.as_ref().is_some_and(|all| all.is_revoked(certificate)) {
            return Err(CertificateError::Revoked.into());
        }

        let intermediates = bounded_intermediates(certificate, intermediates)?;
        let certificate = ParsedCertificate::try_from(certificate)?;
        verify_server_cert_signed_by_trust_anchor(
            &certificate,
            &self.roots,
            &intermediates,
            now,
            self.algorithms.all,
        )?;
        verify_server_name(&certificate, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
