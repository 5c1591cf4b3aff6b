//! The accept loop and request dispatch.

use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::response::IntoResponse;
use bytes::Bytes;
use futures::future::OptionFuture;
use http::{Request, Response, StatusCode, Version};
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use mezzo_access::{
    Acceptor, CertificateIdentity, ErrorCode, Lockout, Plaintext, SocketAddresses, TLS_REQUIRED,
    discard, is_grpc,
};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tower::ServiceExt;
use tracing::Instrument;

use crate::browser::web_pages::PageRules;
use crate::confidential::{Confidential, stays_on_machine};
use crate::connections::busy_connections::{Priority, share_threads};
use crate::connections::connection::{ClientStream, Connection};
use crate::connections::connection_limiter::ConnectionLimiter;
use crate::connections::connection_permit::{BusyGuard, ConnectionPermit};
use crate::connections::metered_socket::MeteredSocket;
use crate::connections::upgrades::{self, UpgradeSender};
use crate::grpc::frames::Frames;
use crate::grpc::grpc_requests::{grpc_refusal, is_grpc_path};
use crate::http2::requests::{RequestQueue, with_requests};
use crate::http2::unread_data::{TrackedBody, UnreadData};
use crate::limits::{
    ACCEPT_PAUSE, CONNECTION_WINDOW, ERROR_RESETS, HEADERS_MAX, HTTP1_BUFFER, HTTP2_HEAD_BYTES,
    Limits, PENDING_RESETS, SEND_BUFFER, STREAM_WINDOW, STREAMS_MAX,
};
use crate::memory::budget::Budget;
use crate::memory::request_memory::{TYPICAL_BYTES, request_bytes};
use crate::memory::response_headers::limit_headers;
use crate::memory::response_slots::ResponseSlots;
use crate::memory::unread_responses::{
    ConnectionMemory, HANDLER_BYTES, MemoryGauge, MemoryGuard, ResponseMemory, STREAM_BYTES,
    UnreadResponses, UnsentChunk,
};
use crate::request_span::request_span;
use crate::{heavy_work, single_user};

/// Total size of the two buffers that tonic keeps for each open stream of the reflection and health
/// services. The buffers count against the connection's memory, because a caller needs no
/// permission to open such streams.
const TONIC_BUFFER_BYTES: usize = 2 * 8 * 1024;

/// Response to a peer that is refused at the connection limit.
const AT_LIMIT_RESPONSE: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\nConnection: close\r\n\
    Content-Type: text/plain; charset=utf-8\r\nRetry-After: 1\r\nContent-Length: 47\r\n\r\n\
    too many connections are open; try again later\n";

