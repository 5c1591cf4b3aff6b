//! The handover of clients to the next router.

use std::pin::pin;

use mezzo_router::{Limits, Protocol};

use crate::fixture::*;
use crate::transparency::FIRST_CHUNK;
use crate::{GET, is_pending};

#[tokio::test]
async fn drain_loses_no_request() {
    let (old, _) = start(Limits::default());
    let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = socket.local_addr().unwrap();
    let listening = old.serve(socket.try_clone().unwrap(), Protocol::Http).unwrap();
    let backend = new_backend(&old).await;
    let mut idle = Wire::open(address, "").await;
    let mut busy = Wire::open(address, "").await;
    let mut download = Wire::open(address, GET).await;
    let (mut server, _) = answer(&backend, FIRST_CHUNK).await;

    let mut drain = pin!(old.drain());
    assert!(is_pending(drain.as_mut()));
    listening.close().await;
    busy.send(GET).await;
    answer(&backend, crate::OK).await;
    assert!(busy.rest().await.unwrap().contains("connection: close"));

    let mut newcomer = Wire::open(address, GET).await;
    let (new, _) = start(Limits::default());
    let _listening = new.serve(socket, Protocol::Http).unwrap();
    assert_eq!(newcomer.status().await, 404);

    drop(busy);
    assert_eq!(idle.rest().await.unwrap(), "");
    assert!(is_pending(drain.as_mut()));
    server.send("0\r\n\r\n").await;
    download.until("first\r\n0\r\n\r\n").await.unwrap();
    drop(download);
    soon(drain).await;
    assert_eq!(old.totals().connections, 0);
}

#[tokio::test]
async fn dropping_the_router_closes_its_connections() {
    let (router, address) = start(Limits::default());
    let backend = new_backend(&router).await;
    let mut client = Wire::open(address, &post(9)).await;
    let (mut server, _) = answer(&backend, "").await;
    drop(router);
    assert_eq!((client.head().await, server.head().await), (None, None));
}
