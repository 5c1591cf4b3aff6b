//! Peers that never finish the TLS handshake are disconnected.

use std::time::Duration;

use axum::Router;
use axum::routing::get;
use mezzo_access::{Acceptor, Identity, IdentityFlags};
use mezzo_http_server::{Budget, ConnectionLimiter, Limits, PageRules, serve};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

const TEST_TIMEOUT: Duration = Duration::from_secs(60);
/// The first bytes of a 512-byte TLS handshake record.
const PARTIAL_HANDSHAKE: &[u8] = &[22, 3, 1, 2, 0, 1];

#[tokio::test]
async fn stalled_handshake_times_out() {
    let files = tempfile::tempdir().unwrap();
    let generated = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let write = |name: &str, text: String| {
        let path = files.path().join(name);
        std::fs::write(&path, text).unwrap();
        Some(path)
    };
    let flags = IdentityFlags {
        tls_ca: write("ca", generated.cert.pem()),
        tls_cert: write("cert", generated.cert.pem()),
        tls_key: write("key", generated.signing_key.serialize_pem()),
        ..IdentityFlags::default()
    };
    let acceptor = Acceptor::new(&Identity::read(&flags).unwrap());
    assert!(acceptor.is_some());

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let router = Router::new().route("/", get(|| async { "here" }));
    let limiter = ConnectionLimiter::new(8, false);
    let limits = Limits { head: Duration::from_millis(50), ..Limits::new(8) };
    let budget = Budget::new(1 << 20);
    let pages = PageRules::default();
    tokio::spawn(serve(listener, router, limits, limiter.clone(), budget, acceptor, pages));

    for sent in [PARTIAL_HANDSHAKE, b""] {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(sent).await.unwrap();
        let result = timeout(TEST_TIMEOUT, stream.read(&mut [0; 64]))
            .await
            .expect("the server should close the connection");
        assert!(matches!(result, Ok(0) | Err(_)), "{result:?}");
    }
}
