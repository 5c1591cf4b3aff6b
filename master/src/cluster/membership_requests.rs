//! Requests to the raft group: membership changes, leadership transfers and campaigns.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use mezzo_replicated_log::{DropReason, Leadership, Log, MembershipChange, ProposeError, Status};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot, watch};

/// First token for membership and leadership requests. A token is the number by which the
/// replicated log reports the outcome of a request. Appends and reads use lower tokens, so the two
/// ranges never collide.
const FIRST_TOKEN: u64 = 1 << 63;
/// Maximum number of entries in `Shared::waiting`, which holds a reply channel for each request in
/// case raft rejects it. Successful requests leave their entries behind, so the map is cleared at
/// this limit. That is safe, because only one request is in progress at a time, so the earlier
/// entries are obsolete.
const WAITING_MAX: usize = 64;

/// Sends requests to the raft group. Clones are cheap and share their state.
#[derive(Debug, Clone)]
pub(crate) struct MembershipRequests {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    log: Log,
    next: AtomicU64,
    waiting: Mutex<HashMap<u64, oneshot::Sender<DropReason>>>,
    changed: Notify,
}

/// A channel that receives the reason if raft rejects a membership or leadership request. If the
/// request succeeds, the channel receives nothing, and closes later when old requests are cleaned
/// up.
pub(crate) type RejectionReceiver = oneshot::Receiver<DropReason>;

impl MembershipRequests {
    pub(crate) fn new(log: Log) -> Self {
        let next = AtomicU64::new(FIRST_TOKEN);
        let shared = Shared { log, next, waiting: Mutex::default(), changed: Notify::new() };
        Self { shared: Arc::new(shared) }
    }

    pub(crate) fn status(&self) -> Status {
        self.shared.log.status()
    }

    pub(crate) fn change(
        &self,
        change: MembershipChange,
    ) -> Result<RejectionReceiver, ProposeError> {
        let (token, rejection) = self.begin();
        self.shared.log.change_members(token, change).map(|()| rejection)
    }

    pub(crate) fn hand_over(&self, node_id: u64) -> Result<RejectionReceiver, ProposeError> {
        let (token, rejection) = self.begin();
        self.shared.log.transfer_leader(token, node_id).map(|()| rejection)
    }

    /// Starts a raft election in which this master is the candidate.
    pub(crate) fn campaign(&self) -> Result<(), ProposeError> {
        self.shared.log.campaign()
    }

    pub(crate) fn leadership(&self) -> watch::Receiver<Leadership> {
        self.shared.log.leadership()
    }

    /// Waits for a membership change. Returns immediately if there has been a change since the last
    /// call.
    pub(crate) async fn changed(&self) {
        self.shared.changed.notified().await;
    }

    pub(crate) fn owns_token(&self, token: u64) -> bool {
        token >= FIRST_TOKEN
    }

    pub(crate) fn report_rejection(&self, token: u64, reason: DropReason) {
        if let Some(waiting) = self.shared.waiting.lock().remove(&token) {
            // The requester may no longer be waiting.
            waiting.send(reason).ok();
        }
    }

    /// Wakes the task that waits in [`changed`](Self::changed). Call this when raft's members or
    /// the masters in the registry have changed.
    pub(crate) fn members_changed(&self) {
        self.shared.changed.notify_one();
    }

    fn begin(&self) -> (u64, RejectionReceiver) {
        let token = self.shared.next.fetch_add(1, Ordering::Relaxed);
        let (sender, rejection) = oneshot::channel();
        let mut waiting = self.shared.waiting.lock();
        if waiting.len() >= WAITING_MAX {
            waiting.clear();
        }
        waiting.insert(token, sender);
        (token, rejection)
    }
}
