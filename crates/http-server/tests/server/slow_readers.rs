//! Slow readers use bounded memory, and peers that read nothing are disconnected.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::routing::{get, post};
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use mezzo_http_server::{Budget, ConnectionLimiter, Limits, PageRules, serve};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep, timeout};

const TEST_TIMEOUT: Duration = Duration::from_secs(60);
const CHUNK_BYTES: usize = 64 * 1024;
/// Maximum bytes in the server's buffers and both socket buffers (`tcp_wmem` and `tcp_rmem`: 4 and
/// 6 MiB).
const BUFFERED_BYTES_MAX: usize = 12 * 1024 * 1024;

/// `SHORT_RESPONSE_BYTES` is the size of a small response. `UNREAD_LIMIT` is the server's limit for
/// the total size of unread responses.
const SHORT_RESPONSE_BYTES: usize = 47 * 1024;
const UNREAD_LIMIT: usize = 3 * 1024 * 1024;

/// A server whose `/endless` streams chunks forever. It disconnects peers that read nothing within
/// `peer_timeout`.
struct Server {
    address: SocketAddr,
    produced: Arc<AtomicUsize>,
    limiter: ConnectionLimiter,
}

impl Server {
    async fn start(peer_timeout: Duration) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();

        let produced = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&produced);
        let endless = move || async move {
            let pieces = futures::stream::repeat_with(move || {
                count.fetch_add(CHUNK_BYTES, Ordering::Relaxed);
                Ok::<_, std::convert::Infallible>(Bytes::from(vec![b'x'; CHUNK_BYTES]))
            });
            Body::from_stream(pieces)
        };
        let router =
            Router::new().route("/endless", get(endless)).route("/", get(|| async { "here" }));
        let short = || async { "x".repeat(SHORT_RESPONSE_BYTES) };
        let router = router.route("/short", get(short));
        let upload = |body: Bytes| async move { format!("{} bytes arrived", body.len()) };
        let router = router.route("/upload", post(upload));
        let router = router.route("/mezzo.v1.Test/Upload", post(upload));

        let limiter = ConnectionLimiter::new(32, false);
        let limits = Limits {
            peer: peer_timeout,
            unread: UNREAD_LIMIT,
            head: 10 * TEST_TIMEOUT,
            ..Limits::new(32)
        };
        let budget = Budget::new(1 << 20);
        let pages = PageRules::new(["x".to_owned()], false);
        tokio::spawn(serve(listener, router, limits, limiter.clone(), budget, None, pages));
        Server { address, produced, limiter }
    }

    async fn send(&self, request: &[u8]) -> TcpStream {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        stream.write_all(request).await.unwrap();
        stream
    }

    fn produced(&self) -> usize {
        self.produced.load(Ordering::Relaxed)
    }

    async fn wait_until_all_closed(&self) {
        let deadline = Instant::now() + TEST_TIMEOUT;
        while self.limiter.open() > 0 {
            assert!(Instant::now() < deadline, "{} connections are open", self.limiter.open());
            sleep(Duration::from_millis(5)).await;
        }
    }

    async fn assert_serves_others(&self) {
        let mut other = self.send(b"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").await;
        let mut response = String::new();
        timeout(TEST_TIMEOUT, other.read_to_string(&mut response)).await.unwrap().unwrap();
        assert!(response.ends_with("here"), "{response}");
    }
}

#[tokio::test]
async fn disconnects_non_reading_peer_after_bounded_output() {
    let server = Server::start(Duration::from_millis(300)).await;
    let request = b"GET /endless HTTP/1.1\r\nHost: x\r\n\r\n";
    let non_readers = [server.send(request).await, server.send(request).await];
    server.assert_serves_others().await;

    server.wait_until_all_closed().await;
    let produced = server.produced();
    assert!(
        (CHUNK_BYTES..2 * BUFFERED_BYTES_MAX).contains(&produced),
        "{produced} bytes were produced"
    );

    server.assert_serves_others().await;
    assert_eq!(server.produced(), produced, "nothing is produced for disconnected peers");
    drop(non_readers);
}

