//! Back pressure on callers whose messages to an agent pile up.
//!
//! A full queue closes the agent's link, which affects all frameworks on that agent. So the master
//! counts the unsent messages that each caller has caused, and postpones the further calls of a
//! caller that reaches the limit.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use mezzo_master_core::LinkId;
use tokio::sync::Notify;

/// Size of one caller's unsent messages to one agent at which the caller's calls wait. The call
/// that reaches the limit can exceed it by about as much again.
const UNSENT_BYTES_MAX: usize = 64 << 20;
/// Minimum size that a message counts as. This way the limit also bounds the number of small
/// messages.
const MESSAGE_BYTES_MIN: usize = 1 << 10;
/// Number of totals above which the totals of zero are removed, to limit memory.
const IDLE_MAX: usize = 1024;

/// The size of one caller's unsent messages to one agent.
#[derive(Debug)]
struct Total {
    bytes: AtomicUsize,
    /// Notified when `bytes` falls below the limit. Shared by all totals.
    relieved: Arc<Notify>,
}

/// Counts a message as unsent until this value is dropped.
#[derive(Debug)]
pub(crate) struct Unsent {
    total: Arc<Total>,
    bytes: usize,
}

impl Drop for Unsent {
    fn drop(&mut self) {
        let before = self.total.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        if before >= UNSENT_BYTES_MAX && before - self.bytes < UNSENT_BYTES_MAX {
            self.total.relieved.notify_one();
        }
    }
}

/// The size of the unsent messages of each caller to each agent.
#[derive(Debug)]
pub(super) struct LinkBacklog<C> {
    totals: HashMap<(C, LinkId), Arc<Total>>,
    /// The totals that have reached the limit, with their callers.
    full: Vec<(C, Arc<Total>)>,
    /// The size of `totals` that triggers the next cleanup.
    cleanup_threshold: usize,
    relieved: Arc<Notify>,
}

impl<C> Default for LinkBacklog<C> {
    fn default() -> Self {
        Self {
            totals: HashMap::new(),
            full: Vec::new(),
            cleanup_threshold: IDLE_MAX,
            relieved: Arc::default(),
        }
    }
}

impl<C: Clone + Eq + Hash> LinkBacklog<C> {
    /// Counts a message of size `bytes`, and pauses the caller if it reaches the limit.
    pub(super) fn add(&mut self, caller: &C, link: LinkId, bytes: usize) -> Unsent {
        if self.totals.len() > self.cleanup_threshold {
            self.totals.retain(|_, total| total.bytes.load(Ordering::Relaxed) > 0);
            self.cleanup_threshold = IDLE_MAX.max(2 * self.totals.len());
        }

        let bytes = bytes.max(MESSAGE_BYTES_MIN);
        let total = Arc::clone(self.totals.entry((caller.clone(), link)).or_insert_with(|| {
            Arc::new(Total { bytes: AtomicUsize::new(0), relieved: Arc::clone(&self.relieved) })
        }));
        let before = total.bytes.fetch_add(bytes, Ordering::Relaxed);
        if before < UNSENT_BYTES_MAX && before + bytes >= UNSENT_BYTES_MAX {
            self.full.push((caller.clone(), Arc::clone(&total)));
        }
        Unsent { total, bytes }
    }

    /// Resumes the callers that are below the limit again.
    pub(super) fn resume_callers(&mut self) {
        self.full.retain(|(_, total)| total.bytes.load(Ordering::Relaxed) >= UNSENT_BYTES_MAX);
    }

    pub(super) fn is_paused(&self, caller: &C) -> bool {
        self.full.iter().any(|(paused, _)| paused == caller)
    }

    /// Waits until [`LinkBacklog::resume_callers`] may find a caller to resume. Cancel-safe.
    pub(super) async fn relieved(&self) {
        self.relieved.notified().await;
    }
}
