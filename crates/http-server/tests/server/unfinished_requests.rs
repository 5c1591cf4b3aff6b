//! A peer that holds much memory with small requests loses its connections.

use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::routing::{any, get, post};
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
/// HPACK encodings of two `content-length` headers.
const LENGTH_2: &[u8] = b"\x0f\x0d\x012";
const LENGTH_60000: &[u8] = b"\x0f\x0d\x0560000";

const CONNECT: &str = "/mezzo.v1.Test/Connect";

/// Starts a server whose timeouts never expire during a test, so that only the memory limit closes
/// connections.
async fn start_server(memory_limit: usize) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let upload = async |_: Bytes| "uploaded";
    let router = Router::new()
        .route("/", get(async || "answer"))
        .route("/upload", post(upload))
        .route("/ignores-body", post(std::future::pending::<()>))
        .route("/stalled", any(stall))
        .route(CONNECT, post(upload))
        .route("/mezzo.v1.Open/Connect", post(open_stream));

    let long_timeout = 10 * TEST_TIMEOUT;
    let limits = Limits {
        unread: memory_limit,
        body: long_timeout,
        peer: long_timeout,
        ..Limits::new(1000)
    };
    let limiter = ConnectionLimiter::new(1000, false);
    let budget = Budget::new(1 << 20);
    tokio::spawn(serve(listener, router, limits, limiter, budget, None, PageRules::default()));
    address
}

/// Keeps the request's body without reading it.
async fn stall(_body: Body) {
    std::future::pending::<()>().await;
}

/// Returns a response that never ends, and meanwhile reads and discards the request's body.
async fn open_stream(body: Body) -> Body {
    Body::from_stream(body.into_data_stream().filter(|_chunk| std::future::ready(false)))
}

