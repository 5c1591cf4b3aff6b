//! A peer that holds much memory with small requests loses its connections.

use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::routing::{get, post};
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use mezzo_http_server::{Budget, ConnectionLimiter, Limits, PageRules, serve};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

const TEST_TIMEOUT: Duration = Duration::from_secs(60);
const MEMORY_LIMIT: usize = 2 * 1024 * 1024;
/// Number of streams that fit in [`MEMORY_LIMIT`] if their requests are tiny.
const STREAMS: usize = 56;

/// The HTTP/2 preface with an empty SETTINGS frame.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// Frame types and flags (RFC 9113, section 6).
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// HPACK encodings of `:method: GET`, `:method: POST` and `content-type: application/grpc`.
const GET: u8 = 0x82;
const POST: u8 = 0x83;
const GRPC: &[u8] = b"\x0f\x10\x10application/grpc";

/// Starts a server whose timeouts never expire during a test, so that only the memory limit closes connections.
async fn start_server(memory_limit: usize) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let upload = async |_: Bytes| "uploaded";
    let router = Router::new()
        .route("/", get(async || "answer"))
        .route("/upload", post(upload))
        .route("/mezzo.v1.Test/Connect", post(upload));
    let never = 10 * TEST_TIMEOUT;
    let limits = Limits { unread: memory_limit, body: never, peer: never, ..Limits::new(1000) };
    let (limiter, budget) = (ConnectionLimiter::new(1000, false), Budget::new(1 << 20));
    tokio::spawn(serve(listener, router, limits, limiter, budget, None, PageRules::default()));
    address
}

fn frame(kind: u8, flags: u8, request: usize, payload: &[u8]) -> Vec<u8> {
    let (length, stream) = (payload.len() as u32, 2 * request as u32 + 1);
    [&length.to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Encodes the pseudo-headers of a request for `http://localhost/PATH`.
fn request_line(method: u8, path: &str) -> Vec<u8> {
    [&[method, 0x86, 4, path.len() as u8], path.as_bytes(), b"\x01\x09localhost"].concat()
}

/// Encodes a complete `GET /`.
fn get_root(request: usize) -> Vec<u8> {
    frame(HEADERS, END_HEADERS | END_STREAM, request, &request_line(GET, "/"))
}

async fn send(address: SocketAddr, bytes: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.unwrap();
    // The server may close the connection before it has read everything.
    let _ = stream.write_all(bytes).await;
    stream
}

/// Reads until `count` responses to `GET /` have arrived. Returns false if the server closes the connection first.
async fn read_answers(stream: &mut TcpStream, count: usize) -> bool {
    let mut received = Vec::new();
    while received.windows(6).filter(|window| window == b"answer").count() < count {
        let read = timeout(TEST_TIMEOUT, stream.read_buf(&mut received)).await;
        if !matches!(read.expect("the server should answer or close the connection"), Ok(1..)) {
            return false;
        }
    }
    true
}

/// Sends [`STREAMS`] POST requests that never end, and then `GET /`. Returns whether the server answers that request.
async fn survives_unfinished_posts(path: &str, headers: &[u8], body: &[u8]) -> bool {
    // Wait for a first response. By then, the server has enlarged the connection's flow control window.
    let mut peer = send(start_server(MEMORY_LIMIT).await, &[PREFACE, &get_root(0)].concat()).await;
    assert!(read_answers(&mut peer, 1).await);
    let head = [&request_line(POST, path), headers].concat();
    for request in 1..=STREAMS {
        let post = [frame(HEADERS, END_HEADERS, request, &head), frame(DATA, 0, request, body)];
        // The server may close the connection at any time.
        let _ = peer.write_all(&post.concat()).await;
    }
    // The server may answer a request just before it closes the connection, so ask twice.
    for request in [STREAMS + 1, STREAMS + 2] {
        let _ = peer.write_all(&get_root(request)).await;
        if !read_answers(&mut peer, 1).await {
            return false;
        }
    }
    true
}

/// Shows that the tests below exceed the limit through their headers and bodies, not through their number of streams.
#[tokio::test]
async fn keeps_a_connection_with_tiny_unfinished_requests() {
    assert!(survives_unfinished_posts("/upload", b"", b"{").await);
    assert!(survives_unfinished_posts("/mezzo.v1.Test/Connect", GRPC, b"\0\0\0\0\x09").await);
}

/// Regression test: requests with many tiny headers made a master use four times its memory limit.
#[tokio::test]
async fn closes_a_connection_whose_requests_hold_many_headers() {
    // Each byte repeats `accept-encoding: gzip, deflate`, entry 16 of the static HPACK table.
    assert!(!survives_unfinished_posts("/upload", &[0x90; 95], b"{").await);
}

/// Regression test: bodies that were just small enough to be exempt from the budget took 900 MB of a master.
#[tokio::test]
async fn closes_a_connection_with_many_unfinished_small_bodies() {
    assert!(!survives_unfinished_posts("/upload", b"", &[b'x'; 15_000]).await);
}

#[tokio::test]
async fn closes_a_connection_with_many_unfinished_small_messages() {
    // The prefix announces a gRPC message of 60,000 bytes.
    assert!(!survives_unfinished_posts("/mezzo.v1.Test/Connect", GRPC, b"\0\0\0\xea\x60").await);
}

/// Regression test: each connection opened a thousand streams, read all responses, and then stayed idle. The stream
/// tables of such connections took 1.4 GB of a master.
#[tokio::test]
async fn closes_idle_connections_with_large_stream_tables() {
    const CONNECTIONS: usize = 60;
    const BURST: usize = 500;
    // One burst fits in this limit, but the tables that all bursts leave behind do not.
    let address = start_server(4 * MEMORY_LIMIT).await;
    // Open all streams before any response can complete: set the initial window of streams to 0, and raise it later.
    let window = |size: u32| [&b"\0\0\x06\x04\0\0\0\0\0\0\x04"[..], &size.to_be_bytes()].concat();
    let requests = Vec::from_iter((0..BURST).flat_map(get_root));
    let burst = [PREFACE, &window(0), &requests, &window(65_535)].concat();
    let mut peers = Vec::new();
    for number in 0..CONNECTIONS {
        let mut peer = send(address, &burst).await;
        let is_answered = read_answers(&mut peer, BURST).await;
        assert!(is_answered || number > 0, "a single burst should be answered");
        peers.push(peer);
    }
    let closed = async |peer: &mut TcpStream| peer.read_to_end(&mut Vec::new()).await.ok();
    let mut closes = FuturesUnordered::from_iter(peers.iter_mut().map(closed));
    timeout(TEST_TIMEOUT, closes.next()).await.expect("the server should close a connection");
}
