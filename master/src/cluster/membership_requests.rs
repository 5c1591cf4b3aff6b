//! What this master asks of the log's group: changes of its members, the handing over of the lead, and votes.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use mezzo_replicated_log::{Change, DropReason, Log, ProposeError, Standing, Status};
use tokio::sync::{Notify, oneshot, watch};

/// Tokens from here on are of orders; those of entries and reads are below.
const FIRST: u64 = 1 << 63;
/// Orders whose end is not known. One at a time is under way, so that more are forgotten ones.
const WAITING_MAX: usize = 64;

/// Cheap to clone; all clones are the same.
#[derive(Debug, Clone)]
pub(crate) struct Orders {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    log: Log,
    next: AtomicU64,
    waiting: Mutex<HashMap<u64, oneshot::Sender<DropReason>>>,
    changed: Notify,
}

/// Resolves to why an order was not carried out; to an error if it was, or if nobody can tell any more.
pub(crate) type Refused = oneshot::Receiver<DropReason>;

impl Orders {
    pub(crate) fn new(log: Log) -> Self {
        let next = AtomicU64::new(FIRST);
        let shared = Shared { log, next, waiting: Mutex::default(), changed: Notify::new() };
        Self { shared: Arc::new(shared) }
    }

    pub(crate) fn status(&self) -> Status {
        self.shared.log.status()
    }

    pub(crate) fn change(&self, change: Change) -> Result<Refused, ProposeError> {
        let (token, refused) = self.begin();
        self.shared.log.change_members(token, change).map(|()| refused)
    }

    pub(crate) fn hand_over(&self, node_id: u64) -> Result<Refused, ProposeError> {
        let (token, refused) = self.begin();
        self.shared.log.transfer_leader(token, node_id).map(|()| refused)
    }

    /// Asks for votes.
    pub(crate) fn campaign(&self) -> Result<(), ProposeError> {
        self.shared.log.campaign()
    }

    pub(crate) fn standing(&self) -> watch::Receiver<Standing> {
        self.shared.log.standing()
    }

    /// Resolves when the group has changed, or an order was refused, since it was awaited last.
    pub(crate) async fn changed(&self) {
        self.shared.changed.notified().await;
    }

    pub(crate) fn is_one(&self, token: u64) -> bool {
        token >= FIRST
    }

    pub(crate) fn refused(&self, token: u64, reason: DropReason) {
        if let Some(waiting) = self.waiting().remove(&token) {
            // Nobody may care.
            waiting.send(reason).ok();
        }
        self.shared.changed.notify_one();
    }

    /// The group has other members, or other masters are wanted in it.
    pub(crate) fn members_changed(&self) {
        self.shared.changed.notify_one();
    }

    fn begin(&self) -> (u64, Refused) {
        let token = self.shared.next.fetch_add(1, Ordering::Relaxed);
        let (sender, refused) = oneshot::channel();
        let mut waiting = self.waiting();
        if waiting.len() >= WAITING_MAX {
            waiting.clear();
        }
        waiting.insert(token, sender);
        (token, refused)
    }

    fn waiting(&self) -> MutexGuard<'_, HashMap<u64, oneshot::Sender<DropReason>>> {
        self.shared.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
