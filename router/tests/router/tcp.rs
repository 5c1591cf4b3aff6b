//! TCP routes.

use mezzo_router::{Limits, Protocol, Route, RouteKey};
use tokio::io::AsyncWriteExt;

use crate::SHORT;
use crate::fixture::*;

const KEY: RouteKey = RouteKey::Tcp { port: 7 };
const TCP: Protocol = Protocol::Tcp { port: 7 };

#[tokio::test]
async fn skips_dead_backend_and_passes_half_close_on() {
    let (router, _) = start(Limits::default());
    let backend = new_backend(&router).await;
    let backends = vec!["127.0.0.1:1".into(), name(&backend)];
    router.set(&KEY, &Route { backends, ..Route::default() }).unwrap();

    let mut client = Wire::open(listen(&router, TCP), "").await;
    let mut server = Wire::accept(&backend).await;
    server.send("greeting").await;
    client.until("greeting").await.unwrap();

    client.send("question").await;
    client.0.shutdown().await.unwrap();
    assert_eq!(server.rest().await.unwrap(), "question");

    server.send("answer").await;
    drop(server);
    assert_eq!(client.rest().await.unwrap(), "answer");
    soon(router.idle(&name(&backend))).await;
}

#[tokio::test]
async fn passes_reset_on() {
    let (router, _) = start(Limits::default());
    let backend = new_route(&router, KEY, Route::default()).await;
    let mut client = Wire::open(listen(&router, TCP), "unread").await;
    backend.accept().await.unwrap().0.peek(&mut [0]).await.unwrap();
    client.rest().await.unwrap_err();
}

#[tokio::test]
async fn timeout_ends_silent_connection() {
    let (router, _) = start(Limits::default());
    let _backend =
        new_route(&router, KEY, Route { timeout: Some(SHORT), ..Route::default() }).await;
    Wire::open(listen(&router, TCP), "").await.rest().await.unwrap_err();
}

#[tokio::test]
async fn idle_limit_ends_half_closed_connection() {
    let (router, _) = start(Limits { idle: SHORT, ..Limits::default() });
    let backend = new_route(&router, KEY, Route::default()).await;
    let _client = Wire::open(listen(&router, TCP), "").await;
    drop(Wire::accept(&backend).await);
    soon(router.idle(&name(&backend))).await;
}
