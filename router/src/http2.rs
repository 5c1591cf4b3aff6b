//! Serves HTTP/2 on a client's connection. Each stream runs in its own task.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll};

use futures::FutureExt;
use http::Version;
use hyper::rt::Executor;
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use mezzo_limits::TokenBucket;
use tokio::task::spawn_local;
use tokio::time::Instant;

use crate::alarm::Alarm;
use crate::client::Client;
use crate::limits::{
    BUFFER_BYTES, CONNECTION_WINDOW_BYTES, GOAWAY_TIMEOUT, LINGER_SILENCE, RESET_RATE,
    STREAM_WINDOW_BYTES,
};
use crate::proxy;
use crate::socket::Socket;
use crate::transfer::{DownloadState, Transfer};

/// Runs the streams of one connection.
#[derive(Clone)]
struct Streams {
    client: Rc<Client>,
    resets: Rc<Resets>,
    tails: Rc<Tails>,
}

/// The requests whose tasks have ended before their responses were sent, oldest first. hyper offers
/// no way to reset these streams, so the connection ends if one of them must be aborted.
#[derive(Default)]
struct Tails(RefCell<Vec<Weak<Transfer>>>);

/// The rate of streams that end before their response. They cause work for a backend, but escape
/// the limit on concurrent streams (CVE-2023-44487).
struct Resets {
    epoch: Instant,
    bucket: RefCell<TokenBucket>,
    is_excessive: Cell<bool>,
}

pub(crate) async fn serve(client: &Rc<Client>, socket: &Socket) -> io::Result<()> {
    socket.enable_keepalive()?;
    serve_streams(client, socket).await?;
    socket.linger().await;
    Ok(())
}

async fn serve_streams(client: &Rc<Client>, socket: &Socket) -> io::Result<()> {
    let limits = &client.config().limits;
    let resets = Rc::new(Resets {
        epoch: Instant::now(),
        bucket: RefCell::default(),
        is_excessive: Cell::new(false),
    });
    let goaway_at = Cell::new(None::<Instant>);
    let ignores_goaway = Cell::new(false);
    let service = service_fn(|request| {
        ignores_goaway.set(goaway_at.get().is_some_and(|sent| sent.elapsed() > GOAWAY_TIMEOUT));
        // The box saves the copies of a large future on its way into a task.
        Box::pin(proxy::respond(Transfer::start(client, Version::HTTP_2), request))
            .map(Ok::<_, Infallible>)
    });

    let tails = Rc::<Tails>::default();
    let streams =
        Streams { client: Rc::clone(client), resets: Rc::clone(&resets), tails: Rc::clone(&tails) };
    let connection = Builder::new(streams)
        .max_concurrent_streams(limits.streams)
        // A browser cancels all its streams at once when the user leaves a page.
        .max_pending_accept_reset_streams(limits.streams as usize)
        .max_header_list_size(limits.header_bytes as u32)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_send_buf_size(BUFFER_BYTES)
        .serve_connection(TokioIo::new(socket.clone()), service);
    let mut connection = Box::pin(connection);

    let mut draining = pin!(client.worker.draining.cancelled());
    let mut alarm = Alarm::default();
    let serving = client.supervise(|context| {
        if resets.is_excessive.get() {
            return Poll::Ready(Err(io::Error::other("the client has reset too many streams")));
        }
        if let Poll::Ready(result) = connection.poll_unpin(context) {
            return Poll::Ready(result.map_err(io::Error::other));
        }
        if tails.poll_aborted(context, &mut alarm).is_ready() {
            return Poll::Ready(Err(ErrorKind::TimedOut.into()));
        }
        if ignores_goaway.get() {
            return Poll::Ready(Err(io::Error::other("the client has ignored GOAWAY")));
        }

        let is_closing = goaway_at.get().is_some();
        let deadline = client.idle_since().map(|idle_since| {
            // After GOAWAY, the end of the last response may still be on its way to a slow client.
            let latest = idle_since + limits.head + limits.idle;
            match (is_closing, socket.is_flushed()) {
                (false, _) => idle_since + limits.head,
                (true, true) => latest.min(socket.written_at() + LINGER_SILENCE),
                (true, false) => latest,
            }
        });

        let is_due = deadline.is_some_and(|deadline| alarm.poll(context, deadline).is_ready());
        if is_closing && is_due {
            return Poll::Ready(Err(ErrorKind::TimedOut.into()));
        }
        if !is_closing
            && (is_due || client.has_had_its_turn() || draining.poll_unpin(context).is_ready())
        {
            goaway_at.set(Some(Instant::now()));
            connection.as_mut().graceful_shutdown();
            context.waker().wake_by_ref();
        }
        Poll::Pending
    });
    serving.await
}

impl<F: Future<Output = ()> + 'static> Executor<F> for Streams {
    fn execute(&self, stream: F) {
        // hyper has just called the service for this stream.
        let Some(transfer) = self.client.latest_transfer() else { return };
        let resets = Rc::clone(&self.resets);
        let tails = Rc::clone(&self.tails);
        spawn_local(async move {
            if resets.is_excessive.get() {
                return;
            }

            // The body cannot watch the time, because hyper does not poll it while the client's
            // window is closed.
            tokio::select! {
                biased;
                () = stream => {}
                // hyper needs time to reset the stream and to discard its chunks.
                () = transfer.aborted() => transfer.start_phase(),
            }
            tails.add(&transfer);

            // A proxy's connection carries the requests of many users.
            if transfer.download.get() == DownloadState::Unanswered && !transfer.client.is_trusted()
            {
                resets.count();
                transfer.client.wake();
            }
        });
    }
}

impl Tails {
    fn add(&self, transfer: &Rc<Transfer>) {
        if transfer.unsent_chunks.get() > 0 {
            self.0.borrow_mut().push(Rc::downgrade(transfer));
            transfer.client.wake();
        }
    }

    /// Watches only the oldest request. Its abort closes the connection, which ends the others.
    fn poll_aborted(&self, context: &mut Context<'_>, alarm: &mut Alarm) -> Poll<()> {
        let mut tails = self.0.borrow_mut();
        tails.retain(|tail| tail.upgrade().is_some_and(|tail| tail.unsent_chunks.get() > 0));
        let Some(oldest) = tails.first().and_then(Weak::upgrade) else { return Poll::Pending };
        oldest.poll_aborted(context, alarm)
    }
}

impl Resets {
    fn count(&self) {
        let now_ns = self.epoch.elapsed().as_nanos() as u64;
        if !self.bucket.borrow_mut().try_take(now_ns, RESET_RATE, 1) {
            self.is_excessive.set(true);
        }
    }
}
