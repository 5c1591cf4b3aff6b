//! No app and no client can use up a router.

use std::net::SocketAddr;
use std::num::NonZeroUsize;

use mezzo_router::{Config, Limits, Overload, Protocol, RouteKey, Router};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

use crate::fixture::*;
use crate::transparency::FIRST_CHUNK;
use crate::{GET, OK, SHORT};

const LIMIT: u8 = 16;
/// Three quarters of three quarters of the limit.
pub const APP_SHARE: u8 = 9;

/// Starts two workers, because evictions must also reach the clients of another thread.
pub fn start_small() -> (Router, SocketAddr) {
    let limits = Limits { connections: LIMIT.into(), ..Limits::default() };
    start_with(Config { limits, threads: NonZeroUsize::new(2), ..Config::default() })
}

/// Repeats a request for `web` from a new client until the app answers it.
pub async fn wait_for_admission(router: SocketAddr, backend: &TcpListener) {
    let mut client = Wire::open_from(200, router, "").await;
    let admitted = eventually(async || {
        client.send(&GET.replace("GET", "HEAD")).await;
        client.status().await == 204
    });
    tokio::join!(admitted, answer(backend, OK));
}

/// Sends a request from each of `count` clients, and returns both ends of the requests.
async fn occupy(
    count: u8,
    router: SocketAddr,
    request: &str,
    backend: &TcpListener,
) -> Vec<(Wire, Wire)> {
    let mut requests = Vec::new();
    for host in 0..count {
        let client = Wire::open_from(100 + host, router, request).await;
        requests.push((client, answer(backend, "").await.0));
    }
    requests
}

#[tokio::test]
async fn hung_app_has_one_share_for_all_its_routes_and_spares_its_role() {
    let (router, address) = start_small();
    let healthy = new_route(&router, key("web"), route_of("web")).await;
    let hung = new_route(&router, key("hung"), route_of("hung")).await;
    let _alias = new_route(&router, key("alias"), route_of("hung")).await;
    let _tcp = new_route(&router, RouteKey::Tcp { port: 7 }, route_of("hung")).await;
    let _waiting = occupy(APP_SHARE, address, &GET.replace("web", "hung"), &hung).await;

    assert_eq!(Wire::open(address, &GET.replace("web", "alias")).await.status().await, 503);
    // The reset may already make the connect fail.
    let _refused = std::net::TcpStream::connect(listen(&router, Protocol::Tcp { port: 7 }));
    eventually(async || router.totals().refused_requests == 2).await;
    assert_eq!(router.overloads(), [Overload::AppRequests(route_of("hung").owner)]);

    let mut client = Wire::open(address, GET).await;
    answer(&healthy, OK).await;
    assert_eq!(client.status().await, 204);
}

#[tokio::test]
async fn client_that_leaves_a_hung_app_frees_its_slot() {
    let (router, address) = start_small();
    let backend = new_backend(&router).await;
    let mut requests = occupy(APP_SHARE, address, GET, &backend).await;
    let (client, _server) = requests.remove(0);

    drop(client);
    wait_for_admission(address, &backend).await;
}

#[tokio::test]
async fn half_closed_client_gets_a_slow_response() {
    let (router, address) = start_small();
    let backend = new_backend(&router).await;
    let mut client = Wire::open(address, GET).await;
    client.0.shutdown().await.unwrap();
    let (mut server, _) = answer(&backend, "").await;

    assert!(timeout(15 * SHORT, client.head()).await.is_err());
    server.send(OK).await;
    assert_eq!(client.status().await, 204);
}

