//! Streams that never end and need no credentials, such as those of gRPC health checks, must not keep authenticated callers out.

use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::routing::{get, post};
use bytes::Bytes;
use futures::StreamExt;
use mezzo_access::{Authenticator, Credential, Known, Realm};
use mezzo_http_server::{Budget, ConnectionLimiter, Limits, PageRules, serve};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

const PATIENCE: Duration = Duration::from_secs(60);
const CONNECTIONS: usize = 8;

/// Asks for a path and returns the connection when it has answered with the first bytes of a body.
async fn ask(address: SocketAddr, path: &str, credential: Option<&Credential>) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let shown = credential.map_or_else(String::new, |credential| {
        let value = credential.authorization();
        format!("Authorization: {}\r\n", value.to_str().unwrap())
    });
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n{shown}\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    while !String::from_utf8_lossy(&answer).contains("begun") {
        let length = timeout(PATIENCE, stream.read_buf(&mut answer)).await.unwrap().unwrap();
        assert!(length > 0, "closed: {}", String::from_utf8_lossy(&answer));
    }
    stream
}

/// The doors of a server that lets strangers in at `/watch` and `/upload`.
fn doors() -> Authenticator {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), r#"{"credentials":[{"principal":"ops","secret":"x"}]}"#).unwrap();
    Authenticator::new(Known::read(Some(file.path()), None).unwrap(), None, |path| match path {
        "/watch" | "/upload" => Realm::Open,
        _ => Realm::Closed("here"),
    })
}

async fn endless() -> Body {
    let first = futures::stream::iter([Ok::<_, std::convert::Infallible>(Bytes::from("begun"))]);
    Body::from_stream(first.chain(futures::stream::pending()))
}

/// Bodies of just under 64 KB, which nobody counted, once took 1.6 GB of a master.
#[tokio::test]
async fn strangers_hold_a_limited_number_of_bytes() {
    const STRANGERS: usize = 100;
    let upload = |body: Bytes| async move { format!("{} bytes", body.len()) };
    let router = Router::new().route("/upload", post(upload)).route("/events", get(endless));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let gate = ConnectionLimiter::new(2 * STRANGERS, true);
    let limits = Limits { unread: 1 << 20, ..Limits::new(2 * STRANGERS) };
    let (router, budget) = (doors().before(router), Budget::new(1 << 30));
    let pages = PageRules::default();
    tokio::spawn(serve(listener, router, limits, gate.clone(), budget, None, pages));

    let events = ask(address, "/events", Some(&Credential::new("ops", "x"))).await;
    let head = "POST /upload HTTP/1.1\r\nHost: localhost\r\nContent-Length: 60000\r\n\r\n";
    let unfinished = [head.as_bytes(), &[b'x'; 59_999]].concat();
    let mut strangers = Vec::new();
    for _ in 0..STRANGERS {
        let mut stranger = TcpStream::connect(address).await.unwrap();
        // It may be closed already.
        let _ = stranger.write_all(&unfinished).await;
        strangers.push(stranger);
    }
    let closed = async {
        while gate.open() > STRANGERS / 2 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(PATIENCE, closed).await.expect("those that are too much are closed");
    let open = events.try_read(&mut [0; 64]).expect_err("an authenticated stream stays");
    assert_eq!(open.kind(), std::io::ErrorKind::WouldBlock);
}

#[tokio::test]
async fn authenticated_callers_find_room_among_open_streams_of_strangers() {
    let router = Router::new().route("/watch", get(endless)).route("/events", get(endless));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let gate = ConnectionLimiter::new(CONNECTIONS, true);
    let (limits, budget) = (Limits::new(CONNECTIONS), Budget::new(1 << 20));
    let (router, pages) = (doors().before(router), PageRules::default());
    tokio::spawn(serve(listener, router, limits, gate.clone(), budget, None, pages));

    let ops = Credential::new("ops", "x");
    let events = ask(address, "/events", Some(&ops)).await;
    let mut strangers = Vec::new();
    for _ in 0..3 * CONNECTIONS {
        strangers.push(ask(address, "/watch", None).await);
    }
    let later = ask(address, "/events", Some(&ops)).await;
    assert_eq!(gate.refused(), 0);
    let ended = timeout(PATIENCE, strangers[0].read(&mut [0; 64])).await.expect("it is closed");
    assert!(matches!(ended, Ok(0) | Err(_)), "{ended:?}");
    let open = events.try_read(&mut [0; 64]).expect_err("an authenticated stream stays");
    assert_eq!(open.kind(), std::io::ErrorKind::WouldBlock);
    drop((later, events));
}