/// Serves connections until the future is dropped, which closes all connections.
///
/// With an `acceptor`, connections use TLS, and the client's [`CertificateIdentity`] is added to
/// each request's extensions. The extensions also hold the connection's addresses, as
/// [`SocketAddresses`]. Requests that `pages` refuses do not reach the router, nor do non-gRPC
/// requests to the path of a gRPC method.
pub async fn serve(
    listener: TcpListener,
    router: Router,
    limits: Limits,
    limiter: ConnectionLimiter,
    budget: Budget,
    acceptor: Option<Acceptor>,
    pages: PageRules,
) -> Infallible {
    let unread = UnreadResponses::new(limits.unread);
    // Dropping the set aborts its tasks.
    let mut connections = tokio::task::JoinSet::new();
    let mut has_failed = false;
    loop {
        // Both arms are cancel-safe.
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            Some(_) = connections.join_next() => continue,
        };
        let stream = match accepted {
            Ok((stream, _)) => stream,
            // The peer disconnected before it was accepted.
            Err(error) if is_peer_error(&error) => continue,
            Err(error) => {
                // The process has probably run out of file descriptors. Close a connection to free
                // a descriptor; new connections wait in the listen backlog meanwhile. Then sleep to
                // avoid a busy loop, because the kernel does not signal when a descriptor is free.
                //
                // Close a connection only if `accept` fails twice in a row. On Linux, `accept`
                // fails as soon as the last descriptor is taken, even if no client is waiting. The
                // connection that just took that descriptor still looks idle, so it could be closed
                // before its request is read.
                if std::mem::replace(&mut has_failed, true) {
                    limiter.evict();
                }
                limiter.report_failure(&error);
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        has_failed = false;
        let Some(permit) = limiter.admit() else {
            // Tell the peer that the connection limit is reached (503). This is best effort: the
            // response is dropped if the socket cannot take it without waiting.
            let _ = stream.try_write(AT_LIMIT_RESPONSE);
            continue;
        };
        if let Err(error) = set_tcp_options(&stream, limits.peer) {
            tracing::debug!(%error, "could not set the TCP options of an accepted connection");
        }
        let connection_memory = unread.connection_of(permit.principal());
        let priority = Priority::default();
        let (upgrade, upgraded_protocol) = upgrades::channel(Arc::clone(&permit));
        let mut connection_service = ConnectionService {
            router: router.clone(),
            limits,
            permit: Arc::clone(&permit),
            budget: budget.clone(),
            memory: Arc::clone(&connection_memory),
            heavy_work: heavy_work::Connection::new(permit.principal()),
            slots: ResponseSlots::new(),
            priority: priority.clone(),
            identity: CertificateIdentity::default(),
            lockout: None,
            addresses: SocketAddresses::of(&stream).ok(),
            pages: pages.clone(),
            is_encrypted: false,
            plaintext: acceptor.as_ref().map_or(Plaintext::Allowed, Acceptor::plaintext),
            upgrade,
        };
        let acceptor = acceptor.clone();
        connections.spawn(async move {
            if limits.single_user {
                let router =
                    single_user::restrict(connection_service.router, connection_service.addresses);
                connection_service.router = Box::pin(router).await;
            }
            let metered = |stream| {
                MeteredSocket::new(stream, Arc::clone(&permit), Arc::clone(&connection_memory))
            };
            // Box the handshake, so that its memory is freed when it ends.
            let handshake = Box::pin(negotiate_tls(acceptor.clone(), stream, metered, limits));
            // No request has arrived yet, so cancelling the handshake loses nothing.
            let negotiated = tokio::select! {
                result = share_threads(handshake, priority.clone()) => result,
                () = permit.evicted() => return,
                () = connection_memory.over_limit() => return,
            };
            let stream = match negotiated {
                Ok((stream, identity)) => {
                    connection_service.identity = identity;
                    connection_service.is_encrypted = matches!(stream, ClientStream::Right(_));
                    stream
                }
                Err(error) => return tracing::debug!(%error, "TLS handshake failed"),
            };
            let lockout = acceptor.map(|acceptor| Arc::new(acceptor.lockout(&stream)));
            connection_service.lockout = lockout.clone();
            let memory = Arc::clone(&connection_memory);
            let unread_data = UnreadData::new(Arc::clone(&connection_memory));
            let connection = Connection::new(
                stream,
                limits,
                Arc::clone(&permit),
                memory,
                Arc::clone(&unread_data),
            );
            let connection_service = Arc::new(connection_service);
            let polled_data = Arc::clone(&unread_data);
            let service = hyper::service::service_fn(move |request| {
                let (connection_service, guard) =
                    (Arc::clone(&connection_service), connection_service.request_guard(&request));
                let request_memory = connection_service.gauge();
                request_memory.set(request_bytes(&request));
                let request = unread_data.track(request);
                // Allocate the handler's large future only at the first poll. A request that is
                // still queued then holds only this small outer future.
                async move {
                    // The request is freed when the handler returns, even if the response is a
                    // long-lived stream.
                    let _request_memory = request_memory;
                    let peer = connection_service.addresses.map(|addresses| addresses.peer);
                    let span = request_span(&request, peer);
                    Box::pin(ConnectionService::clone(&connection_service).handle(request, guard))
                        .instrument(span)
                        .await
                }
            });
            let requests = RequestQueue::default();
            let builder = builder(limits.peer, requests.clone());
            // Box the connection, so that `with_requests` owns it and can drop it.
            let mut http =
                Box::pin(builder.serve_connection_with_upgrades(TokioIo::new(connection), service));
            let serving = poll_fn(move |context| {
                let polled = http.as_mut().poll(context);
                polled_data.record_poll();
                polled
            });
            let is_unauthenticated = || permit.is_unauthenticated();
            let serving = pin!(async {
                let result = with_requests(serving, requests, is_unauthenticated).await;
                upgraded_protocol.await;
                result
            });
            let mut serving = pin!(share_threads(serving, priority));
            loop {
                // All arms are cancel-safe.
                tokio::select! {
                    result = &mut serving => {
                        if let Err(error) = result {
                            tracing::debug!(error, "an HTTP connection ended with an error");
                        }
                        return;
                    }
                    () = connection_memory.over_limit() => return,
                    () = permit.over_share() => return,
                    Some(()) = OptionFuture::from(lockout.as_deref().map(Lockout::removed)) => {
                        return tracing::info!("closed a connection of a removed machine or user");
                    }
                    () = permit.evicted() => {
                        if permit.is_evictable() {
                            tracing::debug!(
                                "closed an idle or unauthenticated connection to make room for a \
                                 new connection"
                            );
                            return;
                        }
                    }
                }
            }
        });
    }
}

/// Performs the TLS handshake, if configured. Returns the stream and the identity in the client
/// certificate.
async fn negotiate_tls(
    acceptor: Option<Acceptor>,
    stream: TcpStream,
    metered: impl FnOnce(TcpStream) -> MeteredSocket,
    limits: Limits,
) -> io::Result<(ClientStream, CertificateIdentity)> {
    let Some(acceptor) = acceptor else {
        return Ok((ClientStream::Left(metered(stream)), CertificateIdentity::default()));
    };
    tokio::time::timeout(limits.head, acceptor.accept(stream, metered)).await?
}

fn is_peer_error(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::ConnectionRefused
    )
}

