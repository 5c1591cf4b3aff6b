//! Certificates and handshakes.

use std::io;
use std::sync::Arc;

use mezzo_router::{Certificate, InvalidCertificate, Limits, Protocol, Route, Router};
use mezzo_tls::BoundedServerVerifier;
use rcgen::{CertificateParams, DnType, KeyPair, date_time_ymd};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use crate::fixture::*;
use crate::{GET, OK, SHORT};

struct Issued {
    public: rcgen::Certificate,
    key: String,
}

impl Issued {
    fn new(name: &str, last_year: i32) -> Self {
        let key = KeyPair::generate().unwrap();
        let mut parameters = CertificateParams::new([name.to_owned()]).unwrap();
        parameters.not_after = date_time_ymd(last_year, 12, 31);
        Issued { public: parameters.self_signed(&key).unwrap(), key: key.serialize_pem() }
    }

    fn install(&self, router: &Router, name: &str) -> Result<(), InvalidCertificate> {
        router.set_certificate(
            name,
            &Certificate::from_pem((self.public.pem() + &self.key).as_bytes())?,
        )
    }

    /// Connects as a client that trusts only this certificate.
    async fn connect(
        &self,
        router: &Router,
        name: &'static str,
        protocol: &str,
    ) -> io::Result<Wire> {
        let mut roots = RootCertStore::empty();
        roots.add(self.public.der().clone()).unwrap();
        let mut config = client_config(roots);
        config.alpn_protocols = vec![protocol.into()];

        let stream = TcpStream::connect(listen(router, Protocol::Https)).await?;
        let stream =
            TlsConnector::from(Arc::new(config)).connect(name.try_into().unwrap(), stream).await?;
        assert_eq!(stream.get_ref().1.alpn_protocol(), Some(protocol.as_bytes()));
        Ok(Wire::new(stream))
    }
}

pub fn client_config(roots: RootCertStore) -> ClientConfig {
    let verifier = BoundedServerVerifier::new(Arc::new(roots), &mezzo_tls::crypto_provider());
    ClientConfig::builder_with_provider(mezzo_tls::crypto_provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth()
}

/// Opens a TLS connection for a server name that no route has.
pub async fn open(router: &Router, protocol: &str) -> Wire {
    let issued = Issued::new("other", 9999);
    issued.install(router, "other").unwrap();
    issued.connect(router, "other", protocol).await.unwrap()
}

#[tokio::test]
async fn wildcard_certificate_serves_only_the_hosts_that_it_is_set_for() {
    let (router, _) = start(Limits::default());
    let wildcard = Issued::new("*.shop.test", 3000);
    wildcard.install(&router, "A.shop.test").unwrap();
    wildcard.install(&router, "a.b.shop.test").unwrap_err();
    wildcard.install(&router, "shop.test").unwrap_err();
    wildcard.connect(&router, "a.shop.test", "h2").await.unwrap();
    assert!(wildcard.connect(&router, "b.shop.test", "h2").await.is_err());
    router.remove_certificate("a.shop.test");
    assert!(wildcard.connect(&router, "a.shop.test", "h2").await.is_err());
}

#[tokio::test]
async fn only_a_good_certificate_replaces_the_old_certificate() {
    let (router, _) = start(Limits::default());
    let issue = || Issued::new("web", 3000);
    let old = issue();
    old.install(&router, "web").unwrap();

    let refusal = |bad: Issued| bad.install(&router, "web").unwrap_err();
    assert!(matches!(refusal(Issued::new("web", 2000)), InvalidCertificate::Expired(_)));
    assert!(matches!(refusal(Issued::new("api", 3000)), InvalidCertificate::WrongName { .. }));
    assert_eq!(refusal(Issued { key: issue().key, ..issue() }), InvalidCertificate::KeyMismatch);
    assert_eq!(refusal(Issued { key: String::new(), ..issue() }), InvalidCertificate::NoKey);
    old.connect(&router, "web", "h2").await.unwrap();

    let new = issue();
    new.install(&router, "web").unwrap();
    new.connect(&router, "web", "h2").await.unwrap();
}

#[tokio::test]
async fn routes_by_host_instead_of_server_name() {
    let (router, _) = start(Limits::default());
    let backend =
        new_route(&router, key("web"), Route { requires_tls: true, ..Route::default() }).await;
    let mut client = open(&router, "http/1.1").await;
    client.send(GET).await;
    let (_, head) = answer(&backend, OK).await;
    assert!(head.contains("proto: https") && head.contains("port: 443"), "{head}");
}

#[tokio::test]
async fn disconnects_client_that_does_not_finish_its_handshake() {
    let (router, _) = start(Limits { handshake: SHORT, ..Limits::default() });
    assert_eq!(Wire::open(listen(&router, Protocol::Https), "\x16\x03").await.head().await, None);
    router.drain().await;
    assert_eq!(router.totals().failed_handshakes, 1);
}

#[test]
fn issuer_is_the_organization_or_else_the_common_name() {
    let issuer_of = |parameters: &CertificateParams| {
        let key = KeyPair::generate().unwrap();
        let pem = parameters.self_signed(&key).unwrap().pem() + &key.serialize_pem();
        Certificate::from_pem(pem.as_bytes()).unwrap().issuer().unwrap().to_owned()
    };
    let mut parameters = CertificateParams::new(["shop.test".to_owned()]).unwrap();

    parameters.distinguished_name.push(DnType::CommonName, "R\n3");
    assert_eq!(issuer_of(&parameters), "R3");

    parameters.distinguished_name.push(DnType::OrganizationName, "Example Trust");
    assert_eq!(issuer_of(&parameters), "Example Trust");
}
