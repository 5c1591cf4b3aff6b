//! The client of a router's `/health`.

use std::net::SocketAddr;
use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use hyper::Request;
use hyper::header::HOST;
use mezzo_net::start_http1;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const RESPONSE_BYTES_MAX: usize = 4096;

/// Returns whether the router with this admin `address` gets the leader's routes within `patience`.
pub(crate) async fn becomes_current(address: SocketAddr, patience: Duration) -> bool {
    let waiting = async {
        while read_health(address).await.is_none_or(|health| health["current"] != true) {
            sleep(CHECK_INTERVAL).await;
        }
    };
    timeout(patience, waiting).await.is_ok()
}

async fn read_health(address: SocketAddr) -> Option<Value> {
    let mut client = start_http1(TcpStream::connect(address).await.ok()?).await.ok()?;
    let request = Request::get("/health").header(HOST, "localhost").body(String::new()).ok()?;
    let body = client.send_request(request).await.ok()?.into_body();
    let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await.ok()?;
    serde_json::from_slice(&body.to_bytes()).ok()
}