/// An HTTP/2 preface that blocks all response data: SETTINGS with an initial window of 0.
const CLOSED_WINDOW: &[u8] =
    b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\x06\x04\0\0\0\0\0\0\x04\0\0\0\0";

/// Encodes `GET http://x PATH` for a stream. Uses the HPACK static table except for the path and
/// authority.
fn http2_get(stream: u32, path: &str) -> Vec<u8> {
    let length = u8::try_from(path.len()).unwrap();
    let head = [&[0x82, 0x86, 0x04, length][..], path.as_bytes(), &[0x01, 1], b"x"].concat();
    let frame = [&[0, 0, u8::try_from(head.len()).unwrap(), 1, 5][..], &stream.to_be_bytes()];
    [&frame.concat()[..], &head].concat()
}

/// Regression test: a thousand 47 KB responses per connection took 2 GB on a master.
#[tokio::test]
async fn a_peer_with_many_unread_answers_loses_its_connection() {
    // Use a very long peer timeout, so that only the limit on unread responses can close the
    // connection.
    let server = Server::start(10 * TEST_TIMEOUT).await;
    let encode_requests = |count: u32| {
        let requests = (0..count).flat_map(|number| http2_get(2 * number + 1, "/short"));
        [CLOSED_WINDOW, &requests.collect::<Vec<u8>>()].concat()
    };

    let mut modest = server.send(&encode_requests(10)).await;
    let mut greedy = server.send(&encode_requests(500)).await;
    let read = async {
        let mut buffer = vec![0; CHUNK_BYTES];
        while greedy.read(&mut buffer).await.is_ok_and(|length| length > 0) {}
    };
    timeout(TEST_TIMEOUT, read).await.expect("the connection is closed");
    server.assert_serves_others().await;

    // The connection with few unread responses is still open and answers a ping.
    modest.write_all(b"\0\0\x08\x06\0\0\0\0\0unread!!").await.unwrap();
    let mut received = Vec::new();
    while !received.windows(8).any(|window| window == b"unread!!") {
        let length = timeout(TEST_TIMEOUT, modest.read_buf(&mut received)).await.unwrap().unwrap();
        assert!(length > 0, "closed");
    }
}

/// Regression test: 8000 incomplete requests took 1.3 GB on a master.
#[tokio::test]
async fn peers_with_large_incomplete_requests_lose_their_connections() {
    let server = Server::start(10 * TEST_TIMEOUT).await;
    let mut modest = server.send(b"GET / HTTP/1.1\r\nHost: x\r\n").await;
    let head = format!("GET / HTTP/1.1\r\nHost: x\r\nLarge: {}", "x".repeat(200_000));
    let mut greedy = Vec::new();
    for _ in 0..24 {
        greedy.push(server.send(head.as_bytes()).await);
    }

    let mut buffers = [[0; 8]; 24];
    let mut reads: FuturesUnordered<_> =
        greedy.iter_mut().zip(&mut buffers).map(|(stream, buffer)| stream.read(buffer)).collect();
    for _ in 0..24 - UNREAD_LIMIT / head.len() {
        let result = timeout(TEST_TIMEOUT, reads.next()).await.expect("the connection is closed");
        assert!(matches!(result, Some(Ok(0) | Err(_))), "{result:?}");
    }

    modest.write_all(b"Connection: close\r\n\r\n").await.unwrap();
    let mut response = String::new();
    timeout(TEST_TIMEOUT, modest.read_to_string(&mut response)).await.unwrap().unwrap();
    assert!(response.ends_with("here"), "{response}");
}

/// Regression test: peers sent 9 MB of requests and read none of the responses. The open streams
/// took 1 GB of a master's memory.
#[tokio::test]
async fn a_peer_with_many_unanswered_streams_loses_its_connection() {
    let server = Server::start(10 * TEST_TIMEOUT).await;
    let requests = (0..1000).flat_map(|number| http2_get(2 * number + 1, "/"));
    let mut greedy = server.send(&[CLOSED_WINDOW, &requests.collect::<Vec<u8>>()].concat()).await;
    let read = async {
        let mut buffer = vec![0; CHUNK_BYTES];
        while greedy.read(&mut buffer).await.is_ok_and(|length| length > 0) {}
    };
    timeout(TEST_TIMEOUT, read).await.expect("the connection is closed");
    server.assert_serves_others().await;
}

