//! Backends whose machines lose power or freeze, and routes that are out of date.

use std::net::SocketAddr;

use mezzo_router::{Limits, Route, Router};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::mpsc;

use crate::fixture::eventually;
use crate::{GET, OK, SHORT, Wire, key, name, new_backend, serve, set, start};

const POST: &str = "POST / HTTP/1.1\r\nHost: web\r\n\r\n";

/// Reserves a port, which refuses connections until the socket listens.
fn closed_port() -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    socket
}

/// Returns a backend whose accept queue holds one connection.
fn mortal_backend() -> TcpListener {
    closed_port().listen(0).unwrap()
}

/// Fills the accept queue, so that the kernel ignores further connects, like a machine without
/// power.
async fn power_off(backend: &TcpListener) {
    // The connect hangs if a probe has filled the queue already.
    let _ = tokio::time::timeout(SHORT, TcpStream::connect(name(backend))).await;
}

fn serve_in_background(backend: TcpListener) -> String {
    let address = name(&backend);
    tokio::spawn(serve(backend, mpsc::channel(1).0));
    address
}

/// Returns the connection of the next request, and skips probes.
async fn next_request(backend: &TcpListener) -> Wire {
    loop {
        let mut server = Wire::accept(backend).await;
        if server.head().await.is_some() {
            return server;
        }
    }
}

/// Adds a working backend after `dead`.
fn add_live_backend(router: &Router, dead: &[TcpListener]) {
    let live = serve_in_background(closed_port().listen(128).unwrap());
    set(router, "web", dead.iter().map(name).chain([live]));
}

async fn wait_for_status(router: SocketAddr, status: u16, mut before_request: impl FnMut()) {
    for _ in 0..100 {
        before_request();
        if Wire::open(router, GET).await.status().await == status {
            return;
        }
        tokio::time::sleep(SHORT / 2).await;
    }
    panic!("the router never answered with {status}");
}

#[tokio::test]
async fn post_finds_the_only_live_backend_among_many() {
    let (router, address) = start(Limits::default());
    let dead = Vec::from_iter((0..20).map(|_| mortal_backend()));
    for backend in &dead {
        power_off(backend).await;
    }
    add_live_backend(&router, &dead);

    // These requests would outlast the test if each tried the dead backends again.
    let requests = async {
        for _ in 0..200 {
            assert_eq!(Wire::open(address, POST).await.status().await, 204);
        }
    };
    tokio::time::timeout(200 * SHORT, requests).await.unwrap();
}

#[tokio::test]
async fn get_survives_pooled_connections_to_dead_machines() {
    let (router, address) = start(Limits::default());
    let dead = [(); 4].map(|()| mortal_backend());
    set(&router, "web", dead.iter().map(name));

    let mut pooled = Vec::new();
    for backend in &dead {
        let mut client = Wire::open(address, GET).await;
        let mut server = next_request(backend).await;
        server.send(OK).await;
        assert_eq!(client.status().await, 204);
        pooled.push(server);
        power_off(backend).await;
    }

    add_live_backend(&router, &dead);
    assert_eq!(Wire::open(address, GET).await.status().await, 204);
}

#[tokio::test]
async fn silent_backend_loses_its_get_but_keeps_its_post() {
    let (router, address) = start(Limits::default());
    let backends = [mortal_backend()];
    set(&router, "web", [name(&backends[0])]);

    let mut post = Wire::open(address, POST).await;
    let mut post_server = next_request(&backends[0]).await;
    let mut get = Wire::open(address, GET).await;
    let _get_server = next_request(&backends[0]).await;

    power_off(&backends[0]).await;
    add_live_backend(&router, &backends);
    assert_eq!(get.status().await, 204);

    post_server.send("HTTP/1.1 201 Created\r\nContent-Length: 0\r\n\r\n").await;
    assert_eq!(post.status().await, 201);
}

#[tokio::test]
async fn overloaded_backend_can_still_answer_a_repeated_request() {
    let (router, address) = start(Limits::default());
    let overloaded = mortal_backend();
    let other = new_backend(&router).await;
    set(&router, "web", [name(&overloaded), name(&other)]);
    let mut client = Wire::open(address, GET).await;
    let mut original = next_request(&overloaded).await;
    power_off(&overloaded).await;
    let mut repetition = next_request(&other).await;
    original.send(OK).await;
    assert_eq!(client.status().await, 204);
    assert_eq!(repetition.head().await, None);
}

