//! HTTP/2 clients and gRPC backends.

use std::net::SocketAddr;
use std::pin::pin;

use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use mezzo_router::{Limits, Route};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::fixture::*;
use crate::holding::sleeping;
use crate::overload::{APP_SHARE, start_small, wait_for_admission};
use crate::transparency::{FIRST_CHUNK, REFUSAL};
use crate::{OK, SHORT, crashing_backends, is_pending, tls};

/// The preface, and empty settings.
const PREFACE: &str = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// `POST http://web/` in HPACK.
const POST: &[u8] = b"\x83\x86\x84\x01\x03web";

// Types and flags of frames.
const DATA: [u8; 2] = [0, 0];
const HEADERS: [u8; 2] = [1, 4];
const LAST_HEADERS: [u8; 2] = [1, 5];
const RESET: [u8; 2] = [3, 0];
const SETTINGS: [u8; 2] = [4, 0];
const PING: [u8; 2] = [6, 0];
const GOAWAY: [u8; 2] = [7, 0];
const WINDOW_UPDATE: [u8; 2] = [8, 0];

fn frame(kind: [u8; 2], stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &kind, &stream.to_be_bytes(), payload].concat()
}

impl Wire {
    async fn send_frame(&mut self, kind: [u8; 2], stream: u32, payload: &[u8]) {
        self.0.write_all(&frame(kind, stream, payload)).await.unwrap();
    }

    /// Returns the payload of the next frame of a type, or `None` if the connection closes first.
    async fn next_frame(&mut self, [kind, _]: [u8; 2]) -> Option<Vec<u8>> {
        loop {
            let mut head = [0; 9];
            soon(self.0.read_exact(&mut head)).await.ok()?;
            let mut payload = vec![0; u16::from_be_bytes([head[1], head[2]]).into()];
            self.0.read_exact(&mut payload).await.ok()?;
            if head[3] == kind {
                return Some(payload);
            }
        }
    }
}

async fn connect(wire: Wire) -> SendRequest<Full<Bytes>> {
    let (sender, connection) = handshake(TokioExecutor::new(), TokioIo::new(wire.0)).await.unwrap();
    tokio::spawn(connection);
    sender
}

/// Sends requests whose responses cannot get beyond their headers.
async fn open_without_window(host: u8, router: SocketAddr, streams: u32) -> Wire {
    let mut client = Wire::open_from(host, router, PREFACE).await;
    client.send_frame(SETTINGS, 0, &[0, 4, 0, 0, 0, 0]).await;
    for stream in 0..streams {
        client.send_frame(LAST_HEADERS, 2 * stream + 1, POST).await;
    }
    client
}

fn upload(length: usize) -> Request<Full<Bytes>> {
    Request::post("http://web/").header("te", "trailers").body(vec![0; length].into()).unwrap()
}

#[tokio::test]
async fn translates_authority_and_cookies() {
    let (router, address) = start(Limits::default());
    for wire in [Wire::open(address, "").await, tls::open(&router, "h2").await] {
        let backend = new_backend(&router).await;
        let mut client = connect(wire).await;
        let request =
            Request::head("https://web/a?b").header("cookie", "a=1").header("cookie", "b=2");
        let response = client.send_request(request.body(Full::default()).unwrap());

        let (_, head) = answer(&backend, "HTTP/1.1 200 OK\r\nContent-Length: 7\r\n\r\n").await;
        for line in ["head /a?b http/1.1", "host: web", "cookie: a=1; b=2"] {
            assert!(head.lines().any(|sent| sent == line), "{head}");
        }
        assert_eq!(response.await.unwrap().headers()["content-length"], "7");
    }
}

#[tokio::test]
async fn request_that_crashes_its_backends_reaches_only_two() {
    for is_grpc in [false, true] {
        let (router, address) = start(Limits::default());
        let (backends, reached) = crashing_backends().await;
        router.set(&key("web"), &Route { backends, is_grpc, ..Route::default() }).unwrap();

        let mut client = connect(Wire::open(address, "").await).await;
        let request = Request::get("http://web/").body(Full::default()).unwrap();

        assert_eq!(client.send_request(request).await.unwrap().status(), 502);
        assert_eq!(reached.len(), 2, "gRPC: {is_grpc}");
    }
}

#[tokio::test]
async fn passes_early_answers_and_truncation_on() {
    let (router, _) = start(Limits::default());
    let backend = new_backend(&router).await;
    let mut client = connect(tls::open(&router, "h2").await).await;
    for _ in 0..10 {
        let response = client.send_request(upload(1 << 20));
        answer(&backend, REFUSAL).await;
        assert_eq!(response.await.unwrap().collect().await.unwrap().to_bytes(), "refused");
    }
    let response = client.send_request(upload(0));
    answer(&backend, FIRST_CHUNK).await;
    response.await.unwrap().collect().await.unwrap_err();
}

