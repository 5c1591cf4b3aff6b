//! Verification of client certificates.

use std::sync::Arc;

use tokio_rustls::rustls::client::danger::HandshakeSignatureValid;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

/// Maximum number of intermediate CA certificates. An attacker can send certificates that could have signed
/// each other in any order, and path building tries every order: with ten, a handshake takes 0.2 s of CPU time.
const INTERMEDIATES_MAX: usize = 3;

/// Rejects long certificate chains before calling the wrapped verifier.
#[derive(Debug)]
pub(crate) struct ShortChains(pub(crate) Arc<dyn ClientCertVerifier>);

impl ClientCertVerifier for ShortChains {
    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if intermediates.len() > INTERMEDIATES_MAX {
            return Err(Error::General(format!(
                "the client sent {} certificates of intermediate CAs; the limit is {INTERMEDIATES_MAX}",
                intermediates.len()
            )));
        }
        self.0.verify_client_cert(certificate, intermediates, now)
    }

    fn offer_client_auth(&self) -> bool {
        self.0.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.0.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
    use tokio_rustls::rustls::RootCertStore;
    use tokio_rustls::rustls::crypto::ring;
    use tokio_rustls::rustls::server::WebPkiClientVerifier;

    use super::*;

    fn authority(name: &str) -> CertifiedIssuer<'static, KeyPair> {
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name.push(DnType::CommonName, name);
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        CertifiedIssuer::self_signed(parameters, KeyPair::generate().expect("a key"))
            .expect("signed")
    }

    #[test]
    fn refuses_long_chains_without_searching_them() {
        let mut roots = RootCertStore::empty();
        let root = authority("root");
        roots.add(root.der().clone()).expect("an authority");
        let provider = Arc::new(ring::default_provider());
        let inner = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
        let verifier = ShortChains(inner.build().expect("a verifier"));

        // Ten CAs with the same name. Without a limit on the chain length, the verifier would try each of them as the
        // issuer of every other, which is very slow.
        let others = Vec::from_iter((0..10).map(|_| authority("loop")));
        let client = KeyPair::generate().expect("a key");
        let of = |issuer| {
            let parameters = CertificateParams::default();
            parameters.signed_by(&client, issuer).expect("signed").der().clone()
        };
        let chain = Vec::from_iter(others.iter().map(|other| other.der().clone()));
        let check = |certificate, chain| {
            verifier.verify_client_cert(&certificate, chain, UnixTime::now()).map(drop)
        };
        let error =
            check(of(&*others[0]), &chain).expect_err("the certificate chain should be too long");
        assert!(error.to_string().contains("sent 10 certificates"), "{error}");
        check(of(&*root), &chain[..INTERMEDIATES_MAX]).expect("signed by the authority");
    }
}
