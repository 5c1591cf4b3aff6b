//! Tests of TLS connections: trust, error messages and certificate reloading.

#![cfg(feature = "server")]

use std::path::{Path, PathBuf};

use mezzo_access::{
    Acceptor, CertificateIdentity, Identity, IdentityFlags, MASTER_NAME, Principal, ServerKind,
};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::rustls::HandshakeKind;
use tokio_util::either::Either;

/// A CA and a directory for the certificates that it issues.
struct Authority {
    issuer: Issuer<'static, KeyPair>,
    directory: TempDir,
}

impl Authority {
    fn new(name: &str) -> Self {
        let key = KeyPair::generate().expect("a key");
        let mut params =
            CertificateParams::new(Vec::new()).expect("the TLS settings should be valid");
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let directory = TempDir::new().expect("a directory");
        let certificate = params.self_signed(&key).expect("signs");
        std::fs::write(directory.path().join("ca.pem"), certificate.pem()).expect("written");
        Self { issuer: Issuer::new(params, key), directory }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Issues or replaces the certificate of `principal` for `host`.
    fn certify(&self, principal: &str, host: &str, expiry_year: i32) -> IdentityFlags {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::new(vec![host.to_owned()])
            .expect("the TLS settings should be valid");
        params.distinguished_name.push(DnType::CommonName, principal);
        params.not_after = rcgen::date_time_ymd(expiry_year, 1, 1);
        let certificate = params.signed_by(&key, &self.issuer).expect("signs");

        let cert = self.path(principal);
        let key_path = self.path(&format!("{principal}-key"));
        std::fs::write(&key_path, key.serialize_pem()).expect("written");
        std::fs::write(&cert, certificate.pem()).expect("written");
        IdentityFlags {
            tls_ca: Some(self.path("ca.pem")),
            tls_cert: Some(cert),
            tls_key: Some(key_path),
            ..IdentityFlags::default()
        }
    }

    /// Returns the flags of a client that trusts this CA and has no certificate.
    fn anonymous(&self) -> IdentityFlags {
        IdentityFlags { tls_ca: Some(self.path("ca.pem")), ..IdentityFlags::default() }
    }
}

fn identity(flags: &IdentityFlags) -> Identity {
    Identity::read(flags).expect("the TLS settings should be valid")
}

/// Connects the client to the server. Returns the principal that the server sees, or the error.
async fn handshake(server: &Acceptor, client: &Identity) -> Result<Option<Principal>, String> {
    handshake_as(ServerKind::Agent, server, client)
        .await
        .map(|client_identity| client_identity.principal)
}

/// Like `handshake`, with a client that expects a server of this kind. Returns the client's whole
/// identity.
async fn handshake_as(
    kind: ServerKind,
    server: &Acceptor,
    client: &Identity,
) -> Result<CertificateIdentity, String> {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("binds");
    let address = listener.local_addr().expect("known").to_string();

    let serving = async {
        let (stream, _) = listener.accept().await.expect("a client");
        let (mut stream, client_identity) =
            server.accept(stream, |socket| socket).await.map_err(|error| error.to_string())?;
        if let Either::Right(encrypted) = &stream {
            assert_ne!(encrypted.get_ref().1.handshake_kind(), Some(HandshakeKind::Resumed));
        }
        stream.write_all(b"hello").await.map_err(|error| error.to_string())?;
        stream.shutdown().await.map_err(|error| error.to_string())?;
        Ok::<_, String>(client_identity)
    };

    let calling = async {
        let stream = TcpStream::connect(&address).await.expect("connects");
        let secured =
            client.secure(kind, &address, stream).await.map_err(|error| error.to_string());
        let mut received = String::new();
        secured?.read_to_string(&mut received).await.map_err(|error| error.to_string())?;
        Ok::<_, String>(received)
    };

    let (served, received) = tokio::join!(serving, calling);
    assert_eq!(received?, "hello");
    served
}

/// Regression test: a client kept the principal of an expired certificate by resuming its TLS
/// session.
#[tokio::test]
async fn server_checks_the_certificate_of_every_connection() {
    let ca = Authority::new("ours");
    let client = identity(&ca.certify("ops", "127.0.0.1", 4000));
    let server = identity(&ca.certify("agent", "127.0.0.1", 4000));
    let server = Acceptor::new(&server).expect("the identity should have a certificate");
    // `handshake` panics if the second connection resumes the session of the first.
    for _ in 0..2 {
        assert!(handshake(&server, &client).await.expect("connects").is_some());
    }
}

#[tokio::test]
async fn an_agent_cannot_pretend_to_be_a_master() {
    let ca = Authority::new("ours");
    let client = identity(&ca.certify("agent-1", "127.0.0.1", 4000));
    let impostor = identity(&ca.certify("agent-2", "127.0.0.1", 4000));
    let impostor = Acceptor::new(&impostor).expect("the identity should have a certificate");
    handshake_as(ServerKind::Agent, &impostor, &client)
        .await
        .expect("the server should be accepted as an agent");
    let error = handshake_as(ServerKind::Master, &impostor, &client)
        .await
        .expect_err("an agent should not be accepted as a master");
    assert!(error.contains(MASTER_NAME), "{error}");

    // A master's certificate is valid at any address.
    let master = identity(&ca.certify("master", MASTER_NAME, 4000));
    let master = Acceptor::new(&master).expect("the identity should have a certificate");
    handshake_as(ServerKind::Master, &master, &client)
        .await
        .expect("the server should be accepted as a master");
    let mut flags = ca.certify("agent-1", "127.0.0.1", 4000);
    flags.tls_master_name = Some("masters.example.org".into());
    handshake_as(ServerKind::Master, &master, &identity(&flags))
        .await
        .expect_err("a master with another name should be refused");
}

#[tokio::test]
async fn server_recognizes_master_by_dns_name_only() {
    let ca = Authority::new("ours");
    let server = identity(&ca.certify("server", MASTER_NAME, 4000));
    let server = Acceptor::new(&server).expect("the identity should have a certificate");
    for (principal, host, is_master) in [("m", MASTER_NAME, true), ("master", "m1.test", false)] {
        let client = identity(&ca.certify(principal, host, 4000));
        let client_identity =
            handshake_as(ServerKind::Master, &server, &client).await.expect("connects");
        assert_eq!(client_identity.master.is_some(), is_master, "{principal}");
    }
}

#[tokio::test]
async fn mutual_authentication_succeeds_or_reports_reason() {
    let ca = Authority::new("ours");
    let other_ca = Authority::new("others");
    let server = identity(&ca.certify("master", "127.0.0.1", 4000));
    assert_eq!(server.principal(true), Some(Principal("master".into())));
    let server = Acceptor::new(&server).expect("the identity should have a certificate");

    let agent = identity(&ca.certify("agent", "127.0.0.1", 4000));
    assert_eq!(handshake(&server, &agent).await, Ok(Some(Principal("agent".into()))));
    assert_eq!(handshake(&server, &identity(&ca.anonymous())).await, Ok(None));

    let untrusting_client = identity(&other_ca.anonymous());
    let error = handshake(&server, &untrusting_client).await.expect_err("another authority");
    assert!(error.contains("UnknownIssuer"), "{error}");

    let wrong_name =
        Acceptor::new(&identity(&ca.certify("far", "m9.test", 4000))).expect("a server");
    let error = handshake(&wrong_name, &agent).await.expect_err("another name");
    assert!(error.contains("not valid for name") && error.contains("m9.test"), "{error}");

    let expired =
        Acceptor::new(&identity(&ca.certify("old", "127.0.0.1", 2001))).expect("a server");
    let error = handshake(&expired, &agent).await.expect_err("too old");
    assert!(error.contains("expired"), "{error}");

    // The server rejects the client certificate. In TLS 1.3 the client learns this after the
    // handshake.
    let mut forged = other_ca.certify("agent", "127.0.0.1", 4000);
    forged.tls_ca = Some(ca.path("ca.pem"));
    handshake(&server, &identity(&forged))
        .await
        .expect_err("a certificate from another CA should be refused");
}

#[tokio::test]
async fn clients_and_servers_reject_certificates_that_form_too_many_paths() {
    let ca = Authority::new("ours");
    let honest = identity(&ca.certify("honest", "127.0.0.1", 4000));
    let flags = ca.certify("attacker", "127.0.0.1", 4000);
    let read = |path: PathBuf| std::fs::read_to_string(path).expect("readable");
    let mut chain = read(ca.path("attacker"));
    chain.extend((0..8).map(|_| read(Authority::new("ours").path("ca.pem"))));
    std::fs::write(ca.path("attacker"), chain).expect("written");
    let attacker = identity(&flags);

    let server = Acceptor::new(&honest).expect("a server");
    handshake(&server, &attacker).await.expect_err("the server should reject the chain");

    let server = Acceptor::new(&attacker).expect("a server");
    let error = handshake(&server, &honest).await.expect_err("the client should reject the chain");
    assert!(error.contains("too many paths"), "{error}");

    let listener = TcpListener::bind("127.0.0.1:0").await.expect("binds");
    let address = listener.local_addr().expect("known");
    let endpoint = honest.endpoint(ServerKind::Agent, address).expect("a valid address");
    let serving = async {
        let (stream, _) = listener.accept().await.expect("a client");
        server.accept(stream, |socket| socket).await
    };
    let (_, channel) = tokio::join!(serving, endpoint.connect());
    let error = channel.expect_err("the gRPC client should reject the chain");
    assert!(format!("{error:?}").contains("too many paths"), "{error:?}");
}

#[tokio::test]
async fn reloads_valid_certificates_and_ignores_invalid_ones() {
    let authority = Authority::new("ours");
    let server = Acceptor::new(&identity(&authority.certify("master", "old.test", 4000)));
    let server = server.expect("a server");
    let client = identity(&authority.anonymous());
    let expect_error = |result: Result<_, String>| result.expect_err("another name");
    assert!(expect_error(handshake(&server, &client).await).contains("old.test"));
    authority.certify("master", "127.0.0.1", 4000);
    assert_eq!(handshake(&server, &client).await, Ok(None));
    std::fs::write(authority.path("master"), "no certificate").expect("written");
    assert_eq!(handshake(&server, &client).await, Ok(None));
}

#[tokio::test]
async fn plaintext_client_gets_http_error() {
    let server =
        Acceptor::new(&identity(&Authority::new("ours").certify("master", "127.0.0.1", 4000)));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("binds");
    let mut client =
        TcpStream::connect(listener.local_addr().expect("known")).await.expect("connects");
    client.write_all(b"GET / HTTP/1.1\r\n\r\n").await.expect("the request should be sent");

    let (stream, _) = listener.accept().await.expect("a client");
    server
        .expect("a server")
        .accept(stream, |socket| socket)
        .await
        .map(drop)
        .expect_err("not encrypted");

    let mut response = vec![0; 4096];
    let length = client.read(&mut response).await.expect("an answer");
    let response = String::from_utf8_lossy(&response[..length]).into_owned();
    let (head, body) = response.split_once("\r\n\r\n").expect("a body");
    assert!(head.starts_with("HTTP/1.1 400") && body.contains("https://"), "{response}");
    assert!(head.ends_with(&format!("Content-Length: {}", body.len())), "{response}");
}

#[test]
fn errors_name_the_invalid_file() {
    let authority = Authority::new("ours");
    let flags = authority.certify("master", "127.0.0.1", 4000);
    let read = |path: &Path, flags: &IdentityFlags| {
        std::fs::write(path, "nothing").expect("written");
        Identity::read(flags)
            .map(drop)
            .expect_err("the invalid file should be rejected")
            .to_string()
    };

    let key = flags.tls_key.clone().expect("named");
    assert!(read(&key, &flags).contains("no private key in"));
    let certificate = flags.tls_cert.clone().expect("named");
    assert!(read(&certificate, &flags).contains("no certificate in"));
}
