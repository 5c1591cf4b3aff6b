//! Limits the number of files that API callers have open.
//!
//! Reading or following a sandbox file keeps it open, and one connection can request a thousand
//! files. The agent needs its file descriptors for containers, so all callers together get an
//! eighth of them. Once those are in use, a principal may open more files only if it holds less
//! than an equal share of them.

use std::sync::Arc;

use mezzo_access::{Caller, Principal};
use mezzo_limits::Budget;
use parking_lot::Mutex;

/// Divisors for the agent's file descriptor limit. All API callers together may use an eighth of
/// the descriptors, and a single principal may use a sixteenth.
const TOTAL_DIVISOR: u64 = 8;
/// The divisor for one principal. A request beyond either limit gets 429.
const PRINCIPAL_DIVISOR: u64 = 16;

/// Counts files by the principal that reads them. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct OpenFiles(Arc<Mutex<Budget<Option<Principal>>>>);

/// A file that a caller has open. Dropping it releases the slot.
#[derive(Debug)]
pub(crate) struct OpenFile {
    files: OpenFiles,
    principal: Option<Principal>,
}

/// The caller has too many files open.
#[derive(Debug, thiserror::Error)]
#[error(
    "too many files are being read: callers with your principal have {0} sandbox files open on \
     this agent; finish or cancel some of these reads, then retry"
)]
pub(crate) struct TooManyFiles(usize);

impl OpenFiles {
    /// Creates the limit. `descriptors` is the number of files that the agent may have open.
    pub(crate) fn new(descriptors: u64) -> Self {
        let part = |part| usize::try_from(descriptors / part).unwrap_or(usize::MAX);
        OpenFiles(Arc::new(Mutex::new(Budget::shared(
            part(TOTAL_DIVISOR),
            part(PRINCIPAL_DIVISOR),
        ))))
    }

    pub(super) fn open(&self, caller: &Caller) -> Result<OpenFile, TooManyFiles> {
        let principal = caller.name().map(Principal::new);
        let mut budget = self.0.lock();
        if !budget.try_take(&principal, 1) {
            return Err(TooManyFiles(budget.usage(&principal)));
        }
        drop(budget);
        Ok(OpenFile { files: self.clone(), principal })
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        self.files.0.lock().release(&self.principal, 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression test: 21,000 requests that followed one file (like `tail -f`) used up the agent's
    /// file descriptors, so the agent could not start tasks.
    #[test]
    fn limits_open_files_per_principal() {
        let files = OpenFiles::new(1600);
        let caller = |name: &str| Caller::new(Some(Principal::new(name)), Arc::default());
        let greedy = caller("greedy");
        let other = caller("other");
        let mut open = Vec::from_iter((0..1000).map_while(|_| files.open(&greedy).ok()));
        assert_eq!(open.len(), 100);
        assert!(files.open(&other).is_ok());
        open.pop();
        assert!(files.open(&greedy).is_ok());
    }
}
