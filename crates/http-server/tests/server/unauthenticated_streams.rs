//! Endless unauthenticated streams, such as gRPC health watches, must not lock out authenticated
//! callers.

use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::routing::{get, post};
use bytes::Bytes;
use futures::StreamExt;
use mezzo_access::{Authenticator, Credential, Realm, Verifiers};
use mezzo_http_server::{Budget, ConnectionLimiter, Limits, PageRules, serve};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

const TEST_TIMEOUT: Duration = Duration::from_secs(60);
const CONNECTIONS: usize = 8;

/// Requests a path and returns the connection once the first bytes of the body have arrived.
async fn open_stream(
    address: SocketAddr,
    path: &str,
    credential: Option<&Credential>,
) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let authorization = credential.map_or_else(String::new, |credential| {
        let value = credential.authorization();
        format!("Authorization: {}\r\n", value.to_str().unwrap())
    });
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n{authorization}\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();

    let mut response = Vec::new();
    while !String::from_utf8_lossy(&response).contains("begun") {
        let length = timeout(TEST_TIMEOUT, stream.read_buf(&mut response)).await.unwrap().unwrap();
        assert!(length > 0, "closed: {}", String::from_utf8_lossy(&response));
    }
    stream
}

/// Returns an authenticator that allows anonymous access to `/watch` and `/upload`.
fn authenticator() -> Authenticator {
    let file = tempfile::NamedTempFile::new().unwrap();
    let credentials =
        r#"{"credentials":[{"principal":"ops","secret":"x"},{"principal":"guest","secret":"x"}]}"#;
    std::fs::write(file.path(), credentials).unwrap();
    Authenticator::new(Verifiers::read(Some(file.path()), None).unwrap(), None, |path| match path {
        "/watch" | "/upload" => Realm::Open,
        _ => Realm::Closed("here"),
    })
}

async fn endless() -> Body {
    let first = futures::stream::iter([Ok::<_, std::convert::Infallible>(Bytes::from("begun"))]);
    Body::from_stream(first.chain(futures::stream::pending()))
}