#[tokio::test]
async fn grpc_keeps_trailers_and_silent_streams() {
    let (router, address) = start(Limits { response: SHORT, idle: SHORT, ..Limits::default() });
    let backend = new_route(&router, key("web"), Route { is_grpc: true, ..Route::default() }).await;
    let echo = service_fn(|request: Request<Incoming>| async {
        assert_eq!(request.uri(), "http://web/");
        assert_eq!(request.headers()["te"], "trailers");
        let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), 0.into())]);
        Response::builder().body(request.into_body().with_trailers(async { Some(Ok(trailers)) }))
    });

    // Only one connection is accepted, so the second call must reuse it.
    tokio::spawn(async move {
        let stream = TokioIo::new(Wire::accept(&backend).await.0);
        Builder::new(TokioExecutor::new()).serve_connection(stream, echo).await
    });

    let mut client = connect(Wire::open(address, "").await).await;
    let body = client.send_request(upload(1 << 20)).await.unwrap().collect().await.unwrap();
    assert_eq!(body.trailers().unwrap()["grpc-status"], "0");
    assert_eq!(body.to_bytes().len(), 1 << 20);

    let mut stream = Wire::open(address, PREFACE).await;
    stream.send_frame(HEADERS, 1, &[POST, b"\0\x02te\x08trailers"].concat()).await;
    tokio::time::sleep(3 * SHORT).await;
    stream.send_frame(DATA, 1, b"late").await;
    assert_eq!(stream.next_frame(DATA).await.unwrap(), b"late");
}

#[tokio::test]
async fn reset_without_error_does_not_complete_the_upload() {
    let (router, address) = start(Limits::default());
    let backend = new_backend(&router).await;
    let mut client = Wire::open(address, PREFACE).await;
    client.send_frame(HEADERS, 1, POST).await;
    let (mut server, _) = answer(&backend, "").await;
    client.send_frame(RESET, 1, &[0; 4]).await;
    assert_eq!(server.until("0").await, None);
    soon(router.idle(&name(&backend))).await;
}

#[tokio::test]
async fn refuses_headers_that_would_change_the_framing_in_http1() {
    let (router, address) = start(Limits::default());
    let _backend = new_backend(&router).await;
    for header in
        ["\0\x0econtent-length\x015", "\0\x11transfer-encoding\x07chunked", "\0\x01a\x06b\r\nc:d"]
    {
        let mut client = Wire::open(address, PREFACE).await;
        client.send_frame(LAST_HEADERS, 1, &[POST, header.as_bytes()].concat()).await;
        client.next_frame(RESET).await;
        assert_eq!(router.statistics(), [], "{header}");
    }
}

#[tokio::test]
async fn disconnects_client_that_keeps_resetting_streams() {
    let (router, address) = start(Limits::default());
    let _backend = new_backend(&router).await;
    let mut client = Wire::open(address, PREFACE).await;

    // Batches stay below hyper's own limit.
    for batch in 0..100 {
        let mut frames = Vec::new();
        for stream in (1..100).step_by(2).map(|offset| 100 * batch + offset) {
            frames.extend(frame(LAST_HEADERS, stream, POST));
            frames.extend(frame(RESET, stream, &[0, 0, 0, 8]));
        }
        frames.extend(frame(PING, 0, &[0; 8]));
        if client.0.write_all(&frames).await.is_err() || client.next_frame(PING).await.is_none() {
            assert!(batch >= 10, "disconnected in batch {batch}");
            return;
        }
    }
    panic!("the router has accepted 5,000 resets");
}

#[tokio::test]
async fn limits_streams_of_one_address_across_connections() {
    let (router, address) = start_small();
    let _backend = new_backend(&router).await;
    let _first = open_without_window(1, address, APP_SHARE.into()).await;
    eventually(async || router.totals().refused_requests > 0).await;

    let mut second = connect(Wire::open(address, "").await).await;
    assert_eq!(second.send_request(upload(0)).await.unwrap().status(), 429);
}

#[tokio::test]
async fn unread_error_pages_take_no_share_and_end_soon() {
    let (router, address) = start_small();
    let mut flood = Vec::new();
    for host in 1..=8 {
        flood.push(open_without_window(host, address, 128).await);
    }
    eventually(async || router.totals().unrouted_requests == 8 * 128).await;

    let backend = new_backend(&router).await;
    let mut client = connect(Wire::open(address, "").await).await;
    let response = client.send_request(upload(0));
    answer(&backend, OK).await;
    assert_eq!(response.await.unwrap().status(), 204);

    flood[0].next_frame(RESET).await.unwrap();
}

#[tokio::test]
async fn new_request_replaces_stream_with_closed_window() {
    let (router, address) = start_small();
    let backend = new_backend(&router).await;
    let mut stalled = Vec::new();
    for host in 1..=APP_SHARE {
        let mut client = open_without_window(host, address, 1).await;
        let server = answer(&backend, FIRST_CHUNK).await;
        client.next_frame(HEADERS).await.unwrap();
        stalled.push((client, server));
    }

    wait_for_admission(address, &backend).await;
    assert_eq!(router.totals().evicted_requests, 1);
    eventually(async || router.statistics()[0].1.in_flight < u64::from(APP_SHARE)).await;
}