/// Regression test: stalled uploads blocked all other requests of the connection.
#[tokio::test]
async fn stalled_uploads_do_not_block_other_requests() {
    let server = Server::start(10 * TEST_TIMEOUT).await;
    let upload = |stream: u32| {
        let mut request = http2_get(stream, "/upload");
        // Turn the GET request into a POST request whose body is still to come: clear the frame's
        // END_STREAM flag (byte 4), and set the HPACK entry for `:method: POST` (byte 9).
        request[4] = 4;
        request[9] = 0x83;
        // Add `content-length: 5`, and adjust the frame's length (byte 2).
        request.extend(b"\x0f\x0d\x015");
        request[2] += 4;
        request
    };

    let mut requests = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0".to_vec();
    requests.extend((0..80).flat_map(|number| upload(2 * number + 1)));
    requests.extend(upload(201));
    requests.extend([&b"\0\0\x05\0\x01"[..], &201_u32.to_be_bytes(), b"whole"].concat());

    let mut stream = server.send(&requests).await;
    let mut received = Vec::new();
    while !received.windows(15).any(|window| window == b"5 bytes arrived") {
        let length = timeout(TEST_TIMEOUT, stream.read_buf(&mut received)).await.unwrap().unwrap();
        assert!(length > 0, "closed");
    }
}

/// The client reads from the socket, so no write timeout closes the connection. But the client
/// never sends a WINDOW_UPDATE, so the server must stop producing the endless response once its
/// send buffer is full.
#[tokio::test]
async fn an_http2_stream_without_a_window_costs_one_buffer() {
    let server = Server::start(TEST_TIMEOUT).await;
    let mut request = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0".to_vec();
    request.extend(http2_get(1, "/endless"));
    let mut peer = server.send(&request).await;

    // Read as many bytes as HTTP/2's default flow control window allows the server to send. The
    // count includes frame headers, so the loop ends slightly before the window is used up.
    let mut received = 0;
    let mut buffer = vec![0; CHUNK_BYTES];
    while received < 65_535 {
        let length = timeout(TEST_TIMEOUT, peer.read(&mut buffer)).await.unwrap().unwrap();
        assert!(length > 0, "closed after {received} bytes");
        received += length;
    }

    server.assert_serves_others().await;
    assert!(
        server.produced() <= 65_535 + 3 * CHUNK_BYTES,
        "{} bytes were produced",
        server.produced()
    );
    assert_eq!(server.limiter.open(), 1);

    drop(peer);
    server.wait_until_all_closed().await;
}

/// The time limit and the memory budget of gRPC messages apply only with the `Content-Type` of
/// gRPC, so no other request may reach a gRPC method.
#[tokio::test]
async fn serves_grpc_methods_only_for_post_with_grpc_content_type() {
    let server = Server::start(TEST_TIMEOUT).await;
    for (target, content_type, expected) in [
        ("POST /mezzo.v1.Test/Upload", "application/grpc", "the server is busy"),
        ("POST /mezzo.v1.Test/Upload", "application/grpc+proto", "the server is busy"),
        ("POST /mezzo.v1.Test/Upload", "text/plain", "HTTP/1.1 415 "),
        ("GET /grpc.health.v1.Health/Check", "application/grpc", "HTTP/1.1 405 "),
    ] {
        // The body announces a message of 16 MiB, which exceeds the budget.
        let request = format!(
            "{target} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\
             Content-Type: {content_type}\r\nContent-Length: 5\r\n\r\n\0\x01\0\0\0"
        );

        let mut client = server.send(request.as_bytes()).await;
        let mut response = String::new();
        timeout(TEST_TIMEOUT, client.read_to_string(&mut response)).await.unwrap().unwrap();
        assert!(response.contains(expected), "{target} {content_type}: {response}");
    }
}