/// Regression test: bodies just under 64 KB are exempt from the memory budget. Unauthenticated
/// peers sent so many of these bodies that they took 1.6 GB of a master's memory.
#[tokio::test]
async fn limits_memory_of_unauthenticated_peers() {
    const UNAUTHENTICATED_PEERS: usize = 100;
    let upload = |body: Bytes| async move { format!("{} bytes", body.len()) };
    let router = Router::new().route("/upload", post(upload)).route("/events", get(endless));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let limiter = ConnectionLimiter::new(2 * UNAUTHENTICATED_PEERS, true);
    let limits = Limits { unread: 1 << 20, ..Limits::new(2 * UNAUTHENTICATED_PEERS) };
    let router = authenticator().wrap(router);
    let budget = Budget::new(1 << 30);
    let pages = PageRules::default();
    tokio::spawn(serve(listener, router, limits, limiter.clone(), budget, None, pages));

    let events = open_stream(address, "/events", Some(&Credential::new("ops", "x"))).await;
    let head = "POST /upload HTTP/1.1\r\nHost: localhost\r\nContent-Length: 60000\r\n\r\n";
    let unfinished = [head.as_bytes(), &[b'x'; 59_999]].concat();
    let mut anonymous_peers = Vec::new();
    for _ in 0..UNAUTHENTICATED_PEERS {
        let mut peer = TcpStream::connect(address).await.unwrap();
        // The connection may already be closed.
        let _ = peer.write_all(&unfinished).await;
        anonymous_peers.push(peer);
    }

    let closed = async {
        while limiter.open() > UNAUTHENTICATED_PEERS / 2 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(TEST_TIMEOUT, closed).await.expect("excess connections are closed");
    let error =
        events.try_read(&mut [0; 64]).expect_err("an authenticated stream should stay open");
    assert_eq!(error.kind(), std::io::ErrorKind::WouldBlock);
}

/// The attack: the HPACK table of an idle connection keeps the read buffers of its earlier requests
/// in memory.
#[tokio::test]
async fn counts_earlier_requests_of_idle_unauthenticated_peers() {
    let router = authenticator().wrap(Router::new().route("/watch", get(async || "begun")));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let limits = Limits { unread: 1 << 20, ..Limits::new(CONNECTIONS) };
    let limiter = ConnectionLimiter::new(CONNECTIONS, true);
    let budget = Budget::new(1 << 20);
    tokio::spawn(serve(listener, router, limits, limiter, budget, None, PageRules::default()));

    let mut peer = send_burst(address, "/watch", b"", 1, 1).await;
    for id in (3_u32..).step_by(2).take(300) {
        // Send a frame of an unknown type with 8192 bytes, and then `GET /watch`.
        let filler = [&b"\0\x20\0\xf0\0\0\0\0\0"[..], &[0; 8192]].concat();
        let headers = b"\x82\x86\x44\x06/watch\x01\x09localhost";
        let request = [&[0, 0, headers.len() as u8, 1, 5], &id.to_be_bytes()[..], headers].concat();
        let _ = peer.write_all(&[filler, request].concat()).await;

        let mut received = Vec::new();
        while !String::from_utf8_lossy(&received).contains("begun") {
            if !matches!(
                timeout(TEST_TIMEOUT, peer.read_buf(&mut received)).await.unwrap(),
                Ok(1..)
            ) {
                assert!(id > 100, "the connection was closed after only {} requests", id / 2);
                return;
            }
        }
    }
    panic!("the server should close the connection");
}

#[tokio::test]
async fn unauthenticated_streams_do_not_lock_out_authenticated_callers() {
    let router = Router::new().route("/watch", get(endless)).route("/events", get(endless));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let limiter = ConnectionLimiter::new(CONNECTIONS, true);
    let limits = Limits::new(CONNECTIONS);
    let budget = Budget::new(1 << 20);
    let router = authenticator().wrap(router);
    let pages = PageRules::default();
    tokio::spawn(serve(listener, router, limits, limiter.clone(), budget, None, pages));

    let ops = Credential::new("ops", "x");
    let events = open_stream(address, "/events", Some(&ops)).await;
    let mut anonymous_peers = Vec::new();
    for _ in 0..3 * CONNECTIONS {
        anonymous_peers.push(open_stream(address, "/watch", None).await);
    }

    let later = open_stream(address, "/events", Some(&ops)).await;
    assert_eq!(limiter.refused(), 0);
    let result = timeout(TEST_TIMEOUT, anonymous_peers[0].read(&mut [0; 64]))
        .await
        .expect("the server should close the connection");
    assert!(matches!(result, Ok(0) | Err(_)), "{result:?}");
    let error =
        events.try_read(&mut [0; 64]).expect_err("an authenticated stream should stay open");
    assert_eq!(error.kind(), std::io::ErrorKind::WouldBlock);
    drop((later, events));
}

/// Regression test: a principal without permissions held a stream on every connection, and locked
/// out everyone else.
#[tokio::test]
async fn streams_of_one_principal_do_not_lock_out_other_principals() {
    let router = Router::new().route("/events", get(endless));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let limiter = ConnectionLimiter::new(CONNECTIONS, true);
    let limits = Limits::new(CONNECTIONS);
    let budget = Budget::new(1 << 20);
    let router = authenticator().wrap(router);
    let pages = PageRules::default();
    tokio::spawn(serve(listener, router, limits, limiter.clone(), budget, None, pages));

    let ops = Credential::new("ops", "x");
    let guest = Credential::new("guest", "x");
    let earlier = open_stream(address, "/events", Some(&ops)).await;
    let mut guests = Vec::new();
    for _ in 0..3 * CONNECTIONS {
        guests.push(open_stream(address, "/events", Some(&guest)).await);
    }
    let _later = open_stream(address, "/events", Some(&ops)).await;
    assert!(limiter.refused() == 0 && limiter.open() <= CONNECTIONS + 1, "{limiter:?}");
    let error = earlier.try_read(&mut [0; 64]).expect_err("the operator's stream should stay");
    assert_eq!(error.kind(), std::io::ErrorKind::WouldBlock);
}

/// Opens an HTTP/2 connection and sends `requests` GET requests in one write. Waits until
/// `responses` response bodies have begun to arrive.
async fn send_burst(
    address: SocketAddr,
    path: &str,
    authorization: &[u8],
    requests: usize,
    responses: usize,
) -> TcpStream {
    // Encode the headers with HPACK. `:method` and `:scheme` come from the static table. `:path`,
    // `:authority` and `authorization` (table entries 4, 1 and 23) have literal values.
    let literal = |name: &[u8], value: &[u8]| [name, &[value.len() as u8], value].concat();
    let mut block =
        [literal(&[0x82, 0x86, 4], path.as_bytes()), literal(&[1], b"localhost")].concat();
    if !authorization.is_empty() {
        block.extend(literal(&[15, 8], authorization));
    }

    let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0".to_vec();
    for id in (1_u32..).step_by(2).take(requests) {
        bytes.extend([&[0, 0, block.len() as u8, 1, 5], &id.to_be_bytes()[..], &block].concat());
    }

    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(&bytes).await.unwrap();
    let mut received = Vec::new();
    while String::from_utf8_lossy(&received).matches("begun").count() < responses {
        let length = timeout(TEST_TIMEOUT, stream.read_buf(&mut received)).await.unwrap().unwrap();
        assert!(length > 0, "the server should keep the connection open");
    }
    stream
}

/// Regression test: 600 connections with a thousand streams each took 1.3 GB and made a leader lose
/// its leadership.
#[tokio::test]
async fn accepts_few_streams_until_the_peer_is_authenticated() {
    let router =
        Router::new().route("/watch", get(endless)).route("/events", get(async || "begun"));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let limiter = ConnectionLimiter::new(CONNECTIONS, true);
    // Use a low memory limit. If the server accepted a thousand streams from one peer, they would
    // exceed the limit, and the server would close that connection.
    let limits = Limits { unread: 3 << 20, ..Limits::new(CONNECTIONS) };
    let router = authenticator().wrap(router);
    let budget = Budget::new(1 << 20);
    tokio::spawn(serve(
        listener,
        router,
        limits,
        limiter.clone(),
        budget,
        None,
        PageRules::default(),
    ));

    let _anonymous = send_burst(address, "/watch", b"", 1000, 8).await;
    let ops = Credential::new("ops", "x").authorization();
    let _operator = send_burst(address, "/events", ops.as_bytes(), 100, 100).await;
    assert_eq!(limiter.open(), 2);
}