#[tokio::test]
async fn few_addresses_cannot_keep_an_app_with_quiet_streams() {
    let (router, address) = start(Limits { connections: 512, ..Limits::default() });
    router.set(&key("web"), &sleeping("web")).unwrap();

    // These streams are the app's whole share, and none is stalled.
    let mut flood = Vec::new();
    let mut total = 0;
    for (host, streams) in (1..).zip([128, 96, 40, 16, 5, 2, 1]) {
        flood.push(open_without_window(host, address, streams).await);
        total += u64::from(streams);
        eventually(async || router.statistics().iter().any(|(_, web)| web.in_flight == total))
            .await;
    }

    let mut newcomer = connect(Wire::open_from(200, address, "").await).await;
    let retrying =
        eventually(async || newcomer.send_request(upload(0)).await.unwrap().status() != 503);
    let resets = flood.iter_mut().map(|client| Box::pin(client.next_frame(RESET)));
    tokio::select! {
        () = retrying => panic!("the router did not hold the new request"),
        (reset, ..) = futures::future::select_all(resets) => assert!(reset.is_some()),
    }
    eventually(async || router.totals().evicted_requests == 1).await;
}

#[tokio::test]
async fn response_counts_until_its_last_byte_is_sent() {
    let (router, address) = start_small();
    let backend = new_backend(&router).await;
    let mut stalled = Vec::new();
    for host in 1..=APP_SHARE {
        let mut client = open_without_window(host, address, 1).await;
        client.send_frame(WINDOW_UPDATE, 1, &[0, 0, 0, 1]).await;
        answer(&backend, "HTTP/1.0 200 OK\r\nContent-Length: 2\r\n\r\nab").await;
        assert_eq!(client.next_frame(DATA).await.unwrap(), b"a");
        stalled.push(client);
    }

    wait_for_admission(address, &backend).await;
    assert_eq!(router.totals().evicted_requests, 1);
    eventually(async || router.totals().connections < u64::from(APP_SHARE)).await;
}

#[tokio::test]
async fn ends_stream_with_closed_window_and_then_the_idle_connection() {
    let (router, address) = start(Limits { idle: SHORT, head: 3 * SHORT, ..Limits::default() });
    let backend = new_backend(&router).await;
    let mut client = Wire::open(address, PREFACE).await;
    client.send_frame(LAST_HEADERS, 1, POST).await;
    let (mut server, _) = answer(&backend, "HTTP/1.0 200 OK\r\n\r\n").await;
    while soon(server.0.write_all(&[0; 16384])).await.is_ok() {}
    client.next_frame(GOAWAY).await.unwrap();
    assert_eq!(client.next_frame(DATA).await, None);
}

#[tokio::test]
async fn drain_serves_request_that_crosses_goaway() {
    let (router, address) = start(Limits::default());
    let backend = new_backend(&router).await;
    let mut client = Wire::open(address, PREFACE).await;
    client.send_frame(PING, 0, &[0; 8]).await;
    client.next_frame(PING).await.unwrap();

    let mut drain = pin!(router.drain());
    assert!(is_pending(drain.as_mut()));
    client.next_frame(GOAWAY).await.unwrap();

    client.send_frame(LAST_HEADERS, 1, POST).await;
    answer(&backend, OK).await;
    client.next_frame(HEADERS).await.unwrap();

    drop(client);
    soon(drain).await;
}

#[tokio::test]
async fn refuses_request_with_too_many_cookies() {
    let (_router, address) = start(Limits::default());
    let mut client = connect(Wire::open(address, "").await).await;
    let mut request = upload(0);
    for cookie in 0..300 {
        request.headers_mut().append("cookie", cookie.into());
    }
    assert_eq!(client.send_request(request).await.unwrap().status(), 431);
}

#[tokio::test]
async fn http1_request_to_grpc_route_has_a_time_limit() {
    let (router, address) = start(Limits { response: SHORT, ..Limits::default() });
    let _backend =
        new_route(&router, key("web"), Route { is_grpc: true, ..Route::default() }).await;
    assert_eq!(Wire::open(address, &post(0)).await.status().await, 504);
}

#[tokio::test]
async fn client_that_cuts_its_upload_short_gets_the_whole_refusal() {
    let (router, address) = start(Limits::default());
    let backend = new_backend(&router).await;
    let mut client = Wire::open(address, PREFACE).await;
    client.send_frame(HEADERS, 1, POST).await;
    let (mut server, _) = answer(&backend, REFUSAL.trim_end_matches("refused")).await;
    tokio::spawn(async move {
        tokio::time::sleep(SHORT / 20).await;
        server.send("refused").await;
    });

    client.next_frame(HEADERS).await.unwrap();
    client.send_frame(RESET, 1, &[0; 4]).await;
    assert_eq!(client.next_frame(DATA).await.unwrap(), b"refused");
}
