//! Limits the memory of messages that are queued for a slow connection.

use std::sync::Arc;

use mezzo_agent_core::FrameworkBudget;
use mezzo_types::FrameworkId;
use parking_lot::Mutex;

/// Tracks queued bytes per framework and principal. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct WaitingMemory(Arc<Mutex<FrameworkBudget>>);

/// A queued outgoing message. Its size counts against its framework's memory limit until the
/// connection takes the message from the queue.
#[derive(Debug)]
pub(crate) struct QueuedMessage<T> {
    message: T,
    _memory: Option<MemoryCharge>,
}

/// Returns the message's bytes to the budget when dropped.
#[derive(Debug)]
struct MemoryCharge {
    memory: WaitingMemory,
    framework: FrameworkId,
    bytes: usize,
}

impl WaitingMemory {
    /// Creates a memory budget for queued messages: `max` bytes for all frameworks together, and
    /// `max_per_framework` bytes for each framework.
    pub(crate) fn new(max: usize, max_per_framework: usize) -> Self {
        WaitingMemory(Arc::new(Mutex::new(FrameworkBudget::new(max, max_per_framework))))
    }

    /// Charges a message to the framework's budget. Returns `None` if it does not fit.
    pub(crate) fn hold<T>(
        &self,
        framework: &FrameworkId,
        principal: Option<&str>,
        bytes: usize,
        message: T,
    ) -> Option<QueuedMessage<T>> {
        let mut budget = self.0.lock();
        if !budget.fits(framework, principal, bytes) {
            return None;
        }
        budget.take(framework, principal, bytes);
        drop(budget);
        let memory = MemoryCharge { memory: self.clone(), framework: framework.clone(), bytes };
        Some(QueuedMessage { message, _memory: Some(memory) })
    }
}

impl<T> QueuedMessage<T> {
    /// Wraps a message without counting its size against any framework's memory limit.
    pub(crate) fn uncounted(message: T) -> Self {
        QueuedMessage { message, _memory: None }
    }

    pub(crate) fn take(self) -> T {
        self.message
    }
}

impl Drop for MemoryCharge {
    fn drop(&mut self) {
        self.memory.0.lock().release(&self.framework, self.bytes);
    }
}