#[tokio::test]
async fn suspect_backend_is_probed_and_keeps_serving() {
    let (router, address) = start(Limits::default());
    let backend = new_backend(&router).await;
    router.set_suspects(&key("web"), |_| true);
    for _ in 0..2 {
        assert_eq!(Wire::accept(&backend).await.head().await, None);
    }
    serve_in_background(backend);
    assert_eq!(Wire::open(address, GET).await.status().await, 204);
}

#[tokio::test]
async fn stale_route_avoids_reused_port_until_it_is_confirmed() {
    let (router, address) = start(Limits { table_age: Some(5 * SHORT), ..Limits::default() });
    let port = closed_port();
    set(&router, "web", [port.local_addr().unwrap().to_string()]);
    wait_for_status(address, 503, || ()).await;
    serve_in_background(port.listen(128).unwrap());
    assert_eq!(Wire::open(address, GET).await.status().await, 503);
    wait_for_status(address, 204, || router.confirm()).await;
}

fn set_with_unconfirmed(router: &Router, backends: &[String], unconfirmed: &str) {
    let unconfirmed = [unconfirmed.to_owned()].into();
    let route = Route { backends: backends.to_vec(), unconfirmed, ..Route::default() };
    router.set(&key("web"), &route).unwrap();
}

/// Returns whether two requests in a row get prompt responses.
async fn serves_promptly(router: SocketAddr) -> bool {
    let requests = async {
        for _ in 0..2 {
            assert_eq!(Wire::open(router, POST).await.status().await, 204);
        }
    };
    tokio::time::timeout(5 * SHORT, requests).await.is_ok()
}

#[tokio::test]
async fn unconfirmed_backend_is_the_last_resort() {
    let (router, address) = start(Limits::default());
    let frozen = closed_port().listen(128).unwrap();
    let live = serve_in_background(closed_port().listen(128).unwrap());
    set_with_unconfirmed(&router, &[name(&frozen), live.clone()], &name(&frozen));
    assert_eq!(Wire::open(address, POST).await.status().await, 204);

    let dead = closed_port();
    set_with_unconfirmed(&router, &[dead.local_addr().unwrap().to_string(), live.clone()], &live);
    assert_eq!(Wire::open(address, POST).await.status().await, 204);
}

#[tokio::test]
async fn frozen_process_is_avoided_and_loses_its_get_once_it_is_unconfirmed() {
    let (router, address) = start(Limits::default());
    let frozen = closed_port().listen(1024).unwrap();
    let backends = [name(&frozen), serve_in_background(closed_port().listen(128).unwrap())];
    set(&router, "web", backends.clone());

    let mut get = Wire::open(address, GET).await;
    let _server = next_request(&frozen).await;
    eventually(async || serves_promptly(address).await).await;

    set_with_unconfirmed(&router, &backends, &backends[0]);
    assert_eq!(get.status().await, 204);

    // The process thaws, and gets its turns again.
    set(&router, "web", backends);
    tokio::spawn(answer_with_created(frozen));
    wait_for_status(address, 201, || ()).await;
}

async fn answer_with_created(backend: TcpListener) {
    loop {
        let mut server = next_request(&backend).await;
        server.send("HTTP/1.1 201 Created\r\nContent-Length: 0\r\n\r\n").await;
    }
}

#[tokio::test]
async fn slow_response_costs_a_backend_no_turn() {
    let (router, address) = start(Limits::default());
    let slow = [closed_port().listen(128).unwrap()];
    add_live_backend(&router, &slow);
    let _long_poll = Wire::open(address, GET).await;
    let _server = next_request(&slow[0]).await;

    // The third probe comes long after the verdict on the first probe.
    for _ in 0..3 {
        assert_eq!(Wire::accept(&slow[0]).await.head().await, None);
    }
    assert_eq!(Wire::open(address, GET).await.status().await, 204);
    let _client = Wire::open(address, GET).await;
    next_request(&slow[0]).await;
}

#[tokio::test]
async fn reports_a_broken_path_until_it_works() {
    let (router, address) = start(Limits::default());
    let blocked = [mortal_backend()];
    power_off(&blocked[0]).await;
    set(&router, "web", [name(&blocked[0])]);
    assert_eq!(Wire::open(address, GET).await.status().await, 502);

    eventually(async || !router.broken_paths().is_empty()).await;
    let path = router.broken_paths().remove(0);
    assert_eq!(path.ports, [blocked[0].local_addr().unwrap().port()].into());
    assert!(path.fails_clients && !path.is_refused);

    add_live_backend(&router, &blocked);
    assert!(!router.broken_paths()[0].fails_clients);

    let [backend] = blocked;
    serve_in_background(backend);
    eventually(async || router.broken_paths().is_empty()).await;
}
