//! [`Size`]: the quantities that the master limits in a registration. See `master/core/src/size.rs` and `docs/limits.md`.

use mezzo_proto::decoded_size;
use mezzo_proto::internal::v1::{AgentToMaster, Register};
use prost::{Message, encoding};

/// Ratio of the master's limits on a message: 256 MiB in memory after decoding, to 64 MiB on the wire.
const DECODED_BYTES_PER_BYTE: usize = 4;
/// The master's limit on the port ranges of executors and unknown tasks. The agent cannot tell which tasks the master knows.
const RANGES_MAX: usize = 5000;
/// The master's limit on the number of unknown frameworks.
const FRAMEWORKS_MAX: usize = 1000;
/// The master's limit on the roles of unknown frameworks.
const ROLES_MAX: usize = 20_000;
/// The master's limit on a single FrameworkInfo.
const FRAMEWORK_BYTES_MAX: usize = 4 << 20;
/// Field number of `AgentToMaster.register`.
const REGISTER: u32 = 1;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Size {
    /// The encoded length, or the decoded size divided by `DECODED_BYTES_PER_BYTE`, whichever is larger.
    pub(super) bytes: usize,
    ranges: usize,
    frameworks: usize,
    roles: usize,
}

impl Size {
    /// Measures lists whose resources have `ranges` ranges. Returns `None` if their encoding exceeds `bytes_max`, or if the
    /// master would reject them regardless of other entries.
    pub(super) fn of(lists: &Register, ranges: usize, bytes_max: usize) -> Option<Self> {
        if lists.encoded_len() > bytes_max
            || lists.frameworks.iter().any(|info| info.encoded_len() > FRAMEWORK_BYTES_MAX)
        {
            return None;
        }
        // Check the lists inside the enclosing message, as the master does, because nesting depth is counted from the
        // outermost message.
        let mut message = Vec::new();
        encoding::message::encode(REGISTER, lists, &mut message);
        let decoded = decoded_size::<AgentToMaster>(&message).ok()?;
        let decoded = decoded.saturating_sub(size_of::<AgentToMaster>() + size_of::<Register>());
        Some(Size {
            bytes: message.len().max(decoded.div_ceil(DECODED_BYTES_PER_BYTE)),
            ranges,
            frameworks: lists.frameworks.len(),
            roles: lists.frameworks.iter().map(|info| info.roles.len()).sum(),
        })
    }

    /// Returns the largest fraction of any limit that this size takes.
    pub(super) fn dominant_share(self, bytes_max: usize) -> f64 {
        let shares = [
            (self.bytes, bytes_max),
            (self.ranges, RANGES_MAX),
            (self.frameworks, FRAMEWORKS_MAX),
            (self.roles, ROLES_MAX),
        ];
        shares.into_iter().map(|(used, max)| used as f64 / max as f64).fold(0.0, f64::max)
    }

    pub(super) fn plus(self, other: Self) -> Self {
        self.combine(other, usize::saturating_add)
    }

    pub(super) fn minus(self, other: Self) -> Self {
        self.combine(other, usize::saturating_sub)
    }

    fn combine(self, other: Self, operation: fn(usize, usize) -> usize) -> Self {
        Size {
            bytes: operation(self.bytes, other.bytes),
            ranges: operation(self.ranges, other.ranges),
            frameworks: operation(self.frameworks, other.frameworks),
            roles: operation(self.roles, other.roles),
        }
    }
}
