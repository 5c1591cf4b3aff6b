//! Discards the older output of a running task without copying it, to free disk space.
//!
//! An empty `.1` records the position at which the remaining output starts, and the discarded part
//! of the output file becomes a hole. Positions stay valid, so readers notice the gap. The hole
//! comes last: after a crash, no reader mistakes it for output.

use std::io;
use std::os::unix::fs::MetadataExt;

use mezzo_agent_disk::Usage;

use super::{Head, Log, Method, PIECES_MAX, punch_hole};

impl Log {
    /// Discards the output before the newest `tail_bytes`, and returns the freed disk space. A
    /// rotated file stays if it has a part of that tail. Blocks until a running rotation has ended.
    pub(crate) fn trim(&self, tail_bytes: u64, method: Method) -> io::Result<u64> {
        let _turn = self.lock.rewriting.lock();
        let _guard = self.lock().write();
        let head = self.head()?;
        let metadata = self.file.metadata()?;
        let before = self.disk_bytes()?;
        let unrotated_bytes = metadata.len().saturating_sub(head.offset);
        let tail_start = head.position.saturating_add(unrotated_bytes).saturating_sub(tail_bytes);

        let needed = self.pieces()?.iter().filter(|piece| piece.end() > tail_start).count();
        // `.1` defines the positions, so it is only ever replaced.
        for number in (1..=PIECES_MAX).skip(needed.max(1)) {
            self.remove(&self.piece_name(number))?;
        }

        if let Some(surplus) = unrotated_bytes.checked_sub(tail_bytes) {
            let length = surplus - surplus % method.align;
            let position = head.position.saturating_add(length);
            let offset = head.offset + length;
            if length > 0 || self.newest()?.is_some_and(|newest| newest.length > 0) {
                self.remove(&self.draft_name())?;
                self.write_draft(Head { position, offset }, 0, &metadata)?;
                self.rename(&self.draft_name(), &self.piece_name(1))?;
            }
            if offset > 0 {
                punch_hole(&self.file, 0, offset)?;
            }
        }

        Ok(before.saturating_sub(self.disk_bytes()?))
    }

    /// Returns the disk space of the output file and its rotated files.
    fn disk_bytes(&self) -> io::Result<u64> {
        let mut usage = Usage::of_file(self.file.metadata()?.blocks());
        for piece in self.pieces()? {
            usage += Usage::of_file(piece.file.metadata()?.blocks());
        }
        Ok(usage.bytes)
    }
}
