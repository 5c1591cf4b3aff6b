//! The progress of one request, which its two bodies and its two connections share.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::Version;
use tokio::time::Instant;

use crate::alarm::Alarm;
use crate::capacity::Permit;
use crate::client::Client;
use crate::error::ProxyError;
use crate::pace::Pace;
use crate::table::Entry;

/// Keeps the client's connection busy until both bodies have ended.
pub(crate) struct Transfer {
    pub(crate) client: Rc<Client>,
    /// The client's protocol.
    pub(crate) version: Version,
    /// Time without progress after which the request is aborted.
    pub(crate) idle_limit: Cell<Duration>,
    pub(crate) upload: Cell<UploadState>,
    pub(crate) download: Cell<DownloadState>,
    /// Number of pieces of an app's HTTP/2 response that hyper has not sent yet.
    pub(crate) unsent_chunks: Cell<usize>,
    /// True for a gRPC call, whose client may be silent for hours.
    pub(crate) is_call: Cell<bool>,
    /// True if the response's body has broken off.
    pub(crate) is_truncated: Cell<bool>,
    /// True if the client has ended its output. The client has either left, or still waits for the
    /// response.
    pub(crate) is_half_closed: Cell<bool>,
    active_at: Cell<Instant>,
    pace: Cell<Pace>,
    /// `None` unless the request is on its way to an app.
    permit: RefCell<Option<Permit>>,
}

/// The state of a request's body.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum UploadState {
    /// The client waits for `100 Continue`.
    Withheld,
    WaitingForClient,
    WaitingForBackend,
    /// The backend gets no further bytes, but the client still sends.
    Discarded,
    /// The backend has the whole body, or the request has no body.
    Ended,
    /// The client's body is malformed or truncated.
    Failed,
}

/// The state of a response.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum DownloadState {
    /// The headers do not exist yet.
    Unanswered,
    WaitingForClient,
    WaitingForBackend,
    Ended,
}

impl Transfer {
    pub(crate) fn start(client: &Rc<Client>, version: Version) -> Rc<Self> {
        let transfer = Rc::new(Transfer {
            client: Rc::clone(client),
            version,
            idle_limit: Cell::new(client.config().limits.idle),
            upload: Cell::new(UploadState::Ended),
            download: Cell::new(DownloadState::Unanswered),
            unsent_chunks: Cell::new(0),
            is_call: Cell::new(false),
            is_truncated: Cell::new(false),
            is_half_closed: Cell::new(false),
            active_at: Cell::new(Instant::now()),
            pace: Cell::new(Pace::ON_TIME),
            permit: RefCell::new(None),
        });
        client.add_transfer(&transfer);
        transfer
    }

    /// Counts the request towards the shares of its route and its client.
    pub(crate) fn admit(&self, route: &Entry) -> Result<(), ProxyError> {
        self.permit.replace(Some(Permit::take(&self.client, route)?));
        Ok(())
    }

    pub(crate) fn take_permit(&self) -> Option<Permit> {
        self.permit.take()
    }

    /// Returns whether the request may wait for its client to send or read a body. No share bounds
    /// the streams that the router answers itself, so only a few of them may.
    pub(crate) fn may_wait(&self) -> bool {
        self.version != Version::HTTP_2
            || self.permit.borrow().is_some()
            || !self.client.has_too_many_pages()
    }

    /// Gives the next phase of the request its full time.
    pub(crate) fn start_phase(&self) {
        self.active_at.set(Instant::now());
        self.pace.set(Pace::ON_TIME);
    }

    /// Records a piece of either body.
    pub(crate) fn record_progress(&self, bytes: usize) {
        let now = Instant::now();
        self.active_at.set(now);
        self.pace.update(|pace| pace.with_bytes(bytes, now));
    }

    /// Returns the time of the latest progress in either direction.
    pub(crate) fn active_at(&self) -> Instant {
        self.active_at.get()
    }

    /// Returns the time at which the request will have been silent for `limit`, or its client will
    /// lag that far behind the minimum rate.
    pub(crate) fn deadline(&self, limit: Duration) -> Instant {
        let active_at = self.active_at();
        self.stalled_since().map_or(active_at, |since| since.min(active_at)) + limit
    }

    /// Returns `Ready` if the request must be aborted: it has exceeded its idle limit, or it was
    /// evicted. Call this whenever the request has to wait.
    pub(crate) fn poll_aborted(&self, context: &mut Context<'_>, alarm: &mut Alarm) -> Poll<()> {
        // TCP does not tell whether a client that has closed its side still reads. Its request
        // therefore continues until another request needs the place.
        let absent_since = self.is_half_closed.get().then(|| self.active_at());
        let stalled_since = self.stalled_since().or(absent_since);
        if let Some(permit) = &*self.permit.borrow()
            && permit.poll_evicted(context, alarm, stalled_since).is_ready()
        {
            return Poll::Ready(());
        }

        alarm.poll(context, self.deadline(self.idle_limit.get()))
    }

    /// Completes when [`Self::poll_aborted`] is ready.
    pub(crate) async fn aborted(&self) {
        let mut alarm = Alarm::default();
        poll_fn(|context| self.poll_aborted(context, &mut alarm)).await;
    }

    /// Brings the pace up to date. Returns `None` unless the router waits for the client.
    fn stalled_since(&self) -> Option<Instant> {
        let is_waiting = match (self.download.get(), self.upload.get()) {
            (DownloadState::WaitingForClient, _) => true,
            (DownloadState::Unanswered, UploadState::WaitingForClient) => !self.is_call.get(),
            (DownloadState::Ended, UploadState::WaitingForClient | UploadState::Discarded) => true,
            (DownloadState::Ended, _) => self.unsent_chunks.get() > 0,
            // While a response streams, the client may have nothing to say.
            _ => false,
        };
        self.pace.update(|pace| pace.with_waiting(is_waiting, Instant::now));
        self.pace.get().waiting_since()
    }

    /// Returns whether the backend gets no further bytes.
    pub(crate) fn is_uploaded(&self) -> bool {
        matches!(self.upload.get(), UploadState::Ended | UploadState::Discarded)
    }

    /// Completes when an HTTP/1 client has ended its output. The connection's watchdog wakes the
    /// task.
    pub(crate) async fn half_closed(&self) {
        poll_fn(|_| if self.is_half_closed.get() { Poll::Ready(()) } else { Poll::Pending }).await;
    }

    /// Returns whether the client has given the backend a reason to close. Such a failure must not
    /// count against the backend, or any client could take backends out of the rotation.
    pub(crate) fn is_abandoned(&self) -> bool {
        self.is_half_closed.get() || self.upload.get() == UploadState::Failed
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        self.client.remove_transfer();
    }
}
