//! The unused connections to one backend.
//!
//! hyper's pooling client cannot open a connection without committing a request to it, which a race of connects needs.

use std::collections::VecDeque;
use std::sync::Arc;

use hyper::client::conn::http1::SendRequest;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use crate::connection::RequestBody;
use crate::limits::{POOL_CONNECTIONS_MAX, POOL_TIMEOUT};

#[derive(Clone, Debug, Default)]
pub(crate) struct Pool(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// The connections with their expiry, oldest first.
    idle: VecDeque<(SendRequest<RequestBody>, Instant)>,
    /// True while a task closes the expired connections.
    has_reaper: bool,
}

impl Pool {
    /// Takes the newest connection that is still open.
    pub(crate) fn take(&self) -> Option<SendRequest<RequestBody>> {
        let mut state = self.0.lock();
        std::iter::from_fn(|| state.idle.pop_back())
            .map(|(sender, _)| sender)
            .find(SendRequest::is_ready)
    }

    /// Adds a connection as soon as its current response has ended.
    pub(crate) fn recycle(&self, mut sender: SendRequest<RequestBody>) {
        if sender.is_ready() {
            return self.put(sender);
        }
        let pool = self.clone();
        tokio::spawn(async move {
            if sender.ready().await.is_ok() {
                pool.put(sender);
            }
        });
    }

    fn put(&self, sender: SendRequest<RequestBody>) {
        let mut state = self.0.lock();
        if state.idle.len() < POOL_CONNECTIONS_MAX {
            state.idle.push_back((sender, Instant::now() + POOL_TIMEOUT));
        }
        if !std::mem::replace(&mut state.has_reaper, true) {
            let pool = self.clone();
            tokio::spawn(async move {
                while let Some(expiry) = pool.close_expired() {
                    sleep_until(expiry).await;
                }
            });
        }
    }

    /// Returns the next expiry, or `None` if the pool is now empty.
    fn close_expired(&self) -> Option<Instant> {
        let mut state = self.0.lock();
        let now = Instant::now();
        state.idle.retain(|(_, expiry)| *expiry > now);
        state.has_reaper = !state.idle.is_empty();
        state.idle.front().map(|(_, expiry)| *expiry)
    }
}
