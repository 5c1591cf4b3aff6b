//! The progress of one request, which its two bodies and its two connections share.

use std::cell::Cell;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use http::Version;
use tokio::time::Instant;

use crate::alarm::Alarm;
use crate::client::Client;
use crate::error::ProxyError;
use crate::shares::holder_of;

/// Keeps the client's connection busy until both bodies have ended.
pub(crate) struct Transfer {
    pub(crate) client: Rc<Client>,
    /// The client's protocol.
    pub(crate) version: Version,
    /// Time without progress after which the request is aborted.
    pub(crate) idle_limit: Cell<Duration>,
    pub(crate) upload: Cell<UploadState>,
    /// True once the response's headers exist.
    pub(crate) is_answered: Cell<bool>,
    /// True if the response's body has broken off.
    pub(crate) is_truncated: Cell<bool>,
    /// True if the client has ended its output. The client has either left, or still waits for the
    /// response.
    pub(crate) is_half_closed: Cell<bool>,
    active_at: Cell<Instant>,
    /// True if the request counts towards its client's share of streams.
    is_charged: Cell<bool>,
}

/// The state of a request's body.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum UploadState {
    /// The client waits for `100 Continue`.
    Withheld,
    WaitingForClient,
    WaitingForBackend,
    /// The backend gets no further bytes, or the request has no body.
    Ended,
    /// The client's body is malformed or truncated.
    Failed,
}

impl Transfer {
    pub(crate) fn start(client: &Rc<Client>, version: Version) -> Rc<Self> {
        let transfer = Rc::new(Transfer {
            client: Rc::clone(client),
            version,
            idle_limit: Cell::new(client.config().limits.idle),
            upload: Cell::new(UploadState::Ended),
            is_answered: Cell::new(false),
            is_truncated: Cell::new(false),
            is_half_closed: Cell::new(false),
            active_at: Cell::new(Instant::now()),
            is_charged: Cell::new(false),
        });
        client.add_transfer(&transfer);
        transfer
    }

    /// Charges an HTTP/2 stream to its client's share.
    pub(crate) fn admit(&self) -> Result<(), ProxyError> {
        if self.version == Version::HTTP_2 && !self.client.is_trusted() {
            if !self.client.worker.streams.borrow_mut().try_take(&holder_of(self.client.address()))
            {
                return Err(ProxyError::TooManyRequests);
            }
            self.is_charged.set(true);
        }
        Ok(())
    }

    pub(crate) fn record_progress(&self) {
        self.active_at.set(Instant::now());
    }

    /// Returns the time of the latest progress in either direction.
    pub(crate) fn active_at(&self) -> Instant {
        self.active_at.get()
    }

    /// Completes when the idle limit is exceeded.
    pub(crate) async fn stalled(&self) {
        Alarm::default().until(|| self.active_at() + self.idle_limit.get()).await;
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
        if self.is_charged.get() {
            self.client.worker.streams.borrow_mut().release(&holder_of(self.client.address()));
        }
        self.client.remove_transfer();
    }
}
