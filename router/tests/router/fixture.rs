//! A router with listeners, and raw connections to both of its sides.

use std::io;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::time::Duration;

use mezzo_router::{Config, Limits, Owner, Protocol, Route, RouteKey, Router};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpSocket};

/// More bytes than the kernel's buffers hold.
pub const LARGE: usize = 20 << 20;

pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

pub struct Wire(pub BufReader<Box<dyn Stream>>);

impl Wire {
    pub fn new(stream: impl Stream + 'static) -> Wire {
        Wire(BufReader::new(Box::new(stream)))
    }

    pub async fn open(router: SocketAddr, text: &str) -> Wire {
        Wire::open_from(1, router, text).await
    }

    /// Connects from the address 127.0.0.`host`.
    pub async fn open_from(host: u8, router: SocketAddr, text: &str) -> Wire {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, host], 0).into()).unwrap();
        let mut wire = Wire::new(socket.connect(router).await.unwrap());
        wire.send(text).await;
        wire
    }

    pub async fn accept(backend: &TcpListener) -> Wire {
        Wire::new(soon(backend.accept()).await.unwrap().0)
    }

    pub async fn send(&mut self, text: &str) {
        soon(self.0.write_all(text.as_bytes())).await.unwrap();
        self.0.flush().await.unwrap();
    }

    /// Returns the text up to `end` in lower case, or `None` if the connection closes first.
    pub async fn until(&mut self, end: &str) -> Option<String> {
        let mut text = String::new();
        while !text.ends_with(end) {
            text.push(soon(self.0.read_u8()).await.ok()?.to_ascii_lowercase().into());
        }
        Some(text)
    }

    pub async fn head(&mut self) -> Option<String> {
        self.until("\r\n\r\n").await
    }

    pub async fn status(&mut self) -> u16 {
        self.head().await.unwrap()[9..12].parse().unwrap()
    }

    pub async fn rest(&mut self) -> io::Result<String> {
        let mut text = String::new();
        soon(self.0.read_to_string(&mut text)).await?;
        Ok(text)
    }
}

pub async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(20), future).await.unwrap()
}

pub async fn eventually(mut condition: impl AsyncFnMut() -> bool) {
    soon(async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
}

pub fn start(limits: Limits) -> (Router, SocketAddr) {
    start_with(Config { limits, threads: NonZeroUsize::new(1), ..Config::default() })
}

pub fn start_with(config: Config) -> (Router, SocketAddr) {
    let router = Router::start(config).unwrap();
    let address = listen(&router, Protocol::Http);
    (router, address)
}

/// Adds a listener that lasts as long as the router.
pub fn listen(router: &Router, protocol: Protocol) -> SocketAddr {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::mem::forget(router.serve(listener, protocol).unwrap());
    address
}

pub fn key(route: &str) -> RouteKey {
    let (host, path) = route.split_once('/').unwrap_or((route, ""));
    RouteKey::http(host, path)
}

/// Returns a route of an app in the role `shop`.
pub fn route_of(app: &str) -> Route {
    Route { owner: Owner { role: "shop".into(), app: app.into() }, ..Route::default() }
}

pub fn set(router: &Router, route: &str, backends: impl IntoIterator<Item: Into<String>>) {
    let backends = backends.into_iter().map(Into::into).collect();
    router.set(&key(route), &Route { backends, ..Route::default() }).unwrap();
}

/// Routes `web` to a new backend, and to no other.
pub async fn new_backend(router: &Router) -> TcpListener {
    new_route(router, key("web"), Route::default()).await
}

pub async fn new_route(router: &Router, key: RouteKey, route: Route) -> TcpListener {
    let backend = TcpListener::bind("127.0.0.1:0").await.unwrap();
    router.set(&key, &Route { backends: vec![name(&backend)], ..route }).unwrap();
    backend
}

pub fn name(backend: &TcpListener) -> String {
    backend.local_addr().unwrap().to_string()
}

/// Sends `response` after the head of the next request, and skips probes. Returns the connection
/// and the head.
pub async fn answer(backend: &TcpListener, response: &str) -> (Wire, String) {
    loop {
        let mut server = Wire::accept(backend).await;
        if let Some(head) = server.head().await {
            server.send(response).await;
            return (server, head);
        }
    }
}

/// Returns the head of a request with a body.
pub fn post(length: usize) -> String {
    format!("POST / HTTP/1.1\r\nHost: web\r\nContent-Length: {length}\r\n\r\n")
}