/// Sets `TCP_NODELAY`, because events are small and latency-sensitive, and makes the kernel drop
/// unresponsive peers.
///
/// # Errors
/// The kernel refuses an option.
pub fn set_tcp_options(stream: &TcpStream, peer_timeout: Duration) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    socket.set_tcp_user_timeout(Some(peer_timeout))?;
    // The kernel checks `TCP_USER_TIMEOUT` on an idle connection only when a keepalive probe is
    // due. Use a short probe interval, so that a dead peer is dropped soon after the timeout. The
    // kernel's minimum is one second.
    let interval = (peer_timeout / 3).max(Duration::from_secs(1));
    let probes =
        TcpKeepalive::new().with_time(peer_timeout).with_interval(interval).with_retries(3);
    socket.set_tcp_keepalive(&probes)
}

fn builder(peer_timeout: Duration, requests: RequestQueue) -> Builder<RequestQueue> {
    let mut builder = Builder::new(requests);
    builder
        .http1()
        .timer(TokioTimer::new())
        // Disable hyper's header timeout. The module `connection` implements that timeout instead,
        // and explains why.
        .header_read_timeout(None)
        .max_buf_size(HTTP1_BUFFER)
        .max_headers(HEADERS_MAX);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_header_list_size(u32::try_from(HTTP2_HEAD_BYTES).unwrap_or(u32::MAX))
        .max_concurrent_streams(STREAMS_MAX)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_send_buf_size(SEND_BUFFER)
        .max_pending_accept_reset_streams(PENDING_RESETS)
        .max_local_error_reset_streams(ERROR_RESETS)
        .keep_alive_interval(peer_timeout / 2)
        .keep_alive_timeout(peer_timeout / 2);
    builder
}

/// The request handler of one connection.
#[derive(Debug, Clone)]
struct ConnectionService {
    router: Router,
    limits: Limits,
    permit: Arc<ConnectionPermit>,
    budget: Budget,
    memory: Arc<ConnectionMemory>,
    heavy_work: heavy_work::Connection,
    slots: ResponseSlots,
    priority: Priority,
    identity: CertificateIdentity,
    lockout: Option<Arc<Lockout>>,
    addresses: Option<SocketAddresses>,
    pages: PageRules,
    is_encrypted: bool,
    plaintext: Plaintext,
    upgrade: UpgradeSender,
}

/// Resources that a request holds until its response is sent or aborted.
struct RequestGuard {
    _busy: BusyGuard,
    /// Counts the HTTP/2 stream's own overhead against the connection's memory. Otherwise a peer
    /// could exhaust memory by opening many streams and reading no response.
    _stream: MemoryGuard,
}

