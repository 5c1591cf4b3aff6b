//! TLS routes, whose backends perform the handshake.

use std::sync::Arc;
use std::time::Duration;

use mezzo_router::{Limits, Protocol, Route, RouteKey, Router};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;
use tokio_rustls::rustls::{ClientConnection, RootCertStore};

use crate::fixture::*;
use crate::{GET, OK, SHORT, tls};

const RECORD_HEADER_BYTES: usize = 5;

fn tls_key() -> RouteKey {
    RouteKey::Tls { host: "web".to_owned() }
}

async fn start_passing(limits: Limits) -> (Router, TcpListener) {
    let (router, _) = start(limits);
    let backend = new_route(&router, tls_key(), Route::default()).await;
    (router, backend)
}

async fn connect(router: &Router) -> TcpStream {
    let client = TcpStream::connect(listen(router, Protocol::Https)).await.unwrap();
    client.set_nodelay(true).unwrap();
    client
}

/// Returns a ClientHello for `name` in records of `record_bytes`.
fn hello(name: &'static str, record_bytes: usize) -> Vec<u8> {
    let config = Arc::new(tls::client_config(RootCertStore::empty()));
    let mut connection = ClientConnection::new(config, name.try_into().unwrap()).unwrap();
    let mut whole = Vec::new();
    connection.write_tls(&mut whole).unwrap();
    records(&whole[RECORD_HEADER_BYTES..], record_bytes)
}

fn records(message: &[u8], record_bytes: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    for fragment in message.chunks(record_bytes) {
        bytes.extend([0x16, 3, 1]);
        bytes.extend((fragment.len() as u16).to_be_bytes());
        bytes.extend(fragment);
    }
    bytes
}

#[tokio::test]
async fn backend_gets_client_hello_that_arrives_in_many_pieces() {
    let (router, backend) = start_passing(Limits::default()).await;
    for (record_bytes, segment_bytes) in [(4096, 4096), (4096, 3), (20, 7)] {
        let sent = hello("WEB", record_bytes);
        let mut client = connect(&router).await;
        for segment in sent.chunks(segment_bytes) {
            client.write_all(segment).await.unwrap();
            sleep(Duration::from_millis(1)).await;
        }

        let mut server = Wire::accept(&backend).await;
        let mut received = vec![0; sent.len()];
        soon(server.0.read_exact(&mut received)).await.unwrap();
        assert_eq!(received, sent);

        server.send("answer").await;
        Wire::new(client).until("answer").await.unwrap();
    }
}

#[tokio::test]
async fn router_ends_tls_of_other_hosts_and_refuses_their_requests_for_the_passed_host() {
    let (router, _passed) = start_passing(Limits::default()).await;
    let plain = new_backend(&router).await;

    let mut client = tls::open(&router, "http/1.1").await;
    client.send(GET).await;
    assert_eq!(client.status().await, 421);

    let mut client = Wire::open(listen(&router, Protocol::Http), GET).await;
    answer(&plain, OK).await;
    assert_eq!(client.status().await, 204);

    router.remove(&tls_key());
    let mut client = tls::open(&router, "http/1.1").await;
    client.send(GET).await;
    answer(&plain, OK).await;
    assert_eq!(client.status().await, 204);
}

#[tokio::test]
async fn disconnects_client_whose_hello_is_slow_large_or_invalid() {
    let mut large = vec![1, 0, 0xff, 0];
    large.resize(32 << 10, 0);

    for (handshake, bytes) in [
        (SHORT, hello("web", 4096)[..50].to_vec()),
        (Duration::from_secs(60), records(&large, 4096)),
        (Duration::from_secs(60), GET.into()),
    ] {
        let (router, _backend) = start_passing(Limits { handshake, ..Limits::default() }).await;
        let mut client = connect(&router).await;
        // The router may close before the last byte.
        _ = client.write_all(&bytes).await;
        eventually(async || router.totals().failed_handshakes == 1).await;
    }
}
