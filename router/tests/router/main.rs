//! Tests the router over TCP. The tests play both client and backend, byte by byte.

mod dead_backends;
mod drain;
mod fixture;
mod holding;
mod http2;
mod overload;
mod passthrough;
mod routing;
mod smuggling;
mod tcp;
mod tls;
mod transparency;

use std::pin::{Pin, pin};
use std::task::{Context, Waker};
use std::time::Duration;

use mezzo_router::Limits;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::fixture::*;

const GET: &str = "GET / HTTP/1.1\r\nHost: web\r\n\r\n";
const OK: &str = "HTTP/1.1 204 No Content\r\n\r\n";
const SHORT: Duration = Duration::from_millis(200);

fn is_pending(future: Pin<&mut impl Future>) -> bool {
    future.poll(&mut Context::from_waker(Waker::noop())).is_pending()
}

#[tokio::test]
async fn rewrites_headers_and_reuses_connections() {
    let (router, address) = start(Limits::default());
    let backend = new_backend(&router).await;

    let request = "GET /a?b HTTP/1.1\r\nHost: WEB.:81\r\nConnection: hop, host, upgrade\r\nHop: 1\r\nUpgrade: h2c\r\n\
                   X-Forwarded-For: forged\r\nX_Real_IP: forged\r\nCookie: kept\r\n\r\n";
    let mut client = Wire::open(address, request).await;
    let mut server = Wire::accept(&backend).await;

    let head = server.head().await.unwrap();
    let mut lines = Vec::from_iter(head.trim().lines());
    lines.sort_unstable();
    let expected = [
        "cookie: kept",
        "get /a?b http/1.1",
        "host: web.:81",
        "x-forwarded-for: 127.0.0.1",
        "x-forwarded-host: web.:81",
        "x-forwarded-port: 81",
        "x-forwarded-proto: http",
    ];
    assert_eq!(lines, expected);

    server.send("HTTP/1.1 204 No Content\r\nKeep-Alive: timeout=5\r\nETag: 1\r\n\r\n").await;
    let head = client.head().await.unwrap();
    assert!(head.contains("etag: 1") && !head.contains("keep-alive"), "{head}");

    let _second_client = Wire::open(address, GET).await;
    assert!(server.head().await.is_some());
}

#[tokio::test]
async fn drops_content_length_of_chunked_request() {
    let (router, address) = start(Limits::default());
    let backend = new_backend(&router).await;
    let request = "GET / HTTP/1.1\r\nHost: web\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n\
                   4\r\nbody\r\n0\r\n\r\n";
    let _client = Wire::open(address, request).await;
    let received = Wire::accept(&backend).await.until("body\r\n0\r\n\r\n").await.unwrap();
    assert!(!received.contains("content-length"), "{received}");
}

#[tokio::test]
async fn answers_requests_that_it_cannot_route() {
    let (router, address) = start(Limits::default());
    set(&router, "empty", [""; 0]);
    set(&router, "dead", ["127.0.0.1:1"]);
    set(&router, "removed", ["127.0.0.1:1"]);
    router.remove(&key("removed"));

    for (head, status) in [
        ("GET / HTTP/1.1", 400),
        ("GET / HTTP/1.1\r\nHost: empty\r\nHost: dead", 400),
        ("GET / HTTP/1.1\r\nHost: user@dead", 400),
        ("CONNECT dead:80 HTTP/1.1\r\nHost: dead", 400),
        ("GET / HTTP/1.1\r\nHost: removed", 404),
        ("GET http://127.0.0.1:1/ HTTP/1.1\r\nHost: dead", 404),
        ("GET / HTTP/1.1\r\nHost: dead", 502),
        ("GET / HTTP/1.1\r\nHost: empty", 503),
    ] {
        let mut client = Wire::open(address, &format!("{head}\r\n\r\n")).await;
        assert_eq!(client.status().await, status, "{head}");
    }
}

#[tokio::test]
async fn retries_post_with_its_body_after_refused_connection() {
    let (router, address) = start(Limits::default());
    let backend = new_backend(&router).await;
    set(&router, "web", ["127.0.0.1:1", &name(&backend)]);
    let _client =
        Wire::open(address, "POST / HTTP/1.1\r\nHost: web\r\nContent-Length: 4\r\n\r\nbody").await;
    assert!(Wire::accept(&backend).await.until("\r\n\r\nbody").await.is_some());
}

#[tokio::test]
async fn retries_delivered_request_only_if_idempotent() {
    for (method, status) in [("GET", 204), ("POST", 502)] {
        let (router, address) = start(Limits::default());
        let crashing = new_backend(&router).await;
        let healthy = new_backend(&router).await;
        set(&router, "web", [name(&crashing), name(&healthy)]);
        let (served, _receiver) = mpsc::channel(1);
        tokio::spawn(serve(healthy, served));
        let mut client = Wire::open(address, &GET.replace("GET", method)).await;
        Wire::accept(&crashing).await.head().await;
        assert_eq!(client.status().await, status, "{method}");
    }
}

/// Returns four backends that end when they have read a request, each after an address that refuses
/// connections. The channel gets a message for each end.
async fn crashing_backends() -> (Vec<String>, mpsc::Receiver<()>) {
    let (crashed, crashes) = mpsc::channel(4);
    let mut addresses = Vec::new();
    for closed_port in 1..=4 {
        let backend = TcpListener::bind("127.0.0.1:0").await.unwrap();
        addresses.extend([format!("127.0.0.1:{closed_port}"), name(&backend)]);

        let crashed = crashed.clone();
        tokio::spawn(async move {
            let (_connection, _) = answer(&backend, "").await;
            // The request of HTTP/2 follows the preface, which looks like a head.
            tokio::time::sleep(SHORT / 4).await;
            crashed.send(()).await.unwrap();
        });
    }
    (addresses, crashes)
}

