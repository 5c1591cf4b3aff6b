//! Block I/O, attributed to the submitting task.
//!
//! Reads and direct writes are counted exactly. Buffered writes count only if the task flushes them
//! (`fsync`); background writeback is not attributed to any task. On stacked devices (LVM,
//! dm-crypt, RAID), a request is counted once per layer.

use aya_ebpf::macros::raw_tracepoint;
use aya_ebpf::programs::RawTracePointContext;

use crate::kernel::{BIO_OPERATION, BIO_SIZE, Pointer};
use crate::scope;

const READ: u32 = 0;
const WRITE: u32 = 1;

/// Counts a read or write request, and its bytes, for the current task.
///
/// Tracepoint arguments: `(struct bio *)`.
#[raw_tracepoint(tracepoint = "block_bio_queue")]
pub fn bio_queue(ctx: RawTracePointContext) -> i32 {
    let Some(counters) = scope::counters(scope::of_current()) else { return 0 };
    let Some(bio) = Pointer::new(ctx.arg(0)) else { return 0 };
    let Some(operation) = bio.read::<u32>(BIO_OPERATION.load()) else { return 0 };
    let Some(size) = bio.read::<u32>(BIO_SIZE.load()) else { return 0 };

    // SAFETY: the pointer refers to a map value.
    unsafe {
        let (bytes, operations) = match operation & 0xff {
            READ => (&raw mut (*counters).read_bytes, &raw mut (*counters).read_operations),
            WRITE => (&raw mut (*counters).written_bytes, &raw mut (*counters).write_operations),
            _ => return 0,
        };
        scope::add(bytes, u64::from(size));
        scope::add(operations, 1);
    }
    0
}