#[tokio::test]
async fn new_client_replaces_connection_without_request() {
    for (protocol, text) in [
        (Protocol::Http, ""),
        (Protocol::Https, ""),
        (Protocol::Http, "GET / HT"),
        (Protocol::Http, GET),
        (Protocol::Http, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"),
    ] {
        let (router, address) = start(Limits { connections: 1, ..Limits::default() });
        let mut idle = Wire::open_from(2, listen(&router, protocol), text).await;
        eventually(async || router.totals().connections == 1).await;

        assert_eq!(Wire::open(address, GET).await.status().await, 404);
        assert_eq!(idle.until("the end").await, None);
        assert_eq!(router.totals().evicted_connections, 1, "{protocol:?} {text}");
    }
}

#[tokio::test]
async fn flood_evicts_neither_a_newcomer_nor_its_request() {
    let (router, address) = start_small();
    let backend = new_backend(&router).await;
    let mut client = Wire::open(address, "").await;
    let mut flood = Vec::new();
    for host in 0..3 * LIMIT {
        flood.push(Wire::open_from(100 + host, address, "").await);
    }
    eventually(async || !router.overloads().is_empty()).await;

    client.send(GET).await;
    let (mut server, _) = answer(&backend, "").await;
    eventually(async || router.totals().evicted_connections > u64::from(LIMIT)).await;
    server.send(OK).await;
    assert_eq!(client.status().await, 204);
}

#[tokio::test]
async fn one_address_cannot_take_all_connections() {
    let (router, address) = start(Limits { connections: 4, ..Limits::default() });
    let backend = new_backend(&router).await;
    let mut busy = Vec::new();
    for _ in 0..3 {
        busy.push((Wire::open(address, GET).await, answer(&backend, "").await));
    }

    assert_eq!(Wire::open(address, "").await.head().await, None);
    assert_eq!(router.totals().refused_connections, 1);
    wait_for_admission(address, &backend).await;
}

#[tokio::test]
async fn client_that_is_never_idle_is_asked_to_leave_a_full_router() {
    let (router, address) = start(Limits { connections: 1, ..Limits::default() });
    set(&router, "web", [""; 0]);
    let mut client = Wire::open(address, "").await;

    let asked = eventually(async || {
        client.send(GET).await;
        client.head().await.unwrap().contains("connection: close")
    });
    timeout(30 * SHORT, asked).await.unwrap();
}

#[tokio::test]
async fn new_request_replaces_stalled_upload_but_no_quiet_stream() {
    let (router, address) = start_small();
    let backend = new_backend(&router).await;
    let upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\n\r\n";
    let mut websocket =
        Wire::open(address, &format!("GET / HTTP/1.1\r\nHost: web\r\n{upgrade}")).await;
    let (mut peer, _) = answer(&backend, &format!("HTTP/1.1 101 OK\r\n{upgrade}")).await;
    let mut streams = occupy(APP_SHARE - 2, address, GET, &backend).await;
    streams[0].1.send(FIRST_CHUNK).await;
    let mut upload = Wire::open_from(2, address, &post(9)).await;
    let _server = answer(&backend, "").await;

    wait_for_admission(address, &backend).await;
    upload.rest().await.unwrap_err();

    peer.send("ping").await;
    websocket.until("ping").await.unwrap();
    let (events, source) = &mut streams[0];
    source.send("4\r\nnext\r\n").await;
    events.until("next").await.unwrap();
}

#[tokio::test]
async fn new_request_replaces_unread_download() {
    let (router, address) = start_small();
    let backend = new_backend(&router).await;
    let mut requests = occupy(APP_SHARE, address, GET, &backend).await;
    let (_, server) = &mut requests[0];
    server.send("HTTP/1.0 200 OK\r\n\r\n").await;

    let sending = async { while server.0.write_all(&[0; 16384]).await.is_ok() {} };
    tokio::join!(soon(sending), wait_for_admission(address, &backend));
}

#[tokio::test]
async fn new_request_replaces_tcp_client_that_never_spoke_or_has_left() {
    for has_left in [false, true] {
        let (router, address) = start_small();
        let backend = new_route(&router, key("web"), route_of("web")).await;
        let tcp = new_route(&router, RouteKey::Tcp { port: 7 }, route_of("web")).await;
        let port = listen(&router, Protocol::Tcp { port: 7 });
        let _sessions = occupy(APP_SHARE - 1, port, GET, &tcp).await;

        let mut stalled = Wire::open(port, "").await;
        let _server = Wire::accept(&tcp).await;
        if has_left {
            stalled.send("bye").await;
            stalled.0.shutdown().await.unwrap();
        }

        wait_for_admission(address, &backend).await;
        stalled.rest().await.unwrap_err();
    }
}

#[tokio::test]
async fn upload_outlasts_the_timeout_only_at_the_minimum_rate() {
    let (router, address) = start(Limits { response: 5 * SHORT, ..Limits::default() });
    let _backend = new_backend(&router).await;
    let mut client = Wire::open(address, &post(LARGE)).await;

    for _ in 0..15 {
        client.send("line\n").await;
        assert!(timeout(SHORT / 2, client.head()).await.is_err());
    }

    eventually(async || {
        client.send("x").await;
        sleep(2 * SHORT).await;
        router.statistics()[0].1.in_flight == 0
    })
    .await;
    assert_eq!(client.status().await, 408);
}