fn frame(kind: u8, flags: u8, request: usize, payload: &[u8]) -> Vec<u8> {
    let length = payload.len() as u32;
    let stream = 2 * request as u32 + 1;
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

/// Reads until `count` responses to `GET /` have arrived. Returns false if the server closes the
/// connection first.
async fn read_responses(stream: &mut TcpStream, count: usize) -> bool {
    let mut received = Vec::new();
    while received.windows(6).filter(|window| window == b"answer").count() < count {
        let read = timeout(TEST_TIMEOUT, stream.read_buf(&mut received)).await;
        if !matches!(read.expect("the server should answer or close the connection"), Ok(1..)) {
            return false;
        }
    }
    true
}

/// Sends `batches` to a new server, each followed by `GET /`. Returns whether the server keeps the
/// connection open. The request numbers of a batch must be at least `1000 * its index`, and less
/// than the next multiple of 1000.
async fn survives(memory_limit: usize, batches: &[Vec<u8>]) -> bool {
    let mut peer = send(start_server(memory_limit).await, PREFACE).await;
    // Add an empty batch, because the server may answer a request just before it closes the
    // connection.
    for (index, batch) in batches.iter().chain([&Vec::new()]).enumerate() {
        let _ = peer.write_all(&[batch, &get_root(1000 * index + 999)[..]].concat()).await;
        if !read_responses(&mut peer, 1).await {
            return false;
        }
    }
    true
}

/// Asserts that the connection is closed because of the memory limit, not because of a protocol
/// violation.
async fn assert_exceeds_limit(batches: &[Vec<u8>]) {
    assert!(survives(100 * MEMORY_LIMIT, batches).await, "the requests should be valid");
    assert!(!survives(MEMORY_LIMIT, batches).await, "the connection should be closed");
}

/// Encodes a POST request that never ends.
fn unfinished_post(request: usize, path: &str, headers: &[u8], body: &[u8]) -> Vec<u8> {
    let head = [&request_line(POST, path), headers].concat();
    [frame(HEADERS, END_HEADERS, request, &head), frame(DATA, 0, request, body)].concat()
}

/// Returns one batch of [`STREAMS`] POST requests that never end.
fn unfinished_posts(path: &str, headers: &[u8], body: &[u8]) -> [Vec<u8>; 1] {
    [(0..STREAMS).flat_map(|request| unfinished_post(request, path, headers, body)).collect()]
}

/// Shows that the tests below exceed the limit through their headers and bodies, not through their
/// number of streams.
#[tokio::test]
async fn keeps_a_connection_with_tiny_unfinished_requests() {
    assert!(survives(MEMORY_LIMIT, &unfinished_posts("/upload", LENGTH_2, b"{")).await);
    assert!(survives(MEMORY_LIMIT, &unfinished_posts(CONNECT, GRPC, b"\0\0\0\0\x09")).await);
}

/// Regression test: requests with many tiny headers made a master use four times its memory limit.
#[tokio::test]
async fn closes_a_connection_whose_requests_hold_many_headers() {
    // Each byte repeats `accept-encoding: gzip, deflate`, entry 16 of the static HPACK table.
    let headers = [LENGTH_2, &[0x90; 95]].concat();
    assert_exceeds_limit(&unfinished_posts("/upload", &headers, b"{")).await;
}

/// Regression test: bodies that were just small enough to be exempt from the budget took 900 MB of
/// a master.
#[tokio::test]
async fn closes_a_connection_with_many_unfinished_small_bodies() {
    for headers in [LENGTH_60000, b"", GRPC] {
        assert_exceeds_limit(&unfinished_posts("/upload", headers, &[0; 500])).await;
    }
}

#[tokio::test]
async fn closes_a_connection_with_many_unfinished_small_messages() {
    // The prefix announces a gRPC message of 60,000 bytes.
    assert_exceeds_limit(&unfinished_posts(CONNECT, GRPC, b"\0\0\0\xea\x60")).await;
}

/// Regression test: eight connections with unread responses held 740 MB of a master in request
/// trailers.
#[tokio::test]
async fn closes_a_connection_that_sends_request_trailers() {
    let request = frame(HEADERS, END_HEADERS, 0, &request_line(GET, "/stalled"));
    let trailers = frame(HEADERS, END_HEADERS | END_STREAM, 0, &[0x90; 95]);
    assert!(survives(MEMORY_LIMIT, std::slice::from_ref(&request)).await);
    assert!(!survives(MEMORY_LIMIT, &[[request, trailers].concat()]).await);
}

/// The attack: each small DATA frame that no handler reads keeps a whole read buffer in memory,
/// because it is followed by a large frame of an unknown type.
#[tokio::test]
async fn closes_a_connection_with_much_unread_data() {
    let batches = |path| {
        let pair = [frame(DATA, 0, 0, &[0; 256]), frame(0xf0, 0, 0, &[0; 16_000])].concat();
        let mut batches = vec![pair.repeat(10); 20];
        batches[0] = unfinished_post(0, path, b"", b"{");
        batches
    };
    assert!(
        survives(MEMORY_LIMIT, &batches("/upload")).await,
        "data that is read should not count"
    );
    assert_exceeds_limit(&batches("/stalled")).await;
}

/// The attack: tiny frames arrive together with their request's headers, and each takes an entry in
/// a queue.
#[tokio::test]
async fn closes_a_connection_with_many_tiny_frames() {
    let request = unfinished_post(0, "/stalled", b"", b"{");
    let tiny = frame(DATA, 0, 0, b"x").repeat(1500);
    // Open more streams, because a connection with a single small request may exceed the limit.
    let others = (1..4).flat_map(|request| unfinished_post(request, "/stalled", LENGTH_2, b"{"));
    let batches = [[request, tiny, others.collect()].concat()];
    assert!(survives(MEMORY_LIMIT, &batches).await);
    assert!(!survives(400_000, &batches).await);
}

/// A proxy may send a malformed request on a connection that it shares between clients.
#[tokio::test]
async fn does_not_count_discarded_data_after_a_refused_request() {
    // The request has no `:scheme`. The server resets its stream.
    let refused = frame(HEADERS, END_HEADERS, 0, &[POST, 0x84]);
    let pair = [frame(DATA, 0, 1, &[0; 256]), frame(0xf0, 0, 0, &[0; 16_000])].concat();
    let mut batches = vec![pair.repeat(10); 20];
    batches[0] = [refused, unfinished_post(1, "/ignores-body", b"", b"{")].concat();
    assert!(survives(MEMORY_LIMIT, &batches).await);
}

/// Agents keep their streams open for ever. If the server kept counting even a little freed memory
/// per stream, a large cluster would exceed the memory limit for connections.
#[tokio::test]
async fn stops_counting_headers_and_messages_of_a_long_lived_stream() {
    let headers = [GRPC, &[0x90; 95]].concat();
    let message = [&b"\0\0\0\x0f\xa0"[..], &[0; 4000]].concat();
    // Each stream counts 4 KiB, so all streams fit only if nothing else remains.
    let open =
        |index: usize| unfinished_post(1000 * index, "/mezzo.v1.Open/Connect", &headers, &message);
    assert!(survives(MEMORY_LIMIT / 2, &Vec::from_iter((0..150).map(open))).await);
}

/// Regression test: each connection opened a thousand streams, read all responses, and then stayed
/// idle. The stream tables of such connections took 1.4 GB of a master.
#[tokio::test]
async fn closes_idle_connections_with_large_stream_tables() {
    const CONNECTIONS: usize = 60;
    const BURST: usize = 500;
    // One burst fits in this limit, but the tables that all bursts leave behind do not.
    let address = start_server(4 * MEMORY_LIMIT).await;

    // Open all streams before any response can complete: set the initial window of streams to 0,
    // and raise it later.
    let window = |size: u32| [&b"\0\0\x06\x04\0\0\0\0\0\0\x04"[..], &size.to_be_bytes()].concat();
    let requests = Vec::from_iter((0..BURST).flat_map(get_root));
    let burst = [PREFACE, &window(0), &requests, &window(65_535)].concat();

    let mut peers = Vec::new();
    for number in 0..CONNECTIONS {
        let mut peer = send(address, &burst).await;
        let is_answered = read_responses(&mut peer, BURST).await;
        assert!(is_answered || number > 0, "a single burst should be answered");
        peers.push(peer);
    }

    let wait_for_close = async |peer: &mut TcpStream| peer.read_to_end(&mut Vec::new()).await.ok();
    let mut closes = FuturesUnordered::from_iter(peers.iter_mut().map(wait_for_close));
    timeout(TEST_TIMEOUT, closes.next()).await.expect("the server should close a connection");
}
