//! Limits what resubscriptions write while the master's disk is full.
//!
//! A full disk must not keep a framework from resubscribing, even with a changed `FrameworkInfo`. Otherwise its
//! failover timeout would expire and its tasks would be killed. But each changed `FrameworkInfo` is written to the
//! disk, where the store keeps only a little space in reserve.

use std::collections::BTreeMap;

/// Number of bytes that the subscriptions of one principal may write until the disk has space again.
const BYTES_MAX: usize = 256 << 10;

/// Estimated bytes that a subscription writes besides the `FrameworkInfo`: the rest of its log entry and of the
/// framework's registry record.
const OVERHEAD_BYTES: usize = 256;

/// The bytes that the subscriptions of each principal have written since the disk became full.
#[derive(Debug, Default)]
pub(crate) struct FullDiskWrites(BTreeMap<Option<String>, usize>);

impl FullDiskWrites {
    /// Counts a write of `bytes`. Returns false, and counts nothing, if the principal would exceed its limit.
    pub(crate) fn try_charge(&mut self, principal: Option<&str>, bytes: usize) -> bool {
        let written = self.0.entry(principal.map(str::to_owned)).or_default();
        let total = *written + OVERHEAD_BYTES + bytes;
        if total <= BYTES_MAX {
            *written = total;
        }
        total <= BYTES_MAX
    }
}
