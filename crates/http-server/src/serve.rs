//! Accepting and serving.

use std::convert::Infallible;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use bytes::Bytes;
use http::{Request, Response};
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use mezzo_access::{Acceptor, Ends, Principal, discard, is_grpc};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tower::ServiceExt;

use crate::admitted::{Admitted, Busy};
use crate::budget::Budget;
use crate::connection::{Connection, Wire};
use crate::frames::Frames;
use crate::gate::ConnectionLimiter;
use crate::heavy;
use crate::limits::{
    ACCEPT_PAUSE, CONNECTION_WINDOW, ERROR_RESETS, HEAD_BYTES, HEADERS, HTTP1_BUFFER, Limits,
    PENDING_RESETS, SEND_BUFFER, STREAM_WINDOW, STREAMS,
};
use crate::long_turns::{Priority, share_threads};
use crate::metered_socket::MeteredSocket;
use crate::places::Places;
use crate::requests::{NewRequests, with_requests};
use crate::unread::{
    ANSWERING_BYTES, AnswerMemory, Counted, Piece, STREAM_BYTES, Unread, UnreadOf,
};
use crate::web_pages::PageRules;

/// Told to a peer for whom there is no room.
const FULL: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\nConnection: close\r\n\
    Content-Type: text/plain; charset=utf-8\r\nRetry-After: 1\r\nContent-Length: 44\r\n\r\n\
    too many connections are open; try it later\n";

/// Serves for ever: it ends when it is dropped, and with it all connections. With an acceptor they are encrypted,
/// and whom a client's certificate names is a [`Principal`] among each request's extensions. The addresses of the
/// connection are there as well, as [`Ends`]. Requests that `pages` refuses do not reach the router.
pub async fn serve(
    listener: TcpListener,
    router: Router,
    limits: Limits,
    gate: ConnectionLimiter,
    budget: Budget,
    acceptor: Option<Acceptor>,
    pages: PageRules,
) -> Infallible {
    let unread = Unread::new(limits.unread);
    // Aborts what it holds when it is dropped.
    let mut connections = tokio::task::JoinSet::new();
    loop {
        // Both arms are cancel-safe.
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            Some(_) = connections.join_next() => continue,
        };
        let stream = match accepted {
            Ok((stream, _)) => stream,
            // The peer has gone before it was its turn.
            Err(error) if is_the_peers(&error) => continue,
            Err(error) => {
                // Somebody must go; what waits in the backlog waits. Without a pause this would spin: the
                // kernel does not tell when there is a descriptor again.
                gate.displace();
                gate.report_failure(&error);
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let Some(admitted) = gate.admit() else {
            // As much as its socket takes at once; it is told or it is not.
            let _ = stream.try_write(FULL);
            continue;
        };
        if let Err(error) = prepare(&stream, limits.peer) {
            tracing::debug!(%error, "could not set the options of a connection");
        }
        let (unread, priority) = (unread.connection(), Priority::default());
        let mut served = Served {
            router: router.clone(),
            limits,
            admitted: Arc::clone(&admitted),
            budget: budget.clone(),
            unread: Arc::clone(&unread),
            heavy: heavy::Connection::new(admitted.authenticated()),
            places: Places::new(),
            priority: priority.clone(),
            principal: None,
            ends: Ends::of(&stream).ok(),
            pages: pages.clone(),
            is_encrypted: false,
        };
        let acceptor = acceptor.clone();
        connections.spawn(async move {
            let metered =
                |stream| MeteredSocket::new(stream, Arc::clone(&admitted), Arc::clone(&unread));
            // Nothing was asked yet, so either end of this loses nothing.
            let encrypted = tokio::select! {
                encrypted = encrypted(acceptor, stream, metered, limits) => encrypted,
                () = admitted.told_to_leave() => return,
                () = unread.too_much() => return,
            };
            let stream = match encrypted {
                Ok((stream, principal)) => {
                    served.principal = principal;
                    served.is_encrypted = matches!(stream, Wire::Right(_));
                    stream
                }
                Err(error) => return tracing::debug!(%error, "a connection was not encrypted"),
            };
            let connection =
                Connection::new(stream, limits, Arc::clone(&admitted), Arc::clone(&unread));
            let served = Arc::new(served);
            let service = hyper::service::service_fn(move |request| {
                let (served, underway) = (Arc::clone(&served), served.underway());
                // A request that waits for its turn takes less memory than one that is being answered.
                async move { Box::pin(Served::clone(&served).answer(request, underway)).await }
            });
            let requests = NewRequests::default();
            let builder = builder(limits.peer, requests.clone());
            let serving = pin!(builder.serve_connection(TokioIo::new(connection), service));
            let is_stranger = || admitted.is_unauthenticated();
            let serving = pin!(with_requests(serving, requests, is_stranger));
            let mut serving = pin!(share_threads(serving, priority));
            loop {
                // A wait for a notice and a connection that goes on: neither loses anything.
                tokio::select! {
                    result = &mut serving => {
                        if let Err(error) = result {
                            tracing::debug!(error, "a connection was closed");
                        }
                        return;
                    }
                    () = unread.too_much() => return,
                    () = admitted.told_to_leave() => {
                        if admitted.may_leave() {
                            tracing::debug!("a connection made room");
                            return;
                        }
                    }
                }
            }
        });
    }
}

/// The connection as it is to be spoken on, and whom the client's certificate names.
async fn encrypted(
    acceptor: Option<Acceptor>,
    stream: TcpStream,
    metered: impl FnOnce(TcpStream) -> MeteredSocket,
    limits: Limits,
) -> io::Result<(Wire, Option<Principal>)> {
    let Some(acceptor) = acceptor else { return Ok((Wire::Left(metered(stream)), None)) };
    tokio::time::timeout(limits.head, acceptor.accept(stream, metered)).await?
}

fn is_the_peers(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::ConnectionRefused
    )
}

