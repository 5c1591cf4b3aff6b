//! One connection: its handshake, the dispatch of its requests, and the reasons to close it.

use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use axum::response::IntoResponse;
use axum::{BoxError, Router};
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
use tokio::net::TcpStream;
use tower::ServiceExt;
use tracing::Instrument;

use super::Server;
use crate::browser::web_pages::PageRules;
use crate::confidential::{Confidential, stays_on_machine};
use crate::connections::busy_connections::{Priority, share_threads};
use crate::connections::connection::{ClientStream, Connection};
use crate::connections::connection_permit::{BusyGuard, ConnectionPermit};
use crate::connections::metered_socket::MeteredSocket;
use crate::connections::upgrades::{self, UpgradeSender};
use crate::grpc::frames::Frames;
use crate::grpc::grpc_requests::{grpc_refusal, is_grpc_path};
use crate::heavy_work;
use crate::http2::requests::{RequestQueue, with_requests};
use crate::http2::unread_data::{TrackedBody, UnreadData};
use crate::limits::{
    CONNECTION_WINDOW, ERROR_RESETS, HEADERS_MAX, HTTP1_BUFFER, HTTP2_HEAD_BYTES, Limits,
    PENDING_RESETS, SEND_BUFFER, STREAM_WINDOW, STREAMS_MAX,
};
use crate::memory::budget::Budget;
use crate::memory::request_memory::{TYPICAL_BYTES, request_bytes};
use crate::memory::response_headers::limit_headers;
use crate::memory::response_slots::ResponseSlots;
use crate::memory::unread_responses::{
    ConnectionMemory, HANDLER_BYTES, MemoryGauge, MemoryGuard, ResponseMemory, STREAM_BYTES,
    UnsentChunk,
};
use crate::request_span::request_span;

/// Total size of the two buffers that tonic keeps for each open stream of the reflection and health
/// services. The buffers count against the connection's memory, because a caller needs no
/// permission to open such streams.
const TONIC_BUFFER_BYTES: usize = 2 * 8 * 1024;

/// Returns the task that serves an accepted connection until it ends or must be closed.
pub(super) fn serve_connection(
    server: &Server,
    stream: TcpStream,
    permit: Arc<ConnectionPermit>,
) -> impl Future<Output = ()> + use<> {
    let (upgrade, upgraded_protocol) = upgrades::channel(Arc::clone(&permit));
    let mut service = ConnectionService::new(server, &stream, permit, upgrade);
    let acceptor = server.acceptor.clone();
    // Boxed, so that the connections of other servers do not pay for the size of this future.
    let restricted = (server.audience.owners.is_some())
        .then(|| Box::pin(server.audience.clone().router_for(service.addresses)));

    async move {
        if let Some(router) = restricted {
            service.router = router.await;
        }
        let Some(stream) = service.handshake(acceptor, stream).await else { return };

        let supervisor = service.supervisor();
        let priority = service.priority.clone();
        let requests = RequestQueue::default();
        let builder = builder(service.limits.peer, requests.clone());
        let http = service.serve_http(&builder, stream);

        let is_unauthenticated = || supervisor.permit.is_unauthenticated();
        let serving = pin!(async {
            let result = with_requests(http, requests, is_unauthenticated).await;
            upgraded_protocol.await;
            result
        });
        supervisor.run(pin!(share_threads(serving, priority))).await;
    }
}

/// Closes a connection that exceeds a limit, is evicted, or whose peer was removed from the
/// cluster.
struct Supervisor {
    lockout: Option<Arc<Lockout>>,
    permit: Arc<ConnectionPermit>,
    memory: Arc<ConnectionMemory>,
}

