//! Requests that wait for their app to start.

use std::time::Duration;

use mezzo_router::{Limits, OnDemand, Protocol, Route, RouteKey, Router};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpSocket;
use tokio::task::yield_now;

use crate::fixture::*;
use crate::overload::{APP_SHARE, start_small};
use crate::{GET, OK, SHORT};

pub fn sleeping(app: &str) -> Route {
    let on_demand = OnDemand { reason: "the reason" };
    Route { on_demand: Some(on_demand), ..route_of(app) }
}

/// Routes `web` to a port that refuses connections until the result listens.
fn starting_backend(router: &Router) -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let backends = vec![socket.local_addr().unwrap().to_string()];
    router.set(&key("web"), &Route { backends, ..sleeping("web") }).unwrap();
    socket
}

#[tokio::test]
async fn holds_request_with_body_until_the_backend_listens() {
    let (router, address) = start(Limits::default());
    router.set(&key("web"), &sleeping("web")).unwrap();
    let mut client = Wire::open(address, &(post(4) + "body")).await;
    soon(router.demanded()).await;
    assert_eq!(router.take_activity()[0].increase.in_flight, 1);
    let socket = starting_backend(&router);
    assert!(tokio::time::timeout(SHORT, client.head()).await.is_err());
    let (mut server, _) = answer(&socket.listen(8).unwrap(), OK).await;
    assert_eq!(server.until("body").await.unwrap(), "body");
    assert_eq!(client.status().await, 204);
}

#[tokio::test]
async fn holds_requests_and_connections_through_a_restart() {
    let (router, address) = start(Limits::default());
    let tcp = listen(&router, Protocol::Tcp { port: 7 });

    for (key, address) in [(key("web"), address), (RouteKey::Tcp { port: 7 }, tcp)] {
        let restarting = Route { listens_late: true, ..Route::default() };
        router.set(&key, &restarting).unwrap();
        let mut client = Wire::open(address, GET).await;
        assert!(tokio::time::timeout(SHORT, client.head()).await.is_err());

        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let backends = vec![socket.local_addr().unwrap().to_string()];
        router.set(&key, &Route { backends, ..restarting }).unwrap();
        assert!(tokio::time::timeout(SHORT, client.head()).await.is_err());

        answer(&socket.listen(8).unwrap(), OK).await;
        assert_eq!(client.status().await, 204);
    }
}

#[tokio::test]
async fn holds_requests_for_long_only_on_a_route_that_has_worked() {
    let (router, address) = start(Limits::default());
    let restarting = Route { listens_late: true, ..Route::default() };
    let route_to = |app: &str| {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let backends = vec![socket.local_addr().unwrap().to_string()];
        router.set(&key(app), &Route { backends, ..restarting.clone() }).unwrap();
        socket
    };

    let _predecessor = route_to("web").listen(8).unwrap();
    eventually(async || router.reaches(&key("web"))).await;
    router.set(&key("web"), &restarting).unwrap();
    let mut patient = Wire::open(address, GET).await;
    assert!(tokio::time::timeout(SHORT, patient.head()).await.is_err());

    let _wrong_port = route_to("new");
    let mut client = Wire::open(address, &GET.replace("web", "new")).await;
    assert_eq!(soon(client.status()).await, 503);
    let text = client.until("\n").await.unwrap();
    assert_eq!(text, "the app did not start in time: its instances accept no connections\n");

    assert!(tokio::time::timeout(SHORT, patient.head()).await.is_err());
}

#[tokio::test]
async fn probes_new_backend_until_it_listens() {
    let (router, _) = start(Limits::default());
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let backends = vec![socket.local_addr().unwrap().to_string()];
    router.set(&key("web"), &Route { backends, listens_late: true, ..Route::default() }).unwrap();
    assert!(!router.reaches(&key("web")));

    let _backend = socket.listen(8).unwrap();
    eventually(async || router.reaches(&key("web"))).await;
}

#[tokio::test]
async fn passes_a_crowd_through_a_short_accept_queue() {
    let (router, address) = start(Limits::default());
    router.set(&key("web"), &sleeping("web")).unwrap();

    let mut clients = Vec::new();
    for _ in 0..100 {
        clients.push(Wire::open(address, GET).await);
    }
    while router.statistics().first().is_none_or(|(_, route)| route.in_flight < 100) {
        yield_now().await;
    }

    let backend = starting_backend(&router).listen(2).unwrap();
    for _ in &clients {
        answer(&backend, OK).await;
    }
    for client in &mut clients {
        assert_eq!(client.status().await, 204);
    }
}

#[tokio::test]
async fn responds_with_the_reason_when_the_time_is_up() {
    for (table_age, has_backend, reason) in [
        (None, false, "the reason"),
        (None, true, "its instances accept no connections"),
        (Some(Duration::from_millis(50)), false, "the router cannot ask for an instance"),
    ] {
        let (router, address) = start(Limits { response: SHORT, table_age, ..Limits::default() });
        router.set(&key("web"), &sleeping("web")).unwrap();
        let _socket = if has_backend { Some(starting_backend(&router)) } else { None };

        let mut client = Wire::open(address, GET).await;
        assert_eq!(client.status().await, 503);
        let text = client.until("\n").await.unwrap();
        assert_eq!(text, format!("the app did not start in time: {reason}\n"));
    }
}

#[tokio::test]
async fn limits_each_app_and_frees_the_place_of_a_client_that_left() {
    let (router, address) = start_small();
    for app in ["web", "other"] {
        router.set(&key(app), &sleeping(app)).unwrap();
    }

    let mut first = Wire::open(address, GET).await;
    soon(router.demanded()).await;
    let mut crowd = Vec::new();
    for host in 2..=APP_SHARE {
        crowd.push(Wire::open_from(host, address, GET).await);
    }
    eventually(async || router.statistics()[0].1.in_flight == u64::from(APP_SHARE)).await;
    assert_eq!(Wire::open(address, GET).await.status().await, 503);

    first.0.shutdown().await.unwrap();
    assert_eq!(first.status().await, 503);
    let mut next = Wire::open_from(100, address, GET).await;
    assert!(tokio::time::timeout(SHORT, next.head()).await.is_err());
    let mut other = Wire::open(address, &GET.replace("web", "other")).await;
    assert!(tokio::time::timeout(SHORT, other.head()).await.is_err());

    // A stopped or deleted app will not start.
    router.set(&key("web"), &Route::default()).unwrap();
    router.remove(&key("other"));
    for client in [&mut next, &mut other] {
        assert_eq!(client.status().await, 503);
        assert_eq!(client.until("\n").await.unwrap(), "the app has no ready instance\n");
    }
}