/// No delay: an event is one small write that somebody waits for. And whoever does not acknowledge what
/// is sent, or has vanished, is gone for the kernel, too.
fn prepare(stream: &TcpStream, peer: Duration) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    socket.set_tcp_user_timeout(Some(peer))?;
    // With both, the kernel ends a connection at the first probe that comes due when that time is over. It
    // counts in whole seconds.
    let interval = (peer / 3).max(Duration::from_secs(1));
    let probes = TcpKeepalive::new().with_time(peer).with_interval(interval).with_retries(3);
    socket.set_tcp_keepalive(&probes)
}

fn builder(peer: Duration, requests: NewRequests) -> Builder<NewRequests> {
    let mut builder = Builder::new(requests);
    builder
        .http1()
        .timer(TokioTimer::new())
        // See `connection`.
        .header_read_timeout(None)
        .max_buf_size(HTTP1_BUFFER)
        .max_headers(HEADERS);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_header_list_size(u32::try_from(HEAD_BYTES).unwrap_or(u32::MAX))
        .max_concurrent_streams(STREAMS)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_send_buf_size(SEND_BUFFER)
        .max_pending_accept_reset_streams(PENDING_RESETS)
        .max_local_error_reset_streams(ERROR_RESETS)
        .keep_alive_interval(peer / 2)
        .keep_alive_timeout(peer / 2);
    builder
}

/// What answers the requests of one connection.
#[derive(Debug, Clone)]
struct Served {
    router: Router,
    limits: Limits,
    admitted: Arc<Admitted>,
    budget: Budget,
    unread: Arc<UnreadOf>,
    heavy: heavy::Connection,
    places: Places,
    priority: Priority,
    principal: Option<Principal>,
    ends: Option<Ends>,
    pages: PageRules,
    is_encrypted: bool,
}

/// What a request takes from its arrival until its answer has been sent or given up.
struct Underway {
    _busy: Busy,
    /// Memory of the stream itself. Peers can open many streams and take no answer on any.
    _stream: Counted,
}

impl Served {
    fn underway(&self) -> Underway {
        Underway { _busy: self.admitted.request(), _stream: self.unread.count(STREAM_BYTES) }
    }

    async fn answer(
        self,
        mut request: Request<Incoming>,
        underway: Underway,
    ) -> Result<Response<Answer>, Infallible> {
        let _answering = self.unread.count(ANSWERING_BYTES);
        request.extensions_mut().insert(self.admitted.authenticated());
        request.extensions_mut().insert(self.priority);
        request.extensions_mut().insert(AnswerMemory(Arc::clone(&self.unread)));
        if let Some(principal) = self.principal {
            request.extensions_mut().insert(principal);
        }
        if let Some(ends) = self.ends {
            request.extensions_mut().insert(ends);
        }
        let grpc = is_grpc(request.headers());
        let (limits, budget) = (self.limits, self.budget);
        let request = request.map(|body| match grpc {
            true => Body::new(Frames::new(body, limits, budget)),
            false => Body::new(body),
        });
        let response = match self.pages.check(&request, self.is_encrypted) {
            Ok(()) => {
                let answer = self.places.answering(request, |request| self.router.oneshot(request));
                self.heavy.answering(answer).await?
            }
            Err(refusal) => {
                self.admitted.gate().report_refusal(&refusal);
                let answer = refusal.answer(request.headers());
                discard(request.into_body()).await;
                answer
            }
        };
        let unread = self.unread;
        Ok(response.map(|body| Answer { body, is_grpc: grpc, unread, _underway: underway }))
    }
}

struct Answer {
    body: Body,
    is_grpc: bool,
    unread: Arc<UnreadOf>,
    _underway: Underway,
}

impl HttpBody for Answer {
    type Data = Piece;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Piece>, axum::Error>>> {
        let frame = Pin::new(&mut self.body).poll_frame(context);
        // Messages of gRPC are copied into a buffer of their own. Other pieces may be shared with other answers, or be parts
        // of one that is charged as a whole: those take no memory by themselves.
        let is_own = |bytes: &Bytes| self.is_grpc || bytes.is_unique();
        frame.map_ok(|frame| {
            frame.map_data(|bytes| {
                let is_own = is_own(&bytes);
                self.unread.piece(bytes, is_own)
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
