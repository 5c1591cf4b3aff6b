//! Tests of the limits, through both verifiers.

use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, CustomExtension, DnType, IsCa, Issuer, KeyPair};
use tokio_rustls::rustls::RootCertStore;
use tokio_rustls::rustls::client::danger::ServerCertVerifier;
use tokio_rustls::rustls::pki_types::{ServerName, UnixTime};
use tokio_rustls::rustls::server::danger::ClientCertVerifier;

use super::*;
use crate::{BoundedClientVerifier, BoundedServerVerifier};

const HOST: &str = "peer.test";

struct Authority {
    parameters: CertificateParams,
    key: KeyPair,
}

impl Authority {
    fn new(name: &str) -> Self {
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name.push(DnType::CommonName, name);
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self { parameters, key: KeyPair::generate().unwrap() }
    }

    fn signed_by(&self, issuer: &Self) -> CertificateDer<'static> {
        let issuer = Issuer::from_params(&issuer.parameters, &issuer.key);
        self.parameters.signed_by(&self.key, &issuer).unwrap().der().clone()
    }

    fn self_signed(&self) -> CertificateDer<'static> {
        self.signed_by(self)
    }

    /// Issues a certificate for `HOST`.
    fn leaf(&self) -> CertificateDer<'static> {
        let parameters = CertificateParams::new([HOST.to_owned()]).unwrap();
        let issuer = Issuer::from_params(&self.parameters, &self.key);
        parameters.signed_by(&KeyPair::generate().unwrap(), &issuer).unwrap().der().clone()
    }
}

/// Verifies a chain as a server's and as a client's, and returns the common result.
fn verify(
    root: &Authority,
    leaf: &CertificateDer<'_>,
    chain: &[CertificateDer<'_>],
) -> Result<(), Error> {
    let mut roots = RootCertStore::empty();
    roots.add(root.self_signed()).unwrap();
    let roots = Arc::new(roots);
    let provider = crate::crypto_provider();
    let name = ServerName::try_from(HOST).unwrap();
    let now = UnixTime::now();
    let server = BoundedServerVerifier::new(Arc::clone(&roots), &provider);
    let client = BoundedClientVerifier::optional(roots, provider).unwrap();
    let result = server.verify_server_cert(leaf, chain, &name, &[], now).map(drop);
    assert_eq!(client.verify_client_cert(leaf, chain, now).map(drop), result);
    result
}

/// Returns the error for a chain that has no path to the root.
fn rejection(leaf: &CertificateDer<'_>, chain: &[CertificateDer<'_>]) -> String {
    verify(&Authority::new("root"), leaf, chain).unwrap_err().to_string()
}

#[test]
fn rejects_few_authorities_with_the_same_name() {
    let chain = Vec::from_iter((0..4).map(|_| Authority::new("loop").self_signed()));
    let error = rejection(&Authority::new("loop").leaf(), &chain);
    assert!(error.contains("too many paths"), "{error}");
}

#[test]
fn rejects_layers_of_authorities_with_the_same_name() {
    let layer = |depth: usize| Authority::new(&depth.to_string());
    let depths = (0..6).flat_map(|depth| [depth; 2]);
    let chain = Vec::from_iter(depths.map(|depth| layer(depth).signed_by(&layer(depth + 1))));
    let error = rejection(&layer(0).leaf(), &chain);
    assert!(error.contains("too many paths"), "{error}");
}

#[test]
fn rejects_chain_padded_with_tiny_entries() {
    let chain = vec![CertificateDer::from(vec![b'0']); 13_000];
    let error = rejection(&Authority::new("other").leaf(), &chain);
    assert!(error.contains("sent 13000 CA certificates"), "{error}");
}

#[test]
fn rejects_large_intermediates() {
    let mut large = Authority::new("large");
    let padding = CustomExtension::from_oid_content(&[1, 2, 3], vec![0; INTERMEDIATES_BYTES_MAX]);
    large.parameters.custom_extensions.push(padding);
    let error = rejection(&large.leaf(), &[large.self_signed()]);
    assert!(error.contains("bytes of CA certificates"), "{error}");
}

#[test]
fn drops_duplicates_and_malformed_certificates() {
    let authority = Authority::new("ca");
    let certificate = authority.self_signed();
    let chain = [certificate.clone(), CertificateDer::from(vec![b'0']), certificate.clone()];
    assert_eq!(bounded_intermediates(&authority.leaf(), &chain), Ok(vec![certificate]));
}

#[test]
fn accepts_unordered_chain_with_duplicates_roots_and_cross_signatures() {
    let [old_root, root, a, b, c, d, e] =
        ["old root", "root", "a", "b", "c", "d", "e"].map(Authority::new);
    let mut chain = vec![
        c.signed_by(&b),
        root.self_signed(),
        e.signed_by(&d),
        a.signed_by(&root),
        root.signed_by(&old_root),
        d.signed_by(&c),
        old_root.self_signed(),
        b.signed_by(&a),
    ];
    chain.extend_from_within(..);

    assert_eq!(verify(&root, &e.leaf(), &chain), Ok(()));
    assert_eq!(verify(&old_root, &d.leaf(), &chain), Ok(()));
    let error = verify(&Authority::new("other"), &d.leaf(), &chain).unwrap_err().to_string();
    assert!(error.contains("UnknownIssuer"), "{error}");
}
