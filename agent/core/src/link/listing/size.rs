//! [`Size`]: the sizes and counts of a registration message, for which the master has limits. See
//! `master/core/src/size/registrations.rs`.

use mezzo_proto::internal::v1::{AgentToMaster, Register};
use mezzo_proto::{decoded_size, v1};
use prost::{Message, encoding};

/// Bytes of decoded memory that count as one encoded byte. The master limits a message to 64 MiB on
/// the wire and to 256 MiB after decoding. Dividing a decoded size by this ratio lets one number
/// cover both limits.
const DECODED_BYTES_PER_BYTE: usize = 4;
/// Maximum number of resource ranges, such as port ranges, that the master accepts in a `Register`
/// message. The master counts the ranges of all executors, and of those tasks that are new to it.
/// The agent cannot tell which tasks are new to the master, so it counts the ranges of all tasks.
const RANGES_MAX: usize = 5000;
/// The master's limit on the number of frameworks in a `Register` message. The master counts only
/// frameworks that are new to it, but the agent counts all of them.
const FRAMEWORKS_MAX: usize = 1000;
/// The master's limit on the total number of framework roles in a `Register` message. The master
/// counts only the roles of frameworks that are new to it, but the agent counts all of them.
const ROLES_MAX: usize = 20_000;
/// The master's limit on a single FrameworkInfo.
const FRAMEWORK_BYTES_MAX: usize = 4 << 20;
/// Field number of `AgentToMaster.register`.
const REGISTER: u32 = 1;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Size {
    /// Size that counts against the master's message limit: the encoded length, or the memory after
    /// decoding divided by `DECODED_BYTES_PER_BYTE`, whichever is larger.
    pub(super) bytes: usize,
    ranges: usize,
    frameworks: usize,
    roles: usize,
}

impl Size {
    /// Measures the lists of a registration. `ranges` is the number of ranges, such as port ranges,
    /// in their resources. Returns `None` if the encoded lists exceed `bytes_max`, contain an
    /// oversized `FrameworkInfo`, or fail the master's checks for decoding.
    pub(super) fn of(lists: &Register, ranges: usize, bytes_max: usize) -> Option<Self> {
        if lists.encoded_len() > bytes_max
            || lists.frameworks.iter().any(|info| info.encoded_len() > FRAMEWORK_BYTES_MAX)
        {
            return None;
        }

        // Wrap the lists in an `AgentToMaster` message before checking them. The master limits the
        // nesting depth, and counts it from that outermost message.
        let mut message = Vec::new();
        encoding::message::encode(REGISTER, lists, &mut message);
        let decoded = decoded_size::<AgentToMaster>(&message).ok()?;
        let decoded = decoded.saturating_sub(size_of::<AgentToMaster>() + size_of::<Register>());

        // Each `task_info` is an opaque bytes field, which the master decodes separately. Add the
        // memory that the decoded `TaskInfo`s take.
        let task_info_sizes = lists.tasks.iter().chain(&lists.ending_tasks).map(|task| {
            let bytes = decoded_size::<v1::TaskInfo>(&task.task_info).unwrap_or_default();
            bytes.saturating_sub(size_of::<v1::TaskInfo>() + task.task_info.len())
        });
        let decoded = decoded + task_info_sizes.sum::<usize>();

        Some(Size {
            bytes: message.len().max(decoded.div_ceil(DECODED_BYTES_PER_BYTE)),
            ranges,
            frameworks: lists.frameworks.len(),
            roles: lists.frameworks.iter().map(|info| info.roles.len()).sum(),
        })
    }

    /// Divides each quantity (bytes, ranges, frameworks, roles) by its limit, and returns the
    /// largest ratio. A result above 1 means that a limit is exceeded.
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