impl ConnectionService {
    fn request_guard(&self, request: &Request<Incoming>) -> RequestGuard {
        let is_one_way = request.version() <= Version::HTTP_11
            && (self.limits.is_one_way)(request.method(), request.headers());
        self.permit.set_one_way(is_one_way);
        let is_standard_service = request.uri().path().starts_with("/grpc.");
        let bytes = STREAM_BYTES + if is_standard_service { TONIC_BUFFER_BYTES } else { 0 };
        RequestGuard {
            _busy: self.permit.begin_request(),
            _stream: self.memory.count_stream(bytes),
        }
    }

    fn gauge(&self) -> MemoryGauge {
        MemoryGauge::new(Arc::clone(&self.memory), TYPICAL_BYTES)
    }

    async fn handle(
        self,
        mut request: Request<TrackedBody>,
        guard: RequestGuard,
    ) -> Result<Response<ResponseBody>, Infallible> {
        let _handler_memory = self.memory.count(HANDLER_BYTES);
        let grpc = is_grpc_path(request.uri().path()) && is_grpc(request.headers());
        // Keep this gauge until the handler returns, because the handler holds the message longer
        // than the body.
        let small_message = grpc.then(|| Arc::new(self.gauge()));
        request.extensions_mut().insert(self.permit.principal());
        request.extensions_mut().insert(self.priority);
        request.extensions_mut().insert(ResponseMemory(Arc::clone(&self.memory)));
        if let Some(principal) = self.identity.principal {
            request.extensions_mut().insert(principal);
        }
        if let Some(master) = self.identity.master {
            request.extensions_mut().insert(master);
        }
        if let Some(lockout) = self.lockout {
            request.extensions_mut().insert(lockout);
        }
        if let Some(addresses) = self.addresses {
            request.extensions_mut().insert(addresses);
        }
        if self.is_encrypted || self.addresses.is_some_and(stays_on_machine) {
            request.extensions_mut().insert(Confidential);
        }
        if self.permit.is_one_way() {
            request.extensions_mut().insert(Arc::downgrade(&self.permit));
        }
        if request.headers().contains_key(http::header::UPGRADE) {
            request.extensions_mut().insert(self.upgrade);
        }
        let (mut parts, body) = request.into_parts();
        let body = match small_message.clone() {
            Some(gauge) => {
                let frames = Frames::new(parts.uri.path(), body, self.limits, self.budget, gauge);
                parts.extensions.insert(frames.message_charge());
                Body::new(frames)
            }
            None => Body::new(body),
        };
        let request = Request::from_parts(parts, body);
        let lacks_tls = self.plaintext == Plaintext::OneWayOnly
            && !self.is_encrypted
            && !self.permit.is_one_way();
        let refusal = match self.pages.check(&request, self.is_encrypted) {
            Ok(()) if lacks_tls => {
                let code = [(ErrorCode::HEADER, ErrorCode::TlsRequired.as_str())];
                Some((StatusCode::BAD_REQUEST, code, TLS_REQUIRED).into_response())
            }
            Ok(()) => grpc_refusal(&request),
            Err(refusal) => {
                self.permit.limiter().report_refusal(&refusal);
                Some(refusal.response(request.headers()))
            }
        };
        let mut response = match refusal {
            None => {
                let handler = self.slots.run(request, |request| self.router.oneshot(request));
                self.heavy_work.scope(handler).await?
            }
            Some(response) => {
                discard(request.into_body()).await;
                response
            }
        };
        let memory = self.memory;
        limit_headers(response.headers_mut(), &memory);
        Ok(response.map(|body| ResponseBody { body, is_grpc: grpc, memory, _guard: guard }))
    }
}

struct ResponseBody {
    body: Body,
    is_grpc: bool,
    memory: Arc<ConnectionMemory>,
    _guard: RequestGuard,
}

impl HttpBody for ResponseBody {
    type Data = UnsentChunk;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<UnsentChunk>, axum::Error>>> {
        let frame = Pin::new(&mut self.body).poll_frame(context);
        // Count a chunk's bytes only if the chunk has memory of its own, as a gRPC message always
        // does. Other chunks may be shared between responses.
        let is_owned = |bytes: &Bytes| self.is_grpc || bytes.is_unique();
        frame.map_ok(|mut frame| {
            if let Some(trailers) = frame.trailers_mut() {
                limit_headers(trailers, &self.memory);
            }
            frame.map_data(|bytes| {
                let is_owned = is_owned(&bytes);
                self.memory.track_chunk(bytes, is_owned)
            })
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
