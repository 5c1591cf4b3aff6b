//! Requests whose sender ignores the responses.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use axum::Router;
use bytes::Bytes;
use http::Extensions;
use mezzo_http_server::{Budget, ConnectionLimiter, KeepOpen, Limits, PageRules, serve};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time::timeout;

const TEST_TIMEOUT: Duration = Duration::from_secs(60);
const REQUEST: &[u8] = b"POST / HTTP/1.1\r\nContent-Length: 1\r\n\r\nx";

/// Starts a server. Returns its address, and a guard for each request that it has handled to the
/// end.
async fn start_server() -> (SocketAddr, mpsc::Receiver<KeepOpen>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (sender, handled) = mpsc::channel(1);
    let router = Router::new().fallback(move |extensions: Extensions, _: Bytes| async move {
        tokio::task::yield_now().await;
        sender.send(KeepOpen::new(&extensions)).await.unwrap();
    });

    let limits =
        Limits { is_one_way: |_, _| true, idle: Duration::from_millis(500), ..Limits::new(100) };
    let limiter = ConnectionLimiter::new(100, false);
    let budget = Budget::new(0);
    tokio::spawn(serve(listener, router, limits, limiter, budget, None, PageRules::default()));
    (address, handled)
}

#[tokio::test]
async fn handles_all_requests_of_closed_connection() {
    let (address, mut handled) = start_server().await;
    TcpStream::connect(address).unwrap().write_all(&REQUEST.repeat(50)).unwrap();
    let mut guards = Vec::new();
    while guards.len() < 50 {
        guards.push(timeout(TEST_TIMEOUT, handled.recv()).await.expect("a request was lost"));
    }
}

#[tokio::test]
async fn guard_suspends_idle_timeout() {
    let (address, mut handled) = start_server().await;
    let mut send = async |mut stream: &TcpStream| {
        stream.write_all(REQUEST).unwrap();
        timeout(TEST_TIMEOUT, handled.recv()).await.expect("the connection should be open")
    };

    let kept = TcpStream::connect(address).unwrap();
    let _guard = send(&kept).await;

    let mut other = TcpStream::connect(address).unwrap();
    drop(send(&other).await);
    other.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    let closed =
        tokio::task::spawn_blocking(move || std::io::copy(&mut other, &mut std::io::sink()));
    closed.await.unwrap().expect("the idle connection should be closed");

    send(&kept).await;
}