impl Supervisor {
    /// Polls `serving` until it ends or the connection must be closed.
    async fn run(&self, mut serving: impl Future<Output = Result<(), BoxError>> + Unpin) {
        loop {
            // All arms are cancel-safe.
            tokio::select! {
                result = &mut serving => {
                    if let Err(error) = result {
                        tracing::debug!(error, "an HTTP connection ended with an error");
                    }
                    return;
                }
                () = self.memory.over_limit() => return,
                () = self.permit.over_share() => return,
                Some(()) = OptionFuture::from(self.lockout.as_deref().map(Lockout::removed)) => {
                    tracing::info!("closed a connection of a removed machine or user");
                    return;
                }
                () = self.permit.evicted() => {
                    if self.permit.is_evictable() {
                        tracing::debug!(
                            "closed an idle or unauthenticated connection to make room for a \
                             new connection"
                        );
                        return;
                    }
                }
            }
        }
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
    fn new(
        server: &Server,
        stream: &TcpStream,
        permit: Arc<ConnectionPermit>,
        upgrade: UpgradeSender,
    ) -> Self {
        Self {
            router: server.audience.router.clone(),
            limits: server.limits,
            budget: server.budget.clone(),
            memory: server.unread.connection_of(permit.principal()),
            heavy_work: heavy_work::Connection::new(permit.principal()),
            permit,
            slots: ResponseSlots::new(),
            priority: Priority::default(),
            identity: CertificateIdentity::default(),
            lockout: None,
            addresses: SocketAddresses::of(stream).ok(),
            pages: server.pages.clone(),
            is_encrypted: false,
            plaintext: server.acceptor.as_ref().map_or(Plaintext::Allowed, Acceptor::plaintext),
            upgrade,
        }
    }

    /// Negotiates TLS and records the peer's identity. Returns `None` if the connection must be
    /// closed.
    async fn handshake(
        &mut self,
        acceptor: Option<Acceptor>,
        stream: TcpStream,
    ) -> Option<ClientStream> {
        let metered =
            |stream| MeteredSocket::new(stream, Arc::clone(&self.permit), Arc::clone(&self.memory));
        // Box the handshake, so that its memory is freed when it ends.
        let handshake = Box::pin(negotiate_tls(acceptor.clone(), stream, metered, self.limits));
        // No request has arrived yet, so cancelling the handshake loses nothing.
        let negotiated = tokio::select! {
            result = share_threads(handshake, self.priority.clone()) => result,
            () = self.permit.evicted() => return None,
            () = self.memory.over_limit() => return None,
        };
        let (stream, identity) = match negotiated {
            Ok(negotiated) => negotiated,
            Err(error) => {
                tracing::debug!(%error, "TLS handshake failed");
                return None;
            }
        };

        self.identity = identity;
        self.is_encrypted = matches!(stream, ClientStream::Right(_));
        self.lockout = acceptor.map(|acceptor| Arc::new(acceptor.lockout(&stream, &self.identity)));
        Some(stream)
    }

    fn supervisor(&self) -> Supervisor {
        Supervisor {
            lockout: self.lockout.clone(),
            permit: Arc::clone(&self.permit),
            memory: Arc::clone(&self.memory),
        }
    }

    /// Returns the future that speaks HTTP on `stream`.
    fn serve_http(
        self,
        builder: &Builder<RequestQueue>,
        stream: ClientStream,
    ) -> impl Future<Output = Result<(), BoxError>> + Unpin {
        let unread_data = UnreadData::new(Arc::clone(&self.memory));
        let connection = Connection::new(
            stream,
            self.limits,
            Arc::clone(&self.permit),
            Arc::clone(&self.memory),
            Arc::clone(&unread_data),
        );

        let polled_data = Arc::clone(&unread_data);
        let service = Arc::new(self);
        let service = hyper::service::service_fn(move |request| {
            Arc::clone(&service).begin_request(request, &unread_data)
        });

        // Box the connection, so that `with_requests` owns it and can drop it.
        let mut http =
            Box::pin(builder.serve_connection_with_upgrades(TokioIo::new(connection), service));
        poll_fn(move |context| {
            let polled = http.as_mut().poll(context);
            polled_data.record_poll();
            polled
        })
    }

    /// Counts `request` against the connection's limits, and returns the future that answers it.
    fn begin_request(
        self: Arc<Self>,
        request: Request<Incoming>,
        unread_data: &Arc<UnreadData>,
    ) -> impl Future<Output = Result<Response<ResponseBody>, Infallible>> + use<> {
        let guard = self.request_guard(&request);
        let request_memory = self.gauge();
        request_memory.set(request_bytes(&request));
        let request = unread_data.track(request);

        // Allocate the handler's large future only at the first poll. A request that is
        // still queued then holds only this small outer future.
        async move {
            // The request is freed when the handler returns, even if the response is a
            // long-lived stream.
            let _request_memory = request_memory;
            let peer = self.addresses.map(|addresses| addresses.peer);
            let span = request_span(&request, peer);
            Box::pin(Self::clone(&self).handle(request, guard)).instrument(span).await
        }
    }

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