#[tokio::test]
async fn request_that_crashes_its_backends_reaches_only_two() {
    let (router, address) = start(Limits::default());
    let (backends, reached) = crashing_backends().await;
    set(&router, "web", backends);

    assert_eq!(Wire::open(address, GET).await.status().await, 502);
    assert_eq!(reached.len(), 2);
}

#[tokio::test]
async fn removed_backend_is_busy_until_its_response_ends() {
    let (router, address) = start(Limits::default());
    let backend = new_backend(&router).await;
    let mut client = Wire::open(address, GET).await;
    let mut server = Wire::accept(&backend).await;
    server.head().await;

    set(&router, "web", [""; 0]);
    let mut idle = pin!(router.idle(&name(&backend)));
    server.send("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nfirst").await;
    client.until("first").await.unwrap();
    assert_eq!(Wire::open(address, GET).await.status().await, 503);
    assert!(is_pending(idle.as_mut()));

    server.send("last").await;
    idle.await;
    client.until("last").await.unwrap();
}

#[tokio::test]
async fn websocket_carries_both_directions_and_keeps_backend_busy() {
    let (router, address) = start(Limits::default());
    let backend = new_backend(&router).await;

    let upgrade = "Connection: keep-alive, Upgrade\r\nUpgrade: WebSocket\r\n\r\n";
    let mut client =
        Wire::open(address, &format!("GET / HTTP/1.1\r\nHost: web\r\n{upgrade}")).await;
    let mut server = Wire::accept(&backend).await;
    assert!(server.head().await.unwrap().contains("upgrade: websocket"));
    server.send(&format!("HTTP/1.1 101 Switching Protocols\r\n{upgrade}ping")).await;
    assert!(client.until("ping").await.unwrap().contains("connection: upgrade"));

    set(&router, "web", [""; 0]);
    let mut idle = pin!(router.idle(&name(&backend)));
    client.send("pong").await;
    server.until("pong").await.unwrap();
    assert!(is_pending(idle.as_mut()));

    drop((client, server));
    idle.await;
}

#[tokio::test]
async fn disconnects_client_that_does_not_finish_its_headers() {
    let (_router, address) = start(Limits { head: SHORT, ..Limits::default() });
    assert_eq!(Wire::open(address, "GET / HT").await.head().await, None);
}

#[tokio::test]
async fn disconnects_client_that_trickles_its_headers() {
    let (_router, address) = start(Limits { head: 2 * SHORT, ..Limits::default() });
    let mut client = Wire::open(address, "GET /").await;
    soon(async {
        while client.0.write_all(b"a").await.is_ok() {
            tokio::time::sleep(SHORT / 10).await;
        }
    })
    .await;
}

#[tokio::test]
async fn answers_408_for_stalled_upload() {
    let (router, address) = start(Limits { response: 3 * SHORT, ..Limits::default() });
    let _backend = new_backend(&router).await;
    assert_eq!(Wire::open(address, &post(9)).await.status().await, 408);
}

#[tokio::test]
async fn answers_504_for_silent_backend() {
    let (router, address) = start(Limits { response: SHORT, ..Limits::default() });
    let _backend = new_backend(&router).await;
    assert_eq!(Wire::open(address, GET).await.status().await, 504);
}

#[tokio::test]
async fn frees_backend_of_client_that_does_not_read() {
    let (router, address) = start(Limits { idle: 5 * SHORT, ..Limits::default() });
    let backend = new_backend(&router).await;
    let _client = Wire::open(address, GET).await;
    let mut server = Wire::accept(&backend).await;
    server.head().await;
    server.send("HTTP/1.0 200 OK\r\n\r\n").await;
    while server.0.write_all(&[0; 16384]).await.is_ok() {}
    router.idle(&name(&backend)).await;
}

/// Answers requests, and reports them on `served` if the channel has room. Dropping the future is
/// like `kill -9`.
async fn serve(backend: TcpListener, served: mpsc::Sender<()>) {
    let mut connections = JoinSet::new();
    loop {
        let mut wire = Wire::accept(&backend).await;
        let served = served.clone();
        connections.spawn(async move {
            while wire.head().await.is_some() {
                let _ = served.try_send(());
                tokio::task::yield_now().await;
                wire.send(OK).await;
            }
        });
    }
}

#[tokio::test]
async fn no_request_fails_during_rolling_update() {
    let (router, address) = start(Limits::default());
    let mut backend = new_backend(&router).await;
    let mut clients = JoinSet::<()>::new();
    for _ in 0..8 {
        clients.spawn(async move {
            let mut client = Wire::open(address, "").await;
            loop {
                // A retry would hide the failure of a GET.
                client.send(&GET.replace("GET", "POST")).await;
                assert_eq!(client.status().await, 204);
            }
        });
    }

    let updates = async {
        for _ in 0..50 {
            let old = name(&backend);
            let (served, mut requests) = mpsc::channel(1);
            let process = tokio::spawn(serve(backend, served));
            requests.recv().await;
            backend = new_backend(&router).await;
            router.idle(&old).await;
            process.abort();
        }
    };

    tokio::select! {
        () = updates => {}
        failure = clients.join_next() => panic!("{failure:?}"),
    }
}
